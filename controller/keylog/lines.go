package keylog

import (
	"cmp"
	"fmt"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/replica/policy"
)

// The functions below format the part of a `watch` line that follows its time and number. All items are in slab class
// 1, as in `stats items`.

func appendGet(b []byte, r *protocol.Request, res *attune.Result, connection uint64) []byte {
	status, class, size := "not_found", 0, 0
	if found(res) {
		status, class, size = "found", 1, res.Item.Size
	}
	b = appendEscaped(append(b, "type=item_get key="...), r.Op.Key.Text, unreserved)
	return fmt.Appendf(b, " status=%s clsid=%d cfd=%d size=%d\n", status, class, connection, size)
}

var storeStatuses = map[attune.Status]string{
	attune.Stored: "stored", attune.Exists: "exists", attune.NotFound: "not_found", attune.TooLarge: "too_large",
	attune.OutOfMemory: "no_memory",
}

func appendStore(b []byte, r *protocol.Request, res *attune.Result, connection uint64, now int64) []byte {
	op := &r.Op
	command := cmp.Or(storeNames[op.Verb], "set") // a set that is too large has become a delete
	if op.Verb == attune.Set && op.Mode.Has(attune.IfCAS) {
		command = "cas"
	}
	size, expires := len(op.Value), attune.Deadline(op.Exptime, now)
	if res.Status == attune.Stored {
		size, expires = res.Item.Size, res.Item.Expires
	}
	ttl := max(expires-now+500, 0) / 1000
	b = appendEscaped(append(b, "type=item_store key="...), op.Key.Text, unreserved)
	status := cmp.Or(storeStatuses[res.Status], "not_stored")
	return fmt.Appendf(b, " status=%s cmd=%s ttl=%d clsid=1 cfd=%d size=%d\n", status, command, ttl, connection, size)
}

func appendEviction(b []byte, v *policy.Victim) []byte {
	fetch, ttl := "no", int64(-1)
	if v.Fetched {
		fetch = "yes"
	}
	if v.TTL != 0 {
		ttl = int64(v.TTL.Round(time.Second) / time.Second)
	}
	b = appendEscaped(append(b, "type=eviction key="...), v.Key, unreserved)
	return fmt.Appendf(b, " fetch=%s ttl=%d la=%d clsid=1 size=%d\n", fetch, ttl, v.Idle/time.Second, v.Size)
}

// unreserved reports whether a byte needs no escape in a URI.
func unreserved(c byte) bool {
	isLetter := 'a' <= c|0x20 && c|0x20 <= 'z'
	isDigit := '0' <= c && c <= '9'
	return isLetter || isDigit || c == '-' || c == '.' || c == '_' || c == '~'
}

// appendEscaped appends text, and escapes as %NN each byte for which plain returns false.
func appendEscaped(b, text []byte, plain func(byte) bool) []byte {
	const hex = "0123456789ABCDEF"
	for _, c := range text {
		if plain(c) {
			b = append(b, c)
		} else {
			b = append(b, '%', hex[c>>4], hex[c&15])
		}
	}
	return b
}
