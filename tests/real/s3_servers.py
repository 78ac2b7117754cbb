"""Real S3 servers for tests. `make backup-test` installs them and puts them on the PATH."""
import datetime
import hashlib
import hmac
import http.client
import json
import os
import shutil
import subprocess

from harness import Skip, die_with_parent, expect, free_ports, until


class S3Server:
    """A running server on loopback with the empty bucket "backups". It stops with the scenario.

    `variables` has the AWS variables for its clients, and `target` is a backup target.
    """
    program = None
    access_key, secret_key = "synod-test", "a/secret+for:tests"

    def __init__(self, env):
        if not shutil.which(self.program):
            raise Skip(f"{self.program} is not on the PATH; run `make backup-test`")
        self.dir = os.path.join(env.dir, self.program)
        os.makedirs(os.path.join(self.dir, "data"))
        self.port = free_ports(4)
        self.endpoint = f"http://127.0.0.1:{self.port}"
        self.target = "s3://backups/synod"
        self.variables = {"AWS_ACCESS_KEY_ID": self.access_key, "AWS_SECRET_ACCESS_KEY": self.secret_key,
                          "AWS_ENDPOINT_URL_S3": self.endpoint, "AWS_REGION": "us-east-1", "AWS_SESSION_TOKEN": "",
                          "no_proxy": "127.0.0.1"}
        self.process = None
        env.cleanup(self.kill)
        self.start()

    def command(self):
        raise NotImplementedError

    def start(self):
        """Starts the server, and waits until it stores objects."""
        with open(os.path.join(self.dir, "log"), "ab") as log:
            self.process = subprocess.Popen(self.command(), stdout=log, stderr=log, stdin=subprocess.DEVNULL, cwd=self.dir,
                                            preexec_fn=die_with_parent)

        def ready():
            expect(self.process.poll() is None, f"{self.program} has exited")
            return self.request("PUT", "/backups") in (200, 409) and self.request("PUT", "/backups/ready", b"x" * 10000) == 200
        until(120, f"{self.program} is ready", ready, pause=0.2)

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()

    def restart(self):
        self.kill()
        self.start()

    def request(self, method, path, body=b""):
        """Sends a request with AWS Signature Version 4, and returns the HTTP status."""
        now = datetime.datetime.now(datetime.timezone.utc).strftime("%Y%m%dT%H%M%SZ")
        scope = f"{now[:8]}/us-east-1/s3/aws4_request"
        headers = {"host": f"127.0.0.1:{self.port}", "x-amz-content-sha256": hashlib.sha256(body).hexdigest(), "x-amz-date": now}
        names = ";".join(headers)
        canonical = "\n".join([method, path, "", *(f"{k}:{v}" for k, v in headers.items()), "", names, headers["x-amz-content-sha256"]])
        key = ("AWS4" + self.secret_key).encode()
        for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(canonical.encode()).hexdigest()}"]:
            key = hmac.digest(key, part.encode(), "sha256")
        headers["authorization"] = f"AWS4-HMAC-SHA256 Credential={self.access_key}/{scope}, SignedHeaders={names}, Signature={key.hex()}"
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=30)
        try:
            connection.request(method, path, body, headers)
            return connection.getresponse().status
        finally:
            connection.close()


class Minio(S3Server):
    program = "minio"

    def command(self):
        return ["env", f"MINIO_ROOT_USER={self.access_key}", f"MINIO_ROOT_PASSWORD={self.secret_key}", "MINIO_BROWSER=off",
                "MINIO_UPDATE=off", "minio", "server", "--quiet", "--certs-dir", "certs", "--address", f"127.0.0.1:{self.port}", "data"]


class SeaweedFs(S3Server):
    """Its four services also listen on their port + 10000."""
    program = "weed"

    def command(self):
        with open(os.path.join(self.dir, "users.json"), "w", encoding="ascii") as out:
            json.dump({"identities": [{"name": "test", "actions": ["Admin", "Read", "Write", "List"],
                                       "credentials": [{"accessKey": self.access_key, "secretKey": self.secret_key}]}]}, out)
        ports = [f"-{name}.port={self.port + i}" for i, name in enumerate(["s3", "master", "volume", "filer"])]
        return ["weed", "server", "-s3", "-s3.config=users.json", "-dir=data", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", *ports,
                "-s3.port.iceberg=0", "-master.volumeSizeLimitMB=64", "-volume.max=64", "-master.telemetry=false"]
