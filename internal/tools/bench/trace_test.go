package bench

import (
	"strings"
	"testing"
)

func FuzzTrace(f *testing.F) {
	f.Add("0,a,1,9,1,get,0\n0,a,1,-1,1,set,0\n")
	f.Add("key,size\n\"a\nb\",1\nc\n")
	f.Fuzz(func(t *testing.T, text string) {
		for a, err := range Trace(strings.NewReader(text)) {
			key := benchKey(a.Key)
			valid := a.Size >= 0 && a.Size <= maxTraceValue && len(key) <= 250 && !strings.ContainsAny(key, " \r\n")
			if err == nil && !valid {
				t.Errorf("%+v", a)
			}
		}
	})
}
