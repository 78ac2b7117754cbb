"""A small OpenID Connect issuer on loopback. The program openssl signs its tokens with RS256."""
import base64
import http.server
import json
import ssl
import subprocess
import threading
import time

from harness import run
from programs import tool


def encode(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


class Issuer(http.server.ThreadingHTTPServer):
    """`keys` maps the id of each published key to its file. With `bearer`, requests need it."""

    def __init__(self, env, certificate=None, bearer=None):
        super().__init__(("127.0.0.1", 0), Handler)
        if certificate:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(*certificate)
            self.socket = context.wrap_socket(self.socket, server_side=True)
        self.url = f"http{'s' if certificate else ''}://127.0.0.1:{self.server_port}"
        self.dir, self.bearer, self.keys, self.is_down = env.dir, bearer, {}, False
        self.add_key("first")
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()
        env.cleanup(self.server_close), env.cleanup(self.shutdown)

    def handle_error(self, *_):
        pass  # a node that distrusts the certificate

    def add_key(self, name):
        path = f"{self.dir}/issuer-{self.server_port}-{name}.key"
        run([tool("openssl"), "genrsa", "-out", path, "2048"], check=True)
        self.keys[name] = path

    def key_set(self):
        def modulus(path):
            return bytes.fromhex(run(["openssl", "rsa", "-in", path, "-noout", "-modulus"], check=True).stdout.split("=")[1])
        return {"keys": [{"kty": "RSA", "kid": name, "e": "AQAB", "n": encode(modulus(path))} for name, path in self.keys.items()]}

    def token(self, seconds=3600, key="first", **claims):
        claims = {"iss": self.url, "aud": "synod", "sub": "ann", "exp": time.time() + seconds, **claims}
        text = ".".join(encode(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": key}, claims))
        signature = subprocess.run(["openssl", "dgst", "-sha256", "-sign", self.keys[key]], input=text.encode(),
                                   capture_output=True, check=True).stdout
        return f"{text}.{encode(signature)}"


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        issuer = self.server
        if issuer.is_down:
            return self.send_error(503)
        if issuer.bearer and self.headers["Authorization"] != f"Bearer {issuer.bearer}":
            return self.send_error(401)
        document = issuer.key_set() if self.path == "/keys" else {"issuer": issuer.url, "jwks_uri": issuer.url + "/keys"}
        body = json.dumps(document).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        return self.wfile.write(body)

    def log_message(self, *_):
        pass
