"""The clients of bench/analytics, which puts a version of the Python package on PYTHONPATH.

Usage: analytics_clients.py CLIENT PORT

Prints the answer for a small table, and then that for the full table once per line of input.
"""
import datetime
import os
import sys
import tempfile

WARM_DB = 1
MATCH = "l:*"
COLUMNS = {
    "orderkey": "int64", "partkey": "int64", "suppkey": "int64", "linenumber": "int32",
    "quantity": "float64", "extendedprice": "float64", "discount": "float64", "tax": "float64",
    "returnflag": "string", "linestatus": "string", "shipdate": "date32", "commitdate": "date32",
    "receiptdate": "date32", "shipinstruct": "string", "shipmode": "string", "comment": "string",
}
Q6_COLUMNS = {"shipdate": "date", "discount": "double", "quantity": "double", "extendedprice": "double"}
Q6 = """SELECT sum(extendedprice * discount) FROM items WHERE shipdate >= DATE '1994-01-01'
        AND shipdate < DATE '1995-01-01' AND discount BETWEEN 0.05 AND 0.07 AND quantity < 24"""
Q6_LUA = """function map(key, r, emit)
  local d = tonumber(r.discount)
  if r.shipdate >= "1994" and r.shipdate < "1995" and d >= 0.05 and d <= 0.07 and tonumber(r.quantity) < 24 then
    emit("sum", r.extendedprice * d)
  end
end"""


def revenue(shipdate, discount, quantity, price):
    wanted = b"1994" <= shipdate < b"1995" and 0.05 <= float(discount) <= 0.07 and float(quantity) < 24
    return float(price) * float(discount) if wanted else 0


def client_loop(url):
    import redis
    if not redis.utils.HIREDIS_AVAILABLE:
        sys.exit("the loop needs hiredis for a fair comparison; run `pip install hiredis`")
    client, fields, cursor, total = redis.Redis.from_url(url), [name.encode() for name in Q6_COLUMNS], None, 0
    while cursor != 0:
        cursor, keys = client.scan(cursor or 0, MATCH, 1000)
        pipeline = client.pipeline(transaction=False)
        for key in keys:
            pipeline.hmget(key, fields)
        total += sum(revenue(*row) for row in pipeline.execute())
    return total


def client_duckdb(url):
    import duckdb
    import synod
    with synod.read_arrow(url, MATCH, COLUMNS, progress=False) as items:
        return duckdb.connect().register("items", items).sql(Q6).fetchall()[0][0]


def client_full_read(url):
    import synod
    with synod.read_arrow(url, MATCH, COLUMNS, progress=False) as items:
        return sum(batch.num_rows for batch in items.to_reader())


def client_job(url):
    import redis
    call = redis.Redis.from_url(url).execute_command
    call("JOB", "SUBMIT", "q6", "MAP", "LUA", Q6_LUA, "COMBINE", "SUM", "REDUCE", "SUM", "MATCH", MATCH, "DB", url.rpartition("/")[2])
    call("JOB", "WAIT", "q6")
    (_, total), = call("JOB", "RESULT", "q6")[1]
    call("JOB", "FORGET", "q6")
    return total


def client_dask(url):
    import synod.dask
    with synod.Snapshot(url) as snapshot:
        items = synod.dask.read_frame(snapshot, MATCH, COLUMNS)
        items = items[(items.shipdate >= datetime.date(1994, 1, 1)) & (items.shipdate < datetime.date(1995, 1, 1))
                      & (items.discount >= 0.05) & (items.discount <= 0.07) & (items.quantity < 24)]
        return (items.extendedprice * items.discount).sum().compute(scheduler="sync")


def client_dask_untyped(url):
    import synod.dask

    def record_revenue(record):
        fields = dict(zip(record[2][::2], record[2][1::2]))
        return revenue(fields[b"shipdate"], fields[b"discount"], fields[b"quantity"], fields[b"extendedprice"])
    with synod.Snapshot(url) as snapshot:
        return synod.dask.read_bag(snapshot, MATCH).map(record_revenue).sum().compute(scheduler="sync")


def spark_q6(url, columns, **options):
    """Uses two splits per core with either package, because each task has a fixed cost."""
    from pyspark.sql import SparkSession
    os.environ.update(PYSPARK_PYTHON=sys.executable, SPARK_LOCAL_IP="127.0.0.1")
    spark = (SparkSession.builder.master("local[*]").config("spark.ui.enabled", "false")
             .config("spark.ui.showConsoleProgress", "false").config("spark.log.level", "OFF")
             .config("spark.sql.warehouse.dir", tempfile.gettempdir()).getOrCreate())
    items = spark.read.format("synod").options(url=url, type="hash", match=MATCH, splits=2 * os.cpu_count(), **options).load()
    items.selectExpr(*columns).createOrReplaceTempView("items")
    return spark.sql(Q6).collect()[0][0]


def client_spark(url):
    return spark_q6(url, Q6_COLUMNS, schema=", ".join(map(" ".join, Q6_COLUMNS.items())))


def client_spark_untyped(url):
    return spark_q6(url, [f"{kind}(value.{name}) AS {name}" for name, kind in Q6_COLUMNS.items()])


def main():
    client, url = globals()[f"client_{sys.argv[1]}"], f"redis://127.0.0.1:{sys.argv[2]}"
    print(float(client(f"{url}/{WARM_DB}")), flush=True)
    for _ in sys.stdin:
        print(float(client(f"{url}/0")), flush=True)


if __name__ == "__main__":
    main()
