#include "redis/protocol/reply_parse.h"

#define NUMBER_BYTES_MAX 20 /* digits and sign of an int64 */

/* Finds the line after the type byte, which may have up to `size_max` bytes. Returns the offset
 * after its CR LF, REPLY_INCOMPLETE or REPLY_MALFORMED. */
static int64_t parse_line(struct bytes in, size_t size_max, struct bytes *line)
{
    size_t end = 1;
    for (; end < in.size && in.data[end] != '\r'; end++)
        if (in.data[end] == '\n' || end > size_max) return REPLY_MALFORMED;
    if (end + 2 > in.size) return REPLY_INCOMPLETE;
    *line = bytes_of(in.data + 1, end - 1);
    return in.data[end + 1] == '\n' ? (int64_t)end + 2 : REPLY_MALFORMED;
}

/* Parses an element that is one line. */
static int64_t parse_scalar(struct bytes in, enum reply_type type, struct parsed_reply *out)
{
    *out = (struct parsed_reply){.type = type};
    int64_t size = parse_line(in, REPLY_PARSE_BYTES_MAX, &out->bytes);
    if (size <= 0) return size;
    bool valid = true;
    if (type == REPLY_TYPE_ERROR) *out = reply_of_failure(FAILURE_OWN, out->bytes);
    if (type == REPLY_TYPE_NIL) valid = out->bytes.size == 0;
    if (type == REPLY_TYPE_INTEGER) valid = bytes_to_i64(out->bytes, &out->number);
    if (type == REPLY_TYPE_BOOLEAN) {
        out->number = bytes_equal(out->bytes, BYTES("t"));
        valid = out->number || bytes_equal(out->bytes, BYTES("f"));
    }
    return valid ? size : REPLY_MALFORMED;
}

/* Parses an element that starts with a length: a string, or the head of an aggregate. */
static int64_t parse_counted(struct bytes in, enum reply_type type, struct parsed_reply *out)
{
    struct bytes line;
    int64_t count, head = parse_line(in, NUMBER_BYTES_MAX, &line);
    if (head <= 0) return head;
    if (!bytes_to_i64(line, &count) || count > REPLY_PARSE_BYTES_MAX) return REPLY_MALFORMED;
    if (count == -1 && (type == REPLY_TYPE_STRING || type == REPLY_TYPE_ARRAY)) {
        *out = (struct parsed_reply){.type = REPLY_TYPE_NIL};
        return head;
    }
    if (count < (type == REPLY_TYPE_VERBATIM ? 4 : 0)) return REPLY_MALFORMED;
    struct bytes rest = bytes_of(in.data + head, in.size - (size_t)head);
    *out = (struct parsed_reply){.type = type, .bytes = rest};
    if (reply_is_aggregate(*out)) {
        bool has_pairs = type == REPLY_TYPE_MAP || type == REPLY_TYPE_ATTRIBUTE;
        out->number = (has_pairs ? 2 * count : count) + (type == REPLY_TYPE_ATTRIBUTE);
        return head;
    }
    if (rest.size < (size_t)count + 2) return REPLY_INCOMPLETE;
    if (memcmp(rest.data + count, "\r\n", 2) != 0) return REPLY_MALFORMED;
    out->bytes.size = (size_t)count;
    if (type == REPLY_TYPE_ERROR) *out = reply_of_failure(FAILURE_OWN, out->bytes);
    return head + count + 2;
}

int64_t reply_parse_element(struct bytes in, struct parsed_reply *out)
{
    if (!in.size) return REPLY_INCOMPLETE;
    switch (in.data[0]) {
    case '+': return parse_scalar(in, REPLY_TYPE_SIMPLE, out);
    case '-': return parse_scalar(in, REPLY_TYPE_ERROR, out);
    case ':': return parse_scalar(in, REPLY_TYPE_INTEGER, out);
    case '_': return parse_scalar(in, REPLY_TYPE_NIL, out);
    case '#': return parse_scalar(in, REPLY_TYPE_BOOLEAN, out);
    case ',': return parse_scalar(in, REPLY_TYPE_DOUBLE, out);
    case '(': return parse_scalar(in, REPLY_TYPE_BIG_NUMBER, out);
    case '$': return parse_counted(in, REPLY_TYPE_STRING, out);
    case '=': return parse_counted(in, REPLY_TYPE_VERBATIM, out);
    case '!': return parse_counted(in, REPLY_TYPE_ERROR, out);
    case '*': return parse_counted(in, REPLY_TYPE_ARRAY, out);
    case '~': return parse_counted(in, REPLY_TYPE_SET, out);
    case '>': return parse_counted(in, REPLY_TYPE_PUSH, out);
    case '%': return parse_counted(in, REPLY_TYPE_MAP, out);
    case '|': return parse_counted(in, REPLY_TYPE_ATTRIBUTE, out);
    default: return REPLY_MALFORMED;
    }
}

/* Returns the size of `count` consecutive replies that are nested in `depth` aggregates. */
static int64_t size_of_items(struct bytes in, int64_t count, unsigned depth)
{
    int64_t total = 0;
    if (depth > REPLY_PARSE_DEPTH_MAX) return REPLY_MALFORMED;
    while (count--) {
        struct parsed_reply o;
        int64_t size = reply_parse_element(bytes_of(in.data + total, in.size - (size_t)total), &o);
        if (size > 0 && reply_is_aggregate(o) && o.number) {
            total += size;
            size = size_of_items(o.bytes, o.number, depth + 1);
        }
        if (size <= 0) return size;
        total += size;
    }
    return total;
}

int64_t reply_parse_size(struct bytes in)
{
    return in.size ? size_of_items(in, 1, 0) : REPLY_INCOMPLETE;
}

/* Consumes one element of `in`. */
static struct parsed_reply parse_value(struct bytes *in)
{
    struct parsed_reply o;
    int64_t size = reply_parse_element(*in, &o);
    if (size <= 0)
        return reply_of_failure(
            FAILURE_NO_REPLY,
            BYTES("UNKNOWN no reply was received; the command may or may not have been executed"));
    *in = bytes_of(in->data + size, in->size - (size_t)size);
    return o;
}

struct parsed_reply reply_parse(struct bytes reply)
{
    return parse_value(&reply);
}

bool reply_parse_next(struct parsed_reply *array, struct parsed_reply *item)
{
    if (array->type != REPLY_TYPE_ARRAY || !array->number || !array->bytes.size) return false;
    array->number--;
    *item = parse_value(&array->bytes);
    return true;
}
