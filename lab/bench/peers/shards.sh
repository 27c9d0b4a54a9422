#!/usr/bin/env bash
# Measures what shards cost and what they bring, and prints a table.
#
#   shards.sh             three controllers with several shards against three with one, in turns:
#                         with 3 replicas each has all keys, with 1 two commands of three take a hop
#   SHARE=15 shards.sh    throughput and capacity by the number of controllers, each with 15 % of
#                         a CPU and 64 MiB, as if on a machine of its own; as root, on Linux
#
# ATTUNE is the program to bench, built from this tree unless given.
set -euo pipefail

LEVEL=${LEVEL:-linearizable}
LAYOUTS=${LAYOUTS:-16:3 64:3 16:1} # shards:replicas
CONNS=${CONNS:-64 1024}
RATIOS=${RATIOS:-0:1 1:0}
SIZES=${SIZES:-2 3 4 6 8} # controllers, with SHARE
ROUNDS=${ROUNDS:-5}
DURATION=${DURATION:-1s} # of a round
# shellcheck source-path=SCRIPTDIR
source "$(dirname "$0")/common.sh" "$@"
needs curl python3

directory "${TMPDIR:-/tmp}"
logs=$dir
build "$dir"

bench() {
	loads "$ATTUNE" bench --server "$(commas "${ours[@]}")" --threads 1 --warmup 200ms --output json "$@" \
		>"$dir/out.json" 2>"$dir/out.err" || { cat "$dir/out.err" >&2; exit 1; }
}

cost() {
	echo "| shards:replicas | connections | get:set | ops/s, these / one shard | us CPU per op | ops per CPU second | throughput |"
	echo "|---|---|---|---|---|---|---|"
	for layout in $LAYOUTS; do
		controllers --consistency "$LEVEL" --op-timeout 10s
		one=(--vs "$(commas "${ours[@]}")" --vs-pid "$(commas "${our_pids[@]}")")
		controllers --consistency "$LEVEL" --op-timeout 10s --shards "${layout%:*}" --replicas "${layout#*:}"
		for conns in $CONNS; do
			for ratio in $RATIOS; do
				bench --pid "$(commas "${our_pids[@]}")" "${one[@]}" --conns "$conns" --ratio "$ratio" --keys 10000 \
					--rounds "$ROUNDS" --duration "$DURATION"
				row "$layout" "$conns" "$ratio" <"$dir/out.json"
			done
		done
		stop
	done
}

growth() {
	echo "| controllers | items of 1,000 bytes | gets/s | sets/s |"
	echo "|---|---|---|---|"
	for MEMBERS in $SIZES; do
		controllers --consistency "$LEVEL" --op-timeout 10s --shards 12 --replicas 2 --memory-limit 64MiB
		bench --keys $((MEMBERS * 35000)) --value-size 1000 --ops 1 --pipeline 16
		line="| $MEMBERS | $(curl -fs "http://${our_admin[0]}/shards" | python3 -c 'import json, sys; print(sum(s["items"] for s in json.load(sys.stdin)["shards"]))') |"
		bench --keys 10000 --ops 1
		for pid in "${our_pids[@]}"; do share "$pid"; done
		for ratio in 1:0 0:1; do
			bench --conns $((MEMBERS * 64)) --ratio "$ratio" --keys 10000 --prefill=false --rounds "$ROUNDS" --duration "$DURATION"
			line+=" $(python3 -c 'import json, sys; print(int(json.load(sys.stdin)["targets"][0]["total"]["ops_per_second"]))' <"$dir/out.json") |"
		done
		echo "$line"
		stop
	done
}

echo "$(nproc) cores, $LEVEL, $ROUNDS rounds of $DURATION each${SHARE:+, $SHARE % of a CPU for each controller}"
echo
if [ -z "${SHARE:-}" ]; then cost; else growth; fi
