#!/bin/sh
# PySpark 4.1.2 keeps the filter that it last pushed into a Python data source, and applies it to later queries on the same DataFrame. They silently lose rows.
# With pushdown enabled, it also calls partitions() again for each filtered query, even if the reader has no pushFilters. State created there, such as a snapshot, then differs between queries.
#
# Output seen on 2026-12-27:
#   rows before a filtered query: 4, after it: 1; plans in two queries without pushFilters: 2
#
# Needs micromamba and conda-forge; changes nothing outside a temporary folder, and listens only on loopback.
. "$(dirname "$0")/harness.sh"
micromamba create --yes --quiet --prefix "$here/env" --channel conda-forge pyspark=4.1.2 openjdk=21 python=3.12 >/dev/null
cat >show.py <<'END'
import uuid
from pyspark.sql import SparkSession
from pyspark.sql.datasource import DataSource, DataSourceReader, EqualTo, InputPartition

class Plain(DataSourceReader):
    wanted = None
    def partitions(self):
        return [InputPartition(uuid.uuid4().hex)]
    def read(self, partition):
        return iter([(n, partition.value) for n in range(4) if self.wanted in (None, n)])

class Pushing(Plain):
    def pushFilters(self, filters):
        for f in filters:
            if isinstance(f, EqualTo):
                self.wanted = f.value
            else:
                yield f

class Numbers(DataSource):
    def schema(self):
        return "n int, plan string"
    def reader(self, schema):
        return Pushing() if "push" in self.options else Plain()

spark = SparkSession.builder.master("local[1]").config("spark.ui.enabled", "false").config("spark.sql.python.filterPushdown.enabled", "true").getOrCreate()
spark.dataSource.register(Numbers)
pushing, plain = spark.read.format("Numbers").load(push=True), spark.read.format("Numbers").load()
before = len(pushing.collect())
pushing.where("n = 2").collect()
after = len(pushing.select("n").collect())
plans = {plain.where(f"n = {n}").collect()[0].plan for n in (1, 2)}
print(f"rows before a filtered query: {before}, after it: {after}; plans in two queries without pushFilters: {len(plans)}")
END
result=$(JAVA_HOME="$here/env/lib/jvm" PYSPARK_PYTHON="$here/env/bin/python" SPARK_LOCAL_IP=127.0.0.1 env/bin/python show.py 2>log) || { cat log; exit 1; }
echo "$result"
[ "$result" = "rows before a filtered query: 4, after it: 1; plans in two queries without pushFilters: 2" ]
