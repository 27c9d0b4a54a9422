package placement

import (
	"errors"
	"fmt"
	"slices"
)

// Check returns the first invariant that m breaks, or nil. All functions of this package preserve the invariants.
func (m *Map) Check() error {
	for i := range m.Shards {
		if err := m.Shards[i].check(); err != nil {
			return fmt.Errorf("shard %d: %w: %+v", i+1, err, m.Shards[i])
		}
	}
	return nil
}

func (sh *Shard) check() error {
	controllers, incarnations := make(map[uint64]bool), make(map[uint16]bool)
	for _, a := range sh.All() {
		switch {
		case controllers[a.ID]:
			return errors.New("a controller has two replicas")
		case incarnations[a.Incarnation]:
			return errors.New("two replicas have the same incarnation")
		case a.Incarnation == 0 || a.Incarnation > sh.Incarnations:
			return errors.New("an incarnation was never given out")
		}
		controllers[a.ID], incarnations[a.Incarnation] = true, true
	}
	isSource := func(a Assignment) bool { return a.Incarnation == sh.Source }
	if sh.Source != 0 && !slices.ContainsFunc(sh.Outgoing, isSource) {
		return errors.New("the source is not outgoing")
	}
	return nil
}
