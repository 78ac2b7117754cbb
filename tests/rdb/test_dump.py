#!/usr/bin/env python3
"""Loads a redis-server dump through synod's commands, restores it into another redis-server with
DUMP and RESTORE, and compares the two.

Usage: test_dump.py RDB_COMMANDS REDIS_DRIVE
"""
import subprocess
import sys
import threading

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from redis_data import Redis, describe, differences, fill
from harness import encode


def execute(drive, requests, count):
    """Sends the two batches in `requests`. Prints errors from the first. Returns the `count`
    replies to the second, each a bulk string or None.
    """
    mark = encode(["SET", "mark", "=mark="]) + encode(["GET", "mark"])
    with subprocess.Popen([drive], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        writer = threading.Thread(target=lambda: (process.stdin.write(requests[0] + mark + requests[1]), process.stdin.close()))
        writer.start()
        while (line := process.stdout.readline()) != b"=mark=\r\n":
            if not line:
                raise AssertionError("redis_drive exited early")
            if line[:1] == b"-" and b"unknown command" not in line:
                print(line)
        replies = []
        for _ in range(count):
            size = int(process.stdout.readline()[1:])
            replies.append(None if size < 0 else process.stdout.read(size + 2)[:-2])
        writer.join()
    return replies


def fields_that_expire(to_commands, drive, path):
    """Checks hash field expiry by a round trip through synod alone, because the installed
    redis-server may not support it.
    """
    far = 4 * 10**12
    commands = encode(["HSET", "h", "f0", "v0", "f1", "v1", "f2", "v2"])
    commands += b"".join(encode(["HPEXPIREAT", "h", far + 10 * i, "FIELDS", 1, f"f{i}"]) for i in (2, 1))
    dump, = execute(drive, (commands, encode(["DUMP", "h"])), 1)
    with open(path, "wb") as f:
        f.write(b"REDIS0012" + dump[:1] + b"\x01h" + dump[1:-10] + b"\xff" + bytes(8))
    back = subprocess.run([to_commands, path], capture_output=True, check=True).stdout
    if sorted(back.split(b"\r\n")) != sorted(commands.split(b"\r\n")):
        raise AssertionError(f"{dump} of {commands} became {back}")


def main(to_commands, drive):
    with Redis() as source, Redis() as target:
        fill(source.client)
        source.client.function_flush()
        source.client.save()
        commands = subprocess.run([to_commands, "--exact", source.dump], capture_output=True, check=True).stdout
        there = describe(source.client)
        functions = there.pop("functions")
        dumps = execute(drive, (commands, b"".join(encode(["DUMP", key]) for key in there)), len(there))
        for (key, about), dump in zip(there.items(), dumps):
            if dump:  # a missing key shows up in the comparison below
                target.client.restore(key, max(about[1], 0), dump, absttl=about[1] > 0)
        results = differences({**there, "functions": functions}, describe(target.client))
        if results:
            raise AssertionError("the databases differ:\n" + "\n".join(results))
        print(f"{len(there)} keys are the same")
        fields_that_expire(to_commands, drive, f"{source.dir}/fields.rdb")


main(*sys.argv[1:])
