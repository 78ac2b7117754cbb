/* Keyspace notifications. The changes of the running command are recorded in view.event_facts, each
 * as: enum notify_change bits (1 byte), database (1 byte), key preceded by its length. */
#include "redis/command/notify.h"
#include "redis/acl/user.h"
#include "shard/key_layout.h"
#include "redis/protocol/reply_parse.h"

#include <stdio.h>

/* a letter's index is its bit in the cluster map */
static const char letters[] = "g$lshzxetdnKEm";
#define CLASSES_ALL 0x3ffu /* 'A' stands for the first ten letters */

static unsigned bit_of(int letter)
{
    const char *at = letter ? strchr(letters, letter) : NULL;
    return at ? 1u << (at - letters) : letter == 'A' ? CLASSES_ALL : 0;
}

bool notify_parse_flags(struct bytes text, uint16_t *events)
{
    *events = 0;
    for (size_t i = 0; i < text.size; i++) {
        if (!bit_of(text.data[i])) return false;
        *events |= (uint16_t)bit_of(text.data[i]);
    }
    return true;
}

void notify_format_flags(uint16_t events, struct buf *out)
{
    if ((events & CLASSES_ALL) == CLASSES_ALL) buf_u8(out, 'A'), events ^= CLASSES_ALL;
    for (const char *l = letters; *l; l++)
        if (events & bit_of(*l)) buf_u8(out, (uint8_t)*l);
}

static void publish(struct view *v, const char *space, struct bytes name, struct bytes message)
{
    struct buf channel = {0};
    buf_printf(&channel, "__%s@%u__:", space, v->db);
    buf_append_bytes(&channel, name);
    if (v->messages.size < MESSAGES_BYTES_MAX &&
        v->audience->count(v->audience, v, TOPIC_CHANNEL, buf_bytes(&channel)))
        message_put(&v->messages, &(struct message){TOPIC_CHANNEL, buf_bytes(&channel), message});
    buf_deinit(&channel);
}

bool notify_may_receive(const struct user *u, const struct message *n)
{
    bool space = bytes_starts_with(n->channel, "__keyspace@");
    if (!space && !bytes_starts_with(n->channel, "__keyevent@")) return true;
    struct reader r = reader_of(n->channel);
    unsigned db = 0;
    (void)reader_take(&r, strlen("__keyspace@"));
    for (uint8_t digit; (digit = reader_u8(&r)) != '_' && !r.bad;) db = db * 10 + digit - '0';
    (void)reader_take(&r, strlen("_:"));
    return db < KEYS_DATABASES &&
           user_may_read(u, (uint8_t)db, space ? bytes_of(r.at, reader_remaining(&r)) : n->payload);
}

void notify_publish(struct view *v, char class, const char *name, struct bytes key)
{
    if (!(v->events & bit_of(class))) return;
    if (v->events & bit_of('K')) publish(v, "keyspace", key, bytes_str(name));
    if (v->events & bit_of('E')) publish(v, "keyevent", bytes_str(name), key);
}

void notify_add(struct view *v, unsigned changes, struct bytes key)
{
    buf_u8(&v->event_facts, (uint8_t)changes);
    buf_u8(&v->event_facts, v->db);
    buf_blob(&v->event_facts, key);
}

/* ---- event names ---- */

struct notification {
    struct view *v;
    const struct command *c;
    const struct cmd_args *a;
    char class;
    const char *event; /* the event for a key that was written; "" for none */
};

static bool has_arg(const struct cmd_args *a, uint32_t from, const char *word)
{
    for (uint32_t i = from; i < a->count; i++)
        if (bytes_equal_nocase(a->v[i], word)) return true;
    return false;
}

static bool is_command(const struct notification *t, const char *name)
{
    return strcmp(t->c->name, name) == 0;
}

static void emit_key(const struct notification *t, unsigned changes, struct bytes key)
{
    struct view *v = t->v;
    if (changes & EVENT_ABSENT && t->c->flags & CMD_READONLY)
        notify_publish(v, 'm', "keymiss", key);
    if (changes & EVENT_NEW) notify_publish(v, 'n', "new", key);
    if (is_command(t, "restore") && changes & EVENT_WROTE) changes = EVENT_WROTE;
    if (changes & EVENT_CONSUMER) notify_publish(v, 't', "xgroup-createconsumer", key);
    if (changes & EVENT_WROTE && *t->event) notify_publish(v, t->class, t->event, key);
    if (changes & EVENT_TRIMMED) notify_publish(v, 't', "xtrim", key);
    if (changes & EVENT_EXPIRES) notify_publish(v, 'g', "expire", key);
    if (changes & EVENT_PERSISTS) notify_publish(v, 'g', "persist", key);
    if (changes & EVENT_DELETED) notify_publish(v, 'g', "del", key);
}

/* Emits the events key by key, in the order of recording. Consecutive records for the same key are
 * merged. */
static void emit_each(struct notification *t)
{
    struct reader r = reader_of(buf_bytes(&t->v->event_facts));
    struct bytes key = {0};
    unsigned changes = 0;
    while (reader_remaining(&r)) {
        uint8_t more = reader_u8(&r);
        (void)reader_u8(&r);
        struct bytes next = reader_blob(&r);
        if (!bytes_equal(next, key)) emit_key(t, changes, key), changes = 0;
        key = next, changes |= more;
    }
    emit_key(t, changes, key);
}

/* The changes of a command that moves data from its first key to a destination, which may be the
 * same key. */
struct pair {
    unsigned from, to;
    uint8_t db;
};

static struct pair pair_of(const struct notification *t)
{
    struct pair p = {.db = t->v->db};
    for (struct reader r = reader_of(buf_bytes(&t->v->event_facts)); reader_remaining(&r);) {
        uint8_t changes = reader_u8(&r) & (EVENT_WROTE | EVENT_NEW | EVENT_DELETED),
                db = reader_u8(&r);
        if (bytes_equal(reader_blob(&r), t->a->v[1]) && db == t->v->db)
            p.from |= changes;
        else
            p.to |= changes, p.db = db;
    }
    return p;
}

/* Emits the events of COPY, MOVE and RENAME. */
static void emit_transfer(struct notification *t)
{
    struct view *v = t->v;
    struct pair p = pair_of(t);
    struct bytes to = t->a->v[is_command(t, "move") ? 1 : 2];
    uint8_t db = v->db;
    char name[16];
    if (!p.to) return;
    v->db = p.db;
    notify_publish(v, 'n', "new", to);
    v->db = db;
    snprintf(name, sizeof name, "%s_from", t->event);
    if (p.from) notify_publish(v, 'g', name, t->a->v[1]);
    v->db = p.db;
    snprintf(name, sizeof name, "%s_to", t->event);
    notify_publish(v, 'g', name, to);
    v->db = db;
}

static void emit_lmove(struct notification *t)
{
    struct pair p = pair_of(t);
    bool sides = t->a->count > 4;
    if (!p.from) return;
    t->event = sides && bytes_equal_nocase(t->a->v[4], "right") ? "rpush" : "lpush";
    emit_key(t, p.to | EVENT_WROTE, t->a->v[2]);
    t->event = sides && bytes_equal_nocase(t->a->v[3], "left") ? "lpop" : "rpop";
    emit_key(t, p.from, t->a->v[1]);
}

static void emit_smove(struct notification *t)
{
    struct pair p = pair_of(t);
    t->event = "srem";
    emit_key(t, p.from, t->a->v[1]);
    t->event = "sadd";
    emit_key(t, p.to, t->a->v[2]);
}

static void emit_mpop(struct notification *t)
{
    int64_t keys = 0;
    (void)bytes_to_i64(t->a->v[t->c->first], &keys);
    uint32_t side = (uint32_t)(t->c->first + 1 + keys);
    if (t->class == 'l')
        t->event = has_arg(t->a, side, "left") ? "lpop" : "rpop";
    else
        t->event = has_arg(t->a, side, "min") ? "zpopmin" : "zpopmax";
    emit_each(t);
}

static void emit_zadd(struct notification *t)
{
    long double score;
    for (uint32_t i = 2; i < t->a->count && !bytes_to_double(t->a->v[i], &score); i++)
        if (bytes_equal_nocase(t->a->v[i], "incr")) t->event = "zincr";
    emit_each(t);
}

static void emit_hgetex(struct notification *t)
{
    t->event = bytes_equal_nocase(t->a->v[2], "persist") ? "hpersist" : "hexpire";
    emit_each(t);
}

/* By default, an event has the name of its command and the class of its data type. This table lists
 * the exceptions. */
static const struct event_rule {
    const char *commands, *event;
    char class;
    void (*emit)(struct notification *t);
} event_rules[] = {
    {" setnx setex psetex getset mset msetnx msetex bitop ", "set"},
    {" incr decr decrby increx ", "incrby"},
    {" bitfield ", "setbit"},
    {" pfmerge ", "pfadd"},
    {" hmset hsetnx hsetex ", "hset"},
    {" hgetdel ", "hdel"},
    {" hexpireat hpexpire hpexpireat ", "hexpire"},
    {" hgetex ", .emit = emit_hgetex},
    {" lpushx ", "lpush"},
    {" rpushx ", "rpush"},
    {" blpop ", "lpop"},
    {" brpop ", "rpop"},
    {" lmove blmove lmovem rpoplpush brpoplpush ", .emit = emit_lmove},
    {" lmpop blmpop zmpop bzmpop ", .emit = emit_mpop},
    {" sort ", "sortstore", 'l'},
    {" smove ", .emit = emit_smove},
    {" zadd ", .emit = emit_zadd},
    {" zincrby ", "zincr"},
    {" bzpopmin ", "zpopmin"},
    {" bzpopmax ", "zpopmax"},
    {" geoadd ", "zadd"},
    {" georadius georadiusbymember ", "georadiusstore"},
    {" xdelex xackdel ", "xdel"},
    {" pfcount xack xclaim xautoclaim xreadgroup xtrim xgroup-createconsumer ", ""},
    {" copy move rename ", .emit = emit_transfer},
    {" renamenx ", "rename", .emit = emit_transfer},
};

static char class_of(const struct command *c)
{
    static const char *const types[] = {"$string", "$bitmap",     "$hyperloglog", "hhash",  "llist",
                                        "sset",    "zsorted-set", "zgeo",         "tstream"};
    for (size_t i = 0; i < sizeof types / sizeof *types; i++)
        if (strcmp(c->group, types[i] + 1) == 0) return types[i][0];
    return 'g';
}

static void emit_events(const struct command *c, struct view *v, const struct cmd_args *a)
{
    char name[COMMAND_NAME_MAX], word[COMMAND_NAME_MAX + 2];
    struct event_rule n = {0};
    command_full_name(c, name);
    if (c->parent) name[strlen(c->parent)] = '-';
    snprintf(word, sizeof word, " %s ", name);
    for (size_t i = 0; i < sizeof event_rules / sizeof *event_rules && !n.commands; i++)
        if (strstr(event_rules[i].commands, word)) n = event_rules[i];
    struct notification t = {v, c, a, n.class ? n.class : class_of(c), n.event ? n.event : name};
    (n.emit ? n.emit : emit_each)(&t);
}

void notify_run(const struct command *c, struct view *v, const struct cmd_args *a,
                struct reply *out)
{
    if (!v->events) return c->fn(v, a, out);
    size_t before = out->out->size;
    buf_clear(&v->event_facts);
    c->fn(v, a, out);
    bool emits = v->event_facts.size && !v->missed && !v->refused && !(c->flags & CMD_INTERNAL);
    if (emits && !reply_is_error(bytes_of(out->out->data + before, out->out->size - before)))
        emit_events(c, v, a);
    buf_clear(&v->event_facts);
}
