/* A field is encoded as: kind:1 | name (blob) | number:8 | text (blob) */
#include "base/fields.h"
#include "base/mem.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>

struct field_name field_name(const char *format, ...)
{
    struct field_name name;
    va_list args;
    va_start(args, format);
    (void)vsnprintf(name.text, sizeof name.text, format, args);
    va_end(args);
    return name;
}

/* ---- writing ---- */

void fields_add(struct fields *f, const struct field *field)
{
    buf_u8(&f->encoded, (uint8_t)field->kind);
    buf_blob(&f->encoded, field->name);
    buf_u64(&f->encoded, field->number);
    buf_blob(&f->encoded, field->text);
}

void fields_heading(struct fields *f, const char *name)
{
    fields_add(f, &(struct field){FIELD_IS_HEADING, bytes_str(name)});
}

void fields_i64(struct fields *f, const char *name, int64_t value)
{
    fields_add(f, &(struct field){FIELD_IS_SIGNED, bytes_str(name), (uint64_t)value});
}

void fields_u64(struct fields *f, const char *name, uint64_t value)
{
    fields_add(f, &(struct field){FIELD_IS_UNSIGNED, bytes_str(name), value});
}

void fields_millionths(struct fields *f, const char *name, uint64_t value)
{
    fields_add(f, &(struct field){FIELD_IS_MILLIONTHS, bytes_str(name), value});
}

void fields_hundredths(struct fields *f, const char *name, double value, const char *unit)
{
    fields_add(f, &(struct field){FIELD_IS_HUNDREDTHS, bytes_str(name),
                                  (uint64_t)(value * 100 + 0.5), bytes_str(unit)});
}

void fields_size(struct fields *f, const char *name, uint64_t bytes)
{
    fields_add(f, &(struct field){FIELD_IS_SIZE, bytes_str(name), bytes});
}

void fields_record(struct fields *f, const char *name, const struct fields *members)
{
    fields_add(
        f, &(struct field){FIELD_IS_RECORD, bytes_str(name), .text = buf_bytes(&members->encoded)});
}

void fields_bytes(struct fields *f, const char *name, struct bytes text)
{
    fields_add(f, &(struct field){FIELD_IS_TEXT, bytes_str(name), .text = text});
}

void fields_text(struct fields *f, const char *name, const char *text)
{
    fields_bytes(f, name, bytes_str(text));
}

void fields_printf(struct fields *f, const char *name, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    size_t size = (size_t)vsnprintf(NULL, 0, format, args);
    va_end(args);
    char *text = mem_alloc(size + 1);
    va_start(args, format);
    (void)vsnprintf(text, size + 1, format, args);
    va_end(args);
    fields_bytes(f, name, bytes_of(text, size));
    mem_free(text);
}

/* ---- reading ---- */

bool fields_next(struct reader *encoded, struct field *out)
{
    if (!reader_remaining(encoded)) return false;
    out->kind = (enum field_kind)reader_u8(encoded);
    out->name = reader_blob(encoded);
    out->number = reader_u64(encoded);
    out->text = reader_blob(encoded);
    return !encoded->bad;
}

bool fields_find(const struct fields *f, const char *name, struct field *out)
{
    struct bytes wanted = bytes_str(name);
    for (struct reader r = reader_of(buf_bytes(&f->encoded)); fields_next(&r, out);)
        if (out->kind != FIELD_IS_HEADING && bytes_equal(out->name, wanted)) return true;
    return false;
}

int64_t fields_integer(const struct fields *f, const char *name)
{
    struct field found;
    if (!fields_find(f, name, &found)) return 0;
    bool fits = found.kind == FIELD_IS_SIGNED ||
                (found.kind == FIELD_IS_UNSIGNED && found.number <= INT64_MAX);
    return fits ? (int64_t)found.number : 0;
}

static void put_size(uint64_t bytes, struct buf *out)
{
    const char *unit = "BKMGTP";
    double number = (double)bytes;
    for (; number >= 1024 && unit[1]; unit++) number /= 1024;
    buf_printf(out, "%.*f%c", *unit == 'B' ? 0 : 2, number, *unit);
}

static void put_record(struct bytes encoded, struct buf *out)
{
    struct field member;
    for (struct reader r = reader_of(encoded); fields_next(&r, &member);) {
        buf_append_bytes(out, member.name);
        buf_u8(out, '=');
        field_put_value(&member, out);
        if (reader_remaining(&r)) buf_u8(out, ',');
    }
}

void field_put_value(const struct field *field, struct buf *out)
{
    switch (field->kind) {
    case FIELD_IS_HEADING: return;
    case FIELD_IS_TEXT: return buf_append_bytes(out, field->text);
    case FIELD_IS_SIGNED: return buf_printf(out, "%" PRId64, (int64_t)field->number);
    case FIELD_IS_UNSIGNED: return buf_printf(out, "%" PRIu64, field->number);
    case FIELD_IS_SIZE: return put_size(field->number, out);
    case FIELD_IS_RECORD: return put_record(field->text, out);
    case FIELD_IS_HUNDREDTHS:
        buf_printf(out, "%" PRIu64 ".%02" PRIu64, field->number / 100, field->number % 100);
        return buf_append_bytes(out, field->text);
    case FIELD_IS_MILLIONTHS:
        return buf_printf(out, "%" PRIu64 ".%06" PRIu64, field->number / 1000000,
                          field->number % 1000000);
    }
}

void fields_put_text(const struct fields *f, struct buf *out)
{
    struct field field;
    size_t start = out->size;
    for (struct reader r = reader_of(buf_bytes(&f->encoded)); fields_next(&r, &field);) {
        bool is_heading = field.kind == FIELD_IS_HEADING;
        if (is_heading) buf_append_bytes(out, out->size > start ? BYTES("\r\n# ") : BYTES("# "));
        buf_append_bytes(out, field.name);
        if (!is_heading) buf_u8(out, ':');
        field_put_value(&field, out);
        buf_append_bytes(out, BYTES("\r\n"));
    }
}
