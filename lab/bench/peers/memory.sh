#!/usr/bin/env bash
# Puts three full controllers under a load, and prints their peak resident memory beside the formula of
# docs/topics/sizing.md. Each row has a new cluster. Linux only.
#
#   memory.sh                                          all loads, both engines, with one shard and with 16
#   SYSTEMS=causal:1 LOADS="pause join" MEMORY=32 memory.sh
#   BACKEND=pebble LOADS="sets large" memory.sh
#
# Except for large, slow and deletes, the load is sets of VALUE bytes, for many more keys than fit:
#
#   sets       nothing else happens
#   large      300 connections set values of 1 MB
#   slow       43 connections to one controller ask for 32 values of 1 MB, and read slowly
#   deletes    new keys are set and deleted
#   pause      a controller is stopped for half of the time
#   join       a fourth controller joins
#   snapshot   a snapshot is saved
#   reshard    one shard becomes 16; not by default. The cache is two fifths full, as it must hold its items twice
#   outgrow    the same while new keys fill the cache, so that the resharding is given up; not by default
#   keyspace   a keyspace is added; needs shards, not by default
#
# ATTUNE is the program to bench, built from this tree unless given.
set -euo pipefail

SYSTEMS=${SYSTEMS:-$(echo {linearizable,causal}:{1,16})} # level:shards
LOADS=${LOADS:-sets large slow deletes pause join snapshot}
BACKEND=${BACKEND:-embedded} # or durable (the same with data-dir), memcached, valkey or pebble
MEMORY=${MEMORY:-256}        # memory-limit, in MiB
CACHE=${CACHE:-64}           # hot-cache and pebble's cache, in MiB
VALUE=${VALUE:-1000}         # bytes
SECS=${SECS:-8}              # of the load, once the cache is full
PATIENCE=${PATIENCE:-300}    # seconds until a controller has caught up
# shellcheck source-path=SCRIPTDIR
source "$(dirname "$0")/common.sh" "$@"
needs curl python3

directory "${TMPDIR:-/tmp}"
bin=$dir logs=$dir
build "$bin"

# caches is in MiB, and fill is the number of sets that fill the cache. An external backend gets enough to fill the caches,
# as the limit bounds only the index there.
caches=$CACHE fill=$((CACHE * 3 * 1024 * 1024 / (VALUE + 200)))
case $BACKEND in
embedded | durable) caches=0 fill=$((MEMORY * 1300000 / (VALUE + 80))) ;;
pebble) caches=$((2 * CACHE)) ;;
esac

external() { [[ $BACKEND != embedded && $BACKEND != durable ]]; }

sets() { # FLAG...
	"$ATTUNE" bench --server "$(commas "${targets[@]}")" --ratio 0:1 --keys "$keys" --value-size "$VALUE" --prefill=false --warmup 0s \
		--conns 60 --pipeline 32 --timeout 30s --duration "${SECS}s" --seed $RANDOM --output json "$@" >"$bin/out" 2>"$bin/err" ||
		[ -s "$bin/out" ] || { cat "$bin/err" >&2; return 1; }
	python3 -c '
import json, sys
total = json.load(sys.stdin)["targets"][0]["total"]
print("%d | %d" % (total["ops_per_second"], total["errors"] + total["unanswered"]))
if total.get("first_error"):
    print(total["first_error"], file=sys.stderr)
' <"$bin/out" >"$bin/result"
}

deletes() {
	python3 - "$SECS" "${targets[@]}" >"$bin/result" <<'END'
import socket, sys, time
seconds, batch = int(sys.argv[1]), 500
conns = [socket.create_connection(tuple(a.split(":"))).makefile("rwb") for a in sys.argv[2:] * 4]
keys = failed = 0
start = time.time()
while time.time() < start + seconds:
    for c in conns:
        c.write(b"".join(b"set d%d 0 0 1\r\nx\r\ndelete d%d\r\n" % (k, k) for k in range(keys, keys + batch)))
        c.flush()
        keys += batch
    for c in conns:
        failed += sum(b"ERROR" in c.readline() for _ in range(2 * batch))
print("%d | %d" % (2 * keys / (time.time() - start), failed))
END
}

slow() {
	python3 - "$SECS" "${targets[0]}" >"$bin/result" <<'END'
import socket, sys, time
conns = [socket.create_connection(tuple(sys.argv[2].split(":"))) for _ in range(43)]
keys = [b"slow%d" % k for k in range(32)]
failed = 0
for key in keys:
    conns[0].sendall(b"set %s 0 0 1000000\r\n%s\r\n" % (key, b"x" * 1000000))
    failed += b"STORED" not in conns[0].recv(1000)
time.sleep(1)
for i, c in enumerate(conns):
    c.sendall(b"get %s\r\n" % b" ".join(keys[i % 32:] + keys[:i % 32]))
    c.setblocking(False)
start, received = time.time(), 0
while time.time() < start + int(sys.argv[1]):
    time.sleep(0.1)
    for c in conns:
        try:
            data = c.recv(65536)
        except BlockingIOError:
            continue
        received += len(data)
        failed += not data or b"ERROR" in data
print("%d | %d" % (received / 1e6 / (time.time() - start), failed))
END
}

# beside COMMAND...: runs it a second after the sets have begun, and waits for both.
beside() {
	sets &
	loader=$!
	sleep 1
	"$@" >"$bin/event" 2>&1 || tail -2 "$bin/event" >&2
	wait "$loader"
	loader=
}

outgrow() {
	"$ATTUNE" shards 16 --admin "${our_admin[0]}" >"$bin/event" 2>&1 &
	local resharding=$!
	sleep 1
	loads sets
	wait "$resharding" || tail -1 "$bin/event" >&2
}

pause() {
	kill -STOP "${our_pids[2]}"
	sleep $((SECS / 2))
	kill -CONT "${our_pids[2]}"
}

# caught_up I: waits until that controller has new writes of the first two, in all shards. At causal and eventual it is
# ready long before it has reconciled.
caught_up() {
	await python3 -c '
import socket, sys, time
*writers, reader = (socket.create_connection(tuple(a.split(":")), 5).makefile("rwb") for a in sys.argv[1:])
def ask(c, command):
    c.write(command)
    c.flush()
    return c.readline()
keys = [b"%d-%d" % (time.time_ns(), k) for k in range(100)]
for i, key in enumerate(keys):
    ask(writers[i % 2], b"ms %s 0\r\n\r\n" % key)
time.sleep(0.5)
answers = [[ask(c, b"mg %s\r\n" % key) for key in keys] for c in (writers[0], reader)]
sys.exit(answers[0] != answers[1] or b"HD\r\n" not in answers[1])
' "${ours[@]:0:2}" "${ours[$1]}"
	await curl -fs "http://${our_admin[$1]}/readyz"
}

peak() { # PID...; prints the highest resident memory that one of them has had, in MiB
	local pid
	for pid in "$@"; do awk '/^VmHWM/ { print int($2 / 1024) }' "/proc/$pid/status"; done | sort -n | tail -1
}

measure() { # level:shards LOAD
	local shards=${1#*:} conns=20 keys=100000000
	if [[ $2 == reshard || $2 == outgrow ]]; then
		keys=$((MEMORY * 400000 / (VALUE + 110)))
		! external || keys=$((MEMORY * 400000 / 110))
	fi
	directory "${TMPDIR:-/tmp}"
	data=$dir
	own_backends "$data"
	local flags=(--consistency "${1%:*}" --shards "$shards" --memory-limit "${MEMORY}MiB" --hot-cache "${CACHE}MiB")
	controllers "${flags[@]}"
	targets=("${ours[@]}")
	! external || loads sets --duration 10m --ops $((MEMORY * 20000)) --value-size 10 # fills the index
	loads sets --duration 10m --ops "$fill"
	case $2 in
	sets) loads sets ;;
	large) conns=100 && loads sets --conns 300 --pipeline 1 --value-size 1000000 ;;
	slow) conns=43 && slow ;;
	deletes) deletes ;;
	pause) targets=("${ours[@]:0:2}") && beside pause && caught_up 2 ;;
	join) beside join_controller "${flags[@]}" && caught_up 3 ;;
	snapshot) beside "$ATTUNE" snapshot save "$data/snapshot" --admin "${our_admin[0]}" ;;
	reshard) beside "$ATTUNE" shards 16 --admin "${our_admin[0]}" ;;
	keyspace) beside "$ATTUNE" keyspace set new: level=eventual --admin "${our_admin[0]}" ;;
	outgrow) keys=100000000 && outgrow ;;
	*) echo "unknown load: $2" >&2 && exit 2 ;;
	esac
	sleep 2 # peers are still catching up
	echo "| $1 | $2 | $(cat "$bin/result") | $(peak "${our_pids[@]}") | $(((MEMORY + caches) * 115 / 100 + 64 + conns * 8 / 1024)) |"
	stop
	rm -rf "$data"
}

echo "$(nproc) cores, $BACKEND, memory-limit $MEMORY MiB, $VALUE bytes, $SECS s each"
echo
echo "| system | load | ops/s | failed | peak resident MiB | formula |"
echo "|---|---|---|---|---|---|"
for system in $SYSTEMS; do
	for load in $LOADS; do measure "$system" "$load"; done
done
