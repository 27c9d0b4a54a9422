#!/usr/bin/env bash
# Measures shards that follow the clients' hashing, 9 gets to 1 set, and prints a table.
#
#   hashing.sh             six controllers against six memcacheds, both reached directly by a load that
#                          hashes; then six controllers without client-hashing, where most commands take
#                          a hop, against six twemproxies before the memcacheds. All in turns
#   SHARE=15 hashing.sh    gets by the number of controllers, each with 15 % of a CPU, as if on a
#                          machine of its own; as root, on Linux
#
# ATTUNE is the program to bench, built from this tree unless given.
set -euo pipefail

HASH=${HASH:-ketama}
LAYOUTS=${LAYOUTS:-eventual:2 linearizable:3} # level:replicas
ROUTES=${ROUTES:-direct hop}
CONNS=${CONNS:-50 256}
SIZES=${SIZES:-2 4 6 8} # controllers, with SHARE
ROUNDS=${ROUNDS:-5}
DURATION=${DURATION:-1s} # of a round
# shellcheck source-path=SCRIPTDIR
source "$(dirname "$0")/common.sh" "$@"
needs curl python3 memcached nutcracker

directory "${TMPDIR:-/tmp}"
logs=$dir
build "$dir"

bench() {
	loads "$ATTUNE" bench --threads 1 --warmup 200ms --keys 10000 --rounds "$ROUNDS" --duration "$DURATION" --output json "$@" \
		>"$dir/out.json" 2>"$dir/out.err" || { cat "$dir/out.err" >&2; exit 1; }
}

hashed() { echo "memcached://$(commas "$@")?hash=$HASH"; }

listens() { (exec 3<>"/dev/tcp/${1%:*}/${1#*:}"); }

memcacheds() { # sets stores and their_pids
	local i
	stores=() their_pids=()
	for i in $(seq "$MEMBERS"); do
		freeport
		memcached -l 127.0.0.1 -p "$free" -U 0 -u nobody -t 1 >/dev/null 2>&1 &
		servers+=($!) their_pids+=($!) stores+=("127.0.0.1:$free")
	done
	for i in "${stores[@]}"; do await listens "$i"; done
}

twemproxies() { # before the stores; sets proxies, and adds to their_pids
	local i
	proxies=()
	for i in $(seq "$MEMBERS"); do
		freeport
		printf 'bench:\n  listen: 127.0.0.1:%s\n  servers:\n' "$free" >"$dir/t$i.yml"
		printf '   - %s:1\n' "${stores[@]}" >>"$dir/t$i.yml"
		proxies+=("127.0.0.1:$free")
		freeport
		nutcracker -c "$dir/t$i.yml" -s "$free" -a 127.0.0.1 -o "$dir/t$i.log" >/dev/null 2>&1 &
		servers+=($!) their_pids+=($!)
	done
	for i in "${proxies[@]}"; do await listens "$i"; done
}

cost() {
	echo "| route | level:replicas | connections | ops/s, attune / theirs | us CPU per op | ops per CPU second | throughput |"
	echo "|---|---|---|---|---|---|---|"
	MEMBERS=6
	for route in $ROUTES; do
		for layout in $LAYOUTS; do
			memcacheds
			settings=(--consistency "${layout%:*}" --replicas "${layout#*:}" --op-timeout 10s)
			if [ "$route" = direct ]; then
				FOLLOW=$HASH controllers "${settings[@]}"
				sides=(--server "$(hashed "${ours[@]}")" --vs "$(hashed "${stores[@]}")")
			else
				twemproxies
				controllers "${settings[@]}" --shards 12
				sides=(--server "$(commas "${ours[@]}")" --vs "$(commas "${proxies[@]}")")
			fi
			for conns in $CONNS; do
				bench "${sides[@]}" --pid "$(commas "${our_pids[@]}")" --vs-pid "$(commas "${their_pids[@]}")" --conns "$conns"
				row "$route" "$layout" "$conns" <"$dir/out.json"
			done
			stop
		done
	done
}

growth() {
	echo "| level:replicas | controllers | gets/s | us CPU per get |"
	echo "|---|---|---|---|"
	for layout in $LAYOUTS; do
		for MEMBERS in $SIZES; do
			FOLLOW=$HASH controllers --consistency "${layout%:*}" --replicas "${layout#*:}" --op-timeout 10s
			bench --server "$(hashed "${ours[@]}")" --ops 1
			for pid in "${our_pids[@]}"; do share "$pid"; done
			bench --server "$(hashed "${ours[@]}")" --pid "$(commas "${our_pids[@]}")" --conns $((MEMBERS * 64)) --ratio 1:0 --prefill=false
			python3 -c '
import json, sys
total = json.load(sys.stdin)["targets"][0]["total"]
print("| %s | %s | %d | %.2f |" % (*sys.argv[1:], total["ops_per_second"], total["server_cpu"]["us_per_op"]))
' "$layout" "$MEMBERS" <"$dir/out.json"
			stop
		done
	done
}

echo "$(nproc) cores, hash=$HASH, $ROUNDS rounds of $DURATION each${SHARE:+, $SHARE % of a CPU for each controller}"
echo
if [ -z "${SHARE:-}" ]; then cost; else growth; fi
