// Package version has the number of this release, so that programs and packages have it without a tag in git.
package version

import "regexp"

// Number is the number of this release.
const Number = "0.11.0"

// untagged matches what git describe and the go command say of a commit that no tag precedes.
var untagged = regexp.MustCompile(`^(?:v0\.0\.0-\d+-)?([0-9a-f]{7,40})([-+]dirty)?$`)

// Of returns the version of a build, given the description of its source. That is the description itself if it names a tag,
// and otherwise Number, followed by the commit if that is known: v0.11.0+0123abc.
func Of(description string) string {
	commit := untagged.FindStringSubmatch(description)
	switch {
	case description == "" || description == "dev" || description == "(devel)":
		return "v" + Number
	case commit == nil:
		return description
	case commit[2] != "":
		return "v" + Number + "+" + commit[1] + "-dirty"
	}
	return "v" + Number + "+" + commit[1]
}
