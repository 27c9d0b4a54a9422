// Package docs gives tests the pages of the manual whose settings they use. A simulation runs in a directory of its
// own, and cannot find the files.
package docs

import "embed"

// Pages has install.md, kubernetes.md and recipes.md.
//
//go:embed install.md kubernetes.md recipes.md
var Pages embed.FS
