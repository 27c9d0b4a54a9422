package bench

import (
	"slices"
	"strings"
	"testing"
	"testing/iotest"
)

func readTrace(text string) (all []Access, err error) {
	for a, err := range Trace(iotest.OneByteReader(strings.NewReader(text))) {
		if err != nil {
			return all, err
		}
		all = append(all, a)
	}
	return all, nil
}

func TestTracesAsPeopleWriteThem(t *testing.T) {
	want := []Access{{LookAside, "Ab", 9}, {LookAside, "Ab", 9}, {Write, "c", 5}, {Remove, "c", 0}, {Read, "c", 0}}
	for _, plain := range []string{
		"Key,OP,Size,op_count\nAb,GET,9,2\nc,SET,5,1\n\"c\",DELETE,0,1\nc,GET_LEASE,0,1\n",
		"0,Ab,2,9,1,GET,0\n0,Ab,2,9,1,gets,0\n0,c,1,5,1,add,0\n0,c,1,0,1,Delete,0\n0,c,1,0,1,get,0",
	} {
		for _, separator := range []string{",", ", ", ";", "\t"} {
			for _, end := range []string{"\n", "\r\n", "\r", " \n \t\n"} {
				text := strings.NewReplacer(",", separator, "\n", end).Replace(plain)
				utf16 := "\xff\xfe" + strings.Join(strings.Split(text, ""), "\x00") + "\x00"
				for _, text := range []string{text, "\ufeff" + text, end + text, utf16} {
					if got, err := readTrace(text); err != nil || !slices.Equal(got, want) {
						t.Errorf("%q: %v, %v", text, got, err)
					}
				}
			}
		}
	}
}

func TestInvalidTraces(t *testing.T) {
	for text, want := range map[string]string{
		"key,size\r\n\r\na,1,2\r\n": "line 3 of the trace: want 2 columns",
		"key,size,op\na,1,fetch":    `have "fetch"`,
		"key,size,op_count\na,1,-1": "want an op_count",
	} {
		if _, err := readTrace(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}

func FuzzTrace(f *testing.F) {
	f.Add("0,a,1,9,1,get,0\n0,a,1,-1,1,set,0\n")
	f.Add("key,size\n\"a\nb\",1\nc\n")
	f.Add("Key;op;size;op_count\ra;GET;1;2\r")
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
