#!/bin/sh
# Prints the build tag that this version of Go needs, if any. With --tested it fails unless Pebble's conformance tests
# pass with that tag.
#
# Pebble uses cockroachdb/swiss, which depends on internals of the Go runtime. So it compiles with Go 1.28 or newer only
# on request.
set -eu
cd "$(dirname "$0")/.."
case $(go list -f '{{context.ReleaseTags}}' runtime 2>/dev/null) in
*go1.28*) tag=untested_go_version ;;
*) exit 0 ;;
esac
if [ "${1-}" = --tested ]; then
	echo "This Go is newer than those that Pebble knows, so its conformance tests run first." >&2
	# The tests run on this machine, whatever the target of the build.
	if ! GOOS='' GOARCH='' CGO_ENABLED=0 go test -vet=off -trimpath -gcflags=all=-dwarf=false -tags=$tag -run '^TestPebble$' ./kvadapter/internal/pebble >&2; then
		echo "They have not passed: build with the newest patch of Go 1.27, by GOTOOLCHAIN=go1.27.N." >&2
		exit 1
	fi
fi
echo $tag
