#!/bin/sh
# HybridQuery of redisvl 0.30.0 leaves out ALPHA and BETA if linear_alpha is 0. A query that should
# rank by vectors alone then gets the server's default weights, or raises an error if it has no
# other option for COMBINE. It also leaves out WINDOW for LINEAR, so each ranking has the server's
# default of 20 documents, whatever num_results is.
#
# The program prints the arguments that redisvl would send. Output seen on 2027-01-04:
#   alpha 1: COMBINE LINEAR 6 ALPHA 1 BETA 0 YIELD_SCORE_AS score
#   alpha 0: COMBINE LINEAR 2 YIELD_SCORE_AS score
#
# Needs Python 3.10 or later with venv; changes nothing outside a temporary folder.
set -eu
here=$(mktemp -d)
trap 'rm -rf "$here"' EXIT
python3 -m venv "$here"
"$here/bin/pip" install --quiet redisvl==0.30.0 redis==8.2.1

seen=$("$here/bin/python" -W ignore - <<'END'
from redisvl.query import HybridQuery
for alpha in 1, 0:
    query = HybridQuery("oak", "text", [1.0], "vector", combination_method="LINEAR", linear_alpha=alpha,
                        rrf_window=100, num_results=100, yield_combined_score_as="score", stopwords=None)
    print(f"alpha {alpha}:", *query.combination_method.get_args())
END
)
echo "$seen"
[ "$seen" = "alpha 1: COMBINE LINEAR 6 ALPHA 1 BETA 0 YIELD_SCORE_AS score
alpha 0: COMBINE LINEAR 2 YIELD_SCORE_AS score" ]
