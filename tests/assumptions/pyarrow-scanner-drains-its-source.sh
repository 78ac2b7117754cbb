#!/bin/sh
# In pyarrow 27.0.0, the reader of Scanner.from_batches pulls its whole source in the background, although both limits on readahead are 1.
# A stream with a slow consumer therefore ends up in memory. RecordBatchReader.from_batches pulls only on demand.
#
# Output seen on 2027-01-02:
#   batches pulled of 5000 after reading one: Scanner 5000, RecordBatchReader 1
#
# Needs Python and pip; changes nothing outside a temporary folder.
. "$(dirname "$0")/harness.sh"
python3 -m pip install --quiet --no-compile --target . pyarrow==27.0.0 2>log || { cat log; exit 1; }
cat >show.py <<'END'
import time
import pyarrow as pa, pyarrow.dataset as ds

batch = pa.record_batch({"n": range(1000)})

def pulled(make_reader):
    seen = []
    reader = make_reader(seen.append(n) or batch for n in range(5000))
    reader.read_next_batch()
    time.sleep(10)
    count = len(seen)
    reader.read_all()
    return count

scanner = pulled(lambda source: ds.Scanner.from_batches(source, schema=batch.schema, batch_readahead=1, fragment_readahead=1).to_reader())
plain = pulled(lambda source: pa.RecordBatchReader.from_batches(batch.schema, source))
print(f"batches pulled of 5000 after reading one: Scanner {scanner}, RecordBatchReader {plain}")
END
result=$(python3 show.py)
echo "$result"
[ "$result" = "batches pulled of 5000 after reading one: Scanner 5000, RecordBatchReader 1" ]
