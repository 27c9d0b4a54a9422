package userinput

import (
	"bufio"
	"bytes"
	"io"
	"iter"
	"os"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// UTF8Reader returns a reader of r as UTF-8 without a byte-order mark. Input is decoded from UTF-16 if it has the
// byte-order mark of UTF-16, as written by PowerShell, or a 0 in its first two bytes.
func UTF8Reader(r io.Reader) *bufio.Reader {
	br := bufio.NewReader(r)
	order := unicode.LittleEndian
	switch head, _ := br.Peek(2); {
	case len(head) < 2:
		return br
	case head[0] == 0xef && head[1] == 0xbb:
		head, _ = br.Peek(3)
		if string(head) == "\ufeff" {
			_, _ = br.Discard(len(head)) // they are buffered
		}
		return br
	case head[0] == 0xff && head[1] == 0xfe, head[0] != 0 && head[1] == 0:
	case head[0] == 0xfe && head[1] == 0xff, head[0] == 0 && head[1] != 0:
		order = unicode.BigEndian
	default:
		return br
	}
	return bufio.NewReader(transform.NewReader(br, unicode.UTF16(order, unicode.UseBOM).NewDecoder()))
}

// Lines yields the lines of a text as they arrive, without their ends: \n, \r\n or, in a text
// without any \n, \r. The last one may be empty. An error is yielded with the part of the line
// before it.
func Lines(r io.Reader) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		br := UTF8Reader(r)
		for first := true; ; first = false {
			line, err := br.ReadString('\n')
			end := err == io.EOF
			if end {
				err = nil
			}
			if first && end {
				for part := range strings.SplitSeq(line, "\r") {
					if !yield(part, nil) {
						return
					}
				}
				return
			}
			line = strings.TrimSuffix(strings.TrimSuffix(line, "\n"), "\r")
			if !yield(line, err) || end || err != nil {
				return
			}
		}
	}
}

// Text returns a text as UTF-8, with line ends of \n.
func Text(raw []byte) string {
	all, _ := io.ReadAll(UTF8Reader(bytes.NewReader(raw))) // reading memory does not fail
	text := strings.ReplaceAll(string(all), "\r\n", "\n")
	if !strings.Contains(text, "\n") {
		text = strings.ReplaceAll(text, "\r", "\n")
	}
	return text
}

// Word reads a file that holds a single word, such as a password.
func Word(file string) (string, error) {
	raw, err := os.ReadFile(file)
	return strings.TrimSpace(Text(raw)), err
}
