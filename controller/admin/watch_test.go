package admin

import (
	"errors"
	"net/http"
	"testing"

	"github.com/attunekv/attune/consistency"
)

func TestWatchesAreBounded(t *testing.T) {
	a, f := start(t, consistency.Eventual)
	url := serve(t, a)
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	codes := make([]int, maxWatches+1)
	for i := range codes {
		resp, err := client.Get(url + "/watch?prefix=x")
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		codes[i] = resp.StatusCode
	}
	if codes[0] != 200 || codes[maxWatches-1] != 200 || codes[maxWatches] != 503 {
		t.Errorf("%d", codes)
	}
	// They do not hold up the end.
	f.stop(errors.New("stopped"))
	if err := a.Close(); err != nil {
		t.Error(err)
	}
}
