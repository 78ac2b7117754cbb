#!/usr/bin/env python3
"""Restores backups into new clusters with `synod restore --dir`, after deleting the old cluster.
restore_long.py has the long tests.

Usage: PYTHONPATH=tests/real restore.py SYNOD
"""
import concurrent.futures
import contextlib
import json
import os
import pathlib
import random
import re
import shutil
import subprocess
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
sys.path += [os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../../../tests", "rdb")]
from harness import Err, Skip, die_with_parent, expect, main, refused, run, scenario, until
from ledger import Ledger, now_ms, time_text
from random_states import describe_all, random_commands

LIBRARY = "#!lua name=greetings\nredis.register_function('greet', function() return 'hello' end)"
SMALL = ["--memory", "256mb"]


# ---- backing up and restoring ----

def backup_info(node):
    return dict(line.split(":", 1) for line in node.do("INFO", "backup").decode().splitlines() if ":" in line)


def wait_point(c):
    """Returns a restorable time that is after all earlier writes and before all later ones."""
    def reaches(ms):
        info = backup_info(c.any())
        expect(int(info["backup_last_point_ms"]) >= ms, info)
        return now_ms() > ms
    until(120, "the backup has a restore point", lambda: reaches(1))
    ms = now_ms()
    until(120, f"the backup reaches {ms}", lambda: reaches(ms))
    return ms


def backed_up_cluster(env, target, *options, **layout):
    """Returns a cluster that is not started yet. `target` is a list of the target and its options."""
    c = env.cluster(log_mib=8, **layout)
    for n in c.nodes:
        n.extra = ["--backup-target", *target, "--backup-point-interval-ms", "200", *SMALL, *options]
    return c


def delete(c):
    c.kill_all()
    for n in c.nodes:
        shutil.rmtree(n.dir)


def newest_point(env, source):
    (cluster,) = json.loads(run([env.synod, "backup", "list", "--json", "--from", *source], check=True).stdout)["clusters"]
    return cluster["ranges"][-1]["to_ms"]


def restore_command(node, source, to_ms=None):
    return [node.cluster.synod, "restore", "--from", *source, "--dir", node.dir, *(["--to", time_text(to_ms)] if to_ms else [])]


def own_groups(node):
    """Returns the options with which a node restores only its own groups."""
    return ["--nodes", ",".join(n.peer for n in node.cluster.nodes), "--node", node.peer]


def restore(c, source, to_ms=None, layout=None):
    """Restores into every node of a cluster that has never run, and starts it. With `layout`, a list of
    options, each node restores only its own groups.
    """
    def restore_node(n):
        run([*restore_command(n, source, to_ms), *([] if layout is None else own_groups(n) + layout)], timeout=300, check=True)
    with concurrent.futures.ThreadPoolExecutor(len(c.nodes)) as pool:
        list(pool.map(restore_node, c.nodes))
    return c.up(seconds=60)


def restore_with_groups(env, c, source, to_ms, groups):
    """Restores into a cluster whose nodes have no directories, with a new layout."""
    c.bootstrap_args = ["--seeds", ",".join(n.peer for n in c.nodes), "--groups", str(groups), *SMALL]
    return restore(c, source, to_ms, ["--groups", str(groups), "--replicas", "2"] if len(c.nodes) > 1 else None)


# ---- completeness ----

def describe_databases(node):
    with node.conn(60) as conn:
        return {db: conn.do("SELECT", db) and describe_all(conn) for db in (0, 1, 15)}


def expect_same_databases(expected, node):
    for db, keys in describe_databases(node).items():
        expect(keys.keys() == expected[db].keys(), f"database {db} has other keys:", keys.keys() ^ expected[db].keys())
        for key, about in keys.items():
            expect(about == expected[db][key], f"{key} in database {db} differs:\n{expected[db][key]}\n{about}"[:2000])


def write_everything(c, round_number):
    """Writes keys of all types, and one item of each other kind. Returns the SHA-1 of a script."""
    with c.any().conn(60) as conn:
        for db in (0, 1, 15):
            conn.pipeline([("SELECT", db), *random_commands(random.Random(round_number * 16 + db), 12)])
    name = f"round{round_number}"
    for command in [("SET", f"{name}:expiring", 1, "EX", 86400), ("HSET", f"{name}:hash", "expiring", 1, "lasting", 2),
                    ("HEXPIRE", f"{name}:hash", 86400, "FIELDS", 1, "expiring"),
                    ("SADD", f"{{ids}}{name}", *(f"{name}:{i}" for i in range(600))),
                    ("IDEMPOTENT", f"{name}-token", "INCR", f"{name}:counter"),
                    ("FUNCTION", "LOAD", LIBRARY.replace("greet", name)),
                    ("ACL", "SETUSER", name, "on", f">{name}-password", f"~{name}:*", "+get"),
                    ("CONFIG", "SET", *[("slowlog-max-len", 77), ("timeout", 7777)][round_number])]:
        reply = c.execute(*command)
        expect(not isinstance(reply, Err), command[:3], reply)
    return c.execute("SCRIPT", "LOAD", f"return '{name}'")


def expect_everything(c, round_number, script):
    name = f"round{round_number}"
    expect(c.execute("EVALSHA", script, 0) == name.encode(), "the script is missing")
    expect(c.execute("FCALL", name, 0) == b"hello", "the function is missing")
    expect(c.execute("IDEMPOTENT", f"{name}-token", "INCR", f"{name}:counter") == 1, "the request was repeated")
    expect(c.execute("TTL", f"{name}:expiring") > 0 and c.execute("HTTL", f"{name}:hash", "FIELDS", 1, "expiring")[0] > 0)
    parameter, value = [(b"slowlog-max-len", b"77"), (b"timeout", b"7777")][round_number]
    expect(c.execute("CONFIG", "GET", parameter) == [parameter, value], parameter, "is not set")
    with c.any().conn() as conn:
        expect(conn.do("AUTH", name, f"{name}-password") == b"OK" and conn.do("GET", f"{name}:counter") == b"1")
        expect(str(conn.do("GET", "other")).startswith("NOPERM"))


def expect_fresh_object_ids(c):
    """A new collection that reused a restored id in the same slot would share its members."""
    with c.any().conn(60) as conn:
        conn.pipeline([("SADD", f"{{ids}}new{i}", *(f"new:{j}" for j in range(600))) for i in range(8)])
        for name in ("round0", "round1"):
            expect(sorted(conn.do("SMEMBERS", f"{{ids}}{name}")) == sorted(b"%s:%d" % (name.encode(), i) for i in range(600)))


def full_backup(c):
    asked = c.execute("SYNOD", "BACKUP", "CREATE")
    until(120, "the full backup completes", lambda: int(backup_info(c.any())["backup_last_full_ms"]) >= asked)


@scenario(limit=120, backends=("epoll",), real_timers=True, tag="ci")
def a_restored_cluster_has_all_keys_scripts_users_and_settings_and_a_new_identity(env):
    target = [f"{env.dir}/backup"]
    old = backed_up_cluster(env, target, nodes=1, groups=2)
    old.bootstrap_args += ["--colocate", "app:*:"]
    old.up()
    scripts = [write_everything(old, 0)]  # The first round is restored from bases, and the second from the log.
    full_backup(old)
    scripts.append(write_everything(old, 1))
    run([env.synod, "set", "moves-max", "7", "--at", f"127.0.0.1:{old.any().port}"], check=True)
    expected, keyspace = describe_databases(old.any()), old.execute("DBSIZE")
    slot, identity, prefix = old.execute("CLUSTER", "KEYSLOT", "app:a:1"), old.any().status()["cluster"]["id"], backup_info(old.any())["backup_cluster_id"]
    to_ms = wait_point(old)
    expect(old.execute("FLUSHALL") == b"OK")
    wait_point(old)
    delete(old)

    # The new cluster has the same address and target as the old one.
    old.bootstrap_args = ["--groups", "3"]
    run(restore_command(old.nodes[0], target, to_ms), timeout=300, check=True)
    files = list(pathlib.Path(old.nodes[0].dir).rglob("*.sst"))
    # RocksDB stores the name of the property synod.due without the prefix that it shares with synod.classes.
    expect(files and all(re.search(rb"\x06\x03.{1,3}due", f.read_bytes(), re.S) for f in files), "a file lacks its expiry times")
    c = old.up(seconds=60)
    expect_same_databases(expected, c.any())
    expect(c.execute("DBSIZE") == keyspace, "the key count differs")
    for round_number, script in enumerate(scripts):
        expect_everything(c, round_number, script)
    expect(c.execute("CLUSTER", "KEYSLOT", "app:a:2") == slot, "the colocation rule is missing")
    expect(c.any().status()["cluster"]["moves_max"] == 7, "the cluster setting is missing")
    expect(c.any().status()["cluster"]["id"] != identity, "the cluster kept its identity")
    expect_fresh_object_ids(c)

    # Its own backup includes the restored rows, although they were never in its log.
    expected = describe_databases(c.any())
    to_ms, new_prefix = wait_point(c), backup_info(c.any())["backup_cluster_id"]
    expect({prefix, new_prefix} <= set(os.listdir(target[0])) and prefix != new_prefix, os.listdir(target[0]))
    delete(c)
    refused(restore_command(c.nodes[0], target), "2 clusters", "--backup-id")
    expect_same_databases(expected, restore(c, [*target, "--cluster-id", new_prefix], to_ms).any())


# ---- mistakes and interruptions ----

def full_pipe(env):
    """Returns a descriptor on which the next write blocks."""
    ends = os.pipe()
    env.cleanup(lambda: [os.close(end) for end in ends])
    os.set_blocking(ends[1], False)
    with contextlib.suppress(BlockingIOError):
        while True:
            os.write(ends[1], bytes(4096))
    os.set_blocking(ends[1], True)
    return ends[1]


def small_backup(env, *options):
    """Returns the source, and two times at which the key "planted-key" had different values."""
    target, times = [f"{env.dir}/backup"], []
    c = backed_up_cluster(env, target, *options, nodes=1, groups=1).up()
    for value in ("first-planted-value", "second-planted-value"):
        expect(c.execute("SET", "planted-key", value) == b"OK")
        times.append(wait_point(c))
    delete(c)
    return target, times


@scenario(limit=120, backends=("epoll",), real_timers=True)
def a_failed_or_killed_restore_is_never_served_and_can_be_repeated(env):
    source, times = small_backup(env)
    c = env.cluster(nodes=1, groups=1, log_mib=8)
    n = c.nodes[0]
    refused(restore_command(n, source, times[0] - 3600_000), "restore point")
    refused(restore_command(n, [f"{env.dir}/nowhere"]), "nowhere")
    expect(not os.path.exists(n.dir), "a refused restore created its directory")

    with subprocess.Popen(restore_command(n, source), stderr=full_pipe(env), preexec_fn=die_with_parent) as stuck:
        try:  # It blocks while printing its progress.
            until(60, "the restore creates the engine", lambda: os.path.exists(f"{n.dir}/engine/CURRENT"))
        finally:
            stuck.kill()
    refused(n.command(), "did not finish", "run it again")

    # The newest object alone would not do, because the node may have died before it wrote its index.
    lost = [p for p in pathlib.Path(source[0]).glob("*/data/*") if p.stat().st_mtime_ns > times[0] * 10**6]
    for path in lost:
        path.rename(f"{env.dir}/{path.name}")
    failed = run(restore_command(n, source))
    expect(failed.returncode == 1 and any(path.name in failed.stderr for path in lost), failed.stderr)
    refused(n.command(), "did not finish")

    for path in lost:
        os.rename(f"{env.dir}/{path.name}", path)
    done = run([*restore_command(n, source), "--if-empty"], check=True)
    expect("continued an earlier restore" in done.stdout, done.stdout)
    whole = run([env.synod, "restore", "--from", *source, "--dir", f"{env.dir}/whole"], check=True)
    expect(done.stdout.splitlines()[-1] == whole.stdout.splitlines()[-1], "the fingerprints differ")
    refused(restore_command(n, source), "not empty")
    expect(c.up().execute("GET", "planted-key") == b"second-planted-value")
    c.down()
    refused(restore_command(n, source), "not empty")
    run([*restore_command(n, [f"{env.dir}/nowhere"]), "--if-empty"], check=True)


# ---- more data than one disk holds ----

def small_disk(env, path, mib):
    os.makedirs(path)
    if run(["mount", "-t", "tmpfs", "-o", f"size={mib}m", "synod-test", path]).returncode != 0:
        raise Skip("a small file system cannot be mounted here")
    env.cleanup(lambda: run(["umount", "-l", path]))


def voters(c):
    return [{r["node"] for r in g["replicas"]} for g in groups_of(c)]


@scenario(limit=300, backends=("epoll",), tag="slow", real_timers=True)
def a_cluster_with_more_data_than_any_disk_is_restored_onto_the_same_disks(env):
    """Six nodes with 200 MiB each hold two replicas of 240 MiB. Half of that is in the full backup."""
    target, count, disk_mib = [f"{env.dir}/backup"], 3840, 200
    c = backed_up_cluster(env, target, "--profile", "small", nodes=6, groups=24, replicas=2)
    for n in c.nodes:
        small_disk(env, f"{c.dir}/disk{n.number}", disk_mib)
        n.dir = f"{c.dir}/disk{n.number}/data"

    def value(i):
        return random.Random(i).randbytes(64 << 10)
    c.up(seconds=60)
    for i in range(count):
        until(60, "a write succeeds", lambda: c.execute("SET", f"key{i}", value(i)) == b"OK")
        if i == count // 2:
            full_backup(c)
    to_ms = wait_point(c)
    delete(c)

    first = c.nodes[0]
    refused(restore_command(first, target, to_ms), "MB free", "--nodes")
    refused(restore_command(first, target, to_ms) + own_groups(first), "MB free", "fewer --replicas")
    c.bootstrap_args = c.bootstrap_args[:2]
    restore(c, target, to_ms, ["--replicas", "2"])
    before = voters(c)
    with c.any().conn(60) as conn:
        expect(conn.do("DBSIZE") == count)
        for i in range(count):
            expect(conn.do("GET", f"key{i}") == value(i), f"key{i} differs")
    expect(c.execute("SET", "new", 1) == b"OK")
    moved = sum(len(now - then) for now, then in zip(voters(c), before))
    expect(len(before) == 24 and moved <= 4, f"{moved} replicas of {len(before)} groups have moved")


@scenario(needs_server=False)
def mistakes_in_the_description_of_the_new_cluster_are_explained(env):
    for options, text in [("--node a", "need --nodes"), ("--nodes a,b", "needs --node"), ("--nodes a,b --node c", "needs --node"),
                          ("--nodes a,a --node a", "twice"), ("--nodes a,,b --node a", "1 to 16"),
                          ("--nodes a,b --node a --replicas 3", "at most"), ("--nodes a,b --node a --zones x", "for each"),
                          ("--nodes a,b --node a --capacities 100,0", "for each")]:
        done = run([env.synod, "restore", "--from", env.dir, "--dir", f"{env.dir}/data", *options.split()])
        expect(done.returncode == 2 and text in done.stderr, options, done.stderr)


# ---- bank transfers through faults ----

def groups_of(c):
    return sorted(c.any().status()["groups"], key=lambda g: g["slots"])


def change_layout(c, what, request, is_done):
    """Repeats `request` until it takes effect. The cluster refuses it during its own moves."""
    def attempt():
        if not is_done():
            raise AssertionError(request())
        return True
    until(120, what, attempt, pause=0.2)


def split_a_group(c, rng):
    group = rng.choice([g for g in groups_of(c) if g["slots"][0][1] - g["slots"][0][0] > 100])
    change_layout(c, f"group {group['id']} splits", lambda: c.execute("SYNOD", "GROUP", "SPLIT", group["id"]),
                  lambda: all(g["slots"] != group["slots"] for g in groups_of(c)))


def merge_two_groups(c, rng):
    groups = groups_of(c)[1:]  # group 0 cannot merge
    left, right = rng.choice(list(zip(groups, groups[1:])))
    change_layout(c, f"group {left['id']} absorbs group {right['id']}", lambda: c.execute("SYNOD", "GROUP", "MERGE", left["id"]),
                  lambda: any(g["id"] == left["id"] and g["slots"] != left["slots"] for g in groups_of(c)))


def move_a_replica(c, rng):
    number = rng.choice(groups_of(c))["id"]

    def members():
        return {r["node"] for g in groups_of(c) if g["id"] == number for r in g["replicas"] if r["role"] != "learner"}
    before = members()
    source, to = rng.choice(sorted(before)), rng.choice([n.id for n in c.nodes if n.id not in before])
    change_layout(c, f"a replica of group {number} moves", lambda: c.execute("SYNOD", "GROUP", "MOVE", number, source, to),
                  lambda: members() != before)


def restart(c, node):
    node.kill()
    node.start()
    c.wait_ready(seconds=60)


def kill_the_coordinator(c, _):
    restart(c, c.by_id(until(60, "there is a coordinator", lambda: int(backup_info(c.any())["backup_coordinator"]))))


def kill_a_node(c, rng):
    restart(c, rng.choice(c.nodes))


def start_a_full_backup(c, _):
    c.execute("SYNOD", "BACKUP", "CREATE")


FAULTS = [split_a_group, kill_the_coordinator, move_a_replica, start_a_full_backup, merge_two_groups, kill_a_node]


def transfer_and_restore(env, target, faults, layouts):
    """Runs transfers through the faults, and destroys the cluster under load. Then restores to one
    time for each item of `layouts`, which is a list of (nodes, groups). The last time is the newest
    restore point, and the others are random. Half of those lie within a transfer.
    """
    c = backed_up_cluster(env, target, nodes=5, groups=4, replicas=3).up(seconds=60)
    ledger = Ledger(c)
    first_ms = wait_point(c)
    with ledger:
        for fault in faults:
            ledger.wait_progress(env.scale(10, 30))
            fault(c, env.rng)
        ledger.wait_progress(env.scale(10, 30))
        reported_ms = wait_point(c)
        expect(backup_info(c.any())["backup_gaps"] == "0", backup_info(c.any()))
        ledger.wait_progress(env.scale(10, 30))
        destroyed_ms = now_ms()
        delete(c)

    last_ms = newest_point(env, target)
    expect(last_ms >= reported_ms, "the cluster reported a restore point that the target lacks")
    running = [t for t in ledger.transfers if t.outcome == "done" and t.ended_ms <= last_ms]
    spans = [(first_ms, last_ms) if i % 2 else (t.began_ms, t.ended_ms) for i, t in enumerate(env.rng.sample(running, len(layouts) - 1))]
    counts, by_size = [], {nodes: env.cluster(nodes=nodes, log_mib=8) for nodes in (1, 3)}
    for to_ms, layout in zip(sorted(env.rng.randint(*span) for span in spans) + [last_ms], layouts):
        for nodes, groups in layout:
            new = restore_with_groups(env, by_size[nodes], target, to_ms, groups)
            counts.append(ledger.check(new.nodes[-1], to_ms))
            new.expect_equal_digests()
            delete(new)
    print(f"# {ledger.done} transfers in {(last_ms - first_ms) / 1000:.0f} s through {len(faults)} faults; the last {destroyed_ms - last_ms} ms were lost")
    print(f"# the restores have {counts} transfers")


@scenario(limit=180, backends=("epoll",), real_timers=True)
def restores_from_a_directory_have_exactly_the_transfers_of_their_time(env):
    transfer_and_restore(env, [f"{env.dir}/backup"], FAULTS[:5], [[(1, 1)], [(3, 2)], [(1, 1)]])


def change_large_elements(c, hashes, rng):
    """Changes the hashes in the cluster and in `hashes`, which is {key: {field: value}}. The storage
    engine divides most of the values into pieces.
    """
    for _ in range(12):
        key, field, choice = b"hash%d" % rng.randrange(6), b"%d" % rng.randrange(4), rng.random()
        if choice < 0.1:
            command, _ = ("DEL", key), hashes.pop(key, None)
        elif choice < 0.25:
            command, _ = ("HDEL", key, field), hashes.get(key, {}).pop(field, None)
        else:
            value = hashes.setdefault(key, {})[field] = rng.randbytes(rng.choice([10, 262_000, 263_000, 600_000, 3_000_000]))
            command = ("HSET", key, field, value)
        until(60, command[0], lambda command=command: not isinstance(c.execute(*command), Err))


def expect_hashes(c, hashes):
    for key, fields in hashes.items():
        words = c.execute("HGETALL", key)
        expect(dict(zip(words[::2], words[1::2])) == fields, key, "differs")
    expect(c.execute("DBSIZE") == sum(map(bool, hashes.values())), "the key count differs")
    c.expect_equal_digests(60)


@scenario(limit=400, backends=("epoll",), real_timers=True, tag="slow")
def large_elements_survive_changes_of_the_layout_kills_and_a_restore(env):
    key = ["--encryption-key-file", f"{env.dir}/master.key"]
    run([env.synod, "key", "generate", key[1]], check=True)
    target, hashes = f"{env.dir}/backup", {}
    c = backed_up_cluster(env, [target], *key, nodes=4, groups=3, replicas=3).up(seconds=60)
    for fault in [*FAULTS, move_a_replica]:
        change_large_elements(c, hashes, env.rng)
        fault(c, env.rng)
        expect_hashes(c, hashes)
    to_ms = wait_point(c)
    delete(c)

    c = env.cluster(nodes=1, groups=2, log_mib=8)
    c.nodes[0].extra = key
    restore(c, [target, *key], to_ms)
    expect_hashes(c, hashes)
    change_large_elements(c, hashes, env.rng)
    restart(c, c.nodes[0])
    expect_hashes(c, hashes)


if __name__ == "__main__":
    sys.exit(main())
