"""The Spark data source "synod" (docs/how-to/spark.md).

Spark plans, runs tasks and commits in different processes, so the objects here are pickled and
hold no connections. The reader has no pushFilters, because PySpark 4.1 keeps a pushed filter for
later queries on the same DataFrame, which then lose rows (findings/pyspark-pushed-filter-sticks.sh).
"""
import time

import pyarrow
from pyspark import TaskContext
from pyspark.sql import types
from pyspark.sql.datasource import (DataSource, DataSourceArrowWriter, DataSourceReader,
                                    InputPartition, WriterCommitMessage)
from pyspark.sql.pandas.types import to_arrow_schema

from .cluster import Cluster, Session, SynodError
from .snapshot import Renewal, snapshot_create, snapshot_splits
from .write import FENCE_PREFIX, Write, delete_matching

KINDS = ("string", "hash", "list", "set", "zset", "stream", "json")
CONNECTION_OPTIONS = ("user", "password", "tls_ca_cert", "tls_cert", "tls_key")
COMMON_OPTIONS = ("url", "db", "type", "match", *CONNECTION_OPTIONS)
READ_OPTIONS = (*COMMON_OPTIONS, "binary", "splits", "snapshot", "lease")
WRITE_OPTIONS = (*COMMON_OPTIONS, "expire")
DEFAULT_SPLITS = 32
DEFAULT_LEASE_S = 600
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

def struct(**fields):
    return types.StructType([types.StructField(name, kind) for name, kind in fields.items()])


def read_schema(options):
    binary = option_choice(options, "binary", ("true", "false"), "false") == "true"
    item = types.BinaryType() if binary else types.StringType()
    fields = types.ArrayType(struct(field=item, value=item))  # not a map: a field may repeat
    values = {
        "string": item,
        "json": item,
        "hash": types.MapType(item, item),
        "list": types.ArrayType(item),
        "set": types.ArrayType(item),
        "zset": types.ArrayType(struct(member=item, score=types.DoubleType())),
        "stream": types.ArrayType(struct(id=types.StringType(), fields=fields)),
    }
    return struct(key=item, value=values[option_choice(options, "type", KINDS)])


def pairs(flat):
    return list(zip(flat[::2], flat[1::2]))


def value_from_reply(kind, value):
    if kind == "hash":
        return pairs(value)
    if kind == "zset":
        return [(member, float(score)) for member, score in pairs(value)]
    if kind == "stream":
        return [(entry_id, pairs(fields)) for entry_id, fields in value]
    return value


def arrow_batch(kind, records, schema):
    """Converts (key, type, value) records. Arrow rejects invalid UTF-8 in a string column."""
    columns = [r[0] for r in records], [value_from_reply(kind, r[2]) for r in records]
    try:
        return pyarrow.record_batch([pyarrow.array(column, field.type)
                                     for column, field in zip(columns, schema)], schema=schema)
    except pyarrow.ArrowInvalid:
        if len(records) > 1:
            for record in records:  # finds the key for the message
                arrow_batch(kind, [record], schema)
            raise
    raise SynodError(f"key {records[0][0][:100]!r} or its value is not valid UTF-8; "
                     "set the option 'binary' to true")


class SynodReader(DataSourceReader):
    """Reads one snapshot, which the constructor creates unless the options name one."""

    def __init__(self, options):
        options_check(options, READ_OPTIONS)
        self.schema, cluster = read_schema(options), option_cluster(options)
        self.kind, self.match = option_choice(options, "type", KINDS), options.get("match", "*")
        self.lease_s = option_number(options, "lease", DEFAULT_LEASE_S)
        self.renews = "snapshot" not in options
        count = option_number(options, "splits", DEFAULT_SPLITS)
        with Session(cluster) as session:
            snapshot_id = snapshot_create(session, self.lease_s) if self.renews else options["snapshot"]
            self.splits = snapshot_splits(session, snapshot_id, count)

    def partitions(self):
        return [InputPartition(split) for split in self.splits]

    def read(self, partition):
        # Spark does not report the end of a DataFrame's life. The tasks therefore renew the lease,
        # and the cluster releases the snapshot once it has been unused for that long.
        split, schema, renewal = partition.value, to_arrow_schema(self.schema), None
        if self.renews:
            renewal = Renewal(split.cluster, split.addresses, split.snapshot_id, self.lease_s)
        try:
            for batch, _ in split.batches(self.match, self.kind):
                if records := [r for r in batch if not r[0].startswith(FENCE_PREFIX)]:
                    yield arrow_batch(self.kind, records, schema)
        finally:
            if renewal:
                renewal.stop()


# ---- writing ----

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
        raise SynodError(f"a write needs exactly the columns key and value, not {', '.join(schema.names)}")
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
        self.expire_at_ms = expire_s and int((time.time() + expire_s) * 1000)
        self.open_write = Write(cluster)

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
        # actions on one DataFrame (findings/pyspark-pushed-filter-sticks.sh).
        self._reader = SynodReader(self.options)
        return self._reader.schema

    def reader(self, schema):
        if self._reader is None:
            raise SynodError("the schema is fixed; remove the call of schema() and cast the columns instead")
        return self._reader

    def writer(self, schema, overwrite):
        return SynodWriter(self.options, schema, overwrite)
