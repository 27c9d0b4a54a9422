#!/usr/bin/env bash
# Runs seeds of the simulation of whole clusters on a runtime that repeats them exactly: see docs/simulation.md.
# usage: replay.sh FIRST COUNT TEST
set -euo pipefail
cd "$(dirname "$0")/.."
first=$1 count=$2 test=$3

go run ./internal/tests/sim/overlay bin/overlay
go test -c -overlay bin/overlay/overlay.json -o bin/replay ./internal/tests/sim

export ATTUNE_SIM_REPLAY=1 ATTUNE_SIM_LOG=1 ATTUNE_SIM_SEEDS=1 GOMAXPROCS=1 GOGC=off
for ((seed = first; seed < first + count; seed++)); do
	if ! ATTUNE_SIM_FIRST=$seed bin/replay -test.v -test.run "$test" >bin/replay.log 2>&1; then
		echo "seed $seed fails: see bin/replay.log"
		exit 1
	fi
	echo "seed $seed passes:$(grep -o ' digest .*' bin/replay.log | tr -d '\n'); see bin/replay.log"
done
