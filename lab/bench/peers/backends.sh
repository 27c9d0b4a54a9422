#!/usr/bin/env bash
# Compares controllers over other backends with controllers over memcached, in turns: sets, and
# gets with hot-cache 0, so that every value comes from the backend. Each controller has a server
# of its own. It prints a table: the CPU time of the controllers, with the ratio of neighbouring
# rounds (median and extremes), and that of the servers, from a second series.
#
#   backends.sh                         one controller, and three, over Valkey or Redis: eight minutes
#   BACKENDS="embedded pebble" NODES=1 LEVEL=sequential PIPELINES=1 ROUNDS=3 backends.sh
#
# ATTUNE is the program to bench, built from this tree unless given.
set -euo pipefail

BACKENDS=${BACKENDS:-valkey}
NODES=${NODES:-1 3}
LEVEL=${LEVEL:-eventual}
RATIOS=${RATIOS:-0:1 1:0}
PIPELINES=${PIPELINES:-1 16}
ROUNDS=${ROUNDS:-9}
DURATION=${DURATION:-1s} # of a round
CONNS=${CONNS:-64}
KEYS=${KEYS:-20000}
VALUE=${VALUE:-100}      # bytes
# shellcheck source-path=SCRIPTDIR
source "$(dirname "$0")/common.sh" "$@"
valkey=$(command -v valkey-server || command -v redis-server) || valkey=valkey-server
needs memcached curl python3
[[ $BACKENDS != *valkey* ]] || needs "$valkey"

# over BACKEND NODES: starts controllers, each over a backend of its own. Sets ours, our_pids and
# server_pids.
over() {
	local i admin server
	own=() server_pids=()
	for ((i = 0; i < $2; i++)); do
		freeport
		own[i]="--backend $1://127.0.0.1:$free"
		case $1 in
		valkey) server=("$valkey" --bind 127.0.0.1 --port "$free" --dir "$dir" --save "" --maxmemory 1gb --maxmemory-policy allkeys-lru) ;;
		memcached) server=(memcached -l 127.0.0.1 -p "$free" -U 0 -u nobody -m 1024 -t 1) ;;
		pebble) own[i]="--backend pebble://$dir/pebble$free"; continue ;;
		*) own[i]="--backend $1"; continue ;;
		esac
		"${server[@]}" >/dev/null 2>&1 &
		servers+=($!) server_pids+=($!)
	done
	if [ "$2" = 3 ]; then
		controllers --consistency "$LEVEL" --hot-cache 0
		return
	fi
	freeport; ours=("127.0.0.1:$free")
	freeport; admin=127.0.0.1:$free
	# shellcheck disable=SC2086 # several words
	"$ATTUNE" serve --name "$1" --listen "${ours[0]}" --admin "$admin" --threads 1 --consistency "$LEVEL" --hot-cache 0 ${own[0]} \
		>"$logs/$1.log" 2>&1 &
	servers+=($!) our_pids=($!)
	await curl -fs "http://$admin/readyz"
}

# series FILE PIDS OTHER_PIDS FLAG...: a report on the CPU time of these.
series() {
	local file=$1 pids=$2 others=$3
	shift 3
	loads "$ATTUNE" bench --server "$a" --pid "$pids" --vs "$b" --vs-pid "$others" --conns "$CONNS" --keys "$KEYS" \
		--value-size "$VALUE" --duration "$DURATION" --output json "$@" >"$file" 2>"$dir/err" ||
		{ cat "$dir/err" >&2; [ -s "$file" ] || exit 1; } # a few rejected writes change no figure
}

directory "${TMPDIR:-/tmp}"
logs=$dir
build "$dir"
echo "$(nproc) cores, $LEVEL, $CONNS connections, $KEYS keys, $VALUE bytes, $ROUNDS rounds of $DURATION each"
echo
echo "| backend | controllers | get:set | pipeline | us CPU per op, it / memcached | ratio | servers' us CPU per op |"
echo "|---|---|---|---|---|---|---|"
compare() { # BACKEND NODES
	local ratio pipeline a a_pids a_servers b b_pids b_servers
	over "$1" "$2"
	a=$(commas "${ours[@]}") a_pids=$(commas "${our_pids[@]}") a_servers=$(commas "${server_pids[@]}")
	over memcached "$2"
	b=$(commas "${ours[@]}") b_pids=$(commas "${our_pids[@]}") b_servers=$(commas "${server_pids[@]}")
	for ratio in $RATIOS; do
		for pipeline in $PIPELINES; do
			series "$dir/controllers" "$a_pids" "$b_pids" --pipeline "$pipeline" --ratio "$ratio" --rounds "$ROUNDS"
			echo null >"$dir/servers"
			[ -z "$a_servers" ] ||
				series "$dir/servers" "$a_servers" "$b_servers" --pipeline "$pipeline" --ratio "$ratio" --rounds 3 --prefill=false
			python3 - "$1" "$2" "$ratio" "$pipeline" "$dir/controllers" "$dir/servers" <<-'END'
				import json, sys
				*cells, controllers, servers = sys.argv[1:]
				controllers, servers = json.load(open(controllers)), json.load(open(servers))
				cpu = lambda report: "%.1f / %.1f" % tuple(t["total"]["server_cpu"]["us_per_op"] for t in report["targets"])
				r = next(r for r in controllers["ratios"] if r["metric"] == "ops_per_server_cpu_second")
				print("| " + " | ".join(cells) + " | %s | **%.2f** (%.2f-%.2f) | %s |" % (
				    cpu(controllers), 1 / r["median"], 1 / r["max"], 1 / r["min"], servers and cpu(servers) or ""))
			END
		done
	done
	stop
}

for backend in $BACKENDS; do
	for nodes in $NODES; do compare "$backend" "$nodes"; done
done
