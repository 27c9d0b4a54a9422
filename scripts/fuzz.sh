#!/usr/bin/env bash
# Runs every fuzz target of the tree for FUZZTIME, two at a time. A target that finds something leaves the
# input under testdata/fuzz of its package, where every later test runs it.
set -euo pipefail
cd "$(dirname "$0")/.."

export FUZZTIME=${FUZZTIME:-2s}
cache=$(go env GOCACHE)/fuzz/github.com/attunekv/attune
binaries=$(mktemp -d)
trap 'rm -rf "$binaries"' EXIT
export cache binaries

# Lines of a package and a target.
targets=$(grep -roE --include='*_test.go' '^func Fuzz[A-Za-z0-9_]*' . | sed 's|/[^/]*:func | |' | sort)
mapfile -t packages < <(cut -d ' ' -f 1 <<<"$targets" | uniq)

# go test -fuzz would link again for each target, and compile the standard library once more. So there is one
# binary for each package, in which only this module counts coverage. go test -c rejects two packages of one name;
# instead, -exec copies each binary to the path of its package.
cat >"$binaries/keep" <<'END'
#!/bin/sh
mkdir -p "$binaries$PWD" && cp "$1" "$binaries$PWD/fuzz.test"
END
chmod +x "$binaries/keep"
GOGC=400 go test -vet=off -count 1 -ldflags='-s -w' -gcflags='github.com/attunekv/attune/...=-dwarf=false -d=libfuzzer' \
	-exec "$binaries/keep" "${packages[@]}" >/dev/null

# The fuzzer sometimes reports the end of its own time as a failure. Then that is its only message.
only_its_time_ended() {
	grep -qx ' *context deadline exceeded' <<<"$1" && ! grep -q 'Failing input\|\.go:[0-9]' <<<"$1"
}

fuzz() {
	local package=$1 target=$2 out
	cd "$package" || return 1
	if out=$("$binaries$PWD/fuzz.test" -test.run '^$' -test.fuzz "^$target\$" -test.fuzztime "$FUZZTIME" \
		-test.fuzzminimizetime 5x -test.parallel 1 -test.fuzzcachedir "$cache/$package" 2>&1) || only_its_time_ended "$out"; then
		echo "$package $target: $(grep execs: <<<"$out" | tail -n 1)"
	else
		echo "$package $target: $out"
		return 1
	fi
}
export -f fuzz only_its_time_ended

xargs -P 2 -n 2 bash -c 'fuzz "$@"' fuzz <<<"$targets"
