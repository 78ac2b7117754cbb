#!/bin/sh
# In Redis 8.8.0, XTRIM ... ACKED can remove entries from the middle of a stream without raising max-deleted-entry-id, which is documented as the
# greatest id that was deleted. XDEL of the same entries raises it. A max-deleted-entry-id below the first entry's id therefore does not show that a
# stream has no holes. Redis itself assumes that it does: a group at the first entry gets a lag of 5 with 2 entries to read, instead of an unknown lag.
#
# Output seen on 2026-12-29:
#   xtrim: entries 1-0 5-0 6-0, max-deleted-entry-id 0-0, lag 5
#   xdel: entries 1-0 5-0 6-0, max-deleted-entry-id 4-0, lag unknown
#
# Needs micromamba and conda-forge; changes nothing outside a temporary folder, and listens on a socket there.
. "$(dirname "$0")/harness.sh"
get_redis_8
start env/bin/redis-server
field() { sed -n "/^$1\$/{n;p;}"; }

# Runs a command on a stream of six delivered entries, of which 2-0 to 4-0 are acknowledged, and moves the group back to the first entry.
after() {
    {
        ask del s
        for i in 1 2 3 4 5 6; do ask xadd s "$i-0" f v; done
        ask xgroup create s g 0
        ask xreadgroup group g c streams s '>'
        ask xack s g 2-0 3-0 4-0
        ask "$@"
        ask xgroup setid s g 1-0 entriesread 1
    } >/dev/null
    lag=$(ask xinfo groups s | field lag)
    echo "$1: entries $(ask xrange s - + | grep -e - | paste -sd' '), max-deleted-entry-id $(ask xinfo stream s | field max-deleted-entry-id), lag ${lag:-unknown}"
}
trimmed=$(after xtrim s maxlen 0 acked)
deleted=$(after xdel s 2-0 3-0 4-0)
printf '%s\n' "$trimmed" "$deleted"
[ "$trimmed" = "xtrim: entries 1-0 5-0 6-0, max-deleted-entry-id 0-0, lag 5" ]
[ "$deleted" = "xdel: entries 1-0 5-0 6-0, max-deleted-entry-id 4-0, lag unknown" ]
