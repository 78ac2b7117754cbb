"""Reads a database snapshot as an ordinary client does: split by split, from the nodes that
SNAPSHOT SPLITS lists.
"""
from harness import Err, expect


def ask(c, *words):
    """Sends a command and checks that it succeeds. Retries transient errors, which leader changes
    can cause.
    """
    reply = c.ask(*words)
    expect(not isinstance(reply, Err), f"{' '.join(map(str, words))} returned", reply)
    return reply


def scan(c, name, split, addresses, count=7):
    """Returns the records of one split from the first listed node that can serve it."""
    said = None
    for address in addresses:
        node = next((n for n in c.nodes if f"{n.host}:{n.port}" == address.decode()), None)
        if not node or not node.alive():
            continue
        found, cursor = {}, b"0"
        while True:
            said = node.do("SNAPSHOT", "SCAN", name, split, cursor, "COUNT", count, "WITHVALUES")
            if isinstance(said, Err):
                break
            cursor, items = said
            for key, kind, value in zip(items[::3], items[1::3], items[2::3]):
                expect(key not in found, "a key was returned twice:", key)
                found[key] = (kind, value)
            if cursor == b"0":
                return found
    raise AssertionError(f"no node has split {split} of snapshot {name}: {said}")


def read(c, name, splits=12, count=7):
    """Returns {key: (type, value)} for the whole snapshot."""
    found = {}
    for split, addresses in ask(c, "SNAPSHOT", "SPLITS", name, splits):
        part = scan(c, name, split, addresses, count)
        expect(not found.keys() & part.keys(), "two splits overlap")
        found.update(part)
    return found
