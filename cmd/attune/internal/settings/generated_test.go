package settings

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
)

var rewrite = flag.Bool("rewrite", false, "write the settings of the code into config.ini and docs/reference/settings.md")

// requireGenerated compares the part of a file between two marks with want, or replaces it.
func requireGenerated(t *testing.T, path, begin, end, want string) {
	head, rest, begins := strings.Cut(textOf(t, path), begin)
	have, tail, ends := strings.Cut(rest, end)
	switch {
	case !begins || !ends:
		t.Fatalf("%s lacks %q or %q", path, begin, end)
	case have == want:
	case !*rewrite:
		t.Errorf("%s differs from allSettings: go test ./cmd/attune/internal/settings -run Generated -rewrite", path)
	default:
		if err := os.WriteFile(path, []byte(head+begin+want+end+tail), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

func TestGeneratedTableOfSettings(t *testing.T) {
	var want strings.Builder
	want.WriteString("| setting | default | reload | meaning |\n|---|---|---|---|\n")
	for _, st := range allSettings {
		value := "none"
		if st.value != "" {
			value = "`" + st.value + "`"
		}
		reloads := ""
		if slices.Contains(reloadable, st.key) {
			reloads = "yes"
		}
		fmt.Fprintf(&want, "| `%s` | %s | %s | %s |\n", st.key, value, reloads, st.usage)
	}
	requireGenerated(t, "../../../../docs/reference/settings.md", "<!-- settings -->\n", "<!-- end of settings -->\n", want.String())
}

func TestGeneratedConfigFile(t *testing.T) {
	var want strings.Builder
	for _, st := range allSettings {
		sentence := strings.ToUpper(st.usage[:1]) + st.usage[1:] + ". "
		fmt.Fprintf(&want, "%s\n#%s\n\n", asComment(sentence+st.details), strings.TrimSpace(st.key+" = "+st.value))
	}
	requireGenerated(t, shippedConfig, "\n\n", "# Commands such as", want.String())
}

// asComment wraps each line of text into lines of a comment.
func asComment(text string) string {
	const width = 100
	var lines []string
	for paragraph := range strings.Lines(text) {
		lines = append(lines, "#")
		for _, word := range strings.Fields(paragraph) {
			if len(lines[len(lines)-1])+len(word) >= width {
				lines = append(lines, "#")
			}
			lines[len(lines)-1] += " " + word
		}
	}
	return strings.Join(lines, "\n")
}
