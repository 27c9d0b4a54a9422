// Package docs gives tests the pages of the manual whose settings they use. A simulation runs in a directory of its
// own, and cannot find the files.
package docs

import "embed"

// Pages has the pages that show settings of whole clusters.
//
//go:embed guide/install.md topics/kubernetes.md topics/recipes.md
var Pages embed.FS
