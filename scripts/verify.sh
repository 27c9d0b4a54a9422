#!/usr/bin/env bash
# Runs bin/attune verify, with the arguments of this script, at every level over every backend. It prints a line
# for each run, and the whole output of one that fails.
set -uo pipefail
cd "$(dirname "$0")/.."

failed=0
verify() {
	local out
	if out=$(bin/attune verify "$@" 2>&1); then
		tail -n 1 <<<"$out"
	else
		failed=1
		printf '%s\nFAILED: attune verify %s\n' "$out" "$*"
	fi
}

levels=(linearizable sequential causal eventual)
stores=(embedded memcached valkey pebble)
shapes=(
	"--local 3"
	"--local 3 --durable --tls"
	"--local 5 --shards 16 --replicas 3"
	"--local 5 --shards 8 --replicas 2 --durable --tls"
)

verify --self-test
for l in "${!levels[@]}"; do
	for s in "${!stores[@]}"; do
		# The shapes rotate, so that each level and each backend meets each of them.
		read -ra shape <<<"${shapes[(l + s) % ${#shapes[@]}]}"
		echo "${stores[s]} ${shape[*]}"
		verify "$@" --level "${levels[l]}" --store "${stores[s]}" "${shape[@]}"
	done
done
exit $failed
