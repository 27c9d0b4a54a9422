#!/usr/bin/env bash
# Compares attune with memcached under memcaslap, the load generator of libmemcached: on loopback, in
# turns, 9 gets to 1 set. Each connection stays with one server. It prints a table: CPU is that of all processes of a
# system, and ratios are medians over neighbouring rounds. Linux only.
#
# ATTUNE is the program to bench, built from this tree unless given.
set -euo pipefail

LEVELS=${LEVELS:-eventual linearizable}
ROUNDS=${ROUNDS:-5}
OPS=${OPS:-120000} # of a round
CONNS=${CONNS:-48} # a multiple of 3
# shellcheck source-path=SCRIPTDIR
source "$(dirname "$0")/common.sh" "$@"
needs memcaslap memcached curl python3

directory "${TMPDIR:-/tmp}"
logs=$dir
build "$dir"

listens() { (exec 3<>"/dev/tcp/${1%:*}/${1#*:}"); }

memcacheds() { # starts MEMBERS of them; sets theirs and their_pids
	theirs=() their_pids=()
	for _ in $(seq "$MEMBERS"); do
		freeport
		memcached -l 127.0.0.1 -p "$free" -U 0 -u nobody -m 1024 -t 1 >/dev/null 2>&1 &
		servers+=($!) their_pids+=($!) theirs+=("127.0.0.1:$free")
		await listens "127.0.0.1:$free"
	done
}

ticks() { # PID...; prints their CPU time so far
	local pid
	for pid in "$@"; do cat "/proc/$pid/stat"; done | awk '{ sum += $14 + $15 } END { print sum }'
}

round() { # ADDRESSES PID...; appends the CPU time of one round to $dir/rounds
	local before
	before=$(ticks "${@:2}")
	loads memcaslap -s "$1" -T "$MEMBERS" -c "$CONNS" -x "$OPS" -X 100 >"$dir/out" 2>&1
	if ! grep -qx 'get_misses: 0' "$dir/out" || grep -q ERROR "$dir/out"; then
		tail -20 "$dir/out" >&2
		exit 1
	fi
	echo $(($(ticks "${@:2}") - before)) >>"$dir/rounds"
}

compare() { # OURS THEIRS, the names for the row; stops all servers
	: >"$dir/rounds"
	for _ in $(seq "$ROUNDS"); do
		round "$(commas "${ours[@]}")" "${our_pids[@]}"
		round "$(commas "${theirs[@]}")" "${their_pids[@]}"
	done
	python3 -c '
import os, sys
from statistics import median
micros = [int(ticks) * 1e6 / os.sysconf("SC_CLK_TCK") / int(sys.argv[3]) for ticks in sys.stdin]
ours, theirs = micros[::2], micros[1::2]
ratios = [b / a for a, b in zip(ours, theirs)]
print("| %s | %s | %.1f / %.1f | **%.2f** (%.2f-%.2f) |" % (
    *sys.argv[1:3], median(ours), median(theirs), median(ratios), min(ratios), max(ratios)))
' "$1" "$2" "$OPS" <"$dir/rounds"
	stop
}

echo "$(nproc) cores, $CONNS connections, $ROUNDS rounds of $OPS commands each"
echo
echo "| attune | compared with | us CPU per op, attune / theirs | ops per CPU second, to theirs |"
echo "|---|---|---|---|"
MEMBERS=1
freeport
"$ATTUNE" serve --listen "127.0.0.1:$free" --admin 127.0.0.1:0 --threads 1 >"$logs/alone.log" 2>&1 &
servers+=($!) our_pids=($!) ours=("127.0.0.1:$free")
await listens "${ours[0]}"
memcacheds
compare "one controller" "one memcached"

MEMBERS=3
for level in $LEVELS; do
	controllers --consistency "$level"
	memcacheds
	compare "three $level controllers" "three memcacheds"
done
