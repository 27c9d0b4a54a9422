package group

import (
	"bytes"
	"testing"
)

func FuzzLeaseMessage(f *testing.F) {
	f.Add(leaseMessage{leaseGrant, 1, 2, 3, 4, 5}.encode())
	f.Add([]byte{leaseReturn})
	f.Fuzz(func(t *testing.T, body []byte) {
		if m, ok := decodeLease(body); ok && !bytes.HasPrefix(body, m.encode()) {
			t.Errorf("%x was read as %+v", body, m)
		}
	})
}
