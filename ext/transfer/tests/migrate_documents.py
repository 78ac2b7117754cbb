#!/usr/bin/env python3
"""JSON documents and index definitions on their ways into and out of synod.

Usage: migrate_documents.py SYNOD [--long]

The sources of migrations load stand_in_module.so from the build directory of SYNOD.
"""
import datetime
import json
import pathlib
import random
import sys
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[3] / "tests/rdb"))
from harness import Err, Skip, expect, main, require_extension, run, scenario, until
from migration import Migration
from module_data import JSON, SHOP, items, module_id, string
from sources import REDIS_7, VALKEY, Server, program

FAR_MS = 4102444800000
LARGE = json.dumps([random.Random(i).randbytes(500).hex() for i in range(3000)], separators=(",", ":"))  # does not compress


def synod(env, node, *args):
    return run([env.synod, *map(str, args), "--at", f"{node.host}:{node.port}"], timeout=120)


def found(node, index, query):
    reply = node.do("FT.SEARCH", index, query, "NOCONTENT")
    expect(not isinstance(reply, Err), reply)
    return sorted(reply[1:])


def indexes(node):
    return sorted(node.do("FT._LIST"))


def fill(node):
    for command in (("FT.CREATE", "docs", "ON", "JSON", "PREFIX", 1, "doc:", "SCHEMA", "$.n", "AS", "n", "NUMERIC"),
                    ("FT.CREATE", "hashes", "PREFIX", 1, "h:", "SCHEMA", "t", "TAG"), ("FT.CREATE", "gone", "SCHEMA", "t", "TAG"),
                    ("FT.DROPINDEX", "gone"), ("FT.ALTER", "hashes", "SCHEMA", "ADD", "u", "TAG"), ("FT.ALIASADD", "live", "hashes"),
                    ("JSON.SET", "doc:1", "$", '{"z":0.1,"n":1}'), ("JSON.SET", "doc:2", "$", '{"n":2}'),
                    ("PEXPIREAT", "doc:2", FAR_MS), ("JSON.SET", "large", "$", LARGE), ("HSET", "h:1", "t", "red")):
        expect(not isinstance(reply := node.do(*command), Err), command[:2], reply)


def expect_filled(node):
    expect(indexes(node) == [b"docs", b"hashes"] and node.do("DBSIZE") == 4, indexes(node), node.do("KEYS", "*"))
    expect(found(node, "docs", "@n:[1 2]") == [b"doc:1", b"doc:2"] and found(node, "live", "@t:{red} -@u:{red}") == [b"h:1"])
    expect(node.do("JSON.GET", "doc:1") == b'{"z":0.1,"n":1}' and node.do("JSON.GET", "large") == LARGE.encode())
    expect([node.do("PEXPIRETIME", key) for key in ("doc:1", "doc:2", "large")] == [-1, FAR_MS, -1])


# ---- dumps ----

@scenario()
def exports_and_imports_keep_documents_and_indexes(env):
    require_extension("search")
    node, path = env.cluster(nodes=1, groups=2).up().nodes[0], pathlib.Path(env.dir, "dump.rdb")
    fill(node)
    done = synod(env, node, "export", path)
    expect("3 JSON documents" in done.stdout and "RedisJSON" in done.stdout and "indexes" in done.stdout, done)
    run([program(REDIS_7, "cli"), "-h", node.host, "-p", str(node.port), "--rdb", f"{path}.sync"], check=True)
    for dump in (path, f"{path}.sync"):
        node.do("FLUSHALL")
        done = synod(env, node, "import", dump)
        expect(done.returncode == 0 and "3 JSON documents, 2 indexes" in done.stdout, done)
        expect_filled(node)
    node.do("JSON.SET", "doc:1", "$.n", 9)
    done = synod(env, node, "import", path)
    expect("index 'docs': kept" in done.stderr and found(node, "docs", "@n:[9 9]") == [b"doc:1"], done)
    expect(synod(env, node, "import", path, "--replace").returncode == 0)
    expect_filled(node)

    node.do("DEL", "doc:1", "doc:2", "large")
    synod(env, node, "export", path)
    expect(Server(env, REDIS_7, f"dir {env.dir}").do("HGET", "h:1", "t") == b"red")

    filtered = ("filtered", 0, 1, "n", 0, 2, 0, 9, "HASH", 1, "", 1, "@n>1", 0, 0, 0, 1.0, 0, 0, 0, 0)
    path.write_bytes(b"REDIS0014\xf7" + module_id("ft_index0", 25) + items(1, 2, *SHOP, *filtered) +
                     b"".join(b"\x07" + string(key) + value for key, (_, value, _) in JSON.items()) + b"\xff" + bytes(8))
    done = synod(env, node, "import", path)
    expect(done.returncode == 1 and "index 'shop': its synonyms" in done.stderr and "index 'filtered': not created" in done.stderr, done)
    expect(indexes(node) == [b"docs", b"hashes", b"shop"] and found(node, "alias", "*") == [])
    for key, (_, value, commands) in JSON.items():
        expect(node.do("RESTORE", "copy", 0, b"\x07" + value + b"\x0e\0" + bytes(8), "REPLACE") == b"OK")
        expect(json.loads(node.do("JSON.GET", key)) == json.loads(node.do("JSON.GET", "copy")) == json.loads(commands[0][3]), key)


@scenario(tag="background")
def a_restore_into_a_running_cluster_recreates_the_indexes_of_its_keys(env):
    require_extension("search")
    target = pathlib.Path(env.dir, "backup")
    target.mkdir()
    cluster = env.cluster(nodes=1, groups=2)
    node = cluster.nodes[0].start("--backup-target", str(target))
    cluster.wait_ready()
    fill(node)
    until(60, "the backup has a restore point", lambda: node.status()["cluster"]["backup"].get("last_point_ms"))
    written_ms = time.time() * 1000
    until(60, "the backup has the writes", lambda: (node.status()["cluster"]["backup"].get("last_point_ms") or 0) > written_ms)
    run([env.synod, "backup", "verify", "--from", target], check=True)
    point = datetime.datetime.fromtimestamp(written_ms / 1000, datetime.timezone.utc).isoformat(timespec="milliseconds")
    other = env.cluster(nodes=1, groups=3).up().nodes[0]
    done = synod(env, other, "restore", "--from", target, "--to", point, "--match", "doc:*")
    expect(done.returncode == 0 and indexes(other) == [b"docs"], done)
    expect(synod(env, other, "restore", "--from", target, "--to", point).returncode == 0)
    expect_filled(other)
    other.do("DEL", "doc:2", "large")
    expect(node.do("MIGRATE", other.host, other.port, "", 0, 30000, "COPY", "KEYS", "doc:2", "large") == b"OK")
    expect(found(other, "docs", "@n:[2 2]") == [b"doc:2"] and other.do("JSON.GET", "large") == LARGE.encode())


# ---- live migration ----

REDISEARCH_INFO = """{'index_definition', {'key_type', 'JSON', 'prefixes', {'doc:'}, 'default_score', '1'}, 'attributes', {
    {'identifier', '$.n', 'attribute', 'n', 'type', 'NUMERIC', 'SORTABLE', 'UNF'},
    {'identifier', '$.t', 'attribute', 't', 'type', 'TAG', 'SEPARATOR', '', 'CASESENSITIVE'},
    {'identifier', '$.v', 'attribute', 'v', 'type', 'VECTOR', 'algorithm', 'FLAT', 'data_type', 'FLOAT32', 'dim', 2, 'distance_metric', 'L2'}}}"""
VALKEY_INFO = """{'index_definition', {'key_type', 'JSON', 'prefixes', {'doc:'}, 'score_field', ''}, 'attributes', {
    {'identifier', '$.t', 'attribute', 't', 'user_indexed_memory', 0, 'type', 'TAG', 'SEPARATOR', ',', 'CASESENSITIVE', '0', 'size', '0'},
    {'identifier', '$.v', 'attribute', 'v', 'type', 'VECTOR', 'index',
     {'dimensions', 2, 'distance_metric', 'COSINE', 'data_type', 'FLOAT32', 'algorithm', {'name', 'HNSW', 'm', 16}}}}}"""


def define(source, **infos):
    """Sets the replies of FT._LIST and FT.INFO."""
    names, table = ",".join(map(repr, infos)), ",".join(f"{name}={info}" for name, info in infos.items())
    expect(source.do("FUNCTION", "LOAD", "REPLACE", "#!lua name=ft\nredis.register_function{function_name='ft', flags={'no-writes'}, "
                     f"callback=function(_, a) return a[1] and ({{{table}}})[a[1]] or {{{names}}} end}}") == b"ft")


def follow(env, kind, *options):
    require_extension("search")
    module = pathlib.Path(env.synod).resolve().parent / "tests/real/stand_in_module.so"
    if not module.exists():
        raise Skip(f"{module} is not built")
    source = Server(env, kind, f"loadmodule {module}")
    define(source, rs=REDISEARCH_INFO, vk=VALKEY_INFO)
    source.do("JSON.SET", "doc:1", "$", '{"n":1,"t":"Red","x":[0.1,1e2]}')
    source.do("JSON.SET", "large", "$", LARGE)
    cluster = env.cluster(nodes=1, groups=2, log_mib=64).up()
    migration, node = Migration(env, cluster, source.url, *options).start(), cluster.nodes[0]
    migration.wait("the indexes arrive", lambda: indexes(node) == [b"rs", b"vk"])
    source.do("JSON.SET", "doc:2", "$", '{"n":2,"t":"red"}')
    source.do("PEXPIREAT", "doc:2", FAR_MS)
    migration.wait_caught_up([source])
    expect(found(node, "rs", "@t:{red}") == [b"doc:2"] and found(node, "vk", "@t:{red}") == [b"doc:1", b"doc:2"])
    migration.run("--verify")
    return source, node, migration


@scenario(tag="background")
def a_migration_follows_documents_and_indexes_and_reports_what_is_missing(env):
    source, node, migration = follow(env, REDIS_7)
    for text, status in (('{"x":[0.10000000000000002,100],"t":"Red","n":1.0}', 0), ('{"n":1,"t":"Red","x":[0.1000001,1e2]}', 1),
                         ('{"n":1,"t":"Red","x":[1e2,0.1]}', 1), ('{"n":1,"t":"Red","x":[0.1,1e2]}', 0)):
        source.do("STAND-IN.STORE", "doc:1", text)
        expect((done := run(migration.command("--verify"))).returncode == status, text, done)
    with source.conn() as c:
        c.pipeline([line.split() for line in (
            "MULTI", "FT._CREATEIFNX new PREFIX 1 h: SCHEMA t TAG", "HSET h:1 t red", "FT._CREATEIFNX rs SCHEMA t TAG", "FT._DROPINDEXIFX none _FORCEKEEPDOCS",
            "FT._DROPINDEXIFX vk _FORCEKEEPDOCS", "FT._CREATEIFNX shapes SCHEMA s GEOSHAPE", "EXEC")])
        c.pipeline([line.split() for line in (
            "FT._ALTERIFNX new SCHEMA ADD u TAG", "FT._ALTERIFNX new SCHEMA ADD u TAG", "HSET h:1 u blue", "FT._ALIASADDIFNX live rs",
            "FT._ALIASADDIFNX live rs", "FT.ALIASUPDATE live new", "FT._ALIASDELIFX none")])
    define(source, rs=REDISEARCH_INFO, new="{}", shapes="{}")
    migration.wait_caught_up([source])
    expect(indexes(node) == [b"new", b"rs"] and found(node, "live", "@u:{blue}") == [b"h:1"] and node.do("PEXPIRETIME", "doc:2") == FAR_MS)
    expect(migration.output().count("cannot apply") == 1 and 'FT.CREATE "shapes"' in migration.output(), migration.output())
    for option in ("--verify", "--promote"):
        done = run(migration.command(option))
        expect(done.returncode == 1 and 'index "shapes" is missing' in done.stdout, done)
    define(source, rs=REDISEARCH_INFO, new="{}")
    migration.run("--promote")


@scenario(tag="background")
def a_migration_from_valkey_applies_the_rules_of_its_module(env):
    source, node, migration = follow(env, VALKEY)
    source.do("JSON.SET", "doc:2", "$", '{"n":3}')
    source.do("STAND-IN.STORE", "doc:2", "{}")
    migration.wait_caught_up([source])
    expect(node.do("PEXPIRETIME", "doc:2") == -1)
    source.do("JSON.DEL", "doc:2", "$.n")
    until(60, "the empty document is fetched", lambda: node.do("JSON.GET", "doc:2") == b"{}")


@scenario(tag="background")
def a_migration_by_scan_follows_the_definitions(env):
    source, node, migration = follow(env, REDIS_7, "--scan")
    expect("FT.ALIASADD" in migration.output(), migration.output())
    define(source, rs=VALKEY_INFO, unclear="{}")
    migration.wait("the index is replaced", lambda: 'index "unclear" is not copied' in migration.output())
    expect(indexes(node) == [b"rs"] and found(node, "rs", "@t:{red}") == [b"doc:1", b"doc:2"])
    expect("you must create them" in migration.run("--promote", "--force").stderr)


if __name__ == "__main__":
    sys.exit(main())
