package main

import (
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"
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
			root := cmd.Root()
			root.DisableAutoGenTag = true
			root.Long = overview(root) + "\nThe settings of the service attune are in /etc/attune/config.ini, each with its explanation."
			return writeManual(root, args[0])
		},
	}
}

// hyphens are escaped in a manual page, or they would become typographic ones that cannot be pasted into a shell.
var hyphens = strings.NewReplacer(`\\`, `\\`, `\-`, `\-`, "-", `\-`)

// writeManual writes the pages of cmd and of its subcommands. It leaves their descriptions in Markdown.
func writeManual(cmd *cobra.Command, dir string) error {
	cmd.Long = fenceTables(cmd.Long)
	var page strings.Builder
	if err := doc.GenMan(cmd, &doc.GenManHeader{Source: "attune " + release(), Manual: "User Commands"}, &page); err != nil {
		return err
	}
	name := strings.ReplaceAll(cmd.CommandPath(), " ", "-") + ".1"
	err := os.WriteFile(filepath.Join(dir, name), []byte(hyphens.Replace(page.String())), 0o644)
	for _, sub := range cmd.Commands() {
		if err == nil && sub.IsAvailableCommand() {
			err = writeManual(sub, dir)
		}
	}
	return err
}

// fenceTables marks the paragraphs with indented lines, such as commands or a table, so that they are not reflowed.
func fenceTables(help string) string {
	paragraphs := strings.Split(help, "\n\n")
	for i, paragraph := range paragraphs {
		if strings.Contains("\n"+paragraph, "\n ") {
			paragraphs[i] = "```\n" + paragraph + "\n```"
		}
	}
	return strings.Join(paragraphs, "\n\n")
}
