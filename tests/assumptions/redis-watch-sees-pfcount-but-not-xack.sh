#!/bin/sh
# In Redis 8.8.0, a read can abort a transaction, and a write need not. A PFCOUNT of a watched key aborts EXEC, but only the first one after a PFADD.
# XREADGROUP, XACK and even XGROUP DESTROY on a watched stream abort nothing, so WATCH cannot protect a decision that rests on XPENDING.
#
# Output seen on 2027-01-04:
#   pfcount h: aborted
#   pfcount h: committed
#   xreadgroup group g c streams s >: committed
#   xack s g 1: committed
#   xgroup destroy s g: committed
#
# Needs micromamba and conda-forge; changes nothing outside a temporary folder, and listens on a socket there.
. "$(dirname "$0")/harness.sh"
get_redis_8
start env/bin/redis-server

{ ask pfadd h a; ask xadd s 1 f v; ask xgroup create s g 0; } >/dev/null
expect() {
    seen=$(printf 'watch h s\n%s\nmulti\necho committed\nexec\n' "$2" | ask | grep committed || echo aborted)
    echo "$2: $seen"
    [ "$seen" = "$1" ]
}
expect aborted "pfcount h"
expect committed "pfcount h"
expect committed "xreadgroup group g c streams s >"
expect committed "xack s g 1"
expect committed "xgroup destroy s g"
