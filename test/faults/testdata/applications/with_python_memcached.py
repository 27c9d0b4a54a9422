import memcache
from commands import found, serve, servers, timeout

client = memcache.Client(servers, dead_retry=2, socket_timeout=timeout)


def increment(key):
    number = client.incr(key)
    return "failed" if number is None else f"ok {number}"


# get_multi is left out: after an error reply, it waits for socket_timeout.
serve(
    get=lambda key: found(client.get(key)),
    set=lambda key, value: "ok" if client.set(key, value.encode()) else "failed",
    delete=lambda key: "ok" if client.delete(key) else "failed",
    incr=increment,
)
