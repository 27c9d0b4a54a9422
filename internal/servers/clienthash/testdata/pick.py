# Prints the servers that pymemcache picks. See pickedBy in clients_test.go.
import functools
import sys

from pymemcache.client.hash import HashClient
from pymemcache.client.murmur3 import murmur3_32

score = functools.lru_cache(maxsize=None)(murmur3_32)  # the lists share their servers
keys = sys.stdin.buffer.readline().decode().split()
for line in sys.stdin.buffer:
    client = HashClient(line.decode().strip().split(","), allow_unicode_keys=True)
    client.hasher.hash_function = score
    print(*(client.hasher.nodes.index(client.hasher.get_node(key)) for key in keys))
