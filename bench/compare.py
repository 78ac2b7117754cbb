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


def write_chart(path, title, names, rows):
    """Writes a bar chart in SVG, with one scale for all rows. `rows` is {label: a figure for each of
    up to three `names`}.
    """
    colours = ["#1f6feb", "#d1495b", "#8d99ae"]
    left, bars_width, bar_height, top = 260, 390, 12, 56
    row_height, scale = len(names) * bar_height + 8, bars_width / max(map(max, rows.values()))
    parts = [f'<svg xmlns="http://www.w3.org/2000/svg" width="700" height="{top + len(rows) * row_height}" '
             'font-family="sans-serif" font-size="12">', '<rect width="100%" height="100%" fill="white"/>',
             f'<text x="10" y="20" font-weight="bold">{title}</text>']
    for i, (name, colour) in enumerate(zip(names, colours)):
        x = left + i * bars_width // len(names)
        parts.append(f'<rect x="{x}" y="32" width="12" height="12" fill="{colour}"/><text x="{x + 17}" y="42">{name}</text>')
    for row, (label, figures) in enumerate(rows.items()):
        parts.append(f'<text x="10" y="{top + row * row_height + len(names) * bar_height // 2 + 3}" font-size="11">{label}</text>')
        for i, (figure, colour) in enumerate(zip(figures, colours)):
            y, width = top + row * row_height + i * bar_height, figure * scale
            parts.append(f'<rect x="{left}" y="{y}" width="{width:.0f}" height="{bar_height - 2}" fill="{colour}"/>'
                         f'<text x="{left + width + 5:.0f}" y="{y + 9}" font-size="11">{figure:.{1 if figure < 100 else 0}f}</text>')
    with open(path, "w", encoding="utf-8") as file:
        file.write("\n".join([*parts, "</svg>\n"]))
