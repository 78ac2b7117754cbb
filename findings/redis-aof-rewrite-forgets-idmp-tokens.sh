#!/bin/sh
# In Redis 8.8.0, the token of an idempotent XADD outlives its entry: a repeat adds nothing even after the entry was trimmed. That survives a restart
# from an RDB preamble, but not from an AOF that was rewritten with `aof-use-rdb-preamble no`. The repeat then adds the message a second time, and the
# log has no warning. The command that restores a token, XIDMPRECORD, accepts only the id of an entry that exists.
#
# Output seen on 2026-12-31:
#   preamble yes: the repeat adds 0 entries
#   preamble no: the repeat adds 1 entries
#
# Needs micromamba and conda-forge; changes nothing outside a temporary folder, and listens on a socket there.
set -eu
here=$(mktemp -d)
server=
trap '[ -z "$server" ] || kill "$server"; rm -rf "$here"' EXIT
cd "$here"
micromamba create --yes --quiet --prefix "$here/env" --channel conda-forge redis-server=8.8.0 >/dev/null
echo 'save ""' >redis.conf
ask() { env/bin/redis-cli -s "$here/s" "$@"; }
start() {
    program=$1
    shift
    "$program" "$here/redis.conf" --port 0 --unixsocket "$here/s" --dir "$here" "$@" >log 2>&1 &
    server=$!
    for _ in $(seq 100); do [ "$(ask ping 2>&1)" = PONG ] && break; sleep 0.1; done
}
stop() { kill "$server"; wait "$server"; server=; }

for preamble in yes no; do
    rm -rf appendonlydir
    start env/bin/redis-server --appendonly yes --aof-use-rdb-preamble $preamble
    {
        ask xadd s idmp producer token '*' f v
        ask xtrim s maxlen 0
        ask xadd s idmp producer token '*' f v
        ask bgrewriteaof
    } >/dev/null
    [ "$(ask xlen s)" = 0 ]
    until ask info persistence | grep -q '^aof_rewrite_in_progress:0'; do sleep 0.1; done
    stop
    start env/bin/redis-server --appendonly yes --aof-use-rdb-preamble $preamble
    ask xadd s idmp producer token '*' f v >/dev/null
    echo "preamble $preamble: the repeat adds $(ask xlen s) entries" | tee -a seen
    stop
done
[ "$(paste -sd';' seen)" = "preamble yes: the repeat adds 0 entries;preamble no: the repeat adds 1 entries" ]
