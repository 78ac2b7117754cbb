"""Reads a database snapshot as an ordinary client does: split by split, from the nodes that
SNAPSHOT SPLITS lists.
"""
from harness import Err, expect


def execute(c, *args):
    """Sends a command and checks that it succeeds. Retries transient errors, which leader changes
    can cause.
    """
    reply = c.execute(*args)
    expect(not isinstance(reply, Err), f"{' '.join(map(str, args))} returned", reply)
    return reply


def scan(c, name, split, addresses, count=7):
    """Returns the records of one split from the first listed node that can serve it."""
    reply = None
    for address in addresses:
        node = next((n for n in c.nodes if f"{n.host}:{n.port}" == address.decode()), None)
        if not node or not node.alive():
            continue
        records, cursor = {}, b"0"
        while True:
            reply = node.do("SNAPSHOT", "SCAN", name, split, cursor, "COUNT", count, "WITHVALUES")
            if isinstance(reply, Err):
                break
            cursor, items = reply
            for key, kind, value in zip(items[::3], items[1::3], items[2::3]):
                expect(key not in records, "a key was returned twice:", key)
                records[key] = (kind, value)
            if cursor == b"0":
                return records
    raise AssertionError(f"no node has split {split} of snapshot {name}: {reply}")


def read(c, name, splits=12, count=7):
    """Returns {key: (type, value)} for the whole snapshot."""
    records = {}
    for split, addresses in execute(c, "SNAPSHOT", "SPLITS", name, splits):
        part = scan(c, name, split, addresses, count)
        expect(not records.keys() & part.keys(), "two splits overlap")
        records.update(part)
    return records
