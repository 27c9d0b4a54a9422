package replica

import "testing"

// max-item-size exceeds a share, but no item does. The replica with the most items is far below its share.
func TestPoolSparesASmallReplicaWithManyItems(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		s := newShards(t, 4, poolOptions{Limit: poolLimit, MaxItem: poolLimit / 4})
		s.write(t, 0, 0, 1000, 1000)
		within(t, "peak", s.write(t, 1, 3, 600, 50_000), poolLimit, 90, 101)
		if n := s.at(0).Len(); n != 1000 {
			t.Errorf("the small replica keeps %d of 1000 items", n)
		}
	})
}
