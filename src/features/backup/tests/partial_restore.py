#!/usr/bin/env python3
"""Restores some keys of a continuous backup into a running cluster (`synod restore --at`), and
checks how `synod status` reports the backup.

Usage: PYTHONPATH=tests/real partial_restore.py SYNOD
"""
import datetime
import os
import pathlib
import random
import re
import signal
import subprocess
import sys
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
sys.path += [os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../../../tests", folder) for folder in ("rdb", "redis")]
from authority import SHIFT, Authority
from harness import expect, main, peak_memory_mib, run, scenario, until
from random_states import describe_all, random_commands

ONE = ("epoll",)


def long_scenario(fn):
    return scenario(limit=300, backends=ONE)(fn) if "--long" in sys.argv else fn


def start(env, *options):
    c = env.cluster(nodes=1, groups=2, log_mib=8)
    c.nodes[0].extra += options
    return c.up().nodes[0]


def start_with_backup(env, *options):
    n = start(env, "--backup-target", f"{env.dir}/backup", *options)
    until(60, "the first restore point exists", lambda: last_point_ms(n))
    return n


def last_point_ms(n):
    return n.status()["cluster"]["backup"]["last_point_ms"]


def moment():
    """Returns a millisecond that has ended, and that is not before any acknowledged write."""
    ms = time.time_ns() // 10**6
    time.sleep(0.005)
    return ms


def restore_command(env, source, ms, target, *options):
    until(60, "the backup has reached the restore point", lambda: last_point_ms(source) >= ms)
    os.makedirs(f"{env.dir}/scratch", exist_ok=True)
    to = datetime.datetime.fromtimestamp(ms // 1000, datetime.timezone.utc).strftime(f"%Y-%m-%dT%H:%M:%S.{ms % 1000:03}Z")
    return ["env", f"TMPDIR={env.dir}/scratch", env.synod, "restore", "--from", f"{env.dir}/backup", "--to", to,
            "--at", f"{target.host}:{target.port}", *options]


def restore(env, *args, status=0):
    done = run(restore_command(env, *args), timeout=240)
    expect(done.returncode == status, f"the restore exited with {done.returncode}:", done.stdout, done.stderr)
    expect(not os.listdir(f"{env.dir}/scratch"), "the scratch directory was not deleted")
    return done.stdout + done.stderr


def expect_state(conn, expected):
    got = describe_all(conn)
    expect(got == expected, "these keys differ:", [key for key in {*got, *expected} if got.get(key) != expected.get(key)][:10])


def fill_large(conn, items, size):
    """Creates one key of each type that the restore must read in several parts."""
    padded = [b"%08d" % i + b"x" * size for i in range(items)]
    for at in range(0, items, 100):
        batch = padded[at:at + 100]
        replies = conn.pipeline([("RPUSH", "large:list", *batch), ("SADD", "large:set", *batch),
                                 ("ZADD", "large:zset", *(x for item in batch for x in (at / 3, item))),
                                 ("HSET", "large:hash", *(x for item in batch for x in (item[:8], item))),
                                 *(("XADD", "bull:large:stream", "*", "field", item) for item in batch)])
        expect(replies[0] == at + len(batch), replies[:5])
    conn.do("HPEXPIREAT", "large:hash", 2**42, "FIELDS", 2, padded[0][:8], padded[-1][:8])
    conn.do("XGROUP", "CREATE", "bull:large:stream", "workers", 0)
    conn.do("XREADGROUP", "GROUP", "workers", "one", "COUNT", 3, "STREAMS", "bull:large:stream", ">")
    conn.do("PEXPIREAT", "large:set", 2**42)
    expect(conn.do("SET", "large:string", os.urandom(2 << 20), "PXAT", 2**42) == b"OK")


@scenario(limit=180, backends=ONE)
def all_types_come_back_under_other_colocation_rules_and_only_the_chosen_keys_change(env):
    source, other = start_with_backup(env), start(env, "--colocate", "none", "--databases", "2")
    with source.conn() as conn, other.conn() as other_conn:
        conn.pipeline(random_commands(env.rng if env.long else random.Random(1), env.scale(60, 300)))
        fill_large(conn, *env.scale((300, 8000), (20000, 1000)))
        conn.pipeline([("SELECT", 3), ("MSET", "a:1", "old", "a:2", "old", "b:1", "old"), ("SET", "a:3", "old", "PX", 1500),
                       ("HSET", "a:4", "field", "old"), ("HPEXPIRE", "a:4", 1500, "FIELDS", 1, "field")])
        before = moment()
        alive = conn.do("EXISTS", "a:3", "a:4") == 2
        conn.do("SELECT", 0)
        state = describe_all(conn)
        conn.pipeline([("FLUSHALL",), ("SELECT", 3), ("SET", "a:1", "new")])
        time.sleep(max(0, before / 1000 + 1.6 - time.time()))

        output = restore(env, source, before, source, "--match", "a:*", "--db", "3")
        expect(conn.do("MGET", "a:1", "a:2", "b:1") == [b"new", b"old", None] and conn.do("DBSIZE") == 2, output)
        expect("1 keys already existed" in output and (not alive or "2 keys have expired" in output), output)
        restore(env, source, before, source, "--db", "3", "--replace")
        expect(conn.do("MGET", "a:1", "a:2", "b:1") == [b"old"] * 3)
        expect(conn.pipeline([("SELECT", 0), ("DBSIZE",)])[1] == 0, "another database was restored")
        expect("no key matches" in restore(env, source, before, source, "--match", "absent", status=1))

        expect("has only 2 databases" in restore(env, source, before, other, status=1))
        expect_state(other_conn, state)
    status = run([env.synod, "status", "--at", f"{source.host}:{source.port}"]).stdout
    expect("backup: the last restore point is " in status, status)
    expect("backup" not in other.status()["cluster"])


@scenario(limit=180, backends=ONE)
def a_restore_of_a_few_keys_reads_only_their_part_of_the_full_backup(env):
    n = start_with_backup(env)
    keys = {"plain": "plain", "bull:mail:17": "bull:mail:17", "a*b": "a\\*b", "{u1}:name": "{u1}:*"}
    with n.conn() as conn:
        for at in range(0, 1024, 32):
            conn.pipeline([("SET", f"filler{i}", os.urandom(64 << 10)) for i in range(at, at + 32)])
        conn.pipeline([("RPUSH", key, *(f"{i:0100}" for i in range(500))) for key in keys])
        requested = conn.do("SYNOD", "BACKUP", "CREATE")
        until(60, "the full backup is complete", lambda: int(re.search(rb"backup_last_full_ms:(\d+)", n.do("INFO"))[1]) >= requested)
        conn.pipeline([("RPUSH", key, "from the log") for key in keys])
        ms = moment()
        conn.do("DEL", *keys)
        for key, pattern in keys.items():
            done = run(["sh", "-c", '"$@" && cat /proc/$$/io', "sh", *restore_command(env, n, ms, n, "--match", pattern)], timeout=120)
            expect(conn.do("LLEN", key) == 501, key, done.stderr)
        read_mib = int(re.search(r"rchar: (\d+)", done.stdout)[1]) >> 20
        expect(read_mib < 32, f"the restore of one slot has read {read_mib} of 64 MiB")


@scenario(backends=ONE)
def a_restore_stops_if_the_cluster_rejects_its_keys(env):
    n = start_with_backup(env)
    n.do("EVAL", "for i = 1, 20000 do redis.call('SET', i, i) end", 0)
    ms = moment()
    n.do("FLUSHALL"), n.do("ACL", "SETUSER", "default", "-set", "-restore")
    expect("stopped after the cluster rejected" in (output := restore(env, n, ms, n, status=1)), output)
    expect(n.do("DBSIZE") == 0)


def recorded_points(env, n, count):
    points = re.findall(r"restore point before it is (\S+)", run([env.synod, "history", "--at", f"{n.host}:{n.port}"]).stdout)
    expect(len(points) == count, "the history must have each flush at once:", points)
    return sorted(round(datetime.datetime.fromisoformat(p).timestamp() * 1000) for p in points)


@scenario(limit=180, backends=ONE)
def the_recorded_point_of_any_flush_has_the_writes_just_before_it(env):
    flushes = [[("FLUSHDB",)], [("MULTI",), ("FLUSHDB",), ("EXEC",)], [("EVAL", "redis.call('flushdb')", 1, "a")], [("FLUSHALL",)]]
    c = env.cluster(groups=env.rng.choice((1, 16)), log_mib=8)
    for n in c.nodes:
        n.extra += ("--backup-target", f"{env.dir}/backup")
    n = c.up().nodes[0]
    until(60, "the first restore point exists", lambda: last_point_ms(n))
    for i, flush in enumerate(flushes * 3):
        with c.nodes[i % 3].conn() as conn:
            conn.pipeline([("MSET", "a", i, "b", i), ("SET", "c", i), *flush, ("SET", "a", "later")])
    with n.conn() as conn:
        conn.do("SELECT", 1)
        for i, ms in enumerate(recorded_points(env, n, 12)):
            restore(env, n, ms, n, "--db", "0", "--into-db", "1", "--replace")
            expect(conn.do("MGET", "a", "b", "c") == [b"%d" % i] * 3, "flush", i, conn.do("MGET", "a", "b", "c"))
    expect("would be overwritten" in restore(env, n, ms, n, "--replace", "--dry-run"))
    expect(n.do("MGET", "a", "b") == [b"later", None])


@scenario(limit=180, backends=ONE)
def the_recorded_point_of_a_swap_or_a_deletion_by_pattern_has_the_writes_just_before_it(env):
    mistakes = [[("DELMATCH", "*")], [("SWAPDB", 0, 2)], [("MULTI",), ("SWAPDB", 0, 3), ("EXEC",)], [("DELMATCH", "k*")]]
    c = env.cluster(groups=16, log_mib=8)
    for n in c.nodes:
        n.extra += ("--backup-target", f"{env.dir}/backup")
    n, keys = c.up().nodes[0], [f"k{i}" for i in range(20)]
    until(60, "the first restore point exists", lambda: last_point_ms(n))
    for i, mistake in enumerate(mistakes * 2):
        with c.nodes[i % 3].conn() as conn, c.nodes[(i + 1) % 3].conn() as other:
            other.pipeline([("SET", key, i) for key in keys])
            conn.pipeline(mistake)
    with n.conn() as conn:
        conn.do("SELECT", 1)
        for i, ms in enumerate(recorded_points(env, n, 8)):
            restore(env, n, ms, n, "--db", "0", "--into-db", "1", "--replace")
            expect(conn.do("MGET", *keys) == [b"%d" % i] * len(keys), "mistake", i, conn.do("MGET", *keys))


@scenario(limit=180, backends=ONE)
def the_runbook_undoes_a_flush_with_tls_a_password_and_an_encrypted_backup(env):
    ca, key, c = Authority(env), pathlib.Path(env.dir, "master.key"), env.cluster(nodes=1, groups=1, log_mib=8)
    key.touch(0o600)
    key.write_text(os.urandom(32).hex() + "\n")
    n = c.nodes[0]
    n.extra += ("--backup-target", f"{env.dir}/backup", "--encryption-key-file", str(key), "--tls-port", str(n.port + SHIFT), *ca.server_args())
    c.up()
    until(60, "the first restore point exists", lambda: last_point_ms(n))
    conn, busy = n.conn(), [b"busy\n%d" % i for i in range(150)]
    conn.pipeline([("SET", "next-order", 5000), ("RPUSH", "ledger", *range(2000)), *(("SADD", k, 1) for k in busy), ("FLUSHALL",),
                   *(("INCR", k) for k in ("next-order", *busy))])
    [ms] = recorded_points(env, n, 1)
    until(60, "the backup has reached the restore point", lambda: last_point_ms(n) >= ms)
    conn.pipeline([("ACL", "SETUSER", "admin", "on", ">sesame", "~*", "+@all"), ("AUTH", "admin", "sesame"), ("ACL", "SETUSER", "default", "off")])

    def shell(line):
        line = line.replace("s3://backups/synod", "backup").replace("10.0.0.1:6379", f"127.0.0.1:{n.port + SHIFT}")
        return run(["bash", "-ec", line.replace("synod ", env.synod + " ")], cwd=env.dir, check=True,
                   env={**os.environ, "SYNOD_CACERT": f"{ca.dir}/ca.crt", "SYNOD_USER": "admin", "SYNOD_PASSWORD": "sesame"}).stdout
    guide = (pathlib.Path(__file__).parent / "../../../../docs/how-to/recover.md").read_text().split("## Undo a flush")[1].split("\n## ")[0]
    find, define, preview, copy, copy_aside = re.findall(r"^ +\$ (.*)", guide, re.M)
    define = re.sub(r"2026\S+Z", shell(find).split()[-1], define) + ";"
    expect("151 more keys exist, and would be skipped" in shell(define + preview) and conn.do("DBSIZE") == 151)
    skipped = pathlib.Path(env.dir, "skipped.txt").read_text().splitlines()
    expect(sorted(skipped) == sorted(['db 0 "next-order"', *(f'db 0 "busy\\x0a{i}"' for i in range(150))]), skipped)
    output = shell(define + copy)
    expect(output.count('  db 0 "') == 100 and "and 51 more" in output and conn.do("LLEN", "ledger") == 2000, output)
    shell(define + copy_aside)
    expect(conn.pipeline([("GET", "next-order"), ("SELECT", 9), ("GET", "next-order"), ("DBSIZE",)]) == [b"1", b"OK", b"5000", 1])


@long_scenario
def a_key_that_is_larger_than_the_memory_budget_is_restored_within_it(env):
    n, value = start_with_backup(env), os.urandom(50) * 160
    with n.conn(120) as conn:
        for at in range(0, 24000, 100):
            conn.do("HSET", "large", *(x for field in range(at, at + 100) for x in (field, value)))
        before = moment()
        conn.do("UNLINK", "large")
        used_mib = peak_memory_mib(restore_command(env, n, before, n, "--memory", "128mb"))
        expect(conn.do("HLEN", "large") == 24000)
        expect(used_mib < 128, f"the restore used {used_mib} MiB")


def scratch_files(env):
    return [path for path in pathlib.Path(env.dir, "scratch").rglob("*") if path.is_file()]


@long_scenario
def the_scratch_copy_is_private_and_encrypted_and_is_deleted_after_any_signal(env):
    n, secret = start_with_backup(env), os.urandom(24).hex().encode()
    with n.conn() as conn:
        conn.pipeline([("SET", b"%d" % i, os.urandom(200)) for i in range(20000)] + [("SET", secret, secret[::-1])])
    command = restore_command(env, n, moment(), n, "--replace")
    for number in (signal.SIGINT, signal.SIGKILL):
        expect(n.do("CLIENT", "PAUSE", 60000, "WRITE") == b"OK")  # keeps the restore from finishing
        with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, start_new_session=True) as process:
            expect(any(b"copying" in line for line in process.stderr), "the restore ended early")
            contents = b"".join(path.read_bytes() for path in scratch_files(env))
            expect(len(contents) > 4e6 and secret not in contents and secret[::-1] not in contents, len(contents))
            expect([path.stat().st_mode & 0o777 for path in pathlib.Path(env.dir, "scratch").iterdir()] == [0o700])
            os.killpg(process.pid, number)
        until(30, "the scratch directory is deleted", lambda: not os.listdir(f"{env.dir}/scratch"))
        n.do("CLIENT", "UNPAUSE")


@long_scenario
def a_damaged_backup_changes_nothing_in_the_cluster(env):
    n = start_with_backup(env)
    with n.conn() as conn:
        conn.pipeline([("SET", i, os.urandom(100)) for i in range(5000)])
        before = moment()
        conn.do("FLUSHALL")
        until(60, "the backup has the keys", lambda: last_point_ms(n) >= before)
        largest = max((path for path in pathlib.Path(env.dir, "backup").rglob("*") if path.is_file()), key=lambda path: path.stat().st_size)
        os.truncate(largest, 1000)
        expect(largest.name in restore(env, n, before, n, status=1))
        expect(conn.do("DBSIZE") == 0)


if __name__ == "__main__":
    sys.exit(main(__doc__))
