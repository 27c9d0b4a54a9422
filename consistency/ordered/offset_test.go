package ordered

import "testing"

// After a restart of all members, a proxy judges the ages of values by the stored offset.
func TestOffsetIsStoredToTenMilliseconds(t *testing.T) {
	var o wallOffset
	if !o.differsFrom(0) {
		t.Error("the first offset is not stored")
	}
	o.stored.Store(new(int64(5000)))
	for offset, want := range map[int64]bool{4989: true, 4990: false, 5000: false, 5010: false, 5011: true} {
		if got := o.differsFrom(offset); got != want {
			t.Errorf("%d is stored in place of 5000: %v, want %v", offset, got, want)
		}
	}
}
