package operator

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"k8s.io/client-go/tools/events"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/attunekv/attune/deploy/kubernetes/rollout"
)

// unreadableSecrets is an API server that returns no object. It records the requests.
type unreadableSecrets struct {
	client.Client
	asked []string
	scale recordedPatch
}

func (c *unreadableSecrets) Get(_ context.Context, key client.ObjectKey, _ client.Object, _ ...client.GetOption) error {
	c.asked = append(c.asked, key.Name)
	return errors.New("forbidden")
}

func (c *unreadableSecrets) SubResource(string) client.SubResourceClient { return &c.scale }

type recordedPatch struct {
	client.SubResourceClient
	last []byte
}

func (r *recordedPatch) Patch(_ context.Context, o client.Object, p client.Patch, _ ...client.SubResourcePatchOption) (err error) {
	r.last, err = p.Data(o)
	return err
}

func TestMissingLoginStopsNeitherOtherLoginsNorAutoscaling(t *testing.T) {
	api := new(unreadableSecrets)
	r := Reconciler{Client: api, Events: new(events.FakeRecorder)}
	a := &attune{Spec: spec{
		Shards: 12, Applications: []string{"blog", "shop"},
		Autoscaling: &autoscaling{MinControllers: 3, MaxControllers: 6, CooldownSeconds: 3600},
	}}
	a.Status.report(rollout.Step{Phase: rollout.Ready}, 1)
	poll := func() {
		t.Helper()
		step, err := r.maintain(t.Context(), newResource(), a, rollout.Cluster{Client: api, Name: "cache"}, &rollout.State{Pods: make([]rollout.Pod, 3)})
		if err != nil {
			t.Fatal(err)
		}
		a.Status.report(step, 1)
	}

	poll()
	if a.Status.Phase != rollout.Ready || !strings.Contains(a.Status.Message, "cache-app-blog has no login yet: forbidden") {
		t.Errorf("the status is %s: %s", a.Status.Phase, a.Status.Message)
	}
	if !slices.Equal(api.asked, []string{"cache-app-blog", "cache-app-shop"}) {
		t.Errorf("it has tried the Secrets %q", api.asked)
	}

	a.Spec.Autoscaling.MinControllers = 4
	poll()
	if a.Status.Phase != rollout.Scaling || string(api.scale.last) != `{"spec":{"replicas":4}}` {
		t.Errorf("the status is %s, after the patch %q", a.Status.Phase, api.scale.last)
	}
}
