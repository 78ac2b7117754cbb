#!/usr/bin/env python3
"""Runs the 22 queries of TPC-H in DuckDB on a snapshot, and on the generator's files. Spark runs three.

Needs the packages of `make test JOB=spark`, and pip to fetch the queries' text.

Usage: tpch.py SYNOD
"""
import functools
import json
import os
import random
import sys
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest import mock

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
sys.path.append(os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../python"))
import duckdb
import pyarrow
import pyarrow.parquet
import synod
from harness import Err, ThreadGroup, expect, main, run, scenario, until

TABLES = ("customer", "lineitem", "nation", "orders", "part", "partsupp", "region", "supplier")
# DuckDB's signed extension has the queries. It loads only into the same version of DuckDB.
QUERY_PACKAGES = ("duckdb==1.5.5", "duckdb-extension-tpch==1.5.5")
PRINT_QUERIES = """
import duckdb, json, sys
duckdb.load_extension(sys.argv[1])
print(json.dumps(duckdb.sql("FROM tpch_queries()").fetchall()))"""


@functools.cache
def queries():
    """Returns {number: SQL}."""
    with tempfile.TemporaryDirectory() as folder:
        run([sys.executable, "-m", "pip", "install", "--no-deps", "--no-compile", "--target", folder, *QUERY_PACKAGES], 300, check=True)
        extension = next(Path(folder).rglob("tpch.duckdb_extension"))
        return dict(json.loads(run([sys.executable, "-c", PRINT_QUERIES, extension], cwd=folder, check=True).stdout))


def generate(folder, scale=0.1, tables=TABLES):
    """Returns {table: path of its Parquet file}."""
    run([Path(sys.executable).with_name("tpchgen-cli"), "parquet", "--scale-factor", str(scale),
         "--tables", ",".join(tables), "--output-dir", folder], 300, check=True)
    return {table: os.path.join(folder, f"{table}.parquet") for table in tables}


def schema(path):
    return pyarrow.schema((field.name, pyarrow.string() if field.type == pyarrow.string_view() else field.type)
                          for field in pyarrow.parquet.read_schema(path))


def load(cluster, files):
    """Stores row N of each table as the hash TABLE:N, without the package under test."""
    with cluster.any().conn(60) as conn:
        for table, path in files.items():
            done = 0
            for batch in pyarrow.parquet.ParquetFile(path).iter_batches(1000):
                names = [name.encode() for name in batch.schema.names]
                rows = zip(*(column.cast("string").cast("binary").to_pylist() for column in batch.columns))
                commands = [("HSET", f"{table}:{n}", *(word for pair in zip(names, row) for word in pair))
                            for n, row in enumerate(rows, done)]
                for command, reply in zip(commands, conn.pipeline(commands)):
                    expect(not isinstance(reply, Err) or not isinstance(cluster.execute(*command), Err), reply)
                done += batch.num_rows


class Writer(ThreadGroup):
    """Deletes, copies and changes random rows of the tables through `node`."""

    def __init__(self, cluster, node, files):
        self.changes, self.stopping = 0, threading.Event()
        tables = [(table, pyarrow.parquet.read_metadata(path).num_rows, schema(path).names[0]) for table, path in files.items()]
        self.threads = [threading.Thread(target=self._run, args=(cluster, node, tables), daemon=True)]

    def _run(self, cluster, node, tables):
        rng = random.Random(1)
        while not self.stopping.wait(0.01):
            table, rows, column = rng.choice(tables)
            key = f"{table}:{rng.randrange(rows)}"
            command = rng.choice([("DEL", key), ("COPY", key, f"{key}:copy"), ("HINCRBY", key, column, 1)])
            reply = cluster.execute(*command, node=node)
            self.changes += isinstance(reply, int) and reply > 0

    def wait_progress(self, by=200):
        goal = self.changes + by
        until(120, f"the writer makes {by} changes", lambda: self.changes >= goal)


def database(snapshot, files):
    connection = duckdb.connect()
    for table, path in files.items():
        connection.register(table, synod.read_arrow(snapshot, f"{table}:*", schema(path), key=None))
    return connection


@scenario(limit=900, backends=("epoll",), real_timers=True)
def duckdb_answers_all_queries_as_on_the_files_despite_a_writer_and_a_killed_node(env):
    files, reference = generate(env.dir), duckdb.connect()
    for table, path in files.items():
        reference.read_parquet(path).create_view(table)
    answers = {number: reference.sql(sql).fetchall() for number, sql in queries().items()}
    expect(len(answers) == 22 and all(rows and None not in rows[0] for rows in answers.values()))
    c = env.cluster().up()
    load(c, files)
    victim, survivor, scan, interrupted = c.nodes[0], c.nodes[1], synod.Split._scan, []

    def scan_and_kill(split, connection, cursor, *rest):
        if connection.port == victim.port and cursor != b"0" and victim.alive():
            interrupted.append(split)
            victim.kill()
        return scan(split, connection, cursor, *rest)
    with (synod.Snapshot(f"127.0.0.1:{victim.port}") as snapshot, Writer(c, survivor, files) as writer,
          mock.patch.object(synod.Split, "_scan", scan_and_kill)):
        writer.wait_progress()
        tested = database(snapshot, files)
        for number, sql in queries().items():
            rows = tested.sql(sql).fetchall()
            expect(rows == answers[number], f"Q{number} returns", rows[:3], "instead of", answers[number][:3])
            print(f"# Q{number}: {len(rows)} equal rows after {writer.changes} changes", flush=True)
        writer.wait_progress(1)
    expect(interrupted, "no node was killed in the middle of a split")
    with synod.Snapshot(f"127.0.0.1:{survivor.port}") as snapshot:
        expect(database(snapshot, files).sql(queries()[1]).fetchall() != answers[1], "the writer changed nothing")


def spark_cluster(folder):
    """Starts two executor processes. Spark retries no task, so the reader itself must fail over."""
    from pyspark.sql import SparkSession
    os.environ.update(PYSPARK_PYTHON=sys.executable, SPARK_LOCAL_IP="127.0.0.1")
    java = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"
    return SparkSession.builder.master("local-cluster[2,1,1024]").config(map={
        "spark.ui.enabled": False, "spark.ui.showConsoleProgress": False, "spark.log.level": "OFF",
        "spark.task.maxFailures": 1, "spark.sql.shuffle.partitions": 2, "spark.sql.warehouse.dir": folder,
        "spark.driver.extraJavaOptions": java, "spark.executor.extraJavaOptions": java}).getOrCreate()


def tasks_per_executor(spark):
    executors = spark.sparkContext._jsc.sc().statusStore().executorList(True)
    return [e.completedTasks() for e in map(executors.apply, range(executors.size())) if e.id() != "driver"]


def spark_query(spark, snapshot, node, files, sql):
    """Returns a DataFrame whose tables have the columns that the query names."""
    from pyspark.sql.pandas.types import from_arrow_schema
    for table, path in files.items():
        if columns := [field for field in schema(path) if field.name in sql]:
            spark.read.format("synod").load(url=f"127.0.0.1:{node.port}", snapshot=snapshot.id, type="hash", match=f"{table}:*", splits=4,
                                            schema=from_arrow_schema(pyarrow.schema(columns)).toDDL()).createOrReplaceTempView(table)
    return spark.sql(sql)


@scenario(limit=900, backends=("epoll",), real_timers=True)
def two_spark_executors_answer_as_on_the_files_despite_a_writer_and_a_killed_node(env):
    files, c = generate(env.dir, tables=("customer", "lineitem", "orders")), env.cluster(groups="auto").up()
    load(c, files)
    spark = spark_cluster(env.dir)
    env.cleanup(spark.stop)
    for table, path in files.items():
        spark.read.parquet(path).createOrReplaceTempView(table)
    answers = {number: spark.sql(queries()[number]).collect() for number in (1, 3, 6)}
    expect([len(rows) for rows in answers.values()] == [4, 10, 1] and answers[6][0][0], answers)
    until(120, "both executors run", lambda: len(tasks_per_executor(spark)) == 2)
    survivor, tasks = c.leader_of("any"), tasks_per_executor(spark)
    victim = c.others(survivor)[0]  # readers prefer followers
    with (synod.Snapshot(f"127.0.0.1:{victim.port}") as snapshot, Writer(c, survivor, files) as writer,
          ThreadPoolExecutor(1) as pool):
        writer.wait_progress()
        for number, answer in answers.items():
            rows = pool.submit(spark_query(spark, snapshot, survivor, files, queries()[number]).collect)
            if victim.alive():
                until(300, "a task reads from the victim", lambda: rows.done() or b"snapshot|scan" in victim.do("INFO", "commandstats"))
                victim.kill()
                expect(not rows.done() or rows.exception(), "the query ended before the node was killed")
            expect(rows.result() == answer, f"Q{number} returns", rows.result()[:3], "instead of", answer[:3])
            print(f"# Q{number}: {len(answer)} equal rows after {writer.changes} changes", flush=True)
        writer.wait_progress(1)
    expect(all(now > before for now, before in zip(tasks_per_executor(spark), tasks, strict=True)), "an executor ran no task")
    with synod.Snapshot(f"127.0.0.1:{survivor.port}") as snapshot:
        expect(spark_query(spark, snapshot, survivor, files, queries()[1]).collect() != answers[1], "the writer changed nothing")


if __name__ == "__main__":
    sys.exit(main())
