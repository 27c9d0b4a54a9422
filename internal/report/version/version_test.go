package version

import (
	"os"
	"strings"
	"testing"
)

func TestOf(t *testing.T) {
	const v = "v" + Number
	for description, want := range map[string]string{
		"": v, "dev": v, "(devel)": v, "0123abc": v + "+0123abc", "0123abc-dirty": v + "+0123abc-dirty",
		"v0.0.0-20261231120000-0123abcdef01+dirty": v + "+0123abcdef01-dirty",
		"v1.2.3-4-g0123abc":                        "v1.2.3-4-g0123abc",
	} {
		if got := Of(description); got != want {
			t.Errorf("%q gives %q, want %q", description, got, want)
		}
	}
}

func TestChartAndManualHaveTheNumber(t *testing.T) {
	for path, want := range map[string]string{
		"deploy/kubernetes/chart/Chart.yaml": "\nversion: " + Number + "\nappVersion: " + Number + "\n",
		"docs/guide/upgrade.md":              "This is release " + Number + ".",
	} {
		if text, err := os.ReadFile("../../../" + path); !strings.Contains(string(text), want) {
			t.Errorf("%s lacks %q: %v", path, want, err)
		}
	}
}
