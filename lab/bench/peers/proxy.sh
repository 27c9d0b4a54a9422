#!/usr/bin/env bash
# What attune proxy costs: see docs/reference/benchmarks.md. It prints two tables.
#
#   1. The CPU of the proxy alone, beside haproxy and memcached's proxy, all in front of one controller.
#   2. The CPU that PROXIES idle proxies cost one controller, without and with TLS. A proxy that is busy costs no more than
#      its clients would.
#
# MEMCACHED_PROXY names a memcached that was built with --enable-proxy; without it those rows are left out.
set -euo pipefail
ROUNDS=${ROUNDS:-3} SECS=${SECS:-2} PROXIES=${PROXIES:-200}
# shellcheck source=common.sh
. "$(dirname "$0")/common.sh"
needs haproxy curl python3
directory "${TMPDIR:-/tmp}"
logs=$dir
build "$dir"

declare -A addresses pids
# serve NAME COMMAND...: starts a server that listens at the port free. Sets addresses[NAME] and pids[NAME].
serve() {
	local name=$1 port=$free
	shift
	"$@" >"$logs/$name.log" 2>&1 &
	servers+=($!) pids[$name]=$! addresses[$name]=127.0.0.1:$port
	await "$ATTUNE" cli -s "127.0.0.1:$port" set started yes
}

"$ATTUNE" certs --dir "$dir/certs" n1=127.0.0.1 >/dev/null
freeport
secure=tls:127.0.0.1:$free
freeport
serve controller "$ATTUNE" serve --listen "127.0.0.1:$free,$secure" --admin off --threads 1 \
	--tls-cert "$dir/certs/n1.crt" --tls-key "$dir/certs/n1.key"
controller=${addresses[controller]}

freeport
serve attune "$ATTUNE" proxy --listen "127.0.0.1:$free" --admin off "$controller"
freeport
cat >"$dir/haproxy.cfg" <<END
listen cache
    mode tcp
    timeout connect 1s
    timeout client 1h
    timeout server 1h
    bind 127.0.0.1:$free
    server n1 $controller
END
serve haproxy haproxy -db -f "$dir/haproxy.cfg"
peers=(haproxy)
if [ -n "${MEMCACHED_PROXY-}" ]; then
	cat >"$dir/routes.lua" <<END
function mcp_config_pools()
	return mcp.pool({mcp.backend("n1", "127.0.0.1", ${controller##*:})})
end
function mcp_config_routes(pool)
	local route = mcp.funcgen_new()
	local handle = route:new_handle(pool)
	route:ready({f = function(context)
		return function(request) return context:enqueue_and_wait(request, handle) end
	end})
	mcp.attach(mcp.CMD_ANY_STORAGE, route)
end
END
	chmod a+rx "$dir"
	freeport
	serve memcached "$MEMCACHED_PROXY" -l 127.0.0.1 -p "$free" -U 0 -u nobody -t 1 -o "proxy_config=$dir/routes.lua"
	peers+=(memcached)
fi

# compare PEER LOAD FLAG...
compare() {
	local peer=$1 load=$2
	shift 2
	loads "$ATTUNE" bench --server "${addresses[attune]}" --pid "${pids[attune]}" --vs "${addresses[$peer]}" --vs-pid "${pids[$peer]}" \
		--ratio 1:0 --keys 1000 --threads 1 --rounds "$ROUNDS" --duration "${SECS}s" --warmup 200ms --output json "$@" >"$dir/report"
	row "$peer" "$load" <"$dir/report"
}

echo "| peer | gets | ops/s, attune / peer | CPU µs/op, attune / peer | ops per CPU second, ratio | ops/s, ratio |"
for peer in "${peers[@]}"; do
	compare "$peer" "5,000 a second" --rate 5000
	compare "$peer" "pipelines of 16" --pipeline 16
done
loads "$ATTUNE" bench --server "${addresses[attune]}" --conns 400 --keys 1000 --duration "${SECS}s" --warmup 200ms >/dev/null
echo "peak memory of the proxy with 400 connections: $(awk '/VmHWM/ { printf "%.0f MiB", $2 / 1024 }' "/proc/${pids[attune]}/status")"

# cpu PID: prints the nanoseconds for which its threads have run.
cpu() { cat "/proc/$1"/task/*/schedstat | awk '{ sum += $1 } END { printf "%.0f\n", sum }'; }

# followed_by ADDRESS FLAG...: prints the controller's CPU while one process has PROXIES ports, each with a standing connection.
followed_by() {
	local listen=() before
	for i in $(seq "$PROXIES"); do listen+=("unix:$dir/$i"); done
	"$ATTUNE" proxy --listen "$(commas "${listen[@]}")" --admin off "$@" >"$logs/many.log" 2>&1 &
	servers+=($!)
	sleep 2
	before=$(cpu "${pids[controller]}")
	sleep $((2 * SECS))
	echo "| $PROXIES proxies at $1 | $((($(cpu "${pids[controller]}") - before) / (2 * SECS) / 10000)) µs of each 100 ms |"
	kill $!
	wait $!
}
followed_by "$controller"
followed_by "$secure" --tls-ca "$dir/certs/ca.crt"
