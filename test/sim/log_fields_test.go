package sim

import (
	"bytes"
	"encoding/json"
	"slices"
	"testing"
)

// repeatedField returns a field that a line of a log would have twice in the format JSON, or "".
func repeatedField(line []byte) string {
	fields := json.NewDecoder(bytes.NewReader(line[bytes.LastIndexByte(line, '\t')+1:]))
	if first, _ := fields.Token(); first != json.Delim('{') {
		return "" // the line has no fields
	}
	seen := []string{"level", "ts", "logger", "msg"}
	for {
		token, _ := fields.Token()
		name, isName := token.(string)
		if !isName || fields.Decode(new(json.RawMessage)) != nil {
			return ""
		}
		if slices.Contains(seen, name) {
			return name
		}
		seen = append(seen, name)
	}
}

func TestRepeatedFieldIsFound(t *testing.T) {
	for fields, want := range map[string]string{
		`no fields`:                          "",
		`{"a": "a", "b": {"a": 1}}`:          "",
		`{"level": "eventual"}`:              "level",
		`{"shard": 1, "a": [1], "shard": 1}`: "shard",
	} {
		if got := repeatedField([]byte("1s\tINFO\t" + fields + "\n")); got != want {
			t.Errorf("%s: %q, want %q", fields, got, want)
		}
	}
}
