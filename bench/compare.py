"""What the benchmarks add to the tests' harness: systems to compare, CPU time, and charts."""
import argparse
import collections
import contextlib
import glob
import os
import signal
import subprocess
import sys
import types

ROOT = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
sys.path.append(os.path.join(ROOT, "tests", "real"))
from harness import Env, free_ports, run, until

Cpu = collections.namedtuple("Cpu", "loop all")  # µs of the main thread, and of all threads
signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # unwinds, and so stops the servers


def parser_of(description):
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--synod", default=os.path.join(ROOT, "build", "synod"), type=os.path.abspath)
    return parser


@contextlib.contextmanager
def environment(program):
    """Yields a harness.Env for this synod. Its servers keep their data under TMPDIR."""
    env = Env(types.SimpleNamespace(synod=os.path.abspath(program), long=False, seed=1, default_layout=False), "auto")
    try:
        yield env
    finally:
        env.close(keep=False)


def references(*options):
    """Returns the programs that tools/references installs."""
    return subprocess.check_output([os.path.join(ROOT, "tools", "references"), *options], text=True).strip().split(":")


def cpu_of(server):
    used = {}
    for path in glob.glob(f"/proc/{server.process.pid}/task/*/schedstat"):
        with contextlib.suppress(OSError), open(path, encoding="ascii") as stat:  # the thread may have ended
            used[int(path.split("/")[4])] = int(stat.read().split()[0]) / 1e3
    return Cpu(used[server.process.pid], sum(used.values()))


class System:
    """Running servers. Clients use `ports`, and wait for `wait` replicas after each write."""

    def __init__(self, kind, servers, wait=0):
        self.kind, self.servers, self.wait, self.port = kind, servers, wait, servers[0].port
        self.ports = [self.port] if kind == "redis" else [server.port for server in servers]
        self.pids = [server.process.pid for server in servers]

    def cpu_us(self):
        return sum(cpu_of(server).all for server in self.servers)


def start_synod(env, nodes, *options, **layout):
    """Starts a cluster with the default settings, except for `options` and harness.Cluster's `layout`."""
    cluster = env.cluster(nodes=nodes, **{"groups": "auto", "log_mib": None} | layout)
    for node in cluster.nodes:
        node.extra = options
    return System("synod", cluster.up(60).nodes)


def start_redis(env, program, replicas=0):
    """Every server syncs each write. A client waits for a majority, as in synod."""
    options = "--appendonly", "yes", "--appendfsync", "always"
    servers = [env.redis(*options, program=program)]
    servers += [env.redis(*options, "--replicaof", *servers[0].address, program=program) for _ in range(replicas)]
    until(60, "Redis has its replicas", lambda: servers[0].do("WAIT", replicas, 100) == replicas)
    return System("redis", servers, (replicas + 1) // 2)


def start_etcd(env, nodes):
    ports, url = [free_ports(1) for _ in range(nodes)], "http://127.0.0.1:{}".format
    members = ",".join(f"{port}={url(port + 10000)}" for port in ports)
    servers = [env.spawn(f"etcd{port}", [
        "etcd", "--name", port, "--data-dir", f"{env.dir}/etcd{port}", "--initial-cluster", members,
        "--listen-client-urls", url(port), "--advertise-client-urls", url(port), "--listen-peer-urls", url(port + 10000),
        "--initial-advertise-peer-urls", url(port + 10000), "--quota-backend-bytes", 8 << 30], port) for port in ports]
    until(60, "etcd accepts a write", lambda: run(["etcdctl", "--endpoints", url(ports[0]), "put", "ready", "1"], check=True))
    return System("etcd", servers)


def write_chart(path, title, names, rows):
    """Writes a bar chart in SVG, with one scale for all rows. `rows` is {label: a figure for each of
    up to three `names`}.
    """
    colours = ["#1f6feb", "#d1495b", "#8d99ae"]
    left, bars_width, bar_height, top = 260, 390, 12, 56
    row_height, scale = len(names) * bar_height + 8, bars_width / max(map(max, rows.values()))
    parts = [f'<svg xmlns="http://www.w3.org/2000/svg" width="700" height="{top + len(rows) * row_height}" '
             'font-family="sans-serif" font-size="12">', '<rect width="100%" height="100%" fill="white"/>',
             f'<text x="10" y="20" font-weight="bold">{title}</text>']
    for i, (name, colour) in enumerate(zip(names, colours)):
        x = left + i * bars_width // len(names)
        parts.append(f'<rect x="{x}" y="32" width="12" height="12" fill="{colour}"/><text x="{x + 17}" y="42">{name}</text>')
    for row, (label, figures) in enumerate(rows.items()):
        parts.append(f'<text x="10" y="{top + row * row_height + len(names) * bar_height // 2 + 3}" font-size="11">{label}</text>')
        for i, (figure, colour) in enumerate(zip(figures, colours)):
            y, width = top + row * row_height + i * bar_height, figure * scale
            parts.append(f'<rect x="{left}" y="{y}" width="{width:.0f}" height="{bar_height - 2}" fill="{colour}"/>'
                         f'<text x="{left + width + 5:.0f}" y="{y + 9}" font-size="11">{figure:.{1 if figure < 100 else 0}f}</text>')
    with open(path, "w", encoding="utf-8") as file:
        file.write("\n".join([*parts, "</svg>\n"]))
