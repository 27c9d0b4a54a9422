package settings

import (
	"strings"

	"github.com/attunekv/attune/internal/files/userinput"
)

// beginCertificate is the line at which the settings of a proxy's file end, and its CA begins.
const beginCertificate = "-----BEGIN CERTIFICATE-----"

// Text is the content of a file of settings, for the commands that write such files. Its methods validate nothing.
type Text string

// cut splits t before its first certificate.
func (t Text) cut() (settings, certificates string) {
	i := strings.Index(string(t), "\n"+beginCertificate)
	if i < 0 {
		return string(t), ""
	}
	return string(t[:i+1]), string(t[i+1:])
}

// Certificates returns those at the end of t, in PEM format, or "".
func (t Text) Certificates() string {
	_, certificates := t.cut()
	return certificates
}

// parseLine returns the key of a line and the text after its equals sign. The key is empty unless the line is a setting.
func parseLine(line string) (key, text string) {
	key, text, isSetting := strings.Cut(strings.TrimSpace(line), "=")
	if !isSetting || strings.HasPrefix(key, "#") || strings.HasPrefix(key, ";") {
		return "", ""
	}
	return userinput.Fold(strings.TrimSpace(key)), text
}

// Keys returns those of the settings in t, in their order.
func (t Text) Keys() (keys []string) {
	settings, _ := t.cut()
	for line := range strings.Lines(settings) {
		if key, _ := parseLine(line); key != "" {
			keys = append(keys, key)
		}
	}
	return keys
}

// Line returns the line of a setting, without its line end, or "".
func (t Text) Line(key string) string {
	settings, _ := t.cut()
	for line := range strings.Lines(settings) {
		if its, _ := parseLine(line); its == key {
			return strings.TrimSpace(line)
		}
	}
	return ""
}

// Value returns the value of a setting, without its comment and its quotes, or "".
func (t Text) Value(key string) string {
	_, text := parseLine(t.Line(key))
	value, _ := cutComment(text)
	return unquote(value)
}

// With returns t with a value for a setting.
func (t Text) With(key, value string) Text { return t.WithLine(key, key+" = "+value) }

// WithLine returns t with a line in the place of a setting, or else after the last one. An empty line removes the setting.
func (t Text) WithLine(key, line string) Text {
	if line != "" {
		line += "\n"
	}
	var b strings.Builder
	settings, certificates := t.cut()
	for old := range strings.Lines(settings) {
		if its, _ := parseLine(old); its == key {
			b.WriteString(line)
			line = ""
		} else {
			b.WriteString(strings.TrimSuffix(old, "\n") + "\n")
		}
	}
	return Text(b.String() + line + certificates)
}
