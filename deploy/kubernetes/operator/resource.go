package operator

import (
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/attunekv/attune/deploy/kubernetes/rollout"
)

// attune has the fields of the resource that the operator reads. The others only pass through to the
// chart. manifests/crd.yaml describes all of them.
type attune struct {
	Spec   spec   `json:"spec"`
	Status status `json:"status"`
}

type spec struct {
	Controllers   int               `json:"controllers"`
	Shards        int               `json:"shards"`
	Replicas      int               `json:"replicas"`
	Level         string            `json:"level"`
	Memory        resource.Quantity `json:"memory"`
	AllowDataLoss bool              `json:"allowDataLoss"`
	Applications  []string          `json:"applications"`
	Autoscaling   *autoscaling      `json:"autoscaling"`
}

type status struct {
	ObservedGeneration int64              `json:"observedGeneration"`
	Phase              rollout.Phase      `json:"phase"`
	Message            string             `json:"message"`
	Controllers        int                `json:"controllers"`
	Wanted             int                `json:"wanted"`
	Ready              int                `json:"ready"`
	Updated            int                `json:"updated"`
	Shards             int                `json:"shards,omitempty"`
	Replicas           int                `json:"replicas,omitempty"`
	Selector           string             `json:"selector"`
	Applications       []string           `json:"applications"`
	Conditions         []metav1.Condition `json:"conditions"`
}

func object(apiVersion, kind string) *unstructured.Unstructured {
	return &unstructured.Unstructured{Object: map[string]any{"apiVersion": apiVersion, "kind": kind}}
}

func newResource() *unstructured.Unstructured { return object("attunekv.github.io/v1alpha1", "Attune") }

// round returns n or the next odd number: in a single Raft group, four controllers survive no more
// failures than three, and hold no more items.
func (s *spec) round(n int) int {
	if s.Shards == 1 && (s.Level == "linearizable" || s.Level == "sequential") {
		return n | 1
	}
	return n
}

func (s *spec) goal() rollout.Goal {
	return rollout.Goal{
		Controllers: s.round(s.Controllers), Shards: s.Shards, Replicas: s.Replicas, Memory: s.Memory.Value(),
		Replace: true, AllowDataLoss: s.AllowDataLoss,
	}
}

// count sets the current numbers of pods, shards and replicas.
func (st *status) count(s *rollout.State) {
	st.Controllers, st.Ready, st.Updated = len(s.Pods), 0, 0
	for _, p := range s.Pods {
		if p.Problem == "" {
			st.Ready++
		}
		if !p.Outdated && !p.Stopping {
			st.Updated++
		}
	}
	if s.Layout != nil {
		st.Shards, st.Replicas = s.Shards(), s.Copies()
	}
}

// report sets phase, message and condition.
func (st *status) report(step rollout.Step, generation int64) {
	// A start or a change lasts until its last pod is ready.
	continues := step.Phase == rollout.Degraded && st.Phase != "" && st.Phase != rollout.Ready && st.Phase != rollout.Refused
	if !continues {
		st.Phase = step.Phase
	}
	st.Message, st.ObservedGeneration = step.Message, generation
	ready := metav1.Condition{Type: "Ready", Status: metav1.ConditionFalse, Reason: string(st.Phase), Message: st.Message, ObservedGeneration: generation}
	if st.Phase == rollout.Ready {
		ready.Status = metav1.ConditionTrue
	}
	meta.SetStatusCondition(&st.Conditions, ready)
}
