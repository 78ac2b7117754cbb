"""A certificate authority for the tests that use TLS."""
import pathlib
import ssl

from harness import Conn, run
from programs import tool

KEY = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc"
SHIFT = 1000  # offset from the plaintext port to the TLS port


class Authority:
    def __init__(self, env, name="ours"):
        tool("openssl")
        self.dir = pathlib.Path(env.dir, name)
        self.dir.mkdir()
        (self.dir / "index").touch()
        (self.dir / "conf").write_text("[ca]\ndefault_ca=c\n[c]\ndatabase=index\nnew_certs_dir=.\nrand_serial=yes\nserial=serial\ncertificate=ca.crt\n"
                                       "private_key=ca.key\ndefault_md=sha256\npolicy=p\ncopy_extensions=copy\nunique_subject=no\n[p]\ncommonName=supplied\n")
        self.openssl(f"req -x509 {KEY} -subj /CN={name} -keyout ca.key -out ca.crt -days 1000 -addext keyUsage=keyCertSign,cRLSign")

    def openssl(self, args):
        run(["openssl", *args.split()], cwd=self.dir, check=True)

    def issue(self, name, use="clientAuth", when="-days 20", address="127.0.0.1"):
        use = f"-addext extendedKeyUsage={use}" if use else ""
        self.openssl(f"req -new {KEY} -subj /CN={name} -keyout {name}.key -out csr {use} -addext subjectAltName=IP:{address}")
        self.openssl(f"ca -config conf -batch -notext -in csr -out {name}.crt {when}")
        return f"{self.dir}/{name}.crt", f"{self.dir}/{name}.key"

    def server_args(self, name="node", **how):
        cert, key = self.issue(name, "serverAuth", **how)
        return ["--tls-cert-file", cert, "--tls-key-file", key, "--tls-ca-cert-file", f"{self.dir}/ca.crt"]

    def conn(self, n, own=None, shift=SHIFT, version=ssl.TLSVersion.TLSv1_3):
        context = ssl.create_default_context(cafile=self.dir / "ca.crt")
        context.maximum_version = version
        if own:
            context.load_cert_chain(*own)
        return Conn((n.host, n.port + shift), tls=context)
