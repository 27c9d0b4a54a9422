package shell

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

// word is one argument. Quoted and escaped text is literal: it is never an option or a file
// name.
type word struct {
	text    string
	quoted  bool   // some part of the word is quoted or escaped
	plain   int    // if quoted, the number of bytes before the first such part
	warning string // set if the user may have meant the word differently
}

// bare reports whether the first n bytes, or all if there are fewer, are not quoted.
func (w word) bare(n int) bool { return !w.quoted || w.plain >= n }

const blanks = " \t"

var (
	errQuote       = errors.New("a quote is not closed")
	errAfterQuote  = errors.New("text follows a closing quote: put the whole word in quotes of the other kind, or separate it with a blank")
	errWindowsPath = errors.New("a backslash in double quotes begins an escape: put a Windows path in 'single quotes'")
)

var (
	// openingQuote matches a word up to its opening quote, which may follow the @ of a file or
	// the name of an option.
	openingQuote = regexp.MustCompile(`^(@|--[a-z-]+=)?['"]`)
	// windowsPath matches the beginning of a path with single backslashes: C:\temp, .\new or \\server\new.
	windowsPath = regexp.MustCompile(`^@?([A-Za-z]:|\.\.?|\\\\[\w.$?-]+|%\w+%)\\([^\\x]|x[0-9A-Fa-f]?[^0-9A-Fa-f]|$)`)
	// escapedPath matches a path of which the first backslash would be decoded without an error.
	escapedPath = regexp.MustCompile(`^([A-Z]:|\\\\[\w.-]{2,})\\[nrt][a-z]`)
	// domainUser matches a Windows account whose name begins like an escape: CORP\tom.
	domainUser = regexp.MustCompile(`^[A-Z][A-Z0-9-]+(\\[nrt])[a-z][^\\]*$`)
)

// split splits a line into words. Blanks separate them, except in quotes and in JSON:
//
//	'...'    literal
//	"..."    with escapes: \n \r \t \0 \\ \" \' \xHH and backslash blank
//
// See bareWord for words without quotes. Ambiguous input is an error or gets a warning, because a
// wrong guess would end up in the data.
func split(line string) (words []word, err error) {
	for {
		line = strings.TrimLeft(line, blanks)
		if line == "" {
			return words, nil
		}
		var w word
		if opening := openingQuote.FindString(line); opening != "" {
			w, line, err = quotedWord(line, len(opening)-1)
		} else if n := jsonLength(line); n > 0 {
			w, line = word{text: line[:n]}, line[n:]
		} else {
			w, line, err = bareWord(line)
		}
		if err != nil {
			return nil, err
		}
		words = append(words, w)
	}
}

// endsWord reports whether rest, the text after a word, is empty or begins with a blank.
func endsWord(rest string) bool { return rest == "" || strings.IndexByte(blanks, rest[0]) >= 0 }

// jsonLength returns the length of the JSON object or array that is the first word of line, or 0.
func jsonLength(line string) int {
	if line[0] != '{' && line[0] != '[' {
		return 0
	}
	var value json.RawMessage
	if json.NewDecoder(strings.NewReader(line)).Decode(&value) != nil || !endsWord(line[len(value):]) {
		return 0
	}
	return len(value)
}

// quotedWord reads a word with a quote at line[plain]. As in a Unix shell, escapes and quotes of
// the other kind may continue it.
func quotedWord(line string, plain int) (w word, rest string, err error) {
	text := []byte(line[:plain])
	rest = line[plain:]
	if rest[0] == '"' && escapedPath.MatchString(rest[1:]) {
		return w, "", errWindowsPath
	}
	var open, closed byte // the quote that is open, and the quote that the previous byte closed; 0 if none
	for open != 0 || !endsWord(rest) {
		if rest == "" {
			return w, "", errQuote
		}
		ch, n, justClosed := rest[0], 1, closed
		closed = 0
		switch isQuote := ch == '\'' || ch == '"'; {
		case open != 0 && ch == open:
			open, closed = 0, ch
		case ch == '\\' && open != '\'':
			ch, n, err = unescape(rest)
			if err != nil {
				return w, "", err
			}
			text = append(text, ch)
		case open != 0:
			text = append(text, ch)
		case isQuote && ch != justClosed:
			open = ch
		default:
			return w, "", errAfterQuote
		}
		rest = rest[n:]
	}
	return word{text: string(text), quoted: true, plain: plain}, rest, nil
}

// bareWord reads a word that does not begin with a quote. The word may contain the same escapes as text in
// double quotes. It stays as typed if it is a Windows path, contains a quote, or contains a backslash that does
// not begin a valid escape.
func bareWord(line string) (w word, rest string, err error) {
	end := strings.IndexAny(line+" ", blanks)
	asTyped := word{text: line[:end]}
	if windowsPath.MatchString(asTyped.text) {
		return asTyped, line[end:], nil
	}
	if m := domainUser.FindStringSubmatch(asTyped.text); m != nil {
		w.warning = fmt.Sprintf(`%s in %s is taken for an escape: put the word in 'single quotes' if it is none, and in "double quotes" if it is`, m[1], m[0])
	}
	var text []byte
	for rest = line; !endsWord(rest); {
		ch, n := rest[0], 1
		switch ch {
		case '\'', '"':
			return asTyped, line[end:], nil
		case '\\':
			ch, n, err = unescape(rest)
			if err != nil {
				return asTyped, line[end:], nil
			}
			if !w.quoted {
				w.quoted, w.plain = true, len(text)
			}
		}
		text = append(text, ch)
		rest = rest[n:]
	}
	w.text = string(text)
	return w, rest, nil
}

// unescape decodes the escape at the beginning of s, and returns its length with the backslash.
func unescape(s string) (decoded byte, n int, err error) {
	if len(s) == 1 {
		return 0, 0, errors.New(`the line ends in a backslash`)
	}
	switch s[1] {
	case 'n':
		return '\n', 2, nil
	case 'r':
		return '\r', 2, nil
	case 't':
		return '\t', 2, nil
	case '0':
		return 0, 2, nil
	case '\\', '"', '\'', ' ':
		return s[1], 2, nil
	case 'x':
		if len(s) >= 4 {
			if v, err := strconv.ParseUint(s[2:4], 16, 8); err == nil {
				return byte(v), 4, nil
			}
		}
		return 0, 0, errors.New(`\x requires two hexadecimal digits`)
	}
	return 0, 0, fmt.Errorf(`unknown escape \%c: use \\ for a backslash, or '...'`, []rune(s)[1])
}
