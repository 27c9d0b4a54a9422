"""Prints how many controllers serve pymemcache's HashClient after its login.

usage: login.py HOST:PORT...
"""
import sys

from pymemcache import HashClient, MemcacheError

client = HashClient(sys.argv[1:])
assert client.set("login", "user password", noreply=False)
served = 0
for connection in client.clients.values():
    try:
        connection.get("key")
        served += 1
    except MemcacheError:
        pass
print(served, end="")
