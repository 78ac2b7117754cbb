#!/bin/bash
# Installs the package on minimal Debian systemd containers, using exactly the commands in the sh
# blocks of docs/how-to/install.md.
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

mkdir shared
ip netns add switch
ip -n switch link add name lan up type bridge
boot() {
    i=$1
    ip netns add "m$i"
    ip -n switch link add "to$i" up master lan type veth peer eth0 netns "m$i"
    printf '%s\n' "address add 10.0.0.$i/24 dev eth0" "link set eth0 up" "link set lo up" | ip -n "m$i" -batch -
    cp -a bare "m$i"
    mkdir "$groups/$i"
    (echo 0 >"$groups/$i/cgroup.procs" &&
        exec systemd-nspawn --boot --directory "m$i" --bind "$PWD/shared:/var/backups/synod" --register=no --keep-unit --network-namespace-path "/run/netns/m$i" --console=read-only) >"log$i" 2>&1 &
    echo $! >"pid$i" && disown
    soon on $i "systemctl is-active multi-user.target"
}
admin() { on 9 "cd admin; [ ! -e admin.env ] || . ./admin.env; $1"; }
quietly() { "$@" >log.last 2>&1 || { cat log.last; exit 1; }; }
deploy() { cp -a "m9/root/admin/10.0.0.$1" "m$1/root" && quietly on "$1" "$(lines 2 | sed "s/10.0.0.1/10.0.0.$1/")"; }
well() { soon admin "$(lines 3) | grep '^safe.*yes'"; }
serial() { admin "openssl s_client -connect 10.0.0.2:6379 </dev/null 2>/dev/null | openssl x509 -noout -serial"; }
cli='REDISCLI_AUTH=$SYNOD_PASSWORD redis-cli --tls --cacert ca.crt --user admin -h 10.0.0.2'

for number in 1 2 3 4 9; do boot $number; done # 9 is the operator's machine
quietly on 9 "apt-get install -y ./synod.deb; mkdir admin"
quietly admin "$(lines 1)"
on 3 "mkdir /var/lib/synod; mount -t tmpfs -o mode=755 none /var/lib/synod; mkdir -m 700 /var/lib/synod/lost+found"
for number in 1 2 3; do deploy $number; done
well
admin "$(lines 4) | grep -qx OK"
echo "ok three machines form a cluster"
on 1 "test -s /usr/share/bash-completion/completions/synod && test -s /usr/share/zsh/vendor-completions/_synod"
echo "ok the package installs the completion scripts"
on 1 "systemd-analyze verify --man=no synod-mirror.service"
echo "ok the package installs the unit of the mirror"
admin "seq -f 'HSET pkg:%g Depends libc6,zlib' 3000 | $cli >/dev/null; synod job run ../top_dependencies.lua | grep 3000 >/dev/null"
echo "ok a Lua job runs under the systemd unit"
leader=$(admin "synod group list" | awk '$1 == 0 { print $3 }')
leader=$(admin "synod node list" | sed -n "s/^ *$leader .*10\.0\.0\.\([1-3]\):.*/\1/p")
on "$leader" "systemctl kill --signal=KILL synod; systemctl stop synod"
admin "${cli%2}$((leader % 3 + 1)) APPEND k 2 | grep -qx 2"
on "$leader" "systemctl start synod"
well
admin "${cli%2}$leader GET k | grep -qx v2"
echo "ok the cluster survives a killed leader"
for number in 1 2 3; do
    quietly on $number "echo 'bootstrap no' >>/etc/synod/synod.conf; synod check; systemctl restart synod"
    well
done
on 2 "logrotate -f /etc/logrotate.d/synod; sleep 1"
admin "$cli dbsize | grep -qx 3001"
on 2 "grep -q auth /var/log/synod/audit.log; ! pgrep -u root -x synod"
echo "ok the service restarts, rotates its audit log, and does not run as root"
quietly admin "synod backup create --timeout 1m; synod backup verify --from /var/backups/synod --encryption-key-file master.key"
echo "ok the sandbox permits backups to /var/backups/synod"
on 3 "systemctl stop synod"
quietly admin "$(lines 5)"
deploy 4
quietly admin "synod node remove 3 --wait; rm -r 10.0.0.3"
well
echo "ok a further host replaces a lost one"
before=$(serial) && process=$(on 2 "systemctl show -p MainPID synod")
quietly admin "$(lines 6)"
for number in 1 2 4; do deploy $number; done
well
[ "$(serial)" != "$before" ]
on 2 "systemctl show -p MainPID synod | grep -qx $process; grep -q '^bootstrap no' /etc/synod/synod.conf"
echo "ok a renewal changes the certificate, but not the process or its configuration"
on 2 "mkdir other; cd other; synod init 10.0.0.2 >/dev/null; sh 10.0.0.2/install 2>&1 | grep -q 'nothing was changed'"
echo "ok the folder of another cluster is refused"
quietly admin "synod init --replace-ca"
for number in 1 2 4; do deploy $number; done
quietly admin "synod init --retire-ca"
for number in 1 2 4; do deploy $number; done
well
on 2 "systemctl show -p MainPID synod | grep -qx $process; [ \$(grep -c BEGIN /etc/synod/ca.crt) = 1 ]"
echo "ok the CA is replaced without a restart"
# The configuration is now like one from release 0.13.
on 1 "systemctl stop synod; sed -i '/^host-file/d; /^bootstrap/d' /etc/synod/synod.conf; rm /var/lib/synod-host/cluster
      mv /var/lib/synod /srv/disk; mkdir /var/lib/synod; mount -t tmpfs none /var/lib/synod; cp -a /srv/disk/. /var/lib/synod; systemctl start synod"
well
on 1 "systemctl stop synod; mkdir /srv/volume; mount --bind /var/lib/synod /srv/volume; umount /var/lib/synod; ! systemctl start synod 2>/dev/null"
soon on 1 "journalctl -u synod | grep -q 'no volume is mounted at /var/lib/synod'"
on 1 "mount --bind /srv/volume /var/lib/synod"
well
echo "ok the service waits for its volume, and starts once that is mounted"
on 4 "systemctl stop synod; mv /var/lib/synod /srv/old; sh 10.0.0.4/install --no-start >/dev/null; test -s /var/lib/synod-host/cluster
      mkdir other; cd other; synod init 10.0.0.4 >/dev/null; sh 10.0.0.4/install >/dev/null"
soon on 4 "cd other; . ./admin.env; synod status | grep -q '1 of 1 groups have a leader'"
echo "ok a host forgets its cluster only with the folder of another one"
