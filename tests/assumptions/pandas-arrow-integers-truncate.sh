#!/bin/sh
# pandas 3.1.2 truncates a fraction that fillna or clip puts into a column of the type int64[pyarrow], without a warning.
# Filling gaps with the mean therefore changes the mean. NumPy's types keep the fraction, and the nullable Int64 raises an error.
#
# Output seen on 2027-01-04:
#   1, 2, null filled with the mean: [1, 2, 1]; with NumPy: [1.0, 2.0, 1.5]; with Int64: TypeError; 1, 5 clipped to at least 1.5: [1, 5]
#
# Needs Python and pip; changes nothing outside a temporary folder.
. "$(dirname "$0")/harness.sh"
python3 -m pip install --quiet --no-compile --target . pandas==3.1.2 pyarrow==27.0.0 2>log || { cat log; exit 1; }
cat >show.py <<'END'
import warnings, pandas as pd
warnings.simplefilter("error")

def filled(dtype):
    column = pd.Series([1, 2, None], dtype=dtype)
    try:
        return column.fillna(column.mean()).tolist()
    except TypeError:
        return "TypeError"

clipped = pd.Series([1, 5], dtype="int64[pyarrow]").clip(lower=1.5).tolist()
print(f"1, 2, null filled with the mean: {filled('int64[pyarrow]')}; with NumPy: {filled(None)}; with Int64: {filled('Int64')}; "
      f"1, 5 clipped to at least 1.5: {clipped}")
END
result=$(python3 show.py)
echo "$result"
[ "$result" = "1, 2, null filled with the mean: [1, 2, 1]; with NumPy: [1.0, 2.0, 1.5]; with Int64: TypeError; 1, 5 clipped to at least 1.5: [1, 5]" ]
