package rollout

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// clientsLabel is in the selector of the Service for clients.
const clientsLabel = "attunekv.github.io/clients"

// sidecarName is the name of the container of the backend sidecar.
const sidecarName = "memcached"

// ErrNoCluster is returned by Observe if the StatefulSet does not exist.
var ErrNoCluster = errors.New("the StatefulSet does not exist")

// Cluster is a StatefulSet of the chart.
type Cluster struct {
	// Client must not read from a cache, where a pod that was just deleted still looks ready.
	Client          client.Client
	Namespace, Name string
}

// Observe returns the current state. A controller that does not respond is not an error.
func (c Cluster) Observe(ctx context.Context) (*State, error) {
	var set appsv1.StatefulSet
	if err := c.Client.Get(ctx, client.ObjectKey{Namespace: c.Namespace, Name: c.Name}, &set); err != nil {
		return nil, cmp.Or(client.IgnoreNotFound(err), ErrNoCluster)
	}
	var pods corev1.PodList
	if err := c.Client.List(ctx, &pods, client.InNamespace(c.Namespace), client.MatchingLabels(set.Spec.Selector.MatchLabels)); err != nil {
		return nil, err
	}
	ca, err := c.secret(ctx, &set.Spec.Template.Spec, "tls", "ca.crt")
	if err != nil {
		return nil, err
	}
	s := &State{
		Pods: make([]Pod, *set.Spec.Replicas), Surplus: len(pods.Items), Stale: set.Status.ObservedGeneration != set.Generation,
		Volumes: len(set.Spec.VolumeClaimTemplates) > 0, Sidecar: hasSidecar(&set.Spec.Template.Spec), version: set.ResourceVersion,
	}
	var queries sync.WaitGroup
	for i := range s.Pods {
		name := fmt.Sprintf("%s-%d", c.Name, i)
		at := slices.IndexFunc(pods.Items, func(p corev1.Pod) bool { return p.Name == name })
		if at < 0 {
			s.Pods[i] = Pod{Name: name, Stopping: true, Problem: "the pod does not exist"}
			continue
		}
		s.Surplus--
		queries.Go(func() { s.Pods[i] = observePod(ctx, admin{&pods.Items[at], ca}, set.Status.UpdateRevision) })
	}
	queries.Wait()
	if i := slices.IndexFunc(s.Pods, func(p Pod) bool { return p.Problem == "" }); i >= 0 {
		var l Layout
		if err := s.Pods[i].admin.get(ctx, "/shards", &l); err == nil || errors.Is(err, errNotFound) {
			s.Layout = &l
		}
	}
	return s, nil
}

func hasSidecar(pod *corev1.PodSpec) bool {
	return slices.ContainsFunc(pod.InitContainers, func(c corev1.Container) bool { return c.Name == sidecarName })
}

func observePod(ctx context.Context, a admin, revision string) Pod {
	p := Pod{
		Name: a.pod.Name, Outdated: a.pod.Labels[appsv1.StatefulSetRevisionLabel] != revision, Stopping: a.pod.DeletionTimestamp != nil,
		Running: container(a.pod).State.Running != nil, Problem: notReady(a.pod), Withdrawn: a.pod.Labels[clientsLabel] == "false", admin: a,
	}
	if p.Stopping || !p.Running || a.pod.Status.PodIP == "" {
		return p
	}
	var config struct{ Loaded struct{ Error string } }
	err := a.get(ctx, "/api/node?check=1", &p.View)
	if err == nil {
		err = a.get(ctx, "/config", &config)
	}
	if err == nil {
		err = a.get(ctx, "/shards/progress", &p.Division)
		if errors.Is(err, errNotFound) {
			err = nil
		}
	}
	p.Problem, p.Rejected = cmp.Or(p.View.Health, p.Problem), config.Loaded.Error
	if err != nil {
		p.Problem, p.Left = err.Error(), strings.Contains(err.Error(), "has left its cluster for good")
	}
	return p
}

func container(pod *corev1.Pod) corev1.ContainerStatus {
	for _, c := range pod.Status.ContainerStatuses {
		if c.Name == "attune" {
			return c
		}
	}
	return corev1.ContainerStatus{}
}

// notReady returns why Kubernetes does not count a pod as ready, or "".
func notReady(pod *corev1.Pod) string {
	c := container(pod)
	switch exit := cmp.Or(c.State.Terminated, c.LastTerminationState.Terminated); {
	case pod.DeletionTimestamp != nil:
		return "the pod is stopping"
	case c.State.Running == nil && exit != nil:
		log := strings.TrimSpace(exit.Message)
		return exit.Reason + ": " + log[strings.LastIndexByte(log, '\n')+1:]
	case c.State.Waiting != nil:
		return cmp.Or(c.State.Waiting.Reason, "the container is waiting")
	}
	for _, is := range pod.Status.Conditions {
		switch {
		case is.Type == corev1.PodScheduled && is.Status == corev1.ConditionFalse:
			return "not scheduled: " + is.Message
		case is.Type == corev1.PodReady && is.Status == corev1.ConditionTrue:
			return ""
		}
	}
	return "the pod is not ready"
}
