#!/bin/sh
# Arrow allows a dictionary to contain a value twice, as after its values were converted to lower case. The group_by of pyarrow 27.0.0 then returns
# two groups with the same key, and splits the sum between them. Its join treats the two as equal, and Polars 2.2.0 finds one group.
#
# Output seen on 2027-01-04:
#   pyarrow: [('de', 1), ('de', 2)]; rows of a self-join: 4; Polars: [('de', 3)]
#
# Needs Python and pip; changes nothing outside a temporary folder.
set -eu
here=$(mktemp -d)
trap 'rm -rf "$here"' EXIT
cd "$here"
python3 -m pip install --quiet --no-compile --target . polars==2.2.0 pyarrow==27.0.0 2>log || { cat log; exit 1; }
cat >show.py <<'END'
import polars as pl, pyarrow as pa, pyarrow.compute as pc

mixed = pa.array(["DE", "de"]).dictionary_encode()
table = pa.table({"country": pa.DictionaryArray.from_arrays(mixed.indices, pc.utf8_lower(mixed.dictionary)), "n": [1, 2]})
table.validate(full=True)
groups = sorted((row["country"], row["n_sum"]) for row in table.group_by("country").aggregate([("n", "sum")]).to_pylist())
joined = table.join(table.select(["country"]), "country", join_type="inner")
print(f"pyarrow: {groups}; rows of a self-join: {joined.num_rows}; Polars: {pl.from_arrow(table).group_by('country').sum().rows()}")
END
result=$(python3 show.py)
echo "$result"
[ "$result" = "pyarrow: [('de', 1), ('de', 2)]; rows of a self-join: 4; Polars: [('de', 3)]" ]
