package userinput

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// ErrNoText is the error for binary input, and for text in a form that cannot be recognized.
var ErrNoText = errors.New("it is not text: save it as UTF-8, with lines that end in LF or CR LF")

// UTF8Reader returns a reader of r without a byte-order mark. It decodes UTF-16 that has one, as PowerShell writes it.
// Other input is unchanged.
func UTF8Reader(r io.Reader) io.Reader {
	return transform.NewReader(r, unicode.BOMOverride(transform.Nop))
}

// Lines yields the lines of a text as they arrive, without their ends: \n or \r\n. The last one may be empty. An error,
// which is ErrNoText or that of r, ends the sequence.
func Lines(r io.Reader) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		text := bufio.NewReader(UTF8Reader(r))
		for {
			line, err := text.ReadString('\n')
			isLast := err == io.EOF
			line = strings.TrimSuffix(strings.TrimSuffix(line, "\n"), "\r")
			hidesLines := isLast && strings.Contains(line, "\r") // a comment would cover them all
			switch {
			case err != nil && !isLast:
				yield("", err)
				return
			case hidesLines:
				yield("", ErrNoText)
				return
			case !yield(line, nil) || isLast:
				return
			}
		}
	}
}

// Text returns a text as UTF-8, with line ends of \n. Its error is ErrNoText.
func Text(raw []byte) (string, error) { return readText(bytes.NewReader(raw)) }

func readText(r io.Reader) (string, error) {
	var lines []string
	for line, err := range Lines(r) {
		if err != nil {
			return "", err
		}
		if strings.Contains(line, "\x00") { // Lines allows it, for the values in a script
			return "", ErrNoText
		}
		lines = append(lines, line)
	}
	return strings.Join(lines, "\n"), nil
}

// ReadWord reads a text that holds a single word, such as a password. Blanks and line ends around it are ignored.
func ReadWord(r io.Reader) (string, error) {
	text, err := readText(r)
	return strings.TrimSpace(text), err
}

// Word is ReadWord for a file. Its errors name the file.
func Word(file string) (string, error) {
	raw, err := os.ReadFile(file)
	if err != nil {
		return "", err
	}
	word, err := ReadWord(bytes.NewReader(raw))
	if err != nil {
		return "", fmt.Errorf("%s: %w", file, err)
	}
	return word, nil
}
