#!/usr/bin/env python3
"""Runs the commands of docs/how-to/migrate.md. Only the addresses are replaced.

Usage: migrate_guide.py SYNOD
"""
import os
import pathlib
import re
import sys
import textwrap

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import expect, main, run, scenario
from sources import REDIS_7, Server, contents, expect_equal, for_kinds, program

GUIDE = pathlib.Path(__file__).resolve().parents[3] / "docs/how-to/migrate.md"
WAIT_FOR_COPY = "until grep -q '^following' output; do kill -0 $migration; sleep 0.1; done"


def set_up(env, kind):
    """Returns a source with data, a synod node, a function that runs shell lines, and the guide's blocks."""
    source, node = Server(env, kind, password="admin"), env.cluster(groups="auto").up().nodes[0]
    with source.conn() as c:
        c.pipeline([("SET", f"key{i}", i, "EX", 3600) for i in range(996)] + [("HSET", "hash", "f", 1), ("XADD", "stream", "*", "f", 1),
                                                                               ("XGROUP", "CREATE", "stream", "g", 0), ("SELECT", 1), ("SADD", "set", 1), ("RPUSH", "list", 1)])
    text = GUIDE.read_text()
    for name, address in {"old-redis:6379": f"127.0.0.1:{source.port}", "-h old-redis": f"-p {source.port}", "10.0.0.1:6379": f"127.0.0.1:{node.port}",
                          "-h 10.0.0.1": f"-p {node.port}"}.items():
        text = text.replace(name, address)
    programs = pathlib.Path(env.dir, "bin")
    programs.mkdir()
    (programs / "synod").symlink_to(env.synod)
    (programs / "redis-cli").write_text(f'#!/bin/sh\nexec {program(kind, "cli")} --no-auth-warning -a admin "$@"\n')
    (programs / "redis-cli").chmod(0o755)

    def shell(*lines):
        script = "\n".join(["trap 'kill $migration 2>/dev/null || true; cat output' EXIT", *lines])
        done = run(["bash", "-ec", script], timeout=150, cwd=env.dir, env={**os.environ, "PATH": f"{programs}:{os.environ['PATH']}"})
        expect(done.returncode == 0, done.stdout[-1500:], done.stderr[-1500:])
        return done.stdout + done.stderr
    return source, node, shell, [textwrap.dedent(block).strip() for block in re.findall(r"```sh\n(.*?)```", text, re.S)]


def in_background(command):
    return f"{command} >output 2>&1 &\nmigration=$!\n{WAIT_FOR_COPY}"


def the_guide_migrates_a_server(env, kind):
    source, node, shell, (create_user, enlarge_backlog, migrate, verify, promote, *_) = set_up(env, kind)
    output = shell(create_user, enlarge_backlog, in_background(migrate), verify, promote, "wait $migration")
    for text in ("copied 1000 keys", "compared 1000 keys and 0 function libraries: no differences", "refuses writes until it restarts", "promoted: synod accepts writes"):
        expect(text in output and text in GUIDE.read_text(), text, "is missing:", output)
    expect("warning" not in output and source.do("ACL", "LOG") == [], output, source.do("ACL", "LOG"))
    expect_equal(contents(source), contents(node))
    expect(source.do("SET", "key1", "lost").startswith("NOREPLICAS") and node.do("SET", "key1", "new") == b"OK")


@scenario()
def the_guide_abandons_a_migration_and_starts_another(env):
    source, node, shell, (create_user, _, migrate, _, promote, abandon, *_) = set_up(env, REDIS_7)
    shell(create_user, in_background(migrate), abandon, "wait $migration || true", f"redis-cli -p {node.port} SET stray 1 2>&1 | grep -qx OK",
          "rm output", in_background(migrate + " --replace"), promote)
    expect_equal(contents(source), contents(node))


@scenario()
def the_guide_migrates_without_psync(env):
    source, node, shell, (create_user, _, migrate, verify, promote, *_) = set_up(env, REDIS_7)
    output = shell(create_user + " -psync +psubscribe allchannels", in_background(migrate), verify, promote, "wait $migration")
    expect("SCAN" in output, output)
    expect_equal(contents(source), contents(node))


def the_guide_returns_to_the_old_server(env, kind):
    guide = GUIDE.read_text()
    source, node, shell, (create_user, _, migrate, _, _, _, promote, mirror, switch_back, _) = set_up(env, kind)
    output = shell(create_user, in_background(migrate), promote, "wait $migration", in_background(mirror).replace("^following", "^mirroring"),
                   f"redis-cli -p {node.port} RPUSH later 1 2>/dev/null", switch_back, "wait $migration")
    for text in ("0 keys waiting, 0 keys refused", "accepts writes, and synod is read-only"):
        expect(text in output and text in guide, text, "is missing:", output)
    expect_equal(contents(node), contents(source))
    expect(source.do("RPUSH", "later", 2) == 2 and source.do("ACL", "LOG") == [])


if __name__ == "__main__":
    for_kinds(the_guide_migrates_a_server)
    for_kinds(the_guide_returns_to_the_old_server)
    sys.exit(main())
