import os
import sys
import time

servers = sys.argv[1:]


def rounds(set, get):
    """Sets 30 keys, and when told prints how many cannot be read, again and again."""
    keys = [f"{os.path.basename(sys.argv[0])}-{i}" for i in range(30)]
    for key in keys:
        set(key, key)
    print("ready", flush=True)
    sys.stdin.readline()
    for _ in range(40):
        failed = 0
        for key in keys:
            try:
                failed += get(key) != key
            except Exception:
                failed += 1
        print(failed, flush=True)
        time.sleep(0.05)
