import os
import ssl

from commands import found, listed, serve, servers, timeout
from pymemcache.client.hash import HashClient

context = ssl.create_default_context(cafile=os.environ["TEST_CA"]) if "TEST_CA" in os.environ else None
# With TLS it awaits each reply, and so meets a reset only while it reads.
client = HashClient(
    servers, retry_attempts=0, dead_timeout=5, timeout=timeout, connect_timeout=timeout,
    tls_context=context, default_noreply=context is None)


def confirm(write, key, *arguments):
    """Sends a write with noreply, which a later reply on the same connection confirms."""
    write(key, *arguments)
    server = client.hasher.get_node(key)
    client.get(key)
    return "ok" if client.hasher.get_node(key) == server else "unconfirmed"


serve(
    get=lambda key: found(client.get(key)),
    multi=lambda keys: listed(client.get_multi(keys.split(","))),
    set=lambda key, value: confirm(client.set, key, value),
    delete=lambda key: confirm(client.delete, key),
    incr=lambda key: found(client.incr(key, 1)),
)
