#include "redis/protocol/reply_parse.h"

static struct parsed_reply parse_error(struct bytes text)
{
    static const char *const code[REPLY_STATUS_REJECTED] = {
        [REPLY_STATUS_UNKNOWN] = "UNKNOWN",         [REPLY_STATUS_TRYAGAIN] = "TRYAGAIN",
        [REPLY_STATUS_CLUSTERDOWN] = "CLUSTERDOWN", [REPLY_STATUS_TXNABORT] = "TXNABORT",
        [REPLY_STATUS_TXNLOST] = "TXNLOST",         [REPLY_STATUS_OOM] = "OOM",
        [REPLY_STATUS_WRONGTYPE] = "WRONGTYPE",     [REPLY_STATUS_NOGROUP] = "NOGROUP"};
    enum reply_status status = REPLY_STATUS_UNKNOWN;
    while (status < REPLY_STATUS_REJECTED && !bytes_starts_with(text, code[status])) status++;
    return (struct parsed_reply){status, REPLY_TYPE_ERROR, .bytes = text};
}

static struct parsed_reply unreadable(void)
{
    return parse_error(
        BYTES("UNKNOWN no reply was received; the command may or may not have been executed"));
}

/* Consumes `size` bytes and the CR LF after them. */
static bool take_line(struct bytes *in, size_t size, struct bytes *line)
{
    if (in->size < 2 || size > in->size - 2) return false;
    *line = bytes_of(in->data, size);
    *in = bytes_of(in->data + size + 2, in->size - size - 2);
    return true;
}

static struct parsed_reply parse_value(struct bytes *in)
{
    const uint8_t *cr = in->size ? memchr(in->data, '\r', in->size) : NULL;
    struct parsed_reply o = {0};
    struct bytes line;
    if (!cr || !take_line(in, (size_t)(cr - in->data), &line) || !line.size) return unreadable();
    struct bytes text = bytes_of(line.data + 1, line.size - 1);
    switch (line.data[0]) {
    case '-': return parse_error(text);
    case '_': return (struct parsed_reply){.type = REPLY_TYPE_NIL};
    case ':': o.type = REPLY_TYPE_INTEGER; break;
    case '$': o.type = REPLY_TYPE_STRING; break;
    case '*': o.type = REPLY_TYPE_ARRAY; break;
    default: return (struct parsed_reply){.type = REPLY_TYPE_OTHER};
    }
    if (!bytes_to_i64(text, &o.number)) return unreadable();
    if (o.type == REPLY_TYPE_INTEGER) return o;
    if (o.number < 0) return (struct parsed_reply){.type = REPLY_TYPE_NIL};
    o.bytes = *in;
    return o.type == REPLY_TYPE_ARRAY || take_line(in, (size_t)o.number, &o.bytes) ? o
                                                                                   : unreadable();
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
