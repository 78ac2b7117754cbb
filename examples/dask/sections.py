#!/usr/bin/env python3
"""Summarizes the package index that the demo loads as hashes named pkg:NAME.

Prints the number and size of the packages in each section, and the most common dependencies.
Dask's worker processes read a database snapshot in parallel, each split from a node that has it.
"""
import argparse
import json
import os
import re
import sys
from collections import Counter

# Lets the example run from the source tree, without installing the package.
sys.path.append(os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../python"))
sys.dont_write_bytecode = True
try:
    from distributed import Client, LocalCluster, as_completed
    from synod import Snapshot, SynodError
except ImportError as missing:
    sys.exit(f"sections.py: {missing}; run `pip install distributed redis`")

NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9.+-]*")


def needed_by(package, field):
    """Returns the set of names in a field such as "libc6 (>= 2.36), exim4 | postfix".

    Only the first of several alternatives counts.
    """
    return {m.group() for part in package.get(field, "").split(",") if (m := NAME.match(part.strip()))}


class Tally:
    """Counts for a set of packages. Tallies can be merged with +=."""

    def __init__(self):
        self.packages, self.sizes, self.needed, self.fields, self.odd = Counter(), Counter(), Counter(), Counter(), Counter()

    def add(self, package, fields):
        section = package.get(fields["by"], "(none)")
        self.packages[section] += 1
        self.fields.update(f for f in set(fields.values()) if f in package)
        size = package.get(fields["sum"], "0")
        if size.isdecimal():
            self.sizes[section] += int(size)
        else:
            self.odd["sizes"] += 1
        self.needed.update(needed_by(package, fields["needs"]))

    def __iadd__(self, other):
        for name, counter in vars(other).items():
            getattr(self, name).update(counter)
        return self


def tally(split, match, fields):
    """The Dask task: reads one split and returns its Tally."""
    done, preferred = Tally(), split.addresses[0]
    for batch, source in split.batches(match, count=100):
        for _, kind, flat in batch:
            if kind != b"hash":
                done.odd["keys"] += 1
                continue
            items = [w.decode("utf-8", "replace") for w in flat]
            done.add(dict(zip(items[::2], items[1::2])), fields)
        done.odd["elsewhere"] += source != preferred
    return done


def progress(done, splits):
    print(f"{done} of {len(splits)} splits", file=sys.stderr, flush=True)


def compute(snapshot, options, fields):
    splits = snapshot.splits(options.splits)
    total = Tally()
    progress(0, splits)
    # Dask starts an HTTP server even without a dashboard, by default on all interfaces. The
    # dashboard addresses restrict it to loopback.
    with LocalCluster(n_workers=options.workers, threads_per_worker=1, processes=True, host="127.0.0.1", dashboard_address="127.0.0.1:0",
                      worker_dashboard_address="127.0.0.1:0", scheduler_kwargs={"dashboard": False}, silence_logs=50) as cluster, Client(cluster) as client:
        tasks = client.map(tally, splits, match=options.match, fields=fields, pure=False)
        for done, (_, part) in enumerate(as_completed(tasks, with_results=True), 1):
            total += part
            progress(done, splits)
    return total, len(splits)


def check(total, match, fields):
    if not total.packages:
        raise SynodError(f"no hash matches {match}; run `make run` to load a package index")
    for field in fields.values():
        if field not in total.fields:
            raise SynodError(f"none of the {sum(total.packages.values())} hashes that match {match} has a field {field}")


def table(result):
    lines = [f"{'section':<28} {'packages':>9} {'size':>12}"]
    lines += [f"{name:<28} {count:>9} {size:>12}" for name, count, size in result["sections"]]
    lines += ["", f"{'dependency':<28} {'needed by':>9}"]
    lines += [f"{name:<28} {count:>9}" for name, count in result["needed"]]
    return "\n".join(lines)


def options_parse():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--at", default="127.0.0.1:7001", metavar="HOST:PORT", help="address of any node (default: %(default)s)")
    parser.add_argument("--match", default="pkg:*", metavar="PATTERN", help="keys to read (default: %(default)s)")
    parser.add_argument("--snapshot", metavar="ID", help="read this existing snapshot instead of a temporary one")
    parser.add_argument("--workers", type=int, default=2, metavar="N", help="number of worker processes (default: %(default)s)")
    parser.add_argument("--splits", type=int, default=32, metavar="N", help="approximate number of tasks (default: %(default)s)")
    parser.add_argument("--by", default="Section", metavar="FIELD", help="field to group by (default: %(default)s)")
    parser.add_argument("--sum", default="Installed-Size", metavar="FIELD", help="numeric field to add up (default: %(default)s)")
    parser.add_argument("--needs", default="Depends", metavar="FIELD", help="field that lists dependencies (default: %(default)s)")
    parser.add_argument("--top", type=int, default=10, metavar="N", help="number of dependencies to list (default: %(default)s)")
    parser.add_argument("--json", action="store_true", help="print one JSON object instead of tables")
    options = parser.parse_args()
    if not re.fullmatch(r".+:\d{1,5}", options.at):
        parser.error(f"--at expects HOST:PORT, not '{options.at}'")
    if min(options.workers, options.splits, options.top) < 1:
        parser.error("--workers, --splits and --top must be at least 1")
    return options


def main():
    options = options_parse()
    fields = {"by": options.by, "sum": options.sum, "needs": options.needs}
    with Snapshot(options.at, options.snapshot) as snapshot:
        total, splits = compute(snapshot, options, fields)
    check(total, options.match, fields)
    by_count = lambda counter: sorted(counter.items(), key=lambda item: (-item[1], item[0]))
    result = {"snapshot": snapshot.id, "splits": splits, "sections": [(s, n, total.sizes[s]) for s, n in by_count(total.packages)],
              "needed": by_count(total.needed)[:options.top], "not_hashes": total.odd["keys"], "sizes_not_numbers": total.odd["sizes"],
              "answers_elsewhere": total.odd["elsewhere"]}
    print(json.dumps(result) if options.json else table(result))


if __name__ == "__main__":
    try:
        main()
    except SynodError as error:
        sys.exit(f"sections.py: {error}")
