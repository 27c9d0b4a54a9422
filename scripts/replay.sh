#!/usr/bin/env bash
# Repeats a run of the simulation of whole clusters, with all logs: see docs/design/simulation.md.
# usage: replay.sh PROGRAM TEST SEED
set -euo pipefail
program=$1 test=$2 seed=$3
log=$(dirname "$program")/replay.log

# shellcheck disable=SC2016
pattern="^$(sed 's/[][().+*?|^$]/\\&/g; s,/,$/^,g' <<<"$test")\$"
outcome=passes
ATTUNE_SIM_LOG=1 ATTUNE_SIM_FIRST=$seed ATTUNE_SIM_SEEDS=1 "$program" -test.v -test.run "$pattern" >"$log" 2>&1 || outcome=fails
if grep -q 'no tests to run' "$log"; then
	outcome="does not exist"
fi
echo "$test with seed $seed $outcome;$(grep -aoE ' digest [0-9a-f]{16}' "$log" | tr '\n' ';') see $log"
[ "$outcome" = passes ]
