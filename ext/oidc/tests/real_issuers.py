#!/usr/bin/env python3
"""Login by token with a published provider and a real Kubernetes API server, through the credential
providers of redis-py, node-redis and go-redis. `make test JOB=oidc` builds the folder of clients.

Usage: real_issuers.py SYNOD --node-modules FOLDER [--long]

Each application gets the arguments HOST PORT TOKEN_FILE NAME MODE. It increments a
counter, pops a queue with BLPOP and subscribes to a channel, and prints a line for each result:
"write VALUE", "item VALUE", "message VALUE" or "error KIND TEXT". In the mode "streaming", the
provider renews the login of open connections. A "plain" one is only called for new connections.
"manual" is like "streaming", but the application renews its subscriber itself.
"""
import base64
import collections
import json
import os
import pathlib
import subprocess
import sys
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Conn, die_with_parent, expect, free_ports, main, scenario, until
from helm import NAME, NAMESPACE, Release
from kube import ISSUER, api, http
from network import move_into_a_namespace

LIBRARIES = {"redis-py": [sys.executable, "app.py"], "node-redis": ["node", "app.js"], "go-redis": ["./app"]}
APPLICATIONS = [*((library, mode) for library in LIBRARIES for mode in ("streaming", "plain")), ("redis-py", "manual")]
FLAWLESS = ("node-redis-streaming", "go-redis-streaming", "redis-py-manual")  # no error and no missed message
LIFETIME_S = 6


def spawn(env, command, log):
    with open(os.path.join(env.dir, log), "wb") as out:
        process = subprocess.Popen(command, cwd=env.options.node_modules,
                                   stdout=out, stderr=subprocess.STDOUT, preexec_fn=die_with_parent)
    env.cleanup(lambda: (process.kill(), process.wait()))
    return process


class Applications:
    """Runs all APPLICATIONS. `admin` is a connection with a password."""

    def __init__(self, env, address, admin, token):
        self.dir, self.admin, self.items, self.messages = pathlib.Path(env.dir), admin, 0, 0
        self.renew(token)
        self.process = {f"{library}-{mode}": spawn(env, [*LIBRARIES[library], *map(str, address), str(self.dir / "token"), f"{library}-{mode}", mode],
                                                   f"{library}-{mode}.out")
                        for library, mode in APPLICATIONS}
        until(60, "all have subscribed", lambda: admin.do("PUBSUB", "NUMSUB", "news")[1] == len(self.process))

    def renew(self, token):
        (self.dir / "next").write_text(token, encoding="ascii")
        os.replace(self.dir / "next", self.dir / "token")

    def feed(self, seconds, with_items):
        """Publishes about 100 messages per second, and pushes 25 items unless the workers should stay blocked."""
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            self.admin.do("PUBLISH", "news", self.messages)
            self.messages += 1
            if with_items and self.messages % 4 == 0:
                self.admin.pipeline([("RPUSH", f"queue:{name}", self.items) for name in self.process])
                self.items += 1
            time.sleep(0.01)

    def output(self, name):
        lines = collections.defaultdict(list)
        for line in (self.dir / f"{name}.out").read_text("utf-8").splitlines():
            lines[line.partition(" ")[0]].append(line.partition(" ")[2])
        return lines

    def finish(self):
        """Checks that no write or item was lost or repeated, and prints what each application saw."""
        until(30, "the messages have arrived", lambda: all(str(self.messages - 1) in self.output(name)["message"] for name in FLAWLESS))
        for name, process in self.process.items():
            until(30, f"{name} has all items", lambda name=name: len(self.output(name)["item"]) >= self.items)
            expect(process.poll() is None, name, "has exited:", self.output(name))
            process.kill()
        for name in self.process:
            seen = self.output(name)
            missed = self.messages - len(set(seen["message"]))
            print(f"# {name}: {len(seen['write'])} writes, {self.items} items, {missed} of {self.messages} messages missed, "
                  f"errors: {dict(collections.Counter(seen['error']))}")
            expect(seen["item"] == [str(i) for i in range(self.items)], name, "lost or repeated an item")
            expect(seen["write"] == [str(i + 1) for i in range(len(seen["write"]))], name, "has a write without a reply")
            expect(name not in FLAWLESS or not (missed or seen["error"]), name, "has noticed a renewal")


class Provider:
    def __init__(self, env):
        self.env, self.port, self.process = env, free_ports(1), None
        self.url = f"http://127.0.0.1:{self.port}"

    def restart(self, key_type):
        if self.process:
            self.process.kill(), self.process.wait()
        self.process = spawn(self.env, ["node", "provider.js", str(self.port), str(LIFETIME_S), key_type], "provider.out")
        until(30, "the provider replies", self.token)

    def token(self):
        login = {"Authorization": "Basic " + base64.b64encode(b"orders:secret").decode()}
        return json.loads(http(self.url + "/token", "POST", b"grant_type=client_credentials", login)[1])["access_token"]


@scenario(limit=180, backends=("uring",))
def applications_outlive_their_tokens_and_a_change_of_the_key(env):
    provider = Provider(env)
    provider.restart("rsa")
    c = env.cluster(groups=4)
    for n in c.nodes:
        n.extra = ["--oidc-issuer", provider.url, "--oidc-audience", "synod", "--requirepass", "pw"]
        n.start()
    admin = until(30, "a node listens", c.nodes[1].conn)
    admin.do("AUTH", "pw")
    until(30, "the user exists", lambda: admin.do("ACL", "SETUSER", "oidc:orders", "on", "~*", "&*", "+@all", "-@admin") == b"OK")
    apps = Applications(env, c.nodes[0].address, admin, provider.token())
    for step in range(env.scale(13, 100)):
        if step == 9:
            provider.restart("ec")
        apps.renew(provider.token())
        apps.feed(LIFETIME_S / 3, with_items=not 3 <= step < 7)
    apps.finish()


@scenario(limit=1200, backends=("epoll",), real_timers=True)
def pods_log_in_to_the_chart_also_while_the_api_server_denies_the_keys(env):
    """With --long, the applications outlive their first token, which lasts for at least 600 s."""
    r, audience = Release(env), f"{NAME}.{NAMESPACE}"
    for account in ("orders", "other"):
        r.kubectl("create", "serviceaccount", account)
    r.install("--set", f"oidc.issuer={ISSUER}", "--set-json", json.dumps({"oidc": {"serviceAccounts": {f"{NAMESPACE}:orders": "~* &* +@all -@admin"}}}))
    r.settle(3)
    with r.conn() as c:
        expect("another audience" in c.do("AUTH", r.kube.token("orders")))
        expect("selects no enabled user" in c.do("AUTH", r.kube.token("other", audience)))
        expect(c.do("AUTH", r.kube.token("orders", audience)) == b"OK")
        expect(c.do("ACL", "WHOAMI") == f"oidc:system:serviceaccount:{NAMESPACE}:orders".encode())

    apps = Applications(env, (r.pod(1).ip, 6379), r.conn(), r.kube.token("orders", audience))
    for _ in range(env.scale(4, 8)):
        apps.feed(1, with_items=True)
        time.sleep(env.scale(0, 80))
        apps.renew(r.kube.token("orders", audience, 600 + apps.messages))
    apps.feed(1, with_items=True)
    apps.finish()

    api("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings/system:service-account-issuer-discovery", "DELETE")
    old = r.pod(0)
    r.kubectl("delete", "pod", old.name)
    until(120, "the pod is back", lambda: r.pod(0) is not old and r.pod(0).ip in r.ready(), 0.5)
    until(60, "doctor warns", lambda: "HTTP status 403" in r.pod(0).exec("doctor", "--json").stdout, 0.5)
    with Conn((r.pod(0).ip, 6379)) as c:
        expect(c.do("AUTH", r.kube.token("orders", audience)) == b"OK")


if __name__ == "__main__":
    move_into_a_namespace()
    main()
