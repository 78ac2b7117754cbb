#!/bin/sh
# pyarrow 27.0.0 casts some numbers from text to a different value, although safe=True promises a check for overflow.
# For decimal128(38, 10), it rejects 1e28 written in digits, but turns 4e28 into about 6e27. For int8, it rejects 255, but turns 0xFF into -1.
#
# Output seen on 2027-01-02:
#   1e28: rejected; 4e28: 5971763307906153653662539256.8231788544; 255: rejected; 0xFF: -1
#
# Needs Python and pip; changes nothing outside a temporary folder.
. "$(dirname "$0")/harness.sh"
python3 -m pip install --quiet --no-compile --target . pyarrow==27.0.0 2>log || { cat log; exit 1; }
cat >show.py <<'END'
import pyarrow as pa

def cast(text, target):
    try:
        return pa.array([text]).cast(target, safe=True)[0].as_py()
    except pa.ArrowInvalid:
        return "rejected"

wide = pa.decimal128(38, 10)
print(f"1e28: {cast(str(10**28), wide)}; 4e28: {cast(str(4 * 10**28), wide)}; 255: {cast('255', pa.int8())}; 0xFF: {cast('0xFF', pa.int8())}")
END
result=$(python3 show.py)
echo "$result"
[ "$result" = "1e28: rejected; 4e28: 5971763307906153653662539256.8231788544; 255: rejected; 0xFF: -1" ]
