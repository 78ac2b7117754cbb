#include "node/core/setting_table.h"
#include "base/quantity.h"
#include "node/core/node_state.h"
#include "redis/command/notify.h"
#include "ring/parameters.h"
#include "shard/key_layout.h"

#include <stdio.h>

static const char *const no_yes[] = {"no", "yes", NULL};
static const char *const log_levels[] = {"debug", "verbose", "notice", "warning", "nothing", NULL};
static const char *const read_modes[] = {"quorum", "lease", NULL};

const struct setting setting_table[SETTING_COUNT] = {
    [SETTING_ACL_LOG_ENTRIES] = {"acllog-max-len", SETTING_INTEGER, "128", 0, 10000,
                                 .help = "The most entries in each node's ACL LOG."},
    [SETTING_AGREED_CHANGE] =
        {"agreed-change", SETTING_TEXT, "", .cluster_only = true,
         .help = "The agreed options, such as backup-target, that may differ between nodes while "
                 "you change them. An option leaves this list once all nodes have its new value."},
    [SETTING_BEGIN_TIMEOUT_MS_MAX] =
        {"begin-timeout-max", SETTING_INTEGER, "3600000", 1, 3600000, .unit_us = SETTING_MS,
         .help = "The longest timeout that BEGIN may request, in milliseconds."},
    [SETTING_CLIENTS_MAX] = {"maxclients", SETTING_INTEGER, "10000", 1, UINT32_MAX,
                             .help = "The most client connections of each node. A node's limit on "
                                     "open files caps it."},
    [SETTING_CLUSTER_CLIENTS] =
        {"cluster-clients", SETTING_TEXT, "auto",
         .help = "The connections that see a Redis Cluster instead of a single server: yes (all), "
                 "no, or the names of ACL users, separated by spaces. auto is like no, but a "
                 "cluster that an earlier release created keeps answering CLUSTER SLOTS."},
    [SETTING_CLUSTER_ENABLED] =
        {"cluster-enabled", SETTING_YES_NO, "no",
         .help =
             "With yes, all connections see a Redis Cluster, whatever cluster-clients is. So do "
             "those of a node with --redirect moved."},
    [SETTING_EVENTS] = {"notify-keyspace-events", SETTING_EVENT_CLASSES, "",
                        .help = "The classes of keyspace events to publish, with the same letters "
                                "as in Redis."},
    [SETTING_IDLE_TIMEOUT_S] = {"timeout", SETTING_INTEGER, "0", 0, INT32_MAX,
                                .unit_us = SETTING_SECONDS,
                                .help = "The idle time in seconds after which a client is "
                                        "disconnected; 0 means never."},
    [SETTING_LARGE_REPLY_BYTES] =
        {"commandlog-reply-larger-than", SETTING_INTEGER, "1048576", -1,
         .help = "The size in bytes from which a reply enters COMMANDLOG; -1 disables that log."},
    [SETTING_LARGE_REPLY_ENTRIES] = {"commandlog-large-reply-max-len", SETTING_INTEGER, "128", 0,
                                     COMMAND_LOG_ENTRIES, .capped = true,
                                     .help =
                                         "The most entries in each node's large-reply COMMANDLOG."},
    [SETTING_LARGE_REQUEST_BYTES] =
        {"commandlog-request-larger-than", SETTING_INTEGER, "1048576", -1,
         .help = "The size in bytes from which a request enters COMMANDLOG; -1 disables that log."},
    [SETTING_LARGE_REQUEST_ENTRIES] =
        {"commandlog-large-request-max-len", SETTING_INTEGER, "128", 0, COMMAND_LOG_ENTRIES,
         .capped = true, .help = "The most entries in each node's large-request COMMANDLOG."},
    [SETTING_MAXMEMORY] = {"maxmemory", SETTING_SIZE, "0", .per_database = true,
                           .cluster_only = true,
                           .help =
                               "The limit on the bytes of live data in the cluster; 0 means none. "
                               "A database with a limit of its own does not count towards it."},
    [SETTING_LOG_LEVEL] = {"loglevel", SETTING_CHOICE, "notice", .choices = log_levels,
                           .help = "The lowest severity to log: debug or verbose (debug), notice "
                                   "(info), warning (warn) or nothing (error). See --log-level."},
    [SETTING_ORDERED_PIPELINES] =
        {"ordered-pipelines", SETTING_YES_NO, "yes",
         .help = "With yes, a connection's pipelined commands take effect in order even if they go "
                 "to different groups. Such pipelines cost two to three times as much. With no, "
                 "the order holds only within each group."},
    [SETTING_READ_INDEX] =
        {"read-index", SETTING_YES_NO, "yes",
         .help =
             "With yes, a follower evaluates its clients' reads itself, after one round trip to "
             "the leader for each batch. With no, it forwards them. Reads are linearizable in "
             "both cases."},
    [SETTING_READ_MODE] = {"read-mode", SETTING_CHOICE, "quorum", .choices = read_modes,
                           .help = "How a leader confirms its leadership for a read. See "
                                   "--read-mode."},
    [SETTING_SCRIPT_TIME_MS] = {"busy-reply-threshold", SETTING_INTEGER, "5000", 1, 600000,
                                .unit_us = SETTING_MS, .alias = "lua-time-limit",
                                .help = "The limit on the CPU time of a script, in milliseconds. "
                                        "Its deadline is twice as long, and at least 10 s."},
    [SETTING_SLOWLOG_ENTRIES] = {"slowlog-max-len", SETTING_INTEGER, "128", 0, COMMAND_LOG_ENTRIES,
                                 .alias = "commandlog-slow-execution-max-len", .capped = true,
                                 .help = "The most entries in each node's SLOWLOG."},
    [SETTING_SLOWLOG_MICROS] = {"slowlog-log-slower-than", SETTING_INTEGER, "10000", -1,
                                .unit_us = SETTING_US, .alias = "commandlog-execution-slower-than",
                                .help = "The duration in microseconds from which a command enters "
                                        "SLOWLOG; -1 disables the log."},
    [SETTING_TRACKED_KEYS_MAX] = {"tracking-table-max-keys", SETTING_INTEGER, "1000000",
                                  .help = "The most keys that each node tracks for client-side "
                                          "caching; 0 means no limit."},
};

size_t setting_id_count(void)
{
    size_t count = SETTING_COUNT;
    EXTENSION_FOR_EACH (setting_rows, more) count += more->count;
    return count;
}

const struct setting *setting_at(size_t i)
{
    if (i < SETTING_COUNT) return &setting_table[i];
    i -= SETTING_COUNT;
    EXTENSION_FOR_EACH (setting_rows, more) {
        if (i < more->count) return &more->row[i];
        i -= more->count;
    }
    return i < inert_setting_count ? &inert_settings[i] : NULL;
}

enum setting_id setting_id_of(const struct setting *row)
{
    size_t first = SETTING_COUNT;
    if (row >= setting_table && row < setting_table + first)
        return (enum setting_id)(row - setting_table);
    EXTENSION_FOR_EACH (setting_rows, more) {
        if (row >= more->row && row < more->row + more->count)
            return (enum setting_id)(first + (size_t)(row - more->row));
        first += more->count;
    }
    return (enum setting_id)first;
}

/* Removes a suffix such as "-db3" from *name, and returns its database, or -1 if there is none. */
static int take_database(struct bytes *name)
{
    size_t at = name->size;
    int64_t db;
    while (at && name->data[at - 1] >= '0' && name->data[at - 1] <= '9') at--;
    if (at < 3 || !bytes_equal_nocase(bytes_of(name->data + at - 3, 3), "-db") ||
        !bytes_to_i64(bytes_of(name->data + at, name->size - at), &db) || db >= KEYS_DATABASES)
        return -1;
    name->size = at - 3;
    return (int)db;
}

bool setting_find(struct bytes name, struct setting_key *out)
{
    if (name.size >= SETTING_NAME_SIZE) return false;
    int db = take_database(&name);
    const struct setting *s;
    for (size_t i = 0; (s = setting_at(i)); i++)
        if (bytes_equal_nocase(name, s->name) || (s->alias && bytes_equal_nocase(name, s->alias)))
            break;
    if (!s || (db >= 0 && !s->per_database)) return false;
    *out = (struct setting_key){s, db};
    if (db < 0)
        snprintf(out->name, sizeof out->name, "%s", s->name);
    else
        snprintf(out->name, sizeof out->name, "%s-db%d", s->name, db);
    return true;
}

/* ---- values; the reasons for a refusal follow Redis's, because test suites match them ---- */

#define FAIL(...) (why ? buf_printf(why, __VA_ARGS__) : (void)0, false)

static bool parse_size(struct bytes text, int64_t *number)
{
    char copy[QUANTITY_TEXT_SIZE] = "", error[QUANTITY_ERROR_SIZE];
    if (!text.size || text.size >= sizeof copy || memchr(text.data, 0, text.size)) return false;
    uint8_t unit = bytes_lower(text.data[text.size - 1]);
    int64_t decimal = unit == 'k' ? 1000 : unit == 'm' ? 1000000 : unit == 'g' ? 1000000000 : 1;
    uint64_t count;
    memcpy(copy, text.data, text.size - (decimal > 1));
    return quantity_parse(copy, decimal > 1 ? QUANTITY_COUNT : QUANTITY_BYTES, &count, error) &&
           !__builtin_mul_overflow((int64_t)count, decimal, number);
}

/* Accepts a number in the setting's own unit, or a duration that is a multiple of that unit. */
static bool parse_integer(const struct setting *s, struct bytes text, int64_t *number,
                          struct buf *why)
{
    char copy[QUANTITY_TEXT_SIZE] = "", error[QUANTITY_ERROR_SIZE];
    uint64_t ms;
    int64_t us;
    if (bytes_to_i64(text, number)) return true;
    if (!s->unit_us) return FAIL("argument couldn't be parsed into an integer");
    if (text.size && text.size < sizeof copy && !memchr(text.data, 0, text.size))
        memcpy(copy, text.data, text.size);
    bool parses = quantity_parse(
        copy, s->is_long ? QUANTITY_LONG_MILLISECONDS : QUANTITY_MILLISECONDS, &ms, error);
    if (!parses && bytes_glob(BYTES("*[0-9]m"), text, true)) return FAIL("%s", error);
    if (!parses || __builtin_mul_overflow(ms, 1000, &us))
        return FAIL(
            "argument couldn't be parsed into an integer, or a duration such as 90s or 24h");
    *number = us / s->unit_us;
    return us % s->unit_us == 0 || FAIL("argument must be a whole number of %s",
                                        s->unit_us == SETTING_MINUTES ? "minutes" : "seconds");
}

static bool check_range(const struct setting *s, int64_t *number, struct buf *why)
{
    int64_t max = s->max ? s->max : INT64_MAX;
    if ((s->has_unlimited && *number == -1) || (s->zero_is_unlimited && !*number)) return true;
    if (s->capped && *number > max) *number = max;
    return (*number >= s->min && *number <= max) ||
           FAIL("argument must be between %lld and %lld inclusive", (long long)s->min,
                (long long)max);
}

static bool parse_choice(const char *const *choices, struct bytes text, int64_t *number,
                         struct buf *why)
{
    for (*number = 0; choices[*number]; ++*number)
        if (bytes_equal_nocase(text, choices[*number])) return true;
    if (choices == no_yes) return FAIL("argument must be 'yes' or 'no'");
    for (size_t i = 0; why && choices[i]; i++)
        buf_printf(why, "%s %s", i ? "," : "argument(s) must be one of the following:", choices[i]);
    return false;
}

static bool check_text(const struct setting *s, struct bytes text, struct buf *why)
{
    int64_t max = s->max && s->max < SETTING_TEXT_MAX ? s->max : SETTING_TEXT_MAX;
    if ((int64_t)text.size < s->min || (int64_t)text.size > max)
        return FAIL("argument must have from %lld to %lld bytes", (long long)s->min,
                    (long long)max);
    for (size_t i = 0; i < text.size; i++)
        if (text.data[i] < ' ') return FAIL("argument must not contain control characters");
    return true;
}

static bool parse_events(struct bytes text, int64_t *number, struct buf *why)
{
    uint32_t events;
    if (text.size > SETTING_TEXT_MAX || !notify_parse_flags(text, &events))
        return FAIL("Invalid event class character. Use the letters that Redis documents for "
                    "notify-keyspace-events.");
    *number = events;
    return true;
}

bool setting_parse(const struct setting *s, struct bytes text, int64_t *number, struct buf *why)
{
    bool is_auto = s->has_auto && bytes_equal_nocase(text, "auto");
    *number = is_auto ? SETTING_AUTO : 0;
    if (is_auto) return true;
    switch (s->kind) {
    case SETTING_INTEGER: return parse_integer(s, text, number, why) && check_range(s, number, why);
    case SETTING_SIZE:
        if (!parse_size(text, number)) return FAIL("argument must be a memory value");
        return check_range(s, number, why);
    case SETTING_YES_NO: return parse_choice(no_yes, text, number, why);
    case SETTING_CHOICE: return parse_choice(s->choices, text, number, why);
    case SETTING_TEXT: return check_text(s, text, why);
    case SETTING_EVENT_CLASSES: return parse_events(text, number, why);
    }
    return false;
}

bool setting_crosses_bound(const struct setting *s, int64_t number, int64_t own)
{
    int64_t initial;
    switch (s->bound) {
    case SETTING_AT_LEAST_OWN: return number < own;
    case SETTING_AT_LEAST_OWN_OR_ZERO: return number && (!own || number < own);
    case SETTING_AT_MOST_OWN:
        return number > own && setting_parse(s, bytes_str(s->initial), &initial, NULL) &&
               number > initial;
    default: return false;
    }
}

bool setting_append(const struct setting_key *key, struct bytes text, struct buf *list,
                    struct buf *why)
{
    SCOPED_BUF value = {0};
    int64_t number;
    if (!setting_parse(key->row, text, &number, why)) {
        if (why && key->row->remedy) buf_printf(why, "; %s", key->row->remedy);
        return false;
    }
    switch (key->row->kind) {
    case SETTING_INTEGER:
    case SETTING_SIZE:
        if (key->row->has_auto && number == SETTING_AUTO)
            buf_printf(&value, "auto");
        else
            buf_printf(&value, "%lld", (long long)number);
        break;
    case SETTING_YES_NO: buf_printf(&value, "%s", no_yes[number]); break;
    case SETTING_CHOICE: buf_printf(&value, "%s", key->row->choices[number]); break;
    case SETTING_TEXT: buf_append_bytes(&value, text); break;
    case SETTING_EVENT_CLASSES: notify_format_flags((uint32_t)number, &value); break;
    }
    parameters_append(list, bytes_str(key->name), buf_bytes(&value));
    return true;
}

struct bytes setting_next_word(struct bytes *words)
{
    size_t start = 0, end;
    while (start < words->size && words->data[start] == ' ') start++;
    for (end = start; end < words->size && words->data[end] != ' ';) end++;
    if (start == end) return (struct bytes){0};
    struct bytes word = bytes_of(words->data + start, end - start);
    *words = bytes_of(words->data + end, words->size - end);
    return word;
}
