"""Helpers for benchmarks that compare servers: options, the server classes of bench/run, and
interleaved rounds of measurement.
"""
import argparse
import atexit
import glob
import importlib.machinery
import importlib.util
import os
import shutil
import statistics
import tempfile

loader = importlib.machinery.SourceFileLoader("run", os.path.join(os.path.dirname(os.path.abspath(__file__)), "run"))
run = importlib.util.module_from_spec(importlib.util.spec_from_loader("run", loader))
loader.exec_module(run)


def options_of(description, *more):
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("--synod", default=os.path.join(run.ROOT, "build", "synod"))
    for name in more:
        parser.add_argument(name)
    return parser.parse_args()


def folder():
    created = tempfile.mkdtemp(prefix="synod-bench-")
    atexit.register(shutil.rmtree, created, ignore_errors=True)
    return created


def started(*systems):
    for system in systems:
        atexit.register(system.stop)
        system.start()
    return systems


def cpu_us(pids):
    total = 0
    for path in (path for pid in pids for path in glob.glob(f"/proc/{pid}/task/*/schedstat")):
        with open(path, encoding="ascii") as stat:
            total += int(stat.read().split()[0])
    return total / 1000


def row(name, systems, measure, rounds=3):
    """Prints a table row: each system's median, then the ratio of the first system to the last."""
    got = [statistics.median(each) for each in zip(*[[measure(s) for s in systems] for _ in range(rounds)])]
    print("|", " | ".join([name, *(f"{g:,.0f}" if g > 99 else f"{g:.3g}" for g in got), f"{got[0] / got[-1]:.2f}"]), "|", flush=True)
