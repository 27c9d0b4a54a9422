package kubernetes_test

import (
	"context"
	"regexp"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/attunekv/attune/deploy/kubernetes"
	"github.com/attunekv/attune/deploy/kubernetes/rollout"
)

// When Helm stops waiting for a job, it deletes the earlier hooks that have the policy hook-succeeded.
// The job must keep its account then, and helm uninstall must remove that.
func TestJobsKeepTheirAccount(t *testing.T) {
	objects, err := kubernetes.Parse("shop", helm(t, "template cache chart"))
	check(t, err)
	kept, removed := 0, 0
	for _, o := range objects {
		hooks, policy := o.GetAnnotations()["helm.sh/hook"], o.GetAnnotations()["helm.sh/hook-delete-policy"]
		switch {
		case hooks == "" || o.GetKind() == "Job":
		case hooks == "post-delete" && policy == "before-hook-creation,hook-succeeded":
			removed++
		case policy == "before-hook-creation":
			kept++
		default:
			t.Errorf("%s of %s has the policy %s", o.GetKind(), hooks, policy)
		}
	}
	if kept != 6 || removed != 3 {
		t.Errorf("%d objects are kept for two jobs, and %d removed; want an account, a role and a binding each", kept, removed)
	}
}

// OpenShift admits only ids from a range of the namespace, and assigns them if they are left out.
func TestUserIDCanBeLeftOut(t *testing.T) {
	ids := regexp.MustCompile(`(runAsUser|runAsGroup|fsGroup):`)
	all := helm(t, "template cache chart --set omitUserID=true,backend=sidecar,storage=1Gi") + read(t, "manifests/operator.yaml")
	if found := ids.FindAllString(all, -1); found != nil {
		t.Errorf("found %q", found)
	}
	if n := strings.Count(all, "runAsNonRoot: true"); n != 4 {
		t.Errorf("%d pods must not run as root; want the controllers, two jobs and the operator", n)
	}
}

// The image has its temporary directory at /data.
func TestTemporaryVolumeStandsInForStorage(t *testing.T) {
	for set, want := range map[string][2]int{
		"temporaryVolume=false": {0, 0}, "temporaryVolume=true": {1, 1}, "temporaryVolume=true,storage=1Gi": {1, 0},
	} {
		all := helm(t, "template cache chart --set "+set)
		if got := [2]int{strings.Count(all, "mountPath: /data}"), strings.Count(all, "emptyDir")}; got != want {
			t.Errorf("%s: mounts and emptyDirs are %v, want %v", set, got, want)
		}
	}
}

// oneSet is a cluster that has a StatefulSet, and no pods.
type oneSet struct {
	client.Client
	set *unstructured.Unstructured
}

func (c oneSet) Get(_ context.Context, _ client.ObjectKey, o client.Object, _ ...client.GetOption) error {
	return runtime.DefaultUnstructuredConverter.FromUnstructured(c.set.Object, o.(*appsv1.StatefulSet))
}

func (oneSet) List(context.Context, client.ObjectList, ...client.ListOption) error { return nil }

func TestRolloutRecognizesTheSidecar(t *testing.T) {
	for _, backend := range []string{"sidecar", "embedded", "pebble", "memcached://memcached-$(POD_INDEX):11211"} {
		objects, err := kubernetes.Render("shop", "cache", values{"backend": backend, "storage": "1Gi"})
		check(t, err)
		s, err := rollout.Cluster{Client: oneSet{set: objects[len(objects)-1]}}.Observe(t.Context())
		check(t, err)
		if !s.Volumes || s.Sidecar != (backend == "sidecar") {
			t.Errorf("%s: volumes %v, sidecar %v", backend, s.Volumes, s.Sidecar)
		}
	}
}
