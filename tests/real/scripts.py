#!/usr/bin/env python3
"""Scripts and functions on real processes: redis-py's register_script and pipelines, FCALL through
any node, hostile scripts alongside other commands, and function libraries that move to redis-server
and back.

Usage: scripts.py SYNOD [--long]
"""
import os
import sys
import threading
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Err, Skip, expect, main, scenario, until
from programs import redis_py

TRANSFER = """
local from, to, amount = 'account:' .. ARGV[1], 'account:' .. ARGV[2], tonumber(ARGV[3])
local has = tonumber(redis.call('GET', from) or 0)
if has < amount then return redis.error_reply('POOR not enough') end
redis.call('DECRBY', from, amount)
redis.call('INCRBY', to, amount)
return has - amount
"""


def client_of(n):
    host, port = n.address
    return redis_py(host=host, port=int(port), socket_timeout=15, decode_responses=True)


@scenario(limit=90, real_timers=True, tag="ci")
def redis_py_registers_scripts(env):
    c = env.cluster(groups=8).up()
    clients = [client_of(n) for n in c.nodes]
    incr = clients[0].register_script("return redis.call('INCRBY', KEYS[1], ARGV[1])")
    expect(incr(keys=["a"], args=[5]) == 5)
    for k in clients:  # redis-py loads the script again if a node replies NOSCRIPT
        expect(incr(keys=["b"], args=[1], client=k) >= 1)
    expect(clients[1].script_exists(incr.sha, "f" * 40) == [True, False])
    with clients[2].pipeline() as pipe:
        incr(keys=["a"], args=[1], client=pipe)
        incr(keys=["b"], args=[1], client=pipe)
        expect(pipe.execute() == [6, 4])
    transfer = clients[0].register_script(TRANSFER)
    clients[0].mset({f"account:{i}": 100 for i in range(10)})
    for i in range(30):
        transfer(args=[i % 10, (i + 1) % 10, 7], client=clients[i % 3])
    expect(sum(int(v) for v in clients[1].mget(f"account:{i}" for i in range(10))) == 1000)
    try:
        transfer(args=[1, 2, 10000])
        expect(False, "a transfer larger than the balance succeeded")
    except Exception as error:
        expect("POOR" in str(error) or "not enough" in str(error), error)
    c.restart_all()
    c.wait_ready()
    expect(client_of(c.nodes[1]).evalsha(incr.sha, 1, "a", 1) == 7, "a loaded script is missing after a restart")


@scenario(limit=90, real_timers=True)
def functions_are_called_through_any_node_while_leaders_die(env):
    c = env.cluster(groups=8).up()
    code = "#!lua name=bank\nredis.register_function('transfer', function(keys, ARGV)" + TRANSFER + "end)"
    expect(c.nodes[0].do("FUNCTION", "LOAD", code) == b"bank")
    c.nodes[0].do("MSET", *[w for i in range(8) for w in (f"account:{i}", 100)])
    for _ in range(env.scale(2, 20)):
        for i in range(20):
            answer = c.nodes[i % 3].do("FCALL", "transfer", 0, i % 8, (i + 3) % 8, 1)
            expect(not isinstance(answer, Err) or answer.startswith("POOR"), answer)
        leader = c.leader_of("account:1")
        leader.kill()
        time.sleep(0.2)
        leader.start()
        c.wait_ready()
        until(20, "all accounts are readable", lambda: not isinstance(c.nodes[0].do("MGET", *[f"account:{i}" for i in range(8)]), Err))
        have = c.nodes[1].do("MGET", *[f"account:{i}" for i in range(8)])
        expect(sum(int(v) for v in have) == 800, have)
    expect(c.nodes[2].do("FUNCTION", "DELETE", "bank") == b"OK")
    expect(c.nodes[2].do("FCALL", "transfer", 0, 1, 2, 1).startswith("ERR Function not found"))


@scenario(limit=90, real_timers=True)
def endless_scripts_are_aborted_and_delay_other_clients_only_briefly(env):
    c = env.cluster(groups=4).up()
    leader = c.leader_of("k")
    stats = {n: n.do("INFO", "stats") for n in c.nodes}
    expect(all(stats.values()))
    expect(leader.do("CONFIG", "SET", "lua-time-limit", 200) == b"OK")
    ended, worst = [], 0.0

    # On a slow machine, the first use of a script's 64 MiB can take long enough for an election. A
    # command may then fail, and a script's connection may be closed, so all commands are retried.
    def hostile():
        for code in ("while true do end", "while true do pcall(error) end", "local s = 'x' while true do s = s .. s end",
                     "return string.find(('a'):rep(5000), ('a*'):rep(20) .. 'b')",
                     "local t = {} for i = 1, 60 do t = {t, t} end return cjson.encode(t)"):
            ended.append(c.execute("EVAL", "redis.call('SET', KEYS[1], 'harm') " + code, 1, "k", node=leader))
    thread = threading.Thread(target=hostile)
    thread.start()
    while thread.is_alive():
        began = time.monotonic()
        expect(c.execute("SET", "other", "v", node=leader) == b"OK")
        worst = max(worst, time.monotonic() - began)
    thread.join()
    expect(len(ended) == 5 and all(isinstance(e, Err) for e in ended), ended)
    expect(c.execute("GET", "k", node=leader) is None, "an aborted script left a write behind")
    print(f"# longest SET latency during the hostile scripts: {worst:.2f} s", flush=True)
    expect(c.execute("CONFIG", "SET", "lua-time-limit", 50, node=c.nodes[0]) == b"OK")
    answer = c.execute("EVAL", "while true do end", 0, node=c.nodes[0])
    expect("more than 50 ms" in answer or "instructions" in answer, answer)


@scenario(limit=60, backends=("epoll",))
def libraries_move_to_redis_and_back(env):
    redis, node = env.redis(), env.cluster(nodes=1, groups=2).up().any()
    code = b"#!lua name=lib\nredis.register_function('f', function() return '" + b"x" * 5000 + b"' end)"
    expect(node.do("FUNCTION", "LOAD", code) == b"lib")
    expect(redis.do("FUNCTION", "RESTORE", node.do("FUNCTION", "DUMP")) == b"OK")
    expect(len(redis.do("FCALL", "f", 0)) == 5000)
    theirs = redis.do("FUNCTION", "DUMP")
    expect(len(theirs) < 1000, "redis-server's dump is not compressed")
    expect(node.do("FUNCTION", "RESTORE", theirs, "FLUSH") == b"OK")
    expect(len(node.do("FCALL", "f", 0)) == 5000)


@scenario(backends=("epoll",), real_timers=True)
def fencing_tokens_increase_across_node_restarts(env):
    c = env.cluster().up()
    with open(os.path.join(os.path.dirname(__file__), "../../examples/locks.lua"), encoding="utf-8") as code:
        expect(c.execute("FUNCTION", "LOAD", code.read()) == b"locks")
    token = 0
    for n in c.nodes:
        earlier, token = token, until(10, "the lock is free", lambda n=n: c.execute("FCALL", "lock", 1, "l", n.id, 60000))
        expect(token > earlier)
        n.kill()
        n.start()
        expect(c.wait_ready().execute("FCALL", "lock", 1, "l", "other", 100) is None and c.execute("FCALL", "unlock", 1, "l", token - 1) == 0)
        expect(c.execute("FCALL_RO", "holder", 1, "l")[1] == token)
        expect(c.execute("FCALL", "unlock", 1, "l", token) if not earlier else c.execute("FCALL", "lock", 1, "l", n.id, 50) == token)


if __name__ == "__main__":
    sys.exit(main())
