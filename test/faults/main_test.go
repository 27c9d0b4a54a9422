package faults

import (
	"fmt"
	"os"
	"testing"

	"go.uber.org/goleak"

	"github.com/attunekv/attune/test/attunetest"
)

func TestMain(m *testing.M) {
	if !long {
		attunetest.SetParallel(2)
	}
	code := m.Run()
	attunetest.RemoveBinary()
	if code == 0 {
		if err := goleak.Find(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			code = 1
		}
	}
	os.Exit(code)
}
