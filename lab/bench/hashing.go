package bench

import (
	"fmt"
	"strings"

	"github.com/attunekv/attune/internal/servers/clienthash"
)

// maxHashedKeys bounds the keys of a target that is reached by hashing. Each takes 4 bytes of memory.
const maxHashedKeys = 100_000_000

// Addresses returns the addresses in a value of --server or --vs.
func Addresses(list string) (addrs []string) {
	h, err := clienthash.Parse(list)
	if err != nil {
		return strings.Split(list, ",")
	}
	for _, s := range h.Servers {
		if strings.HasPrefix(s.Addr, "/") {
			s.Addr = "unix:" + s.Addr
		}
		addrs = append(addrs, s.Addr)
	}
	return addrs
}

// validHashing returns an error if a value of --server or --vs is a URL that cannot be used.
func (o *Options) validHashing(list string) error {
	if !strings.HasPrefix(list, clienthash.Scheme) {
		return nil
	}
	if o.Keys > maxHashedKeys {
		return fmt.Errorf("with a hash, --keys must be at most %d", maxHashedKeys)
	}
	_, err := clienthash.Parse(list)
	return err
}

// keysByServer returns the numbers of the keys that each server of a list has. It returns nil if the list is no URL.
func keysByServer(o *Options, list string) ([][]uint32, error) {
	h, err := clienthash.Parse(list)
	if err != nil {
		return nil, nil
	}
	keys, texts := make([][]uint32, len(h.Servers)), newMix(o, nil, 0)
	for n := range o.Keys {
		i := h.Pick(texts.text(n))
		keys[i] = append(keys[i], uint32(n))
	}
	for i, s := range h.Servers {
		if len(keys[i]) == 0 {
			return nil, fmt.Errorf("%s would get none of the %d keys: raise --keys", s.Addr, o.Keys)
		}
	}
	return keys, nil
}
