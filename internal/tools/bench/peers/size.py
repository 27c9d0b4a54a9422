#!/usr/bin/env python3
"""Fills and empties caches of a real size, one system after the other, on loopback.

Prints the time of each phase, and the longest wait of a light client. That client sends a get and a set in turns, each
0.2 ms after the last reply. The load is one connection with pipelines of 100 sets. Keys have 10 bytes and values 100,
and the memory limit is 200 bytes for each item. Three controllers with 20 million items need 16 GiB.

  fill       sets all items
  turn over  sets half as many new keys, which evict
  lower      lowers the limit by a quarter, and waits until a fifth of the items is gone; memcached drops none
  flush      flushes all items; the light client goes on for five seconds
"""

import argparse
import contextlib
import multiprocessing
import re
import signal
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from multiprocessing.connection import Connection
from pathlib import Path

VALUE = b"v" * 100
ITEM_BYTES = 200
PIPELINE = 100
PATIENCE = 600  # seconds, for one reply or one condition
LEVELS = ["eventual", "causal", "sequential", "linearizable"]


def until(condition: Callable[[], object]) -> None:
    end = time.monotonic() + PATIENCE
    while time.monotonic() < end:
        with contextlib.suppress(OSError):
            if condition():
                return
        time.sleep(0.05)
    sys.exit(f"size.py: a phase has not ended within {PATIENCE} s")


def free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as stack:
        listeners = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [listener.getsockname()[1] for listener in listeners]


class Memcached:
    """One memcached. The other systems override what differs."""

    ping, pong, stored = b"mn\r\n", b"MN\r\n", b"STORED\r\n"
    flush = b"flush_all\r\n"
    members = 1

    def __init__(self, mib: int, directory: Path) -> None:
        self.mib, self.directory = mib, directory
        self.ports = free_ports(4 * self.members)  # those for clients come first
        self.processes: dict[int, subprocess.Popen[bytes]] = {}

    def command(self, member: int) -> list[str]:
        return f"memcached -l 127.0.0.1 -p {self.ports[member]} -U 0 -u nobody -t 2 -m {self.mib}".split()

    def start(self, member: int) -> None:
        with open(self.directory / f"{member}.log", "a") as log:
            self.processes[member] = subprocess.Popen(self.command(member), stdout=log, stderr=log)

    def kill(self, member: int) -> None:
        self.processes[member].kill()
        self.processes[member].wait()

    def connect(self, member: int = 0) -> socket.socket:
        return socket.create_connection(("127.0.0.1", self.ports[member]), PATIENCE)

    def exchange(self, conn: socket.socket, commands: bytes) -> bytearray:
        conn.sendall(commands + self.ping)
        replies = bytearray()
        while not replies.endswith(self.pong):
            received = conn.recv(1 << 16)
            if not received:
                raise ConnectionError("the server has closed the connection")
            replies += received
        return replies

    def ask(self, commands: bytes, member: int = 0) -> bytearray:
        with self.connect(member) as conn:
            return self.exchange(conn, commands)

    def set(self, key: bytes, value: bytes) -> bytes:
        return b"set %s 0 0 %d\r\n%s\r\n" % (key, len(value), value)

    def ready(self, member: int) -> bool:
        return bool(self.ask(b"", member))

    def items(self) -> int:
        return int(re.findall(rb"curr_items (\d+)", self.ask(b"stats\r\n"))[0])

    def lower(self) -> None:
        self.ask(b"cache_memlimit %d\r\n" % (self.mib * 3 // 4))

    def load(self, first: int, count: int) -> None:
        batch = b"".join(self.set(b"########%02d" % i, VALUE) for i in range(PIPELINE))
        with self.connect() as conn:
            for number in range(first // PIPELINE, (first + count) // PIPELINE):
                replies = self.exchange(conn, batch.replace(b"########", b"%08d" % number))
                if replies.count(self.stored) != PIPELINE:
                    sys.exit(f"size.py: a set has failed: {replies.replace(self.stored, b'')[:200].decode()}")


class Redis(Memcached):
    """A primary and a replica."""

    ping, pong, stored = b"ping\r\n", b"+PONG\r\n", b"+OK\r\n"
    flush = b"flushall async\r\n"
    members = 2

    def command(self, member: int) -> list[str]:
        words = f"redis-server --bind 127.0.0.1 --port {self.ports[member]} --maxmemory {self.mib}mb"
        words += " --maxmemory-policy allkeys-lru --repl-diskless-sync-delay 0"
        if member > 0:
            words += f" --replicaof 127.0.0.1 {self.ports[0]}"
        return [*words.split(), "--save", "", "--dir", tempfile.mkdtemp(dir=self.directory)]

    def set(self, key: bytes, value: bytes) -> bytes:
        return b"*3\r\n$3\r\nset\r\n$%d\r\n%s\r\n$%d\r\n%s\r\n" % (len(key), key, len(value), value)

    def ready(self, member: int) -> bool:
        with self.connect(member) as conn:  # a replica refuses ping while it loads
            conn.sendall(b"info replication\r\n")
            return bool(re.search(b"role:master|master_link_status:up", conn.recv(1 << 16)))

    def items(self) -> int:
        return int(self.ask(b"dbsize\r\n").split()[0][1:])

    def lower(self) -> None:
        goal = self.items() * 0.8
        self.ask(b"config set maxmemory %dmb\r\n" % (self.mib * 3 // 4))
        until(lambda: self.items() <= goal)


class Attune(Memcached):
    """One controller, or three at a level."""

    def __init__(self, mib: int, directory: Path, program: str, level: str) -> None:
        self.program, self.level, self.members = program, level, 3 if level in LEVELS else 1
        super().__init__(mib, directory)
        self.config = directory / "config.ini"
        self.config.write_text(f"memory-limit = {mib}MiB\n")

    def addresses(self, member: int) -> list[str]:
        return [f"127.0.0.1:{port}" for port in self.ports[member :: self.members]]

    def command(self, member: int) -> list[str]:
        listen, admin, gossip, peer = self.addresses(member)
        words = f"serve --name n{member} --listen {listen} --admin {admin}"
        if self.members > 1:
            seeds = ",".join(self.addresses(other)[2] for other in range(self.members))
            words += f" --gossip {gossip} --peer {peer} --join {seeds} --expect 3 --consistency {self.level}"
        return [self.program, *words.split(), "--config", str(self.config)]

    def ready(self, member: int) -> bool:
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with direct.open(f"http://{self.addresses(member)[1]}/readyz", timeout=PATIENCE):
            return True

    def lower(self) -> None:
        goal = self.items() * 0.8
        self.config.write_text(f"memory-limit = {self.mib * 3 // 4}MiB\n")
        for process in self.processes.values():
            process.send_signal(signal.SIGHUP)
        until(lambda: self.items() <= goal)


def light_client(system: Memcached, parent: Connection) -> None:
    longest, errors = 0.0, 0
    with system.connect() as conn:
        parent.send("connected")
        while not parent.poll():
            for command in system.set(b"light", VALUE), b"get light\r\n":
                began = time.monotonic()
                reply = system.exchange(conn, command)
                longest = max(longest, time.monotonic() - began)
                errors += reply.startswith((b"-", b"SERVER_ERROR"))
                time.sleep(0.0002)
    parent.send(f"{longest * 1000:,.0f} ms" + (f", {errors} errors" if errors else ""))


@contextlib.contextmanager
def phase(system: Memcached, afterwards: float = 1) -> Iterator[None]:
    """Prints the cell of a phase. The light client goes on for some seconds afterwards."""
    ours, theirs = multiprocessing.Pipe()
    multiprocessing.get_context("fork").Process(target=light_client, args=(system, theirs), daemon=True).start()
    theirs.close()
    ours.recv()
    began = time.monotonic()
    yield
    took = time.monotonic() - began
    time.sleep(afterwards)
    ours.send("stop")
    print(f" {took:.1f} s, {ours.recv()}", end="", flush=True)


def fill(system: Memcached, items: int) -> None:
    with phase(system):
        system.load(0, items)


def turn_over(system: Memcached, items: int) -> None:
    with phase(system):
        system.load(items, items // 2)


def lower(system: Memcached, _items: int) -> None:
    with phase(system, 3):
        system.lower()


def flush(system: Memcached, _items: int) -> None:
    with phase(system, 5):
        system.ask(system.flush)


def run(system: Memcached, items: int) -> None:
    try:
        for member in range(system.members):
            system.start(member)
        until(lambda: all(map(system.ready, range(system.members))))
        for step in fill, turn_over, lower, flush:
            step(system, items)
            print(" |", end="", flush=True)
    finally:
        print()
        for member in system.processes:
            system.kill(member)


def main() -> None:
    peers = {"memcached": Memcached, "redis": Redis}
    systems = [*peers, "alone", *LEVELS]
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--attune", default="bin/attune", help="the program to measure")
    parser.add_argument("--items", type=int, nargs="+", default=[2_000_000, 20_000_000])
    parser.add_argument("--systems", nargs="+", choices=systems, default=systems)
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # so that the servers are stopped
    print("| items | system | fill | turn over | lower | flush |\n" + "|---" * 6 + "|")
    for items in options.items:
        for name in options.systems:
            print(f"| {items:,} | {name} |", end="", flush=True)
            with tempfile.TemporaryDirectory(prefix="attune-size.") as directory:
                common = items * ITEM_BYTES >> 20, Path(directory)
                run(peers[name](*common) if name in peers else Attune(*common, options.attune, name), items)


if __name__ == "__main__":
    main()
