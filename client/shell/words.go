package shell

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// word is one argument. Quoted and escaped text is literal: it is never an option or a file
// name.
type word struct {
	text   string
	quoted bool // any part of the word is
	plain  int  // then, the number of bytes before that part
}

// bare reports whether the first n bytes, or all if there are fewer, are not quoted.
func (w word) bare(n int) bool { return !w.quoted || w.plain >= n }

var errQuote = errors.New("a quote is not closed")

// split splits a line into words. Blanks separate them, except in quotes:
//
//	'...'    literal
//	"..."    with escapes: \n \r \t \0 \\ \" \' \xHH and backslash blank
//
// A bare word may have the same escapes. Any other escape is an error, as a wrong guess would
// end up in the data.
func split(line string) ([]word, error) {
	var words []word
	var b strings.Builder
	var w word
	quoted := func() {
		if !w.quoted {
			w.quoted, w.plain = true, b.Len()
		}
	}
	started := false // a word has begun: it may be empty, if quoted
	var quote byte   // the open quote, or 0
	for i := 0; i < len(line); i++ {
		ch := line[i]
		switch {
		case quote == 0 && (ch == ' ' || ch == '\t'):
			if started {
				w.text = b.String()
				words = append(words, w)
			}
			b.Reset()
			w, started = word{}, false
			continue
		case quote == 0 && (ch == '\'' || ch == '"'):
			quote = ch
			quoted()
		case quote != 0 && ch == quote:
			quote = 0
		case ch == '\\' && quote != '\'':
			decoded, n, err := unescape(line[i+1:])
			if err != nil {
				return nil, err
			}
			quoted()
			b.WriteByte(decoded)
			i += n
		default:
			b.WriteByte(ch)
		}
		started = true
	}
	if quote != 0 {
		return nil, errQuote
	}
	if started {
		w.text = b.String()
		words = append(words, w)
	}
	return words, nil
}

// unescape decodes the escape at the beginning of s, which follows a backslash, and returns its
// length.
func unescape(s string) (decoded byte, n int, err error) {
	if s == "" {
		return 0, 0, errors.New(`the line ends in a backslash`)
	}
	switch s[0] {
	case 'n':
		return '\n', 1, nil
	case 'r':
		return '\r', 1, nil
	case 't':
		return '\t', 1, nil
	case '0':
		return 0, 1, nil
	case '\\', '"', '\'', ' ':
		return s[0], 1, nil
	case 'x':
		if len(s) >= 3 {
			if v, err := strconv.ParseUint(s[1:3], 16, 8); err == nil {
				return byte(v), 3, nil
			}
		}
		return 0, 0, errors.New(`\x requires two hexadecimal digits`)
	}
	return 0, 0, fmt.Errorf(`unknown escape \%c: use \\ for a backslash, or '...'`, []rune(s)[0])
}
