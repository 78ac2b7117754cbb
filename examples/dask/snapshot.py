"""Reads a synod database snapshot in parallel, one split (a range of slots) at a time.

This module does not depend on Dask. See docs/concepts/snapshots.md for the commands that it uses.
"""
import functools
import itertools
import threading
import time

import redis
from redis.exceptions import ClusterDownError, TryAgainError

RETRY_S = 30  # how long a command is retried while every node fails
LEASE_S = 60  # a snapshot outlives a killed program by this long
FIXED_TTL_S = 3600  # used instead if the cluster cannot renew snapshots, or the user may not
# Errors after which a retry, possibly at another node, can succeed.
TRANSIENT = ("NOSNAPSHOT", "TRYAGAIN", "CLUSTERDOWN", "UNKNOWN", "IOERR")


class SnapshotError(Exception):
    """A failure with a one-line message for the user."""


@functools.lru_cache(maxsize=None)
def client(address):
    """Returns this process's client for HOST:PORT. The client reconnects automatically."""
    host, _, port = address.rpartition(":")
    return redis.Redis(host.strip("[]"), int(port), socket_timeout=15, socket_connect_timeout=3)


def is_transient(error):
    return not isinstance(error, redis.ResponseError) or isinstance(error, (TryAgainError, ClusterDownError)) or str(error).startswith(TRANSIENT)


def call(addresses, *args, retry_s=RETRY_S):
    """Sends a command to the nodes in turn until one succeeds. Returns (reply, address).

    Raises SnapshotError on a permanent error, or after retry_s seconds of transient errors.
    """
    end = time.monotonic() + retry_s
    for attempt, address in enumerate(itertools.cycle(addresses), 1):
        try:
            return client(address).execute_command(*args), address
        except redis.RedisError as error:
            if not is_transient(error):
                raise SnapshotError(f"{address} rejected {' '.join(map(str, args[:2]))}: {error}") from None
            if time.monotonic() > end:
                raise SnapshotError(f"no reply to {' '.join(map(str, args[:2]))} from {', '.join(addresses)}: {error}") from None
        if attempt % len(addresses) == 0:
            time.sleep(0.1)


class Snapshot:
    """A context manager for a snapshot, reached through the node at `at` (HOST:PORT).

    Without a name, it creates a snapshot, renews the lease from a thread, and drops the snapshot
    on exit. With a name, it uses that snapshot and leaves renewing and dropping to its creator.
    """

    def __init__(self, at, name=None, lease_s=LEASE_S):
        self.known, self.owned, self.name, self.closed = [at], name is None, name, threading.Event()
        if not self.owned:
            return
        self.create(lease_s)
        try:
            call(self.known, "SNAPSHOT", "RENEW", self.name, lease_s)
        except SnapshotError:
            call(self.known, "SNAPSHOT", "DROP", self.name)
            self.create(FIXED_TTL_S)
        else:
            threading.Thread(target=self.renew, args=(lease_s,), daemon=True).start()

    def create(self, ttl_s):
        self.name = call(self.known, "SNAPSHOT", "CREATE", "TTL", ttl_s, retry_s=0)[0].decode()

    def renew(self, lease_s):
        while not self.closed.wait(lease_s / 6):
            try:
                call(self.known, "SNAPSHOT", "RENEW", self.name, lease_s)
            except SnapshotError:
                pass  # the next renewal may succeed; if the lease expires first, the readers report NOSNAPSHOT

    def __enter__(self):
        return self

    def __exit__(self, kind, *_):
        self.closed.set()
        try:
            if self.owned:
                call(self.known, "SNAPSHOT", "DROP", self.name)
        except SnapshotError:
            if kind is None:  # otherwise, let the original exception propagate
                raise

    def splits(self, count):
        """Returns about `count` splits as [(slot range, [address, ...])].

        Also remembers the addresses, because any of these nodes can renew or drop the snapshot.
        """
        rows, _ = call(self.known, "SNAPSHOT", "SPLITS", self.name, count)
        found = [(split.decode(), [a.decode() for a in addresses]) for split, addresses in rows]
        self.known = list(dict.fromkeys(itertools.chain(self.known, *(addresses for _, addresses in found))))
        return found


def records(name, split, addresses, match="*", count=100):
    """Yields the split's records in batches, as ([(key, type, value), ...], serving address).

    A cursor is valid at every node that has the split. If a node fails, the scan continues at the
    next one, and no key is returned twice.
    """
    cursor, nodes = b"0", list(addresses)
    while True:
        (cursor, flat), source = call(nodes, "SNAPSHOT", "SCAN", name, split, cursor, "MATCH", match, "COUNT", count, "WITHVALUES")
        nodes = nodes[nodes.index(source):] + nodes[:nodes.index(source)]  # try it first next time
        yield list(zip(flat[::3], flat[1::3], flat[2::3])), source
        if cursor == b"0":
            return
