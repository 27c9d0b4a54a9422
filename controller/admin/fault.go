package admin

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/attunekv/attune/cluster"
)

// serveFault lists the faults on GET, injects one on POST, and ends all on DELETE. Each method responds with the faults
// that are active afterwards.
func (a *Server) serveFault(w http.ResponseWriter, r *http.Request) {
	c := a.c.Cluster()
	switch {
	case !a.o.EnableFaults:
		http.Error(w, "faults are not enabled: start the controller with enable-faults=true, and never where data matters", http.StatusForbidden)
		return
	case c == nil:
		http.Error(w, "this controller is alone: there are no peers to disconnect from", http.StatusConflict)
		return
	}
	switch r.Method {
	case http.MethodGet:
	case http.MethodDelete:
		c.ClearFaults()
	case http.MethodPost:
		f, lasts, err := parseFault(r)
		if err == nil {
			_, err = c.Inject(f, lasts)
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
	default:
		http.Error(w, "GET lists faults, POST injects one, DELETE ends all", http.StatusMethodNotAllowed)
		return
	}
	type fault struct {
		cluster.Fault
		Text string `json:"text"` // for people
	}
	shown := []fault{}
	for _, f := range c.Faults() {
		shown = append(shown, fault{f, f.String()})
	}
	answerJSON(w, shown)
}

// parseFault reads the form of a POST. Its fields are kind, peers (comma-separated), percent, delay, offset, silent
// (yes), and for, which is the duration of the fault.
func parseFault(r *http.Request) (f cluster.Fault, lasts time.Duration, err error) {
	f.Kind = r.PostFormValue("kind")
	f.Silent = r.PostFormValue("silent") == "yes"
	if peers := r.PostFormValue("peers"); peers != "" {
		f.Peers = strings.Split(peers, ",")
	}
	if v := r.PostFormValue("percent"); v != "" {
		f.Percent, err = strconv.Atoi(v)
		if err != nil {
			return f, 0, fmt.Errorf("percent: want 1 to 100, have %q", v)
		}
	}
	if v := r.PostFormValue("delay"); v != "" {
		f.Delay, err = time.ParseDuration(v)
		if err != nil {
			return f, 0, fmt.Errorf("delay: want a duration such as 100ms, have %q", v)
		}
	}
	if v := r.PostFormValue("offset"); v != "" {
		f.Offset, err = time.ParseDuration(v)
		if err != nil {
			return f, 0, fmt.Errorf("offset: want how far the clock is ahead, such as 1h or -1h; have %q", v)
		}
	}
	lasts, err = time.ParseDuration(r.PostFormValue("for"))
	if err != nil {
		err = fmt.Errorf("for: want a duration such as 30s, and at most %v; have %q", cluster.MaxFault, r.PostFormValue("for"))
	}
	return f, lasts, err
}
