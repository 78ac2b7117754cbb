#!/usr/bin/env python3
"""Tests the parts of the Python package (python/) that need no JVM: late and concurrent attempts
of a write, lost snapshots, and the Dask bag. spark_source.py tests the package with Spark.

Usage: python_package.py SYNOD
"""
import os
import sys
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
sys.path.append(os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../python"))
import redis
from harness import Skip, expect, main, scenario, until
from synod import Cluster, Snapshot, SnapshotExpired, SynodError, write
from synod.cluster import Session

EPOLL = ("epoll",)


def started(env, **layout):
    c = env.cluster(groups=4, **layout).up()
    return c, Cluster(f"redis://127.0.0.1:{c.nodes[0].port}")


def expect_error(action, text, kind=SynodError):
    try:
        action()
    except kind as error:
        expect(text in str(error), f"expected '{text}' in:", str(error)[:1500])
        return str(error)
    raise AssertionError(f"no error with '{text}'")


@scenario(backends=EPOLL)
def concurrent_attempts_leave_each_list_and_stream_once(env):
    c, cluster = started(env)
    opened = write.Write(cluster)

    def attempt(number):
        opened.replace("list", ((f"list:{i}", [i, "b", i]) for i in range(600)), task=number)
        opened.replace("stream", [("stream", [("1-1", [("f", "v")]), ("2-0", [("f", "w")])])], task=number)
    with ThreadPoolExecutor(3) as pool:
        list(pool.map(attempt, range(3)))
    opened.close()
    with c.nodes[0].conn() as conn:
        lists = conn.pipeline([("LRANGE", f"list:{i}", 0, -1) for i in range(600)])
    expect(lists == [[b"%d" % i, b"b", b"%d" % i] for i in range(600)], lists[:3])
    expect(c.execute("XLEN", "stream") == 2 and c.execute("DBSIZE") == 601)


@scenario(backends=EPOLL)
def a_transaction_that_arrives_after_the_end_of_its_write_has_no_effect(env):
    """The write ends between the check of the fence and EXEC, as when a task or a node stalls."""
    c, cluster = started(env)
    opened, exchange = write.Write(cluster), write.exchange

    def stalled(connection, *commands):
        if commands[0] == ("MULTI",):
            opened.close()
            c.execute("SET", "a", "newer")
        return exchange(connection, *commands)
    with mock.patch.object(write, "exchange", stalled):
        expect_error(lambda: opened.replace("string", [(key, "late") for key in "abcdef"]), "the write has ended")
    expect(c.execute("GET", "a") == b"newer" and c.execute("DBSIZE") == 1, "the late transaction was applied")


@scenario(backends=EPOLL)
def an_invalid_row_is_reported_and_leaves_its_key_unchanged(env):
    c, cluster = started(env, nodes=1)
    c.execute("SET", "k", "old")
    opened = write.Write(cluster)
    for kind, value, text in (("zset", [("m", float("nan"))], "NaN"), ("list", ["a", None], "null"), ("string", bytes(31 << 20), "30 MiB"),
                              ("stream", [("2-0", [("f", "v")]), ("1-0", [("f", "v")])], "increasing"),
                              ("stream", [("*", [("f", "v")])], "increasing"), ("stream", [("1-0", [])], "need fields")):
        expect_error(lambda: opened.replace(kind, [("k", value)]), text)
    expect(c.execute("GET", "k") == b"old")
    expect_error(lambda: opened.replace("hash", [("h", [("f" * 70000, "v")])]), "HSET failed for key b'h'")
    opened.replace("set", [("k", range(25000))])
    expect(c.execute("SCARD", "k") == 25000, "a value of several commands is incomplete")


@scenario(backends=EPOLL)
def a_lost_snapshot_is_an_error_and_a_lost_copy_is_not(env):
    c, cluster = started(env)
    c.execute("MSET", *(w for i in range(200) for w in (f"k{i}", i)))
    with Snapshot(cluster) as snapshot:
        split = snapshot.splits(1)[0]
        keys = lambda: [key for batch, _ in split.batches(values=False) for key in batch]
        before = keys()
        spare = f"127.0.0.1:{started(env, nodes=1)[0].nodes[0].port}"
        real_call = Session.call
        # A node of another cluster stands in for a restarted replica, which may or may not pin
        # the snapshot again. The real cluster answers whether the snapshot exists.
        with mock.patch.object(Session, "call", lambda _, *command, **how: real_call(Session(cluster), *command, **how)):
            split.addresses.insert(0, spare)
            expect(before and keys() == before)
            split.addresses.remove(spare)
    until(20, "the nodes release the snapshot", lambda: all(b"snapshot_pins:0" in n.do("INFO", "snapshots") for n in c.nodes))
    expect_error(keys, "has expired or was dropped", SnapshotExpired)


@scenario(needs_server=False)
def urls_are_parsed_and_errors_omit_the_password(_):
    cluster = Cluster("redis://me:p%40ss@[::1]:7001,b.example:7002/3")
    connection = cluster.connection(cluster.addresses[0])
    expect((connection.host, connection.port, connection.db, connection.username, connection.password) == ("::1", 7001, 3, "me", "p@ss"))
    expect(cluster.addresses[1] == "b.example:7002")
    for url in ("redis://", "REDIS://host", "redis://:s@host/2/", "redis://me@host", "redis://me:p@ss:w@[::1]", "redis://:7001?db=4&db=5",
                "rediss://host:1/2?db=3&username=me&password=a@b%26c&client_name=x&socket_timeout=1&health_check_interval=9"):
        cluster = Cluster(url)
        ours, theirs = cluster.connection(cluster.addresses[0]), redis.Redis.from_url(url.replace("REDIS", "redis")).connection_pool.make_connection()
        for name in ("host", "port", "db", "username", "password", "client_name"):
            expect(getattr(ours, name) == getattr(theirs, name), url, name, getattr(ours, name))
    expect(Cluster("redis://:a?b#c@host:1").connection("host:1").password == "a?b#c")
    expect_error(lambda: Cluster("rediss://host?ssl_validate_ocsp=true"), "'ssl_validate_ocsp' is not supported")
    expect_error(lambda: Cluster("redis://host?ssl_ca_certs=ca.crt"), "rediss://")
    for url in ("order:*", "http://:secret@host:1", "redis://:secret@host:1/x"):
        expect("secret" not in expect_error(lambda: Cluster(url), "invalid URL"))
    expect_error(lambda: Cluster("redis://host:1", tls_ca_cert="ca.crt"), "rediss://")


@scenario(backends=EPOLL)
def a_dask_bag_has_the_matching_keys_of_the_snapshot(env):
    try:
        from synod.dask import read_bag
    except ImportError:
        raise Skip("Dask is not installed (tools/deps --ci)") from None
    c, cluster = started(env, nodes=1)
    c.execute("MSET", "other", 1, *(w for i in range(100) for w in (f"k{i}", i)))
    with Snapshot(cluster) as snapshot:
        c.execute("DEL", "k1")
        records = read_bag(snapshot, "k*", splits=8).compute(scheduler="threads")
    expect(sorted(records) == sorted((b"k%d" % i, b"string", b"%d" % i) for i in range(100)), records[:3])
    c.execute("JSON.SET", "k:doc", "$", '{"n": [1, "é"]}')
    with Snapshot(cluster) as snapshot:
        records = read_bag(snapshot, "k*", "json", splits=2).compute(scheduler="threads")
    expect(records == [(b"k:doc", b"ReJSON-RL", '{"n":[1,"é"]}'.encode())], records)


if __name__ == "__main__":
    sys.exit(main())
