#!/usr/bin/env python3
"""Keeps a copy of strings and hashes in SQLite, from a change feed of database 0.

The position in the feed is stored in the same SQLite transaction as the data, so the program may be
killed at any time and applies each event once. See docs/how-to/feeds.md.
"""
import argparse
import itertools
import sqlite3
import sys
import time

import redis

SCHEMA = """
CREATE TABLE IF NOT EXISTS strings (key PRIMARY KEY, value);
CREATE TABLE IF NOT EXISTS hashes (key, field, value, PRIMARY KEY (key, field));
CREATE TABLE IF NOT EXISTS slots (key PRIMARY KEY, slot);
CREATE TABLE IF NOT EXISTS position (feed PRIMARY KEY, id);
"""
TEMPORARY = ("TRYAGAIN", "CLUSTERDOWN", "UNKNOWN")
FIELDS = {b"op", b"db", b"key", b"type", b"pos", b"time", b"txn", b"slot", b"expire", b"value", b"omitted", b"fields"}


def fetch(read, *args):
    """Reads a value that was too large for its event. If it has changed, a later event follows."""
    try:
        return read(*args)
    except redis.ResponseError as error:
        if not str(error).startswith("WRONGTYPE"):
            raise
        return None


def is_known(event):
    """Any other entry may describe a change, such as an event of a feed with COMMANDS."""
    if b"key" not in event:
        return event[b"op"] in (b"marker", b"flushall", b"flushdb", b"overflow")  # FEEDGAP follows an overflow
    has_mode = event[b"type"] != b"hash" or event.get(b"fields") in (b"all", b"changed")
    return has_mode and all(name in FIELDS or name[:1] in (b"+", b"-", b"?", b"@") for name in event)


def apply(db, synod, event):
    key = event[b"key"]
    if event[b"type"] == b"none":
        db.execute("DELETE FROM slots WHERE key = ?", (key,))
    else:
        db.execute("REPLACE INTO slots VALUES (?, ?)", (key, int(event[b"slot"])))
    db.execute("DELETE FROM strings WHERE key = ?", (key,))
    if event.get(b"fields") != b"changed":
        db.execute("DELETE FROM hashes WHERE key = ?", (key,))
    if event[b"type"] == b"string":
        value = event[b"value"] if b"value" in event else fetch(synod.get, key)
        db.execute("INSERT INTO strings VALUES (?, ?)", (key, value))
    for name, value in event.items():
        sign, field = name[:1], name[1:]
        if sign == b"-":
            db.execute("DELETE FROM hashes WHERE key = ? AND field = ?", (key, field))
        elif sign in (b"+", b"?"):
            value = value if sign == b"+" else fetch(synod.hget, key, field)
            db.execute("REPLACE INTO hashes VALUES (?, ?, ?)", (key, field, value))


def flush(db, event):
    slots = int(event[b"first-slot"]), int(event[b"last-slot"])
    for table in ("strings", "hashes", "slots"):
        db.execute(f"DELETE FROM {table} WHERE key IN (SELECT key FROM slots WHERE slot BETWEEN ? AND ?)", slots)


def follow(db, synod, feed, until_ms):
    """Applies events until a marker shows that the copy has all changes before `until_ms`."""
    done = False
    while not done:
        row = db.execute("SELECT id FROM position WHERE feed = ?", (feed,)).fetchone()
        streams = synod.xread({f"__feed__:{feed}": row[0] if row else 0}, count=1000, block=1000)
        with db:  # one SQLite transaction
            for entry_id, event in streams[0][1] if streams else []:
                if not is_known(event):
                    sys.exit(f"the entry {entry_id.decode()} has an unknown form; use a feed without COMMANDS or STREAMENDS")
                if b"key" in event:
                    apply(db, synod, event)
                elif b"first-slot" in event:
                    flush(db, event)
                elif event[b"op"] == b"marker" and event[b"snapshot"] == b"done":
                    done = int(event[b"time"]) > until_ms
                db.execute("REPLACE INTO position VALUES (?, ?)", (feed, entry_id))


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("feed")
    parser.add_argument("file", help="the SQLite database")
    parser.add_argument("urls", nargs="+", help="nodes, such as redis://127.0.0.1:7001")
    parser.add_argument("--once", action="store_true", help="exit when the copy has caught up")
    options = parser.parse_args()
    until_ms = time.time() * 1000 if options.once else float("inf")
    db = sqlite3.connect(options.file)
    db.executescript(SCHEMA)
    for url in itertools.cycle(options.urls):
        try:
            return follow(db, redis.from_url(url, socket_timeout=15), options.feed, until_ms)
        except redis.AuthenticationError as error:
            sys.exit(str(error))
        except (redis.ConnectionError, redis.TimeoutError):
            time.sleep(0.2)
        except redis.ResponseError as error:
            if not str(error).startswith(TEMPORARY):
                sys.exit(str(error))  # FEEDGAP, NOFEED and NOPERM need an operator
            time.sleep(0.2)


if __name__ == "__main__":
    main()
