package certs

import (
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/attunekv/attune/internal/access/users"
	"github.com/attunekv/attune/internal/files/userinput"
)

// NewPasswdCommand returns `attune passwd`.
func NewPasswdCommand() *cobra.Command {
	var readOnly, flushByDelete bool
	var prefixes, flushPrefixes []string
	cmd := &cobra.Command{
		Use:   "passwd USER",
		Short: "Print a line for auth-file, with a hashed password",
		Long: `Passwd prints the line that adds a user to the file that the setting auth-file names. The line
contains a bcrypt hash in place of the password. On a terminal, the command asks for the password.
Otherwise it reads standard input to its end, like a password-file: one line, without the blanks
around it.`,
		Example: `  attune passwd shop >>/etc/attune/certs/users
  openssl rand -hex 24 | tee shop.password |
    attune passwd shop --prefix shop: >>/etc/attune/certs/users
  attune passwd reports --read-only >>/etc/attune/certs/users`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			password, err := askPassword(cmd)
			if err != nil {
				return err
			}
			line, err := users.Line(args[0], password, readOnly, prefixes, flushPrefixes...)
			if err != nil {
				return err
			}
			if flushByDelete {
				line += " flush-by-delete"
			}
			_, err = fmt.Fprintln(cmd.OutOrStdout(), line)
			return err
		},
	}
	cmd.Flags().BoolVar(&readOnly, "read-only", false, "the user must not change anything")
	cmd.Flags().StringArrayVar(&prefixes, "prefix", nil, "the user may use only keys that begin with this; may be repeated")
	cmd.Flags().StringArrayVar(&flushPrefixes, "flush-prefix", nil, "the user's flush_all covers only keys that begin with this; may be repeated")
	cmd.Flags().BoolVar(&flushByDelete, "flush-by-delete", false, "the user may flush a prefix by deleting the key attune:flush:PREFIX")
	return cmd
}

// askPassword reads a password: from a terminal twice, without echo.
func askPassword(cmd *cobra.Command) (string, error) {
	in, ok := cmd.InOrStdin().(*os.File)
	if !ok || !term.IsTerminal(int(in.Fd())) {
		password, err := userinput.ReadWord(cmd.InOrStdin()) // the same file may become a password-file
		if err != nil {
			return "", fmt.Errorf("standard input: %w", err)
		}
		return password, nil
	}
	var typed [2]string
	for i, prompt := range []string{"Password: ", "Again: "} {
		fmt.Fprint(cmd.ErrOrStderr(), prompt)
		raw, err := term.ReadPassword(int(in.Fd()))
		fmt.Fprintln(cmd.ErrOrStderr())
		if err != nil {
			return "", err
		}
		typed[i] = string(raw)
	}
	if typed[0] != typed[1] {
		return "", errors.New("the two passwords differ")
	}
	return typed[0], nil
}
