package disk_test

import (
	"bytes"
	"testing"

	"github.com/attunekv/attune/consistency/disk"
)

func TestHead(t *testing.T) {
	var b bytes.Buffer
	if err := disk.WriteHead(&b, []byte("head")); err != nil {
		t.Fatal(err)
	}
	whole := append(b.Bytes(), "rest"...)
	r := bytes.NewReader(whole)
	if head, err := disk.ReadHead(r, 4); err != nil || string(head) != "head" || r.Len() != 4 {
		t.Errorf("%q, then %d bytes, %v", head, r.Len(), err)
	}
	if _, err := disk.ReadHead(bytes.NewReader(whole), 3); err == nil {
		t.Error("a head that is too long was read")
	}
	for n := range 8 {
		if _, err := disk.ReadHead(bytes.NewReader(whole[:n]), 4); err == nil {
			t.Errorf("a head was read from %d bytes", n)
		}
	}
}
