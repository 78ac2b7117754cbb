"""Network partitions. Each node runs in its own network namespace. The test first moves into a new
namespace and routes between the nodes, so its changes are invisible outside and disappear when it
exits.
"""
import os
import re
import shutil
import subprocess
import sys

from harness import Skip, run

# environment variable that is set once the test runs in its own namespace
INSIDE = "SYNOD_TEST_INSIDE"


class Network:
    """One namespace per node, each connected to the test's namespace by a veth pair. Packets
    between nodes are routed and can be dropped by source and destination. Client traffic is not
    routed, so it is never dropped.
    """

    def __init__(self, env, nodes=3):
        if not os.environ.get(INSIDE):
            raise Skip("cannot create a network namespace (unshare --net failed)")
        for tool in ("ip", "nft"):
            if not shutil.which(tool):
                raise Skip(f"{tool} is not installed")
        self.names = {}
        env.cleanup(self.remove)
        self._do("ip", "link", "set", "lo", "up")
        for i in range(1, nodes + 1):
            name = self.names[i] = f"synod{os.getpid()}-{i}"
            self._do("ip", "netns", "add", name)
            self._do("ip", "link", "add", f"synod{i}", "type", "veth", "peer", "name", "up0", "netns", name)
            self._do("ip", "address", "add", f"10.77.{i}.1/24", "dev", f"synod{i}")
            self._do("ip", "link", "set", f"synod{i}", "up")
            inside = ("ip", "-n", name)
            self._do(*inside, "link", "set", "lo", "up")
            self._do(*inside, "address", "add", f"10.77.{i}.2/24", "dev", "up0")
            self._do(*inside, "link", "set", "up0", "up")
            self._do(*inside, "route", "add", "default", "via", f"10.77.{i}.1")
        try:
            with open("/proc/sys/net/ipv4/ip_forward", "w", encoding="ascii") as f:
                f.write("1")
        except OSError as error:
            raise Skip(f"cannot enable routing: {error}") from None
        self._do("nft", "add table ip synod; add chain ip synod cuts { type filter hook forward priority 0; policy accept; }")

    @staticmethod
    def _do(*command):
        done = run(command)
        if done.returncode != 0:
            raise Skip(f"{' '.join(command)}: {done.stderr.strip()[:200]}")

    @staticmethod
    def address(i):
        return f"10.77.{i}.2"

    def prefix(self, i):
        """`ip netns exec` would also copy the mounts, so that no disk could be unmounted."""
        return ["nsenter", f"--net=/run/netns/{self.names[i]}"]

    def cut(self, pairs, percent=100):
        """Starts dropping packets for each (source, destination) pair of node numbers."""
        some = f"numgen random mod 100 < {percent}" if percent < 100 else ""
        rules = "; ".join(f"add rule ip synod cuts ip saddr {self.address(a)} ip daddr {self.address(b)} {some} counter drop" for a, b in pairs)
        run(["nft", rules], check=True)

    @staticmethod
    def dropped_packets():
        return sum(map(int, re.findall(r"packets (\d+)", run(["nft", "list chain ip synod cuts"], check=True).stdout)))

    @staticmethod
    def heal():
        run(["nft", "flush chain ip synod cuts"], check=True)

    def remove(self):
        run(["nft", "delete table ip synod"])
        for i, name in self.names.items():
            run(["ip", "link", "delete", f"synod{i}"])
            run(["ip", "netns", "delete", name])


def move_into_a_namespace():
    """Re-executes this program in new network and mount namespaces, if the system allows it. Uses a
    user namespace if root privileges are missing.
    """
    if os.environ.get(INSIDE) or not shutil.which("unshare"):
        return
    for more in ([], ["--user", "--map-root-user"]):
        args = ["unshare", *more, "--net", "--mount"]
        # `ip netns` stores its names in /run/netns, so mount a private /run.
        if subprocess.run([*args, "mount", "-t", "tmpfs", "tmpfs", "/run"], capture_output=True, check=False).returncode == 0:
            os.environ[INSIDE] = "1"
            shell = "mount -t tmpfs tmpfs /run && ip link set lo up; exec \"$@\""
            os.execvp(args[0], [*args, "sh", "-c", shell, "sh", sys.executable, *sys.argv])
