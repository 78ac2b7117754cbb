"""Helpers for the scenarios with Bloom filters. Each takes a connection of the harness."""
from harness import expect

BATCH = 1000


def batches(items):
    return [items[at:at + BATCH] for at in range(0, len(items), BATCH)]


def fill(conn, key, items):
    for batch in batches(items):
        reply = conn.do("BF.MADD", key, *batch)
        expect(isinstance(reply, list) and set(reply) <= {0, 1}, key, reply[-200:])


def absent_items(conn, key, items):
    return [item for batch in batches(items) for item, has in zip(batch, conn.do("BF.MEXISTS", key, *batch), strict=True) if has != 1]


def chunks(conn, key):
    """Returns the arguments of all BF.LOADCHUNK commands for the filter."""
    found = [conn.do("BF.SCANDUMP", key, 0)]
    while isinstance(found[-1], list) and found[-1][0]:
        found.append(conn.do("BF.SCANDUMP", key, found[-1][0]))
    expect(isinstance(found[-1], list), key, found[-1])
    return found[:-1]


def contents(conn, key):
    """Returns the header and the bit array. The size of the chunks depends on the server's memory."""
    header, *rest = chunks(conn, key)
    return header[1], b"".join(chunk for _, chunk in rest)
