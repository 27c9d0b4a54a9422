package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/spf13/cobra"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/util/wait"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/attunekv/attune/deploy/kubernetes/rollout"
)

var errRefused = errors.New("refused")

func newResizeCommand() *cobra.Command {
	var g rollout.Goal
	var memory resource.QuantityValue
	cmd := &cobra.Command{
		Use:   "resize STATEFULSET",
		Short: "Change the numbers of controllers, shards and replicas, and exit",
		Args:  cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			g.Memory = memory.Value()
			if min(g.Controllers, g.Shards, g.Replicas) < 0 {
				return errors.New("numbers must not be negative")
			}
			return converge(cmd.Context(), args[0], g, nil)
		},
	}
	f := cmd.Flags()
	f.IntVar(&g.Controllers, "controllers", 0, "number of pods (default: unchanged)")
	f.IntVar(&g.Shards, "shards", 0, "number of shards (default: unchanged)")
	f.IntVar(&g.Replicas, "replicas", 0, "copies of each shard (default: unchanged)")
	f.Var(&memory, "memory", "future memory-limit of a controller, into which its items must fit")
	f.BoolVar(&g.AllowDataLoss, "allow-data-loss", false, "resize even if items are evicted")
	return cmd
}

func newRolloutCommand() *cobra.Command {
	g := rollout.Goal{Replace: true}
	var applications []string
	cmd := &cobra.Command{
		Use:   "rollout STATEFULSET",
		Short: "Replace outdated pods one at a time, give new applications their logins, and exit",
		Args:  cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return converge(cmd.Context(), args[0], g, applications)
		},
	}
	cmd.Flags().BoolVar(&g.AllowDataLoss, "allow-data-loss", false, "replace a pod even if it has the only copy of its items")
	cmd.Flags().StringSliceVar(&applications, "applications", nil, "applications whose Secrets get a login if they have none")
	return cmd
}

// converge takes steps until the goal is reached or refused. It then issues the missing logins of applications.
func converge(ctx context.Context, name string, g rollout.Goal, applications []string) error {
	config, namespace, err := connect()
	if err != nil {
		return err
	}
	config.Timeout = 30 * time.Second
	c := rollout.Cluster{Namespace: namespace, Name: name}
	c.Client, err = client.New(config, client.Options{})
	if err != nil {
		return err
	}
	needed, last := g.Replace, ""
	return wait.PollUntilContextCancel(ctx, time.Second, true, func(ctx context.Context) (bool, error) {
		s, err := c.Observe(ctx)
		switch {
		case errors.Is(err, rollout.ErrNoCluster) && !needed: // Argo CD runs the hook before the first installation, too
			log.Print("nothing to resize: ", err)
			return true, nil
		case errors.Is(err, rollout.ErrNoCluster), apierrors.IsUnauthorized(err):
			return false, err
		case err != nil:
			log.Print(err)
			return false, nil
		}
		step := rollout.Next(s, g)
		if step.Phase == rollout.Refused {
			return false, fmt.Errorf("%w: %s", errRefused, step.Message)
		}
		// Unless the size changes, do not wait for an unhealthy cluster: the upgrade may be what repairs it.
		needed = needed || g.Resizes(s)
		if !needed || step.Phase == rollout.Ready {
			err := c.IssueLogins(ctx, s, applications)
			if err == nil {
				log.Print("done")
				return true, nil
			}
			step.Message = err.Error() // a new key may still be on its way to the pods
		} else if _, err := c.Do(ctx, step, g); err != nil {
			step.Message += ": " + err.Error()
		}
		if step.Message != last {
			last = step.Message
			log.Print(last)
		}
		return false, nil
	})
}
