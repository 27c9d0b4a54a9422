package replica

import (
	"github.com/attunekv/attune/replica/policy"
	"github.com/attunekv/attune/replica/transfer"
)

// Programs need these names to use the released declarations of the packages controller and consistency.
type (
	// Eviction is the type of the setting in controller.Config.
	Eviction = policy.Eviction
	// Save is the argument of consistency.Repairing.FetchMissing.
	Save = transfer.Save
)

// The policies.
const (
	Adaptive = policy.Adaptive
	LRU      = policy.LRU
	None     = policy.None
)

// ErrGone is [ErrMissing], under the name that package consistency has documented.
var ErrGone = ErrMissing
