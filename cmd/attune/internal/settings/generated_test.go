package settings

import (
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/attunekv/attune/test/attunetest"
)

var rewrite = flag.Bool("rewrite", false, "write the settings of the code into config.ini and docs/reference")

func TestGeneratedTableOfSettings(t *testing.T) {
	var want strings.Builder
	want.WriteString("| setting | default | reload | meaning |\n|---|---|---|---|\n")
	for _, st := range allSettings {
		reloads := ""
		if slices.Contains(reloadable, st.key) {
			reloads = "yes"
		}
		fmt.Fprintf(&want, "| `%s` | %s | %s | %s |\n", st.key, asDefault(st.value), reloads, st.usage)
	}
	attunetest.Generated{Path: "../../../../docs/reference/settings.md", Begin: "<!-- settings -->\n", End: "<!-- end of settings -->\n"}.Require(t, want.String(), *rewrite)
}

func TestGeneratedTableOfProxySettings(t *testing.T) {
	var want strings.Builder
	want.WriteString("| setting | default | meaning |\n|---|---|---|\n")
	for _, st := range allProxySettings {
		fmt.Fprintf(&want, "| `%s` | %s | %s |\n", st.key, asDefault(st.value), st.usage)
	}
	attunetest.Generated{Path: "../../../../docs/reference/proxy-settings.md", Begin: "<!-- settings -->\n", End: "<!-- end of settings -->\n"}.Require(t, want.String(), *rewrite)
}

// asDefault returns the cell of a table for the default of a setting.
func asDefault(value string) string {
	if value == "" {
		return "none"
	}
	return "`" + value + "`"
}

func TestGeneratedConfigFile(t *testing.T) {
	var want strings.Builder
	for _, st := range allSettings {
		sentence := strings.ToUpper(st.usage[:1]) + st.usage[1:] + ". "
		fmt.Fprintf(&want, "%s\n#%s\n\n", asComment(sentence+st.details), strings.TrimSpace(st.key+" = "+st.value))
	}
	attunetest.Generated{Path: shippedConfig, Begin: "\n\n", End: "# Commands such as"}.Require(t, want.String(), *rewrite)
}

// asComment wraps each line of text into lines of a comment.
func asComment(text string) string {
	const width = 100
	var lines []string
	for paragraph := range strings.Lines(text) {
		lines = append(lines, "#")
		for word := range strings.FieldsSeq(paragraph) {
			if len(lines[len(lines)-1])+len(word) >= width {
				lines = append(lines, "#")
			}
			lines[len(lines)-1] += " " + word
		}
	}
	return strings.Join(lines, "\n")
}
