package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Help texts are read as Markdown on their way into the manual, which would drop <this> or the stars of *this*.
func TestManualHasTheWholeHelp(t *testing.T) {
	dir := t.TempDir()
	if err := writeManual(newRootCommand(), dir); err != nil {
		t.Fatal(err)
	}
	markup := regexp.MustCompile(`(?m)^\.[A-Z]+.*|\\f[A-Z]|\\&|\\\[[lr]a\]`)
	escape := strings.NewReplacer(`\`, `\\`, "-", `\-`)
	for commands := newRootCommand().Commands(); len(commands) > 0; commands = commands[1:] {
		cmd := commands[0]
		if !cmd.IsAvailableCommand() {
			continue
		}
		commands = append(commands, cmd.Commands()...)
		raw, err := os.ReadFile(filepath.Join(dir, strings.ReplaceAll(cmd.CommandPath(), " ", "-")+".1"))
		if err != nil {
			t.Fatal(err)
		}
		page := markup.ReplaceAllString(string(raw), "")
		for _, line := range helpLines(cmd) {
			if !strings.Contains(page, escape.Replace(strings.TrimSpace(line))) {
				t.Errorf("the page of %s lacks %q", cmd.CommandPath(), line)
			}
		}
	}
}

func helpLines(cmd *cobra.Command) []string {
	texts := []string{cmd.UseLine(), cmd.Long, cmd.Example}
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if !f.Hidden {
			texts = append(texts, "--"+f.Name, strings.ReplaceAll(f.Usage, "`", ""))
		}
	})
	return strings.Split(strings.Join(texts, "\n"), "\n")
}
