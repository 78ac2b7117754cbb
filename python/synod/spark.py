"""The Spark data source "synod" (docs/how-to/spark.md).

Spark plans, runs tasks and commits in different processes, so the objects here are pickled and
hold no connections. The reader has no pushFilters, because PySpark 4.1 keeps a pushed filter for
later queries on the same DataFrame, which then lose rows (tests/assumptions/pyspark-pushed-filter-sticks.sh).
"""
import contextlib
import json

import pyarrow
import pyarrow.compute
from pyspark import TaskContext
from pyspark.sql import types
from pyspark.sql.datasource import (DataSource, DataSourceArrowWriter, DataSourceReader,
                                    InputPartition, WriterCommitMessage)
from pyspark.sql.pandas.types import from_arrow_schema, to_arrow_schema

from .arrow import declared_columns, named_sources, names_of, read_arrow
from .cluster import Cluster, Session, SynodError
from .columns import Misfit, Piece, Rows
from .snapshot import Renewal, Snapshot, snapshot_create, snapshot_splits
from .write import Write, delete_matching

KINDS = ("string", "hash", "list", "set", "zset", "stream", "json")
CONNECTION_OPTIONS = ("user", "password", "tls_ca_cert", "tls_cert", "tls_key")
COMMON_OPTIONS = ("url", "db", "type", "match", *CONNECTION_OPTIONS)
READ_OPTIONS = (*COMMON_OPTIONS, "splits", "snapshot", "lease")
COLUMN_OPTIONS = (*READ_OPTIONS, "schema", "sources", "types", "elements", "errors")
VALUE_OPTIONS = (*READ_OPTIONS, "binary")
WRITE_OPTIONS = (*COMMON_OPTIONS, "expire")
DEFAULT_SPLITS = 32
DEFAULT_LEASE_S = 600
NOT_TEXT = "it is not valid UTF-8; set the option 'binary' to true"
NUMBERS = (types.IntegralType, types.DoubleType, types.DecimalType)
SCALARS = (types.StringType, types.BinaryType, *NUMBERS)
VALUE_SHAPES = {
    "string": "a scalar", "hash": "a map or struct of scalars", "list": "an array of scalars",
    "set": "an array of scalars", "zset": "array<struct<member, score>>",
    "stream": "array<struct<id, fields: array<struct<field, value>>>>",
    "json": "a string of JSON text",
}


# ---- options ----

def options_check(options, allowed):
    """Rejects unknown options, because a misspelled `match` or `snapshot` would change the result."""
    for name in options:
        if name.lower() not in allowed:
            raise SynodError(f"unknown option '{name}'; the options are {', '.join(allowed)}")


def option_choice(options, name, choices, default=None):
    value = options.get(name, default or "").lower()
    if value not in choices:
        raise SynodError(f"set the option '{name}' to one of {', '.join(choices)}")
    return value


def option_flag(options, name):
    return option_choice(options, name, ("true", "false"), "false") == "true"


def option_dict(options, name, example):
    try:
        return dict(json.loads(options.get(name, "{}")))
    except (TypeError, ValueError):
        raise SynodError(f"the option '{name}' must be JSON text, such as {json.dumps(example)}") from None


def option_number(options, name, default, minimum=1):
    text = options.get(name)
    if text is None:
        return default
    if not text.isdecimal() or int(text) < minimum:
        raise SynodError(f"the option '{name}' must be an integer of at least {minimum}, not '{text}'")
    return int(text)


def option_cluster(options):
    if "url" not in options:
        raise SynodError("set the option 'url', for example to redis://127.0.0.1:7001")
    return Cluster(options["url"], db=option_number(options, "db", None, minimum=0),
                   **{name: options.get(name) for name in CONNECTION_OPTIONS})


# ---- reading ----

class SnapshotReader(DataSourceReader):
    """Reads one snapshot, which the constructor creates unless the options name one.

    A subclass has schema() for Spark, and batches(split) with the columns of `arrow_schema`.
    """

    def __init__(self, options):
        self.cluster, self.arrow_schema = option_cluster(options), None
        self.lease_s = option_number(options, "lease", DEFAULT_LEASE_S)
        self.renews = "snapshot" not in options
        count = option_number(options, "splits", DEFAULT_SPLITS)
        with Session(self.cluster) as session:
            self.snapshot_id = snapshot_create(session, self.lease_s) if self.renews else options["snapshot"]
            self.splits = snapshot_splits(session, self.snapshot_id, count)

    @contextlib.contextmanager
    def renewing(self, split):
        # Spark does not report the end of a DataFrame's life. The tasks therefore renew the lease,
        # and the cluster releases the snapshot once it has been unused for that long.
        renewal = self.renews and Renewal(self.cluster, split.addresses, self.snapshot_id, self.lease_s)
        try:
            yield
        finally:
            if renewal:
                renewal.stop()

    def partitions(self):
        return [InputPartition(split) for split in self.splits]

    def read(self, partition):
        with self.renewing(partition.value):
            yield from self.batches(partition.value)


def spark_field(field):
    """Replaces the types that Spark lacks: unsigned integers, times of day, and nanoseconds."""
    if field.type == pyarrow.uint64():
        return field.with_type(pyarrow.decimal128(20, 0))
    if pyarrow.types.is_time(field.type) or getattr(field.type, "unit", None) == "ns":
        return field.with_type(pyarrow.string())
    return field


class ColumnReader(SnapshotReader):
    """Reads the rows of synod.read_arrow. Spark does not pass a query's columns to a Python source,
    so this reads all columns of the schema.
    """

    def __init__(self, options):
        options_check(options, COLUMN_OPTIONS)
        self.rows = Rows(options.get("match", "*"), option_choice(options, "type", KINDS), option_flag(options, "elements"))
        self.errors = option_choice(options, "errors", ("raise", "null"), "raise")
        self.declared, self.inferred = options.get("schema"), None
        self.sources = option_dict(options, "sources", {"city": "$.address.city"})
        self.types = option_dict(options, "types", {"zip": "string"})
        if self.types and self.declared != "infer":
            raise SynodError("the option 'types' applies only if the option 'schema' is 'infer'")
        super().__init__(options)

    def schema(self):
        if self.declared != "infer":
            return self.declared
        with self.renewing(self.splits[0]):
            table = read_arrow(Snapshot(self.cluster, self.snapshot_id), self.rows.match, type=self.rows.kind,
                               elements=self.rows.elements, sources=self.sources, types=self.types)
        self.inferred = pyarrow.schema(map(spark_field, table.schema))
        return from_arrow_schema(self.inferred, prefer_timestamp_ntz=True)

    def batches(self, split):
        schema = self.inferred or self.arrow_schema  # Spark's schema lacks the marks of JSON columns
        columns = declared_columns(self.rows, schema, named_sources(self.rows, "key", self.sources, schema))
        # Spark requires exactly its own schema. The cast rejects a null in a column that is NOT NULL.
        return (batch.cast(self.arrow_schema) for batch in Piece(split, self.rows, *columns, self.errors).batches(schema.names))


class ValueReader(SnapshotReader):
    """Reads each key as one row with the columns key and value, which SynodWriter accepts."""

    def __init__(self, options):
        options_check(options, VALUE_OPTIONS)
        kind = option_choice(options, "type", KINDS)
        self.rows = Rows(options.get("match", "*"), kind, elements=kind == "hash")
        self.item = types.BinaryType() if option_flag(options, "binary") else types.StringType()
        super().__init__(options)

    def schema(self):
        item = self.item
        fields = types.ArrayType(struct(field=item, value=item))  # not a map: a field may repeat
        collections = {
            "hash": types.MapType(item, item),
            "list": types.ArrayType(item),
            "set": types.ArrayType(item),
            "zset": types.ArrayType(struct(member=item, score=types.DoubleType())),
            "stream": types.ArrayType(struct(id=types.StringType(), fields=fields)),
        }
        return struct(key=item, value=collections.get(self.rows.kind, item))

    def batches(self, split):
        kind, item = self.rows.kind, self.arrow_schema.field("key").type
        columns = {"hash": {"id": item, "value": item}, "zset": {"id": item, "value": "float64"},
                   "stream": {"id": "string", "value": "binary"}}.get(kind, {"value": item})
        schema = pyarrow.schema({"key": item, **columns})
        batches = Piece(split, self.rows, schema, {name: "@" + name for name in schema.names}).batches()
        try:
            if kind in ("string", "json"):
                yield from batches
            else:
                yield from (collections_of(kind, batch, self.arrow_schema) for batch in whole_keys(batches))
        except Misfit as error:
            raise SynodError(f"{str(error).rpartition('; ')[0]}; {NOT_TEXT}") from None


def struct(**fields):
    return types.StructType([types.StructField(name, kind) for name, kind in fields.items()])


def key_offsets(batch):
    """Returns the first row of each key, followed by the number of rows."""
    return [0, *pyarrow.compute.run_end_encode(batch["key"]).run_ends.to_pylist()]


def whole_keys(batches):
    """Regroups batches of elements, so that all elements of a key are in one batch."""
    last_key = []
    for batch in batches:
        start = key_offsets(batch)[-2]
        if start or last_key and last_key[0]["key"][0] != batch["key"][0]:
            yield pyarrow.concat_batches([*last_key, batch[:start]])
            last_key = []
        last_key.append(batch[start:])
    if last_key:
        yield pyarrow.concat_batches(last_key)


def entry_fields(batch, target):
    """Returns the fields of stream entries. Arrow rejects invalid UTF-8 in a string column."""
    entries = [list(zip(flat, flat)) for flat in map(names_of, batch["value"].to_pylist())]
    try:
        return pyarrow.array(entries, target)
    except pyarrow.ArrowInvalid:
        for row in range(len(entries)) if len(entries) > 1 else ():  # finds the key for the message
            entry_fields(batch[row:row + 1], target)
        raise SynodError(f"cannot read the entry {batch['id'][0]} of key '{batch['key'][0]}'; {NOT_TEXT}") from None


def collections_of(kind, batch, schema):
    """Converts a batch with one row per element to one with a row per key."""
    offsets, values, target = key_offsets(batch), batch["value"], schema.field("value").type
    if kind == "stream":
        values = entry_fields(batch, target.value_type.field("fields").type)
    if kind in ("zset", "stream"):
        values = pyarrow.StructArray.from_arrays([batch["id"], values], fields=list(target.value_type))
    nested = (pyarrow.MapArray.from_arrays(offsets, batch["id"], values, target) if kind == "hash"
              else pyarrow.ListArray.from_arrays(offsets, values, target))
    return pyarrow.record_batch([batch["key"].take(offsets[:-1]), nested], schema=schema)


# ---- writing ----

def write_partitions(writer, frame):
    """Serves synod.write_arrow. Returns the number of rows, and a duplicate key or None."""
    keys = frame.mapInArrow(lambda batches: writer.task(batches, TaskContext.get().partitionId()), "key binary")
    counts = keys.groupBy("key").count()
    return counts.selectExpr("coalesce(sum(count), 0)", "min(key) FILTER (WHERE count > 1)").collect()[0]


def is_scalar(column):
    return isinstance(column, SCALARS)


def is_array_of(column, **checks):
    """Returns true for an array of structs with exactly these fields, each passing its check."""
    element = column.elementType if isinstance(column, types.ArrayType) else None
    return (isinstance(element, types.StructType) and sorted(element.names) == sorted(checks)
            and all(checks[field.name](field.dataType) for field in element))


def value_type_fits(kind, column):
    if kind in ("string", "json"):
        return is_scalar(column)
    if kind == "hash" and isinstance(column, types.StructType):
        return all(is_scalar(field.dataType) for field in column)
    if kind == "hash":
        return isinstance(column, types.MapType) and is_scalar(column.keyType) and is_scalar(column.valueType)
    if kind == "zset":
        return is_array_of(column, member=is_scalar, score=lambda c: isinstance(c, NUMBERS))
    if kind == "stream":
        return is_array_of(column, id=is_scalar, fields=lambda c: is_array_of(c, field=is_scalar, value=is_scalar))
    return isinstance(column, types.ArrayType) and is_scalar(column.elementType)


def write_schema_check(kind, schema):
    if sorted(schema.names) != ["key", "value"]:
        raise SynodError(f"a write needs exactly the columns key and value, not {', '.join(schema.names)}; "
                         "use synod.write_arrow to store columns as fields")
    if not is_scalar(schema["key"].dataType) or not value_type_fits(kind, schema["value"].dataType):
        raise SynodError(f"cannot write {schema.simpleString()} as type {kind}; key must be a scalar "
                         f"(string, binary, integer, double or decimal), and value {VALUE_SHAPES[kind]}")


def fields_of(structs, *names):
    """Converts Arrow structs to tuples. A null struct has null fields, which the write rejects."""
    return [tuple((item or {}).get(name) for name in names) for item in structs or ()]


def value_from_arrow(kind, value):
    if kind == "hash" and isinstance(value, dict):
        return list(value.items())
    if kind == "zset":
        return fields_of(value, "member", "score")
    if kind == "stream":
        return [(entry_id, fields_of(fields, "field", "value"))
                for entry_id, fields in fields_of(value, "id", "fields")]
    return value


class SynodWriter(DataSourceArrowWriter):
    """Spark creates one writer per save(), on the driver, before it starts the writing tasks."""

    def __init__(self, options, schema, overwrite):
        options_check(options, WRITE_OPTIONS)
        cluster, self.kind = option_cluster(options), option_choice(options, "type", KINDS)
        write_schema_check(self.kind, schema)
        if overwrite != ("match" in options):
            raise SynodError("mode 'overwrite' needs the option 'match', the pattern of the keys to "
                             "delete first; mode 'append' does not accept it")
        expire_s = option_number(options, "expire", None)
        if overwrite:  # never in a task, whose retry would delete the rows of other tasks
            delete_matching(cluster, options["match"])
        self.open_write = Write(cluster)
        self.expire_at_ms = expire_s and int((self.open_write.start_s + expire_s) * 1000)

    def write(self, iterator):
        rows = ((row["key"], value_from_arrow(self.kind, row["value"]))
                for batch in iterator for row in batch.to_pylist())
        self.open_write.replace(self.kind, rows, self.expire_at_ms, TaskContext.get().partitionId())
        return WriterCommitMessage()

    def commit(self, messages):
        self.open_write.close()

    def abort(self, messages):
        self.open_write.close()


class SynodDataSource(DataSource):
    _reader = None

    @classmethod
    def name(cls):
        return "synod"

    def schema(self):
        # Spark calls this method once per load() and then pickles this object. reader() and
        # partitions() may run once per query, so a snapshot created there could differ between two
        # actions on one DataFrame (tests/assumptions/pyspark-pushed-filter-sticks.sh).
        self._reader = (ColumnReader if "schema" in self.options else ValueReader)(self.options)
        return self._reader.schema()

    def reader(self, schema):
        if self._reader is None:  # Spark skips schema() if the caller has given one
            if "snapshot" not in self.options:
                raise SynodError("declare the columns with .option('schema', 'name type, ...') instead of "
                                 ".schema(), or set the option 'snapshot', so that all queries read the same data")
            self._reader = ColumnReader(self.options)
        self._reader.arrow_schema = to_arrow_schema(schema, timezone="UTC")
        return self._reader

    def writer(self, schema, overwrite):
        return SynodWriter(self.options, schema, overwrite)
