#!/bin/bash
# Installs the package on three minimal Debian systemd containers, using exactly the commands in the
# sh blocks of docs/how-to/install.md.
#
# Usage, as root: package.sh SYNOD.DEB
# Set BARE to reuse a root directory that debootstrap created earlier.
set -eu
[ -n "${INSIDE:-}" ] || INSIDE=1 exec unshare --mount --cgroup --pid --fork --mount-proc "$0" "$@" # all child processes exit with the namespace
top=$(cd "$(dirname "$0")/../.." && pwd)
package=$(realpath "$1")
mount -t tmpfs none /run
mount -t cgroup2 none /sys/fs/cgroup
groups=$(mktemp -d /sys/fs/cgroup/synod-test.XXXX)
trap 'echo 1 >$groups/cgroup.kill; sleep 2; find $groups -depth -type d -delete' EXIT
mkdir /run/test && cd /run/test

lines() { awk -v n="$1" '/^```/ { on = $0 == "```sh" && ++block == n; next } on' "$top/docs/how-to/install.md"; }
on() { nsenter --all --target "$(pgrep -x -P "$(cat "pid$1")" systemd)" sh -ec "cd /root; $2"; }
soon() { for _ in $(seq 60); do "$@" >/dev/null 2>&1 && return; sleep 1; done; tail -n 20 log*; "$@"; }

if [ -n "${BARE:-}" ]; then
    cp -a "$BARE" bare
else
    debootstrap --variant=minbase --include=systemd,systemd-sysv,dbus "$(. /etc/os-release; echo "$VERSION_CODENAME")" bare >/dev/null
fi
cp "$package" "$top/examples/jobs/top_dependencies.lua" bare/root
cp /etc/hosts bare/etc
chroot bare sh -ec 'apt-get update; apt-get install -y --download-only /root/synod.deb' >/dev/null # the containers have no outside network
(cd bare/root && lines 1 | sh -e 2>/dev/null)

mkdir shared
ip netns add switch
ip -n switch link add name lan up type bridge
for i in 1 2 3; do
    ip netns add "m$i"
    ip -n switch link add "to$i" up master lan type veth peer eth0 netns "m$i"
    printf '%s\n' "address add 10.0.0.$i/24 dev eth0" "link set eth0 up" "link set lo up" | ip -n "m$i" -batch -
    cp -a bare "m$i"
    mkdir "$groups/$i"
    (echo 0 >"$groups/$i/cgroup.procs" &&
        exec systemd-nspawn --boot --directory "m$i" --bind "$PWD/shared:/var/backups/synod" --register=no --keep-unit --network-namespace-path "/run/netns/m$i" --console=read-only) >"log$i" 2>&1 &
    echo $! >"pid$i" && disown
    soon on $i "systemctl is-active multi-user.target"
    on $i "cd 10.0.0.$i; $(lines 2)" >"log$i.install" 2>&1 || { tail "log$i.install"; on $i "journalctl -n 20 -u synod"; exit 1; }
done

well="$(lines 3) --json | grep -q '\"state\": *\"ok\"'"
cli='REDISCLI_AUTH=$(cat password) redis-cli --tls --cacert ca.crt --user admin -h 10.0.0.2'
soon on 1 "$well"
on 1 "$(lines 3) | tail -n 1"
echo "ok three machines form a cluster"
on 1 "test -s /usr/share/bash-completion/completions/synod && test -s /usr/share/zsh/vendor-completions/_synod"
echo "ok the package installs the completion scripts"
on 1 "$well; seq -f 'HSET pkg:%g Depends libc6,zlib' 3000 | $cli >/dev/null; synod job run top_dependencies.lua --at 10.0.0.1:6379 | grep 3000 >/dev/null"
echo "ok a Lua job runs under the systemd unit"
for i in 1 2 3; do
    on $i "chown synod: /var/backups/synod; echo SYNOD_BACKUP_TARGET=/var/backups/synod >/etc/synod/environment"
    on $i "systemctl restart synod"
    soon on 1 "$well"
done
on 2 "logrotate -f /etc/logrotate.d/synod; sleep 1; $cli dbsize | grep -qx 3000; grep -q auth /var/log/synod/audit.log; ! pgrep -u root -x synod"
echo "ok the service restarts, rotates its audit log, and does not run as root"
on 1 "$well; synod backup create --at 10.0.0.1:6379 --timeout 1m; synod backup verify --from /var/backups/synod" >log.backup 2>&1 || { cat log.backup; exit 1; }
echo "ok the sandbox permits backups to /var/backups/synod"
