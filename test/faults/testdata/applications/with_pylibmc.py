import pylibmc
from commands import found, listed, serve, servers, timeout

client = pylibmc.Client(servers, behaviors={"ketama": True, "remove_failed": 1, "failure_limit": 1, "retry_timeout": 1, "dead_timeout": 2})
client.behaviors = {"_poll_timeout": timeout * 1000}

serve(
    get=lambda key: found(client.get(key)),
    multi=lambda keys: listed(client.get_multi(keys.split(","))),
    set=lambda key, value: "ok" if client.set(key, value.encode()) else "failed",
    delete=lambda key: "ok" if client.delete(key) else "miss",
    incr=lambda key: found(client.incr(key)),
)
