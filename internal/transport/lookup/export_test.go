package lookup

import "testing"

// UseSource makes [Dial] and [IPs] use a source for the rest of a test, which must not be parallel.
func UseSource(t *testing.T, source Source) {
	shared = Resolver{Source: source}
	t.Cleanup(func() {
		shared.Close()
		shared = Resolver{}
	})
}
