package main

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

func newManCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "man DIR",
		Short: "Write the manual pages to a directory",
		Long: `Write the manual pages to a directory: attune.1, and one for each command. Packages install them.

To read one without a package: attune man /tmp/man && man /tmp/man/attune-serve.1`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := os.MkdirAll(args[0], 0o755); err != nil {
				return err
			}
			for name, page := range manual(cmd.Root()) {
				if err := os.WriteFile(filepath.Join(args[0], name+".1"), []byte(page), 0o644); err != nil {
					return err
				}
			}
			return nil
		},
	}
}

// manual returns the manual pages by name. The memcache commands have no separate pages: the page of attune cli
// describes them.
func manual(root *cobra.Command) map[string]string {
	pages := make(map[string]string)
	var b strings.Builder
	heading(&b, root)
	b.WriteString(".SH SYNOPSIS\n.B attune\n.I COMMAND\n[flags]\n.SH DESCRIPTION\n")
	text(&b, "attune is a memcache server and proxy with tunable consistency. It keeps data in memory, in files or in memcached servers.")
	for _, g := range groups {
		section(&b, "SH", g.title)
		for _, name := range g.names {
			cmd, _, err := root.Find([]string{name})
			if err != nil || cmd == root {
				continue
			}
			page := "attune-" + name
			fmt.Fprintf(&b, ".TP\n.BR %s (1)\n%s\n", roff(page), roff(cmd.Short))
			var one strings.Builder
			heading(&one, cmd)
			describe(&one, cmd, "SH")
			for _, sub := range cmd.Commands() {
				if sub.IsAvailableCommand() {
					section(&one, "SH", sub.CommandPath())
					describe(&one, sub, "SS")
				}
			}
			one.WriteString(".SH SEE ALSO\n.BR attune (1)\n")
			pages[page] = one.String()
		}
	}
	b.WriteString(".SH FILES\n.TP\n.I /etc/attune/config.ini\nSettings of the service attune, each with its explanation.\n")
	pages["attune"] = b.String()
	return pages
}

func heading(w io.Writer, cmd *cobra.Command) {
	name := strings.ReplaceAll(cmd.CommandPath(), " ", "-")
	fmt.Fprintf(w, ".TH %s 1 \"\" \"attune %s\" \"User Commands\"\n.SH NAME\n%s \\- %s\n", strings.ToUpper(roff(name)), release(), roff(name), roff(cmd.Short))
}

// describe writes the usage, description and flags of a command. size is the roff macro for the headings, SH or SS.
func describe(w io.Writer, cmd *cobra.Command, size string) {
	section(w, size, "Synopsis")
	text(w, cmd.UseLine())
	section(w, size, "Description")
	text(w, orDefault(cmd.Long, cmd.Short))
	if cmd.HasExample() {
		section(w, size, "Examples")
		text(w, cmd.Example)
	}
	flags := cmd.NonInheritedFlags()
	flags.AddFlagSet(cmd.InheritedFlags())
	flags.SortFlags = cmd.Flags().SortFlags
	if !flags.HasAvailableFlags() {
		return
	}
	section(w, size, "Options")
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Hidden {
			return
		}
		kind, usage := pflag.UnquoteUsage(f)
		name := `\fB` + roff("--"+f.Name) + `\fR`
		if f.Shorthand != "" {
			name = `\fB` + roff("-"+f.Shorthand) + `\fR, ` + name
		}
		if kind != "" {
			name += ` \fI` + roff(kind) + `\fR`
		}
		if f.DefValue != "" && f.DefValue != "false" && f.DefValue != "[]" {
			usage += " (default " + f.DefValue + ")"
		}
		fmt.Fprintf(w, ".TP\n%s\n%s\n", name, roff(usage))
	})
}

func section(w io.Writer, size, title string) {
	if size == "SH" {
		title = strings.ToUpper(title)
	}
	fmt.Fprintf(w, ".%s %s\n", size, roff(title))
}

// text writes paragraphs. A paragraph with indented lines, such as commands or a table, is not reflowed.
func text(w io.Writer, s string) {
	for i, paragraph := range strings.Split(strings.Trim(s, "\n"), "\n\n") {
		if i > 0 {
			fmt.Fprintln(w, ".PP")
		}
		if strings.HasPrefix(paragraph, " ") || strings.Contains(paragraph, "\n ") {
			fmt.Fprintf(w, ".nf\n%s\n.fi\n", roff(paragraph))
		} else {
			fmt.Fprintln(w, roff(paragraph))
		}
	}
}

// roff escapes characters with a meaning in manual pages: backslashes; hyphens, which would
// become typographic ones that cannot be pasted into a shell; and a dot or an apostrophe at the
// beginning of a line.
func roff(s string) string {
	s = strings.NewReplacer(`\`, `\e`, "-", `\-`, "\n.", "\n\\&.", "\n'", "\n\\&'").Replace(s)
	if strings.HasPrefix(s, ".") || strings.HasPrefix(s, "'") {
		s = `\&` + s
	}
	return s
}
