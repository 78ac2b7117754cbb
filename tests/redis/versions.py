"""Where other servers differ from Redis 8.8, which synod follows.

Each entry names the Redis version that introduced the present behavior. It applies to older versions
of Redis, and to Valkey if that behavior is newer than Redis 7.2, from which Valkey descends. Unit
tests keep the right values, so that `make test` checks them without Redis 8.8.
"""
from references import Error


def before(server, *release):
    return ((7, 2) if server.is_valkey else server.release) < release


def has_area(server, area):
    """Returns false for the areas of differential.py that do not apply to this server."""
    return {
        "order of sets": not before(server, 7, 2),  # Only sets of integers were compact.
        "polygons": server.is_valkey and server.release >= (9, 0),
        "released entries": not before(server, 8, 8),
        "scripts": not server.is_valkey,  # Valkey has reworded the errors, which scripts can read.
    }.get(area, True)


def has_field_expiry(server):
    return server.release >= ((9, 0) if server.is_valkey else (7, 4))


def loses_order(server, command):
    """Returns true if the command may read a small collection that this server keeps in a hash table."""
    name = command[0].upper()
    return name.startswith(b"S") and before(server, 7, 2) or name.startswith(b"H") and server.is_valkey  # if a field has expired


def detail(server):
    """Returns the argument for the script in contents.py."""
    return b"all" if server.is_reference else b"fields" if has_field_expiry(server) else b""


def event_classes(server):
    return b"KAnmocSTIV" if server.is_reference else b"KAn"


def changed(server, command):
    """Returns true if the command has another effect on this server, so that it must not be sent."""
    name, pairs = command[0].upper(), list(zip(command, command[1:]))
    return any((
        # Redis 8.8 ignores CLAIM for the streams that follow one with an id.
        name == b"XREADGROUP" and b"CLAIM" in command and any(a[:1].isdigit() and b == b">" for a, b in pairs),
        before(server, 7, 4) and name == b"XREAD" and b"+" in command,
        # A time in the past stored an expired key, and did not delete it.
        before(server, 7, 2) and name == b"SET" and ((b"EXAT", b"1") in pairs or (b"PXAT", b"1") in pairs),
        # From 7.2 on, a negative offset found members in large sorted sets.
        before(server, 8, 8) and server.release >= (7, 2) and name.startswith(b"Z") and any(a == b"LIMIT" and b[:1] == b"-" for a, b in pairs),
        server.is_valkey and name.startswith(b"Z") and b"0x10" in command,  # Valkey rejects hexadecimal scores.
        # Valkey has no limit on the expiry of a hash field.
        server.is_valkey and b"FIELDS" in command and any(word.isdigit() and int(word) >= 2 ** 46 for word in command),
        before(server, 8, 8) and (b"AGGREGATE", b"COUNT") in pairs,
    ))


def adapt(server, commands):
    """Yields the commands that may be sent to this server."""
    for command in commands:
        if changed(server, command):
            continue
        # A consumer that received no entry was not created.
        if before(server, 7, 2) and command[0] in (b"XCLAIM", b"XAUTOCLAIM"):
            yield [b"XGROUP", b"CREATECONSUMER", *command[1:4]]
        if before(server, 7, 2) and command[:2] == [b"XREADGROUP", b"GROUP"]:
            keys = command[command.index(b"STREAMS") + 1:]
            yield from ([b"XGROUP", b"CREATECONSUMER", key, *command[2:4]] for key in keys[:len(keys) // 2])
        yield command


# Fields of XINFO that older servers lack or compute differently.
XINFO_FIELDS = {
    (7, 2): (b"idle", b"seen-time", b"inactive", b"active-time"),
    (8, 2): (b"entries-read", b"lag"),
    (8, 8): (b"idmp-duration", b"idmp-maxsize", b"pids-tracked", b"iids-tracked", b"iids-added", b"iids-duplicates", b"nacked-count"),
}


def without(reply, fields):
    if isinstance(reply, dict):
        return {"map": [without(pair, fields) for pair in reply["map"] if pair[0] not in fields]}
    if not isinstance(reply, list):
        return reply
    return [without(x, fields) for i, x in enumerate(reply) if x not in fields and (i == 0 or reply[i - 1] not in fields)]


def as_numbers(reply):
    """Replaces the decimal numbers in a reply by their values, rounded to 17 decimals."""
    if isinstance(reply, list):
        return [as_numbers(x) for x in reply]
    try:
        return b"%.17f" % (float(reply) + 0.0) if isinstance(reply, (bytes, float)) else reply
    except ValueError:
        return reply


def comparable(server, ours, theirs, command):
    """Returns both replies without the parts in which this server differs."""
    name = command[0].upper()
    if name == b"XINFO":
        fields = [field for release, names in XINFO_FIELDS.items() if before(server, *release) for field in names]
        return without(ours, fields), without(theirs, fields)
    # Scores had 17 digits, and coordinates had 17 decimals.
    if before(server, 7, 2) and name.startswith((b"Z", b"BZ")) or before(server, 8, 0) and name.startswith(b"GEO"):
        return as_numbers(ours), as_numbers(theirs)
    return ours, theirs


# Errors whose text or precedence has changed since Redis 7.0. Other versions may have any error text.
REWORDED = ("unknown command", "Unbalanced", "NOVALUES", "current max_deleted_entry_id")


def forgive(server, ours, theirs, command):
    """Returns true if the two replies differ only because this server is not Redis 8.8."""
    name = command[0].upper()
    if server.is_reference:
        return False
    if isinstance(ours, Error) and isinstance(theirs, Error):
        return server.release > (7, 0) or any(text in ours for text in REWORDED)
    return any((
        # An empty string, or one with a leading space, counted as a number.
        name.startswith(b"SORT") and ours == "ERR One or more scores can't be converted into double",
        server.is_valkey and name == b"GETEX" and ours is None and isinstance(theirs, Error),  # Valkey checks the time before the key.
        # The arguments were not checked if the key was missing or the range was empty.
        before(server, 7, 4) and name in (b"BITCOUNT", b"BITPOS") and isinstance(ours, Error) and theirs in (0, -1),
    ))


def events(server, command, published):
    """Returns a list of [channel, message] without the parts in which this server differs."""
    if before(server, 7, 2):  # A consumer that received no entry was not created.
        return [event for event in published if event[1] != b"xgroup-createconsumer" or command[0] == b"XGROUP"]
    if server.is_valkey:  # Valkey reports a time in the past as an expiry, and Redis as a deletion.
        names = {b"expired": b"del", b"hexpired": b"hdel"}
        return [[channel, names.get(name, name)] for channel, name in published if name != b"hexpire" or command[0] != b"HSETEX"]
    return published
