#!/usr/bin/env python3
"""Checks that an operator's mistakes and a source's accidents cost `synod migrate` no data.

Usage: migrate_mistakes.py SYNOD
"""
import os
import pathlib
import signal
import socket
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import expect, free_ports, main, run, scenario
from migrate_link import SMALL_BACKLOG, expect_same, expect_stop, follow, frozen, one_node, wait_spooled, write_megabytes
from migrate_verify import Gate, following, is_read_only, promote_with, tool
from migration import Migration
from sources import REDIS_7, Server, SourceCluster, contents


def filled(env, keys=100):
    source = Server(env, REDIS_7)
    source.do("DEBUG", "POPULATE", keys)
    return source


def another(m, url, *options):
    """Returns a second migration into the same cluster, with its own spool and log."""
    spool = () if "--promote" in options else ("--spool-dir", "second")
    second = Migration(m.env, m.cluster, url, *spool, *options)
    second.log = pathlib.Path(m.env.dir, "second.log")
    second.log.touch()
    return second


def run_number(cluster):
    return cluster.any().do("SYNOD", "FOLLOW", "STATUS")[3]


@scenario(120, backends=("epoll",))
def data_for_an_encrypted_cluster_is_buffered_only_where_the_operator_chooses(env):
    source, cluster = filled(env), env.cluster(nodes=1, groups=2)
    run([env.synod, "key", "generate", f"{env.dir}/key"], check=True)
    cluster.nodes[0].extra += ("--encryption-key-file", f"{env.dir}/key")
    node = cluster.up().any()
    aof, session = pathlib.Path(env.dir, "aof"), {**os.environ, "TMPDIR": env.dir}
    aof.mkdir()
    (aof / "a.aof").write_bytes(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n")
    (aof / "a.manifest").write_text("file a.aof seq 1 type i\n")
    load = [env.synod, "import", "--at", f"{node.host}:{node.port}"]
    for path in ("-", aof):
        done = run([*load, path], env=session, input="REDIS")
        expect(done.returncode == 1 and "set --spool-dir to a directory on an encrypted" in done.stderr, done)
    expect(node.do("ACL", "SETUSER", "loader", "on", ">p", "~*", "+@all", "-info") == b"OK")
    done = run([*load, "-"], env={**os.environ, "SYNOD_USER": "loader", "SYNOD_PASSWORD": "p"}, input="REDIS")
    expect(done.returncode == 1 and "rejects INFO" in done.stderr, done)
    run([*load, aof, "--spool-dir", env.dir], env={**os.environ, "TMPDIR": f"{env.dir}/missing"}, check=True)
    expect(node.do("GETDEL", "k") == b"v")
    done = run(Migration(env, cluster, source.url).command(), cwd=env.dir, timeout=20)
    expect(done.returncode == 1 and "set --spool-dir" in done.stderr, done)
    expect_same(follow(env, source, cluster, "--spool-dir", "chosen"), source)


# ---- a source that loses its data ----

@scenario(120)
def a_source_that_restarts_empty_does_not_empty_synod(env):
    source, cluster = filled(env), one_node(env)
    m = follow(env, source, cluster, "--replace")
    with frozen(cluster.any().process):  # the last writes exist only in the spool
        write_megabytes(source, 8)
        wait_spooled(env, source)
        wanted = contents(source)
        source.kill()
        source.start().do("SET", "new", 1)
    expect_stop(m, wanted)
    expect_stop(m.start(), wanted)
    m.options = ("--recopy",)
    expect_same(m.start(), source)


@scenario(120)
def a_source_that_restarts_from_an_older_snapshot_stops_every_kind_of_copy(env):
    source, cluster = filled(env), one_node(env)
    m = follow(env, source, cluster)
    source.do("SAVE")  # the snapshot has the replication id, and as many keys as synod
    source.do("SET", "key:1", "newer")
    m.wait_caught_up([source])
    wanted = contents(source)
    source.kill()
    source.start()
    expect_stop(m, wanted)
    for m.options in ((), ("--replace",), ("--scan",)):
        expect_stop(m.start(), wanted)
    m.run("--abandon")
    expect(not is_read_only(cluster) and contents(cluster.any()) == wanted)


@scenario(120)
def a_source_that_restarts_with_all_its_writes_is_followed_again(env):
    source, cluster = Server(env, REDIS_7, "repl-ping-replica-period 3600"), one_node(env)
    m = follow(env, source, cluster)
    source.do("SAVE")
    source.kill()
    source.start().do("SET", "later", 1)
    expect_same(m, source)


@scenario(120)
def a_source_that_dies_while_it_prepares_a_second_dump_stops_the_migration(env):
    source, cluster = Server(env, REDIS_7, SMALL_BACKLOG), one_node(env)
    m = follow(env, source, cluster)
    source.do("SAVE")
    source.do("SET", "newer", 1)
    m.wait_caught_up([source])
    wanted = contents(source)
    with frozen(m.process):
        source.do("CLIENT", "KILL", "TYPE", "replica")
        source.do("CONFIG", "SET", "repl-diskless-sync-delay", 1000, "rdb-key-save-delay", 100_000_000)
        write_megabytes(source, 1)
    m.wait("the master has a waiting replica", lambda: "wait_bgsave" in str(source.info("replication")))
    source.do("CONFIG", "SET", "repl-diskless-sync-delay", 0)
    m.wait("the first copy is outdated", lambda: b"copying" in cluster.any().do("SYNOD", "FOLLOW", "STATUS")[5][0][1])
    children = pathlib.Path(f"/proc/{source.process.pid}/task/{source.process.pid}/children").read_text().split()
    source.kill()
    for child in children:
        os.kill(int(child), signal.SIGKILL)
    source.start()
    expect_stop(m, wanted)
    expect_stop(m.start(), wanted)


@scenario(120)
def the_fallback_keeps_the_keys_of_a_source_that_restarts_empty(env):
    source, cluster = filled(env), one_node(env)
    m, wanted = following(env, cluster, source.url, "--scan", "--replace"), contents(source)
    source.kill()
    source.start()
    expect_stop(m, wanted)
    for m.options in (("--scan",), ()):
        expect_stop(m.start(), wanted)
    Migration(env, cluster, source.url).run("--abandon")
    expect(not is_read_only(cluster) and contents(cluster.any()) == wanted)


@scenario(120, real_timers=True)
def one_shard_that_restarts_empty_stops_the_migration(env):
    source, cluster = SourceCluster(env, REDIS_7, replicas=0), one_node(env)
    for key in (f"k{i}" for i in range(60)):
        source.master_of(key).do("SET", key, 1)
    m, wanted = follow(env, source, cluster), contents(*source.masters())
    source.servers[1].kill()
    source.servers[1].start()
    expect_stop(m, wanted)


@scenario()
def a_copy_that_synod_rejects_succeeds_once_the_key_is_gone(env):
    source = filled(env)
    source.do("HSET", "wide", "f" * 100000, 1)
    m = Migration(env, one_node(env), source.url).start()
    expect(m.process.wait(60) == 1 and "'wide'" in m.output(), m.output())
    source.do("DEL", "wide")
    expect_same(m.start(), source)


@scenario(120)
def a_source_that_refuses_the_migration_leaves_synod_writable(env):
    cluster = one_node(env)
    for hidden in (["CONFIG"], ["CONFIG", "MULTI"], ["SCAN"]):
        source = Server(env, REDIS_7, *(f'rename-command {name} ""' for name in ("PSYNC", *hidden)))
        source.do("SET", "k", 1)
        tool(Migration(env, cluster, source.url), status=1, has=["synod accepts writes", "--once" if "CONFIG" in hidden else "SCAN"])
        expect(not is_read_only(cluster), hidden)


@scenario()
def a_signal_before_the_first_key_leaves_synod_writable(env):
    source, cluster = Server(env, REDIS_7, "repl-diskless-sync-delay 1000"), one_node(env)
    m = Migration(env, cluster, source.url).start()
    m.wait("the master has a waiting replica", lambda: "wait_bgsave" in str(source.info("replication")))
    m.process.terminate()
    expect(m.process.wait(60) == 0 and not is_read_only(cluster), m.output())


# ---- the wrong URL ----

@scenario()
def synod_is_not_its_own_source(env):
    cluster = one_node(env)
    node = cluster.any()
    node.do("SET", "precious", 1)
    for option in ("--replace", "--verify"):
        tool(Migration(env, cluster, f"redis://{node.host}:{node.port}"), option, status=1, has=["is a synod node"])
    expect(node.do("INCR", "precious") == 2)


@scenario(120)
def another_source_neither_replaces_nor_promotes_a_migration(env):
    source, other, cluster = filled(env), filled(env, 200), one_node(env)
    m = follow(env, source, cluster)
    for options in ([], ["--replace"], ["--scan"]):
        tool(another(m, other.url), *options, status=1, has=["from another URL"])
    tool(another(m, "redis://127.0.0.1:1"), "--promote", "--force", status=1, has=["another URL"])
    expect_same(m, source)
    m.kill()
    m.url += ",127.0.0.1:1"  # another URL of the same source
    expect_same(m.start(), source)
    expect_same(another(m, other.url, "--recopy").start(), other)


@scenario()
def a_source_that_replies_with_control_characters_or_the_password_is_not_quoted(env):
    cluster = one_node(env)
    for credentials, reply, wanted in (("", b"-ERR \x1b[1mx\xc2\x9b", "ERR ?[1mx??"), (":sesame@", b"-ERR \x1b[1mx", "ERR ?[1mx"),
                                       (":open-sesame@", b"-ERR bad password 'open-sesa...'", "may quote the password")):
        with socket.create_server(("127.0.0.1", free_ports(1))) as listener:
            m = Migration(env, cluster, f"redis://{credentials}127.0.0.1:{listener.getsockname()[1]}").start()
            with listener.accept()[0] as peer:
                listener.close()
                peer.sendall(reply + b"\r\n")
                expect(m.process.wait(60) == 1 and wanted in m.output() and "sesa" not in m.output(), ascii(m.output()))
    for mistake in (["redis://:sesame@host"], ["migrate", "--at", "redis://:sesame@host"], ["import", "redis://:sesame@host"]):
        done = run([env.synod, *mistake])
        expect(done.returncode and "sesame" not in done.stdout + done.stderr, done.stderr)


# ---- limits ----

@scenario(120)
def a_promotion_checks_maxmemory_before_it_stops_the_source(env):
    source, cluster = filled(env), one_node(env)
    with source.conn() as c:
        c.pipeline([("SELECT", 3), ("SET", "large", "x" * 200000)])
    m, node = follow(env, source, cluster), cluster.any()
    for limit, db in (("maxmemory", 0), ("maxmemory-db3", 3)):
        expect(node.do("CONFIG", "SET", "maxmemory", 0) == node.do("CONFIG", "SET", limit, 100000) == b"OK")
        tool(m, "--promote", status=1, has=[f"maxmemory of synod's database {db}", "--force"])
        expect(source.do("SET", "open", 1) == b"OK" and is_read_only(cluster))
    tool(m, "--promote", "--force", has=["maxmemory", "promoted"])


# ---- commands that meet ----

def gated(m, word, hook):
    """Starts `m`, and calls hook() before synod receives `word` from it."""
    gate, command = Gate(m.env, m.cluster.any(), word, hook), m.command()
    command[command.index("--at") + 1] = gate.url.removeprefix("redis://")
    m.command = lambda: command
    return m.start()


@scenario(120)
def two_processes_that_start_together_do_not_share_a_run(env):
    source, cluster = filled(env), one_node(env)
    first = Migration(env, cluster, source.url)
    second, runs = another(first, source.url), []

    def overtake():
        first.start().wait_caught_up([source])
        runs.append(run_number(cluster))
    gated(second, b"START", overtake).wait("the second process copies or resumes", lambda: "following" in second.output())
    expect(run_number(cluster) > runs[0] and first.process.wait(60) == 1, first.output())
    expect_same(second, source)


@scenario()
def abandoning_a_promoted_cluster_never_closes_it(env):
    source, cluster = filled(env), one_node(env)
    m = follow(env, source, cluster)
    m.promote()
    before = run_number(cluster)
    m.run("--abandon")
    expect(cluster.any().do("SYNOD", "FOLLOW", "STATUS") == [b"state", b"off", b"run", before, b"sources", []])


@scenario(120)
def an_interrupted_promotion_does_not_reopen_a_promoted_source(env):
    source, cluster = filled(env), one_node(env)
    m = follow(env, source, cluster)

    def overtake(process):
        m.promote()
        process.send_signal(signal.SIGINT)
    status, output = promote_with(m, source, b"SET\r\n", overtake)
    expect(status == 1 and str(source.do("SET", "lost", 1)).startswith("NOREPLICAS"), output)


@scenario(120)
def abandoning_during_a_promotion_reopens_the_source(env):
    source, cluster = filled(env), one_node(env)
    m = follow(env, source, cluster)
    status, output = promote_with(m, source, b"SET\r\n", lambda _: cluster.any().do("SYNOD", "FOLLOW", "ABANDON"))
    expect(status == 1 and source.do("SET", "open", 1) == b"OK", output)


@scenario(120)
def a_promotion_notices_that_its_fence_was_lifted(env):
    source, cluster = filled(env), one_node(env)
    m = follow(env, source, cluster)
    promotion = gated(another(m, source.url, "--promote"), b"STOP", lambda: source.do("CONFIG", "SET", "min-replicas-to-write", 0))
    expect(promotion.process.wait(60) == 1 and "was reopened" in promotion.output(), promotion.output())
    expect(str(source.do("SET", "lost", 1)).startswith("NOREPLICAS"))


# ---- verification ----

@scenario(120)
def a_verification_that_skips_keys_does_not_report_success(env):
    source, cluster = filled(env), one_node(env)
    m = following(env, cluster, source.url)

    def change():  # before every read of the key, so that no trial sees it unchanged
        source.do("INCR", "hot")
        gate.hook = change
    source.do("SET", "hot", 0)
    m.wait_caught_up([source])
    with cluster.any().conn() as c:
        c.pipeline([("SYNOD", "FOLLOW", "ATTACH"), ("SET", "hot", -1000)])
    gate = Gate(env, source, b"hot", change)
    tool(another(m, gate.url), "--verify", status=3, has=['"hot" was not compared', "compared 101 keys"])


if __name__ == "__main__":
    sys.exit(main())
