"""A Kubernetes cluster for tests, without a container engine.

etcd, the API server, the scheduler and the controllers are the real programs. This module stands in
for the rest: the kubelets, a volume provisioner and the DNS server. Each pod gets a network
namespace with a new address. Each container runs as the pod's user in a read-only root that holds
only synod and its libraries. Resource limits and seccomp profiles are not applied, and a Service
has no virtual address: clients pick one of its ready endpoints.
"""
import base64
import contextlib
import itertools
import json
import os
import re
import shlex
import shutil
import socket
import ssl
import struct
import subprocess
import threading
import time
import traceback
import urllib.error
import urllib.request
from http.client import HTTPSConnection

from harness import Skip, die_with_parent, expect, run, until
from network import INSIDE

GATEWAY = "10.78.0.1"
SERVER = "127.0.0.1:443"
API_NAME = "kubernetes.default.svc.cluster.local"
ISSUER = f"https://{API_NAME}"
TOKEN = "test"
ZONE = "topology.kubernetes.io/zone"
MACHINES = 6  # in three zones
DNS_DELAY_S = 3  # for so long, a new name is unknown and a changed name has its old address
CONTROLLERS = ("statefulset,job,endpointslice,disruption,garbagecollector,serviceaccount,"
               "persistentvolume-binder,pvc-protection,root-ca-cert-publisher")
UNVERIFIED = ssl.create_default_context()
UNVERIFIED.check_hostname, UNVERIFIED.verify_mode = False, ssl.CERT_NONE


def http(url, method="GET", body=None, headers=None, timeout=30):
    """Returns the status and the body of the response."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=UNVERIFIED))
    try:
        with opener.open(urllib.request.Request(url, body, headers or {}, method=method), timeout=timeout) as response:
            return response.status, response.read()
    except urllib.error.HTTPError as error:
        return error.code, error.read()


def connect():
    return HTTPSConnection(SERVER, timeout=60, context=UNVERIFIED)


def api(path, method="GET", body=None, connection=None):
    """Calls the API server. Returns None if the object does not exist or has been replaced."""
    kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
    with contextlib.closing(connect()) if not connection else contextlib.nullcontext(connection) as c:
        c.request(method, path, body and json.dumps(body), {"Authorization": f"Bearer {TOKEN}", "Content-Type": kind})
        response = c.getresponse()
        status, text = response.status, response.read()
    if status in (404, 409):
        return None
    expect(status < 300, method, path, status, text[:400])
    return json.loads(text)


def write(path, text):
    with open(path, "w", encoding="utf-8") as f:
        f.write(text)


def expand(text, variables):
    return re.sub(r"\$\((\w+)\)", lambda m: variables.get(m[1], m[0]), text)


class Pod(threading.Thread):
    """Runs one pod as the kubelet does, until the pod is deleted."""

    def __init__(self, cluster, manifest, number):
        super().__init__(daemon=True)
        self.cluster, self.meta, self.spec, self.number = cluster, manifest["metadata"], manifest["spec"], number
        self.name, self.ip, self.netns = self.meta["name"], f"10.78.0.{number}", f"helm{number}"
        self.path = f"{cluster.core}/pods/{self.name}"
        self.log_path = os.path.join(cluster.dir, f"pod{number:03}-{self.name}.log")
        self.deleted = threading.Event()
        self.process, self.restarts = None, 0

    def run(self):
        try:
            self.connect()
            self.report("Pending")
            try:
                self.report(self.run_containers())
            finally:
                run(["ip", "link", "delete", self.netns])
                run(["ip", "netns", "delete", self.netns])
            self.deleted.wait()
            api(self.path, "DELETE", {"gracePeriodSeconds": 0, "preconditions": {"uid": self.meta["uid"]}})
        except Exception:
            self.cluster.faults.append(traceback.format_exc())

    def connect(self):
        ns = self.netns
        run(["ip", "-batch", "-"], check=True, input=f"netns add {ns}\nlink add {ns} type veth peer name eth0 netns {ns}\n"
                                                     f"link set {ns} master pods up\n")
        run(["ip", "-n", ns, "-batch", "-"], check=True,
            input=f"link set lo up\naddress add {self.ip}/24 dev eth0\nlink set eth0 up\nroute add default via {GATEWAY}\n")

    def report(self, phase, ready=False):
        condition = {"type": "Ready", "status": str(ready), "lastTransitionTime": time.strftime("%FT%TZ", time.gmtime())}
        api(self.path + "/status", "PATCH", {"status": {"phase": phase, "podIP": self.ip, "podIPs": [{"ip": self.ip}],
                                                        "conditions": [condition]}})

    def run_containers(self):
        """Returns the pod's final phase."""
        if self.spec["restartPolicy"] == "Never":
            steps = self.spec.get("initContainers", []) + self.spec["containers"]
            return "Succeeded" if all(self.run_container(c) == 0 for c in steps) else "Failed"
        for step in self.spec.get("initContainers", []):
            while self.run_container(step) != 0:
                if self.deleted.wait(1):
                    return "Failed"
                self.restarts += 1
        (container,) = self.spec["containers"]
        while True:
            status = self.run_container(container)
            if self.deleted.wait(1):
                return "Failed" if status else "Succeeded"
            self.restarts += 1

    def run_container(self, container):
        """Runs the container and its probes until it exits, and returns its exit status."""
        with open(self.log_path, "ab") as log:
            command, variables = self.command(container)
            self.process = subprocess.Popen(command, env=variables, stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                                            preexec_fn=die_with_parent)
        self.report("Running")
        probes = {kind: Probe(self, container, container[kind + "Probe"])
                  for kind in ("startup", "readiness", "liveness") if kind + "Probe" in container}
        ready = False
        while self.process.poll() is None and not self.deleted.wait(0.1):
            for kind in ["startup"] if "startup" in probes else list(probes):
                result = probes[kind].poll()
                if kind == "startup" and result:
                    del probes[kind]
                elif kind == "readiness" and result not in (None, ready):
                    ready = result
                    self.report("Running", ready)
                elif kind != "readiness" and result is False:
                    self.process.terminate()
        self.process.terminate()
        self.process.wait(self.spec["terminationGracePeriodSeconds"])
        self.report("Running")
        return self.process.returncode

    def data(self, kind, name):
        """Returns the content of a Secret or ConfigMap, or None."""
        found = api(f"{self.cluster.core}/{kind}/{name}")
        return found and {k: base64.b64decode(v).decode() if kind == "secrets" else v for k, v in found["data"].items()}

    def environment(self, container):
        variables = {}
        for source in container.get("envFrom", []):
            kind, reference = ("secrets", source["secretRef"]) if "secretRef" in source else ("configmaps", source["configMapRef"])
            data = self.data(kind, reference["name"])
            expect(data or reference.get("optional"), "missing:", source)
            variables.update(data or {})
        fields = {"metadata.name": self.name, **{f"metadata.labels['{k}']": v for k, v in self.meta["labels"].items()}}
        for entry in container.get("env", []):
            source = entry.get("valueFrom")
            if not source:
                value = expand(entry["value"], variables)
            elif "fieldRef" in source:
                value = fields.get(source["fieldRef"]["fieldPath"], "")
            else:
                value = self.data("secrets", source["secretKeyRef"]["name"])[source["secretKeyRef"]["key"]]
            variables[entry["name"]] = value
        return variables

    def volume(self, name):
        """Prepares a volume and returns its directory. Root owns it, as on a real machine."""
        volume = next(v for v in self.spec["volumes"] if v["name"] == name)
        group = self.spec["securityContext"]["fsGroup"]
        if "persistentVolumeClaim" in volume:
            claim = api(f"{self.cluster.core}/persistentvolumeclaims/{volume['persistentVolumeClaim']['claimName']}")
            path = os.path.join(self.cluster.dir, claim["spec"]["volumeName"])
            os.makedirs(os.path.join(path, "lost+found"), exist_ok=True)
            os.chown(path, 0, group)
            os.chmod(path, 0o2775)
            return path
        path = os.path.join(self.cluster.dir, f"pod{self.number}-{name}")
        os.makedirs(path, exist_ok=True)
        if "projected" in volume:
            for source in volume["projected"]["sources"]:
                self.project(source, path)
            return path
        secret = volume["secret"]
        data = self.data("secrets", secret["secretName"])
        for item in secret.get("items") or [{"key": key, "path": key} for key in data]:
            file = os.path.join(path, item["path"])
            write(file, data[item["key"]])
            os.chown(file, 0, group)
            os.chmod(file, secret["defaultMode"])
        return path

    def project(self, source, path):
        if wanted := source.get("serviceAccountToken"):
            token = self.cluster.token(self.spec["serviceAccountName"], wanted.get("audience"), wanted["expirationSeconds"])
            write(os.path.join(path, wanted["path"]), token)
        for item in source.get("configMap", {}).get("items", []):
            write(os.path.join(path, item["path"]), self.data("configmaps", source["configMap"]["name"])[item["key"]])

    def command(self, container, args=None):
        """Returns the command line and the environment that run the container, or `args` in it."""
        expect(container["securityContext"]["readOnlyRootFilesystem"] and not self.spec["enableServiceLinks"])
        root, user, variables = self.cluster.root, self.spec["securityContext"], self.environment(container)
        steps = [["mount", "--bind", "-o", "ro", root, root], ["mount", "-t", "proc", "proc", root + "/proc"],
                 ["mount", "--rbind", "/dev", root + "/dev"]]
        for mount in container.get("volumeMounts", []):
            os.makedirs(root + mount["mountPath"], exist_ok=True)
            steps.append(["mount", "--bind", "-o", "ro" if mount.get("readOnly") else "rw", self.volume(mount["name"]),
                          root + mount["mountPath"]])
        steps.append(["exec", "chroot", f"--userspec={user['runAsUser']}:{user['runAsGroup']}", f"--groups={user['fsGroup']}",
                      root, "/usr/bin/synod", *(args or [expand(arg, variables) for arg in container["args"]])])
        return (["ip", "netns", "exec", self.netns, "sh", "-ec", "\n".join(map(shlex.join, steps))],
                {**variables, "PATH": os.environ["PATH"], "SYNOD_FATAL_ASSERTIONS": "1"})

    def exec(self, *args):
        """Does what `kubectl exec POD -- synod ARGS` does."""
        command, variables = self.command(self.spec["containers"][0], args)
        return run(command, env=variables)

    def log_text(self):
        with open(self.log_path, encoding="utf-8", errors="replace") as log:
            return log.read()


class Probe:
    def __init__(self, pod, container, spec):
        get = spec["httpGet"]
        port = next(p["containerPort"] for p in container["ports"] if p["name"] == get["port"])
        self.url = f"{get['scheme'].lower()}://{pod.ip}:{port}{get['path']}"
        self.spec, self.due, self.failures = spec, 0, 0

    def poll(self):
        """Returns True after a success, False at the failure threshold, and None otherwise."""
        if time.monotonic() < self.due:
            return None
        self.due = time.monotonic() + self.spec["periodSeconds"]
        try:
            passed = http(self.url, timeout=self.spec["timeoutSeconds"])[0] < 400
        except OSError:
            passed = False
        self.failures = 0 if passed else self.failures + 1
        return passed if passed or self.failures >= self.spec["failureThreshold"] else None


class Kubernetes:
    """`pods` maps each name to its latest Pod, and `history` lists all that ever ran. `endpoints`
    maps the name of each Service to the addresses of its ready pods.
    """

    def __init__(self, env, namespace):
        if not os.environ.get(INSIDE) or run(["chroot", "--userspec=1000:1000", "/", "true"]).returncode:
            raise Skip("needs root, for namespaces and to change the user")
        self.dir, self.namespace, self.core = env.dir, namespace, f"/api/v1/namespaces/{namespace}"
        self.pods, self.history, self.endpoints, self.faults = {}, [], {}, []
        self.records = [(0, {})]  # (time, {name: address}), oldest first
        self.daemons, self.stopping, self.numbers = [], threading.Event(), itertools.count(2)
        self.threads = [threading.Thread(target=f, daemon=True) for f in (self.serve_dns, self.reconcile)]
        self.config = os.path.join(self.dir, "kubeconfig")
        env.cleanup(self.close)
        run(["ip", "-batch", "-"], check=True, input=f"link add pods type bridge\naddress add {GATEWAY}/24 dev pods\nlink set pods up\n")
        self.root = self.build_root(env.synod)
        self.start_control_plane()
        self.add_machines()
        api("/api/v1/namespaces", "POST", {"metadata": {"name": namespace, "labels": {"pod-security.kubernetes.io/enforce": "restricted"}}})
        until(120, "the controllers run", lambda: api(f"{self.core}/serviceaccounts/default"), 0.5)
        for thread in self.threads:
            thread.start()

    def build_root(self, synod):
        root = os.path.join(self.dir, "root")
        for directory in ("proc", "dev", "etc", "usr/bin"):
            os.makedirs(os.path.join(root, directory))
        shutil.copy(synod, root + "/usr/bin/synod")
        curl = re.search(r"libcurl\.so\.4 .* => (\S+)", run(["/sbin/ldconfig", "-p"], check=True).stdout)[1]
        for library in {curl, *re.findall(r"(/\S+) \(0x", run(["ldd", synod, curl], check=True).stdout)}:
            # The root has no cache of libraries, so they must be in a default directory.
            directory = root + (os.path.dirname(library) if "/ld-" in library else "/usr/lib")
            os.makedirs(directory, exist_ok=True)
            shutil.copy(library, directory)
        write(root + "/etc/resolv.conf", f"search {self.namespace}.svc.cluster.local svc.cluster.local cluster.local\n"
                                         f"nameserver {GATEWAY}\noptions ndots:5\n")
        return root

    def start_control_plane(self):
        def start(*command):
            with open(os.path.join(self.dir, command[0] + ".log"), "wb") as log:
                self.daemons.append(subprocess.Popen(command, cwd=self.dir, stdout=log, stderr=log, preexec_fn=die_with_parent))

        write(os.path.join(self.dir, "tokens"), f"{TOKEN},admin,admin,system:masters\n")
        write(self.config, json.dumps({
            "apiVersion": "v1", "kind": "Config", "current-context": "test", "users": [{"name": "test", "user": {"token": TOKEN}}],
            "clusters": [{"name": "test", "cluster": {"server": f"https://{SERVER}", "insecure-skip-tls-verify": True}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": self.namespace}}]}))
        os.chmod(self.config, 0o600)
        run(["openssl", "genrsa", "-out", "accounts.key", "2048"], cwd=self.dir, check=True)
        start("etcd", "--data-dir=etcd")
        start("kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", "--cert-dir=certs", "--token-auth-file=tokens",
              f"--advertise-address={GATEWAY}", "--service-cluster-ip-range=10.79.0.0/24", f"--service-account-issuer={ISSUER}",
              "--secure-port=443", "--authorization-mode=RBAC",
              "--service-account-key-file=accounts.key", "--service-account-signing-key-file=accounts.key",
              "--feature-gates=PodTopologyLabelsAdmission=true", "--disable-admission-plugins=TaintNodesByCondition")
        until(180, "the API server is ready", lambda: http(f"https://{SERVER}/readyz", headers={"Authorization": f"Bearer {TOKEN}"})[0] == 200, 0.5)
        common = (f"--kubeconfig={self.config}", "--leader-elect=false", "--secure-port=0")
        start("kube-controller-manager", *common, f"--controllers={CONTROLLERS}", "--pvclaimbinder-sync-period=1s",
              "--root-ca-file=certs/apiserver.crt")
        start("kube-scheduler", *common)

    def token(self, account, audience=None, seconds=600):
        """Returns a token of a service account. Without an audience, it is for the API server."""
        request = {"spec": {"audiences": [audience] if audience else [], "expirationSeconds": seconds}}
        return api(f"{self.core}/serviceaccounts/{account}/token", "POST", request)["status"]["token"]

    @staticmethod
    def add_machines():
        room = {"cpu": "8", "memory": "32Gi", "pods": "100"}
        for i in range(MACHINES):
            labels = {"kubernetes.io/hostname": f"machine-{i}", ZONE: f"zone-{i % 3}"}
            api("/api/v1/nodes", "POST", {"metadata": {"name": f"machine-{i}", "labels": labels},
                                          "status": {"capacity": room, "allocatable": room}})

    def reconcile(self):
        try:
            with contextlib.closing(connect()) as c:
                while not self.stopping.wait(0.5):
                    self.provision_volumes(api(f"{self.core}/persistentvolumeclaims", connection=c)["items"])
                    self.start_and_stop_pods(api(f"{self.core}/pods", connection=c)["items"])
                    self.read_endpoints(api(f"/apis/discovery.k8s.io/v1/namespaces/{self.namespace}/endpointslices", connection=c)["items"])
        except Exception:
            self.faults.append(traceback.format_exc())

    @staticmethod
    def provision_volumes(claims):
        for claim in claims:
            if not claim["spec"].get("volumeName"):
                api("/api/v1/persistentvolumes", "POST", {"metadata": {"name": "volume-" + claim["metadata"]["uid"]}, "spec": {
                    "capacity": claim["spec"]["resources"]["requests"], "accessModes": claim["spec"]["accessModes"],
                    "claimRef": {k: claim["metadata"][k] for k in ("namespace", "name", "uid")}, "hostPath": {"path": "/unused"}}})

    def start_and_stop_pods(self, manifests):
        for manifest in manifests:
            meta, pod = manifest["metadata"], self.pods.get(manifest["metadata"]["name"])
            if not manifest["spec"].get("nodeName"):
                continue
            if not pod or pod.meta["uid"] != meta["uid"]:
                pod = self.pods[meta["name"]] = Pod(self, manifest, next(self.numbers))
                self.history.append(pod)
                pod.start()
            if meta.get("deletionTimestamp"):
                pod.deleted.set()

    def read_endpoints(self, slices):
        endpoints, names = {}, {API_NAME: GATEWAY}
        for part in slices:
            service = part["metadata"]["labels"]["kubernetes.io/service-name"]
            for endpoint in part.get("endpoints") or []:
                if endpoint["conditions"]["ready"]:
                    endpoints.setdefault(service, []).append(endpoint["addresses"][0])
                    if "hostname" in endpoint:
                        names[f"{endpoint['hostname']}.{service}.{self.namespace}.svc.cluster.local"] = endpoint["addresses"][0]
        self.endpoints = endpoints
        if names != self.records[-1][1]:
            self.records.append((time.monotonic() + DNS_DELAY_S, names))

    def answer(self, query):
        """Returns the response to a DNS query (RFC 1035, section 4.1)."""
        labels, at = [], 12
        while query[at]:
            labels.append(query[at + 1:at + 1 + query[at]].decode())
            at += 1 + query[at]
        names = next(names for since, names in reversed(self.records) if since <= time.monotonic())
        address, record = names.get(".".join(labels)), b""
        if address and query[at + 1:at + 3] == b"\0\1":
            record = struct.pack(">HHHIH", 0xc00c, 1, 1, 5, 4) + socket.inet_aton(address)
        return query[:2] + struct.pack(">5H", 0x8580 if address else 0x8583, 1, bool(record), 0, 0) + query[12:at + 5] + record

    def serve_dns(self):
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as server:
            server.bind((GATEWAY, 53))
            server.settimeout(0.3)
            while not self.stopping.is_set():
                try:
                    query, client = server.recvfrom(512)
                    server.sendto(self.answer(query), client)
                except OSError:  # a timeout, or the pod is gone
                    pass

    def tool(self, *command, check=True):
        """Runs helm or kubectl against this cluster."""
        variables = {"PATH": os.environ["PATH"], "HOME": self.dir, "KUBECONFIG": self.config}
        done = run(command, timeout=600, env=variables, cwd=self.dir, check=check)
        expect(not self.faults, *self.faults)
        return done

    def close(self):
        self.stopping.set()
        for thread in self.threads:
            if thread.is_alive():
                thread.join()
        for pod in self.history:
            pod.deleted.set()
        for pod in self.history:
            pod.join()
        for process in self.daemons:
            process.kill()
            process.wait()
        run(["ip", "link", "delete", "pods"])
