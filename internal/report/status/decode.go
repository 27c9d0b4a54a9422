package status

import (
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"unicode"
)

const (
	// MaxEncoded bounds the JSON of a status, in bytes.
	MaxEncoded = 4 << 20
	// maxText bounds each text in a status, in bytes.
	maxText = 4 << 10
)

// Decode reads JSON that another process has sent into v, which is a pointer. Each text becomes [Printable], except in maps.
func Decode(encoded []byte, v any) error {
	if len(encoded) > MaxEncoded {
		return fmt.Errorf("a status has more than %d bytes", MaxEncoded)
	}
	if err := json.Unmarshal(encoded, v); err != nil {
		return err
	}
	clean(reflect.ValueOf(v))
	return nil
}

func clean(v reflect.Value) {
	switch v.Kind() {
	case reflect.String:
		v.SetString(Printable(v.String()))
	case reflect.Pointer:
		clean(v.Elem())
	case reflect.Slice:
		for i := range v.Len() {
			clean(v.Index(i))
		}
	case reflect.Struct:
		for _, field := range v.Fields() {
			if field.CanSet() {
				clean(field)
			}
		}
	}
}

// Printable shortens text, and replaces its control characters. They could end a line of the statistics, or command a
// terminal.
func Printable(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return unicode.ReplacementChar
		}
		return r
	}, text[:min(len(text), maxText)])
}
