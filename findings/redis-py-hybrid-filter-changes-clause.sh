#!/bin/sh
# FT.HYBRID has two options named FILTER. Directly after VSIM, it is a query that selects the
# candidates of the vector search. Later, it is an expression that filters the combined rows.
# redis-py 8.2.1 sends the second directly after VSIM if no COMBINE, LOAD or other step precedes it.
# A server cannot tell the two apart, so callers must name a method for COMBINE.
#
# The program prints the arguments instead of sending them. Output seen on 2027-01-04:
#   before the vector search: FT.HYBRID idx SEARCH oak VSIM @v $q FILTER @price>5
#   after the combination: FT.HYBRID idx SEARCH oak VSIM @v $q FILTER @price>5
#
# Needs Python 3.10 or later with venv; changes nothing outside a temporary folder.
set -eu
here=$(mktemp -d)
trap 'rm -rf "$here"' EXIT
python3 -m venv "$here"
"$here/bin/pip" install --quiet redis==8.2.1

seen=$("$here/bin/python" -W ignore - <<'END'
import redis
from redis.commands.search import hybrid_query as h

condition = h.HybridFilter("@price>5")
for name, early, steps in (("before the vector search", condition, None),
                           ("after the combination", None, h.HybridPostProcessingConfig().filter(condition))):
    pipeline = redis.Redis().ft().pipeline()
    pipeline.hybrid_search(h.HybridQuery(h.HybridSearchQuery("oak"), h.HybridVsimQuery("@v", "$q", filter=early)),
                           post_processing=steps)
    print(f"{name}:", *pipeline.command_stack[0][0])
END
)
echo "$seen"
# shellcheck disable=SC2016
[ "$seen" = 'before the vector search: FT.HYBRID idx SEARCH oak VSIM @v $q FILTER @price>5
after the combination: FT.HYBRID idx SEARCH oak VSIM @v $q FILTER @price>5' ]
