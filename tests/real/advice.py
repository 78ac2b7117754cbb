"""The decorator for scenarios that follow the advice of a finding. remedies.py has examples."""
import functools
import json
import os
import re

from harness import expect, run, scenario, until


class Advice:
    def __init__(self, env, finding):
        self.env, self.id, self.node, self.finding = env, finding, None, None
        self.variables, self.prefix = {}, list  # the environment of the CLI, and a function for the words before it

    def synod(self, *args, **how):
        variables = {**os.environ, "SYNOD_AT": f"{self.node.host}:{self.node.port}", **self.variables}
        return run([*self.prefix(), os.path.abspath(self.env.synod), *args], env=variables, cwd=self.env.dir, **how)

    def findings(self):
        done = self.synod("doctor", "--json")
        expect(done.stdout, done.stderr)
        return json.loads(done.stdout)["findings"]

    def expect(self, node, *words):
        """Waits for the finding, whose advice must have these words. The scenario then does what they say."""
        self.node = node
        self.finding = until(100, f"{self.id} appears", lambda: [f for f in self.findings() if f["id"] == self.id], 0.3)[0]
        expect(words and all(part in self.finding["fix"] for part in words), self.finding)

    def run(self, start, check=True):
        """Runs the printed command that begins with `start`, and returns its output."""
        command = re.search(f"`({start}[^`]*)`", self.finding["fix"])[1]
        done = self.synod(*command.replace("HOST:PORT", f"{self.node.host}:{self.node.port}").split()[1:], check=check)
        return done.stdout + done.stderr

    def is_clear(self):
        """A node that does not answer has no findings either, so all checks must be complete."""
        left = [f for f in self.findings() if f["id"] == self.id or f["severity"] == "unchecked"]
        expect(not left, left)
        return True


def remedy(finding, **options):
    """Registers a scenario that takes (env, advice), and after which the finding must clear."""
    def register(steps):
        @functools.wraps(steps)
        def whole(env):
            advice = Advice(env, finding)
            steps(env, advice)
            expect(advice.finding, "the scenario has not seen its finding")
            until(100, f"{finding} clears", advice.is_clear, 0.3)
        return scenario(limit=300, backends=("epoll",), **options)(whole)
    return register
