#!/bin/sh
# Polars 2.2.0 keeps the rows of an Arrow table that has no columns, but from_arrow finds none in the same data as a record batch.
# Its own scan_pyarrow_dataset therefore counts 0 rows, without an error, in a query that needs only a row index.
#
# Output seen on 2027-01-04:
#   rows: 3 in the batch, 3 from a table of it, 0 from the batch, 0 in a scan with an index
#
# Needs Python and pip; changes nothing outside a temporary folder.
. "$(dirname "$0")/harness.sh"
python3 -m pip install --quiet --no-compile --target . polars==2.2.0 pyarrow==27.0.0 2>log || { cat log; exit 1; }
cat >show.py <<'END'
import polars as pl, pyarrow as pa, pyarrow.dataset as ds

batch = pa.record_batch({"x": [1, 2, 3]}).select([])
scan = pl.scan_pyarrow_dataset(ds.dataset(pa.table({"x": [1, 2, 3]}))).with_row_index().select(pl.len())
print(f"rows: {batch.num_rows} in the batch, {pl.from_arrow(pa.Table.from_batches([batch])).height} from a table of it, "
      f"{pl.from_arrow(batch).height} from the batch, {scan.collect().item()} in a scan with an index")
END
result=$(python3 show.py)
echo "$result"
[ "$result" = "rows: 3 in the batch, 3 from a table of it, 0 from the batch, 0 in a scan with an index" ]
