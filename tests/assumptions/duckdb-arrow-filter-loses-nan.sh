#!/bin/sh
# DuckDB 1.4.0 orders NaN above all numbers, but lets pyarrow evaluate filters on an Arrow table, where NaN > 1 is false.
# WHERE therefore drops a row for which the same condition is true in SELECT. DuckDB 2.0.1 keeps the row.
#
# Output seen on 2027-01-02:
#   rows with x > 1: 2 in SELECT, 1 in WHERE, 2 in WHERE on a native copy
#
# Needs Python and pip; changes nothing outside a temporary folder.
. "$(dirname "$0")/harness.sh"
python3 -m pip install --quiet --no-compile --target . duckdb==1.4.0 pyarrow==21.0.0 2>log || { cat log; exit 1; }
cat >show.py <<'END'
import duckdb, pyarrow as pa

numbers = pa.table({"x": [float("nan"), 2.0]})
duckdb.sql("CREATE TABLE copied AS FROM numbers")
queries = "SELECT count_if(x > 1) FROM numbers", "SELECT count(*) FROM numbers WHERE x > 1", "SELECT count(*) FROM copied WHERE x > 1"
print("rows with x > 1: {} in SELECT, {} in WHERE, {} in WHERE on a native copy".format(*(duckdb.sql(q).fetchall()[0][0] for q in queries)))
END
result=$(python3 show.py)
echo "$result"
[ "$result" = "rows with x > 1: 2 in SELECT, 1 in WHERE, 2 in WHERE on a native copy" ]
