"""Reads a database snapshot in parallel, one split (a range of slots) at a time.

docs/concepts/snapshots.md describes the commands. Every read names the snapshot's id, and no code
here replaces a lost snapshot, so a reader gets the data of one point in time or an error.
"""
import contextlib
import itertools
import threading

import redis

from .cluster import Cluster, Rejected, Retry, Session, SynodError, exchange

LEASE_S = 60  # a snapshot outlives a killed program by this long
FIXED_TTL_S = 3600  # used instead if the cluster cannot renew snapshots, or the user may not
RENEWALS_PER_LEASE = 6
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
        self._stopped = threading.Event()
        threading.Thread(target=self._run, args=(Session(cluster, addresses), snapshot_id, lease_s),
                         daemon=True).start()

    def _run(self, session, snapshot_id, lease_s):
        while True:
            # After a failure the next renewal may succeed. Readers report an expired lease.
            with session, contextlib.suppress(SynodError):
                session.call("SNAPSHOT", "RENEW", snapshot_id, lease_s, retry_s=0)
            if self._stopped.wait(lease_s / RENEWALS_PER_LEASE):
                return

    def stop(self):
        self._stopped.set()


class Snapshot:
    """A context manager for a snapshot. `cluster` is a Cluster or a URL.

    Without an id, it creates a snapshot, renews the lease from a thread, and drops the snapshot on
    exit. With an id, it uses that snapshot and leaves renewing and dropping to its creator.
    """

    def __init__(self, cluster, snapshot_id=None, lease_s=LEASE_S):
        self.cluster = Cluster(cluster) if isinstance(cluster, str) else cluster
        self.id, self._session, self._renewal = snapshot_id, Session(self.cluster), None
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
        with self._session:
            if renewal:
                renewal.stop()
                self._session.call("SNAPSHOT", "DROP", self.id)

    def splits(self, count):
        """Returns about `count` Splits, and at least one per group."""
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
        options = ["MATCH", match, "COUNT", count]
        options += ["TYPE", "ReJSON-RL" if kind == "json" else kind] if kind else []
        options += ["WITHVALUES"] if values else []
        cursor = b"0"
        with Session(self.cluster, self.addresses) as session:
            while True:
                cursor, flat = session.run(f"reading slots {self.slots} of snapshot {self.snapshot_id}",
                                           lambda connection: self._scan(connection, cursor, options))
                batch = list(zip(flat[::3], flat[1::3], flat[2::3])) if values else flat
                yield batch, session.addresses[0]
                if cursor == b"0":
                    return

    def _scan(self, connection, cursor, options):
        command = ("SNAPSHOT", "SCAN", self.snapshot_id, self.slots, cursor, *options)
        try:
            return exchange(connection, command)[0]
        except redis.ResponseError as error:
            if not str(error).startswith("NOSNAPSHOT"):
                raise
        # The same error code covers an expired snapshot and a node that has lost its copy.
        with Session(self.cluster, [f"{connection.host}:{connection.port}", *self.addresses]) as session:
            snapshot_call(session, "INFO", self.snapshot_id)
        raise Retry("the node has lost its copy, as after a restart; if all have, load the data again")
