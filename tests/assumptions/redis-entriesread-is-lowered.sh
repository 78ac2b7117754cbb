#!/bin/sh
# XGROUP CREATE ... ENTRIESREAD n replies OK in Redis 8.8.0, but stores no more than the stream's entries-added. Redis 7.0.15 stores n. A tool that
# rebuilds a trimmed stream, and sets entries-added with XSETID only after it has created the groups, therefore gets the right lag from the old version
# and a wrong one from the new. Here one of 100 entries is unread.
#
# Output seen on 2026-12-31:
#   7.0.15: entries-read 99, lag 1
#   8.8.0: entries-read 2, lag 98
#
# Needs Debian 12, micromamba and conda-forge; changes nothing outside a temporary folder, and listens on a socket there.
. "$(dirname "$0")/harness.sh"
get_redis_8
get_redis_7
field() { ask xinfo groups s | sed -n "/^$1\$/{n;p;}"; }

for program in root/usr/bin/redis-server env/bin/redis-server; do
    start $program
    printf '%s\n' 'xadd s 99-0 f v' 'xadd s 100-0 f v' 'xgroup create s g 99-0 entriesread 99' 'xsetid s 100-0 entriesadded 100' | ask >/dev/null
    version=$(ask info server | tr -d '\r' | sed -n 's/^redis_version://p')
    echo "$version: entries-read $(field entries-read), lag $(field lag)" | tee -a seen
    stop
done
[ "$(paste -sd';' seen)" = "7.0.15: entries-read 99, lag 1;8.8.0: entries-read 2, lag 98" ]
