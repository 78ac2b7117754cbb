#!/usr/bin/env python3
"""Tests the Spark data source (python/) with real PySpark. `make test JOB=spark` runs this file with an
interpreter that has PySpark and the installed package. All scenarios share one local session.

Usage: spark_source.py SYNOD
"""
import contextlib
import functools
import io
import os
import pathlib
import pickle
import random
import re
import signal
import sys
import tempfile
import threading

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from authority import SHIFT, Authority
from harness import ThreadGroup, expect, main, scenario, until
from pyspark import TaskContext
from pyspark.sql import SparkSession
from python_package import expect_error
from synod import Snapshot, write_arrow
from synod.spark import SynodDataSource, SynodWriter

GUIDE = pathlib.Path(__file__).resolve().parents[2] / "docs/how-to/spark.md"
TASK_ATTEMPTS = 3
spark_scenario = scenario(limit=180, backends=("epoll",), real_timers=True)


@functools.cache
def session():
    os.environ["PYSPARK_PYTHON"] = sys.executable
    os.environ["SPARK_LOCAL_IP"] = "127.0.0.1"
    return (SparkSession.builder.master(f"local[2,{TASK_ATTEMPTS}]").config("spark.ui.enabled", "false")
            .config("spark.ui.showConsoleProgress", "false").config("spark.log.level", "OFF")
            .config("spark.sql.shuffle.partitions", "2").config("spark.sql.warehouse.dir", tempfile.gettempdir())
            .config("spark.sql.python.filterPushdown.enabled", "true")  # repeats the planning for each filtered query
            .config("spark.sql.execution.arrow.maxRecordsPerBatch", "500")
            .config("spark.driver.extraJavaOptions", "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC").getOrCreate())


def url_of(c):
    return f"redis://127.0.0.1:{c.nodes[0].port}"


def load(url, kind, **options):
    return session().read.format("synod").options(url=url, type=kind, **{"splits": 1, **options}).load()


def save(frame, url, kind, mode="append", source="synod", **options):
    frame.write.format(source).options(url=url, type=kind, **options).mode(mode).save()


def as_dict(frame):
    rows = frame.collect()
    found = {row.key: row.value for row in rows}
    expect(len(found) == len(rows), "a key was read twice")
    return found


def expect_failure(action, text):
    return expect_error(action, text, Exception)


def command_calls(node, name):
    found = re.search(rb"cmdstat_%s:calls=(\d+)" % re.escape(name), node.do("INFO", "commandstats"))
    return int(found[1]) if found else 0


class Transfers(ThreadGroup):
    """Moves money between accounts for the duration of a `with` block."""

    def __init__(self, nodes, accounts):
        self.accounts, self.done, self.stopping = accounts, 0, threading.Event()
        self.threads = [threading.Thread(target=self.run, args=(n,), daemon=True) for n in nodes]

    def run(self, node):
        while not self.stopping.is_set():
            with contextlib.suppress(OSError), node.conn() as conn:
                while not self.stopping.wait(0.005):
                    a, b = (f"account:{i}" for i in random.sample(range(self.accounts), 2))
                    replies = conn.pipeline([("MULTI",), ("DECRBY", a, 7), ("INCRBY", b, 7), ("EXEC",)])
                    self.done += isinstance(replies[-1], list)

    def wait_progress(self):
        before = self.done
        until(60, "50 more transfers commit", lambda: self.done >= before + 50)


@spark_scenario
def a_read_sees_one_point_in_time_during_transfers_and_the_death_of_a_node(env):
    c, accounts = env.cluster(groups=8).up(), 5000
    c.execute("MSET", *(w for i in range(accounts) for w in (f"account:{i}", 100)))
    victim = c.nodes[0].process.pid  # the only node in the URL

    def kill_in_third_task(batches):
        for batch in batches:
            assert TaskContext.get().attemptNumber() == 0, "the reader left the failover to Spark"
            if TaskContext.get().partitionId() == 2:
                os.kill(victim, signal.SIGKILL)
            yield batch
    with Transfers(c.nodes[1:], accounts) as transfers:
        transfers.wait_progress()
        frame = load(url_of(c), "string", splits=16)
        first = as_dict(frame.mapInArrow(kill_in_third_task, frame.schema))
        expect(not c.nodes[0].alive() and frame.rdd.getNumPartitions() == 16)
        expect(len(first) == accounts and sum(map(int, first.values())) == 100 * accounts, "the sum is wrong")
        transfers.wait_progress()
        one, other = frame.where("key = 'account:1'"), frame.where("key <> 'account:1'")
        expect(as_dict(one.union(other)) == first, "a second action saw other data")
        later = as_dict(load(f"{url_of(c)},127.0.0.1:{c.nodes[1].port}", "string"))
    expect(later != first and sum(map(int, later.values())) == 100 * accounts, "a new DataFrame is stale or inconsistent")
    expect(len(c.execute("SNAPSHOT", "LIST")) == 2, "expected one snapshot per DataFrame")


@spark_scenario
def reads_go_to_followers_and_an_ended_snapshot_is_an_error(env):
    c = env.cluster(groups=1).up()
    c.execute("MSET", *(w for i in range(100) for w in (f"k{i}", "old")))
    with Snapshot(url_of(c)) as snapshot:
        c.execute("SET", "k1", "new")
        given = load(url_of(c), "string", snapshot=snapshot.id, splits=2)
        expect(set(as_dict(given).values()) == {"old"})
        scans = {n: command_calls(n, b"snapshot|scan") for n in c.nodes}
        expect(scans.pop(c.leader_of("k1")) == 0 and all(scans.values()), "the leader was read, or a follower was not")
    expect(c.execute("SNAPSHOT", "LIST") == [], "the snapshot was not dropped")

    unused = load(url_of(c), "string", lease=10)
    until(60, "the unused snapshot is released", lambda: all(b"snapshot_pins:0" in n.do("INFO", "snapshots") for n in c.nodes), pause=0.5)
    for frame in (given, unused):
        expect_failure(frame.collect, "has expired or was dropped")
    expect(c.execute("SNAPSHOT", "LIST") == [], "a failed read created a snapshot")

    renewals = lambda: sum(command_calls(n, b"snapshot|renew") for n in c.nodes)
    frame = load(url_of(c), "string", splits=2)
    before = renewals()
    expect(frame.count() == 100)
    until(10, "the tasks renew the lease", lambda: renewals() > before)


class FaultyWriter(SynodWriter):
    """Fails each task twice: after a part of its rows, and after all of them. One task also kills
    a node between two batches.
    """

    def write(self, iterator):
        task = TaskContext.get()
        pathlib.Path(self.folder, f"{task.partitionId()}.{task.attemptNumber()}").write_bytes(pickle.dumps(self.open_write))

        def batches():
            for number, batch in enumerate(iterator):
                if number == 1 and (task.partitionId(), task.attemptNumber()) == (0, 1):
                    os.kill(self.victim, signal.SIGKILL)
                if number == 2 and task.attemptNumber() == 0:
                    raise RuntimeError("forced failure in the middle")
                yield batch
        message = super().write(batches())
        if task.attemptNumber() == 1:
            raise RuntimeError("forced failure at the end")
        return message


class FaultySource(SynodDataSource):
    @classmethod
    def name(cls):
        return "faulty"

    def writer(self, schema, overwrite):
        folder, victim = self.options.pop("folder"), int(self.options.pop("victim"))
        writer = FaultyWriter(self.options, schema, overwrite)
        writer.folder, writer.victim = folder, victim
        return writer


@spark_scenario
def an_overwrite_is_exact_although_tasks_are_retried_and_a_node_dies(env):
    c, rows, tasks = env.cluster(groups=8).up(), 6000, 4
    c.execute("MSET", "out:stale", 1, "out:0", "another type", "kept", 1)
    folder = pathlib.Path(env.dir, "attempts")
    folder.mkdir()
    session().dataSource.register(FaultySource)
    frame = session().range(0, rows, 1, tasks).selectExpr("concat('out:', id) AS key", "array(id, 0, id) AS value")
    save(frame, url_of(c), "list", "overwrite", "faulty", match="out:*", folder=str(folder), victim=c.nodes[0].process.pid)
    expect(not c.nodes[0].alive() and len(os.listdir(folder)) == tasks * TASK_ATTEMPTS, sorted(os.listdir(folder)))

    zombie = pickle.loads((folder / "1.0").read_bytes())
    expect_error(lambda: zombie.replace("list", [("out:1", ["late"])]), "the write has ended")
    with c.nodes[1].conn() as conn:
        lists = conn.pipeline([("LRANGE", f"out:{i}", 0, -1) for i in range(rows)])
    wrong = [(i, got) for i, got in enumerate(lists) if got != [b"%d" % i, b"0", b"%d" % i]]
    expect(not wrong, len(wrong), "wrong lists:", wrong[:3])
    expect(c.execute("DBSIZE") == rows + 1 and c.execute("GET", "kept") == b"1", "a stale key or the fence remains")


@spark_scenario
def every_type_is_copied_between_databases_with_binary_data_tls_and_a_password(env):
    ca, c = Authority(env), env.cluster(groups=1, nodes=3)
    files = ca.server_args()
    for n in c.nodes:
        n.extra = [*files, "--tls-port", str(n.port + SHIFT)]
    c.up()
    odd, url = b"\xff\x00\r\n", f"rediss://127.0.0.1:{c.nodes[0].port + SHIFT}"
    rights = re.search(r"ACL SETUSER etl (.*)", GUIDE.read_text())[1].replace("'", "").split()
    expect(c.execute("ACL", "SETUSER", "etl", *rights) == b"OK")
    login = {"user": "etl", "password": "PASSWORD", "tls_ca_cert": str(ca.dir / "ca.crt")}
    samples = {  # the commands that create a key, and the value that Spark must see
        "string": ([("SET", odd)], odd),
        "hash": ([("HSET", odd, b"", "f", odd)], {odd: b"", b"f": odd}),
        "list": ([("RPUSH", odd, "a", odd)], [odd, b"a", odd]),
        "set": ([("SADD", odd)], [odd]),
        "zset": ([("ZADD", "-inf", odd, "0.1", "m")], [(odd, float("-inf")), (b"m", 0.1)]),
        "json": ([("JSON.SET", "$", '{"é": [1, 2.5, null]}')], '{"é":[1,2.5,null]}'.encode()),
        "stream": ([("XADD", "1-1", odd, 1, odd, 2), ("XADD", "10-0", "f", odd)], [("1-1", [(odd, b"1"), (odd, b"2")]), ("10-0", [(b"f", odd)])]),
    }
    with c.nodes[0].conn() as conn:
        conn.do("SELECT", 3)
        for kind, (commands, _) in samples.items():
            conn.pipeline([(name, odd + kind.encode(), *args) for name, *args in commands])
        for kind, (_, value) in samples.items():
            key, frame = odd + kind.encode(), load(f"{url}/3", kind, binary=True, **login)
            expect(as_dict(frame) == {key: value}, kind, frame.collect())
            save(frame, url, kind, db=5, expire=1000, **login)
            original, _, copy, ttl, _ = conn.pipeline([("DUMP", key), ("SELECT", 5), ("DUMP", key), ("TTL", key), ("SELECT", 3)])
            expect(original == copy and 0 < ttl <= 1000, kind, original, copy, ttl)
    expect_failure(load(f"{url}/3", "hash", **login).collect, "is not valid UTF-8; set the option 'binary'")
    expect_failure(lambda: load(url, "hash", **{**login, "password": "wrong"}), "invalid username-password")
    expect_failure(lambda: load(url, "hash", user="etl", password="PASSWORD"), "CERTIFICATE_VERIFY_FAILED")
    expect_failure(lambda: load(url.replace("127.0.0.1", "localhost"), "hash", **login), "CERTIFICATE_VERIFY_FAILED")


@spark_scenario
def typed_columns_are_written_by_retried_tasks_and_read_back_exactly(env):
    c = env.cluster(groups=1, nodes=1).up()
    url, frame = url_of(c), session().range(0, 3000, 1, 2).selectExpr(
        "id", "9007199254740993 + id AS big", "id / 7 AS ratio", "CAST(id / 8 AS decimal(15,3)) AS price", "id % 2 = 0 AS even",
        "date_add(DATE '1999-12-31', int(id)) AS day", "timestamp_micros(id) AS moment", "IF(id % 3 = 0, NULL, 'é') AS note")

    def fail_once(batches):
        yield from batches
        assert TaskContext.get().attemptNumber() > 0, "forced failure at the end"
    for kind in ("hash", "json"):
        expect(write_arrow(url, frame.mapInArrow(fail_once, frame.schema), kind + ":{id}", type=kind) == 3000)
        expect(sorted(load(url, kind, schema=frame.schema.toDDL()).collect()) == frame.collect(), kind)
    expect(c.execute("DBSIZE") == 6000)
    expect_error(lambda: write_arrow(url, frame.selectExpr("id % 2999 AS id"), "twice:{id}"), "several rows have the key 'twice:0'")

    c.execute("JSON.SET", "doc", "$", '{"n": 1, "at": {"city": "Oslo"}}')
    documents = functools.partial(load, url, "json", match="doc", sources='{"city": "$.at.city"}')
    inferred, lenient = documents(schema="infer"), documents(schema="city int, key string, n int", errors="null")
    c.execute("JSON.SET", "doc", "$.n", 2)
    expect(inferred.first().asDict() == {"key": "doc", "city": "Oslo", "at": '{"city":"Oslo"}', "n": 1})
    expect(lenient.where("n = 1").collect() == [(None, "doc", 1)])
    expect_failure(documents(schema="city int").collect, "cannot read key 'doc'")
    expect_failure(documents(schema="city string, absent int NOT NULL").collect, "'absent' with null values")


@spark_scenario
def a_collection_that_spans_replies_is_one_row(env):
    c = env.cluster(groups=1, nodes=1).up()
    lists = {f"{{t}}{i}": list(map(str, range(length))) for i, length in enumerate([10000, 10000, 1, 25000, 2])}
    for key, elements in lists.items():
        c.execute("RPUSH", key, *elements)
    expect(as_dict(load(url_of(c), "list")) == lists)


@spark_scenario
def mistakes_are_reported_before_any_key_is_deleted(env):
    c = env.cluster(groups=1, nodes=1).up()
    c.execute("MSET", "a", 1, "b", 2)
    url, frame = url_of(c), session().sql("SELECT 'a' AS key, 'x' AS value")
    expect_failure(lambda: save(frame, url, "string", "overwrite"), "needs the option 'match'")
    expect_failure(lambda: save(frame, url, "list", "overwrite", match="*"), "cannot write struct<key:string,value:string> as type list")
    expect_failure(lambda: save(frame.toDF("k", "value"), url, "string", "overwrite", match="*"), "exactly the columns")
    expect_failure(lambda: load(url, "string", macth="a*"), "unknown option 'macth'")
    reader = session().read.format("synod").options(url=url, type="string")
    expect_failure(lambda: reader.schema("value string, key string").load().collect(), "instead of .schema()")
    expect(c.execute("MGET", "a", "b") == [b"1", b"2"])

    expect_failure(lambda: save(frame.selectExpr("key", "array(value, NULL) AS value"), url, "list"), "cannot write key b'a'")
    expect(c.execute("DBSIZE") == 2, "a failed write left its fence")
    # The snapshot is created before the deletion, so a query can replace its own input.
    doubled = load(url, "string").where("key = 'b'").selectExpr("int(value) * 2 AS value", "key")
    save(doubled, url, "string", "overwrite", match="*")
    expect(c.execute("MGET", "a", "b") == [None, b"4"])


@spark_scenario
def the_guide_runs_as_written(env):
    """Runs the Python blocks in order. A `text` block is the output of the block before it."""
    c = env.cluster(groups=1).up()
    session()
    scope, output = {}, ""
    text = GUIDE.read_text().split("## Connect securely")[0].replace("7001", str(c.nodes[0].port))
    for language, code in re.findall(r"^```(\w+)\n(.*?)^```$", text, re.M | re.S):
        if language == "python":
            with contextlib.redirect_stdout(io.StringIO()) as printed:
                exec(code, scope)
            output = printed.getvalue()
        elif language == "text":
            expect(output.split() == code.split(), "the guide shows", code, "but the output is", output)
    expect(c.execute("HGET", "total:ada", "amount") == b"42" and c.execute("HGET", "order:1", "customer") == b"ada")


if __name__ == "__main__":
    sys.exit(main())
