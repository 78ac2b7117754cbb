/* Parses and formats the ids of stream entries (redis/encoding/stream_rows.h). */
#include "redis/encoding/stream_rows.h"

#include <inttypes.h>
#include <stdio.h>

bool stream_id_increment(struct stream_id *id)
{
    if (id->ms == UINT64_MAX && id->seq == UINT64_MAX) return false;
    if (++id->seq == 0) id->ms++;
    return true;
}

bool stream_id_decrement(struct stream_id *id)
{
    if (stream_id_is_zero(*id)) return false;
    if (id->seq-- == 0) id->ms--;
    return true;
}

/* Parses a decimal number. As in Redis, leading zeros and a leading plus sign are allowed. */
static bool parse_number(struct bytes text, uint64_t *number)
{
    uint64_t n = 0;
    size_t i = text.size > 1 && text.data[0] == '+';
    if (text.size == 0) return false;
    for (; i < text.size; i++) {
        uint8_t digit = (uint8_t)(text.data[i] - '0');
        if (digit > 9 || __builtin_mul_overflow(n, 10u, &n) || __builtin_add_overflow(n, digit, &n))
            return false;
    }
    *number = n;
    return true;
}

static bool parse_id(struct bytes text, struct stream_id *id, bool *any, struct reply *out)
{
    const uint8_t *dash = text.size ? memchr(text.data, '-', text.size) : NULL;
    struct bytes ms = text, seq = {0};
    if (dash) {
        ms.size = (size_t)(dash - text.data);
        seq = bytes_of(dash + 1, text.size - ms.size - 1);
    }
    if (any) *any = dash && bytes_equal(seq, BYTES("*"));
    if (text.size < 128 && parse_number(ms, &id->ms) &&
        (!dash || (any && *any) || parse_number(seq, &id->seq)))
        return true;
    if (out) reply_error(out, "ERR Invalid stream ID specified as stream command argument");
    return false;
}

bool stream_id_parse(struct bytes text, uint64_t seq, struct stream_id *id, struct reply *out)
{
    id->seq = seq;
    return parse_id(text, id, NULL, out);
}

bool stream_id_parse_any(struct bytes text, struct stream_id *id, bool *any, struct reply *out)
{
    id->seq = 0;
    return parse_id(text, id, any, out);
}

/* Parses one bound of an id range, and sets *open if it is exclusive. Returns false after an error
 * reply. */
static bool parse_end(struct bytes text, uint64_t seq, struct stream_id *id, bool *open,
                      struct reply *out)
{
    *open = text.size > 1 && text.data[0] == '(';
    if (*open) text = bytes_of(text.data + 1, text.size - 1);
    if (!*open && bytes_equal(text, BYTES("-"))) return *id = (struct stream_id){0}, true;
    if (!*open && bytes_equal(text, BYTES("+"))) return *id = STREAM_ID_MAX, true;
    return stream_id_parse(text, seq, id, out);
}

bool stream_id_parse_start(struct bytes text, struct stream_id *id, struct reply *out)
{
    bool open;
    if (!parse_end(text, 0, id, &open, out)) return false;
    if (!open || stream_id_increment(id)) return true;
    reply_error(out, "ERR invalid start ID for the interval");
    return false;
}

bool stream_id_parse_end(struct bytes text, struct stream_id *id, struct reply *out)
{
    bool open;
    if (!parse_end(text, UINT64_MAX, id, &open, out)) return false;
    if (!open || stream_id_decrement(id)) return true;
    reply_error(out, "ERR invalid end ID for the interval");
    return false;
}

void stream_reply_id(struct stream_id id, struct reply *out)
{
    char text[2 * REPLY_I64_MAX + 2];
    int size = snprintf(text, sizeof text, "%" PRIu64 "-%" PRIu64, id.ms, id.seq);
    reply_bulk(out, bytes_of(text, (size_t)size));
}
