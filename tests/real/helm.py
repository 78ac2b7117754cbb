#!/usr/bin/env python3
"""Takes the Helm chart through its life cycle with the real helm and Kubernetes control plane, under
a write load. kube.py describes what is simulated. `make test JOB=helm` installs the programs.
"""
import base64
import contextlib
import json
import os
import random
import signal
import ssl
import sys
import threading
import time

import harness
from harness import Conn, Load, ThreadGroup, expect, scenario, until
from kube import Kubernetes, api, http
from ledger import time_text
from network import move_into_a_namespace

CHART = os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../deploy/helm/synod")
NAMESPACE = "payments-production-europe"
NAME = "customer-orders-synod"  # with the namespace, a pod's name has 99 bytes
DOMAIN = f"{NAME}-headless.{NAMESPACE}.svc.cluster.local"
VALUES = {"minReadySeconds": 1, "hooks": {"waitSeconds": 180}, "serviceMonitor": {"enabled": True},
          "console": {"hosts": ["console.example"]}, "networkPolicy": {"clients": [{"podSelector": {"matchLabels": {"app": "shop"}}}]},
          "config": {"slowlog-log-slower-than": 2000000, "wal-segment-size": "8mb", "groups": 6}}

# The Prometheus Operator's resource type, without its schema.
MONITOR_TYPE = {"metadata": {"name": "servicemonitors.monitoring.coreos.com"}, "spec": {
    "group": "monitoring.coreos.com", "scope": "Namespaced", "names": {"kind": "ServiceMonitor", "plural": "servicemonitors"},
    "versions": [{"name": "v1", "served": True, "storage": True,
                  "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}}]}}


class Release(ThreadGroup):
    """An installation of the chart. In a `with` block, it records the lowest number of ready pods."""

    def __init__(self, env, tls=False):
        self.kube, self.tls = Kubernetes(env, NAMESPACE), None
        api("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", "POST", MONITOR_TYPE)
        self.kubectl("wait", "--for=condition=Established", "crd", "--all", "--timeout=120s")
        values = {**VALUES, "config": {**VALUES["config"], "io": env.io}}
        if tls:
            self.create_certificate()
            values["tls"] = {"existingSecret": "certificate"}
        with open(os.path.join(env.dir, "values.json"), "w", encoding="utf-8") as f:
            json.dump(values, f)
        self.fewest_ready, self.password = None, None
        self.stopping, self.threads = threading.Event(), [threading.Thread(target=self.watch, daemon=True)]

    def watch(self):
        while not self.stopping.wait(0.1):
            self.fewest_ready = min(len(self.ready()), self.fewest_ready if self.fewest_ready is not None else 99)

    def create_certificate(self):
        key = ("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "365")
        self.kube.tool(*key, "-subj", "/CN=ca", "-keyout", "ca.key", "-out", "ca.crt")
        self.kube.tool(*key, "-subj", "/CN=synod", "-keyout", "tls.key", "-out", "tls.crt", "-CA", "ca.crt", "-CAkey", "ca.key",
                       "-addext", "basicConstraints=CA:FALSE", "-addext", "extendedKeyUsage=serverAuth,clientAuth",
                       "-addext", f"subjectAltName=DNS:*.{DOMAIN},DNS:{NAME}.{NAMESPACE}.svc.cluster.local")
        self.kubectl("create", "secret", "generic", "certificate", "--from-file=tls.crt", "--from-file=tls.key", "--from-file=ca.crt")
        self.tls = ssl.create_default_context(cafile=os.path.join(self.kube.dir, "ca.crt"))
        self.tls.check_hostname = False

    def kubectl(self, *args, check=True):
        return self.kube.tool("kubectl", *args, check=check)

    def install(self, *args):
        self.kube.tool("helm", "install", NAME, CHART, "--values=values.json", *args)
        self.password = self.pod(0).data("secrets", NAME + "-auth")["password"]

    def upgrade(self, setting, check=True):
        return self.kube.tool("helm", "upgrade", NAME, CHART, "--reuse-values", "--set", setting, check=check)

    def pod(self, ordinal):
        return self.kube.pods[f"{NAME}-{ordinal}"]

    def ready(self):
        return self.kube.endpoints.get(NAME, [])

    def conn(self, timeout=15):
        """Connects to the client Service."""
        ready = self.ready()
        if not ready:
            raise ConnectionRefusedError("the Service has no endpoints")
        try:
            conn = Conn((random.choice(ready), 6379), 2, self.tls)
        except TimeoutError:  # the endpoints can list a pod that is gone
            raise ConnectionRefusedError("the pod does not reply") from None
        conn.sock.settimeout(timeout)
        reply = conn.do("AUTH", self.password)
        if reply != b"OK":
            conn.close()
            raise ConnectionRefusedError(reply)
        return conn

    def get(self, ordinal, path, headers=None):
        return http(f"{'https' if self.tls else 'http'}://{self.pod(ordinal).ip}:7379{path}", headers=headers, timeout=5)

    def members(self):
        with self.conn() as c:
            return [n for n in json.loads(c.do("SYNOD", "STATUS"))["nodes"] if n["status"] != "removed"]

    def settle(self, size):
        """Waits until the cluster consists of exactly `size` ready pods that all hold replicas."""
        def settled():
            members = self.members()
            expect(len(members) == size == len(self.ready()), len(self.ready()), "ready:", members)
            expect(all(n["status"] == "up" and n["leads"] + n["follows"] for n in members), members)
            status, reason = self.get(0, "/safe-to-stop")
            expect(status == 200, reason)
            return True

        self.kubectl("rollout", "status", f"statefulset/{NAME}", "--timeout=240s")
        until(180, f"the cluster has {size} nodes", settled, 0.5)

    def lose_volumes(self, *ordinals):
        old = [self.pod(i) for i in ordinals]
        self.kubectl("delete", "pvc", "--wait=false", *(f"data-{p.name}" for p in old))
        self.kubectl("delete", "pod", "--wait=false", *(p.name for p in old))
        until(120, "new pods run", lambda: all(self.kube.pods[p.name] is not p and self.kube.pods[p.name].process for p in old))

    @contextlib.contextmanager
    def step(self, what, load=None):
        began = time.monotonic()
        if load:
            load.stall = 0
        try:
            yield
            if load:
                load.wait_progress(seconds=60)
                load.check(self)
        except BaseException:
            for pod in self.kube.history[-8:]:
                print(f"# {pod.name} at {pod.ip}:", *pod.log_text().splitlines()[-6:], sep="\n#     ")
            raise
        figures = f"; {load.count()} writes so far, longest pause {load.stall:.1f} s, errors {load.replies}" if load else ""
        print(f"# {what}: {time.monotonic() - began:.0f} s{figures}", flush=True)


def check_service_monitor(r):
    """Follows the ServiceMonitor to a pod's metrics, as Prometheus would."""
    monitor = api(f"/apis/monitoring.coreos.com/v1/namespaces/{NAMESPACE}/servicemonitors/{NAME}")["spec"]
    selector = ",".join(f"{k}={v}" for k, v in monitor["selector"]["matchLabels"].items())
    (service,), (endpoint,) = api(f"{r.kube.core}/services?labelSelector={selector}")["items"], monitor["endpoints"]
    port = next(p["port"] for p in service["spec"]["ports"] if p["name"] == endpoint["port"])
    login = ":".join(r.pod(0).data("secrets", s["name"])[s["key"]] for s in map(endpoint["basicAuth"].get, ("username", "password")))
    url = f"{endpoint.get('scheme', 'http')}://{r.kube.endpoints[service['metadata']['name']][0]}:{port}{endpoint['path']}"
    status, body = http(url, headers={"Authorization": "Basic " + base64.b64encode(login.encode()).decode()})
    expect(status == 200 and b"synod_" in body, url, status, body[:200])


def check_users(r):
    secret = r.pod(0).data("secrets", NAME + "-auth")
    with r.conn() as c:
        for command in (["CONFIG", "SET", "timeout", 0], ["FLUSHALL"], ["DELMATCH", "*"], ["SYNOD", "BACKUP", "CREATE"], ["ACL", "SETUSER", "default", "+@all"]):
            expect(c.do(*command).startswith("NOPERM"), "an application may run", command)
        expect(c.do("AUTH", "admin", r.password).startswith("WRONGPASS"))
        expect(c.do("AUTH", "metrics", secret["metrics-password"]) == b"OK" and c.do("GET", "key").startswith("NOPERM"))
        expect(c.do("AUTH", "admin", secret["admin-password"]) == b"OK" and c.do("ACL", "LOAD") == b"OK")
    with Conn((r.pod(0).ip, 6379), 15, r.tls) as c:
        expect(c.do("GET", "key").startswith("NOAUTH"))


def check_network_policy(r):
    """Evaluates the policy's selectors, because the simulated network does not enforce it."""
    policy = api(f"/apis/networking.k8s.io/v1/namespaces/{NAMESPACE}/networkpolicies/{NAME}")["spec"]
    server = r.pod(0).meta["labels"]

    def open_ports(labels):
        return {port["port"] for rule in policy["ingress"] for port in rule["ports"]
                if "from" not in rule or any(f["podSelector"]["matchLabels"].items() <= labels.items() for f in rule["from"])}

    expect(policy["podSelector"]["matchLabels"].items() <= server.items(), policy)
    for labels, ports in ((server, {6379, 7379, 16379}), (server | {"app.kubernetes.io/component": "hook"}, {6379, 7379}),
                          ({"app": "shop"}, {6379, 7379}), ({"app": "other"}, {7379})):
        expect(open_ports(labels) == ports, labels, "can reach", open_ports(labels))


def check_installation(r):
    check_service_monitor(r)
    check_users(r)
    check_network_policy(r)
    expect(len({n["zone"] for n in r.members()}) == 3, "the nodes do not know their zones:", r.members())
    for host, status in ((f"{NAME}.{NAMESPACE}.svc", 200), ("console.example", 200), ("other.example", 403)):
        expect(r.get(0, "/", {"Host": host})[0] == status, "the console's reply for", host, "is not", status)
    for args in (["status", "--at", f"{NAME}-0.{DOMAIN}:6379"], ["health", "--safe-to-stop", "--wait", "30s"]):
        done = r.pod(0).exec(*args)
        expect(done.returncode == 0, args, done.stdout, done.stderr)


def life_cycle(env, tls):
    r = Release(env, tls)
    with r.step("install"):
        r.install()
        r.settle(3)
        check_installation(r)
    with r, Load([r], threads=4, pause=0.05, reconnect_every=20) as load:
        with r.step("rolling update", load):
            old = [r.pod(i) for i in range(3)]
            r.upgrade("config.slowlog-max-len=200")
            r.settle(3)
            expect(all(r.pod(i) is not old[i] and old[i].process.returncode == 0 for i in range(3)), "a pod did not stop cleanly")
        with r.step("lost volume of the first seed", load):
            ids = {n["id"] for n in r.members()}
            r.lose_volumes(0)
            r.settle(3)
            expect(len({n["id"] for n in r.members()} - ids) == 1, r.members())
        first = [r.pod(i) for i in range(3)]
        for what, size in (("scale up", 5), ("scale down", 3), ("scale up with the old volumes", 5)):
            with r.step(what, load):
                r.upgrade(f"replicas={size}")
                r.settle(size)
        expect(first == [r.pod(i) for i in range(3)], "scaling restarted a pod")
    with r.step("kubectl scale without the guard, and back"):
        r.upgrade("scaleGuard=false")
        until(60, "the guard is gone", lambda: not r.kubectl("scale", "statefulset", NAME, "--replicas=3", "--dry-run=server", check=False).returncode, 0.5)
        r.kubectl("scale", "statefulset", NAME, "--replicas=3")
        until(120, "two pods are gone", lambda: len(api(r.kube.core + "/pods")["items"]) == 3, 0.5)
        r.kubectl("scale", "statefulset", NAME, "--replicas=5")
        r.settle(5)
        load.check(r, at_least=100)
    expect("CLUSTERDOWN" not in load.replies, "a pod in the Service could not serve:", load.replies)
    expect(r.fewest_ready == 2, f"the lowest number of ready pods was {r.fewest_ready}")
    expect(not any(p.restarts for p in r.kube.history), "restarted:", [p.name for p in r.kube.history if p.restarts])


@scenario(limit=400, backends=("epoll",), real_timers=True)
def no_write_is_lost_in_the_life_cycle(env):
    life_cycle(env, tls=False)


@scenario(limit=400, backends=("epoll",), real_timers=True)
def no_write_is_lost_with_tls(env):
    life_cycle(env, tls=True)


@scenario(limit=400, backends=("epoll",), real_timers=True)
def only_an_upgrade_can_lower_the_number_of_pods(env):
    r = Release(env)
    r.install()
    r.settle(3)

    def scale(size):
        return "kubectl", "scale", "statefulset", NAME, f"--replicas={size}"

    def patch(size):
        return "kubectl", "patch", "statefulset", NAME, "-p", json.dumps({"spec": {"replicas": size}})

    def expect_rejected(*commands):
        for command in commands:
            done = r.kube.tool(*command, check=False)
            expect(done.returncode and "can lose its majority" in done.stderr, command, done.stderr)

    expect_rejected(scale(2), scale(0), patch(1))
    for size in (4, 3):  # revisions 2 and 3
        r.upgrade(f"replicas={size}")
        r.settle(size)
    r.kube.tool(*scale(4))
    expect_rejected(scale(3), patch(3))
    r.settle(4)
    r.upgrade("replicas=4")
    expect_rejected(*(("helm", "rollback", NAME, revision, "--force-conflicts") for revision in "31"))
    expect(r.kubectl("get", "statefulset", NAME, "-o=jsonpath={.spec.replicas}").stdout == "4")


@scenario(limit=400, backends=("epoll",), real_timers=True)
def the_chart_guards_against_accidents(env):
    r = Release(env)
    r.install()
    r.settle(3)
    with Load([r], threads=1, pause=0.02) as load:
        load.wait_progress()
    with r.step("uninstall and install over the volumes"):
        password = r.password
        r.kube.tool("helm", "uninstall", NAME)
        until(120, "the pods are gone", lambda: not api(r.kube.core + "/pods")["items"], 0.5)
        r.install()
        r.settle(3)
        expect(r.password == password, "the password changed")
        load.check(r)
    with r.step("eviction and upgrade while a node is down"):
        r.pod(1).process.send_signal(signal.SIGSTOP)
        until(60, "the budget is used up", lambda: r.kubectl("get", "pdb", NAME, "-o=jsonpath={.status.currentHealthy}").stdout == "2", 1)
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": r.pod(2).name}}
        with open(os.path.join(env.dir, "eviction.json"), "w", encoding="utf-8") as f:
            json.dump(eviction, f)
        done = r.kubectl("create", "--raw", r.pod(2).path + "/eviction", "-f", "eviction.json", check=False)
        expect("disruption budget" in done.stderr, "the eviction was not refused:", done.stderr)
        done = r.upgrade("config.slowlog-max-len=200,hooks.waitSeconds=2", check=False)
        expect(done.returncode and "unreachable" in r.kube.history[-1].log_text(), "the upgrade was not refused:", done.stderr)
        expect(len(r.ready()) == 2, r.ready())
        r.pod(1).process.kill()
        r.settle(3)
    with r.step("invalid values"):
        for setting, text in (("seeds=1", "cannot be changed"), ("replicas=2", "at least seeds"), ("replica=5", "replica"),
                              ("config.bootstrap=yes", "conflicts")):
            done = r.upgrade(setting, check=False)
            expect(done.returncode and text in done.stderr, setting, done.stderr)
    with r.step("all volumes lost"):
        r.lose_volumes(0, 1, 2)
        until(60, "the first seed refuses to bootstrap", lambda: "--bootstrap no forbids" in r.pod(0).log_text())
        expect(r.get(0, "/readyz")[0] == 503)
    with r.step("a new installation with empty volumes, with none, and on purpose"):
        def uninstall():
            r.kube.tool("helm", "uninstall", NAME)
            r.kubectl("delete", "job", "--all")  # hooks that have failed
            until(120, "the pods are gone", lambda: not api(r.kube.core + "/pods")["items"], 0.5)

        install = ("helm", "install", NAME, CHART, "--values=values.json", "--set=hooks.waitSeconds=2")
        uninstall()
        old = r.pod(0)
        expect(r.kube.tool(*install, check=False).returncode)
        until(60, "the first seed refuses to bootstrap", lambda: r.pod(0) is not old and "--bootstrap no forbids" in r.pod(0).log_text())
        uninstall()
        r.kubectl("delete", "pvc", "-l", f"app.kubernetes.io/instance={NAME}")
        expect("its volumes are missing" in r.kube.tool(*install, check=False).stderr)
        r.kubectl("delete", "pvc,secret", "-l", f"app.kubernetes.io/instance={NAME}")
        r.install()
        r.settle(3)


@scenario(limit=400, backends=("epoll",), real_timers=True)
def an_encrypted_cluster_is_restored_after_all_its_volumes_are_deleted(env):
    """Follows "Restore a backup" in docs/how-to/kubernetes.md."""
    r = Release(env)
    api(f"{r.kube.core}/persistentvolumeclaims", "POST", {"metadata": {"name": "backups"}, "spec": {
        "accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}}})
    r.kube.tool(env.synod, "key", "generate", "master.key")
    r.kubectl("create", "secret", "generic", "master-key", "--from-file=master.key")
    r.kubectl("create", "secret", "generic", "aws", "--from-literal=AWS_REGION=eu-west-1")
    values = "--set=backup.target=/backup/synod,backup.existingClaim=backups,backup.existingSecret=aws,encryption.existingSecret=master-key"

    def back_up():
        done = r.pod(0).exec("backup", "create")
        expect(done.returncode == 0, done.stderr)
        return json.loads(r.pod(0).exec("backup", "list", "--json", "--from", "/backup/synod").stdout)["clusters"]

    with r.step("install and back up"):
        r.install(values)
        r.settle(3)
        expect(r.pod(0).environment(r.pod(0).spec["containers"][0])["AWS_REGION"] == "eu-west-1")
        with Load([r], threads=1, pause=0.02) as load:
            load.wait_progress()
        (old,) = back_up()
    with r.step("delete the volumes and restore"):
        r.kube.tool("helm", "uninstall", NAME)
        r.kubectl("delete", "pvc", "-l", f"app.kubernetes.io/instance={NAME}")
        r.install(values, f"--set-string=restore.clusterId={old['id']},restore.to={time_text(old['ranges'][-1]['to_ms'])}",
                  "--set=hooks.waitSeconds=86400", "--timeout=24h")
        r.settle(3)
        load.check(r)
        expect(len(back_up()) == 2, "the new cluster has no backup of its own")
    with r.step("restart a pod, and lose a volume, while the restore is still configured"), Load([r], threads=1, pause=0.02, tag="new") as new:
        new.wait_progress()
        r.kubectl("delete", "pod", r.pod(2).name)
        r.settle(3)
        r.lose_volumes(0)
        r.settle(3)
    with r.step("end the restore"):
        r.upgrade("restore.to=,hooks.waitSeconds=240")
        r.settle(3)
        expect("initContainers" not in r.pod(0).spec)
        load.check(r)
        new.check(r)


if __name__ == "__main__":
    move_into_a_namespace()
    sys.exit(harness.main())
