#!/bin/sh
# pyarrow 27.0.0 rejects most lists of mixed types, but converts later values to the type of a first date, although safe=True.
# A datetime loses its time of day and an integer becomes a date. The first two values in the opposite order are an error.
#
# Output seen on 2027-01-04:
#   after a date, noon is 2026-01-31 and 5 is 1970-01-06; a date after noon is rejected
#
# Needs Python and pip; changes nothing outside a temporary folder.
. "$(dirname "$0")/harness.sh"
python3 -m pip install --quiet --no-compile --target . pyarrow==27.0.0 2>log || { cat log; exit 1; }
cat >show.py <<'END'
import datetime, pyarrow as pa

def second(*values):
    try:
        return pa.array(values, safe=True)[1].as_py()
    except pa.ArrowException:
        return "rejected"

day, noon = datetime.date(2026, 1, 31), datetime.datetime(2026, 1, 31, 12)
print(f"after a date, noon is {second(day, noon)} and 5 is {second(day, 5)}; a date after noon is {second(noon, day)}")
END
result=$(python3 show.py)
echo "$result"
[ "$result" = "after a date, noon is 2026-01-31 and 5 is 1970-01-06; a date after noon is rejected" ]
