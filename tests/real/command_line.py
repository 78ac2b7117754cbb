#!/usr/bin/env python3
"""Tests what all commands share: no option is ignored, tables as JSON, SYNOD_AT, and completion in
real shells.

Usage: command_line.py SYNOD
"""
import json
import os
import pty
import re
import shutil
import subprocess
import sys

from harness import Skip, die_with_parent, expect, main, refused, run, scenario, until


@scenario(needs_server=False, tag="ci")
def an_option_that_would_be_ignored_is_a_usage_error(env):
    for line, text in (("job run f --match a --match b", "--match is given twice"),
                       ("status --json --json=no", "--json is given twice"),
                       ("backup list --from d --backup-id 1 --cluster-id 2", "--cluster-id is given twice"),
                       ("job run f --replace", "--replace needs --into"),
                       ("job run f --into a --rows 5", "--into does not accept --rows"),
                       ("job run f --sample 1 --name n", "--sample does not accept --name"),
                       ("job query COUNT --into a", "query does not accept --into"),
                       ("node list --if-exists", "list does not accept --if-exists"),
                       ("group recover d --at h:1", "recover does not accept --at"),
                       ("group recover d --yes", "--yes needs the groups"),
                       ("cluster down --zone z", "down does not accept --zone"),
                       ("standby status --timeout 1s", "status does not accept --timeout"),
                       ("restore --from d --to latest --at h:1 --if-empty", "--if-empty needs --dir"),
                       ("migrate redis://h --timeout 1s", "--timeout needs --verify, --promote or --switch-back"),
                       ("migrate redis://h --verify=no --repair", "--repair needs --verify"),
                       ("migrate redis://h --promote --replace", "--promote does not accept --replace"),
                       ("link --status --to h:1 --feed f", "--status does not accept --feed"),
                       ("bench --fill --duration 1s", "--fill does not accept --duration"),
                       ("set replicas 3 --json", "does not accept --json"),
                       ("version --json", "unknown option"),
                       ("doctor --timeout 5", "needs a unit"),
                       ("job wait j --timeout 5", "needs a unit"),
                       ("server --data d --dead-node-timeout 5", "needs a unit")):
        refused([env.synod, *line.split()], text, status=2)


@scenario(needs_server=False)
def the_help_of_a_subcommand_has_only_its_options(env):
    def options(*words):
        return re.findall(r"(?m)^  (--\S+)", run([env.synod, *words], check=True).stdout)
    expect(options("job", "wait", "--help") == ["--at", "--timeout"])
    expect({"--into", "--timeout"} < set(options("help", "job")))


@scenario(backends=("epoll",))
def a_closed_pipe_is_not_reported_as_a_full_disk(env):
    node = env.cluster(nodes=1).up().nodes[0]
    at = f"--at {node.host}:{node.port}"
    reader, closed = os.pipe()
    os.close(reader)

    def synod(line, output):
        done = subprocess.run([env.synod, *line.split()], stdout=output, stderr=subprocess.PIPE, text=True, timeout=60, check=False)
        return done.returncode, done.stderr

    with open("/dev/full", "w") as full:
        # The first writes fail at the exit, or earlier if the output exceeds the buffer.
        for line in ("version", "server --help", "completion bash", f"status {at}", f"status --json {at}", f"group list {at}"):
            expect(synod(line, closed) == (141, ""), line, synod(line, closed))
            status, message = synod(line, full)
            expect(status == 1 and re.search("No space left|disk is not full", message), line, status, message)
        for output, cause in ((closed, "Broken pipe"), (full, "No space left")):
            status, message = synod(f"export - {at}", output)
            expect(status == 1 and cause in message and "exported" not in message, status, message)
    os.close(closed)


@scenario(real_timers=True)
def tables_are_available_as_json_from_the_node_in_synod_at(env):
    node = env.cluster(nodes=1, groups=2).up().nodes[0]
    at = f"{node.host}:{node.port}"

    def synod(*args, address=at):
        return run([env.synod, *args], env={**os.environ, "SYNOD_AT": address}, check=True).stdout

    def shown(*args):
        return json.loads(synod(*args, "--json"))

    expect([n["address"] for n in shown("node", "list")] == [at])
    expect([g["slots"] for g in shown("group", "list")] == [g["slots"] for g in shown("status")["groups"]])
    until(20, "the cluster has a map", lambda: shown("status")["cluster"]["epoch"])
    expect(shown("status", "--plan")["plan"].startswith("0 groups change"))
    expect(at in synod("node", "list", "--at", at, "--at", at, address="wrong"))
    done = run([env.synod, "status"], env={**os.environ, "SYNOD_AT": "wrong"})
    expect(done.returncode == 2 and "SYNOD_AT must be HOST:PORT" in done.stderr, done)

    expect(shown("set", "groups") == {"groups": 2})
    wanted = {"replicas": "2", "survive": "node", "leader-zones": "default", "dead-node-timeout": "7m", "moves-max": "5",
              "groups": "auto", "layout-period": "90s", "split-bytes": "3gb", "split-busy-percent": "55", "timeout": "600"}
    for name, value in wanted.items():
        synod("set", name, value)
    until(20, "all values are shown", lambda: {tuple(line.split()) for line in synod("set").splitlines()} > wanted.items())
    expect(shown("set")["dead-node-timeout"] == 420000)
    retention = ["set", "backup-retention-seconds"]
    synod(*retention, "180d")
    done = run([env.synod, *retention, "30d", "--at", f"{node.host}:{node.port}"])
    expect(done.returncode == 1 and "deletes restore points" in done.stderr and "--force" in done.stderr, done)
    synod(*retention, "30d", "--force")
    expect(shown(*retention) == {retention[1]: 30 * 86400})

    key = f"{env.dir}/key"
    synod("key", "generate", key)
    listing = ("key", "list", "--encryption-key-file", key)
    expect(shown(*listing) == [{"id": synod(*listing).split()[0], "current": True}])
    node.kill()
    replicas = shown("group", "recover", node.dir)
    expect(sum(last + 1 - first for first, last in (r["slots"] for r in replicas)) == 16384, replicas)
    for answer in "", "y\n", "yes\n":
        expect(shown("group", "recover", node.dir) == replicas)
        done = run([env.synod, "group", "recover", node.dir, "all", "--in-place"], input=answer)
        expect("Type 'yes'" in done.stdout and (done.returncode == 0) == (answer == "yes\n"), done)


# Each line is typed into a shell, and must become the arguments beside it.
COMPLETIONS = (("stat\t--pl\t", "status --plan"),
               ("node dr\t3 --w\t", "node drain 3 --wait"),
               ("node --at 127.0.0.1:7001 li\t--j\t", "node --at 127.0.0.1:7001 list --json"),
               ("job wait j --t\t", "job wait j --timeout"),  # not --tasks or --type
               ("job run prog\t--as h\t--reduce=co\t", "job run program.lua --as hash --reduce=count"),
               ("server --io ep\t--confi\tprog\t", "server --io epoll --config program.lua"),
               ("set dead\t", "set dead-node-timeout"),
               ("help mig\t", "help migrate"))


def expect_completions(env, shell, script, setup):
    with open(f"{env.dir}/{script}", "w", encoding="ascii") as file:
        file.write(run([env.synod, "completion", shell[0]], check=True).stdout)
    open(f"{env.dir}/program.lua", "w", encoding="ascii").close()
    terminal, inside = pty.openpty()
    process = subprocess.Popen(shell, stdin=inside, stdout=inside, stderr=inside, cwd=env.dir, start_new_session=True,
                               env={"PATH": os.environ["PATH"], "HOME": env.dir, "TERM": "xterm"}, preexec_fn=die_with_parent)
    env.cleanup(process.kill)
    os.close(inside)

    def type_line(line):
        """Returns the arguments that the shell function `synod` received."""
        os.write(terminal, line.encode() + b"\n")
        output = b""
        while not (found := re.search(rb"<<([^$]*?)>>", output)):
            output += os.read(terminal, 4096)
        return found[1].decode()

    type_line(setup + '; synod() { printf "<%s%s>%s\\n" "<" "$*" ">"; }; synod')
    for typed, wanted in COMPLETIONS:
        got = type_line("synod " + typed)
        expect(got == wanted, repr(typed), "became", got)
    os.close(terminal)


@scenario(needs_server=False)
def bash_completes_commands_options_and_values(env):
    expect_completions(env, ["bash", "--norc", "-i"], "synod.bash", "source ./synod.bash")


@scenario(needs_server=False)
def zsh_completes_commands_options_and_values(env):
    if not shutil.which("zsh"):
        raise Skip("zsh is not installed")
    expect_completions(env, ["zsh", "-f", "-i"], "_synod", "fpath=($PWD $fpath); autoload compinit; compinit -u -D")


if __name__ == "__main__":
    sys.exit(main())
