#!/usr/bin/env python3
"""Keyspace notifications: random commands of all types produce the same events on three nodes as on
redis-server.

Usage: events.py SYNOD [--long]
"""
import itertools
import os
import random
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
sys.path.append(os.path.join(os.path.dirname(os.path.abspath(__file__)), "../redis"))
import references
import versions
from differential import AREAS, Words
from harness import Conn, Skip, expect, main, scenario
from programs import tool


class Side:
    def __init__(self, writer, listener):
        self.writer, self.listener = writer, listener
        expect(writer.do("CONFIG", "SET", "notify-keyspace-events", "EAn") == b"OK")
        listener.do("PSUBSCRIBE", "*")

    def events(self, *commands):
        """Runs the commands and returns their events, with consecutive duplicates merged."""
        self.writer.pipeline([*commands, ("PUBLISH", "end", "")])
        return [event for event, _ in itertools.groupby(iter(lambda: tuple(self.listener.reply()[2:]), (b"end", b"")))]


@scenario(limit=300, backends=("epoll",))
def keyspace_events_match_redis(env):
    tool("redis-server")
    servers = [references.Server(program) for program in references.programs()]
    for server in servers:
        env.cleanup(server.close)
    usable = [server for server in servers if server.is_reference or server.release == (7, 0)]
    if not usable:
        raise Skip("the comparison needs Redis 7.0 or 8.8")
    redis = max(usable, key=lambda server: server.release)
    a, b, _ = env.cluster(groups=4).up().nodes
    sides = Side(a.conn(), b.conn()), Side(*(Conn(("127.0.0.1", redis.port)) for _ in range(2)))
    wrong, seen = {}, set()
    for area in sorted(set(AREAS) - {"scripts", "lcs"}):
        if not versions.has_area(redis, area):
            continue
        w = Words(random.Random(area))
        for side in sides:
            side.events(["FLUSHALL"])
        for i, command in enumerate(versions.adapt(redis, (AREAS[area](w) for _ in range(env.scale(300, 5000))))):
            alone = i % 4 or command[0].upper().startswith((b"FLUSH", b"KEYS"))
            ours, theirs = (side.events(*([command] if alone else [["MULTI"], command, ["EXEC"]])) for side in sides)
            seen |= {name for name, _ in ours}
            if ours != theirs:
                wrong.setdefault(command[0].upper(), (command, ours, theirs))
    for case in wrong.values():
        print("#", *case)
    expect(not wrong and len(seen) > 45, len(seen), "kinds of events; wrong:", *wrong)


if __name__ == "__main__":
    sys.exit(main())
