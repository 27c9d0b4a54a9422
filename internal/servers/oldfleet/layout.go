package oldfleet

import (
	"fmt"
	"hash/crc32"
	"slices"
	"strconv"
)

// sampleKeys is how many keys [Fleet.Layout] places. A change that moves fewer than one in a thousand may go unnoticed.
const sampleKeys = 4096

// Layout returns a checksum of which servers are asked for which keys. It is never 0. It does not depend on how the URL
// is spelled, such as the order of the servers where the hash ignores it. Clusters store it, so it must not change.
func (f *Fleet) Layout() uint32 {
	sum := crc32.NewIEEE()
	if len(f.Servers) > 1 && !f.AsksAll() { // no sample key has the prefix or a tag
		fmt.Fprintf(sum, "%q %q", f.hashings[0].Prefix, f.hashings[0].Tag)
	}
	var addrs []string
	for i := range sampleKeys {
		addrs = addrs[:0]
		f.Pick([]byte("key"+strconv.Itoa(i)), func(s *Server) { addrs = append(addrs, s.Addr) })
		slices.Sort(addrs)
		fmt.Fprint(sum, addrs)
		if f.AsksAll() && len(f.Servers) > 1 { // all keys are alike
			break
		}
	}
	return max(sum.Sum32(), 1)
}
