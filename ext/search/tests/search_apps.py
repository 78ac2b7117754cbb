#!/usr/bin/env python3
"""Runs unmodified libraries that use JSON and search (docs/reference/compatibility.md), with 1 and
16 groups, while a leader is killed. Also runs the example of docs/how-to/agent-memory.md.

Usage: PYTHONPATH=tests/real search_apps.py SYNOD [--node-modules DIR]

redisvl is installed with micromamba, unless SYNOD_REDISVL_PYTHON names a Python that has it.
"""
import os
import re
import shutil
import subprocess
import sys
import tempfile

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import expect, main, run, scenario, until
from programs import HERE, npm_folder, tool

SOURCE = os.path.join(os.path.dirname(os.path.abspath(__file__)), "apps")
EXAMPLE = os.path.join(HERE, "../../examples/agent-memory")
LIBRARIES = ("langgraph-checkpointer", "langgraph-store", "langchain", "mem0", "redis-om", "node-redis", "glide", "redisvl")
ROUNDS = 3  # before the kill, after it, and after the restart


def folder(env):
    where = npm_folder(env, SOURCE)
    for name in ("agent.js", "models.js"):
        shutil.copy(os.path.join(EXAMPLE, name), where)
    return where


def redisvl_python(env):
    if os.environ.get("SYNOD_REDISVL_PYTHON"):
        return os.environ["SYNOD_REDISVL_PYTHON"]
    prefix = os.path.abspath(os.path.join(env.options.node_modules or env.dir, "redisvl"))
    if not os.path.exists(os.path.join(prefix, "bin/python")):
        run([sys.executable, "-m", "venv", prefix], timeout=120, check=True)
    # redisvl runs on Python 3.15, although its metadata excludes that version.
    run([os.path.join(prefix, "bin/pip"), "install", "--quiet", "--ignore-requires-python", "redisvl==0.30.0"], timeout=600, check=True)
    return os.path.join(prefix, "bin/python")


def lead_first_group(c, node):
    """Makes `node` the leader of the group at which every search begins."""
    def leads():
        c.nodes[0].do("SYNOD", "GROUP", "TRANSFER", 0, node.id)
        return next(g for g in c.nodes[0].status()["groups"] if g["id"] == 0)["leader"] == node.id
    until(20, "the victim leads group 0", leads)


def runs_its_quick_start(env, groups, library):
    command = ([redisvl_python(env), "-B", os.path.join(SOURCE, "redisvl_quick_start.py")] if library == "redisvl"
               else ["node", os.path.join(folder(env), "quick_starts.js"), library])
    c = env.cluster(groups=groups).up()
    victim = c.nodes[2]
    lead_first_group(c, victim)
    with tempfile.NamedTemporaryFile("a") as log:
        def output():
            with open(log.name, encoding="utf-8", errors="replace") as file:
                return file.read()

        def expect_no_failure():
            expect(not re.search(r"^failed: ", output(), re.M) and not app.poll(), output()[-1500:])

        def wait_for_rounds():
            goal = output().count("done\n") + ROUNDS
            until(90, "the library makes progress",
                  lambda: output().count("done\n") >= goal or "failed: " in output() or app.poll() is not None)
            expect_no_failure()

        variables = {**os.environ, "MEM0_TELEMETRY": "false", "MEM0_DIR": env.dir}
        app = subprocess.Popen([*command, str(c.nodes[0].port)], stdin=subprocess.PIPE, stdout=log, stderr=log, env=variables)
        env.cleanup(app.kill)
        for fault in (victim.kill, victim.start, app.stdin.close):
            wait_for_rounds()
            fault()
        app.wait(120)
        expect_no_failure()


def the_example_agent_remembers_after_a_failover(env, groups):
    program = os.path.join(folder(env), "agent.js")
    c = env.cluster(groups=groups).up()

    def chat(node, user, thread, message, reply):
        done = run(["node", program, f"redis://127.0.0.1:{node.port}", user, thread, message], timeout=90, check=True)
        expect(done.stdout.strip() == reply, done.stdout)
    lead_first_group(c, c.nodes[2])
    chat(c.nodes[2], "ada", "monday", "My cat is called Turing.", "Noted. (2 messages in this thread)")
    chat(c.nodes[2], "ada", "monday", "I live in Lisbon.", "Noted. (4 messages in this thread)")
    c.nodes[2].kill()
    chat(c.nodes[0], "ada", "monday", "Where do I live?", 'You told me: "I live in Lisbon." (6 messages in this thread)')
    chat(c.nodes[1], "ada", "friday", "What is my cat called?", 'You told me: "My cat is called Turing." (2 messages in this thread)')
    chat(c.nodes[1], "bob", "friday", "What is my cat called?", "I do not know yet. (2 messages in this thread)")


def register(name, check, groups, *arguments):
    def test(env):
        check(env, groups, *arguments)
    test.__name__ = f"{name}_with_{'one_group' if groups == 1 else f'{groups}_groups'}"
    scenario(limit=900, backends=("epoll",), real_timers=True)(test)


if __name__ == "__main__":
    for count in (1, 16):
        for each in LIBRARIES:
            register(f"{each}_runs_its_quick_start", runs_its_quick_start, count, each)
        register(the_example_agent_remembers_after_a_failover.__name__, the_example_agent_remembers_after_a_failover, count)
    sys.exit(main())
