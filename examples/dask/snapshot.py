"""A snapshot of synod, read by its splits from whichever node has them (docs/internals/snapshots.md). Nothing here knows of Dask."""
import functools
import itertools
import threading
import time

import redis
from redis.exceptions import ClusterDownError, TryAgainError

PATIENCE_S = 30  # for which all nodes that could answer may fail to
LEASE_S = 60  # a snapshot outlives a killed program by this long
FIXED_TTL_S = 3600  # used instead if the cluster cannot renew snapshots, or the user may not
PASSING = ("NOSNAPSHOT", "TRYAGAIN", "CLUSTERDOWN", "UNKNOWN", "IOERR")  # of one node, or for now: another one may do better


class Trouble(Exception):
    """What the user is to be told, in a sentence."""


@functools.lru_cache(maxsize=None)
def client(address):
    """One a process and node; it reconnects by itself."""
    host, _, port = address.rpartition(":")
    return redis.Redis(host.strip("[]"), int(port), socket_timeout=15, socket_connect_timeout=3)


def passes(error):
    return not isinstance(error, redis.ResponseError) or isinstance(error, (TryAgainError, ClusterDownError)) or str(error).startswith(PASSING)


def ask(addresses, *words, patience=PATIENCE_S):
    """(answer, who gave it) of the first of these nodes that has one, again and again until patience is over."""
    end = time.monotonic() + patience
    for turn, address in enumerate(itertools.cycle(addresses), 1):
        try:
            return client(address).execute_command(*words), address
        except redis.RedisError as error:
            if not passes(error):
                raise Trouble(f"{address} refuses {' '.join(map(str, words[:2]))}: {error}") from None
            if time.monotonic() > end:
                raise Trouble(f"no answer to {' '.join(map(str, words[:2]))} from {', '.join(addresses)}: {error}") from None
        if turn % len(addresses) == 0:
            time.sleep(0.1)


class Snapshot:
    """Without a name: creates a snapshot, renews its lease from a thread, and drops it when the `with` ends. With a name: uses that snapshot,
    and leaves renewing and dropping to its creator."""

    def __init__(self, at, name=None, lease_s=LEASE_S):
        self.known, self.made_here, self.name, self.closed = [at], name is None, name, threading.Event()
        if not self.made_here:
            return
        self.create(lease_s)
        try:
            ask(self.known, "SNAPSHOT", "RENEW", self.name, lease_s)
        except Trouble:
            ask(self.known, "SNAPSHOT", "DROP", self.name)
            self.create(FIXED_TTL_S)
        else:
            threading.Thread(target=self.renew, args=(lease_s,), daemon=True).start()

    def create(self, ttl_s):
        self.name = ask(self.known, "SNAPSHOT", "CREATE", "TTL", ttl_s, patience=0)[0].decode()

    def renew(self, lease_s):
        while not self.closed.wait(lease_s / 6):
            try:
                ask(self.known, "SNAPSHOT", "RENEW", self.name, lease_s)
            except Trouble:
                pass  # the next renewal may succeed; if the lease expires first, the readers report NOSNAPSHOT

    def __enter__(self):
        return self

    def __exit__(self, kind, *_):
        self.closed.set()
        try:
            if self.made_here:
                ask(self.known, "SNAPSHOT", "DROP", self.name)
        except Trouble:
            if kind is None:  # else what went wrong first is what to tell
                raise

    def splits(self, count):
        """[(range of slots, [address, ...])]; whoever has some part of the snapshot can drop it, too."""
        rows, _ = ask(self.known, "SNAPSHOT", "SPLITS", self.name, count)
        found = [(split.decode(), [a.decode() for a in addresses]) for split, addresses in rows]
        self.known = list(dict.fromkeys(itertools.chain(self.known, *(addresses for _, addresses in found))))
        return found


def records(name, split, addresses, match="*", count=100):
    """Yields ([(key, type, value), ...], who gave them). The cursor is a place in the snapshot, the same at each node: where one fails, the
    next goes on, and no key is seen twice."""
    cursor, nodes = b"0", list(addresses)
    while True:
        (cursor, flat), who = ask(nodes, "SNAPSHOT", "SCAN", name, split, cursor, "MATCH", match, "COUNT", count, "WITHVALUES")
        nodes = nodes[nodes.index(who):] + nodes[:nodes.index(who)]  # it is asked first from now on
        yield list(zip(flat[::3], flat[1::3], flat[2::3])), who
        if cursor == b"0":
            return
