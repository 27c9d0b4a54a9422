package keyspace

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"
)

// The checks in this file find keyspaces that are valid, but probably not what the operator meant. They apply to new
// keyspaces only: a cluster that already has such a keyspace must still start.

// quotes are the quotation marks that [Named] does not remove.
const quotes = "'`‘’‚“”„«»"

// pattern matches what stands for the variable part of a key in other notations.
var pattern = regexp.MustCompile(strings.Join([]string{
	`%[sdv]?($|[^0-9A-Za-z])`,              // SQL and printf, but not the %3A of a URL
	`\.[+?]|\\[dwS.]|\[\^|\[\w-\w|[\])]\+`, // regular expressions
	`.\{[A-Za-z_]*\}|<\w+>$|:<\w+>|:\$\w`,  // templates; braces at the beginning or around a number are a hash tag
	`:\?+$|\.\.\.$|…$`,
}, "|"))

// PrefixMistake returns why a prefix, as it was written, would match none of the intended keys, or
// nil. A prefix in double quotes is taken as it is, unless it has a wildcard.
func PrefixMistake(written string) error {
	if strings.Contains(written, "*") {
		return fmt.Errorf("keyspace %s: a prefix has no wildcards: write how the keys begin, such as lock: for lock:1 and lock:2", written)
	}
	if strings.HasPrefix(written, `"`) {
		return nil
	}
	var advice string
	switch {
	case strings.Trim(written, quotes) != written:
		advice = "write the prefix without quotation marks"
	case strings.HasPrefix(written, "^"):
		advice = "a prefix is no regular expression: leave out the ^"
	case pattern.MatchString(written):
		advice = "a prefix has no patterns or placeholders: write how the keys begin, such as lock: for lock:1 and lock:2"
	case isList(written):
		advice = "a keyspace has one prefix: write each with its own options, and a comma and a blank before the next"
	case hasOption(written):
		advice = "write the prefix alone, then a blank and options such as level=linearizable"
	default:
		return nil
	}
	return fmt.Errorf(`keyspace %s: %s; if keys do begin like this, write "%[1]s"`, written, advice)
}

// isList reports whether a prefix looks like a list of several prefixes.
func isList(prefix string) bool {
	return strings.ContainsAny(prefix, ",;") || strings.Contains(prefix, ":|")
}

// hasOption reports whether a prefix looks as if an option was written into it.
func hasOption(prefix string) bool {
	prefix = strings.ToLower(prefix)
	for _, o := range new(Keyspace).options() {
		if strings.Contains(prefix, o.name+"=") {
			return true
		}
	}
	for _, level := range levels {
		if strings.HasSuffix(prefix, "="+level) {
			return true
		}
	}
	return strings.HasPrefix(prefix, "prefix=")
}

// UserMistake returns an error if the option read-only names an unknown user.
func (k *Keyspace) UserMistake(isUser func(name string) bool) error {
	for name := range strings.SplitSeq(k.ReadOnly, ",") {
		if name != "" && name != "*" && !isUser(name) {
			return fmt.Errorf("keyspace %q: read-only: auth-file has no user %q: want names of users, or * for all clients", k.Prefix, name)
		}
	}
	return nil
}

// TableMistake returns the first mistake in a text for [ParseTable], or nil.
func TableMistake(text string, isUser func(name string) bool) error {
	var previous Keyspace
	var userMistake error // reported last, as a mistake in the notation may cause it
	afterUsers := false   // the previous keyspace ends with names of users
	for _, spec := range specs(text) {
		k, err := Parse(spec)
		if err != nil {
			return err
		}
		words := strings.Fields(spec)
		if afterUsers && continuesUsers(words, isUser) {
			return fmt.Errorf(`keyspace %q: read-only: write users without blanks, as in %s,%s; if %[3]s is the prefix of a keyspace, write "%[3]s"`, previous.Prefix, previous.ReadOnly, words[0])
		}
		if err := PrefixMistake(words[0]); err != nil {
			return err
		}
		userMistake = cmp.Or(userMistake, k.UserMistake(isUser))
		previous = k
		lastOption := strings.ToLower(words[len(words)-1])
		afterUsers = strings.HasPrefix(lastOption, "read-only=") && k.ReadOnly != "" && k.ReadOnly != "*"
	}
	return userMistake
}

// continuesUsers reports whether the words of a keyspace look like the rest of a list of users.
// Names of users have no colon.
func continuesUsers(words []string, isUser func(name string) bool) bool {
	if strings.ContainsAny(words[0], `:"`) {
		return false
	}
	return len(words) == 1 || isUser(words[0])
}
