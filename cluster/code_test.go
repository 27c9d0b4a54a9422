package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/attunekv/attune/test/simnet"
)

func TestCallerRecognizesErrorsByCodeAndNotByText(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		a, b := pair(t)
		leaving := CodeLeaving.NewError("it is leaving")
		cases := []struct {
			returned  error
			isLeaving bool
		}{
			{leaving, true},
			{fmt.Errorf("shard 3: %w", leaving), true},
			{errors.New(leaving.Error()), false},
			{CodeUnsettled.NewError(leaving.Error()), false},
		}
		b.HandleCall(testKind, func(_ context.Context, _ uint64, body []byte) ([]byte, error) {
			return nil, cases[body[0]].returned
		})
		for i, c := range cases {
			_, err := a.Call(within(t), b.o.ID, testKind, []byte{byte(i)})
			if errors.Is(err, CodeLeaving) != c.isLeaving || err.Error() != c.returned.Error() {
				t.Errorf("case %d: the caller got %#v", i, err)
			}
		}
	})
}

// FuzzFailure checks that no text changes the code of an error.
func FuzzFailure(f *testing.F) {
	f.Add("no such key: \x00\x01", byte(0))
	f.Add("shards are moving", byte(CodeUnsettled))
	f.Fuzz(func(t *testing.T, text string, code byte) {
		decodeFailure(1, []byte(text)) // as a peer may send anything
		err := errors.New(text)
		if code != 0 {
			err = Code(code).NewError(text)
		}
		got := decodeFailure(1, encodeFailure(err))
		if got.Code != Code(code) || got.Text != strings.ReplaceAll(text, "\x00", `\x00`) {
			t.Errorf("%q with code %d arrives as %#v", text, code, got)
		}
	})
}
