package telemetry

import (
	"encoding/json"
	"slices"
	"testing"
	"time"

	"github.com/attunekv/attune/internal/report/status"
)

func TestSamplesAreBounded(t *testing.T) {
	var s Samples
	for i := range 2*maxSamples + 7 {
		var f Sample
		f[Reads], f[Hits] = status.Figure(i), status.None
		s.Add(time.UnixMilli(int64(i)), f)
	}
	at, figures := s.Columns()
	if len(at) != maxSamples || at[0] != int64(maxSamples+7) || at[maxSamples-1] != int64(2*maxSamples+6) || !slices.IsSorted(at) {
		t.Errorf("%d samples, from %d to %d", len(at), at[0], at[len(at)-1])
	}
	reads := figures["reads"]
	if len(figures) != int(numFigures) || reads[0] != status.Figure(maxSamples+7) || reads[maxSamples-1] != status.Figure(2*maxSamples+6) {
		t.Errorf("%v", figures)
	}
	if raw, err := json.Marshal([]status.Figure{status.None, 0, 12345.678, .00012345}); err != nil || (string(raw) != "[null,0,1.235e+04,0.0001234]" && string(raw) != "[null,0,1.235e+04,0.0001235]") {
		t.Errorf("%s, %v", raw, err)
	}
}
