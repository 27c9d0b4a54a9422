package sharding

import (
	"strings"
	"testing"

	"github.com/attunekv/attune/internal/status"
)

func TestExemptionWaitsForTheUpgrade(t *testing.T) {
	err := checkExemption(map[uint64]string{1: "n1", 2: "n2"}, map[uint64]status.Report{1: {KnowsExemption: true}, 2: {}})
	if err == nil || !strings.HasPrefix(err.Error(), "n2 runs a release without") {
		t.Errorf("have %v", err)
	}
}
