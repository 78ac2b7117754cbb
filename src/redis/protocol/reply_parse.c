#include "redis/protocol/reply_parse.h"

static struct outcome error_of(struct bytes text)
{
    static const char *const code[OUTCOME_REFUSED] = {
        [OUTCOME_UNKNOWN] = "UNKNOWN",     [OUTCOME_AGAIN] = "TRYAGAIN",
        [OUTCOME_DOWN] = "CLUSTERDOWN",    [OUTCOME_ABORTED] = "TXNABORT",
        [OUTCOME_LOST] = "TXNLOST",        [OUTCOME_FULL] = "OOM",
        [OUTCOME_WRONGTYPE] = "WRONGTYPE", [OUTCOME_NOGROUP] = "NOGROUP"};
    enum outcome_status status = OUTCOME_UNKNOWN;
    while (status < OUTCOME_REFUSED && !bytes_begins(text, code[status])) status++;
    return (struct outcome){status, OUTCOME_ERROR, .bytes = text};
}

static struct outcome unreadable(void)
{
    return error_of(BYTES("UNKNOWN no answer came; it may or may not have been done"));
}

/* Takes `size` bytes, and the CR LF behind them. */
static bool take_line(struct bytes *in, size_t size, struct bytes *line)
{
    if (in->size < 2 || size > in->size - 2) return false;
    *line = bytes_of(in->data, size);
    *in = bytes_of(in->data + size + 2, in->size - size - 2);
    return true;
}

static struct outcome take(struct bytes *in)
{
    const uint8_t *cr = in->size ? memchr(in->data, '\r', in->size) : NULL;
    struct outcome o = {0};
    struct bytes line;
    if (!cr || !take_line(in, (size_t)(cr - in->data), &line) || !line.size) return unreadable();
    struct bytes text = bytes_of(line.data + 1, line.size - 1);
    switch (line.data[0]) {
    case '-': return error_of(text);
    case '_': return (struct outcome){.type = OUTCOME_NIL};
    case ':': o.type = OUTCOME_NUMBER; break;
    case '$': o.type = OUTCOME_STRING; break;
    case '*': o.type = OUTCOME_ARRAY; break;
    default: return (struct outcome){.type = OUTCOME_OTHER};
    }
    if (!bytes_to_i64(text, &o.number)) return unreadable();
    if (o.type == OUTCOME_NUMBER) return o;
    if (o.number < 0) return (struct outcome){.type = OUTCOME_NIL};
    o.bytes = *in;
    return o.type == OUTCOME_ARRAY || take_line(in, (size_t)o.number, &o.bytes) ? o : unreadable();
}

struct outcome outcome_of(struct bytes reply)
{
    return take(&reply);
}

bool outcome_next(struct outcome *array, struct outcome *item)
{
    if (array->type != OUTCOME_ARRAY || !array->number || !array->bytes.size) return false;
    array->number--;
    *item = take(&array->bytes);
    return true;
}
