#!/usr/bin/env bash
# Loads three controllers, or three members of etcd, with sets from more and more connections, and prints a table.
# Each system runs alone, and is not restarted between its loads. Linux only.
#
#   overload.sh                        every level, with one shard and with 16
#   SYSTEMS="linearizable:1 etcd" PIPELINE=1 CONNS="10 100 1000" overload.sh
#
# ATTUNE is the program to bench, built from this tree unless given.
set -euo pipefail

SYSTEMS=${SYSTEMS:-$(echo {linearizable,sequential,causal,eventual}:{1,16})} # level:shards, or etcd
CONNS=${CONNS:-60 600 6000}
PIPELINE=${PIPELINE:-32}
VALUE=${VALUE:-1000} # bytes
KEYS=${KEYS:-1000000} # of attune: far more than fit
BACKEND=${BACKEND:-embedded} # or durable (the same with data-dir), memcached, valkey or pebble
MEMORY=${MEMORY:-256MiB}
DURATION=${DURATION:-8s}
# shellcheck source-path=SCRIPTDIR
source "$(dirname "$0")/common.sh" "$@"
needs curl python3
[[ $SYSTEMS != *etcd* ]] || needs etcd

directory "${TMPDIR:-/tmp}"
bin=$dir logs=$dir
build "$bin"

# peak PID...: prints the highest resident memory that one of them has had, in MiB.
peak() {
	local pid
	for pid in "$@"; do awk '/^VmHWM/ { print int($2 / 1024) }' "/proc/$pid/status"; done | sort -n | tail -1
}

# role_changes prints how often the controllers have seen a change of a Raft role or leader.
role_changes() {
	local at
	for at in "${our_admin[@]}"; do curl -fs "http://$at/metrics"; done | awk '/^attune_raft_changes_total/ { sum += $2 } END { print sum + 0 }'
}

sets() { # FLAG...
	loads "$ATTUNE" bench --server "$(commas "${ours[@]}")" --ratio 0:1 --keys "$KEYS" --value-size "$VALUE" --prefill=false \
		--pipeline "$PIPELINE" --timeout 30s --duration "$DURATION" --output json "$@" >"$bin/out" 2>"$bin/err" || [ -s "$bin/out" ] ||
		{ cat "$bin/err" >&2; exit 1; }
}

load_attune() { # level:shards
	local conns before
	directory "${TMPDIR:-/tmp}"
	own_backends "$dir"
	controllers --consistency "${1%:*}" --shards "${1#*:}" --memory-limit "$MEMORY"
	sets --conns 60 --pipeline 32 --warmup 0s --duration 1m --ops $((KEYS / 2)) # a full cache is slower
	for conns in $CONNS; do
		before=$(role_changes)
		# With one seed a load would repeat the keys of the one before it, and evict far less.
		sets --conns "$conns" --warmup 1s --seed "$((conns + 1))"
		python3 -c '
import json, sys
total = json.load(sys.stdin)["targets"][0]["total"]
failed = total["errors"] + total["unanswered"]
print("| %s | %s | %d | %.1f | %d | %s | %s |" % (*sys.argv[1:3], total["ops_per_second"], total["set"]["p99_us"] / 1000, failed, *sys.argv[3:]))
if failed:
    print(total.get("first_error"), file=sys.stderr)
' "$1" "$conns" $(($(role_changes) - before)) "$(peak "${our_pids[@]}")" <"$bin/out"
	done
}

load_etcd() {
	local conns
	(cd "$here" && go build -o "$bin/peers" .)
	etcd etcd /dev/shm
	for conns in $CONNS; do
		# It loads with gets, too, and ends at the first error.
		loads "$bin/peers" --system etcd --servers "${addresses[etcd]}" --conns "$conns" --pipeline "$PIPELINE" --value "$VALUE" \
			--timeout 30s --duration "$DURATION" >"$bin/out" 2>"$bin/err" || cat "$bin/err" >&2
		awk -v conns="$conns" -v peak="$(peak "${servers[@]}")" '
			/ops\/s:/ && !rate { rate = $1 }
			$1 == "put" && $2 ~ /^[0-9]+$/ { printf "| etcd | %s | %d | %.1f | 0 | | %s |\n", conns, rate, $6 / 1000, peak }' "$bin/out"
	done
}

echo "$(nproc) cores, pipeline $PIPELINE, $VALUE bytes, memory-limit $MEMORY, $DURATION each"
echo
echo "| system | connections | sets/s | p99 ms | failed | changes of Raft roles | peak resident MiB |"
echo "|---|---|---|---|---|---|---|"
for system in $SYSTEMS; do
	if [ "$system" = etcd ]; then load_etcd; else load_attune "$system"; fi
	stop
done
