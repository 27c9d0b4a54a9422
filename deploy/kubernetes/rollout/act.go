package rollout

import (
	"context"
	"net/url"
	"strconv"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv1 "k8s.io/api/autoscaling/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// confirmAfter is the time in which controllers detect a failed peer or agree on the owners of keys
// after one has joined, and in which a Service drops a pod.
const confirmAfter = 3 * time.Second

// Do executes a step if it is still the next one a few seconds later, and reports whether it did.
func (c Cluster) Do(ctx context.Context, step Step, g Goal) (bool, error) {
	if step.Action == Wait {
		return false, nil
	}
	select {
	case <-time.After(confirmAfter):
	case <-ctx.Done():
		return false, ctx.Err()
	}
	s, err := c.Observe(ctx)
	if err != nil || Next(s, g) != step {
		return false, err
	}
	err = c.execute(ctx, s, step, g.complete(s))
	return err == nil, err
}

func (c Cluster) execute(ctx context.Context, s *State, step Step, g Goal) error {
	if step.Action == Grow {
		return c.scale(ctx, s, +1)
	}
	p := s.Pods[step.Pod]
	if s.Volumes && (step.Action == Shrink || step.Action == Rejoin) {
		// A later pod that reused this volume would not join the cluster. The StatefulSet's retention policy is no
		// alternative: scaling the StatefulSet to 0 by hand would delete all data.
		claim := &corev1.PersistentVolumeClaim{Namespace: c.Namespace, Name: "data-" + p.Name}
		if err := c.Client.Delete(ctx, claim); client.IgnoreNotFound(err) != nil {
			return err
		}
	}
	switch pod := p.admin.pod; step.Action {
	case Reshard:
		return c.post(ctx, p.admin, "/shards", g.shardsForm(), new(any))
	case Withdraw, Restore:
		patch := client.MergeFrom(pod.DeepCopy())
		pod.Labels[clientsLabel] = strconv.FormatBool(step.Action == Restore)
		return c.Client.Patch(ctx, pod, patch)
	case Leave:
		return c.post(ctx, p.admin, "/leave", url.Values{"for-good": {"yes"}}, new(any))
	case Shrink:
		return c.scale(ctx, s, -1)
	case Evict: // so that a node drain cannot take a second pod at the same time
		return c.Client.SubResource("eviction").Create(ctx, pod, &policyv1.Eviction{DeleteOptions: metav1.NewPreconditionDeleteOptions(string(pod.UID))})
	default:
		return c.Client.Delete(ctx, pod, client.Preconditions{ResourceVersion: &pod.ResourceVersion})
	}
}

// scale changes the number of pods, unless the StatefulSet has changed since s.
func (c Cluster) scale(ctx context.Context, s *State, by int) error {
	meta := metav1.ObjectMeta{Namespace: c.Namespace, Name: c.Name, ResourceVersion: s.version}
	scale := &autoscalingv1.Scale{ObjectMeta: meta, Spec: autoscalingv1.ScaleSpec{Replicas: int32(len(s.Pods) + by)}}
	return c.Client.SubResource("scale").Update(ctx, &appsv1.StatefulSet{ObjectMeta: meta}, client.WithSubResourceBody(scale))
}

// shardsForm returns the form of POST /shards for g, which is complete.
func (g Goal) shardsForm() url.Values {
	form := url.Values{"shards": {strconv.Itoa(g.Shards)}, "replicas": {strconv.Itoa(g.Replicas)}}
	if g.AllowDataLoss {
		form.Set("evict", "1")
	}
	return form
}
