package top

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
)

// maxReports bounds the reports that are made at once. Each takes about a megabyte for each controller.
const maxReports = 4

// ServeHTTP responds to GET /top with a [Report]. The caller has authorized the request.
func (m *Monitor) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	rows, err := strconv.Atoi(cmp.Or(query.Get("limit"), "10"))
	if err != nil || rows < 1 || rows > MaxRows {
		http.Error(w, fmt.Sprintf("limit must be a number from 1 to %d", MaxRows), http.StatusBadRequest)
		return
	}
	select {
	case m.reports <- struct{}{}:
	case <-r.Context().Done():
		return
	}
	report, err := m.Report(r.Context(), query.Get("of"), rows)
	<-m.reports
	if err != nil {
		http.Error(w, fmt.Sprintf("%.64q: %v; attune show lists the members", query.Get("of"), err), http.StatusNotFound)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store") // the report contains keys
	enc := json.NewEncoder(w)
	enc.SetIndent("", "  ")
	_ = enc.Encode(report) // an error means that the client has disconnected
}
