"""Tests of how `synod migrate` joins a source, spools its writes, resumes and copies again."""
import contextlib
import pathlib
import resource
import shutil
import signal
import socket
import sys
import threading
import time

from authority import Authority
from harness import Conn, Err, encode, encode_reply, expect, free_ports, main, refused, run, scenario, until
from migration import Migration
from sources import KINDS, REDIS_7, REDIS_8, Replicated, Server, SourceCluster, contents, expect_equal

LIBRARY = "#!lua name={0}\nredis.register_function('{0}', function() return 1 end)"
SMALL_BACKLOG = "repl-backlog-size 16kb"


def one_node(env):
    return env.cluster(nodes=1, groups=2).up()


def follow(env, source, cluster, *options):
    """Starts a migration and waits until it has caught up."""
    m = Migration(env, cluster, source.url, *options).start()
    m.wait_caught_up(source.masters() if hasattr(source, "masters") else [source])
    return m


def expect_same(m, *masters):
    m.wait_caught_up(masters)
    expect_equal(contents(*masters), contents(m.cluster.any()))


def expect_stop(m, wanted):
    expect(m.process.wait(60) == 1 and "may have restarted or lost data" in m.output(), m.output())
    expect_equal(wanted, contents(m.cluster.any()))


def abandon(m):
    m.options, options = (), m.options
    m.run("--abandon")
    m.options = options
    m.process.wait(60)


def wait_output(m, text):
    m.wait(f"the migration prints '{text}'", lambda: text in m.output())


def full_syncs(server):
    return int(server.info("stats")["sync_full"])


def write_megabytes(server, count):
    """Sends writes that are not idempotent."""
    with server.conn() as c:
        for _ in range(count * 16):
            c.pipeline([("SET", "filler", b"x" * 65536), ("INCR", "count")])


def spool_files(env):
    return list(pathlib.Path(env.dir, "synod-migrate").iterdir())


def wait_spooled(env, server):
    """Waits until the spool has everything that the server has sent so far."""
    offset = int(server.info("replication")["master_repl_offset"])
    until(60, "the spool has the stream", lambda: any(
        f.suffix[1:].isdigit() and int(f.suffix[1:]) * (4 << 20) + f.stat().st_size >= offset for f in spool_files(env)))


@contextlib.contextmanager
def frozen(process):
    process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        process.send_signal(signal.SIGCONT)


def cut_off(server):
    """Breaks a replica's link, so that it misses its master's later writes."""
    server.do("CONFIG", "SET", "masterauth", "wrong")
    server.do("CLIENT", "KILL", "TYPE", "master")
    until(30, "the replica's link is down", lambda: server.info("replication")["master_link_status"] == "down")


# ---- joining ----

@scenario(120)
def every_source_is_copied_with_both_framings_of_the_dump(env):
    cluster, authority = one_node(env), Authority(env)
    for kind in KINDS:
        for diskless in ("yes", "no"):
            security = {"password": "secret", "authority": authority} if diskless == "no" else {}
            source = Server(env, kind, f"repl-diskless-sync {diskless}", **security)
            with source.conn() as c:
                c.pipeline([("DEBUG", "POPULATE", 300, kind, 3000), ("FUNCTION", "LOAD", LIBRARY.format("f" + diskless)), ("SELECT", 5),
                            ("RPUSH", "list", *range(2000)), ("HSET", "hash", "a", 1), ("HEXPIRE", "hash", 9000, "FIELDS", 1, "a")])
            options = ["--source-cacert", str(authority.dir / "ca.crt")] if security else []
            m = follow(env, source, cluster, "--replace", *options)
            expect_same(m, source)
            expect(("target: disk" in source.log_text()) == (diskless == "no") and full_syncs(source) == 1, source.log_text())
            abandon(m)
            source.kill()


@scenario(real_timers=True)
def a_key_that_expires_during_the_copy_can_still_be_persisted(env):
    source, cluster = Server(env, REDIS_7), one_node(env)
    follow(env, source, cluster).kill()
    m = Migration(env, cluster, source.url, "--recopy")
    # The dump has a key that has long expired when it is read, and the stream then persists it.
    source.do("CONFIG", "SET", "repl-diskless-sync-delay", 1000)
    m.start().wait("the master has a waiting replica", lambda: "wait_bgsave" in str(source.info("replication")))
    with frozen(m.process):
        source.do("SET", "late", 5, "PX", 3000)
        ends = source.do("PEXPIRETIME", "late")
        source.do("CONFIG", "SET", "repl-diskless-sync-delay", 0)
        until(30, "the dump is sent", lambda: "wait_bgsave" not in str(source.info("replication")) and
              source.info("persistence")["rdb_bgsave_in_progress"] == "0")
        source.do("PERSIST", "late")
        until(30, "the time has passed", lambda: int(source.do("TIME")[0]) * 1000 > ends)
    expect_same(m, source)


def renaming_proxy(env, server, name):
    """Returns the URL of a proxy that offers PSYNC only as `name`, as some hosted services do."""
    listener = socket.create_server(("127.0.0.1", free_ports(1)))
    env.cleanup(listener.close)

    def relay(source, target, change):
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                target.sendall(change(data))
        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)

    def rename(data):
        return data.replace(b"\nPSYNC\r", b"\nOTHER\r").replace(b"$%d\r\n%s\r" % (len(name), name), b"$5\r\nPSYNC\r")

    def accept():
        with contextlib.suppress(OSError):
            while True:
                near, far = listener.accept()[0], socket.create_connection(server.address)
                for args in ((near, far, rename), (far, near, bytes)):
                    threading.Thread(target=relay, args=args, daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
    return f"redis://127.0.0.1:{listener.getsockname()[1]}"


@scenario()
def a_renamed_psync_is_used_and_a_missing_one_falls_back_to_scan(env):
    source, cluster = Server(env, REDIS_7, 'rename-command REPLCONF ""', "repl-timeout 4", "repl-ping-replica-period 1"), one_node(env)
    m = Migration(env, cluster, renaming_proxy(env, source, b"hidden"), "--psync-command", "hidden").start()
    m.wait_caught_up([source])
    began = int(source.do("TIME")[0])
    m.wait("repl-timeout has passed", lambda: int(source.do("TIME")[0]) > began + 6)
    expect_same(m, source)
    expect(full_syncs(source) == 1 and "no link" not in m.output(), m.output())
    m.kill()
    m.options = ()
    expect(m.start().process.wait(60) == 1 and "no longer accepts PSYNC" in m.output(), m.output())
    m.options = ("--recopy",)
    source.do("SET", "scanned", 1)
    wait_output(m.start(), "copying with SCAN")
    m.wait("the fallback copies", lambda: cluster.any().do("GET", "scanned") == b"1")


@scenario()
def a_psync_that_acts_as_sync_counts_as_refused(env):
    source = Server(env, REDIS_7, "rename-command PSYNC hidden")
    m = Migration(env, one_node(env), source.url, "--psync-command", "hidden").start()
    wait_output(m, "copying with SCAN")
    expect("as SYNC" in m.output() and full_syncs(source) == 1, m.output())
    m.process.terminate()
    expect(m.process.wait(30) == 0, m.output())


@scenario()
def data_in_synod_is_never_replaced_by_accident(env):
    source, cluster = Server(env, REDIS_7), one_node(env)
    node, m = cluster.any(), Migration(env, cluster, source.url, "--spool-dir", f"{env.dir}/synod-migrate")
    with node.conn() as c:
        c.pipeline([("SELECT", 7), ("SET", "precious", 1)])
    refused(m.command(), "already has keys", "--replace")
    expect(node.do("SET", "writable", 1) == b"OK")
    m.options += ("--replace",)
    expect_same(m.start(), source)
    m.promote()
    expect(not spool_files(env), "the spool was not deleted")
    node.do("SET", "newer", 1)
    refused(m.command(), "already been promoted")
    abandon(m)
    expect(node.do("GET", "newer") == b"1" and node.do("SET", "newer", 2) == b"OK")
    wait_output(m.start(), "following")
    expect(node.do("GET", "newer") is None and node.do("SET", "newer", 3).startswith("READONLY"))
    abandon(m)
    expect(node.do("SET", "newer", 3) == b"OK" and not spool_files(env))


def scripted_master(env, source, answers):
    """Returns the URL of a server that answers each PSYNC with the next list of byte strings from
    `answers`, and then closes the connection unless the list was the last. `source` answers the
    other commands.
    """
    listener = socket.create_server(("127.0.0.1", free_ports(1)))
    env.cleanup(listener.close)

    def serve(sock):
        peer = Conn.__new__(Conn)
        peer.sock, peer.buffer = sock, bytearray()
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with contextlib.suppress(OSError), peer, source.conn() as real:
            while (command := peer.reply())[0] != b"PSYNC":
                reply = real.do(*command)
                if command[0] == b"INFO":  # the position that the answers continue
                    reply = b"master_replid:%s\r\nmaster_repl_offset:1000\r\n%s" % (b"a" * 40, reply)
                peer.raw(encode_reply(reply))
            for part in answers.pop(0):
                peer.raw(part)
                time.sleep(0.002)  # makes it likely that the parts arrive separately
            if not answers:
                peer.rest()

    def accept():
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=serve, args=(listener.accept()[0],), daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
    return f"redis://127.0.0.1:{listener.getsockname()[1]}"


@scenario()
def only_a_complete_and_valid_dump_replaces_the_data(env):
    source, cluster = Server(env, REDIS_7), one_node(env)
    source.do("SET", "n", 41)
    source.do("SAVE")
    dump, mark = (source.dir / "dump.rdb").read_bytes(), b"m" * 40
    begin = b"\n\n+FULLRESYNC %s 100\r\n\n" % (b"a" * 40)
    whole = begin + b"$EOF:" + mark + b"\r\n" + dump + mark + encode(["INCR", "n"])
    answers = [[b"-LOADING Redis is loading the dataset in memory\r\n"], [b"+CONTINUE\r\n"], [b"x" * 1000],
               [begin, b"$%d\r\n" % len(dump), dump[:-1]], [bytes([byte]) for byte in whole]]
    m = Migration(env, cluster, scripted_master(env, source, answers)).start()
    m.wait("the dump and the stream are applied", lambda: cluster.any().do("GET", "n") == b"42")
    m.kill()
    answers.append([begin, b"$%d\r\n" % len(dump), dump.replace(b"\x01n", b"\x01o")])
    expect(m.start().process.wait(60) == 1 and "checksum" in m.output(), m.output())
    expect(cluster.any().do("GET", "n") == b"42" and not spool_files(env), spool_files(env))


@scenario()
def compact_hashes_arrive_in_the_dump_and_in_the_stream(env):
    """Redis 8.10 replicates HIMPORT as RESTORE without a checksum."""
    source, cluster = Server(env, REDIS_7), one_node(env)
    dump = b"REDIS0015\xf2\0\1\1f\xfe\0\x20\1a\0\1x\xff" + bytes(8)
    stream = encode(["RESTORE", "b", 0, b"\x1f\1\1\1f\1y\x0f\0" + bytes(8), "REPLACE"])
    answers = [[b"+FULLRESYNC %s 100\r\n$%d\r\n" % (b"a" * 40, len(dump)), dump, stream]]
    m = Migration(env, cluster, scripted_master(env, source, answers)).start()
    m.wait("both hashes exist", lambda: [cluster.any().do("HGET", key, "f") for key in "ab"] == [b"x", b"y"])


@scenario()
def keys_that_synod_cannot_store_are_reported_until_they_are_gone(env):
    source, cluster = Server(env, REDIS_8), one_node(env)
    expect(not isinstance(source.do("ARSET", "array", 0, "x"), Err))
    m = follow(env, source, cluster)
    expect("cannot copy the key" in m.output() and "array" in m.output(), m.output())
    m.kill()
    wait_output(m.start(), "1 keys differ")
    source.do("DEL", "array")
    m.promote()


# ---- resuming ----

@scenario()
def a_stopped_migration_resumes_without_its_spool(env):
    source, cluster = Server(env, REDIS_7), one_node(env)
    m = follow(env, source, cluster)
    with source.conn() as c:
        for number in (signal.SIGTERM, signal.SIGINT):
            # The master does not repeat the SELECT, so the checkpoint must have the database.
            c.pipeline([("SELECT", 3), ("INCR", "n")])
            m.wait("the write is applied", lambda: contents(cluster.any()) == contents(source))
            m.process.send_signal(number)
            expect(m.process.wait(30) == 0 and "stays read-only" in m.output(), m.output())
            shutil.rmtree(f"{env.dir}/synod-migrate")
            c.do("INCR", "n")
            expect_same(m.start(), source)
    expect(full_syncs(source) == 1 and "backlog" not in m.output(), m.output())


@scenario()
def the_spool_takes_the_stream_while_synod_hangs_and_survives_a_kill(env):
    source, cluster = Server(env, REDIS_7, SMALL_BACKLOG), one_node(env)
    m = follow(env, source, cluster)
    expect("CONFIG SET repl-backlog-size" in m.output(), m.output())
    with frozen(cluster.any().process):
        write_megabytes(source, 20)
        wait_spooled(env, source)
        m.kill()
    files = spool_files(env)
    expect(len(files) > 4 and all(f.stat().st_mode & 0o077 == 0 for f in [files[0].parent, *files]), files)
    expect_same(m.start(), source)
    expect(full_syncs(source) == 1, m.output())
    m.wait("applied segments are deleted", lambda: len(spool_files(env)) <= 2)


@scenario()
def a_full_spool_waits_and_a_signal_ends_it_while_synod_hangs(env):
    source, cluster = Server(env, REDIS_7), one_node(env)
    m = follow(env, source, cluster, "--spool-max", "1mb")
    with frozen(cluster.any().process):
        write_megabytes(source, 30)
        wait_output(m, "the spool is full")
        expect(sum(f.stat().st_size for f in spool_files(env)) < 16 << 20)
        m.process.terminate()
        expect(m.process.wait(60) == 0, m.output())
    m.start()
    with source.conn() as c:  # one transaction that is larger than the spool
        c.pipeline([("MULTI",), *[("APPEND", "large", b"x" * 65536)] * 48, ("EXEC",)])
    expect_same(m, source)
    expect(full_syncs(source) == 1, m.output())


@scenario()
def a_full_disk_stops_the_migration_and_loses_nothing(env):
    source, cluster = Server(env, REDIS_7), one_node(env)
    m = follow(env, source, cluster)
    resource.prlimit(m.process.pid, resource.RLIMIT_FSIZE, (1 << 20, 1 << 20))
    write_megabytes(source, 2)
    expect(m.process.wait(60) == 1 and "free space" in m.output(), m.output())
    expect_same(m.start(), source)
    expect(full_syncs(source) == 1, m.output())


@scenario()
def a_second_copy_deletes_what_the_source_no_longer_has(env):
    source, cluster = Server(env, REDIS_7, SMALL_BACKLOG), one_node(env)
    with source.conn() as c:
        c.pipeline([("FUNCTION", "LOAD", LIBRARY.format("old")), ("SADD", "set", 1, 2), ("SELECT", 2), ("SET", "gone", 1)])
        m = follow(env, source, cluster)
        with frozen(m.process):
            c.pipeline([("CLIENT", "KILL", "TYPE", "replica"), ("FUNCTION", "DELETE", "old"), ("DEL", "gone"), ("SELECT", 0), ("SREM", "set", 1)])
            write_megabytes(source, 1)
    expect_same(m, source)
    expect(full_syncs(source) == 2 and "its backlog is too small" in m.output(), m.output())


@scenario(120)
def repeated_full_copies_back_off(env):
    source = Server(env, REDIS_7, SMALL_BACKLOG)
    m = follow(env, source, one_node(env))
    for _ in range(3):
        with frozen(m.process):
            source.do("CLIENT", "KILL", "TYPE", "replica")
            write_megabytes(source, 1)
        expect_same(m, source)
    expect(full_syncs(source) == 4 and "the next begins in 2 s" in m.output(), m.output())


@scenario(120)
def an_interrupted_copy_restarts_from_the_spooled_dump(env):
    source, cluster = Server(env, REDIS_7), one_node(env)
    source.do("DEBUG", "POPULATE", 60000)
    source.do("RPUSH", "list", *range(5000))
    m = Migration(env, cluster, source.url).start()
    until(60, "the copy has begun", lambda: cluster.any().do("DBSIZE"), pause=0.002)
    with frozen(m.process):
        interrupted = b"copying" in cluster.any().do("SYNOD", "FOLLOW", "STATUS")[5][0][1]
        m.kill()
    source.do("DEL", *(f"key:{i}" for i in range(100, 60000)))
    expect_same(m.start(), source)
    expect(full_syncs(source) == 1 and ("deleting the previous copy" in m.output()) == interrupted, m.output())


@scenario(120, real_timers=True)
def a_node_that_hangs_during_the_copy_cannot_write_old_values_later(env):
    source, cluster = Server(env, REDIS_7), env.cluster(nodes=3, groups=2).up()
    keys = [f"key:{i}" for i in range(40000)]
    source.do("DEBUG", "POPULATE", len(keys))
    m = Migration(env, cluster, source.url).start()
    until(60, "the copy has begun", lambda: cluster.any().do("DBSIZE"), pause=0.002)
    m.process.send_signal(signal.SIGSTOP)
    is_early = cluster.any().do("DBSIZE") < len(keys) // 2
    with frozen(cluster.nodes[2].process):
        m.process.send_signal(signal.SIGCONT)
        for at in range(0, len(keys), 1000):
            source.do("DEL", *keys[at:at + 1000])
        m.wait_caught_up([source])
        # Whether the node executes its old requests depends on timing, so the fence is checked too.
        expect(cluster.execute("SYNOD", "FOLLOW", "STATUS")[3] > 2 or not is_early, "the copy's run has not ended")
    cluster.wait_ready().expect_equal_digests()
    expect_same(m, source)
    cluster.nodes[0].kill()
    write_megabytes(source, 1)
    expect_same(m, source)
    expect(full_syncs(source) == 1, m.output())


@scenario()
def a_second_process_takes_over_from_the_first(env):
    source, cluster = Server(env, REDIS_7), one_node(env)
    first = follow(env, source, cluster)
    refused(first.command("--spool-dir", f"{env.dir}/synod-migrate"), "another `synod migrate` is using it")
    second = Migration(env, cluster, source.url, "--spool-dir", "second")
    second.log = pathlib.Path(env.dir, "second.log")
    second.log.touch()
    with frozen(first.process):
        source.do("INCR", "n")
        expect_same(second.start(), source)
    expect(first.process.wait(60) == 1 and "has taken over" in first.output(), first.output())
    expect_same(second, source)


# ---- failovers ----

@scenario(120, real_timers=True)
def sentinel_never_elects_the_migration_and_wait_does_not_count_it(env):
    source, cluster = Replicated(env, REDIS_7), one_node(env)
    (master, replica), sentinel = source.servers, source.sentinel
    m = Migration(env, cluster, f"{sentinel.url}?master={source.NAME}").start()
    m.wait_caught_up([master])
    with master.conn() as c:
        c.do("INCR", "n")
        expect(c.do("WAIT", 1, 0) == 1 and c.do("WAIT", 2, 2500) == 1, "WAIT counts the migration")
    until(60, "the Sentinel has listed the migration", lambda: len(sentinel.do("SENTINEL", "REPLICAS", source.NAME)) == 2)
    replica.do("CONFIG", "SET", "replica-priority", 0)
    until(60, "the Sentinel knows the priority", lambda: all(
        b"s_down" in row[row.index(b"flags") + 1] or row[row.index(b"slave-priority") + 1] == b"0"
        for row in sentinel.do("SENTINEL", "REPLICAS", source.NAME)))
    expect(str(sentinel.do("SENTINEL", "FAILOVER", source.NAME)).startswith("NOGOODSLAVE"))
    replica.do("CONFIG", "SET", "replica-priority", 100)
    # The old master stays alive, so the migration must notice the failover by itself.
    until(60, "the Sentinel fails over", lambda: sentinel.do("SENTINEL", "FAILOVER", source.NAME) == b"OK", pause=0.5)
    until(60, "the failover ends", lambda: "+switch-master" in sentinel.log_text())
    expect(source.master() is replica and "failover-end-for-timeout" not in sentinel.log_text(), sentinel.log_text())
    replica.do("INCR", "n")
    expect_same(m, replica)
    expect("min-replicas-to-write" not in m.output(), m.output())
    replica.do("CONFIG", "SET", "min-replicas-to-write", 1)
    replica.do("CLIENT", "KILL", "TYPE", "replica")
    wait_output(m, "min-replicas-to-write")


@scenario(120, real_timers=True)
def a_failover_continues_the_stream_under_the_new_replication_id(env):
    source, cluster = Replicated(env, REDIS_8), one_node(env)
    m = Migration(env, cluster, f"{source.sentinel.url}?master={source.NAME}").start()
    m.wait_caught_up(source.masters())
    with source.master().conn() as c:
        c.do("CONFIG", "SET", "repl-ping-replica-period", 3600)
        c.do("INCR", "n")
        c.do("WAIT", 1, 0)
    source.fail_over()
    source.master().do("INCR", "n")
    expect_same(m, source.master())
    m.kill()
    source.master().do("INCR", "n")
    expect_same(m.start(), source.master())
    expect(full_syncs(source.master()) == 0, m.output())


def lossy_pair(env):
    """Returns a master, its replica and a migration that knows both."""
    master = Server(env, REDIS_7, "repl-ping-replica-period 3600")
    replica = Server(env, REDIS_7, f"replicaof {master.host} {master.port}")
    replica.wait_linked()
    m = Migration(env, one_node(env), f"{master.url},{replica.host}:{replica.port}").start()
    m.wait_caught_up([master])
    return master, replica, m


def lose_master(master, replica):
    master.kill()
    replica.do("REPLICAOF", "NO", "ONE")
    write_megabytes(replica, 1)  # the new master's offset overtakes the old one's


@scenario()
def writes_that_a_failover_lost_stay_in_synod_until_a_recopy(env):
    master, replica, m = lossy_pair(env)
    cut_off(replica)
    master.do("SET", "lost", 1)
    m.wait_caught_up([master])
    wanted = contents(master)
    lose_master(master, replica)
    expect_stop(m, wanted)
    m.options = ("--recopy",)
    expect_same(m.start(), replica)


@scenario()
def writes_that_a_failover_lost_are_applied_from_the_spool(env):
    master, replica, m = lossy_pair(env)
    with frozen(m.cluster.any().process), master.conn() as c:
        write_megabytes(master, 30)  # more than the applier reads ahead
        c.do("INCR", "n")
        c.do("WAIT", 1, 0)
        cut_off(replica)
        master.do("SET", "lost", 1)
        wait_spooled(env, master)
        wanted = contents(master)
        lose_master(master, replica)
        wait_output(m, "has failed over")
    expect_stop(m, wanted)


@scenario()
def a_failover_that_loses_only_messages_does_not_stop_the_migration(env):
    master, replica, m = lossy_pair(env)
    until(30, "the replica has all writes", lambda: contents(replica) == contents(master))
    cut_off(replica)
    master.do("PUBLISH", "news", "lost")
    wait_spooled(env, master)
    lose_master(master, replica)
    expect_same(m, replica)
    expect("copied again" in m.output(), m.output())


# ---- source clusters ----

def fill(source, count):
    masters = {key: source.master_of(key) for key in (f"k{i}" for i in range(count))}
    for key, master in masters.items():
        master.do("RPUSH", key, 1)
    return masters


@scenario(120, real_timers=True)
def a_second_copy_of_one_shard_leaves_the_others_alone(env):
    source, cluster = SourceCluster(env, REDIS_7, SMALL_BACKLOG, replicas=0), one_node(env)
    keys = fill(source, 60)
    m, behind = follow(env, source, cluster), keys["k0"]
    m.kill()
    behind.do("DEL", "k0")
    behind.do("SET", "{k0}filler", b"x" * 100000)
    behind.do("SET", "{k0}filler", b"y" * 100000)
    expect_same(m.start(), *source.masters())
    expect([full_syncs(s) for s in source.masters()] == [1 + (s is behind) for s in source.masters()], m.output())


@scenario(120, real_timers=True)
def a_slot_move_stops_the_migration_until_a_new_copy_is_requested(env):
    source, cluster = SourceCluster(env, REDIS_7, replicas=0), one_node(env)
    old = fill(source, 60)["k0"]
    new = next(s for s in source.masters() if s is not old)
    m, slot = follow(env, source, cluster), old.do("CLUSTER", "KEYSLOT", "k0")
    new.do("CLUSTER", "SETSLOT", slot, "IMPORTING", old.do("CLUSTER", "MYID"))
    old.do("CLUSTER", "SETSLOT", slot, "MIGRATING", new.do("CLUSTER", "MYID"))
    expect(old.do("MIGRATE", *new.address, "k0", 0, 5000) == b"OK")
    wait_output(m, "slots are moving")
    expect(run(m.command("--promote", "--timeout", "1s")).returncode == 1, "a migration without a valid copy was promoted")
    wait_output(m, "still waiting: a slot is open")
    for s in (new, *source.masters()):
        expect(not isinstance(s.do("CLUSTER", "SETSLOT", slot, "NODE", new.do("CLUSTER", "MYID")), Err))
    m.continue_after_slot_move()
    new.do("RPUSH", "k0", 2)
    expect_same(m, *source.masters())


if __name__ == "__main__":
    sys.exit(main())
