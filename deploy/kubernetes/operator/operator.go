// Package operator runs a cluster for each resource Attune. It renders the chart with the spec as
// values, applies the objects, takes one step of package rollout, and writes the status.
package operator

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/events"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller"
	"sigs.k8s.io/controller-runtime/pkg/healthz"
	"sigs.k8s.io/controller-runtime/pkg/predicate"

	"github.com/attunekv/attune/deploy/kubernetes/rollout"
)

const (
	name = "attune-operator"
	// Clusters are polled, as Kubernetes has no event for a shard that has moved.
	pollChanging = 2 * time.Second
	pollReady    = 10 * time.Second
)

// Run manages the Attunes of a namespace until ctx ends. If several operators run, only the elected
// leader is active.
func Run(ctx context.Context, config *rest.Config, namespace string) error {
	m, err := ctrl.NewManager(config, ctrl.Options{
		Cache:          cache.Options{DefaultNamespaces: map[string]cache.Config{namespace: {}}},
		LeaderElection: true, LeaderElectionID: name, LeaderElectionNamespace: namespace, LeaderElectionReleaseOnCancel: true,
		HealthProbeBindAddress: ":8081",
	})
	if err != nil {
		return err
	}
	uncached, err := client.New(config, client.Options{})
	if err != nil {
		return err
	}
	err = ctrl.NewControllerManagedBy(m).For(newResource()).
		WithEventFilter(predicate.GenerationChangedPredicate{}).
		WithOptions(controller.Options{MaxConcurrentReconciles: 8, ReconciliationTimeout: 2 * time.Minute}).
		Complete(&Reconciler{uncached, m.GetEventRecorder(name)})
	if err := errors.Join(err, m.AddHealthzCheck("ping", healthz.Ping)); err != nil {
		return err
	}
	return m.Start(ctx)
}

// Reconciler moves clusters towards their specs.
type Reconciler struct {
	Client client.Client // without a cache
	Events events.EventRecorder
}

// Reconcile takes one step for one Attune.
func (r *Reconciler) Reconcile(ctx context.Context, req ctrl.Request) (ctrl.Result, error) {
	res := newResource()
	if err := r.Client.Get(ctx, req.NamespacedName, res); err != nil || res.GetDeletionTimestamp() != nil {
		return ctrl.Result{}, client.IgnoreNotFound(err)
	}
	var a attune
	if err := runtime.DefaultUnstructuredConverter.FromUnstructured(res.Object, &a); err != nil {
		return ctrl.Result{}, err
	}
	step, err := r.advance(ctx, res, &a)
	if err != nil {
		// Shown in the status, and retried at the next poll: a backoff would grow to many minutes.
		step = rollout.Step{Phase: rollout.Degraded, Message: err.Error()}
	}
	if step.Message != a.Status.Message {
		ctrl.LoggerFrom(ctx).Info("status changed", "ready", step.Phase == rollout.Ready, "message", step.Message)
	}
	a.Status.Wanted, a.Status.Selector = a.Spec.goal().Controllers, "app.kubernetes.io/name=attune,app.kubernetes.io/instance="+req.Name
	a.Status.report(step, res.GetGeneration())
	if err := r.patch(ctx, res, "status", map[string]any{"status": a.Status}); err != nil {
		return ctrl.Result{}, client.IgnoreNotFound(err)
	}
	if step.Phase == rollout.Ready || step.Phase == rollout.Refused {
		return ctrl.Result{RequeueAfter: pollReady}, nil
	}
	return ctrl.Result{RequeueAfter: pollChanging}, nil
}

func (r *Reconciler) advance(ctx context.Context, res *unstructured.Unstructured, a *attune) (rollout.Step, error) {
	c, goal := rollout.Cluster{Client: r.Client, Namespace: res.GetNamespace(), Name: res.GetName()}, a.Spec.goal()
	s, err := c.Observe(ctx)
	if errors.Is(err, rollout.ErrNoCluster) {
		s, err = new(rollout.State), nil
	}
	if err != nil {
		return rollout.Step{}, err
	}
	a.Status.count(s)
	if why := rollout.Refusal(s, goal); why != "" {
		return rollout.Step{Phase: rollout.Refused, Message: why}, nil
	}
	objects, err := render(res, a)
	if err != nil {
		return rollout.Step{Phase: rollout.Refused, Message: err.Error()}, nil
	}
	if err := r.removeApplications(ctx, res, a, c); err != nil {
		return rollout.Step{}, err
	}
	a.Status.Applications = a.Spec.Applications
	changed, err := r.apply(ctx, res, objects)
	if err != nil || len(s.Pods) == 0 {
		return rollout.Step{Phase: rollout.Starting, Message: "creating the pods"}, err
	}
	s.Stale = s.Stale || changed
	step := rollout.Next(s, goal)
	if step.Phase == rollout.Ready {
		return r.maintain(ctx, res, a, c, s)
	}
	if done, err := c.Do(ctx, step, goal); err != nil {
		step.Message += ": " + err.Error()
	} else if done {
		r.record(res, step)
	}
	return step, nil
}

// maintain issues the logins of a cluster that is ready, and scales it. A missing login leaves the cluster ready, as it must go on
// scaling for the other applications.
func (r *Reconciler) maintain(ctx context.Context, res *unstructured.Unstructured, a *attune, c rollout.Cluster, s *rollout.State) (rollout.Step, error) {
	noLogin := c.IssueLogins(ctx, s, a.Spec.Applications)
	step, err := r.autoscale(ctx, res, a, s)
	if noLogin != nil && step.Phase == rollout.Ready {
		step.Message = noLogin.Error()
	}
	return step, err
}

// autoscale sets spec.controllers of a cluster that is ready, as a HorizontalPodAutoscaler would.
func (r *Reconciler) autoscale(ctx context.Context, res *unstructured.Unstructured, a *attune, s *rollout.State) (rollout.Step, error) {
	ready := meta.FindStatusCondition(a.Status.Conditions, "Ready")
	if a.Spec.Autoscaling == nil || a.Status.Phase != rollout.Ready || ready == nil {
		return rollout.Step{Phase: rollout.Ready}, nil
	}
	n, why := a.Spec.recommend(s, time.Since(ready.LastTransitionTime.Time))
	if n == len(s.Pods) {
		return rollout.Step{Phase: rollout.Ready}, nil
	}
	step := rollout.Step{Phase: rollout.Scaling, Message: fmt.Sprintf("autoscaling to %d controllers: %s", n, why)}
	err := r.patch(ctx, res, "scale", map[string]any{"spec": map[string]int{"replicas": n}})
	if err == nil {
		r.record(res, step)
	}
	return step, err
}

func (r *Reconciler) record(res *unstructured.Unstructured, step rollout.Step) {
	r.Events.Eventf(res, nil, corev1.EventTypeNormal, string(step.Phase), "Reconcile", "%s", step.Message)
}

func (r *Reconciler) patch(ctx context.Context, res *unstructured.Unstructured, subresource string, fields any) error {
	raw, err := json.Marshal(fields)
	if err != nil {
		return err
	}
	return r.Client.SubResource(subresource).Patch(ctx, res.DeepCopy(), client.RawPatch(types.MergePatchType, raw))
}
