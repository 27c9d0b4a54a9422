# shellcheck shell=bash
# Starts MEMBERS proxies over as many memcacheds, for scripts that have sourced common.sh.

store_size=1024 # MiB of each memcached

start_memcached() { # PORT
	memcached -l 127.0.0.1 -p "$1" -U 0 -u nobody -m "$store_size" -t 1 >/dev/null 2>&1 &
	servers+=($!) store_pids+=($!)
	await listens "127.0.0.1:$1"
}

memcacheds() { # sets stores and store_pids
	local i
	stores=() store_pids=()
	for i in $(seq "$MEMBERS"); do
		freeport
		start_memcached "$free"
		stores+=("127.0.0.1:$free")
	done
}

listens() { (exec 3<>"/dev/tcp/${1%:*}/${1#*:}"); }

twemproxies() { # sets theirs and their_pids
	local i
	memcacheds
	theirs=() their_pids=("${store_pids[@]}")
	for i in $(seq "$MEMBERS"); do
		freeport
		printf 'bench:\n  listen: 127.0.0.1:%s\n  hash: fnv1a_64\n  distribution: ketama\n  servers:\n' "$free" >"$dir/t$i.yml"
		printf '   - %s:1\n' "${stores[@]}" >>"$dir/t$i.yml"
		theirs+=("127.0.0.1:$free")
		freeport
		nutcracker -c "$dir/t$i.yml" -s "$free" -a 127.0.0.1 -o "$dir/t$i.log" >/dev/null 2>&1 &
		servers+=($!) their_pids+=($!)
	done
	for i in "${theirs[@]}"; do await listens "$i"; done
}

attune() { # level hot-cache; sets ours and our_pids
	local i
	memcacheds
	for i in "${!stores[@]}"; do own[i]="--backend memcached://${stores[i]}"; done
	controllers --consistency "$1" --hot-cache "$2"
	our_pids+=("${store_pids[@]}")
}
