package oldfleet

import "testing"

// Clusters store these checksums. If one changed, an upgrade would make them give up their old servers.
func TestLayoutNeverChanges(t *testing.T) {
	for spec, want := range map[string]uint32{
		"memcached://10.0.0.1:11211":                            792101679,
		"memcached://10.0.0.1:11211,10.0.0.2:11211?hash=any":    2614312613,
		"memcached://10.0.0.1:11211,10.0.0.2:11211?hash=ketama": 1267499225,
	} {
		f, err := Open(spec)
		if err != nil {
			t.Fatal(err)
		}
		if got := f.Layout(); got != want {
			t.Errorf("%s has the layout %d, want %d", spec, got, want)
		}
		f.Close()
	}
}
