/* Converts between the JSON of the console's endpoint and RESP (docs/reference/http.md). */
#include "ext/console/console.h"
#include "json/json.h"
#include "base/array.h"
#include "redis/protocol/reply_parse.h"

#include <openssl/evp.h>

#define COMMANDS_MAX     64
#define JSON_INTEGER_MAX (1ll << 53) /* JavaScript's numbers are exact up to here */

/* ---- commands ---- */

size_t console_count_json_values(struct bytes text)
{
    size_t count = 1;
    bool quoted = false;
    for (size_t i = 0; i < text.size; i++) {
        uint8_t c = text.data[i];
        i += quoted && c == '\\';
        quoted ^= c == '"';
        count += !quoted && (c == ',' || c == '[' || c == '{');
    }
    return count;
}

static struct bytes text_of(const json_t *string)
{
    return bytes_of(json_string_value(string), json_string_length(string));
}

static bool read_argument(const json_t *argument, struct buf *out)
{
    const json_t *base64 = json_object_get(argument, "base64");
    buf_clear(out);
    if (json_is_string(argument)) {
        buf_append_bytes(out, text_of(argument));
        return true;
    }
    return json_is_string(base64) && http_base64_decode(text_of(base64), out);
}

/* Returns true if the command would change the user, or break the rule of one reply per command. */
static bool needs_own_connection(struct bytes name, struct bytes subcommand)
{
    static const char *const names[] = {"auth",        "hello",        "reset",       "quit",
                                        "monitor",     "subscribe",    "psubscribe",  "ssubscribe",
                                        "unsubscribe", "punsubscribe", "sunsubscribe"};
    for (size_t i = 0; i < COUNT_OF(names); i++)
        if (bytes_equal_nocase(name, names[i])) return true;
    return bytes_equal_nocase(name, "client") &&
           (bytes_equal_nocase(subcommand, "reply") || bytes_equal_nocase(subcommand, "tracking") ||
            bytes_equal_nocase(subcommand, "maint_notifications"));
}

static const char *put_command(const json_t *command, struct reply *out)
{
    struct buf word[3] = {0}; /* the name, the first argument, and the latest of the others */
    size_t count = json_array_size(command);
    const char *error = count ? NULL : "each command must be a non-empty array";
    reply_array(out, count);
    for (size_t i = 0; i < count && !error; i++) {
        struct buf *w = &word[i < 2 ? i : 2];
        if (!read_argument(json_array_get(command, i), w))
            error = "each argument must be a string, or an object with a valid \"base64\" string";
        reply_bulk(out, buf_bytes(w));
    }
    if (!error && needs_own_connection(buf_bytes(&word[0]), buf_bytes(&word[1])))
        error = "the console cannot run commands that subscribe, monitor, log in or change the "
                "protocol, because each request has a new connection; use redis-cli";
    for (int i = 0; i < 3; i++) buf_deinit(&word[i]);
    return error;
}

const char *console_commands_from_json(const json_t *commands, struct buf *out)
{
    size_t count = json_array_size(commands);
    const char *error = NULL;
    if (!count || count > COMMANDS_MAX) return "\"commands\" must be an array of 1 to 64 commands";
    for (size_t i = 0; i < count && !error; i++)
        error = put_command(json_array_get(commands, i), &(struct reply){out, 2});
    return error;
}

/* Each of these only reads a report of bounded size. The server decides this, and not the request,
 * so that nobody can hide other commands from the slow log. */
bool console_polls_with(const char *name)
{
    static const char *const names[] = {"info|backup",  "job|history",  "job|list",
                                        "synod|events", "synod|gather", "synod|history",
                                        "synod|sites",  "synod|status"};
    for (size_t i = 0; i < COUNT_OF(names); i++)
        if (bytes_equal_nocase(bytes_str(name), names[i])) return true;
    return false;
}

bool console_is_poll(const json_t *commands)
{
    char name[COMMAND_NAME_MAX];
    const char *container = json_string_value(json_array_get(json_array_get(commands, 0), 0));
    const char *sub = json_string_value(json_array_get(json_array_get(commands, 0), 1));
    if (json_array_size(commands) != 1 || !container || !sub) return false;
    snprintf(name, sizeof name, "%s|%s", container, sub);
    return console_polls_with(name);
}

/* ---- replies ---- */

/* Returns the size of `s` as a JSON string, or 0 if it is not valid UTF-8. */
static size_t quoted_size(struct bytes s)
{
    size_t size = s.size + 2;
    if (jv_utf8_prefix(s) < s.size) return 0;
    for (size_t i = 0; i < s.size; i++) {
        uint8_t c = s.data[i];
        size += c < ' ' ? (c == '\n' || c == '\r' ? 1 : 5) : c == '"' || c == '\\';
    }
    return size;
}

/* Jansson takes about 100 ns per escape, which would stall the event loop on a large value. */
static void write_quoted(struct bytes s, uint8_t *to)
{
    *to++ = '"';
    for (size_t i = 0; i < s.size; i++) {
        uint8_t c = s.data[i];
        if (c >= ' ' && c != '"' && c != '\\') {
            *to++ = c;
        } else if (c >= ' ' || c == '\n' || c == '\r') {
            *to++ = '\\';
            *to++ = c == '\n' ? 'n' : c == '\r' ? 'r' : c;
        } else {
            memcpy(to, "\\u00", 4);
            to[4] = (uint8_t)('0' + (c >> 4));
            to[5] = (uint8_t) "0123456789abcdef"[c & 15];
            to += 6;
        }
    }
    *to = '"';
}

static void put_string(struct bytes s, struct buf *out)
{
    size_t quoted = quoted_size(s);
    if (quoted) {
        write_quoted(s, buf_reserve(out, quoted));
        out->size += quoted;
        return;
    }
    buf_append_bytes(out, BYTES("{\"base64\":\""));
    out->size += (size_t)EVP_EncodeBlock(buf_reserve(out, s.size / 3 * 4 + 5), s.data, (int)s.size);
    buf_append_bytes(out, BYTES("\"}"));
}

static void put_integer(int64_t number, struct buf *out)
{
    char text[REPLY_I64_MAX];
    bool exact = number <= JSON_INTEGER_MAX && number >= -JSON_INTEGER_MAX;
    if (!exact) buf_append_bytes(out, BYTES("{\"integer\":\""));
    buf_append(out, text, reply_format_i64(text, number));
    if (!exact) buf_append_bytes(out, BYTES("\"}"));
}

static void put_tagged(const char *tag, struct bytes text, struct buf *out)
{
    buf_append_bytes(out, BYTES("{\""));
    buf_append_bytes(out, bytes_str(tag));
    buf_append_bytes(out, BYTES("\":"));
    put_string(text, out);
    buf_u8(out, '}');
}

static void put_array(struct bytes *in, int64_t count, struct buf *out)
{
    buf_u8(out, '[');
    for (int64_t i = 0; i < count; i++) {
        if (i) buf_u8(out, ',');
        console_reply_to_json(in, out);
    }
    buf_u8(out, ']');
}

static void put_map(struct bytes *in, int64_t items, struct buf *out)
{
    buf_append_bytes(out, BYTES("{\"map\":["));
    for (int64_t i = 0; i < items / 2; i++) {
        if (i) buf_u8(out, ',');
        put_array(in, 2, out);
    }
    buf_append_bytes(out, BYTES("]}"));
}

/* The recursion is bounded, because a complete reply has passed reply_parse_size. */
void console_reply_to_json(struct bytes *in, struct buf *out)
{
    struct parsed_reply r;
    size_t size = (size_t)reply_parse_element(*in, &r), format = strlen("txt:");
    *in = bytes_of(in->data + size, in->size - size);
    switch (r.type) {
    case REPLY_TYPE_ERROR: return put_tagged("error", r.bytes, out);
    case REPLY_TYPE_SIMPLE: return put_tagged("status", r.bytes, out);
    case REPLY_TYPE_DOUBLE: return put_tagged("double", r.bytes, out);
    case REPLY_TYPE_BIG_NUMBER: return put_tagged("integer", r.bytes, out);
    case REPLY_TYPE_NIL: return buf_append_bytes(out, BYTES("null"));
    case REPLY_TYPE_BOOLEAN: return buf_append_bytes(out, bytes_str(r.number ? "true" : "false"));
    case REPLY_TYPE_STRING: return put_string(r.bytes, out);
    case REPLY_TYPE_VERBATIM:
        if (r.bytes.size < format) format = 0;
        return put_string(bytes_of(r.bytes.data + format, r.bytes.size - format), out);
    case REPLY_TYPE_INTEGER: return put_integer(r.number, out);
    case REPLY_TYPE_MAP: return put_map(in, r.number, out);
    default: return put_array(in, r.number, out);
    }
}
