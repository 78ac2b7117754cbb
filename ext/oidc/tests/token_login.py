#!/usr/bin/env python3
"""Login by token on real processes, with a small local issuer.

Usage: token_login.py SYNOD
"""
import http.client
import json
import os
import pathlib
import sys
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from authority import Authority
from harness import expect, has_extension, main, refused, run, scenario, until
from local_issuer import Issuer

ONCE = ("epoll",)


def start(env, issuer, *options, **layout):
    c = env.cluster(**{"nodes": 1, "groups": 1, "log_mib": 8, **layout})
    for n in c.nodes:
        n.extra = ["--oidc-issuer", issuer.url, "--oidc-audience", "synod", *options]
    c.up()
    expect(c.nodes[0].do("ACL", "SETUSER", "oidc:ann", "on", "~*", "&*", "+@all") == b"OK")
    return c.nodes[0]


def request(n, path, bearer=None, body=None):
    conn = http.client.HTTPConnection("127.0.0.1", n.port + 1000, timeout=30)
    conn.request("GET" if body is None else "POST", path, body and json.dumps(body),
                 {"Content-Type": "application/json", **({"Authorization": f"Bearer {bearer}"} if bearer else {})})
    response = conn.getresponse()
    return response.status, response.read()


def cli(env, n, token, *args):
    path = pathlib.Path(env.dir, "token")
    path.write_text(token + "\n", encoding="ascii")
    return run([env.synod, *args, "--at", f"{n.host}:{n.port}"], env={**os.environ, "SYNOD_TOKEN_FILE": str(path)})


@scenario(backends=ONCE, tag="ci")
def a_token_works_on_each_port_and_after_a_restart_without_the_issuer(env):
    authority = Authority(env)
    issuer = Issuer(env, authority.issue("issuer", "serverAuth"), bearer="for-the-keys")
    audit, bearer = pathlib.Path(env.dir, "audit"), pathlib.Path(env.dir, "bearer")
    bearer.write_text("for-the-keys\n", encoding="ascii")
    n = start(env, issuer, "--oidc-ca-file", f"{authority.dir}/ca.crt", "--oidc-bearer-file", str(bearer), "--audit-log", str(audit))
    token, wrong = issuer.token(groups=["a long list"] * 700), issuer.token(aud="web")
    expect(n.do("AUTH", token) == b"OK" and len(token) > 12000)
    expect(n.do("CONFIG", "SET", "requirepass", "pw") == b"OK")

    issuer.is_down = True
    n.kill()
    n.start("--http", f"127.0.0.1:{n.port + 1000}")
    until(30, "the saved key works", lambda: cli(env, n, token, "set", "timeout", "0").returncode == 0)
    until(30, "doctor warns", lambda: "HTTP status 503" in cli(env, n, token, "doctor", "--json").stdout)
    expect("is for another audience" in cli(env, n, wrong, "status").stderr)
    token = issuer.token()
    expect([request(n, "/metrics", t)[0] for t in (token, wrong, "pw")] == [200, 401, 401])
    if has_extension("console"):
        expect(request(n, "/api/login", body={"user": "default", "password": wrong})[0] == 401)
        session = json.loads(request(n, "/api/login", body={"user": "default", "password": issuer.token(sub="ann")})[1])
        expect(request(n, "/api/commands", session["token"], {"commands": [["SLOWLOG", "RESET"]]})[0] == 200)
        until(30, "the audit log names the subject", lambda: '"subject":"ann","what":["SLOWLOG"' in audit.read_text("ascii"))
    expect("eyJ" not in n.log_text() + audit.read_text("ascii"))


@scenario()
def a_waiting_auth_renews_a_blocked_client_and_the_others_end(env):
    issuer = Issuer(env)
    n = start(env, issuer)
    long_token, short_token = issuer.token(), issuer.token(seconds=5)
    with n.conn() as renewing, n.conn() as blocked, n.conn() as idle:
        expect([c.do("AUTH", short_token) for c in (renewing, blocked, idle)] == [b"OK"] * 3)
        blocked.send("BLPOP", "q", 0), renewing.send("BLPOP", "q", 0), renewing.send("AUTH", long_token)
        expect(idle.rest() == blocked.rest() == b"")
        expect(n.do("RPUSH", "q", "a", "b") == 2)
        expect([renewing.reply(), renewing.reply(), renewing.do("LLEN", "q")] == [[b"q", b"a"], b"OK", 1])


@scenario(backends=ONCE)
def a_console_session_ends_with_its_token(env):
    issuer = Issuer(env)
    n = start(env, issuer)
    n.kill()
    n.start("--http", f"127.0.0.1:{n.port + 1000}").cluster.wait_ready()
    if has_extension("console"):
        until(30, "the node has the issuer's keys", lambda: request(n, "/api/login", body={"password": issuer.token()})[0] == 200)
        began = time.time()
        session = json.loads(request(n, "/api/login", body={"password": issuer.token(seconds=5)})[1])
        until(30, "the session ends", lambda: request(n, "/api/commands", session["token"], {"commands": [["PING"]]})[0] == 401)
        expect(session["user"] == "oidc:ann" and time.time() - began > 4.9)


@scenario(backends=ONCE)
def a_long_command_reads_its_token_again(env):
    issuer = Issuer(env)
    n = start(env, issuer)
    path, renewed = pathlib.Path(env.dir, "token"), pathlib.Path(env.dir, "renewed")
    renewed.write_text(issuer.token(), encoding="ascii")
    path.write_text(issuer.token(seconds=5), encoding="ascii")
    run([env.synod, "lock", "--at", f"{n.host}:{n.port}", "name", "--", "sh", "-c", f"mv {renewed} {path}; sleep 6"],
        env={**os.environ, "SYNOD_TOKEN_FILE": str(path)}, check=True)
    expect(b"oidc_expired_connections:1" in n.do("INFO", "oidc") and n.do("HEXISTS", "name", "owner") == 0)


@scenario(backends=ONCE, limit=150)
def each_lane_accepts_a_new_key(env):
    issuer = Issuer(env)
    n = start(env, issuer, cores=2, groups=2)
    issuer.add_key("second")
    token = issuer.token(key="second")
    until(30, "all lanes accept the key", lambda: all(n.do("AUTH", token) == b"OK" for _ in range(40)))


@scenario(backends=ONCE)
def errors_name_the_option_to_correct(env):
    authority = Authority(env)
    issuer = Issuer(env, authority.issue("issuer", "serverAuth"), bearer="secret")
    refused([env.synod, "server", "--data", env.dir + "/no", "--oidc-issuer", issuer.url], "oidc-audience is required", status=2)
    keys = pathlib.Path(env.dir, "keys.json")
    keys.write_text(json.dumps(issuer.key_set()), encoding="ascii")
    n = start(env, issuer)
    for options, text in (([], "set oidc-ca-file"), (["--oidc-ca-file", f"{authority.dir}/ca.crt"], "check oidc-bearer-file"),
                          (["--oidc-keys", f"{keys}x"], "No such file")):
        n.kill()
        n.start(*options).cluster.wait_ready()
        until(30, text, lambda text=text: text in run([env.synod, "doctor", "--json", "--at", f"{n.host}:{n.port}"]).stdout)
        expect("could not fetch" in n.do("AUTH", issuer.token()))
    n.kill()
    n.start("--oidc-keys", str(keys)).cluster.wait_ready()
    expect(n.do("AUTH", issuer.token()) == b"OK")


if __name__ == "__main__":
    main()
