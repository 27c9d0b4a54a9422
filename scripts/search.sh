#!/usr/bin/env bash
# Runs fresh seeds of the simulation of whole clusters for some minutes: see docs/design/simulation.md.
# usage: search.sh PROGRAM PROGRAM-WITH-RACE-DETECTOR MINUTES
set -euo pipefail
plain=$1 race=$2 end=$(($3 * 60))
kept=$(dirname "$plain")/search
mkdir -p "$kept"
cores=${GOMAXPROCS:-$(getconf _NPROCESSORS_ONLN)}
first=$(od -An -N4 -tu4 /dev/urandom | tr -d ' ')
next=$first failed=0

# batch runs some seeds for each core, and keeps the output if one fails.
batch() {
	local program=$1 test=$2 seeds=$(($3 * cores)) log=$kept/$next.log
	((SECONDS < end)) || return 0
	if ATTUNE_SIM_FIRST=$next ATTUNE_SIM_SEEDS=$seeds "$program" -test.run "^$test\$" >"$log" 2>&1; then
		rm "$log"
	else
		echo "$log:"
		grep -aE '_test\.go:[0-9]+: |panic: |DATA RACE|to repeat it: ' "$log" | grep -avE ': (exit status|reached:|digest|\{)| runs: ' |
			sed 's/^ */    /' | cut -c 1-200
		grep -aq 'make replay ' "$log" # otherwise the program itself has failed, which ends the search
		failed=$((failed + $(grep -ac 'make replay ' "$log")))
	fi
	next=$((next + seeds))
}

while ((SECONDS < end)); do
	for _ in 1 2 3 4 5 6; do
		batch "$plain" TestSimSeeds 8
	done
	batch "$plain" TestSimSeedsWithClientHashing 8
	batch "$race" TestSimSeeds 1
done
echo "$((next - first)) seeds from $first in $SECONDS s: $failed failed"
((failed == 0))
