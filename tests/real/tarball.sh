#!/bin/bash
# Unpacks the release tarball on bare Debian roots, and uses it there as an unprivileged user.
#
# Usage, as root: tarball.sh DIST ROOT...
# DIST is the output of `make dist`, and each ROOT is the output of tools/debian-root. The roots are
# not changed. The clients and the openssl command run outside the root.
set -euo pipefail
top=$(cd "$(dirname "$0")/../.." && pwd)

if [ -z "${INSIDE:-}" ]; then
    dist=$(realpath "$1")
    shift
    (cd "$dist" && sha256sum --check --quiet SHA256SUMS)
    echo "ok the checksums match"
    for root; do # All processes and mounts end with the namespaces.
        INSIDE=1 unshare --mount --net --pid --fork --kill-child "$0" "$dist" "$(realpath "$root")"
    done
    exit
fi

dist=$1 root=$2 tries=0
ip link set lo up
mount --bind -o ro "$root" "$root"
mount -t proc none "$root/proc"
mount --rbind /dev "$root/dev"
mount -t tmpfs -o mode=1777 none "$root/tmp"
trap 'tail -n 20 "$root"/tmp/synod-*/*/*.log >&2' ERR
cp "$dist"/synod-*.tar.gz "$root/tmp"

inside() { env -i PATH=/usr/bin:/bin "$(command -v chroot)" --userspec=1000:1000 "$root" sh -ec "$1"; }
synod() { inside "cd /tmp/synod-*/; ${credentials:-} ./synod $*"; }
ok() { echo "ok Debian $(cat "$root/etc/debian_version"): $1"; }
expect() { [ "$1" = "$2" ] || { echo "expected '$1', got '$2'" >&2; false; }; }

inside 'cd /tmp; tar -xzf synod-*.tar.gz'
home=$(echo "$root"/tmp/synod-*/)
for library in rocksdb openssl jemalloc luajit lua5.1 liblzf libseccomp libzstd pcre2 utf8proc \
    snowball uplot; do
    grep -q "^$library (" "$home/LICENSES"
done
test -s "$home/deploy/completion/synod.bash"
test -s "$home/deploy/completion/_synod"
ok "the tarball contains the licences and the completion scripts"

synod cluster up >/dev/null
synod status --at 127.0.0.1:7001 | grep '3 of 3 nodes up' >/dev/null
ok "one command starts three nodes"

exec 3<>/dev/tcp/127.0.0.1/8001
printf 'GET / HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n' >&3
grep -ai '<!doctype html' <&3 >/dev/null
exec 3<&-
ok "the program serves the console"

seq -f 'HSET pkg:%g Depends libc6,zlib' 300 | redis-cli -p 7001 >/dev/null
expect libc6,zlib "$(redis-cli -p 7002 EVAL "return redis.call('HGET', KEYS[1], 'Depends')" 1 pkg:7)"
synod job run examples/jobs/top_dependencies.lua --at 127.0.0.1:7003 | grep 'libc6.*300' >/dev/null
ok "a script and a Lua job run"

redis-cli -p 7001 SET long "$(printf '%05000d' 0)" >/dev/null
redis-cli -p 7001 --raw DUMP long | head -c -1 | redis-cli -p 7001 -x RESTORE copy 0 >/dev/null
synod cluster down >/dev/null
synod cluster up >/dev/null
expect 302 "$(redis-cli -p 7003 DBSIZE)"
expect 5000 "$(redis-cli -p 7003 STRLEN copy)"
ok "the data survives a restart"

until synod group list --at 127.0.0.1:7002 | grep ' 1:leader' >/dev/null; do
    ((++tries < 60))
    synod group transfer 0 1 --at 127.0.0.1:7002 >/dev/null || true
    sleep 0.5
done
expect OK "$(redis-cli -p 7001 SET before kill)"
synod cluster kill 1 >/dev/null
expect 5 "$(redis-cli -p 7002 APPEND before !)"
expect 'kill!' "$(redis-cli -p 7003 GET before)"
synod cluster up >/dev/null
ok "the cluster survives a killed leader"

redis-cli -p 7001 FT.CREATE books ON JSON SCHEMA '$.title' AS title TEXT >/dev/null
redis-cli -p 7001 JSON.SET book '$' '{"title":"CAFÉ cooking","tags":["ab","cd"]}' >/dev/null
expect book "$(redis-cli -p 7002 FT.SEARCH books 'café cooked' NOCONTENT | tail -n 1)"
expect '["cd"]' "$(redis-cli -p 7002 JSON.GET book '$.tags[?(@ =~ "^c.")]')"
synod cluster down >/dev/null
ok "case folding, stemming and regular expressions work"

(credentials="AWS_ACCESS_KEY_ID=a AWS_SECRET_ACCESS_KEY=b"
    synod backup list --from s3://bucket 2>&1 || true) | grep 'install the packages libcurl4' >/dev/null
ok "only an S3 target needs libcurl, and the error names the package"

# `cluster up --secure` needs the openssl command unless it finds these files.
mkdir -p "$home/tls/secure"
cd "$home/tls/secure"
new="openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -days 1"
$new -subj /CN=ca -keyout ca.key -out ca.crt -addext keyUsage=keyCertSign 2>/dev/null
$new -subj /CN=node -keyout node.key -out node.crt -CA ca.crt -CAkey ca.key \
    -addext basicConstraints=CA:FALSE -addext extendedKeyUsage=serverAuth \
    -addext subjectAltName=IP:127.0.0.1 2>/dev/null
openssl rand -hex 24 >secret
openssl rand -hex 24 >admin
printf '%s\n' "user default off" "user admin on >$(cat admin) ~* &* +@all" >users.acl
chown -R 1000:1000 ..
synod cluster up --secure --dir tls >/dev/null
export REDISCLI_AUTH=$(cat admin)
expect OK "$(redis-cli --tls --cacert ca.crt --user admin -p 7001 SET key value)"
expect value "$(redis-cli --tls --cacert ca.crt --user admin -p 7002 GET key)"
credentials="SYNOD_CACERT=tls/secure/ca.crt SYNOD_USER=admin SYNOD_PASSWORD=$REDISCLI_AUTH"
synod status --at 127.0.0.1:7003 | grep '3 of 3 nodes up' >/dev/null
ok "clients and nodes use TLS"
