#!/usr/bin/env python3
"""The directory and S3 object stores under faults. With --long, also against MinIO and SeaweedFS.

Usage: object_stores.py SYNOD [--long]

The programs test_object_store and object_drive (tests/object_store) must be in SYNOD's build directory.
"""
import http.server
import json
import os
import pathlib
import re
import signal
import ssl
import subprocess
import sys
import threading
import time
import urllib.parse
from unittest import mock

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import die_with_parent, expect, main, refused, run, scenario, until
from s3_servers import Minio, MinioWithWebIdentity, SeaweedFs

SECRET, TOKEN = "planted-secret", "planted-session-token"
NO_AWS = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}


def program(env, name):
    return os.path.join(os.path.dirname(env.synod), "tests", "object_store", name)


class Store:
    """One object store in a process of its own (tests/object_store/object_drive.c)."""

    def __init__(self, env, target, variables=None, retry_ms=60000, stall_s=60):
        self.process = subprocess.Popen([program(env, "object_drive"), target, str(retry_ms), str(stall_s)], text=True, bufsize=1,
                                        stdin=subprocess.PIPE, stdout=subprocess.PIPE, env={**NO_AWS, **(variables or {})},
                                        preexec_fn=die_with_parent)
        env.cleanup(lambda: (self.process.kill(), self.process.wait()))

    def send(self, call):
        print(call, file=self.process.stdin)

    def reply(self):
        return self.process.stdout.readline().strip()

    def expect(self, call, reply):
        self.send(call)
        actual = self.reply()
        expect(actual == reply, f"'{call}' returned '{actual}', not '{reply}'")

    def expect_failure(self, call, *texts):
        self.send(call)
        actual = self.reply()
        expect(actual.startswith("failed") and all(t in actual for t in texts), f"'{call}' returned '{actual}'; expected", texts)
        expect(SECRET not in actual and TOKEN not in actual, "an error contains a credential:", actual)

    def expect_all_fail(self, *texts):
        for call in ("get a/1", "list a/", "delete a/1", "put a/1 x", "create a/1 x"):
            self.expect_failure(call, *texts)


# ---- a directory ----

@scenario(needs_server=False)
def a_directory_that_disappears_is_an_error_and_not_an_empty_backup(env):
    root = os.path.join(env.dir, "mount", "backups")
    store = Store(env, root)
    store.expect_all_fail("is mounted")
    os.mkdir(os.path.dirname(root))
    store.expect("put a/1 x", "done")
    os.rename(root, root + ".away")
    store.expect_all_fail("is mounted")
    os.rename(root + ".away", root)
    store.expect("get a/1", "done x")


@scenario(needs_server=False)
def only_old_temporary_files_are_deleted(env):
    temporary = pathlib.Path(env.dir, ".tmp")
    temporary.mkdir()
    for name, age_s in (("old", 7200), ("recent", 60)):
        (temporary / name).touch()
        os.utime(temporary / name, (time.time() - age_s,) * 2)
    store = Store(env, env.dir)
    store.expect("put a x", "done")
    expect(os.listdir(temporary) == ["recent"], os.listdir(temporary))
    store.expect("list", "done a")


@scenario(needs_server=False)
def a_directory_with_more_files_than_one_batch_is_listed_in_order(env):
    names = [f"{i:05}" for i in range(33000)]
    pathlib.Path(env.dir, names[0]).touch()
    for name in names[1:]:
        os.link(os.path.join(env.dir, names[0]), os.path.join(env.dir, name))
    store = Store(env, env.dir)
    store.send("list")
    expect(store.reply().split()[1:] == names, "the listing differs")


@scenario(needs_server=False)
def the_server_rejects_an_unusable_target_before_it_creates_files(env):
    data = os.path.join(env.dir, "data")
    server = ["env", "-i", env.synod, "server", "--data", data]
    refused([*server, "--backup-target", "https://host/bucket"], "s3://BUCKET/PREFIX", status=2)
    refused([*server, "--backup-target", "s3://bucket/a//b"], "s3://BUCKET/PREFIX", status=2)
    refused([*server, "--backup-target", "s3://bucket"], "AWS_ACCESS_KEY_ID", status=2)
    refused([*server, "--backup-target", env.dir, "--backup-s3-endpoint", "http://host"], "is a directory", status=2)
    refused([*server, "--backup-s3-endpoint", "http://host"], "without --backup-target", status=2)
    expect(not os.path.exists(data), "the data directory was created")


# ---- a scripted S3 server ----

def answer(status, body="", headers="", missing=0):
    """Returns an HTTP reply. It claims to have `missing` more bytes than it has."""
    return f"HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: {len(body) + missing}\r\n{headers}\r\n{body}"


def stored(body="", missing=0):
    return answer(200, body, 'ETag: "1"\r\n', missing)


def s3_error(status, code, message="", headers=""):
    return answer(status, f"<Error><Code>{code}</Code><Message>{message}</Message></Error>", headers)


def page(keys, token=None):
    more = f"true</IsTruncated><NextContinuationToken>{token}</NextContinuationToken>" if token else "false</IsTruncated>"
    contents = "".join(f"<Contents><Key>{key}</Key><Size>1</Size></Contents>" for key in keys)
    return answer(200, f'<ListBucketResult xmlns="x"><IsTruncated>{more}{contents}</ListBucketResult>')


DISCONNECT, HANG = "", None
TAKEN = s3_error(412, "PreconditionFailed")


class ScriptedServer:
    """Sends the `replies` in order, and repeats the last one."""

    def __init__(self, env, *replies, tls=None):
        self.replies, self.requests = list(replies), []
        ended = threading.Event()
        script = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def serve(self):
                self.body = self.rfile.read(int(self.headers.get("content-length", 0)))
                reply = script.replies.pop(0) if len(script.replies) > 1 else script.replies[0]
                script.requests.append(self)
                if reply is HANG:
                    ended.wait()
                else:
                    self.wfile.write(reply.encode())
            do_GET = do_PUT = do_POST = do_DELETE = serve

        server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        env.cleanup(lambda: (ended.set(), server.shutdown(), server.server_close()))
        self.env = env
        self.variables = {"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": SECRET, "AWS_SESSION_TOKEN": TOKEN, "no_proxy": "127.0.0.1",
                          "AWS_ENDPOINT_URL": f"http{'s' if tls else ''}://127.0.0.1:{server.server_port}"}

    def store(self, **limits):
        return Store(self.env, "s3://bucket/p", self.variables, **limits)


@scenario(needs_server=False)
def transient_errors_and_truncated_replies_are_retried(env):
    server = ScriptedServer(env, s3_error(503, "SlowDown"), DISCONNECT, stored("par", missing=2), stored("whole"))
    server.store().expect("get a/1", "done whole")
    last = server.requests[-1]
    expect(last.path == "/bucket/p/a/1" and last.headers["x-amz-security-token"] == TOKEN, last.path, last.headers)
    expect("x-amz-security-token" in last.headers["authorization"], "the session token is not signed")
    ScriptedServer(env, s3_error(500, "InternalError")).store(retry_ms=1).expect_failure("put a/1 x", "InternalError")


@scenario(needs_server=False)
def a_command_outlasts_more_throttling_than_a_node_and_reports_it(env):
    """Twelve pauses take over 6 s."""
    server = ScriptedServer(env, *[s3_error(503, "SlowDown")] * 13, page([]))
    done = run([env.synod, "backup", "list", "--from", "s3://bucket/p"], env={**NO_AWS, **server.variables})
    expect("has no backups" in done.stderr and re.search("retrying for up to .*SlowDown", done.stderr), done.stderr)


@scenario(needs_server=False)
def a_create_whose_reply_is_lost_succeeds_only_for_its_own_data(env):
    for existing, status in (("mine", "done"), ("your", "exists")):
        store = ScriptedServer(env, stored(), TAKEN, DISCONNECT, TAKEN, stored(existing)).store()
        store.send("create a/1 mine")
        expect(store.reply().startswith(status), "expected", status)


@scenario(needs_server=False)
def a_delete_removes_each_version_and_only_hides_the_object_if_that_is_denied(env):
    def version(name):
        return answer(206, "x", f'ETag: "1"\r\nx-amz-version-id: {name}\r\n')
    written = answer(200, "", 'ETag: "1"\r\nx-amz-version-id: b\r\n')
    missing = s3_error(404, "NoSuchKey")  # at first for the mark of hidden versions
    for replies, queries in (([missing, version("b+/"), answer(204), version("a"), answer(204), missing], ["versionId=b%2B%2F", "versionId=a"]),
                             ([missing, version("b"), s3_error(403, "AccessDenied"), written, answer(204)], ["versionId=b", ""])):
        server = ScriptedServer(env, written, *replies)
        store = server.store()
        store.expect("put a/1 x", "done")
        store.expect("delete a/1", "done")
        expect((sent := [r.path.partition("?")[2] for r in server.requests if r.command == "DELETE"]) == queries, sent)
        marks = [r.command for r in server.requests if r.path.endswith("/.synod-hidden-versions")]
        expect(marks == (["GET", "PUT"] if "" in queries else ["GET"]), marks)
    server = ScriptedServer(env, written, page([]), stored("synod"))
    store = server.store()
    store.expect("put a/1 x", "done")
    store.send("list a/")
    expect(store.reply().startswith("done") and server.requests[-1].path.endswith("/.synod-hidden-versions"), "a listing reads the mark")
    for mark, reply in ((stored("synod"), "done kept"), (missing, "done")):  # a new process has seen no version
        ScriptedServer(env, page([]), mark).store().expect("sweep a/", reply)


@scenario(needs_server=False)
def a_server_without_conditional_writes_is_refused(env):
    server = ScriptedServer(env, stored())
    server.store().expect_failure("create a/1 x", "ignores If-None-Match")
    expect(not any(r.path.endswith("a/1") for r in server.requests), "the object was overwritten")


@scenario(needs_server=False)
def another_kind_of_server_is_not_mistaken_for_s3(env):
    for status in (200, 302, 404):
        ScriptedServer(env, answer(status, "<html>A web page</html>")).store().expect_all_fail("is an S3 server")


@scenario(needs_server=False)
def errors_name_the_remedy_and_no_credential(env):
    ScriptedServer(env, s3_error(400, "ExpiredToken", TOKEN)).store().expect_all_fail("renew AWS_SESSION_TOKEN")
    moved = s3_error(301, "PermanentRedirect", headers="x-amz-bucket-region: eu-west-1\r\n")
    ScriptedServer(env, moved).store().expect_all_fail("eu-west-1", "AWS_REGION")


@scenario(needs_server=False)
def a_listing_follows_its_pages_and_rejects_bad_ones(env):
    server = ScriptedServer(env, page(["p/a/1", "p/a/not ours"], "x+/=&amp;"), page([], "y"), page(["p/a/2"]))
    server.store().expect("list a/", "done a/1 a/2")
    expect("?continuation-token=x%2B%2F%3D%26&" in server.requests[1].path, server.requests[1].path)
    for bad in (page(["p/a/2", "p/a/1"]), page([], "forever")):
        ScriptedServer(env, bad).store().expect_failure("list a/", "malformed")


@scenario(needs_server=False)
def cancelling_ends_a_call_to_a_hanging_server(env):
    server = ScriptedServer(env, HANG)
    store = server.store(stall_s=3600)
    store.send("put a/1 x")
    until(30, "the request arrives", lambda: server.requests)
    store.process.send_signal(signal.SIGUSR1)
    expect(store.reply().startswith("cancelled"), "the call was not cancelled")


@scenario(needs_server=False)
def https_trusts_only_the_given_ca(env):
    key, certificate = os.path.join(env.dir, "key.pem"), os.path.join(env.dir, "certificate.pem")
    run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=test", "-days", "2",
         "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", certificate], check=True)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    server = ScriptedServer(env, stored("x"), tls=tls)
    server.store().expect_failure("get a/1", "AWS_CA_BUNDLE")
    server.variables["AWS_CA_BUNDLE"] = certificate
    server.store().expect("get a/1", "done x")


# ---- credentials that are renewed ----

NEVER, PAST = "2999-01-01T00:00:00Z", "2001-01-01T00:00:00Z"


def printed_keys(key, expiration=NEVER):
    return json.dumps({"Version": 1, "AccessKeyId": key, "SecretAccessKey": SECRET, "SessionToken": TOKEN + key, "Expiration": expiration})


def with_command(server, command, **limits):
    server.variables["SYNOD_S3_CREDENTIAL_COMMAND"] = command
    return server.store(**limits)


def with_keys_in_file(env, server, text):
    path = pathlib.Path(env.dir, "keys")
    path.write_text(text)
    return with_command(server, f"echo >>{path}.runs; cat {path}"), path


def last_key(server):
    return server.requests[-1].headers["authorization"].split("Credential=")[1].split("/")[0]


def gets_with_key(store, server, key):
    store.expect("get a/1", "done x")
    return last_key(server) == key and server.requests[-1].headers["x-amz-security-token"] == TOKEN + key


@scenario(needs_server=False)
def the_command_runs_again_only_when_the_server_rejects_its_credentials(env):
    server = ScriptedServer(env, stored("x"), stored("x"), s3_error(403, "InvalidAccessKeyId"), stored("x"))
    store, path = with_keys_in_file(env, server, printed_keys("first", "2999-01-01T00:00:00.123+01:00"))
    expect(gets_with_key(store, server, "first"), last_key(server))
    path.write_text(printed_keys("second"))
    expect(gets_with_key(store, server, "first"), last_key(server))
    expect(gets_with_key(store, server, "second"), last_key(server))
    expect(pathlib.Path(f"{path}.runs").read_text() == "\n\n", "the command did not run twice")
    with_keys_in_file(env, ScriptedServer(env, s3_error(400, "ExpiredToken", TOKEN)), printed_keys("a"))[0].expect_all_fail("COMMAND prints")


@scenario(needs_server=False)
def expiring_credentials_are_renewed_also_after_the_command_has_failed(env):
    server = ScriptedServer(env, stored("x"))
    store, path = with_keys_in_file(env, server, printed_keys("first", PAST))
    expect(gets_with_key(store, server, "first"), last_key(server))
    path.unlink()
    until(30, "the failure is reported", lambda: store.send("get a/1") or "exited with status 1" in store.reply())
    path.write_text(printed_keys("second"))
    until(30, "the command runs again", lambda: store.send("get a/1") or store.reply() == "done x")
    expect(last_key(server) == "second", last_key(server))


@scenario(needs_server=False)
def a_bad_command_gives_an_error_without_its_output(env):
    server = ScriptedServer(env, stored("x"))
    good = printed_keys("key")
    for text in ("", SECRET, good[:-1], good.replace(": 1", ": 2"), good.replace("key", "a\\r\\nb"), printed_keys("k" * 2000),
                 printed_keys("key", "tomorrow"), printed_keys("key", 5), printed_keys("key", NEVER[:-1])):
        with_keys_in_file(env, server, text)[0].expect_failure("get a/1", "printed no valid credentials")
    with_command(server, f"yes {SECRET}").expect_failure("get a/1", "exceeds 64 KiB")
    with_command(server, "sleep 600", stall_s=1).expect_failure("get a/1", "within 2 s")
    done = run([env.synod, "backup", "list", "--from", "s3://bucket"],
               env={**NO_AWS, **server.variables, "SYNOD_S3_CREDENTIAL_COMMAND": f"echo {SECRET}; echo {SECRET} >&2; exit 3"})
    expect("exited with status 3" in done.stderr and SECRET not in done.stdout + done.stderr, done.stderr)
    expect(not server.requests, "a request was sent without credentials")


@scenario(needs_server=False)
def cancelling_ends_a_hanging_command(env):
    started = pathlib.Path(env.dir, "started")
    store = with_command(ScriptedServer(env, stored("x")), f"touch {started}; sleep 600", stall_s=3600)
    store.send("get a/1")
    until(30, "the command starts", started.exists)
    store.process.send_signal(signal.SIGUSR1)
    expect(store.reply().startswith("cancelled"), "the call was not cancelled")


def granted(key):
    fields = {"AccessKeyId": key, "SecretAccessKey": SECRET, "SessionToken": TOKEN + key, "Expiration": NEVER}
    return answer(200, "<R><Credentials>" + "".join(f"<{name}>{value}</{name}>" for name, value in fields.items()) + "</Credentials></R>")


def with_web_identity(env, *replies):
    server, path = ScriptedServer(env, *replies), pathlib.Path(env.dir, "token")
    path.write_text(f"header.{TOKEN}\n")
    server.variables.update(AWS_ACCESS_KEY_ID="", AWS_WEB_IDENTITY_TOKEN_FILE=str(path), AWS_ROLE_ARN="arn:aws:iam::1:role/a+b")
    return server, server.store(), path


@scenario(needs_server=False)
def each_exchange_of_a_web_identity_reads_the_newest_token(env):
    server, store, path = with_web_identity(env, granted("first"), stored("x"), s3_error(400, "ExpiredToken"), granted("second"), stored("x"))
    expect(gets_with_key(store, server, "first"), last_key(server))
    path.write_text("newer")
    expect(gets_with_key(store, server, "second"), last_key(server))
    for request, token in ((server.requests[0], f"header.{TOKEN}"), (server.requests[3], "newer")):
        form = dict(urllib.parse.parse_qsl(request.body.decode()))
        expect(form == {"Action": "AssumeRoleWithWebIdentity", "Version": "2011-06-15", "RoleArn": "arn:aws:iam::1:role/a+b",
                        "RoleSessionName": "synod", "WebIdentityToken": token}, form)
        expect(request.path == "/" and "authorization" not in request.headers, request.path, request.headers)


@scenario(needs_server=False)
def a_rejected_web_identity_gives_an_error_without_the_token(env):
    with_web_identity(env, s3_error(400, "InvalidIdentityToken", f"Bad: {TOKEN}"))[1].expect_all_fail("InvalidIdentityToken", "AWS_ROLE_ARN")
    with_web_identity(env, answer(200, "<html>A web page</html>"))[1].expect_all_fail("AWS_ENDPOINT_URL_STS")
    _, store, path = with_web_identity(env, granted("first"))
    path.unlink()
    store.expect_failure("get a/1", "check AWS_WEB_IDENTITY_TOKEN_FILE")


# ---- only with --long ----

def a_node_and_the_tools_use_a_web_identity_that_expires(env):
    """MinIO's credentials expire with the token. The node must get over several expiries, and over a time without a valid token."""
    server = MinioWithWebIdentity(env)
    tokens = [server.provider.write_token(server.token_file, 8)]
    with mock.patch.dict(os.environ, server.variables):
        c = env.cluster(nodes=1, groups=1, log_mib=8)
        node = c.nodes[0]
        node.extra = ["--backup-target", server.target]
        c.up()

        def status():
            return dict(line.split(":", 1) for line in node.do("INFO", "backup").decode().splitlines() if ":" in line)

        def renew_until(what, unix_s):
            def reached():
                tokens.append(server.provider.write_token(server.token_file, 8))
                return int(status()["backup_last_point_ms"]) > unix_s * 1000
            until(90, what, reached, pause=1)

        renew_until("the backup outlives three tokens", time.time() + 24)
        until(60, "the expired token is reported", lambda: "web identity" in status()["backup_last_error"])
        renew_until("the backup resumes", time.time())
        tokens.append(server.provider.write_token(server.token_file, 600))
        done = run([env.synod, "backup", "verify", "--from", server.target])
        expect(done.returncode == 0, done.stdout, done.stderr)
    expect(not any(token.split(".")[2] in node.log_text() for token in tokens), "the log contains a token")


def a_hanging_server_times_out_and_is_retried(env):
    ScriptedServer(env, HANG, stored("x")).store(stall_s=2).expect("get a/1", "done x")
    ScriptedServer(env, HANG).store(stall_s=1).expect_failure("put a/1 x", "check the S3 endpoint")


def keeps_the_contract(env, server):
    done = run([program(env, "unit"), "object_store"], timeout=900, env={**NO_AWS, **server.variables, "OBJECT_STORE": "s3://backups"})
    expect(done.returncode == 0, (done.stdout + done.stderr)[-3000:])


def reports_wrong_credentials_and_a_missing_bucket(env, server):
    Store(env, server.target, {**server.variables, "AWS_SECRET_ACCESS_KEY": SECRET}).expect_all_fail("check AWS_SECRET_ACCESS_KEY")
    Store(env, server.target, {**server.variables, "AWS_ACCESS_KEY_ID": "nobody"}).expect_all_fail("check AWS_ACCESS_KEY_ID")
    missing = Store(env, "s3://missing/synod", server.variables)
    for call in ("get a/1", "list a/"):  # SeaweedFS creates a bucket at the first write
        missing.expect_failure(call, "create the bucket")


def loses_nothing_when_it_is_killed(env, server):
    store = Store(env, server.target, server.variables, retry_ms=120000)
    names = [f"a/{i:03}" for i in range(300)]
    for name in names:
        store.send(f"create {name} {name}")
    for i, name in enumerate(names):
        if i == 20:
            server.restart()
        reply = store.reply()
        expect(reply == "done", name, reply)
    store.expect("list a/", " ".join(["done", *names]))
    for name in names:
        store.expect(f"get {name}", f"done {name}")
    server.kill()
    Store(env, server.target, server.variables).expect_failure("get a/000", "check the S3 endpoint")


def register_long_scenarios():
    scenario(needs_server=False)(a_hanging_server_times_out_and_is_retried)
    scenario(limit=300)(a_node_and_the_tools_use_a_web_identity_that_expires)
    for kind in (Minio, SeaweedFs):
        for check in (keeps_the_contract, reports_wrong_credentials_and_a_missing_bucket, loses_nothing_when_it_is_killed):
            def with_server(env, kind=kind, check=check):
                check(env, kind(env))
            with_server.__name__ = f"{kind.__name__.lower()}_{check.__name__}"
            scenario(limit=120, needs_server=False)(with_server)


if __name__ == "__main__":
    if "--long" in sys.argv:
        register_long_scenarios()
    sys.exit(main())
