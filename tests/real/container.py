#!/usr/bin/env python3
"""Builds the image with buildah, and runs the services of the Compose file from it.

Usage, as root: container.py ROOT
ROOT, the output of tools/debian-root, replaces the base image, and this machine's micromamba its
image. The build compiles synod.

No container engine is involved. `docker-compose config` resolves the file, and this script runs
each service's command, environment, volumes and health check in namespaces, with a read-only root,
the image's user and no capabilities. Published ports and restart policies are not exercised.
"""
import ctypes
import json
import os
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

TOP = Path(__file__).resolve().parents[2]
WORK = Path("/run/test")
PASSWORD = "a-password-for-the-test"
CLONE_NEWNET = 0x40000000
BUILDAH = ["buildah", "--root", WORK / "storage", "--storage-driver", "vfs"]


def run(*command, **options):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True,
                          **options).stdout.strip()


def wait_until(what, condition):
    deadline = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.2)


def build_image(base):
    """Returns the image's root directory and its configuration."""
    container = run(*BUILDAH, "from", "scratch")
    run(*BUILDAH, "add", "--quiet", container, base, "/")
    run(*BUILDAH, "commit", "--quiet", "--rm", container, "base")
    container = run(*BUILDAH, "from", "scratch")
    run(*BUILDAH, "add", "--quiet", container, shutil.which("micromamba"), "/bin/")
    run(*BUILDAH, "add", "--quiet", container, "/etc/ssl/certs/ca-certificates.crt", "/etc/ssl/certs/")
    run(*BUILDAH, "commit", "--quiet", "--rm", container, "micromamba")
    run(*BUILDAH, "build", "--quiet", "--isolation", "chroot", "--format", "docker", "--build-arg", "MICROMAMBA=localhost/micromamba",
        "--build-arg", "BASE=localhost/base", "-t", "synod", "-f", TOP / "deploy/Containerfile", TOP)
    container = run(*BUILDAH, "from", "localhost/synod")
    assert run(*BUILDAH, "run", "--isolation", "chroot", container, "id", "-u") == "1000"
    listing = subprocess.run([*BUILDAH, "run", "--isolation", "chroot", "--env", "AWS_ACCESS_KEY_ID=a",
                              "--env", "AWS_SECRET_ACCESS_KEY=b", container, "synod", "backup", "list",
                              "--from", "s3://bucket", "--s3-endpoint", "https://127.0.0.1:1"],
                             capture_output=True, text=True, check=False)
    assert "check the S3 endpoint" in listing.stderr, f"libcurl does not work: {listing.stderr}"
    config = json.loads(run(*BUILDAH, "inspect", "--type", "image", "synod"))["Docker"]["config"]
    return Path(run(*BUILDAH, "mount", container)), config


class Container:
    """One Compose service, with its own network namespace and its own view of the image."""

    def __init__(self, name, service, image, address):
        self.name, self.service, self.address = name, service, address
        image_root, self.config = image
        self.root = WORK / "roots" / name
        self.process = None
        assert service["read_only"] and service["cap_drop"] == ["ALL"]
        run("ip", "netns", "add", name)
        run("ip", "link", "add", name, "up", "master", "lan", "type", "veth",
            "peer", "eth0", "netns", name)
        run("ip", "-n", name, "-batch", "-",
            input=f"address add {address}/24 dev eth0\nlink set eth0 up\nlink set lo up\n")
        self.root.mkdir(parents=True)
        run("mount", "--bind", "-o", "ro", image_root, self.root)
        run("mount", "--rbind", "/dev", self.root / "dev")
        run("mount", "-t", "proc", "none", self.root / "proc")
        run("mount", "--bind", WORK / "hosts", self.root / "etc/hosts")
        for volume in service["volumes"]:
            source, target = WORK / "volumes" / volume["source"], volume["target"][1:]
            (image_root / target).mkdir(exist_ok=True)
            if not source.exists():  # A new volume is a copy of the image's directory.
                run("cp", "-a", image_root / target, source)
            run("mount", "--bind", "-o", "ro" if volume.get("read_only") else "rw",
                source, self.root / target)

    def command(self, arguments, *namespaces):
        user, group = self.config["User"].split(":")
        environment = [f"{k}={v}" for k, v in self.service.get("environment", {}).items()]
        return ["nsenter", f"--net=/run/netns/{self.name}", "unshare", *namespaces,
                f"--root={self.root}", f"--wd={self.config['WorkingDir']}",
                "setpriv", f"--reuid={user}", f"--regid={group}", "--clear-groups",
                "--bounding-set=-all", "--no-new-privs",
                "env", "-i", *self.config["Env"], *environment, *arguments]

    def start(self):
        """Starts the service as process 1 of a new PID namespace."""
        arguments = ((self.service.get("entrypoint") or self.config["Entrypoint"]) +
                     (self.service.get("command") or self.config["Cmd"]))
        with open(WORK / f"{self.name}.log", "a") as log:
            self.process = subprocess.Popen(
                self.command(arguments, "--pid", "--fork", "--mount-proc"), stdout=log, stderr=log)

    def stop(self, how):
        os.kill(int(run("pgrep", "-P", str(self.process.pid))), how)
        return self.process.wait(60)

    def healthy(self):
        assert self.process.poll() is None, f"{self.name} has exited"
        check = self.command(self.config["Healthcheck"]["Test"][1:])
        return subprocess.run(check, capture_output=True).returncode == 0

    def sees_three_nodes(self):
        status = subprocess.run(self.command(["synod", "status"]), capture_output=True)
        return b"3 of 3 nodes up" in status.stdout

    def synod(self, *arguments, **options):
        return run(*self.command(["synod", *arguments]), **options)

    def redis(self, *arguments, password=PASSWORD, **options):
        return run("redis-cli", "-h", self.address, *arguments,
                   env=os.environ | ({"REDISCLI_AUTH": password} if password else {}), **options)


def create_containers(image):
    compose = ["docker-compose", "-f", TOP / "deploy/compose.yaml", "config", "--format", "json"]
    passwords = {"SYNOD_PASSWORD": PASSWORD, "SYNOD_ADMIN_PASSWORD": "for-admin", "SYNOD_METRICS_PASSWORD": "for-metrics"}
    for name in passwords:
        unset = subprocess.run(compose, env=os.environ | passwords | {name: ""}, capture_output=True)
        assert unset.returncode and f"set {name}".encode() in unset.stderr
    services = json.loads(run(*compose, env=os.environ | passwords))["services"]
    print("ok the Compose file is valid, and requires three passwords")
    run("ip", "-batch", "-",
        input="link add name lan up type bridge\naddress add 10.0.0.254/24 dev lan\n")
    addresses = {name: f"10.0.0.{i}" for i, name in enumerate(services, 1)}
    (WORK / "hosts").write_text("127.0.0.1 localhost\n" +
                                "".join(f"{a} {name}\n" for name, a in addresses.items()))
    (WORK / "volumes").mkdir()
    # The secret's volume is created by the service that the others depend on.
    return [Container(name, services[name], image, addresses[name])
            for name in sorted(services, key=lambda name: "depends_on" in services[name])]


def up(secret, nodes):
    secret.start()
    assert secret.process.wait() == 0
    for node in nodes:
        node.start()
    for node in nodes:
        wait_until(f"{node.name} is healthy", node.healthy)


def test_cluster(secret, nodes):
    first, second, third = nodes
    up(secret, nodes)
    wait_until("all are up", first.sees_three_nodes)
    assert "NOAUTH" in first.redis("GET", "key", password=None)
    assert "NOPERM" in first.redis("CONFIG", "SET", "timeout", "1") and "NOPERM" in first.redis("FLUSHALL")
    assert "NOPERM" in first.redis("DELMATCH", "*")
    assert "NOPERM" in first.redis("--user", "metrics", "GET", "key", password="for-metrics")
    print("ok three nodes become healthy, and give each password only its own rights")

    first.redis(input="".join(f"HSET pkg:{i} Depends libc6\n" for i in range(300)))
    job = (TOP / "examples/jobs/top_dependencies.lua").read_text()
    (second.root / "data/job.lua").write_text(job)
    assert "300" in second.synod("job", "run", "job.lua")
    print("ok a Lua job runs with a read-only root and no capabilities")

    assert [node.stop(signal.SIGTERM) for node in nodes] == [0, 0, 0]
    up(secret, nodes)
    assert third.redis("DBSIZE") == "300"
    print("ok the nodes stop on SIGTERM, and keep their data")

    first.stop(signal.SIGKILL)
    run("find", first.root / "data", "-mindepth", "1", "-delete")
    up(secret, [first])
    assert first.redis("DBSIZE") == "300"
    first.synod("health", "--safe-to-stop", "--wait", "120s")
    wait_until("its former self is removed", first.sees_three_nodes)
    second.stop(signal.SIGKILL)
    wait_until("a write succeeds", lambda: first.redis("SET", "key", "value") == "OK")
    print("ok a node that lost its volume replaces its former self, and counts toward a majority")


def main():
    if os.getpid() != 1:  # All processes and mounts end with the namespaces.
        os.execvp("unshare", ["unshare", "--mount", "--pid", "--fork", "--kill-child",
                              "--mount-proc", sys.executable, *sys.argv])
    if not shutil.which("docker-compose"):
        sys.exit("container.py needs docker-compose 2 or later on the PATH; conda-forge has it")
    run("mount", "-t", "tmpfs", "none", "/run")
    WORK.mkdir()
    image = build_image(Path(sys.argv[1]).resolve())
    print("ok buildah builds the image, and runs it as user 1000")
    # Only the build needs the outside network, to install packages.
    assert ctypes.CDLL(None).unshare(CLONE_NEWNET) == 0
    try:
        secret, *nodes = create_containers(image)
        test_cluster(secret, nodes)
    except BaseException:
        subprocess.run(["tail", "-n", "15", *WORK.glob("*.log")])
        raise


main()
