"""Reads several splits at once, with bounded memory and a line of progress.

The threads only receive replies, and the consumer decodes them. No thread is therefore inside
Arrow's C++ code when the interpreter exits, and an exit need not wait for a stalled node.
"""
import collections
import contextlib
import itertools
import queue
import shutil
import sys
import threading
import time

PROGRESS_DELAY_S = 1
PROGRESS_INTERVAL_S = 0.2


class Prefetch:
    """Runs a generator in a thread, one item ahead of the consumer, until stop()."""

    def __init__(self, items):
        self._results, self._proceed = queue.SimpleQueue(), queue.SimpleQueue()
        threading.Thread(target=self._run, args=(items,), name="synod-read", daemon=True).start()

    def _run(self, items):
        try:
            with contextlib.closing(items):
                for item in items:
                    self._results.put(item)
                    if not self._proceed.get():
                        break
            self._results.put(None)
        except Exception as error:
            self._results.put(error)

    def __iter__(self):
        while (item := self._results.get()) is not None:
            if isinstance(item, Exception):
                raise item
            self._proceed.put(True)
            yield item

    def stop(self):
        self._proceed.put(False)


class Progress:
    """A line on stderr that appears during a long read, and is erased afterwards."""

    def __init__(self, label, splits, enabled):
        self.rows = self.splits_done = self._width = 0
        self._label, self._splits, self._due = label, splits, time.monotonic() + PROGRESS_DELAY_S
        self._enabled = sys.stderr and sys.stderr.isatty() if enabled is None else enabled

    def show(self):
        if self._enabled and time.monotonic() >= self._due:
            self._due = time.monotonic() + PROGRESS_INTERVAL_S
            self._write(f"{self._label}: {self.rows:,} rows, {self.splits_done} of {self._splits} splits")

    def erase(self):
        if self._width:
            self._write("")

    def _write(self, line):
        line = line[:shutil.get_terminal_size().columns - 1]
        print(f"\r{line:{self._width}}", end="\r", file=sys.stderr, flush=True)
        self._width = len(line)


class ParallelRead:
    """Reads `rows` from `threads` of the `splits` at a time. Each scan has its own threads."""

    def __init__(self, rows, splits, threads, progress):
        self.rows, self.splits, self._threads, self._progress = rows, splits, threads, progress

    def scan(self, sources, activity):
        """Yields (split, Cells) with at least one row. Closing the generator ends the threads."""
        waiting, active = iter(self.splits), collections.deque()
        progress = Progress(f"{activity} {self.rows.match}", len(self.splits), self._progress)
        try:
            while progress.splits_done < len(self.splits):
                for split in itertools.islice(waiting, self._threads - len(active)):
                    replies = Prefetch(self.rows.replies(split, sources))
                    active.append((split, replies, self.rows.cells(replies, sources)))
                split, _, decoded = active[0]
                if (cells := next(decoded, None)) is None:
                    active.popleft()
                    progress.splits_done += 1
                    continue
                active.rotate(-1)
                progress.rows += cells.count
                progress.show()
                if cells.count:
                    yield split, cells
        finally:
            for _, replies, _ in active:
                replies.stop()
            progress.erase()
