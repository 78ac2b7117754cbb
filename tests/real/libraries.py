#!/usr/bin/env python3
"""Tests the client libraries (python/ and js/) and `synod lock`. The programs that use the
libraries are library.py and library.js in tests/clients.

Usage: libraries.py SYNOD [--node-modules DIR] [--clock LIBRARY] [--long]
PYTHONPATH selects another version of redis-py.
"""
import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
import types

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from clock import Clock
from harness import die_with_parent, expect, main, refused, run, scenario, until
from lossy_proxy import LossyProxy
from programs import npm_folder

ROOT = os.path.normpath(os.path.join(os.path.dirname(os.path.abspath(__file__)), "../.."))
EPOLL = ("epoll",)
PYTHON = [sys.executable, "-B", f"{ROOT}/tests/clients/library.py"]
LOST = 125


def read(path):
    with open(os.path.join(ROOT, path), encoding="utf-8") as file:
        return file.read()


def node_js(env, ioredis="ioredis-5"):
    """Installs the package beside this version of ioredis, and returns the command of library.js."""
    packages, where = f"{npm_folder(env)}/node_modules", f"{env.dir}/node_modules"
    shutil.copytree(f"{ROOT}/js", f"{where}/synod")
    os.symlink(f"{packages}/{ioredis}", f"{where}/ioredis")
    return ["node", shutil.copy(f"{ROOT}/tests/clients/library.js", env.dir)]


def url(c):
    return ",".join(f"{n.host}:{n.port}" for n in c.nodes)


def start(env, command):
    process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, preexec_fn=die_with_parent,
                               start_new_session=True)

    def stop():
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()
    env.cleanup(stop)
    return process


def synod_lock(env, c, *args):
    return [env.synod, "lock", "--at", f"127.0.0.1:{c.nodes[0].port}", *args]


def holders(env, c, ttl_s):
    """Returns {lock: a command that takes it, prints its token, and exits with LOST after losing it}."""
    return {"py": [*PYTHON, "hold", url(c), "py", str(ttl_s)], "js": [*node_js(env), "hold", url(c), "js", str(ttl_s)],
            "cli": synod_lock(env, c, "--ttl", f"{ttl_s}s", "cli", "--", "sh", "-c", "echo $SYNOD_LOCK_TOKEN; sleep 1000")}


def hold(env, commands):
    """Returns {lock: its holder's process}, once all have their locks."""
    processes = {name: start(env, command) for name, command in commands.items()}
    for process in processes.values():
        process.token = int(process.stdout.readline())
    return processes


def expect_lost(processes):
    """The output ends only when all descendants of a process have exited too."""
    for name, process in processes.items():
        process.communicate(timeout=60)
        expect(process.returncode == LOST, f"the holder of {name} exited with {process.returncode}")


def expect_renewals(c, processes):
    def expiry(name):
        return c.execute("HPEXPIRETIME", name, "FIELDS", 1, "owner")[0]
    for name, before in {name: expiry(name) for name in processes}.items():
        until(60, f"{name} is renewed", lambda: expiry(name) > before > 0)
        expect(processes[name].poll() is None and int(c.execute("HGET", name, "token")) == processes[name].token, name, "was lost")


def checks_pass(env, program):
    """The program connects as a user, to database 3, so each new connection must restore both."""
    c = env.cluster(nodes=1, groups=4).up()
    c.execute("ACL", "SETUSER", "app", "on", ">p@ss", "~*", "&*", "+@all")
    proxy = LossyProxy(env, c.nodes[0])
    run([*program, "check", f"redis://app:p%40ss@127.0.0.1:{proxy.port}/3"], timeout=150, check=True)
    expect(not proxy.faults and not proxy.delayed, "these faults hit no request:", proxy.faults)
    expect(c.execute("DBSIZE") == 0, "a command ran in database 0")


@scenario(backends=EPOLL)
def the_python_client_handles_lost_requests_and_replies(env):
    checks_pass(env, PYTHON)


@scenario(limit=270, backends=EPOLL)
def the_npm_client_handles_lost_requests_and_replies_with_ioredis_5(env):
    checks_pass(env, node_js(env))


@scenario(limit=270, backends=EPOLL, tag="slow")
def the_npm_client_handles_lost_requests_and_replies_with_ioredis_6(env):
    checks_pass(env, node_js(env, "ioredis"))


@scenario(backends=EPOLL)
def both_clients_know_every_read_and_take_no_write_for_one(env):
    rows = re.findall(r"^\| \*\*([^* ]+).*\|([^|]*)\|$", read("docs/reference/commands.md"), re.M)
    reads, writes = ({name for name, flags in rows if flag in flags.split()} for flag in ("readonly", "write"))
    for path in "python/synod/commands.py", "js/commands.js":
        listed = set(re.search(r'REPEATABLE = .*\n([^"`]*)', read(path))[1].split())
        expect(reads - listed == {"FT.CURSOR"} and listed & writes <= {"IDEMPOTENT", "SCRIPT"}, path, reads - listed, listed & writes)


@scenario(backends=EPOLL)
def all_locks_have_one_script_which_never_shortens_a_lock(env):
    in_c = re.search(r"script\[\] =(.*?);", read("src/cli/lock_cmd.c"), re.S)[1]
    script = "".join(json.loads(line) for line in in_c.split("\n") if line)
    expect(all(script in read(path) for path in ("python/synod/lock.py", "js/lock.js", "docs/internals/libraries.md")), "the copies differ")
    c = env.cluster(nodes=1, groups=1).up()
    call = lambda *args: c.execute("EVAL", script, 1, "l", *args)
    expect(call("renew", "a", 1) == 0 and (token := call("acquire", "a", 600000)) > 0)
    expect([call("renew", "a", 1), call("release", "b", 1)] == [token, 0])
    expect(c.execute("HPTTL", "l", "FIELDS", 1, "owner")[0] > 1000, "a late renewal has shortened the lock")
    c.execute("FUNCTION", "LOAD", read("examples/locks.lua"))
    expect(c.execute("FCALL", "lock", 1, "l", "b", 1000) is None and call("release", "a", 1) == 1)
    expect(c.execute("FCALL", "lock", 1, "l", "b", 600000) > token and call("acquire", "a", 1000) == 0)
    for acquire in (lambda: call("acquire", "a", 1000), lambda: c.execute("FCALL", "lock", 1, "l", "b", 1000)):
        token = int(c.execute("HGET", "l", "token"))
        c.execute("FLUSHALL")
        time.sleep(0.002)
        expect(acquire() > token, "a flush has set the token back")
        c.execute("HSET", "l", "token", 2 * token), c.execute("HDEL", "l", "owner")
        expect(acquire() == 2 * token + 1, "a slow clock has set the token back")
        c.execute("HSET", "l", "token", token)


@scenario(limit=270, backends=EPOLL)
def holders_renew_exclude_others_and_learn_that_the_lock_was_taken(env):
    c = env.cluster(nodes=1, groups=1).up()
    processes = hold(env, holders(env, c, 10))
    for name in processes:
        refused(synod_lock(env, c, "--wait", "0s", name, "--", "true"), "another client holds it", status=124)
    expect_renewals(c, processes)
    for name in processes:
        c.execute("HSET", name, "owner", "another")
    expect_lost(processes)
    expect(all(c.execute("HGET", name, "owner") == b"another" for name in processes), "an old holder has released the lock")


@scenario(limit=270, backends=EPOLL, real_timers=True)
def holders_learn_of_a_loss_during_a_pause_without_reaching_a_node(env):
    c = env.cluster(nodes=1, groups=1).up()
    processes = hold(env, holders(env, c, 1))
    for process in processes.values():
        process.send_signal(signal.SIGSTOP)
    for name, process in processes.items():
        expect(int(run(synod_lock(env, c, name, "--", "printenv", "SYNOD_LOCK_TOKEN"), check=True).stdout) > process.token)
    c.nodes[0].kill()
    for process in processes.values():
        process.send_signal(signal.SIGCONT)
    expect_lost(processes)


@scenario(backends=EPOLL)
def synod_lock_runs_its_command_as_a_shell_would(env):
    c = env.cluster(nodes=1, groups=1).up()
    shell = lambda text, *options: synod_lock(env, c, *options, "l", "--", "sh", "-c", text)
    done = run(shell("cat; umask; echo $SYNOD_LOCK_TOKEN; exit 7"), input="input\n", umask=0o002)
    expect((done.returncode, done.stdout) == (7, f"input\n0002\n{c.execute('HGET', 'l', 'token').decode()}\n"), done)
    expect(run(shell("kill -PIPE $$")).returncode == 128 + signal.SIGPIPE)
    expect(int(run(shell("echo $SYNOD_LOCK_TOKEN", "--db", "2")).stdout) > int(c.execute("HGET", "l", "token")))
    refused(synod_lock(env, c, "l", "--", "/nonexistent"), "cannot run", status=127)
    refused(shell("true", "--db", "9999"), "out of range")
    for option in ("--ttl", "--wait"):
        refused(shell("true", option, "5000"), "unit", status=2)
    refused(synod_lock(env, c, "l", "true"), "NAME -- COMMAND", status=2)
    # The shell exits at once, and leaves a process that ends only through the forwarded signal.
    process = hold(env, {"l": shell("(while kill -0 $$ 2>/dev/null; do sleep 0.01; done; echo 0; exec sleep 1000) &")})["l"]
    refused(shell("true", "--wait", "50ms"), "another client holds it", status=124)
    process.terminate()
    process.communicate(timeout=30)
    expect(process.returncode == 0 and c.execute("HGET", "l", "owner") is None, "the lock was not released")
    process = hold(env, {"l": shell("echo 0; exec sleep 1000")})["l"]
    process.kill()
    process.communicate(timeout=30)


@scenario(backends=EPOLL)
def synod_lock_neither_awaits_nor_signals_the_children_that_it_inherits(env):
    c = env.cluster(nodes=1, groups=1).up()
    # The filter ends only after synod lock has ended.
    filtered = lambda text: ["bash", "-c", 'exec "$@" > >(cat; echo end)', "bash", *synod_lock(env, c, "l", "--", "sh", "-c", text)]
    for send, status in ((signal.SIGTERM, 128 + signal.SIGTERM), (signal.SIGKILL, -signal.SIGKILL)):
        done = start(env, filtered("echo done; exit 7"))
        expect((done.communicate(timeout=30)[0], done.returncode) == ("done\nend\n", 7))
        expect(c.execute("HGET", "l", "owner") is None, "the lock was not released")
        process = hold(env, {"l": filtered("echo 0; exec sleep 1000")})["l"]
        process.send_signal(send)
        expect((process.communicate(timeout=30)[0], process.returncode) == ("end\n", status))


@scenario(backends=EPOLL, tag="slow", real_timers=True)
def synod_lock_stops_its_command_before_the_lock_expires_at_a_frozen_node(env):
    c = env.cluster(nodes=1, groups=1).up()
    stubborn = "trap 'echo TERM' TERM; echo 0; while :; do sleep 0.1; done 2>/dev/null"
    process = hold(env, {"l": synod_lock(env, c, "--ttl", "10s", "l", "--", "sh", "-c", stubborn)})["l"]
    expires, pid = c.execute("HPEXPIRETIME", "l", "FIELDS", 1, "owner")[0] / 1000, read(f"/proc/{process.pid}/task/{process.pid}/children").strip()
    c.nodes[0].pause()
    expect(process.stdout.readline() == "TERM\n")
    until(30, "the command is killed", lambda: not os.path.exists(f"/proc/{pid}"), pause=0.01)
    expect(time.time() < expires, "the command outlived the lock")
    expect_lost({"l": process})


@scenario(limit=270, backends=EPOLL, tag="slow", real_timers=True)
def holders_keep_their_locks_through_clock_jumps_and_the_failure_of_their_node(env):
    c = env.cluster(groups=4).up()
    client = types.SimpleNamespace(number="client")
    clock = Clock(env, client)
    processes = hold(env, {name: [*client.prefix, *command] for name, command in holders(env, c, 15).items()})
    for seconds in (86400, -86400):
        clock.jump(seconds)
        expect_renewals(c, processes)
    frozen = c.nodes.pop(0)
    frozen.pause()
    time.sleep(15)  # one TTL
    expect_renewals(c, processes)
    frozen.resume()
    c.nodes.append(frozen)
    c.wait_ready().nodes[0].kill()
    for _ in range(2):
        expect_renewals(c, processes)


@scenario(limit=270, backends=EPOLL, tag="slow", real_timers=True)
def a_blocked_client_leaves_a_frozen_node(env):
    c = env.cluster(groups=1).up()
    processes = [start(env, [*program, "pop", url(c)]) for program in (PYTHON, node_js(env))]
    until(60, "both clients block", lambda: b"blocked_clients:2" in c.nodes[0].do("INFO", "clients"))
    c.nodes[0].pause()
    until(120, "both block at the next node", lambda: b"blocked_clients:2" in c.nodes[1].do("INFO", "clients"))
    c.execute("RPUSH", "list", "a", "b", node=c.nodes[1])
    expect(sorted(process.communicate(timeout=60)[0] for process in processes) == ["a\n", "b\n"])


@scenario(limit=270, backends=EPOLL, tag="slow", real_timers=True)
def clients_keep_working_if_their_next_address_is_a_frozen_leader(env):
    c = env.cluster(groups=1).up()
    c.execute("MSET", *(word for i in range(8) for word in (f"account:{i}", 100)))
    programs, leader = (PYTHON, node_js(env)), c.leader_of("lock")
    own, other = (n for n in c.nodes if n is not leader)
    for program in programs:
        start(env, [*program, "load", url(types.SimpleNamespace(nodes=(own, leader, other)))])

    def await_transfers(seconds):
        before = {key: c.execute("LLEN", key, node=own) for key in ("journal:py", "journal:js")}
        until(seconds, "both clients commit", lambda: all(c.execute("LLEN", key, node=own) > n + 20 for key, n in before.items()))
    await_transfers(90)
    leader.pause()
    await_transfers(10)  # less than the libraries' timeout for a reply


def bank_and_counter_survive(env, rounds, ioredis):
    c = env.cluster(groups=4).up()
    accounts = [f"account:{i}" for i in range(8)]
    c.execute("MSET", *(word for account in accounts for word in (account, 100)))
    workers = {"py": start(env, [*PYTHON, "load", url(c)]), "js": start(env, [*node_js(env, ioredis), "load", url(c)])}

    def applied(name):
        return {"journal": c.execute("LLEN", f"journal:{name}"), "tokens": c.execute("LLEN", f"tokens:{name}"),
                "batches": int(c.execute("GET", f"batches:{name}") or 0)}

    def await_progress():
        for name, before in {name: applied(name) for name in workers}.items():
            until(90, f"all workers of {name} make progress",
                  lambda: workers[name].poll() is not None or all(n > before[kind] for kind, n in applied(name).items()))
            expect(workers[name].poll() is None, f"the workers of {name} have failed")
    await_progress()
    for i in range(rounds):
        for _ in range(20):
            env.rng.choice(c.nodes).do("CLIENT", "KILL", "TYPE", "normal")
            c.execute("HDEL", "lock", "owner")  # as if its holder had paused
            time.sleep(0.03)
        victim = c.leader_of(env.rng.choice([*accounts, "lock"])) if i else c.nodes[0]  # the workers start at the first node
        victim.kill()
        await_progress()
        victim.start()
        c.wait_ready()
    acknowledged = {name: json.loads(worker.communicate(timeout=90)[0]) for name, worker in workers.items()}
    print("#", acknowledged)
    expect(acknowledged == {name: applied(name) for name in workers}, "applied:", [applied(name) for name in workers])
    expect(sum(map(int, c.execute("MGET", *accounts))) == 800, "the bank's total has changed")
    tokens = [[int(token) for token in c.execute("LRANGE", f"tokens:{name}", 0, -1)] for name in workers]
    expect(all(own == sorted(own) for own in tokens), "a token has decreased")
    expect(int(c.execute("GET", "fenced")) == len({*tokens[0], *tokens[1]}) == sum(map(len, tokens)), "the fenced counter has lost an update")


@scenario(limit=270, backends=EPOLL, real_timers=True)
def a_bank_and_a_fenced_counter_survive_the_loss_of_a_node(env):
    bank_and_counter_survive(env, 1, "ioredis-5")


@scenario(limit=400, backends=EPOLL, tag="slow", real_timers=True)
def a_bank_and_a_fenced_counter_survive_the_loss_of_many_leaders(env):
    bank_and_counter_survive(env, env.scale(6, 40), "ioredis")


@scenario(limit=270, backends=EPOLL, tag="slow")
def the_examples_of_the_guide_work_and_the_npm_package_has_types(env):
    c = env.cluster(nodes=1, groups=4).up()
    node_js(env, "ioredis")
    packages = f"{npm_folder(env)}/node_modules"
    guide = re.sub(r"redis://[\d.:,]+", f"redis://{url(c)}", read("docs/how-to/libraries.md"))
    # The elections are left out, because they never end.
    blocks = lambda language: [b for b in re.findall(rf"```{language}\n(.*?)```", guide, re.S) if "campaign" not in b]
    run([sys.executable, "-B", "-c", f"import sys; sys.path.append('{ROOT}/python')\n" + "".join(blocks("python"))], check=True)
    expect(c.execute("MGET", "alice", "bob", "report") == [b"90", b"10", b"done"])
    c.execute("FLUSHALL")
    with open(f"{env.dir}/guide.mts", "w", encoding="utf-8") as out:
        out.write("".join(blocks("ts")) + "// @ts-expect-error: INCR replies with a number\n"
                  "const wrong: string = await db.transaction((tx) => tx.incr('n'));\ndb.close();\n")
    run([f"{packages}/.bin/tsc", "--strict", "--module", "nodenext", "--target", "es2022", "--types", "node",
         "--typeRoots", f"{packages}/@types", "guide.mts"], cwd=env.dir, timeout=200, check=True)
    run(["node", "guide.mjs"], cwd=env.dir, check=True)
    expect(c.execute("MGET", "alice", "bob", "report") == [b"90", b"10", b"done"])


if __name__ == "__main__":
    sys.exit(main())
