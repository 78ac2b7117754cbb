"""Real S3 servers for tests. `make test JOB=backup` installs them and puts them on the PATH."""
import base64
import datetime
import hashlib
import hmac
import http.client
import http.server
import json
import os
import re
import shutil
import subprocess
import threading
import time

from harness import Process, Skip, expect, free_ports, until


class S3Server(Process):
    """A running server on loopback with the empty bucket "backups". It stops with the scenario.

    `variables` has the AWS variables for its clients, and `target` is a backup target.
    """
    program = None
    access_key, secret_key = "synod-test", "a/secret+for:tests"

    def __init__(self, env):
        if not shutil.which(self.program):
            raise Skip(f"{self.program} is not on the PATH; run `make test JOB=backup`")
        self.dir = os.path.join(env.dir, self.program)
        os.makedirs(os.path.join(self.dir, "data"))
        super().__init__(os.path.join(self.dir, "log"), free_ports(4))
        self.endpoint = f"http://127.0.0.1:{self.port}"
        self.target = "s3://backups/synod"
        self.variables = {"AWS_ACCESS_KEY_ID": self.access_key, "AWS_SECRET_ACCESS_KEY": self.secret_key,
                          "AWS_ENDPOINT_URL_S3": self.endpoint, "AWS_REGION": "us-east-1", "AWS_SESSION_TOKEN": "",
                          "no_proxy": "127.0.0.1"}
        env.cleanup(self.kill)
        self.start()

    def command(self):
        raise NotImplementedError

    def start(self):
        """Starts the server, and waits until it stores objects."""
        self.launch(self.command(), cwd=self.dir)

        def ready():
            expect(self.process.poll() is None, f"{self.program} has exited")
            return self.request("PUT", "/backups") in (200, 409) and self.request("PUT", "/backups/ready", b"x" * 10000) == 200
        until(120, f"{self.program} is ready", ready, pause=0.2)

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


class IdentityProvider:
    """An OpenID Connect issuer, like that of a Kubernetes cluster. It serves its public key on loopback."""
    audience = "synod-test"

    def __init__(self, env):
        self.key = os.path.join(env.dir, "issuer.pem")
        self.openssl("genrsa", "-out", self.key, "2048")
        modulus = bytes.fromhex(self.openssl("rsa", "-in", self.key, "-noout", "-modulus").decode().split("=")[1])
        documents = {}

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                self.send_response(200)
                self.end_headers()
                self.wfile.write(json.dumps(documents.get(self.path)).encode())

            def log_message(self, *_):
                pass

        server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{server.server_port}"
        documents["/.well-known/openid-configuration"] = {"issuer": self.url, "jwks_uri": f"{self.url}/keys"}
        documents["/keys"] = {"keys": [{"kty": "RSA", "alg": "RS256", "kid": "1", "e": "AQAB", "n": self.encode(modulus)}]}
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        env.cleanup(lambda: (server.shutdown(), server.server_close()))

    @staticmethod
    def openssl(*args, data=None):
        return subprocess.run(["openssl", *args], input=data, capture_output=True, check=True).stdout

    @staticmethod
    def encode(data):
        return base64.urlsafe_b64encode(data).rstrip(b"=").decode()

    def write_token(self, path, seconds):
        """Replaces the file by a token that expires after `seconds`. Returns the token."""
        claims = {"iss": self.url, "aud": self.audience, "sub": "system:serviceaccount:default:synod", "exp": int(time.time()) + seconds}
        text = ".".join(self.encode(json.dumps(part).encode()) for part in ({"alg": "RS256", "typ": "JWT", "kid": "1"}, claims))
        token = text + "." + self.encode(self.openssl("dgst", "-sha256", "-sign", self.key, data=text.encode()))
        with open(path + ".new", "w", encoding="ascii") as out:
            out.write(token)
        os.rename(path + ".new", path)
        return token


class MinioWithWebIdentity(Minio):
    """Its `variables` have no keys. The credentials that it issues expire with the token in `token_file`."""

    def __init__(self, env):
        self.provider = IdentityProvider(env)
        self.token_file = os.path.join(env.dir, "token")
        super().__init__(env)

        def role():
            with open(os.path.join(self.dir, "log"), encoding="utf-8") as log:
                return re.search(r"arn:minio:iam:\S+", log.read())
        self.variables.update(AWS_ACCESS_KEY_ID="", AWS_SECRET_ACCESS_KEY="", AWS_ENDPOINT_URL_STS=self.endpoint,
                              AWS_ROLE_ARN=until(60, "MinIO prints its role", role)[0], AWS_WEB_IDENTITY_TOKEN_FILE=self.token_file)

    def command(self):
        settings = {"CONFIG_URL": f"{self.provider.url}/.well-known/openid-configuration", "CLIENT_ID": self.provider.audience,
                    "ROLE_POLICY": "readwrite"}
        return ["env", *(f"MINIO_IDENTITY_OPENID_{name}={value}" for name, value in settings.items()),
                *(word for word in super().command() if word != "--quiet")]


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
