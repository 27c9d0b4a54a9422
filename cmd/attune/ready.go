package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/attunekv/attune/client/admin"
)

// newReadyCommand returns `attune ready`, for health checks without curl.
func newReadyCommand() *cobra.Command {
	var at admin.Client
	var timeout time.Duration
	cmd := &cobra.Command{
		Use:   "ready",
		Short: "Check whether a controller serves its consistency level",
		Long: `Ready checks whether a controller serves its consistency level. The exit status is 0 if it does, and
1 if not, with the reason: it is starting or draining, has no quorum, or does not answer. A
controller becomes ready by itself as soon as it can, so route clients elsewhere and do not restart
it. The same is available as /readyz of the admin address.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if timeout <= 0 {
				return fmt.Errorf("--timeout must be more than 0, not %v", timeout)
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), timeout)
			defer cancel()
			answer, err := "", findAdmin(ctx, cmd)
			if err == nil {
				answer, err = ready(ctx, &at)
			}
			if err != nil {
				fmt.Fprintln(cmd.ErrOrStderr(), "attune:", err)
				return exitCode(1)
			}
			_, err = fmt.Fprintln(cmd.OutOrStdout(), answer)
			return err
		},
	}
	addAddresses(cmd.Flags(), &at, "of the controller")
	cmd.Flags().DurationVar(&timeout, "timeout", 2*time.Second, "limit for the response")
	return cmd
}

// ready returns the response of a controller's /readyz, or an error if the controller does not
// serve its level.
func ready(ctx context.Context, at *admin.Client) (string, error) {
	body, err := at.Get(ctx, "/readyz", nil)
	if refused, ok := errors.AsType[*admin.Refused](err); ok {
		return "", fmt.Errorf("%s is not ready: %s", at.Addr, refused.Text)
	}
	if err != nil {
		return "", err
	}
	defer body.Close()
	answer, err := io.ReadAll(io.LimitReader(body, 1<<10))
	return strings.TrimSpace(string(answer)), err
}
