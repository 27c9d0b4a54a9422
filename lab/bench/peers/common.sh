# shellcheck shell=bash
# Shared functions of these scripts. They source it, with their arguments, once they have their
# settings: from then on they take LIMIT seconds at most, and their processes and files are removed
# on exit.

LIMIT=${LIMIT:-1800} # seconds, for everything
PATH=$PATH:/usr/sbin # Debian installs twemproxy there, and only root has it in PATH
here=$(cd "$(dirname "$0")" && pwd)
if [ -z "${PEERS_BOUNDED:-}" ]; then
	PEERS_BOUNDED=1 exec timeout --foreground -k 20 "$LIMIT" bash "$0" "$@"
fi

servers=() # processes of the part that runs
loader=   # the process that loads them
dirs=()    # to remove at the end

# Stops the processes that this script started, and kills those still running after 5 seconds.
stop() {
	local pid tries
	{
		for pid in $loader "${servers[@]}"; do
			kill "$pid" 2>/dev/null || true
		done
		for pid in $loader "${servers[@]}"; do
			for tries in $(seq 50); do
				kill -0 "$pid" 2>/dev/null || break
				[ "$tries" != 50 ] || kill -9 "$pid" 2>/dev/null || true
				sleep 0.1
			done
			wait "$pid" 2>/dev/null || true
		done
	} 2>/dev/null # the shell would report killed jobs
	servers=() loader=
}

# share PID: it has SHARE percent of a CPU from now on, a hundredth of a second at a time.
groups=()
share() {
	local group
	[ -n "${SHARE:-}" ] || return 0
	if [ -d /sys/fs/cgroup/cpu ]; then
		group=/sys/fs/cgroup/cpu/attune-peers.$1
		mkdir "$group" && groups+=("$group")
		echo 10000 >"$group/cpu.cfs_period_us"
		echo $((SHARE * 100)) >"$group/cpu.cfs_quota_us"
	else
		echo +cpu >/sys/fs/cgroup/cgroup.subtree_control
		group=/sys/fs/cgroup/attune-peers.$1
		mkdir "$group" && groups+=("$group")
		echo "$((SHARE * 100)) 10000" >"$group/cpu.max"
	fi
	echo "$1" >"$group/cgroup.procs"
}
undo() {
	sleep 0.1 # a group is busy for a moment after its process
	[ ${#groups[@]} = 0 ] || rmdir "${groups[@]}"
}
trap 'stop; undo; [ ${#dirs[@]} = 0 ] || rm -rf "${dirs[@]}"' EXIT
trap 'exit 130' INT TERM

# In the background, so that a signal is not kept waiting for the end of it.
loads() {
	local status=0
	"$@" &
	loader=$!
	wait "$loader" || status=$?
	loader=
	return $status
}

# Sets free to an unused port below the kernel's ephemeral range.
used=" "
freeport() {
	while :; do
		free=$((${FIRST_PORT:-10000} + RANDOM % ${PORTS:-20000}))
		case $used in *" $free "*) continue ;; esac
		if ! (exec 3<>"/dev/tcp/127.0.0.1/$free") 2>/dev/null; then
			used+="$free "
			return
		fi
	done
}

commas() { local IFS=,; echo "$*"; }

directory() { # under $1; sets dir
	dir=$(mktemp -d "$1/attune-peers.XXXXXX")
	dirs+=("$dir")
}

# await COMMAND...: until it succeeds, for PATIENCE seconds or a minute at most.
await() {
	local end=$((SECONDS + ${PATIENCE:-60}))
	until "$@" >/dev/null 2>&1; do
		if [ $SECONDS -ge $end ]; then
			echo "$(basename "$0"): gave up waiting for: $*" >&2
			exit 1
		fi
		sleep 0.1
	done
}

needs() { # PROGRAM...
	local program
	for program in "$@"; do
		type -P "$program" >/dev/null || { echo "$(basename "$0"): $program is missing" >&2; exit 1; }
	done
}

# controllers FLAG...: starts MEMBERS, or three, in one cluster, with a thread each, their logs in $logs.
# own[i] is flags of the i-th alone. With FOLLOW, the shards follow that hash over all of them. Sets ours and
# our_admin, addresses, and our_pids.
own=()
controllers() {
	local i
	ours=() our_admin=() our_gossip=() our_pids=()
	for i in $(seq 0 $((${MEMBERS:-3} - 1))); do controller_ports; done
	[ -z "${FOLLOW:-}" ] || set -- "$@" --client-hashing "memcached://$(commas "${ours[@]}")?hash=$FOLLOW"
	for i in $(seq 0 $((${MEMBERS:-3} - 1))); do start_controller "$@"; done
	for i in "${our_admin[@]}"; do await curl -fs "http://$i/readyz"; done
}

# own_backends DIRECTORY: starts a BACKEND for each of four controllers, and sets own.
own_backends() {
	local i
	own=()
	for i in 0 1 2 3; do
		freeport
		case ${BACKEND:-} in
		memcached)
			memcached -l 127.0.0.1 -p "$free" -U 0 -u nobody -m 2048 -I 2m -t 1 >/dev/null 2>&1 &
			servers+=($!) own[i]="--backend memcached://127.0.0.1:$free"
			;;
		valkey)
			"$(type -P valkey-server redis-server | head -1)" --bind 127.0.0.1 --port "$free" --save '' --maxmemory 2g \
				--maxmemory-policy allkeys-lru >/dev/null 2>&1 &
			servers+=($!) own[i]="--backend valkey://127.0.0.1:$free"
			;;
		durable) own[i]="--data-dir $1/n$i" ;;
		pebble) own[i]="--backend pebble://$1/n$i/pebble?cache=${CACHE:-64}MiB --data-dir $1/n$i" ;;
		esac
	done
}

# join_controller FLAG...: adds a controller to that cluster, and waits until it is ready.
join_controller() {
	controller_ports
	start_controller "$@"
	await curl -fs "http://${our_admin[-1]}/readyz"
}

controller_ports() {
	freeport; ours+=("127.0.0.1:$free")
	freeport; our_gossip+=("127.0.0.1:$free")
	freeport; our_admin+=("127.0.0.1:$free")
}

start_controller() { # FLAG...; the first one that has ports and no process
	local i=${#our_pids[@]}
	freeport
	# shellcheck disable=SC2086 # several words
	"$ATTUNE" serve --name "n$i" --listen "${ours[i]}" --admin "${our_admin[i]}" --peer "127.0.0.1:$free" \
		--gossip "${our_gossip[i]}" --join "$(commas "${our_gossip[@]}")" --expect "${MEMBERS:-3}" --threads 1 --sync os ${own[i]:-} "$@" >"$logs/n$i.log" 2>&1 &
	servers+=($!) our_pids+=($!)
}

# Sets ATTUNE to the program to bench with, built from this tree unless given.
build() { # into $1
	[ -z "${ATTUNE:-}" ] || return 0
	ATTUNE=$1/attune
	(cd "$here/../../.." && CGO_ENABLED=0 go build -o "$ATTUNE" ./cmd/attune)
}

# row CELL...: a row of a table, which begins with these, of a report of attune bench as
# JSON on standard input: ops/s and CPU per op of both, and the ratios.
row() {
	python3 -c '
import json, sys
report = json.load(sys.stdin)
a, b = (t["total"] for t in report["targets"])
if a["misses"] + b["misses"] > 0.001 * (a["ops"] + b["ops"]):
    print("misses: %d of %d, and %d of %d" % (a["misses"], a["ops"], b["misses"], b["ops"]), file=sys.stderr)
ratio = {r["metric"]: r for r in report["ratios"]}
def median(metric):
    r = ratio[metric]
    return "%.2f (%.2f-%.2f)" % (r["median"], r["min"], r["max"])
print("| " + " | ".join(sys.argv[1:]) + " | %d / %d | %.2f / %.2f | **%s** | %s |" % (
    a["ops_per_second"], b["ops_per_second"], a["server_cpu"]["us_per_op"], b["server_cpu"]["us_per_op"],
    median("ops_per_server_cpu_second"), median("ops_per_second")))
' "$@"
}
