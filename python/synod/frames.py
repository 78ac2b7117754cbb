"""Writes the rows of a data frame as hashes or JSON documents (docs/reference/spark.md).

write.py makes repeated and late tasks harmless. Duplicate keys are found by whoever sees all keys:
this process for a local frame, and the engine for one of Dask or Spark.
"""
import contextlib
import datetime
import importlib
import sqlite3
import string
import uuid
import warnings

import pyarrow as pa
import pyarrow.compute as pc

from . import casts, texts
from .cluster import Cluster, SynodError
from .write import Write

CHUNK_ROWS = 10000
DUCKDB_LOSSY_TYPES = ("TIME WITH TIME ZONE", "UHUGEINT", "BIT", "BIGNUM")
ENGINES = {"dask": ".dask", "pyspark": ".spark"}  # the modules that have write_partitions


def write_arrow(target, frame, key="key", *, type="hash", expire=None):
    """Replaces one key per row, and returns the number of rows once all are durable.

    target: a URL or a Cluster
    frame:  a frame of pandas, Polars, Dask or Spark, a result of DuckDB, any Arrow table, dataset
            or stream, or an iterable of record batches
    key:    the column that holds the keys, which is not stored as a field; or a template such as
            "order:{id}", whose columns are stored too
    type:   hash or json
    expire: the keys expire this many seconds after the start of the write

    A row that cannot be stored exactly and a duplicate key are errors. Other rows may have been
    written by then.
    """
    engine = ENGINES.get(library_of(frame))
    write_all = importlib.import_module(engine, __package__).write_partitions if engine else write_local
    writer = FrameWriter(Cluster(target) if isinstance(target, str) else target, key, type, expire)
    with contextlib.closing(writer.open_write):
        rows, duplicate = write_all(writer, frame)
    if duplicate is not None:
        raise SynodError(f"several rows have the key {shown(duplicate)}; make the keys unique and write again")
    return rows


def write_local(writer, frame):
    """Returns (the number of rows, None), or a duplicate key in place of None."""
    with contextlib.closing(sqlite3.connect("")) as seen:  # a temporary file, with a bounded cache
        seen.execute("CREATE TABLE keys (key BLOB PRIMARY KEY) WITHOUT ROWID")
        for keys, values in writer.chunks(frame):
            written = seen.total_changes
            try:
                seen.executemany("INSERT INTO keys VALUES (?)", zip(keys))
            except sqlite3.IntegrityError:
                return written, keys[seen.total_changes - written]
            writer.store(keys, values)
        return seen.total_changes, None


def shown(key):
    return repr(bytes(key[:200]))[1:]


def library_of(frame):
    return next((name for kind in frame.__class__.__mro__
                 if (name := kind.__module__.partition(".")[0]) in ("pandas", "polars", *ENGINES)), None)


def objects_array(name, objects):
    """Converts a list of Python objects, in which None is null."""
    kinds = set(map(type, objects)) - {type(None)}
    try:
        if kinds == {uuid.UUID}:
            return pa.array([value and str(value) for value in objects])
        try:
            values = pa.array(objects, from_pandas=True)
        except OverflowError:
            values = pa.array(objects, pa.decimal128(casts.DECIMAL_DIGITS_MAX))
        # The first value chooses the type (tests/assumptions/pyarrow-first-value-changes-the-others.sh).
        if pa.types.is_temporal(values.type) and not all(map(is_same_time, values.to_pylist(), objects)):
            raise ValueError("its dates or times differ in type, precision or the presence of a zone")
        return values
    except (pa.ArrowException, OverflowError, TypeError, ValueError) as error:
        raise SynodError(f"cannot write the column '{name}': {error}; convert it to one type, such as str") from None


def is_same_time(a, b):
    """Python finds times in different zones unequal during the hour that the clocks repeat."""
    is_zoned = all(isinstance(value, datetime.datetime) and value.tzinfo for value in (a, b))
    return a.astimezone(datetime.timezone.utc) == b.astimezone(datetime.timezone.utc) if is_zoned else a == b


def pandas_column(name, series):
    if series.dtype != object:
        return pa.array(series, from_pandas=True)
    return objects_array(name, [None if missing else value for value, missing in zip(series, series.isna())])


def polars_column(series):
    """Arrow has no 128-bit integers, and would receive the addresses of objects
    (tests/assumptions/polars-exports-object-addresses.sh).
    """
    if str(series.dtype) in ("Object", "Int128", "UInt128"):
        return objects_array(series.name, series.to_list())
    return series.to_arrow()


def duckdb_types_check(result):
    for name, kind, *_ in result.description or ():
        if str(kind) in DUCKDB_LOSSY_TYPES:
            raise SynodError(f"cannot write the column '{name}': DuckDB exports {kind} inexactly; cast it to VARCHAR")


def pandas_table(frame):
    numbered = list(frame.index.names) == [None] and (frame.index.dtype.kind in "iu" or len(frame) == 0)
    frame = frame.to_frame() if frame.ndim == 1 else frame
    frame = frame if numbered else frame.reset_index()
    return pa.table([pandas_column(*column) for column in frame.items()], list(map(str, frame.columns)))


def batches_of(frame):
    """Yields the record batches of a local frame."""
    if library_of(frame) == "pandas":
        frame = pandas_table(frame)
    if library_of(frame) == "polars" and hasattr(frame, "get_columns"):
        frame = pa.table(list(map(polars_column, frame)), frame.columns)
    if hasattr(frame, "collect_batches"):  # a LazyFrame of Polars
        for part in frame.collect_batches():
            yield from batches_of(part)
    elif hasattr(frame, "to_arrow_reader"):  # a relation or an executed query of DuckDB
        duckdb_types_check(frame)
        yield from frame.to_arrow_reader(CHUNK_ROWS)
    elif hasattr(frame, "scanner"):
        yield from frame.scanner().to_batches()
    elif hasattr(frame, "__arrow_c_stream__"):
        yield from pa.RecordBatchReader.from_stream(frame)
    else:
        for batch in frame:
            if not isinstance(batch, pa.RecordBatch):
                raise SynodError(f"cannot write this {frame.__class__.__name__}; pass a data frame or record batches")
            yield batch


def template_parse(key):
    """Returns [(literal bytes, the column that follows or None), ...]."""
    with contextlib.suppress(ValueError):
        parts = list(string.Formatter().parse(key))
        if not any(form or conversion for _, _, form, conversion in parts):
            return [(literal.encode(), name) for literal, name, _, _ in parts]
    raise SynodError(f"invalid key template '{key}'; write {{column}} for a column, and double other braces")


def column_cells(batch, name, cells_of, keys=None):
    """Returns cells_of(column). An error names the column, and the row's key if that is known."""
    try:
        return cells_of(batch[name])
    except (TypeError, ValueError) as error:
        place = ""
        if keys and isinstance(error, ValueError):
            for row in range(len(keys)) if len(keys) > 1 else ():
                column_cells(batch[row:row + 1], name, cells_of, keys[row:row + 1])
            place = f" of key {shown(keys[0])}"
        raise SynodError(f"cannot write the column '{name}'{place}: {error}") from None


def rounded_keys_check(name, values):
    limit = {pa.float32(): 2.0 ** 24, pa.float64(): 2.0 ** 53}.get(values.type)
    if limit and pc.any(pc.greater_equal(pc.abs(values), limit)).as_py():
        warnings.warn(f"the keys use the column '{name}', whose floats are so large that they may have lost "
                      "digits; load it as integers or text")


class FrameWriter:
    """An open write of one frame. Tasks receive it as a pickle, which contains the password."""

    def __init__(self, cluster, key, kind, expire_s):
        if kind not in ("hash", "json"):
            raise SynodError(f"cannot write rows as the type '{kind}'; use hash or json")
        if expire_s is not None and not 1 <= expire_s < 1 << 40:
            raise SynodError(f"the option 'expire' must be a number of seconds from 1 to 2^40, not {expire_s}")
        self.kind, self.key_column = kind, None if "{" in key else key
        self.template = template_parse(key) if "{" in key else [(b"", key)]
        self.open_write = Write(cluster)
        self.expire_at_ms = expire_s and int((self.open_write.start_s + expire_s) * 1000)

    def task(self, frame, number):
        """Writes one partition, and yields its keys as record batches."""
        for keys, values in self.chunks(frame):
            self.store(keys, values, number)
            yield pa.record_batch([pa.array(keys, pa.binary())], ["key"])

    def store(self, keys, values, task=0):
        self.open_write.replace(self.kind, zip(keys, values), self.expire_at_ms, task)

    def chunks(self, frame):
        """Yields (keys, values) for at most CHUNK_ROWS rows at a time."""
        for batch in batches_of(frame):
            self._columns_check(batch.schema.names)
            fields = [field for field in batch.schema if field.name != self.key_column]
            for start in range(0, batch.num_rows, CHUNK_ROWS):
                chunk = batch.slice(start, CHUNK_ROWS)
                keys = self._keys(chunk)
                yield keys, (hashes if self.kind == "hash" else documents)(chunk, fields, keys)

    def _columns_check(self, names):
        if len(set(names)) < len(names):
            raise SynodError(f"cannot write two columns named '{max(names, key=names.count)}'; rename one")
        for _, name in self.template:
            if name is not None and name not in names:
                raise SynodError(f"the frame has no column '{name}' for the keys, only {', '.join(names)}; "
                                 "set key to a column, or to a template such as 'order:{id}'")

    def _keys(self, chunk):
        parts = []
        for literal, name in self.template:
            parts.append([literal] * chunk.num_rows)
            if name is not None:
                parts.append(column_cells(chunk, name, texts.field_cells))
                rounded_keys_check(name, chunk[name])
                if None in parts[-1]:
                    raise SynodError(f"a row has no key, because its column '{name}' is null; fill or remove such rows")
        return list(map(b"".join, zip(*parts)))


def hashes(chunk, fields, keys):
    names, values = [field.name.encode() for field in fields], []
    for key, *cells in zip(keys, *(column_cells(chunk, field.name, texts.field_cells, keys) for field in fields)):
        if cells.count(None) == len(cells):
            raise SynodError(f"cannot write key {shown(key)}: all its columns are null, and a hash needs a "
                             "field; remove such rows, or set type='json'")
        values.append(zip(names, cells))
    return values


def documents(chunk, fields, keys):
    names = [texts.json_string(field.name.encode()) for field in fields]
    forms = [texts.embedded_cells if field.metadata == casts.JSON_METADATA else texts.json_cells for field in fields]
    columns = [column_cells(chunk, field.name, form, keys) for field, form in zip(fields, forms)]
    return [texts.json_object(names, cells) for _, *cells in zip(keys, *columns)]
