"""Makes archives of what a release of attune leaves behind, and expected.json with what is to be
found in them. All of them take some minutes."""
import argparse, base64, hashlib, json, os, shutil, signal, socket, subprocess, sys, tarfile, tempfile, time, urllib.error, urllib.request

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("binary", help="attune of that release")
parser.add_argument("out", help="a new folder beside this file, named after the release's commit")
parser.add_argument("names", nargs="*", help="the archives to make (default: all)")
parser.add_argument("--port", type=int, default=25000, help="the first of 12 free ports")
ARGS = parser.parse_args()
ATTUNE, OUT = os.path.abspath(ARGS.binary), os.path.abspath(ARGS.out)

FAR = 2145916800  # 2038-01-01. As in memcached, a time from 2^31 on is in the past.
PATIENCE = 120  # seconds

def text(n):  # compresses, and no two pieces are alike
    return b"".join(b"%08d of a value that is long enough to be stored apart\n" % i for i in range(n // 50 + 1))[:n]

class Conn:
    def __init__(self, port):
        self.s = socket.create_connection(("127.0.0.1", port), PATIENCE)
        self.f = self.s.makefile("rb")
    def ask(self, line, value=None):
        self.s.sendall(line + b"\r\n" + (value + b"\r\n" if value is not None else b""))
        return self.f.readline().rstrip(b"\r\n")
    def must(self, want, line, value=None):
        got = self.ask(line, value)
        if got != want:
            sys.exit("%r: %r, want %r" % (line[:80], got, want))

def fill(port):
    """Returns {key bytes: item}, by what the commands mean, not by what the server says then."""
    c, items = Conn(port), {}
    def put(verb, key, value, flags=0, exp=0):
        c.must(b"STORED", b"%s %s %d %d %d" % (verb, key, flags, exp, len(value)), value)
        items[key] = dict(value=value, flags=flags, ttl=exp != 0)
    def gone(key):
        items[key] = None
    for i in range(10):
        put(b"set", b"flushed:%02d" % i, b"before flush_all")
        gone(b"flushed:%02d" % i)
    c.must(b"OK", b"flush_all")
    time.sleep(1.1)
    for i in range(5):
        put(b"set", b"expired:%02d" % i, b"a second", 0, 1)
        gone(b"expired:%02d" % i)
    for i in range(60):
        put(b"set", b"plain:%02d" % i, b"the value of plain:%02d" % i)
    for i in range(32):
        put(b"set", b"flags:%02d" % i, b"%d" % i, 1 << i)
    put(b"set", b"flags:all", b"all", 0xffffffff)
    for i in range(20):
        put(b"set", b"ttl:%02d" % i, b"until 2038", i, FAR)
    for i in range(20):
        put(b"set", b"deleted:%02d" % i, b"was here", 0, FAR if i % 2 else 0)
        if i % 4 < 2:
            c.must(b"DELETED", b"delete deleted:%02d" % i)
        else:
            c.must(b"HD", b"md deleted:%02d" % i)
        gone(b"deleted:%02d" % i)
    for i in range(5):
        put(b"set", b"again:%02d" % i, b"first")
        c.must(b"DELETED", b"delete again:%02d" % i)
        put(b"add", b"again:%02d" % i, b"deleted, and there again")
    for i in range(10):
        key = b"counter:%02d" % i
        put(b"set", key, b"%d" % i)
        for _ in range(i):
            c.ask(b"incr %s 1000" % key)
        items[key]["value"] = b"%d" % (i + 1000 * i)
    put(b"set", b"counter:max", b"18446744073709551614", 3, FAR)
    c.must(b"18446744073709551615", b"incr counter:max 1")
    items[b"counter:max"]["value"] = b"18446744073709551615"
    c.must(b"HD", b"ma counter:made N0 J77")
    items[b"counter:made"] = dict(value=b"77", flags=0, ttl=False)
    put(b"set", b"large", text(300 << 10), 42)
    for i in range(10):
        put(b"set", b"binary:%02d" % i, bytes((j * (2 * i + 1) + i) % 256 for j in range(256 + i)))
    put(b"set", b"binary:protocol", b"\r\nEND\r\nVALUE plain:00 0 1\r\n")
    put(b"set", b"empty", b"")
    put(b"set", b"empty:flags", b"", 7, FAR)
    for i in range(10):
        put(b"set", (b"long:%02d:" % i).ljust(250, b"k"), b"its key has 250 bytes")
    put(b"set", "schl\u00fcssel:\u9375".encode(), "\u00fc".encode())
    for i, key in enumerate((b"with blanks and\r\nlines", b"\x00\x01\x02\xff", b"b" * 180)):
        c.must(b"HD", b"ms %s 6 b F%d" % (base64.b64encode(key), i), b"base64")
        items[key] = dict(value=b"base64", flags=i, ttl=False, base64=True)
    for i in range(3):
        put(b"set", b"overwritten", b"the %d. time" % i, i)
    put(b"set", b"joined", b"in the middle", 5)
    c.must(b"STORED", b"append joined 0 0 6", b", end.")
    c.must(b"STORED", b"prepend joined 0 0 7", b"Begin, ")
    items[b"joined"]["value"] = b"Begin, in the middle, end."
    put(b"set", b"touched", b"got a time to live")
    c.must(b"TOUCHED", b"touch touched %d" % FAR)
    items[b"touched"]["ttl"] = True
    put(b"set", b"untouched", b"lost its time to live", 0, FAR)
    c.must(b"TOUCHED", b"touch untouched 0")
    items[b"untouched"]["ttl"] = False
    put(b"set", b"cas", b"old")
    c.s.sendall(b"gets cas\r\n")
    unique = c.f.readline().split()[4]
    c.f.readline(), c.f.readline()
    c.must(b"STORED", b"cas cas 9 0 3 " + unique, b"new")
    items[b"cas"] = dict(value=b"new", flags=9, ttl=False)
    put(b"set", b"stale", b"invalidated", 1)
    c.must(b"HD", b"md stale I")
    items[b"stale"]["stale"] = True
    time.sleep(1.5)  # what was to expire has
    return items

def expected(items):
    out = []
    for key, item in items.items():
        try:
            e = {"key": key.decode("ascii")}
            if not key.decode().isprintable() or b" " in key:
                raise ValueError
        except ValueError:
            e = {"key64": base64.b64encode(key).decode()}
        if item and item.get("base64"):
            e = {"key64": base64.b64encode(key).decode(), "base64": True}
        e["exists"] = item is not None
        if item:
            v = item["value"]
            e["flags"], e["length"] = item["flags"], len(v)
            if len(v) > 1024:
                e["sha256"] = hashlib.sha256(v).hexdigest()
            elif v.isascii() and v.decode().isprintable():
                e["value"] = v.decode()
            else:
                e["value64"] = base64.b64encode(v).decode()
            e["ttl"] = item["ttl"]
            if item.get("stale"):
                e["stale"] = True
        out.append(e)
    return out

def store(c, items, key, value, flags=0, exp=0):
    c.must(b"STORED", b"set %s %d %d %d" % (key, flags, exp, len(value)), value)
    items[key] = dict(value=value, flags=flags, ttl=exp != 0)

def delete(c, items, key):
    c.must(b"DELETED", b"delete " + key)
    items[key] = None

def flush_prefix(c, items, prefix):
    """Flushes the keys 0 and 1 of a prefix, and stores 1 again."""
    c.must(b"OK", b"flush_prefix " + prefix)
    items[prefix + b"0"] = None
    store(c, items, prefix + b"1", b"stored after the flush")

PREFIXES = b"lock:", b"feed:", b"feed:hot:", b"img:", b"seq:", b"disk:", b"moved:", b"back:", b"{user7}:"

def fill_prefixes(c, items):
    """Runs before shards or keyspaces change."""
    for prefix in PREFIXES:
        for i in range(8):
            store(c, items, prefix + b"%d" % i, b"the value of %s%d" % (prefix, i), i, FAR if i % 2 else 0)
        delete(c, items, prefix + b"7")
        for i in range(2):
            store(c, items, prefix + b"early:%d" % i, b"flushed by prefix")
            store(c, items, prefix + b"late:%d" % i, b"flushed by prefix")
        flush_prefix(c, items, prefix + b"early:")

def overwrite(c, items):
    """Runs after they have changed, so that a former shard that comes back is noticed."""
    for prefix in b"lock:", b"moved:", b"back:", b"{user7}:":
        store(c, items, prefix + b"0", b"overwritten after the change", 9)
        delete(c, items, prefix + b"1")

def churn(c):
    """Writes more than a log holds before a state is written."""
    for i in range(150):
        c.must(b"STORED", b"set churn 0 0 1000000", b"%03d" % i + b"x" * 999997)
    time.sleep(2)

class Cluster:
    def __init__(self, dir, flags, n):
        address = ["127.0.0.1:%d" % (ARGS.port + i) for i in range(4 * n)]
        self.admins, self.processes = address[1::4], []
        for i in range(n):
            name, (listen, admin, peer, gossip) = "n%d" % (i + 1), address[4 * i : 4 * i + 4]
            args = ["--name", name, "--listen", listen, "--admin", admin, "--peer", peer, "--gossip", gossip, "--op-timeout", "%ds" % PATIENCE]
            if n > 1:
                args += ["--expect", str(n), "--join", ",".join(address[3::4])]
            args += [f.replace("{dir}", dir).replace("{name}", name) for f in flags]
            with open("%s-%s.log" % (dir, name), "w") as log:
                self.processes.append(subprocess.Popen([ATTUNE, "serve"] + args, stdout=log, stderr=log))

    def wait(self):
        """Returns when all controllers have their data."""
        until = time.monotonic() + PATIENCE
        for admin in self.admins:
            while subprocess.run([ATTUNE, "ready", "--filled", "--admin", admin], capture_output=True).returncode != 0:
                if time.monotonic() > until:
                    sys.exit("%s is not ready; the logs are in %s" % (admin, WORK))
                time.sleep(.1)

    def run(self, *args):
        subprocess.run([ATTUNE, *args, "--admin", self.admins[0]], check=True, stdout=subprocess.DEVNULL)
        self.wait()
        time.sleep(2)  # for the change to reach all controllers

    def keyspaces(self):
        """Returns the table of keyspaces, or None for a cluster with one shard."""
        try:
            table = json.load(urllib.request.urlopen("http://%s/keyspaces" % self.admins[0]))
        except urllib.error.HTTPError:
            return None
        columns = "prefix", "level", "backend", "shards", "replicas", "memory"
        options = {}
        for prefix, *words in (k.split() for k in table["setting"].split(", ") if k):
            options[prefix.strip('"')] = [w for w in words if w.split("=")[0] not in columns]
        return [dict({c: k.get(c, "") for c in columns}, options=options.get(k["prefix"], [])) for k in table["all"]]

    def stop(self, sig):
        for p in self.processes:
            p.send_signal(sig)
        for p in self.processes:
            p.wait()

def without_owner(member):
    member.uid, member.gid, member.uname, member.gname = 0, 0, "", ""
    return member

def make(name, flags, sig, n=1, big=False, steps=(), restore=None, during=None):
    """steps are commands that change the cluster. With restore, the flags of the controller that it is
    restored to, the archive is a snapshot. during is a command in whose middle the cluster is stopped."""
    if ARGS.names and name not in ARGS.names:
        return
    dir = os.path.join(WORK, name)
    os.makedirs(dir)
    cluster = Cluster(dir, flags, n)
    try:
        cluster.wait()
        items = fill(ARGS.port)
        fill_prefixes(Conn(ARGS.port), items)
        for step in steps:
            cluster.run(*step.split())
        c = Conn(ARGS.port)
        overwrite(c, items)
        if big:
            churn(c)
        store(c, items, b"churn", b"settled")
        keyspaces = cluster.keyspaces()
        for prefix in PREFIXES:  # a moment before the end: the items are still there, and only the prefix hides them
            flush_prefix(c, items, prefix + b"late:")
        if n > 1:
            time.sleep(.3)  # for the peers at causal and eventual
        if restore:
            cluster.run("snapshot", "save", dir + "/all.snap")
        if during:
            command = subprocess.Popen([ATTUNE, *during.split(), "--admin", cluster.admins[0]], stderr=subprocess.PIPE)
            next(line for line in command.stderr if b"opied" in line)
            command.kill()
    finally:
        cluster.stop(sig)
    assert result.setdefault("items", expected(items)) == expected(items)
    if restore:
        files, archive = ["all.snap"], dict(snapshot="all.snap", controllers=[dict(name="n1", flags=restore)])
    else:
        names = ["n%d" % (i + 1) for i in range(n)]
        files, archive = sorted(os.listdir(dir)), dict(controllers=[dict(name=x, flags=[f.replace("{name}", x) for f in flags]) for x in names])
        if keyspaces:
            archive["keyspaces"] = keyspaces
    result["archives"][name] = archive
    with tarfile.open("%s/%s.tar.gz" % (OUT, name), "w:gz", compresslevel=9) as t:
        for file in files:
            t.add(os.path.join(dir, file), file, filter=without_owner)
    print(name, os.path.getsize("%s/%s.tar.gz" % (OUT, name)), "bytes", flush=True)

os.makedirs(OUT)
WORK = tempfile.mkdtemp(prefix="attune-released-")
result = dict(release=os.path.basename(OUT), archives={})

T, K = signal.SIGTERM, signal.SIGKILL
D, P = ["--data-dir", "{dir}/{name}"], ["--backend", "pebble://{dir}/{name}"]
lin, seq, causal, ev = (["--consistency", x] for x in ("linearizable", "sequential", "causal", "eventual"))
always, shards = ["--sync", "always"], ["--shards", "4", "--replicas", "2"]
table = ["--shards", "2", "--replicas", "2", "--keyspace-backends", "disk=pebble://{dir}/{name}-disk", "--keyspaces",
         "lock: level=linearizable, feed: level=causal shards=2, img: level=eventual memory=20% max-item-size=256KiB, "
         "seq: level=sequential, back: level=eventual memory=5%, brief: max-ttl=1m memory=5%"]
changes = ["keyspace set moved: level=eventual memory=5%", "keyspace set moved: level=linearizable shards=2",
           "keyspace set feed:hot: memory=5%", "keyspace set disk: backend=disk memory=5%", "keyspace remove back:"]
make("linearizable-term", lin + D, T)
make("sequential-kill", seq + always + D, K, big=True)
make("causal-term", causal + D, T)
make("eventual-kill", ev + always + D, K, big=True)
make("linearizable-pebble-term", lin + P, T)
make("linearizable-shards-term", lin + shards + D, T, n=3, big=True)
make("linearizable-shards-kill", lin + shards + always + D, K, n=3)
make("causal-shards-term", causal + shards + D, T, n=3)
make("eventual-shards-kill", ev + shards + always + D, K, n=3, big=True)
make("linearizable-resharded-kill", lin + always + D, K, n=3, steps=["shards 2 --replicas 2", "shards 4"])
make("eventual-resharded-term", ev + D, T, n=3, steps=["shards 4 --replicas 2"])
make("keyspaces-term", lin + table + D, T, n=3, steps=changes)
make("keyspaces-kill", lin + table + always + D, K, n=3, steps=changes)
make("linearizable-pebble-shards-kill", lin + shards + always + P, K, n=3, big=True)
make("eventual-pebble-shards-term", ev + shards + P, T, n=3)
slowly = ["--repair-rate", "16KiB"]
make("linearizable-resharding-kill", lin + always + slowly + D, K, n=3, during="shards 4 --replicas 2")
make("eventual-resharding-kill", ev + always + slowly + P, K, n=3, during="shards 4 --replicas 2")
make("causal-migration-kill", causal + shards + always + slowly + D, K, n=3, during="shards 3")
make("shards-snapshot", lin + shards, T, n=3, restore=ev)
make("keyspaces-snapshot", lin + table + D, T, n=3, steps=changes, restore=lin + ["--shards", "2", "--keyspaces", "img: level=eventual"])
with open(OUT + "/expected.json", "w") as f:
    json.dump(result, f, indent=1)
shutil.rmtree(WORK)
