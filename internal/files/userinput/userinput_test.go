package userinput

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"
)

func wide(s string, order binary.AppendByteOrder) []byte {
	var b []byte
	for _, u := range utf16.Encode([]rune(s)) {
		b = order.AppendUint16(b, u)
	}
	return b
}

// saved are the encodings in which editors and shells save a text of two lines.
func saved(text string) map[string][]byte {
	dos := strings.ReplaceAll(text, "\n", "\r\n")
	return map[string][]byte{
		"as it is":        []byte(text),
		"byte-order mark": []byte("\ufeff" + text),
		"CR LF":           []byte(dos),
		"PowerShell":      wide("\ufeff"+dos, binary.LittleEndian),
		"UTF-16 BE":       wide("\ufeff"+text, binary.BigEndian),
	}
}

func TestTextAsPeopleSaveIt(t *testing.T) {
	const text = "name = n1\n# Größe\n"
	for how, raw := range saved(text) {
		if got, err := Text(raw); got != text || err != nil {
			t.Errorf("%s: %q, %v", how, got, err)
		}
		var lines []string
		for line, err := range Lines(bytes.NewReader(raw)) {
			if err != nil {
				t.Error(how, err)
			}
			lines = append(lines, line)
		}
		if want := strings.Split(text, "\n"); !slices.Equal(lines, want) {
			t.Errorf("%s: %q, want %q", how, lines, want)
		}
		file := filepath.Join(t.TempDir(), "token")
		if err := os.WriteFile(file, raw, 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := Word(file); got != strings.TrimSpace(text) || err != nil {
			t.Errorf("%s: %q, %v", how, got, err)
		}
	}
	for _, text := range []string{"", "\n", "a", "\xff", "# Gr\xf6\xdfe in Latin-1\n"} {
		if got, err := Text([]byte(text)); got != text || err != nil {
			t.Errorf("%q: %q, %v", text, got, err)
		}
	}
}

func TestOtherBytesAreNoText(t *testing.T) {
	const text = "# a comment\nname = n1\n"
	for how, raw := range map[string][]byte{
		"CR":                    []byte(strings.ReplaceAll(text, "\n", "\r")),
		"UTF-16 without a mark": wide(text, binary.LittleEndian),
		"UTF-16 BE without one": wide(text, binary.BigEndian),
		"zeros after a crash":   append([]byte(text), 0, 0, 0),
	} {
		if got, err := Text(raw); !errors.Is(err, ErrNoText) {
			t.Errorf("%s: %q, %v", how, got, err)
		}
	}
}

// A line is yielded once it is complete, not when the next one arrives.
func TestLinesAsTheyCome(t *testing.T) {
	r, w := io.Pipe()
	next := make(chan string)
	go func() {
		for line := range Lines(r) {
			next <- line
		}
		close(next)
	}()
	for _, line := range []string{"get a", "get b"} {
		if _, err := io.WriteString(w, line+"\n"); err != nil {
			t.Fatal(err)
		}
		if got := <-next; got != line {
			t.Errorf("%q, want %q", got, line)
		}
	}
	w.CloseWithError(io.ErrUnexpectedEOF)
	if got := <-next; got != "" {
		t.Errorf("%q after the end", got)
	}
	if _, more := <-next; more {
		t.Error("continues after an error")
	}
}

func TestSize(t *testing.T) {
	for s, want := range map[string]int64{
		"0": 0, "1024": 1024, "5b": 5, "64MiB": 64 << 20, "1.5GiB": 3 << 29, "5m": 5 << 20, "5M": 5 << 20, "5Mi": 5 << 20, "2 g": 2 << 30,
		"5MB": 5e6, "1 kB": 1000, "1,048,576": 1 << 20, "1,024.5 KiB": 1049088, "1TiB": 1 << 40,
	} {
		if got, err := Size(s); got != want || err != nil {
			t.Errorf("%q: %d, %v, want %d", s, got, err, want)
		}
	}
	for _, s := range []string{"", "-1", "1,5GiB", "1,5", "1,50,000", "1.5.5", ".", "GiB", "1e3", "1 GiB of it", "9EiB", "1GiBb", "١GiB"} {
		if got, err := Size(s); err == nil {
			t.Errorf("%q: %d", s, got)
		} else if strings.Contains(s, "1,5") && !strings.Contains(err.Error(), "as in 1.5GiB") {
			t.Errorf("%q: %v", s, err)
		}
	}
}

func TestNearest(t *testing.T) {
	names := []string{"admin", "join", "listen", "max-conns", "max-item-size", "memory-limit", "get", "set"}
	for s, want := range map[string]string{
		"LISTEN": "listen", "lsiten": "listen", "MAX_CONNS": "max-conns", "max-conn": "max-conns", "memroy-limt": "memory-limit",
		"stet": "set", "gte": "get", "port": "", "x": "", "": "", "verbosity": "", "maxmemory": "",
	} {
		if got := Nearest(s, names); got != want {
			t.Errorf("%q: %q, want %q", s, got, want)
		}
	}
}
