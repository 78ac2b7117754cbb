#!/bin/sh
# PyJWT 2.9.0 exports about one P-256 key in 128 as a JWK whose x or y lacks its leading zero byte, although RFC 7518, section 6.2.1.2, demands the full size.
# Its own import then rejects the key, and so do other libraries. An issuer that is built on it works until a rotation happens to draw such a key. 2.10.1 pads
# the coordinates. synod restores the zeros.
#
# Output seen on 2027-01-04, for the private keys 1 to 1000:
#   2.9.0: 9 short, 9 rejected
#   2.10.1: 0 short, 0 rejected
#
# Needs Python 3.10 and pip; changes nothing outside a temporary folder.
. "$(dirname "$0")/harness.sh"
python3 -m pip install --quiet --no-cache-dir --target common cryptography==51.0.1 2>/dev/null
cat >count.py <<'END'
import jwt
from cryptography.hazmat.primitives.asymmetric import ec

short = rejected = 0
for number in range(1, 1001):
    key = jwt.algorithms.ECAlgorithm.to_jwk(ec.derive_private_key(number, ec.SECP256R1()).public_key(), as_dict=True)
    short += min(len(key["x"]), len(key["y"])) < 43
    try:
        jwt.algorithms.ECAlgorithm.from_jwk(key)
    except jwt.InvalidKeyError:
        rejected += 1
print(f"{jwt.__version__}: {short} short, {rejected} rejected")
END
result=$(for version in 2.9.0 2.10.1; do
    python3 -m pip install --quiet --no-cache-dir --target $version PyJWT==$version 2>/dev/null
    PYTHONPATH=$version:common python3 count.py
done)
echo "$result"
[ "$result" = "2.9.0: 9 short, 9 rejected
2.10.1: 0 short, 0 rejected" ]
