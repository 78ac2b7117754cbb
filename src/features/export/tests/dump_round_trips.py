#!/usr/bin/env python3
"""Checks that random states survive DUMP and RESTORE, and export and import: within synod, and
through each installed Redis and Valkey. Also checks pipes, and dumps with keys that synod cannot store.

Usage: PYTHONPATH=tests/real dump_round_trips.py SYNOD
"""
import contextlib
import gzip
import os
import pathlib
import random
import signal
import subprocess
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
sys.path += [os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../../../tests", folder) for folder in ("rdb", "redis")]
from harness import Err, Redis, Skip, die_with_parent, expect, main, scenario
from random_states import FIELD_EXPIRY_MAX, claim_order, describe_all, random_commands, without_newer_state
from references import programs


def synod(c, *args, status=0, **more):
    done = subprocess.run([c.synod, *args, "--at", f"{c.any().host}:{c.any().port}"], capture_output=True, timeout=120, check=False, **more)
    expect(done.returncode == status, f"synod {' '.join(args)} exited with {done.returncode}:", done.stderr[-800:])
    return done


def expect_same(what, expected, got, view=lambda about: about):
    expect(sorted(expected) == sorted(got), what, "changed the keys:", set(expected) ^ set(got))
    for key, about in expected.items():
        expect(view(about) == view(got[key]), what, f"changed {key}:\n{view(about)}\n{view(got[key])}".replace("z" * 64, "z"))


def restore_all(target, state, payloads):
    expect(target.do("FLUSHALL") == b"OK")
    replies = target.pipeline([("RESTORE", key, max(state[key][1], 0), payload, "ABSTTL") for key, payload in zip(state, payloads)])
    expect(set(replies) <= {b"OK"}, "RESTORE failed:", [(key, state[key], r) for key, r in zip(state, replies) if r != b"OK"][:1])


def copy_by_dump(source, target, state):
    restore_all(target, state, source.pipeline([("DUMP", key) for key in state]))


@contextlib.contextmanager
def real_server(env, program, dump):
    """Starts Redis or Valkey from a dump, with all of its checks of dumps enabled."""
    path = pathlib.Path(env.dir, "dump.rdb")
    path.write_bytes(dump)
    with Redis("--sanitize-dump-payload", "yes", program=program, load=path) as server, server.conn() as conn:
        yield conn


def check_migrate(c, conn, real, state):
    """Moves keys to the real server and back. MIGRATE sends a relative TTL, so deadlines may shift."""
    def view(about):
        return about[0], about[1] > 0, about[2]
    state = {key: about for key, about in state.items() if about[1] < 2**62}
    conn.pipeline([("DEL", key) for key in conn.do("KEYS", "*") if key not in state])
    real.do("FLUSHALL")
    for source, target, port in ((conn, real, real.sock.getpeername()[1]), (real, conn, c.any().port)):
        reply = source.do("MIGRATE", "127.0.0.1", port, "", 0, 60000, "KEYS", *state)
        expect(reply == b"OK" and source.do("DBSIZE") == 0, "MIGRATE failed:", reply)
        expect_same("MIGRATE", state, describe_all(target), view)


def through_real_server(env, c, conn, program, state):
    """Moves `state`, which synod holds, to a real server and back, by file and by DUMP."""
    version = subprocess.run([program, "--version"], capture_output=True, text=True, check=True).stdout
    release = tuple(int(n) for n in version.split("v=")[1].split(".")[:2])
    target = "redis-7.0" if release < (8, 8) else "valkey" if version.startswith("Valkey") else "redis"
    if target == "redis-7.0":
        for key in [key for key, (kind, _, value) in state.items() if kind == b"hash" and max(field[2] for field in value) > 0]:
            conn.do("DEL", key)
        state = describe_all(conn)

    def view(about):
        return about if target == "redis" else without_newer_state(about, target == "valkey")
    with real_server(env, program, synod(c, "export", "-", "--for", target).stdout) as real:
        expect_same(f"export to {program}", state, describe_all(real), view)
        copy_by_dump(real, conn, state)
        expect_same(f"DUMP from {program}", state, describe_all(conn), view)
        if target == "redis":
            copy_by_dump(conn, real, state)
            expect_same(f"DUMP to {program}", state, describe_all(real))
        expect(real.do("SAVE") == b"OK")
        check_migrate(c, conn, real, {key: about for key, about in state.items() if target == "redis" or about[0] not in (b"hash", b"stream")})
        if target == "redis":  # Its own states have other encodings, such as deleted entries within a stream's node.
            real.pipeline(random_commands(env.rng if env.long else random.Random(2), 100))
            native = describe_all(real)
            copy_by_dump(real, conn, native)
            expect_same(f"DUMP of a state that {program} has built", native, describe_all(conn))
    conn.do("FLUSHALL")
    synod(c, "import", f"{env.dir}/dump.rdb")
    expect_same(f"import from {program}", state, describe_all(conn), view)


@scenario(limit=600, backends=("epoll",))
def random_states_survive_dumps(env):
    c, path = env.cluster(nodes=1, groups=2).up(), f"{env.dir}/synod.rdb"
    with c.any().conn() as conn:
        for seed in env.scale([1], [env.rng.randrange(2**32) for _ in range(8)]):
            print(f"# states of seed {seed}")
            conn.do("FLUSHALL")
            conn.pipeline(random_commands(random.Random(seed), env.scale(120, 300)))
            state = describe_all(conn)
            synod(c, "export", path)
            payloads = conn.pipeline([("DUMP", key) for key in state])
            order = claim_order(conn, state)
            restore_all(conn, state, payloads)
            expect_same("DUMP and RESTORE", state, describe_all(conn))
            expect(env.long or any(ids != sorted(ids) for ids in order.values()), "no entries were released out of order")
            expect(claim_order(conn, state) == order, "RESTORE changed the order of released entries")
            for program in [None, *programs()]:
                synod(c, "import", path, "--replace")
                expect_same("export and import", state, describe_all(conn))
                if program:
                    through_real_server(env, c, conn, program, state)


@scenario(limit=60, backends=("epoll",))
def migrate_moves_a_key_between_databases_but_does_not_lose_it_by_moving_it_onto_itself(env):
    c = env.cluster(nodes=1, groups=2).up()
    with c.any().conn() as conn:
        def migrate(*args):
            return conn.do("MIGRATE", "localhost", c.any().port, "key", *args)
        conn.do("SET", "key", "value", "EX", 100000)
        expect("was written during MIGRATE" in migrate(0, 60000, "REPLACE") and conn.do("GET", "key") == b"value")
        expect([migrate(3, 60000), migrate(3, 60000)] == [b"OK", b"NOKEY"])
        expect(conn.pipeline([("SELECT", 3), ("GET", "key"), ("PERSIST", "key")]) == [b"OK", b"value", 1])


@scenario(limit=120, backends=("epoll",))
def the_largest_values_survive_export_and_import(env):
    if not env.long:
        raise Skip("runs only with --long")
    c, value = env.cluster(nodes=1, groups=2, log_mib=64).up(), b"v" * (32 << 20)
    expect(c.execute("RPUSH", "list", value) == 1 and c.execute("SET", "string", value) == b"OK")
    done = synod(c, "import", "-", "--replace", input=synod(c, "export", "-").stdout)
    expect(b"1 list" in done.stdout and c.execute("LLEN", "list") == 1, done.stdout)


@scenario(limit=60, backends=("epoll",))
def export_and_import_work_through_pipes(env):
    c, fifo = env.cluster(nodes=1, groups=2).up(), f"{env.dir}/fifo"
    at, values = f"{c.any().host}:{c.any().port}", {b"large": env.rng.randbytes(1500000), b"zeros": bytes(40)}
    for key, value in values.items():
        c.execute("SET", key, value)
    done = synod(c, "export", "-")
    dump = done.stdout
    expect(b"exported 2 keys" in done.stderr, done.stderr)

    def expect_imported(*args, **more):
        c.execute("FLUSHALL")
        synod(c, "import", *args, **more)
        expect(c.execute("MGET", *values) == list(values.values()), "the import from", args, "lost keys")
    expect_imported("-", input=dump + b"0123456789abcdef" * 2 + b"01234567")  # as from `redis-cli --rdb -`
    with open(f"{env.dir}/redirected", "w+b") as f:
        subprocess.run([c.synod, "export", "/dev/stdout", "--at", at], stdout=f, stderr=subprocess.DEVNULL, check=True)
        f.seek(0)
        expect_imported("/dev/stdin", stdin=f)
    os.mkfifo(fifo)
    with subprocess.Popen([c.synod, "export", fifo, "--at", at], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as export:
        pathlib.Path(f"{env.dir}/packed").write_bytes(gzip.compress(pathlib.Path(fifo).read_bytes(), 1))
    expect(export.returncode == 0 and pathlib.Path(fifo).is_fifo(), "the export to a named pipe failed")
    with subprocess.Popen(["sh", "-c", 'exec gzip -d <"$0" >"$1"', f"{env.dir}/packed", fifo], preexec_fn=die_with_parent):
        expect_imported(fifo)

    # An export that waits for its reader ends on a signal or when the reader leaves.
    for stop in (lambda p: p.send_signal(signal.SIGTERM), lambda p: p.stdout.close()):
        with subprocess.Popen([c.synod, "export", "-", "--at", at], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as export:
            expect(export.stdout.read(5) == b"REDIS")
            stop(export)
            expect(export.wait(60) == 1 and not c.execute("SNAPSHOT", "LIST"), "the stopped export left its snapshot")

    c.execute("FLUSHALL")
    after_zeros = b"REDIS0010\x00\x01a\x01b\x00\x01c\x28" + bytes(20)  # looks like a dump without a checksum
    for truncated in (b"", dump[:9], dump[:len(dump) // 2], dump[:-8], dump[:-1], after_zeros):
        synod(c, "import", "-", input=truncated, status=1)
        expect(c.execute("DBSIZE") == 0, "a truncated dump of", len(truncated), "bytes wrote keys")


@scenario(limit=60, backends=("epoll",))
def keys_that_synod_cannot_store_are_reported_and_skipped(env):
    def text(s):
        return (bytes([len(s)]) if len(s) < 64 else b"\x80" + len(s).to_bytes(4, "big")) + s
    c = env.cluster(nodes=1, groups=2).up()
    # An insert position, and one item of each tag: a string, an integer, a float and a short string.
    array = b"\x04\x01\x03" + b"\x00\x00" + text(b"a longer text") + b"\x01\x01" + bytes(8) + b"\x02\x02" + bytes(8) + b"\x03\x03" + text(b"v")
    vector_set = bytes.fromhex("81bde72da2bb1eb400" "0202" "00")
    too_long = b"\x41\x2d" + text(b"item") * 300 + text(bytes((32 << 20) + 1))
    dump = (b"REDIS0014" + b"\x00" + text(b"first") + text(b"1") + b"\x1c" + text(b"an\narray") + array + b"\x07" + text(b"vectors") + vector_set +
            b"\x01" + text(b"list") + too_long + b"\xfe\x01\x00" + text(b"other") + text(b"2") + b"\xfe\x00\x00" + text(b"last") + text(b"3") + b"\xff" + bytes(8))
    done = synod(c, "import", "-", input=dump, status=1)
    for line in (b"'an?array' in database 0: synod does not support its type, array", b"'vectors' in database 0: synod does not support its type, vectorset",
                 b"'list' in database 0: it has a value that is larger", b"3 keys were skipped"):
        expect(line in done.stderr, line, "is missing from", done.stderr)
    expect(b"imported 3 keys" in done.stdout and sorted(c.execute("KEYS", "*")) == [b"first", b"last"], done.stdout)
    synod(c, "import", "-", "--database", "1", input=dump)

    # Valkey accepts later deadlines for hash fields than Redis does.
    synod(c, "import", "-", input=b"VALKEY080\x16" + text(b"h") + b"\x01" + text(b"f") + text(b"v") + (2**53).to_bytes(8, "little") + b"\xff" + bytes(8))
    expect(c.execute("HPEXPIRETIME", "h", "FIELDS", 1, "f") == [FIELD_EXPIRY_MAX], "the deadline was not reduced")
    expect(isinstance(c.any().do("HPEXPIREAT", "h", FIELD_EXPIRY_MAX + 1, "FIELDS", 1, "f"), Err), "a deadline that Redis rejects was accepted")


if __name__ == "__main__":
    sys.exit(main())
