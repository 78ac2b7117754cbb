"""Reads a database snapshot in parallel, one split (a range of slots) at a time.

docs/concepts/snapshots.md describes the commands. Every read names the snapshot's id, and no code
here replaces a lost snapshot, so a reader gets the data of one point in time or an error.
"""
import contextlib
import itertools
import os
import threading
import weakref

import redis

from .cluster import Cluster, Rejected, Retry, Session, SynodError, exchange

LEASE_S = 60  # a snapshot outlives a killed program by this long
FIXED_TTL_S = 3600  # used instead if the cluster cannot renew snapshots, or the user may not
RENEWALS_PER_LEASE = 6
DROP_WAIT_S = 2  # how long an unreachable cluster delays the exit, per snapshot
SCAN_COUNT = 1000


class SnapshotExpired(SynodError):
    """The snapshot no longer exists."""


def snapshot_call(session, verb, snapshot_id, *args):
    """Runs a SNAPSHOT subcommand that any node can answer."""
    try:
        return session.call("SNAPSHOT", verb, snapshot_id, *args)
    except Rejected as error:
        if not error.reply.startswith("NOSNAPSHOT"):
            raise
    raise SnapshotExpired(f"snapshot {snapshot_id} has expired or was dropped; load the data again, "
                          "with a longer lease or inside `with synod.Snapshot(url)`")


def snapshot_create(session, lease_s):
    """Creates a snapshot and returns its id. After a lost reply, an unused snapshot may remain
    until its lease ends.
    """
    session.call("PING", retry_s=0)  # reports a wrong address without delay
    snapshot_id = session.call("SNAPSHOT", "CREATE", "TTL", lease_s).decode()
    try:
        snapshot_call(session, "RENEW", snapshot_id, lease_s)
    except Rejected:
        session.call("SNAPSHOT", "DROP", snapshot_id)
        return session.call("SNAPSHOT", "CREATE", "TTL", max(lease_s, FIXED_TTL_S)).decode()
    return snapshot_id


def snapshot_splits(session, snapshot_id, count):
    """Returns about `count` Splits. Adds their nodes to the session's addresses."""
    rows = [(slots.decode(), [address.decode() for address in addresses])
            for slots, addresses in snapshot_call(session, "SPLITS", snapshot_id, count)]
    known = list(dict.fromkeys(itertools.chain(session.addresses, *(row[1] for row in rows))))
    session.addresses = known
    return [Split(session.cluster, snapshot_id, slots, addresses or list(known))
            for slots, addresses in rows]


class Renewal:
    """A thread that renews a snapshot's lease, at once and then periodically, until stop()."""

    def __init__(self, cluster, addresses, snapshot_id, lease_s):
        self._stopped, self._drops, self._pid = threading.Event(), False, os.getpid()
        self._thread = threading.Thread(target=self._run, daemon=True,
                                        args=(Session(cluster, addresses), snapshot_id, lease_s))
        self._thread.start()

    def _run(self, session, snapshot_id, lease_s):
        while True:
            # After a failure the next renewal may succeed. Readers report an expired lease.
            with session, contextlib.suppress(SynodError):
                session.call("SNAPSHOT", "RENEW", snapshot_id, lease_s, retry_s=0)
            if self._stopped.wait(lease_s / RENEWALS_PER_LEASE):
                break
        if self._drops:
            with session, contextlib.suppress(SynodError):
                session.call("SNAPSHOT", "DROP", snapshot_id, retry_s=0)

    def stop(self):
        self._stopped.set()

    def drop(self):
        """Stops, and tries briefly to drop the snapshot. Does nothing in a forked process."""
        if os.getpid() == self._pid and not self._stopped.is_set():
            self._drops = True
            self.stop()
            if threading.current_thread() is not self._thread:  # any thread may collect garbage
                self._thread.join(DROP_WAIT_S)


class Snapshot:
    """A context manager for a snapshot. `cluster` is a Cluster or a URL.

    Without an id, it creates a snapshot, renews the lease from a thread, and drops the snapshot on
    exit. With an id, it uses that snapshot and leaves renewing and dropping to its creator.
    """

    def __init__(self, cluster, snapshot_id=None, lease_s=LEASE_S):
        self.cluster = Cluster(cluster) if isinstance(cluster, str) else cluster
        self.id, self._session, self._renewal = snapshot_id, Session(self.cluster), None
        self._lock = threading.Lock()  # for the session, because threads may share a snapshot
        if snapshot_id is None:
            self.id = snapshot_create(self._session, lease_s)
            self.splits(1)  # finds the other nodes, so that renewals survive the loss of this one
            self._renewal = Renewal(self.cluster, self._session.addresses, self.id, lease_s)

    def __enter__(self):
        return self

    def __exit__(self, kind, *_):
        try:
            self.close()
        except SynodError:
            if kind is None:  # otherwise, let the original exception propagate
                raise

    def close(self):
        """Drops the snapshot if this object created it."""
        renewal, self._renewal = self._renewal, None
        with self._lock, self._session:
            if renewal:
                renewal.stop()
                self._session.call("SNAPSHOT", "DROP", self.id)

    def abandon(self):
        """Like close(), but lets the lease lapse if the cluster does not reply soon."""
        if self._renewal:
            self._renewal.drop()

    def close_when_unused(self):
        """Abandons the snapshot when this object is collected or the program exits. Returns self."""
        weakref.finalize(self, self._renewal.drop)
        return self

    def splits(self, count):
        """Returns about `count` Splits, and at least one per group."""
        with self._lock, self._session:
            return snapshot_splits(self._session, self.id, count)


class Split:
    """A range of slots in a snapshot, and the nodes that have it, in order of preference.

    A Split can be pickled and sent to a worker. The pickle contains the password.
    """

    def __init__(self, cluster, snapshot_id, slots, addresses):
        self.cluster, self.snapshot_id = cluster, snapshot_id
        self.slots, self.addresses = slots, addresses

    def batches(self, match="*", kind=None, count=SCAN_COUNT, values=True):
        """Yields ([(key, type, value), ...], serving address); without `values`, lists of keys.

        Keys and types are bytes, and values are as SNAPSHOT SCAN returns them. A batch may be
        empty. `kind` selects one type. If a node fails, the scan continues at the next one with the
        same cursor, so no key is returned twice.
        """
        for (flat,), address in self.replies(match, kind, count, ["WITHVALUES"] if values else []):
            yield list(zip(flat[::3], flat[1::3], flat[2::3])) if values else flat, address

    def replies(self, match, kind, count, options):
        """Yields (a reply of SNAPSHOT SCAN without its cursor, serving address)."""
        of_type = ["TYPE", "ReJSON-RL" if kind == "json" else kind] if kind else []
        options = ["MATCH", match, "COUNT", count, *of_type, *options]
        cursor, outdated = b"0", set()
        with Session(self.cluster, self.addresses) as session:
            while True:
                cursor, *reply = session.run(f"reading slots {self.slots} of snapshot {self.snapshot_id}",
                                             lambda connection: self._scan(connection, cursor, options, outdated))
                self.addresses = list(session.addresses)  # the next scan does not wait for a failed node
                yield reply, session.addresses[0]
                if cursor == b"0":
                    return

    def _scan(self, connection, cursor, options, outdated):
        """`outdated` collects the nodes that lack one of the options."""
        command = ("SNAPSHOT", "SCAN", self.snapshot_id, self.slots, cursor, *options)
        try:
            return exchange(connection, command)[0]
        except redis.ResponseError as error:
            if str(error) == "syntax error":
                outdated.add((connection.host, connection.port))
                failure = Retry if len(outdated) < len(set(self.addresses)) else redis.ResponseError
                raise failure("the node's release cannot return columns; upgrade the cluster") from None
            if not str(error).startswith("NOSNAPSHOT"):
                raise
        # The same error code covers an expired snapshot and a node that has lost its copy.
        with Session(self.cluster, [f"{connection.host}:{connection.port}", *self.addresses]) as session:
            snapshot_call(session, "INFO", self.snapshot_id)
        raise Retry("the node has lost its copy, as after a restart; if all have, load the data again")
