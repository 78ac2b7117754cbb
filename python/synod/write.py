"""Writes that tolerate repeated, concurrent and late attempts of the same task.

Two rules make this safe:

1. A row replaces its whole key in one transaction. Repeating it changes nothing, even for a list
   or a stream, and concurrent attempts cannot interleave their elements.
2. Every transaction watches a fence, a key that exists only while the write is open. A task that
   its engine has given up, or a request that was stuck in a stalled node, has no effect once the
   fence is deleted. Such a late write could otherwise undo newer data.
"""
import math
import re
import uuid

import redis

from .cluster import RETRY_S, Retry, Session, SynodError, cluster_time_s, exchange
from .snapshot import Snapshot

FENCE_PREFIX = b"synod-write:"
FENCE_TTL_S = 7 * 24 * 3600  # removes the fence of a killed driver, and so limits a write's duration
BATCH_KEYS = 500
BATCH_BYTES = 1 << 20  # the last key of a batch may exceed it
ARGUMENT_OVERHEAD_BYTES = 16
ROW_BYTES_MAX = 30 << 20  # with the rest of its batch, a row must fit into the 32 MiB that MULTI queues
COMMAND_ARGUMENTS = 10000  # even, and well below the server's limit of members per command
STREAM_ID = re.compile(rb"(\d+)-(\d+)")


def encode(item):
    """Returns text as UTF-8, and a number in decimal."""
    if item is None:
        raise ValueError("null is not a valid key, element, score or stream field")
    return item if isinstance(item, bytes) else str(item).encode()


def score_encode(score):
    if score is not None and math.isnan(score):
        raise ValueError("a score is NaN")
    return encode(score)


def stream_commands(key, entries):
    commands, previous = [], (0, 0)
    for entry_id, fields in entries:
        parts = STREAM_ID.fullmatch(encode(entry_id))
        position = tuple(map(int, parts.groups())) if parts else previous
        if position <= previous or max(position) >= 1 << 64 or not fields:
            raise ValueError("stream entries need fields, and increasing ids such as 1-0")
        previous = position
        commands.append((b"XADD", key, encode(entry_id), *(encode(x) for pair in fields for x in pair)))
    return commands


def replace_commands(kind, key, value):
    """Returns the commands that make `value` the whole value of `key`.

    A list or set is a sequence of elements. A hash is a sequence of (field, value), a sorted set of
    (member, score), and a stream of (id, [(field, value), ...]). None or an empty collection deletes
    the key. Raises ValueError for values that would fail inside EXEC, after the key was deleted.
    """
    if value is None:
        return [(b"DEL", key)]
    if kind == "string":
        return [(b"SET", key, encode(value))]
    if kind == "json":  # without DEL, so that invalid text leaves the old document
        return [(b"JSON.SET", key, b"$", encode(value)), (b"PERSIST", key)]
    if kind == "stream":
        return [(b"DEL", key), *stream_commands(key, value)]
    if kind == "hash":
        name, items = b"HSET", [encode(x) for pair in value if pair[1] is not None for x in pair]
    elif kind == "zset":
        name, items = b"ZADD", [x for member, score in value for x in (score_encode(score), encode(member))]
    else:
        name, items = {"list": b"RPUSH", "set": b"SADD"}[kind], [encode(x) for x in value]
    starts = range(0, len(items), COMMAND_ARGUMENTS)
    return [(b"DEL", key), *((name, key, *items[i:i + COMMAND_ARGUMENTS]) for i in starts)]


def node_addresses(session):
    """Returns the addresses of the nodes that hold data, and those of the URL."""
    commands = ("CLIENT", "CAPA", "cluster"), ("CLUSTER", "SLOTS")
    slots = session.run("CLUSTER SLOTS", lambda connection: exchange(connection, *commands)[1], RETRY_S)
    found = [f"{node[0].decode()}:{node[1]}" for row in slots for node in row[2:]]
    return list(dict.fromkeys(session.addresses + found))


class Write:
    """An open write. The driver creates and closes it, and sends it to the tasks as a pickle."""

    def __init__(self, cluster):
        token = uuid.uuid4().hex
        self.cluster, self.fence = cluster, FENCE_PREFIX + token.encode()
        with Session(cluster) as session:
            session.call("PING", retry_s=0)  # reports a wrong address without delay
            self.addresses = node_addresses(session)
            session.addresses = list(self.addresses)
            self.start_s = session.run("TIME", cluster_time_s)
            # The token keeps a delayed copy of this request from reopening a closed write.
            deadline_ms = round((self.start_s + 4 * RETRY_S) * 1000)
            command = ("IDEMPOTENT", token, "PXAT", deadline_ms, "SET", self.fence, "open", "EX", FENCE_TTL_S)
            session.run(f"creating the key {self.fence.decode()}", lambda c: exchange(c, command))

    def close(self):
        """Ends the write. No attempt changes any key after this method has returned."""
        with Session(self.cluster, self.addresses) as session:
            session.call("DEL", self.fence.decode())

    def replace(self, kind, rows, expire_at_ms=None, task=0):
        """Replaces the key of each (key, value) in `rows`; see replace_commands for the values.

        Tasks with different numbers start at different nodes. Returns when all rows are durable.
        """
        first = task % len(self.addresses)
        with Session(self.cluster, self.addresses[first:] + self.addresses[:first]) as session:
            for batch in batches(kind, rows, expire_at_ms):
                session.run("writing a batch", lambda connection: self._commit(connection, batch))

    def _commit(self, connection, commands):
        if not exchange(connection, ("WATCH", self.fence), ("EXISTS", self.fence))[1]:
            raise SynodError(f"the write has ended, or its key {self.fence.decode()} was deleted or "
                             "evicted; this task wrote no further rows")
        replies = exchange(connection, ("MULTI",), *commands, ("EXEC",))[-1]
        if replies is None:
            raise Retry("the transaction was aborted by a failover or by the end of the write")
        for command, reply in zip(commands, replies):
            if isinstance(reply, redis.RedisError):
                raise SynodError(f"{command[0].decode()} failed for key {command[1][:100]!r}: {reply}")


def batches(kind, rows, expire_at_ms):
    """Yields lists of commands. All commands of one row are in the same list."""
    batch, keys, size = [], 0, 0
    for key, value in rows:
        try:
            key = encode(key)
            commands = replace_commands(kind, key, value)
            row_size = sum(len(x) + ARGUMENT_OVERHEAD_BYTES for command in commands for x in command)
            if row_size > ROW_BYTES_MAX:
                raise ValueError(f"its value exceeds {ROW_BYTES_MAX >> 20} MiB; divide it among several keys")
        except ValueError as error:
            raise SynodError(f"cannot write key {repr(key)[:100]}: {error}") from None
        if expire_at_ms is not None:
            commands.append((b"PEXPIREAT", key, encode(expire_at_ms)))
        batch += commands
        keys += 1
        size += row_size
        if keys >= BATCH_KEYS or size >= BATCH_BYTES:
            yield batch
            batch, keys, size = [], 0, 0
    if batch:
        yield batch


def delete_matching(cluster, match):
    """Deletes the keys that match a pattern now, except for fences.

    The deletion has its own fence, so a delayed request cannot delete a key that is written later.
    """
    with Snapshot(cluster) as snapshot:
        write = Write(cluster)
        try:
            keys = (key for split in snapshot.splits(1)
                    for batch, _ in split.batches(match, values=False) for key in batch)
            write.replace(None, ((key, None) for key in keys if not key.startswith(FENCE_PREFIX)))
        finally:
            write.close()
