// Command attune-operator is what `attune operator` executes: the operator, the jobs of the Helm
// chart, and a client that checks a cluster while it changes.
package main

import (
	"errors"
	"fmt"
	"log/slog"
	"os"

	"github.com/go-logr/logr"
	"github.com/spf13/cobra"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/klog/v2"
	ctrl "sigs.k8s.io/controller-runtime"

	"github.com/attunekv/attune/deploy/kubernetes/operator"
)

func main() {
	log := logr.FromSlogHandler(slog.NewJSONHandler(os.Stderr, nil))
	ctrl.SetLogger(log)
	klog.SetLogger(log)
	root := &cobra.Command{
		Use:               "attune-operator",
		Annotations:       map[string]string{cobra.CommandDisplayNameAnnotation: "attune operator"},
		Short:             "Run a cluster for each resource Attune in the namespace of this pod",
		Args:              cobra.NoArgs,
		SilenceErrors:     true,
		SilenceUsage:      true,
		CompletionOptions: cobra.CompletionOptions{DisableDefaultCmd: true},
		RunE: func(cmd *cobra.Command, _ []string) error {
			config, namespace, err := connect()
			if err != nil {
				return err
			}
			return operator.Run(cmd.Context(), config, namespace)
		},
	}
	root.AddCommand(newResizeCommand(), newRolloutCommand(), newCanaryCommand())
	if err := root.ExecuteContext(ctrl.SetupSignalHandler()); err != nil {
		fmt.Fprintln(os.Stderr, "attune operator:", err)
		if errors.Is(err, errRefused) {
			os.Exit(1) // the jobs of the chart are not retried after this exit status
		}
		os.Exit(2)
	}
}

// connect returns the API server and namespace of KUBECONFIG, or else of this pod.
func connect() (*rest.Config, string, error) {
	loader := clientcmd.NewNonInteractiveDeferredLoadingClientConfig(clientcmd.NewDefaultClientConfigLoadingRules(), nil)
	config, err := loader.ClientConfig()
	if err != nil {
		return nil, "", fmt.Errorf("run this in a pod, or set KUBECONFIG: %w", err)
	}
	config.QPS = -1 // the API server limits its clients
	namespace, _, err := loader.Namespace()
	return config, namespace, err
}
