"""Prints what is left of an item after python-memcached has reconnected to one controller.

usage: reconnect.py HOST:PORT...
"""
import sys

import memcache

client = memcache.Client(sys.argv[1:], flush_on_reconnect=1, dead_retry=0, socket_timeout=20)
assert client.set((0, "token"), "kept")
client.servers[1].mark_dead("restarted")
client.get((1, "other"))
print(client.get((0, "token")), end="")
