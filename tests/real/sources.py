"""Redis and Valkey servers as the sources of a live migration: single servers, a master with a
replica and a Sentinel, and clusters. Also a comparison of two databases that uses only ordinary
read commands, and so is independent of `synod migrate --verify`.

Redis 7.0 is the redis-server in PATH. Redis 8.8 and Valkey 9.1 are the programs listed in
SYNOD_REFERENCES, or those that `make test JOB=migrate` installs. A scenario that needs a missing
server is skipped. All servers stop when their scenario ends.
"""
import functools
import os
import pathlib
import shutil
import ssl

from harness import Conn, Err, Process, Skip, expect, free_ports, run, scenario, until

REDIS_7, REDIS_8, VALKEY = "redis-7.0", "redis-8.8", "valkey-9.1"
KINDS = (REDIS_7, REDIS_8, VALKEY)
INSTALLED = pathlib.Path(__file__).resolve().parents[2] / "build" / "compat"


@functools.cache
def programs():
    """Returns {kind: path of the server program} for the servers that are installed."""
    listed = [p for p in os.environ.get("SYNOD_REFERENCES", "").split(":") if p]
    listed = listed or [INSTALLED / name / "bin" / f"{name}-server" for name in ("redis", "valkey")]
    found = {}
    for path in [shutil.which("redis-server"), *listed]:
        if path and os.path.exists(path):
            name, _, version = run([path, "--version"]).stdout.split()[:3]
            # A Debian release with a later Redis than 7.0 still supplies the basic source.
            kind = f"{name.lower()}-{version[2:].rsplit('.', 1)[0]}"
            found.setdefault(kind if kind in KINDS else REDIS_7, str(path))
    return found


def program(kind, tool="server"):
    """Returns the path of the kind's server, or of a tool such as "cli" or "check-rdb"."""
    if kind not in programs():
        raise Skip(f"{kind} is not installed; run make test JOB=migrate")
    return programs()[kind].removesuffix("server") + tool


def for_kinds(test, kinds=KINDS, limit=60):
    """Registers test(env, kind) as one scenario for each kind of server."""
    for kind in kinds:
        bound = functools.partial(test, kind=kind)
        bound.__name__ = f"{test.__name__}_with_{kind}"
        scenario(limit, real_timers=True)(bound)


def info(conn, section):
    """Returns a section of INFO as a dictionary of strings."""
    text = conn.do("INFO", section)
    expect(not isinstance(text, Err), text)
    return dict(line.split(":", 1) for line in text.decode().splitlines() if ":" in line)


class Server(Process):
    """A running server that keeps no data on disk. `settings` are lines of its configuration file.
    With an `authority` (authority.py), its only port uses TLS, and clients need no certificate.
    """

    def __init__(self, env, kind, *settings, password=None, authority=None, sentinel=False):
        self.kind, self.password, self.authority = kind, password, authority
        port = free_ports(1)
        self.dir = pathlib.Path(env.dir, f"source{port}")
        super().__init__(self.dir / "log", port)
        self.command = [program(kind), str(self.dir / "conf"), *(["--sentinel"] if sentinel else [])]
        self.dir.mkdir()
        lines = [f"bind {self.host}", f"dir {self.dir}", *self._security()]
        if not sentinel:
            lines += ['save ""', "repl-diskless-sync-delay 0", "repl-backlog-size 64mb", "enable-debug-command yes"]
            lines += [f"masterauth {password}"] if password else []
        (self.dir / "conf").write_text("\n".join([*lines, *settings, ""]))
        env.cleanup(self.kill)
        self.start()

    def _security(self):
        lines = [f"requirepass {self.password}"] if self.password else []
        if not self.authority:
            return [*lines, f"port {self.port}"]
        cert, key = self.authority.issue(f"source{self.port}", use=None)
        return [*lines, "port 0", f"tls-port {self.port}", f"tls-cert-file {cert}", f"tls-key-file {key}", "tls-auth-clients no",
                f"tls-ca-cert-file {self.authority.dir}/ca.crt", "tls-replication yes", "tls-cluster yes"]

    @property
    def url(self):
        return f"redis{'s' if self.authority else ''}://{f':{self.password}@' if self.password else ''}{self.host}:{self.port}"

    def start(self):
        return self.launch(self.command).await_reply()

    def conn(self, timeout=30):
        c = Conn(self.address, timeout, tls=self.authority and ssl.create_default_context(cafile=self.authority.dir / "ca.crt"))
        if self.password:
            c.do("AUTH", self.password)
        return c

    def do(self, *args):
        return super().do(*args, timeout=30)

    def info(self, section):
        with self.conn() as c:
            return info(c, section)

    def is_master(self):
        return self.alive() and self.do("ROLE")[0] == b"master"

    def wait_linked(self):
        """Waits until this replica has its master's data and receives the stream of writes."""
        until(60, "the replica is linked to its master", lambda: self.info("replication")["master_link_status"] == "up")


class Replicated:
    """A master, its replica and one Sentinel, which knows the master as NAME. The Sentinel has the
    same password and certificate authority as the servers.
    """
    NAME = "main"

    def __init__(self, env, kind, *settings, **security):
        first = Server(env, kind, *settings, **security)
        self.servers = [first, Server(env, kind, *settings, f"replicaof {first.host} {first.port}", **security)]
        self.servers[1].wait_linked()
        watch = [f"monitor {self.NAME} {first.host} {first.port} 1", f"down-after-milliseconds {self.NAME} 3000", f"failover-timeout {self.NAME} 10000"]
        watch += [f"auth-pass {self.NAME} {first.password}"] if first.password else []
        self.sentinel = Server(env, kind, *(f"sentinel {line}" for line in watch), sentinel=True, **security)

    def master(self):
        port = int(self.sentinel.do("SENTINEL", "GET-MASTER-ADDR-BY-NAME", self.NAME)[1])
        return next(s for s in self.servers if s.port == port)

    def masters(self):
        return [self.master()]

    def master_of(self, _key):
        return self.master()

    def fail_over(self):
        """Kills the master, and waits until the Sentinel has promoted the replica. As in any Redis
        failover, the last writes may be lost. Returns the killed server.
        """
        old = self.master()
        new = next(s for s in self.servers if s is not old)
        until(60, "the Sentinel knows the replica", lambda: any(
            b"%d" % new.port in row and b"slave" in row for row in self.sentinel.do("SENTINEL", "REPLICAS", self.NAME)))
        old.kill()
        until(90, "the Sentinel promotes the replica", lambda: self.master() is new and new.is_master(), pause=0.2)
        return old


class SourceCluster:
    """A Redis Cluster of `shards` masters, each with `replicas` replicas."""

    def __init__(self, env, kind, *settings, shards=3, replicas=1, **security):
        settings = ("cluster-enabled yes", "cluster-node-timeout 4000", "repl-ping-replica-period 1", *settings)
        self.servers = [Server(env, kind, *settings, **security) for _ in range(shards * (1 + replicas))]
        for i, s in enumerate(self.servers[:shards]):
            s.do("CLUSTER", "SET-CONFIG-EPOCH", i + 1)
            expect(s.do("CLUSTER", "ADDSLOTSRANGE", 16384 * i // shards, 16384 * (i + 1) // shards - 1) == b"OK")
        for i, s in enumerate(self.servers):
            for other in self.servers[:i]:
                s.do("CLUSTER", "MEET", *other.address)
        for i, s in enumerate(self.servers[shards:]):
            master_id = self.servers[i % shards].do("CLUSTER", "MYID")
            until(30, "a replica knows its master", lambda s=s, master_id=master_id: s.do("CLUSTER", "REPLICATE", master_id) == b"OK")
        for s in self.servers[shards:]:
            s.wait_linked()
        until(60, "the source cluster is up", lambda: all(
            b"cluster_state:ok" in s.do("CLUSTER", "INFO") and s.do("CLUSTER", "NODES").count(b"slave") == shards * replicas for s in self.servers))

    @property
    def url(self):
        return self.any().url

    def any(self):
        return next(s for s in self.servers if s.alive())

    def ranges(self):
        """Returns (first slot, last slot, master) for each slot range."""
        by_port = {s.port: s for s in self.servers}
        return [(row[0], row[1], by_port[row[2][1]]) for row in self.any().do("CLUSTER", "SLOTS")]

    def masters(self):
        return [s for s in self.servers if s.is_master()]

    def master_of(self, key):
        slot = self.any().do("CLUSTER", "KEYSLOT", key)
        return next(s for first, last, s in self.ranges() if first <= slot <= last)

    def fail_over(self, old=None):
        """Kills a master, and waits until its replica has taken over. Returns the killed server."""
        old = old or self.masters()[-1]
        old.kill()
        until(90, "a replica takes over", lambda: all(s.alive() for _, _, s in self.ranges()) and all(
            b"cluster_state:ok" in s.do("CLUSTER", "INFO") for s in self.servers if s.alive()), pause=0.2)
        return old


# ---- comparison ----

def pairs(items):
    return dict(zip(items[::2], items[1::2]))


def read_hash(c, key):
    """Returns {field: (value, expiry time in ms or -1)}."""
    fields = pairs(c.do("HGETALL", key))
    times = c.do("HPEXPIRETIME", key, "FIELDS", len(fields), *fields)
    if isinstance(times, Err):  # Redis 7.0 has no expiring fields
        times = [-1] * len(fields)
    return {field: (value, time) for (field, value), time in zip(fields.items(), times)}


def read_stream(c, key):
    """Omits the state in which real replicas also differ from their master: delivery counts, idle
    times, read counters and consumers without pending entries.
    """
    groups = {}
    for group in map(pairs, c.do("XINFO", "GROUPS", key)):
        pending = c.do("XPENDING", key, group[b"name"], "-", "+", 1 << 30)
        groups[group[b"name"]] = (group[b"last-delivered-id"], [row[:2] for row in pending])
    return c.do("XRANGE", key, "-", "+"), pairs(c.do("XINFO", "STREAM", key))[b"last-generated-id"], groups


def read_string(c, key):
    """Omits a HyperLogLog's encoding and cached count, which may differ between equal sets."""
    value = c.do("GET", key)
    return ("HyperLogLog", c.do("PFCOUNT", key, key)) if value and value.startswith(b"HYLL") else value


READERS = {
    b"string": read_string,
    b"list": lambda c, key: c.do("LRANGE", key, 0, -1),
    b"set": lambda c, key: set(c.do("SMEMBERS", key)),
    b"zset": lambda c, key: [(member, float(score)) for member, score in pairs(c.do("ZRANGE", key, 0, -1, "WITHSCORES")).items()],
    b"hash": read_hash,
    b"stream": read_stream,
}


def read_database(c):
    keys, cursor = set(), None
    while cursor != b"0":
        cursor, found = c.do("SCAN", cursor or 0, "COUNT", 1000)
        keys.update(found)
    for key in keys:
        kind, expires_ms = c.pipeline([("TYPE", key), ("PEXPIRETIME", key)])
        if kind != b"none":
            yield key, (kind, expires_ms, READERS[kind](c, key))


def contents(*servers):
    """Returns {(database, key): (type, expiry time in ms or -1, value)} for the given servers, which
    are the masters of a source, or one synod node. Function libraries have the database "function".
    No key or field may change or expire meanwhile.
    """
    found = {}
    for server in servers:
        with server.conn() as c:
            for db in range(16):
                if c.do("SELECT", db) == b"OK":
                    found.update(((db, key), state) for key, state in read_database(c))
            for library in map(pairs, c.do("FUNCTION", "LIST", "WITHCODE")):
                found["function", library[b"library_name"]] = library[b"library_code"]
    return found


def expect_equal(source, target):
    """Compares two results of contents()."""
    differing = [key for key in source.keys() | target.keys() if source.get(key) != target.get(key)]
    expect(not differing, f"{len(differing)} of {len(source)} keys differ:", *(
        f"\n      {key}: source {str(source.get(key))[:300]}\n      {key}: target {str(target.get(key))[:300]}" for key in differing[:5]))
