package namespace

import (
	"strings"
	"testing"
)

// Stored items depend on these forms.
func TestStoredForm(t *testing.T) {
	for length, want := range map[int]string{
		1:   "shop:k",
		245: "shop:" + strings.Repeat("k", 245),
		246: "shop:" + strings.Repeat("k", 222) + "#IiWPo6SOGbA33OASH7bPSg",
		250: "shop:" + strings.Repeat("k", 222) + "#sscVVk5M_j7RnaW0nbspMQ",
	} {
		if got := Prefix("shop:").AppendKey(nil, []byte(strings.Repeat("k", length))); string(got) != want {
			t.Errorf("a key of %d bytes is stored as %s, want %s", length, got, want)
		}
	}
}
