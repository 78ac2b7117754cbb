"""Converts stored text to Arrow's types.

Arrow's "safe" casts accept some text that does not fit, and return another value
(tests/assumptions/pyarrow-safe-cast-changes-values.sh). The functions here reject that text first.
docs/reference/arrow.md lists the text that each type accepts.
"""
import decimal
import json
import re
import uuid

import pyarrow as pa
import pyarrow.compute as pc

from .cluster import SynodError

# The kinds of JSON values in a reply of SNAPSHOT SCAN.
MISSING, NULL, BOOLEAN, INTEGER, DOUBLE, STRING = range(6)
JSON_METADATA = {b"synod": b"json"}  # marks a string column in which JSON strings keep their quotes
BLANKS_METADATA = {b"synod": b"blanks"}  # marks an inferred column in which BLANK_TEXT is null
BLANK_TEXT = "|-?(nan|NaN|NAN)"
DECIMAL_DIGITS_MAX = 38
DECIMAL_TYPE = re.compile(r"decimal(?:128)?\((\d+), *(\d+)\)")
DECIMAL_TEXT = r"[+-]?(\d+\.?\d*|\.\d+)([eE][+-]?\d{1,4})?"
DURATION_TEXT = (r"(?P<sign>-?)P(?:(?P<days>\d+)D)?(?:T(?:(?P<hours>\d+)H)?(?:(?P<minutes>\d+)M)?"
                 r"(?:(?P<seconds>\d+)(?:\.(?P<fraction>\d+?)0*)?S)?)?")
UUID_TEXT = "[[:xdigit:]]{8}(-[[:xdigit:]]{4}){3}-[[:xdigit:]]{12}"
UNIT_DIGITS = {"s": 0, "ms": 3, "us": 6, "ns": 9}


def all_true(flags):
    return pc.all(flags, min_count=0).as_py()


def matches(text, pattern):
    return pc.match_substring_regex(text, f"^(?:{pattern})$")


def all_match(text, pattern):
    return all_true(matches(text, pattern))


def has_only(text, alphabet):
    """Returns true if all bytes of the array are in `alphabet`. Much faster than all_match."""
    _, offsets, data = text.buffers()
    ends = memoryview(offsets).cast("i")
    return not data[ends[text.offset]:ends[text.offset + len(text)]].to_pybytes().translate(None, alphabet)


def longest(text):
    return pc.max(pc.binary_length(text)).as_py() or 0


def require(fits):
    if not fits:
        raise ValueError


# ---- casts: each takes a binary array, and raises ValueError unless all of its values fit ----

def to_integer(text, target):
    require(has_only(text, b"-0123456789"))
    return text.cast(target)


def to_float(text, target):
    """Rejects overflow and underflow. Also rejects NaN, as Redis does, because a filter that
    DuckDB 1.4 pushes down would lose it (tests/assumptions/duckdb-arrow-filter-loses-nan.sh).
    """
    values = text.cast(target)
    if longest(text) > 30 or not has_only(text, b"-.0123456789"):
        require(all_match(text.filter(pc.invert(pc.is_finite(values))), r"(?i)[+-]?inf(inity)?"))
        require(all_match(text.filter(pc.equal(values, 0)), r"[+-]?[0.]+([eE].*)?"))
    return values


def to_decimal(text, target):
    if has_only(text, b"-.0123456789") and longest(text) + target.scale <= DECIMAL_DIGITS_MAX:
        values = text.cast(pa.decimal128(DECIMAL_DIGITS_MAX, target.scale)).view(target)
        values.validate(full=True)  # checks the precision
        return values
    require(all_match(text, DECIMAL_TEXT))
    exact = decimal.Context(prec=target.precision, traps=[decimal.Inexact, decimal.InvalidOperation])
    unit = decimal.Decimal(f"1e-{target.scale}")
    try:
        return pa.array([cell and exact.quantize(decimal.Decimal(cell.decode()), unit)
                         for cell in text.to_pylist()], target)
    except decimal.DecimalException:
        raise ValueError from None


def to_date(text, target):
    return text.cast(pa.string()).cast(target)


def to_timestamp(text, target):
    if target.unit == "ns":  # pyarrow 21 lets other years overflow
        require(all_true(pc.greater(text, b"1678")) and all_true(pc.less(text, b"2262")))
    try:
        return to_date(text, target)
    except ValueError:  # Arrow rejects digits beyond the unit even if they are zeros
        digits = UNIT_DIGITS[target.unit]
        kept = rf"(:\d\d\.\d{{{digits}}})" if digits else r"(:\d\d)\."
        return to_date(pc.replace_substring_regex(text, kept + r"0+($|[Z+-])", r"\1\2"), target)


def to_time(text, target):
    stamps = pc.binary_join_element_wise(b"1970-01-01", text, b"T")
    return to_date(stamps, pa.timestamp(target.unit)).cast(target)


def to_duration(text, target):
    require(all_match(text, DURATION_TEXT) and all_match(text, ".*[DHMS]"))
    sign, *wholes, fraction = pc.extract_regex(text.cast(pa.string()), f"^{DURATION_TEXT}$").flatten()
    digits, fraction = UNIT_DIGITS[target.unit], pc.ascii_rtrim(fraction, "0")
    require(longest(fraction) <= digits)

    def signed(part):
        return pc.binary_join_element_wise(sign, part, "0").cast(pa.int64())
    total = signed(pc.ascii_rpad(fraction, digits, "0"))
    for part, seconds in zip(wholes, (86400, 3600, 60, 1)):
        total = pc.add_checked(total, pc.multiply_checked(signed(part), seconds * 10 ** digits))
    return total.cast(target)


def to_uuid(text, target):
    require(all_match(text, UUID_TEXT))
    return pa.array([cell and uuid.UUID(cell.decode()).bytes for cell in text.to_pylist()], pa.binary(16)).cast(target)


def cast_function(target):
    """Returns the cast to an Arrow type, or None."""
    if target in (pa.string(), pa.large_string(), pa.binary(), pa.large_binary(), pa.bool_()):
        return pc.cast
    if target in (pa.float32(), pa.float64()):
        return to_float
    if pa.types.is_decimal128(target) and 0 <= target.scale <= target.precision:
        return to_decimal
    others = ((pa.types.is_integer, to_integer), (pa.types.is_date, to_date),
              (pa.types.is_timestamp, to_timestamp), (pa.types.is_time, to_time),
              (pa.types.is_duration, to_duration), (pa.uuid().equals, to_uuid))
    return next((function for applies, function in others if applies(target)), None)


def cast_all(text, target):
    """Returns the binary array `text` as the type `target`, or None if a value does not fit."""
    if text.null_count == len(text):
        return pa.nulls(len(text), target)
    try:
        return cast_function(target)(text, target)
    except ValueError:
        return None


def cast_or_null(text, target):
    """Returns the binary array `text` as the type `target`, with null for each misfit."""
    def parts(cells):
        if (values := cast_all(cells, target)) is not None:
            return [values]
        half = len(cells) // 2
        return parts(cells[:half]) + parts(cells[half:]) if half else [pa.nulls(1, target)]

    if (values := cast_all(text, target)) is not None:
        return values
    distinct = text.dictionary_encode()
    return pa.concat_arrays(parts(distinct.dictionary)).take(distinct.indices)


def without_blanks(text):
    return pc.if_else(matches(text, BLANK_TEXT), None, text)


def json_text(text, kinds):
    """Restores the quotes and escapes of the cells that are JSON strings."""
    if STRING not in kinds:
        return text
    return pa.array([json.dumps(cell.decode("latin-1"), ensure_ascii=False).encode("latin-1")
                     if kind == STRING else cell for cell, kind in zip(text.to_pylist(), kinds)], pa.binary())


# ---- schemas ----

def readable_type(written):
    """Returns the type that a column of this Arrow type is read as."""
    if pa.types.is_dictionary(written):
        return readable_type(written.value_type)
    plain = {pa.string_view(): pa.string(), pa.binary_view(): pa.binary(), pa.null(): pa.string(),
             pa.month_day_nano_interval(): pa.duration("us")}
    return "json" if pa.types.is_nested(written) else plain.get(written, written)


def field_of(name, declared):
    """Returns the field for a type that is given as an Arrow field, an Arrow type or a name."""
    if isinstance(declared, pa.Field) and declared.metadata == BLANKS_METADATA:
        return field_of(name, declared.type).with_metadata(BLANKS_METADATA)
    if isinstance(declared, pa.Field):
        declared = "json" if declared.metadata == JSON_METADATA else declared.type
    if isinstance(declared, pa.DataType):
        declared = readable_type(declared)
    if isinstance(declared, str) and declared == "json":
        return pa.field(name, pa.string(), metadata=JSON_METADATA)
    if isinstance(declared, str) and declared == "uuid":
        declared = pa.uuid()
    try:
        digits = isinstance(declared, str) and DECIMAL_TYPE.fullmatch(declared)
        field = pa.field(name, pa.decimal128(*map(int, digits.groups())) if digits else declared)
        require(cast_function(field.type))
    except (TypeError, ValueError):
        raise SynodError(f"cannot read the column '{name}' as {declared}; use a type such as 'string', "
                         "'binary', 'bool', 'int64', 'float64', 'decimal(15,2)', 'date32', "
                         "'timestamp[us]' or 'json'") from None
    return field
