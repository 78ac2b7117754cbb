#include "node/frontend/client_filter.h"
#include "base/array.h"

/* The options from OPTION_SKIPME on have no NOT- form. */
enum option {
    OPTION_ID,
    OPTION_TYPE,
    OPTION_USER,
    OPTION_ADDR,
    OPTION_LADDR,
    OPTION_IP,
    OPTION_NAME,
    OPTION_LIB_NAME,
    OPTION_LIB_VER,
    OPTION_FLAGS,
    OPTION_CAPA,
    OPTION_DB,
    OPTION_SKIPME,
    OPTION_MAXAGE,
    OPTION_IDLE,
    OPTIONS
};
_Static_assert(OPTIONS == CLIENT_CONDITIONS, "one condition for each option");

static const char *const option_names[OPTIONS] = {"id",   "type", "user",     "addr",    "laddr",
                                                  "ip",   "name", "lib-name", "lib-ver", "flags",
                                                  "capa", "db",   "skipme",   "maxage",  "idle"};

enum { TYPE_NORMAL, TYPE_PUBSUB };

#define KNOWN_FLAGS "AbBcdeEiIMNOPrRStTuUx"
#define REFUSE(...) (reply_errorf(l->out, __VA_ARGS__), false)
#define SHOWN(word) (int)((word).size < 64 ? (word).size : 64), (const char *)(word).data

/* ---- parsing ---- */

static bool has_letters(const char *letters, struct bytes wanted)
{
    for (size_t i = 0; i < wanted.size; i++)
        if (!wanted.data[i] || !strchr(letters, wanted.data[i])) return false;
    return true;
}

static bool parse_type(struct local_context *l, struct client_condition *c)
{
    static const char *const types[] = {"normal",  "pubsub",  "master",
                                        "primary", "replica", "slave"};
    for (c->number = 0; c->number < (int64_t)COUNT_OF(types); c->number++)
        if (bytes_equal_nocase(c->text, types[c->number])) return true;
    return REFUSE("ERR Unknown client type '%.*s'", SHOWN(c->text));
}

/* Parses the ids from argument *at on, and moves *at to the first argument that is not a number. */
static bool parse_ids(struct local_context *l, bool kill, uint32_t *at, struct client_condition *c)
{
    uint32_t first = *at;
    for (int64_t id; *at < l->a->count && bytes_to_i64(l->a->v[*at], &id); ++*at) {
        if (kill && id < 1) return REFUSE("ERR client-id should be greater than 0");
        map_put(&c->ids, (uint64_t)id, c);
    }
    if (*at > first) return true;
    return REFUSE(kill ? "ERR client-id should be greater than 0" : "ERR Invalid client ID");
}

static bool parse_value(struct local_context *l, enum option option, struct client_condition *c)
{
    switch (option) {
    case OPTION_TYPE: return parse_type(l, c);
    case OPTION_USER:
        return users_find(l->n->access.users, c->text) ||
               REFUSE("ERR No such user '%.*s'", SHOWN(c->text));
    case OPTION_FLAGS:
        return (c->text.size < sizeof KNOWN_FLAGS && has_letters(KNOWN_FLAGS, c->text)) ||
               REFUSE("ERR Unknown flags found in the provided filter: %.*s", SHOWN(c->text));
    case OPTION_CAPA:
        return (c->text.size <= 1 && has_letters("r", c->text)) ||
               REFUSE("ERR Unknown capa found in the provided filter: %.*s", SHOWN(c->text));
    case OPTION_DB:
        if (!bytes_to_i64(c->text, &c->number))
            return REFUSE("ERR DB is not an integer or out of range");
        return (c->number >= 0 && c->number < node_databases(l->n)) ||
               REFUSE("ERR DB number should be between 0 and %d", node_databases(l->n) - 1);
    case OPTION_SKIPME:
        c->number = bytes_equal_nocase(c->text, "yes");
        return c->number || bytes_equal_nocase(c->text, "no") || REFUSE(ERR_SYNTAX);
    case OPTION_MAXAGE:
    case OPTION_IDLE:
        if (!bytes_to_i64(c->text, &c->number))
            return REFUSE("ERR %s is not an integer or out of range", option_names[option]);
        return c->number > 0 || REFUSE("ERR %s should be greater than 0", option_names[option]);
    default: return true;
    }
}

/* Returns OPTIONS if the word names no option. */
static enum option option_named(struct bytes word, bool *negated)
{
    *negated = word.size > 4 && bytes_equal_nocase(bytes_of(word.data, 4), "not-");
    if (*negated) word = bytes_of(word.data + 4, word.size - 4);
    for (int i = 0; i < (*negated ? OPTION_SKIPME : OPTIONS); i++)
        if (bytes_equal_nocase(word, option_names[i])) return (enum option)i;
    return OPTIONS;
}

bool client_filter_parse(struct local_context *l, bool kill, struct client_filter *f)
{
    *f = (struct client_filter){0};
    if (kill && l->a->count == 3) { /* the old form, CLIENT KILL addr */
        f->condition[OPTION_ADDR][0] = (struct client_condition){.given = true, .text = l->a->v[2]};
        return true;
    }
    f->condition[OPTION_SKIPME][0] = (struct client_condition){.given = true, .number = kill};
    for (uint32_t at = 2; at < l->a->count;) {
        bool negated;
        enum option option = option_named(l->a->v[at++], &negated);
        if (option == OPTIONS || at == l->a->count) return REFUSE(ERR_SYNTAX);
        struct client_condition *c = &f->condition[option][negated];
        c->given = true;
        c->text = l->a->v[at];
        if (option == OPTION_ID ? !parse_ids(l, kill, &at, c) : !parse_value(l, option, c))
            return false;
        at += option != OPTION_ID;
    }
    return true;
}

void client_filter_deinit(struct client_filter *f)
{
    map_deinit(&f->condition[OPTION_ID][0].ids);
    map_deinit(&f->condition[OPTION_ID][1].ids);
}

/* ---- matching ---- */

/* Returns the host of "host:port" or "[host]:port". */
static struct bytes host_of(const char *address)
{
    const char *port = strrchr(address, ':');
    size_t size = port ? (size_t)(port - address) : strlen(address);
    return address[0] == '[' && size >= 2 ? bytes_of(address + 1, size - 2)
                                          : bytes_of(address, size);
}

/* A connection without a name does not match the empty string. */
static bool is_label(const struct buf *label, struct bytes wanted)
{
    return label->size && bytes_equal(buf_bytes(label), wanted);
}

static int64_t seconds_since(const struct client *c, uint64_t at)
{
    return (int64_t)((c->node->now - at) / (1000 * MS));
}

static bool holds(enum option option, const struct client_condition *want, const struct client *c,
                  const struct client *caller)
{
    switch (option) {
    case OPTION_ID: return map_get(&want->ids, c->id);
    case OPTION_TYPE: return want->number == (c->subscriber ? TYPE_PUBSUB : TYPE_NORMAL);
    case OPTION_USER: return bytes_equal(want->text, bytes_str(c->user->name));
    case OPTION_ADDR: return bytes_equal(want->text, bytes_str(c->conn->peer));
    case OPTION_LADDR: return bytes_equal(want->text, bytes_str(c->node->advertised.client));
    case OPTION_IP: return bytes_equal(want->text, host_of(c->conn->peer));
    case OPTION_NAME: return is_label(&c->labels.name, want->text);
    case OPTION_LIB_NAME: return is_label(&c->labels.lib_name, want->text);
    case OPTION_LIB_VER: return is_label(&c->labels.lib_version, want->text);
    case OPTION_FLAGS: return has_letters(client_flags_of(c).text, want->text);
    case OPTION_CAPA: return !want->text.size || c->labels.follows_redirects;
    case OPTION_DB: return want->number == c->db;
    case OPTION_SKIPME: return !want->number || c != caller;
    case OPTION_MAXAGE: return seconds_since(c, c->created_at) >= want->number;
    case OPTION_IDLE: return seconds_since(c, c->active_at) >= want->number;
    case OPTIONS: break;
    }
    return false;
}

bool client_filter_matches(const struct client_filter *f, const struct client *c,
                           const struct client *caller)
{
    for (int option = 0; option < OPTIONS; option++)
        for (int negated = 0; negated < 2; negated++) {
            const struct client_condition *want = &f->condition[option][negated];
            if (want->given && holds((enum option)option, want, c, caller) == negated) return false;
        }
    return true;
}
