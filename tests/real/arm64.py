#!/usr/bin/env python3
"""Runs the arm64 tarball on Debian's arm64 kernel in QEMU, and compares it with an x86-64 build.

Usage, as root: arm64.py SYNOD --arm64 BUILD
BUILD has the output of `make dist-arm64`, and the kernel and BusyBox in BUILD/machine.

The test emulates a whole machine, because QEMU's user mode has neither seccomp nor io_uring.
"""
import os
import random
import shlex
import shutil
import struct
import subprocess
import sys
from pathlib import Path

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import LIBC, Err, Load, Node, die_with_parent, expect, main, run, scenario, until

CLONE_NEWNET = 0x40000000
HOST, GUEST = "10.9.0.1", "10.9.0.2"
SLOW_S = 300  # for every wait, because emulation is many times slower
GROUPS = 4
ITEMS = 300
DIMENSIONS = 100  # more than one block of the SIMD loops, and a remainder
WORDS = ["running", "Gärten", "ÉCOLE", "straße", "cooked", "naïve", "Ωμέγα"]
MODULES = ("virtio*", "*failover")
INIT = f"""#!/bin/busybox sh
/bin/busybox --install -s /bin
mount -t proc none /proc; mount -t sysfs none /sys; mount -t devtmpfs none /dev
depmod; modprobe -a virtio_mmio virtio_net virtio_blk
ip link set lo up; ip link set eth0 up; ip address add {GUEST}/24 dev eth0
mount -t ext4 /dev/vda /data && sh -e /script
echo "exit status $?"
poweroff -f
"""
# The loop is hot enough for LuaJIT's compiler, and the error unwinds the C stack inside the sandbox.
LUA_JOB = """function map(key, item, emit)
  local sum = 0
  for i = 1, 200 do sum = (sum * 31 + item.title:byte(i % #item.title + 1)) % 1000003 end
  assert(not pcall(error, "caught"))
  emit(item.title:match("%S+"), sum)
end"""


def machine(env, name, script, files=()):
    """Returns the command that boots a machine and runs a shell script there. The machine has the
    tarball in /synod, copies of `files`, and a disk at /data that outlives it.
    """
    packages, root = Path(env.options.arm64, "machine"), Path(env.dir, name)
    if not root.exists():
        for folder in ("bin", "proc", "sys", "dev", "data", "tmp", "synod"):
            (root / folder).mkdir(parents=True)
        tarball, = Path(env.options.arm64, "dist").glob("*.tar.gz")
        run(["tar", "-xzf", tarball, "--strip-components=1", "-C", root / "synod"], check=True)
        shutil.copy(next(packages.glob("**/bin/busybox")), root / "bin")
        for library in ("ld-linux-aarch64.so.1", "libc.so.6", "libm.so.6"):
            copy(next(packages.glob(f"**/aarch64-linux-gnu/{library}")), root / "lib" / library)
        modules = next(packages.glob("**/lib/modules/*"))
        for module in (path for pattern in MODULES for path in modules.rglob(pattern + ".ko*")):
            copy(module, root / "lib/modules" / modules.name / module.name)
        (root / "init").write_text(INIT)
        (root / "init").chmod(0o755)
        run(["mkfs.ext4", "-q", f"{root}.disk", "2G"], check=True)
    for path in files:
        copy(path, root / path[1:])
    (root / "script").write_text(script)
    run(["sh", "-c", f"find . | cpio -o -H newc >{root}.cpio"], cwd=root, check=True)
    return ["qemu-system-aarch64", "-machine", "virt", "-cpu", "cortex-a72", "-m", "1024", "-nodefaults", "-no-reboot",
            "-display", "none", "-serial", "stdio", "-kernel", str(next(packages.glob("boot/vmlinuz-*"))),
            "-initrd", f"{root}.cpio", "-append", "console=ttyAMA0 quiet panic=-1",
            "-drive", f"file={root}.disk,format=raw,cache=unsafe,if=none,id=disk", "-device", "virtio-blk-device,drive=disk",
            "-netdev", "tap,ifname=tap0,script=no,downscript=no,id=lan", "-device", "virtio-net-device,netdev=lan"]


def copy(source, target):
    target.parent.mkdir(parents=True, exist_ok=True)
    shutil.copy(source, target)


def emulate(env, node):
    """Makes `node` an arm64 machine. Killing the node cuts that machine's power."""
    node.dir = "/data/node"

    def command(extra=()):
        words = ["/synod/synod", *Node.command(node, extra)[1:], "--memory", "256"]
        return machine(env, "node", shlex.join(words), [node.cluster.security_args[1]])
    node.command = command
    return node


def do(cluster, *command):
    reply = cluster.execute(*command, seconds=SLOW_S)
    expect(not isinstance(reply, Err), command[:3], reply)
    return reply


def vector(rng):
    return struct.pack(f"<{DIMENSIONS}f", *(rng.gauss(0, 1) for _ in range(DIMENSIONS)))


def write(cluster, round_number):
    """Each round overwrites and deletes items of the earlier ones, so that one processor must find
    the index entries that the other has computed. Bytes above 127 would reveal an unsigned char.
    """
    rng, commands = random.Random(round_number), []
    if round_number == 0:
        do(cluster, "FT.CREATE", "items", "PREFIX", 1, "item:", "SCHEMA", "title", "TEXT", "tag", "TAG", "price", "NUMERIC", "place", "GEO",
           *(word for name, kind, metric in (("flat", "FLAT", "L2"), ("graph", "HNSW", "COSINE"))
             for word in (name, "VECTOR", kind, 6, "TYPE", "FLOAT32", "DIM", DIMENSIONS, "DISTANCE_METRIC", metric)))
    for i in rng.sample(range(ITEMS), ITEMS // 2):
        longitude, latitude, name = rng.uniform(10, 12), rng.uniform(50, 52), rng.randbytes(8)
        commands += [("HSET", f"item:{i}", "title", " ".join(rng.choices(WORDS, k=3)), "tag", rng.choice(WORDS), "price", rng.randrange(400) / 4,
                      "place", f"{longitude},{latitude}", "flat", vector(rng), "graph", vector(rng)),
                     ("GEOADD", "places", longitude, latitude, i), ("PFADD", "visitors", name), ("ZADD", "scores", rng.random(), name)]
    commands += [("DEL", f"item:{i}") for i in rng.sample(range(ITEMS), 20)]
    commands += [("APPEND", "long", rng.randbytes(100000)), ("JSON.SET", "document", "$", f'{{"ü":[{rng.random()},-1e-7,"é"]}}'),
                 ("JSON.NUMMULTBY", "document", "$.*[0]", 1.1), ("MSET", *(w for word in WORDS for w in (word, round_number)))]
    for command in commands:
        do(cluster, "IDEMPOTENT", rng.randbytes(8).hex(), *command)  # a retry must not repeat APPEND


def job(cluster, *words):
    name = os.urandom(4).hex()
    do(cluster, "JOB", "SUBMIT", name, *words, "MATCH", "item:*")
    until(SLOW_S, "the job ends", lambda: {b"done", b"failed"} & set(do(cluster, "JOB", "STATUS", name)), pause=0.5)
    return do(cluster, "JOB", "RESULT", name)


def answers(cluster):
    """Returns {question: answer}."""
    rng = random.Random(0)
    questions = [
        ("DBSIZE",), ("MGET", *WORDS), ("DUMP", "long"), ("PFCOUNT", "visitors"), ("GET", "visitors"), ("JSON.GET", "document"),
        ("ZRANGE", "scores", 0, -1, "WITHSCORES"), *(("CLUSTER", "KEYSLOT", word) for word in WORDS),
        ("GEOSEARCH", "places", "FROMLONLAT", 11, 51, "BYRADIUS", 60, "km", "ASC", "WITHDIST", "WITHHASH", "WITHCOORD"),
        ("EVAL", "local s = redis.call('GET', KEYS[1]) return {redis.sha1hex(s), cjson.encode({1 / 3, 'é'}), cmsgpack.pack(-200, 0.1), "
         "struct.pack('<bhd', -1, -2, 0.3), bit.bxor(-5, 255), s:byte(1, 9)}", 1, "long"),
        ("FT.AGGREGATE", "items", "*", "GROUPBY", 1, "@tag", "REDUCE", "AVG", 1, "@price", "AS", "mean", "SORTBY", 2, "@tag", "ASC"),
        *(("FT.SEARCH", "items", query, "NOCONTENT", "WITHSCORES", "LIMIT", 0, ITEMS)
          for query in ("run", "gär*", "@tag:{école}", "@price:[10.25 50]", "@place:[11 51 40 km]")),
        *(("FT.SEARCH", "items", f"*=>[KNN 10 @{field} $q AS d]", "PARAMS", 2, "q", vector(rng), "SORTBY", "d", "RETURN", 1, "d", "DIALECT", 2)
          for field in ("flat", "graph") * 3)]
    found = {question: do(cluster, *question) for question in questions}
    for words in [("MAP", "LUA", LUA_JOB, "REDUCE", "SUM"), ("MAP", "GROUP", "SUM", "FIELD", "price", "BY", "tag"), ("MAP", "DISTINCT", "FIELD", "place")]:
        found[words] = job(cluster, *words)
    do(cluster, "RESTORE", "copy", 0, do(cluster, "DUMP", "scores"), "REPLACE")
    found["RESTORE"] = do(cluster, "ZRANGE", "copy", 0, -1, "WITHSCORES")
    return found


def expect_same_answers(cluster, reference):
    found = answers(cluster)
    for question, expected in answers(reference).items():
        expect(expected and expected != [0], "this question has an empty answer:", question)
        expect(found[question] == expected, f"{question!r:.200} returned {found[question]!r:.600} instead of {expected!r:.600}")


@scenario(limit=SLOW_S, backends=("epoll",), real_timers=True)
def the_tarball_starts_three_nodes_on_a_bare_system(env):
    script = """uname -m; cd /data; PATH=/synod:$PATH
        synod cluster up --profile small || { tail synod-data/*.log; false; }
        synod status --at 127.0.0.1:7003
        synod cluster down"""
    output = run(machine(env, "cluster", script), timeout=2 * SLOW_S, preexec_fn=die_with_parent).stdout
    expect(all(text in output for text in ("aarch64", "3 of 3 nodes up", "exit status 0")), output)
    print("".join(f"# {line}\n" for line in output.splitlines() if " up " in line), end="")


@scenario(limit=3 * SLOW_S, backends=("epoll",), real_timers=True)
def answers_stay_the_same_while_the_data_moves_to_arm64_and_back(env):
    reference = env.cluster(nodes=1, groups=GROUPS).up()
    cluster = env.cluster(groups=GROUPS, spares=2, addresses=[(HOST, 7001), (GUEST, 7001), (HOST, 7002)]).up()

    def write_and_compare(round_number):
        write(cluster, round_number)
        write(reference, round_number)
        expect_same_answers(cluster, reference)

    do(cluster, "SYNOD", "SET", "replicas", 1)  # otherwise a cluster of one node grows to three replicas
    write_and_compare(0)
    for round_number in (1, 3):
        old, new = cluster.any(), cluster.newcomer()
        cluster.joined((emulate(env, new) if new.host == GUEST else new).start(), SLOW_S)
        for group in (0, 1):  # the balancer may be faster, and the command then fails
            cluster.execute("SYNOD", "GROUP", "MOVE", group, old.id, new.id)
        cluster.settled({old.id: (2, 2), new.id: (2, 2)}, replicas=1, seconds=SLOW_S)
        write_and_compare(round_number)  # each processor has half of the groups
        do(cluster, "SYNOD", "NODE", "DRAIN", old.id)
        cluster.settled({new.id: (GROUPS, GROUPS)}, replicas=1, seconds=SLOW_S)
        expect(cluster.execute("SYNOD", "NODE", "REMOVE", old.id, node=new) == b"OK")
        until(SLOW_S, "the old node logs its removal", lambda old=old: "was removed" in old.log_text())
        old.kill()
        write_and_compare(round_number + 1)


@scenario(limit=3 * SLOW_S, backends=("uring",), real_timers=True)
def replicas_on_both_processors_agree_after_each_has_failed(env):
    cluster = env.cluster(groups=GROUPS, addresses=[(HOST, 7001), (HOST, 7002), (GUEST, 7001)])
    first, _, arm = cluster.nodes
    emulate(env, arm)
    cluster.up(SLOW_S)
    write(cluster, 0)
    with Load(cluster.nodes[:2], threads=2, pause=0.02) as load:
        for victim in (arm, first):  # while the first node is down, each write needs the arm64 node
            load.wait_progress(50, SLOW_S)
            victim.kill()
            load.wait_progress(50, SLOW_S)
            cluster.wait_ready([victim.start()], SLOW_S)
    load.check(arm)
    cluster.expect_equal_digests(SLOW_S)
    expect(len(arm.digests()) == GROUPS, "the arm64 node lacks replicas:", arm.digests())


if __name__ == "__main__":
    if LIBC.unshare(CLONE_NEWNET):
        sys.exit("arm64.py: cannot create a network namespace; run it as root")
    subprocess.run(["ip", "-batch", "-"], check=True, text=True,
                   input=f"link set lo up\ntuntap add tap0 mode tap\naddress add {HOST}/24 dev tap0\nlink set tap0 up\n")
    sys.exit(main())
