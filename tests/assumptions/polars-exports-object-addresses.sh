#!/bin/sh
# Polars 2.2.0 stores uuid.UUID values as the type Object, and exports that to Arrow as 8 bytes per row without an error.
# The bytes locate the Python object instead of holding its value, so two equal UUIDs arrive as different values.
#
# Output seen on 2027-01-04:
#   type in Arrow: fixed_size_binary[8]; distinct values: 1 in Python, 2 in Arrow
#
# Needs Python and pip; changes nothing outside a temporary folder.
. "$(dirname "$0")/harness.sh"
python3 -m pip install --quiet --no-compile --target . polars==2.2.0 pyarrow==27.0.0 2>log || { cat log; exit 1; }
cat >show.py <<'END'
import uuid, polars as pl, pyarrow as pa

ids = [uuid.UUID(int=7), uuid.UUID(int=7)]
frame = pl.DataFrame({"id": ids})
exported = pa.table(frame)["id"]
print(f"type in Arrow: {exported.type}; distinct values: {len(set(ids))} in Python, {len(exported.unique())} in Arrow")
END
result=$(python3 show.py)
echo "$result"
[ "$result" = "type in Arrow: fixed_size_binary[8]; distinct values: 1 in Python, 2 in Arrow" ]
