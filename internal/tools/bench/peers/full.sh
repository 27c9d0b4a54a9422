#!/usr/bin/env bash
# Plays a look-aside load (gets of zipf keys, and a set after each miss) over full memcacheds on loopback, and
# prints the miss ratio and the gets and sets per CPU second of all server processes. Then it times the backfill
# of a restarted memcached. The systems run one after the other, so the machine must be idle.
#
#   full.sh
#   PARTS="full room" VALUES=4000 SYSTEMS="twemproxy cold" full.sh
#   PARTS=refill LEVEL=eventual full.sh
#
# Each system caches SIZE MiB, and the keys would take four times as much:
#
#   memcached   one server
#   twemproxy   three proxies over three servers with a third of SIZE each, as they do not replicate
#   hot, cold   three controllers over a server each, with hot-cache HOT and 0
#
# The part room repeats each row of full over servers that evict nothing. It gets new keys as often as that row has
# missed, so both have the same mix of gets and sets.
#
# A cache begins with the items that LRU would keep. "Turnover" is the measured sets divided by the items that fit.
# Well below 1, the miss ratio still depends on that beginning: raise GETS, or lower SIZE.
set -euo pipefail

PARTS=${PARTS:-full room refill} # room implies full
SYSTEMS=${SYSTEMS:-memcached twemproxy hot cold}
VALUES=${VALUES:-100 4000 100000} # bytes
LEVEL=${LEVEL:-linearizable}
SIZE=${SIZE:-512}       # MiB
HOT=${HOT:-64MiB}
CLIENTS=${CLIENTS:-6}   # each has one connection, and pipelines gets until a key repeats, 100 at most
ROUNDS=${ROUNDS:-3}     # after one that is not measured
GETS=${GETS:-}          # of a round; by default twice the items that fit, and a million at most
ITEMS=${ITEMS:-1000000} # of 100 bytes, for refill
LIMIT=${LIMIT:-3600}
MEMBERS=3
# shellcheck source-path=SCRIPTDIR
source "$(dirname "$0")/common.sh" "$@"
source "$here/proxies.sh"
needs memcached curl python3
[[ $SYSTEMS != *twemproxy* ]] || needs nutcracker

overhead=80 # about the bytes that memcached needs for an item besides its value
ample=16384 # MiB that no load fills; they are allocated only on use

start() { # SYSTEM MIB; sets targets and target_pids
	local hot=0
	store_size=$2
	case $1 in
	memcached)
		MEMBERS=1 memcacheds
		targets=("${stores[@]}") target_pids=("${store_pids[@]}")
		;;
	twemproxy)
		store_size=$((($2 + 1) / 3))
		twemproxies
		targets=("${theirs[@]}") target_pids=("${their_pids[@]}")
		;;
	hot | cold)
		[ "$1" = cold ] || hot=$HOT
		attune "$LEVEL" "$hot"
		targets=("${ours[@]}") target_pids=("${our_pids[@]}")
		;;
	*) echo "full.sh: SYSTEMS has $1: want memcached, twemproxy, hot or cold" >&2; exit 2 ;;
	esac
}

statistic() { # ADDRESS NAME
	{
		printf 'stats\r\nquit\r\n' >&3
		awk -v name="$2" '$2 == name { printf "%.0f\n", $3 }' <&3
	} 3<>"/dev/tcp/${1%:*}/${1#*:}"
}

cpu() { # prints the nanoseconds that the system has used
	local pid
	for pid in "${target_pids[@]}"; do cat /proc/"$pid"/task/*/schedstat; done | awk '{ sum += $1 } END { printf "%.0f\n", sum }'
}

fill_trace() { # KEYS ITEMS VALUE
	loads python3 "$here/full.py" fill "$@" >"$dir/fill.csv"
}

play() { loads "$ATTUNE" bench misses --server "${targets[0]}" --trace "$dir/$1.csv" >/dev/null; }

round() { # full|room NUMBER; prints gets, misses, rejected sets and CPU time
	local i before load status=0
	before=$(cpu)
	for i in $(seq "$CLIENTS"); do
		load=(--keys "$keys" --value-size "$value" --ops "$gets" --seed $(($2 * CLIENTS + i)))
		[ "$1" = full ] || load=(--trace "$dir/room.$2.$i.csv")
		"$ATTUNE" bench misses --server "${targets[i % ${#targets[@]}]}" "${load[@]}" >"$dir/client.$i" &
		loader+=" $!"
	done
	for i in $loader; do wait "$i" || status=$?; done
	loader=
	awk -v cpu=$(($(cpu) - before)) 'FNR == 2 { gets += $2; misses += $2 * $3; rejected += $5 }
		END { printf "%.0f %.0f %.0f %.0f\n", gets, misses, rejected, cpu }' "$dir"/client.*
	return $status
}

measure() { # SYSTEM full|room; prints a row
	local r
	play fill || return
	[ "$2" = full ] || play reserve || return
	round "$2" 0 >/dev/null || return
	for r in $(seq "$ROUNDS"); do round "$2" "$r" || return; done >"$dir/rounds"
	python3 "$here/full.py" row "$capacity" "$value" "$1" "$2" \
		"$(($(statistic "${stores[0]}" bytes) >> 20))" "$(statistic "${stores[0]}" evictions)" <"$dir/rounds"
}

room_traces() { # with the miss ratio of the last row
	local r i traces=()
	for r in $(seq 0 "$ROUNDS"); do
		for i in $(seq "$CLIENTS"); do traces+=("$dir/room.$r.$i.csv"); done
	done
	loads python3 "$here/full.py" room "$dir/fill.csv" "$value" "$gets" \
		"$(awk '{ gets += $1; misses += $2 } END { print misses / gets }' "$dir/rounds")" "${traces[@]}" >"$dir/reserve.csv"
}

compare() { # SYSTEM; a load that fails does not end the run
	local state size=$SIZE
	for state in full room; do
		if [ $state = room ]; then
			[[ $PARTS == *room* ]] || break
			room_traces
			size=$ample
		fi
		start "$1" "$size"
		measure "$1" $state || { echo "| $value | $1 | $state | failed |"; failed=1; stop; break; }
		stop
	done
}

table() {
	echo "| value | system | servers | MiB in the first | its evictions | miss ratio | ops per CPU second | turnover | rejected sets |"
	echo "|---|---|---|---|---|---|---|---|---|"
	for value in $VALUES; do
		capacity=$(((SIZE << 20) / (value + overhead)))
		keys=$((4 * capacity))
		gets=$((${GETS:-$((capacity < 500000 ? 2 * capacity : 1000000))} / CLIENTS))
		fill_trace "$keys" $((capacity * 11 / 10)) "$value"
		for system in $SYSTEMS; do compare "$system"; done
	done
	echo
}

filled() { [ "$(statistic "$1" curr_items)" -ge "$ITEMS" ]; }

refill() {
	local store began
	fill_trace "$ITEMS" "$ITEMS" 100
	start cold $ample
	play fill
	for store in "${stores[@]}"; do await filled "$store"; done
	kill "${store_pids[0]}"
	wait "${store_pids[0]}" || true
	unset 'servers[0]' # the same process
	start_memcached "${stores[0]#*:}"
	began=$(date +%s%3N)
	PATIENCE=${PATIENCE:-300} await filled "${stores[0]}"
	echo "A restarted memcached had its $ITEMS items again after $(($(date +%s%3N) - began)) ms, without clients."
	stop
}

directory "${TMPDIR:-/tmp}"
logs=$dir failed=0
build "$dir"
echo "$(nproc) cores, $(memcached -V), $SIZE MiB, $LEVEL, hot-cache $HOT, $CLIENTS clients, $ROUNDS rounds"
echo
[[ ! $PARTS =~ full|room ]] || table
[[ $PARTS != *refill* ]] || refill
exit $failed
