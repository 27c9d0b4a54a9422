//go:build !unix

package setup

import "io/fs"

func ownerOf(fs.FileInfo) owner { return thisProcess }
