package shell

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
)

func TestSplit(t *testing.T) {
	bare := func(s string) word { return word{text: s} }
	quoted := func(s string) word { return word{text: s, quoted: true} }
	after := func(n int, s string) word { return word{text: s, quoted: true, plain: n} }
	for line, want := range map[string][]word{
		"":                                   nil,
		"  \t ":                              nil,
		"get a  b":                           {bare("get"), bare("a"), bare("b")},
		`set k "hello, world"`:               {bare("set"), bare("k"), quoted("hello, world")},
		`'a\n"b'`:                            {quoted(`a\n"b`)},
		`"a\n\r\t\0\\\"\'\x7F"`:              {quoted("a\n\r\t\x00\\\"'\x7f")},
		`\x00\xfF a\ b`:                      {quoted("\x00\xff"), after(1, "a b")},
		`"a"'b'`:                             {quoted("ab")},
		`'' ""`:                              {quoted(""), quoted("")},
		`set k 'it'\''s' @f "@f"`:            {bare("set"), bare("k"), quoted("it's"), bare("@f"), quoted("@f")},
		`set k @"My File" --ttl="60"`:        {bare("set"), bare("k"), after(1, "@My File"), after(6, "--ttl=60")},
		`{"a":"b"} it's a="b" x`:             {bare(`{"a":"b"}`), bare("it's"), bare(`a="b"`), bare("x")},
		`{"a": ["b c\n", 1]} [1, 2] --ttl 5`: {bare(`{"a": ["b c\n", 1]}`), bare("[1, 2]"), bare("--ttl"), bare("5")},
		`{1}:a [1]x {'a':'b\n'}`:             {bare("{1}:a"), bare("[1]x"), bare(`{'a':'b\n'}`)},
		`C:\temp\new @d:\ .\t C:\xampp\t`:    {bare(`C:\temp\new`), bare(`@d:\`), bare(`.\t`), bare(`C:\xampp\t`)},
		`App\Models\tag \\host\share \d+\`:   {bare(`App\Models\tag`), bare(`\\host\share`), bare(`\d+\`)},
		`C:\\temp k:\x41 a\n {\"a\":1}`:      {after(2, `C:\temp`), after(2, "k:A"), after(1, "a\n"), after(1, `{"a":1}`)},
		`\\server\new\table %TEMP%\new`:      {bare(`\\server\new\table`), bare(`%TEMP%\new`)},
		`\\\\server\\new`:                    {quoted(`\\server\new`)},
		`hello\nworld a\tb`:                  {after(5, "hello\nworld"), after(1, "a\tb")},
		"ключ\tзначение":                     {bare("ключ"), bare("значение")},
	} {
		got, err := split(line)
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("split(%q) = %v, %v; want %v", line, got, err, want)
		}
	}
	for line, want := range map[string]string{
		`"a`: "quote", `'a"`: "quote", `"a\`: "backslash", `"\x1"`: "hexadecimal", `"\xg1"`: "hexadecimal", `"\é"`: `\é`,
		`"a":"b"`: "closing quote", `'it''s'`: "closing quote", `"C:\temp"`: "Windows path", `"\\server\new"`: "Windows path",
	} {
		if got, err := split(line); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("split(%q) = %v, %v; want an error about %s", line, got, err, want)
		}
	}
}

// Scripts may rely on the escape, so it is decoded.
func TestAccountThatLooksLikeAnEscape(t *testing.T) {
	var warnings strings.Builder
	sh := &shell{err: &warnings}
	words, err := sh.split(`ID\tname "CORP\tom" 'CORP\tom'`)
	if err != nil || words[0].text != "ID\tname" || words[1].text != "CORP\tom" || words[2].text != `CORP\tom` {
		t.Errorf("%v, %v", words, err)
	}
	if got := warnings.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, `\t in ID\tname is taken for an escape`) {
		t.Errorf("warnings: %q", got)
	}
}

// quote formats s so that split returns the same bytes.
func quote(s string) string {
	var b strings.Builder
	for i := range len(s) {
		fmt.Fprintf(&b, `\x%02x`, s[i])
	}
	return `"` + b.String() + `"`
}

func FuzzWords(f *testing.F) {
	for _, s := range []string{"", `set k "a b" --ttl 5`, `'a\'`, `\x41\`, `"\n"'x'y`, `{"a": 1} C:\t`, "a\x00\xff"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, line string) {
		// Any string can be written as a word.
		words, err := split(quote(line) + " '" + strings.ReplaceAll(line, "'", `'\''`) + "'")
		if err != nil || len(words) != 2 || words[0] != (word{text: line, quoted: true}) || words[1] != (word{text: line, quoted: true}) {
			t.Fatalf("%q came back as %v, %v", line, words, err)
		}
		// Quoting the words of a line does not change them.
		words, err = split(line)
		if err != nil {
			return
		}
		var rewritten []string
		for _, w := range words {
			rewritten = append(rewritten, quote(w.text))
		}
		again, err := split(strings.Join(rewritten, "\t"))
		if err != nil || len(again) != len(words) {
			t.Fatalf("%q: %v, then %v, %v", line, words, again, err)
		}
		for i := range words {
			if words[i].text != again[i].text {
				t.Fatalf("%q: %v, then %v", line, words, again)
			}
		}
	})
}
