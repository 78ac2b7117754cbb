"""Keys of a snapshot as a table for pyarrow, DuckDB, Polars and pandas (docs/reference/arrow.md).

Distributed engines send the table's pieces() to their workers.
"""
import contextlib
import warnings

import pyarrow as pa
import pyarrow.dataset as ds
import pyarrow.fs

from . import casts
from .cluster import SynodError
from .columns import COLUMNS_MAX, Piece, Rows, schema_select
from .inference import Inference, InferenceWarning, KeyInference
from .parallel import ParallelRead
from .snapshot import Snapshot


def read_arrow(source, match="*", schema=None, *, type="hash", elements=False, key="key", sources=None,
               types=None, errors="raise", splits=16, threads=4, progress=None):
    """Returns a Table of the keys of one `type` that match a pattern. Each query reads them anew.

    source:   a URL or a Cluster, for a new snapshot; or a Snapshot, to share it between tables
    schema:   {column: type} or a pyarrow.Schema; None infers it by reading all rows
    type:     hash, json, string, stream, list, set or zset
    elements: makes each field of a hash a row
    key:      the name of the key's column, or None to omit it
    sources:  {column: ".field" or "$.json.path"}, for columns that are not named like their field
    types:    {column: type}, for the columns whose type is not to be inferred
    errors:   "raise" or "null", for values that do not fit their type
    splits:   the approximate number of pieces, of which a scan reads `threads` at a time
    progress: whether long scans show progress; by default they do if stderr is a terminal
    """
    rows = Rows(match, type, elements)
    if errors not in ("raise", "null"):
        raise SynodError(f"the option 'errors' must be 'raise' or 'null', not {errors!r}")
    if splits < 1 or threads < 1:
        raise SynodError("the options 'splits' and 'threads' must be at least 1")
    if types and schema is not None:
        raise SynodError("the option 'types' applies only without a schema; add these types to the schema")
    sources = named_sources(rows, key, sources or {}, schema)
    owned = not isinstance(source, Snapshot)
    snapshot = Snapshot(source).close_when_unused() if owned else source
    try:
        read = ParallelRead(rows, snapshot.splits(splits), threads, progress)
        if schema is None:
            sources = with_found_fields(read, sources)
            schema = inferred_types(read, sources, types_of(types or {}))
        return Table(snapshot, owned, read, *declared_columns(rows, schema, sources), errors)
    except BaseException:
        if owned:  # a notebook keeps the traceback, and with it the snapshot
            snapshot.abandon()
        raise


# ---- schemas ----

def types_of(schema):
    if isinstance(schema, pa.Schema):
        return {field.name: field for field in schema}
    if not isinstance(schema, dict):
        raise SynodError("the schema must be a pyarrow.Schema, or a dict such as {'amount': 'int64'}")
    return schema


def named_sources(rows, key, chosen, schema):
    """Returns {column: source} for the key, the type's fixed columns and the caller's choices."""
    for name in chosen if schema is not None else ():
        if name not in types_of(schema):
            raise SynodError(f"the column '{name}' has a source but no type; add it to the schema")
    defaults = [(key, "@key")] if key else []
    defaults += [(name, source) for name, (source, _) in rows.fixed.items()]
    named = {}
    for name, source in [pair for pair in defaults if pair[1] not in chosen.values()] + list(chosen.items()):
        column_add(named, name, source)
    return named


def column_add(sources, name, source):
    """Rejects names that differ only in case too, because DuckDB returns the first such column for
    both, even if the name is quoted.
    """
    folded = name.encode().lower()
    for other in sources:
        if other.encode().lower() == folded and (other, sources[other]) != (name, source):
            clash = f"the column '{name}'" if other == name else f"the columns '{other}' and '{name}', which SQL confuses"
            raise SynodError(f"both {sources[other]} and {source} would be {clash}; rename one, "
                             f"as in sources={ {'_' + other: sources[other]} }")
    sources[name] = source


def declared_columns(rows, schema, sources):
    """Returns the Arrow schema and each column's source. Undeclared fixed columns come first."""
    declared, defaults = types_of(schema), dict(rows.fixed.values())
    types = {name: defaults.get(source) or "string" for name, source in sources.items() if name not in declared}
    types.update(declared)
    columns = {}
    for name in types:
        column_add(columns, name, sources.get(name) or rows.field_source(name))
    return pa.schema([casts.field_of(name, kind) for name, kind in types.items()]), columns


def names_of(cell):
    """Yields the strings in a cell of @names."""
    end = 0
    while end < len(cell):
        start = end + 4
        end = start + int.from_bytes(cell[end:start], "little")
        yield cell[start:end]


def with_found_fields(read, sources):
    """Returns `sources` with a column for every field that any row has."""
    if not read.rows.has_fields:
        return sources
    sources, names, failure = dict(sources), set(), f"cannot infer the schema of {read.rows.match}"
    remedy = "declare a schema" + (", or set elements=True" if read.rows.kind == "hash" else "")
    with contextlib.closing(read.scan(["@names"], "finding the fields of")) as scan:
        for _, cells in scan:
            shapes = cells.text["@names"].unique()
            if shapes.null_count and "@value" not in sources.values():
                raise SynodError(f"{failure}: some documents are not objects; add a column for the "
                                 "whole document with sources={'document': '@value'}")
            for shape in shapes.drop_null().to_pylist():
                names.update(names_of(shape))
            if len(sources) + len(names) > COLUMNS_MAX:
                raise SynodError(f"{failure}: it has more than {COLUMNS_MAX} columns; {remedy}")
    for name in sorted(names):
        try:
            casts.require(b"\0" not in name)  # ends a name in Arrow's C interface
            source = read.rows.field_source(name.decode())
        except ValueError:
            raise SynodError(f"{failure}: the field name {name[:100]!r} is not text; {remedy}") from None
        if source not in sources.values():
            column_add(sources, name.decode(), source)
    return sources


def inferred_types(read, sources, chosen):
    """Returns {column: type}. Reads all rows for the columns that are not in `chosen`."""
    for name in set(chosen) - set(sources):
        raise SynodError(f"the option 'types' names the column '{name}', but the columns are {', '.join(sources)}")
    fixed = dict(read.rows.fixed.values())
    types = {name: chosen.get(name, fixed.get(source)) for name, source in sources.items()}
    inferences = {name: KeyInference() if source == "@key" else Inference()
                  for name, source in sources.items() if types[name] is None}
    with contextlib.closing(read.scan([sources[name] for name in inferences], "finding the types of")) as scan:
        for _, cells in scan:
            for name, inference in inferences.items():
                inference.add(cells.text[sources[name]], cells.kinds[sources[name]])
    for name, inference in inferences.items():
        types[name] = inference.field(name)
        if warning := inference.warning(name):
            warnings.warn(f"{read.rows.match}: {warning}", InferenceWarning, stacklevel=3)
    return types


# ---- tables ----

class Table(ds.FileSystemDataset):
    """The result of read_arrow. It holds no rows, and any number of scans may run at once.

    DuckDB passes a query's columns to scanner() only if the object is a pyarrow Dataset. Python
    cannot implement a Dataset's C++ side, so that side is one missing file. Functions that bypass
    scanner() then fail, instead of finding no rows.
    """

    def __init__(self, snapshot, owned, read, schema, sources, errors):
        form, files = ds.IpcFileFormat(), pyarrow.fs.LocalFileSystem()
        missing = form.make_fragment("/this function needs to_reader() or to_table() of a synod table", files)
        super().__init__([missing], schema, form, files)
        self.snapshot, self._owned, self._read, self._sources = snapshot, owned, read, sources
        self._pieces = {split: Piece(split, read.rows, schema, sources, errors) for split in read.splits}

    def __repr__(self):
        columns = ", ".join(f"{field.name}: {field.type}" for field in self.schema)
        return f"<synod table {self._read.rows.match} ({columns})>"

    def __reduce__(self):
        raise TypeError("a synod table cannot be pickled; send its pieces() instead")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        """Drops the snapshot if read_arrow created it."""
        if self._owned:
            self.snapshot.abandon()

    def pieces(self):
        """Returns one Piece per split. Keep this table, or its snapshot, while they are read."""
        return list(self._pieces.values())

    def scanner(self, columns=None, filter=None, **_tuning):
        """Returns a Scanner. The inherited to_table, to_batches, head and count_rows call this."""
        if isinstance(columns, dict):
            raise SynodError("a synod table cannot compute columns; pass a list of names")
        return Scanner(self, schema_select(self.schema, columns), filter)

    def filter(self, expression):
        raise SynodError("a synod table is filtered while it is read; use to_table(filter=...)")

    def to_reader(self, columns=None, filter=None):
        """Returns a pyarrow.RecordBatchReader, which can be read once."""
        return self.scanner(columns, filter).to_reader()

    def __arrow_c_schema__(self):
        return self.schema.__arrow_c_schema__()

    def __arrow_c_stream__(self, requested_schema=None):
        return self.to_reader().__arrow_c_stream__(requested_schema)

    def to_pandas(self, columns=None, filter=None):
        """Returns a DataFrame. Integers and booleans have a nullable type only if some are null."""
        rows = self.scanner(columns, filter).to_table()
        return rows.to_pandas(types_mapper=pandas_type).astype(
            {field.name: field.type.to_pandas_dtype() for field, values in zip(rows.schema, rows.columns)
             if is_masked(field.type) and not values.null_count})

    def to_polars(self):
        """Returns a LazyFrame. Polars itself evaluates the filters that it pushes down."""
        import polars
        from polars.io.plugins import register_io_source

        def frames(columns, predicate, limit, _batch_size):
            for batch in first_rows(self.scanner(columns).to_batches(), limit):
                # A batch without columns would lose its rows (tests/assumptions/polars-batch-without-columns.sh).
                frame = polars.from_arrow(pa.Table.from_batches([batch]))
                yield frame if predicate is None else frame.filter(predicate)
        return register_io_source(frames, schema=polars.from_arrow(self.schema.empty_table()).schema)

    def _batches(self, columns):
        schema, rows, empty = schema_select(self.schema, columns), self._read.rows, True
        with contextlib.closing(self._read.scan([self._sources[name] for name in columns], "reading")) as scan:
            for split, cells in scan:
                empty = False
                yield self._pieces[split].batch(cells, schema)
        if empty:
            warnings.warn(f"no rows of the type {rows.kind} match {rows.match}; check the pattern and "
                          "the option 'type'")


def is_masked(kind):
    return pa.types.is_integer(kind) or pa.types.is_boolean(kind)


def pandas_type(kind):
    """Returns the dtype for an Arrow type, or None for pandas's default.

    NumPy's integers become floats beside a null, which rounds them. Arrow's dtypes compute
    differently (tests/assumptions/pandas-arrow-integers-truncate.sh), so they only replace Python objects.
    """
    import pandas
    if is_masked(kind):
        return pandas.api.types.pandas_dtype("boolean" if kind == pa.bool_() else str(kind).replace("u", "U").replace("i", "I"))
    is_native = (pa.types.is_floating, pa.types.is_timestamp, pa.types.is_duration, pa.types.is_string, pa.types.is_large_string)
    return None if any(applies(kind) for applies in is_native) else pandas.ArrowDtype(kind)


def first_rows(batches, limit):
    """Yields the batches up to `limit` rows in all, or without a limit if that is None."""
    with contextlib.closing(batches):
        for batch in batches:
            yield batch[:limit]
            if limit is not None and (limit := limit - batch.num_rows) <= 0:
                return


def columns_with_filter(schema, columns, expression):
    """Returns `columns` and those that the expression needs. pyarrow cannot list the latter."""
    def suffice(names):
        try:
            ds.Scanner.from_batches(iter(()), schema=schema_select(schema, names), filter=expression)
        except pa.ArrowInvalid:
            return False
        return True

    if "FieldPath(" in str(expression):  # refers to a column by its position
        return schema.names
    if suffice(columns):
        return columns
    schema.empty_table().filter(expression)  # reports an invalid expression
    return [name for name in schema.names
            if name in columns or not suffice([other for other in schema.names if other != name])]


class Scanner:
    """Chosen columns and rows of a Table. pyarrow's own Scanner would read ahead without a bound
    (tests/assumptions/pyarrow-scanner-drains-its-source.sh).
    """

    def __init__(self, table, schema, expression):
        self._table, self.projected_schema, self._filter = table, schema, expression

    def to_batches(self):
        names = self.projected_schema.names
        needed = list(dict.fromkeys(names))
        if self._filter is not None:
            needed = columns_with_filter(self._table.schema, needed, self._filter)
        with contextlib.closing(self._table._batches(needed)) as batches:
            for batch in batches:
                if self._filter is None:
                    yield batch.select(names)
                else:
                    rows = ds.InMemoryDataset(batch).to_table(filter=self._filter, use_threads=False)
                    yield from (part.select(names) for part in rows.to_batches())

    def to_reader(self):
        return pa.RecordBatchReader.from_batches(self.projected_schema, self.to_batches())

    def to_table(self):
        return pa.Table.from_batches(self.to_batches(), self.projected_schema)

    def head(self, num_rows):
        return pa.Table.from_batches(first_rows(self.to_batches(), num_rows), self.projected_schema)

    def count_rows(self):
        return sum(batch.num_rows for batch in self._table.scanner([], self._filter).to_batches())
