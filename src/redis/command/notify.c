/* A view's `facts`: facts:1 · db:1 · key blob, one after another. */
#include "redis/command/notify.h"
#include "redis/acl/user.h"
#include "shard/key_layout.h"
#include "redis/protocol/reply_parse.h"

#include <stdio.h>

static const char letters[] = "g$lshzxetdnKEm"; /* their places are bits in the cluster map */
#define CLASSES_ALL 0x3ffu                      /* 'A': the first ten */

static unsigned bit_of(int letter)
{
    const char *at = letter ? strchr(letters, letter) : NULL;
    return at ? 1u << (at - letters) : letter == 'A' ? CLASSES_ALL : 0;
}

bool events_parse(struct bytes text, uint16_t *events)
{
    *events = 0;
    for (size_t i = 0; i < text.size; i++) {
        if (!bit_of(text.data[i])) return false;
        *events |= (uint16_t)bit_of(text.data[i]);
    }
    return true;
}

void events_format(uint16_t events, struct buf *out)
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
    if (v->notices.size < NOTICES_MAX &&
        v->audience->count(v->audience, v, TOPIC_CHANNEL, buf_bytes(&channel)))
        notice_put(&v->notices, &(struct notice){TOPIC_CHANNEL, buf_bytes(&channel), message});
    buf_deinit(&channel);
}

bool events_may_hear(const struct user *u, const struct notice *n)
{
    bool space = bytes_begins(n->channel, "__keyspace@");
    if (!space && !bytes_begins(n->channel, "__keyevent@")) return true;
    struct reader r = reader_of(n->channel);
    unsigned db = 0;
    (void)reader_take(&r, strlen("__keyspace@"));
    for (uint8_t digit; (digit = reader_u8(&r)) != '_' && !r.bad;) db = db * 10 + digit - '0';
    (void)reader_take(&r, strlen("_:"));
    return db < KEYS_DATABASES &&
           user_may_read(u, (uint8_t)db, space ? bytes_of(r.at, reader_left(&r)) : n->message);
}

void events_tell(struct view *v, char class, const char *name, struct bytes key)
{
    if (!(v->events & bit_of(class))) return;
    if (v->events & bit_of('K')) publish(v, "keyspace", key, bytes_str(name));
    if (v->events & bit_of('E')) publish(v, "keyevent", bytes_str(name), key);
}

void events_add(struct view *v, unsigned facts, struct bytes key)
{
    buf_u8(&v->facts, (uint8_t)facts);
    buf_u8(&v->facts, v->db);
    buf_blob(&v->facts, key);
}

/* ---- in whose name ---- */

struct told {
    struct view *v;
    const struct command *c;
    const struct cmd_args *a;
    char class;
    const char *event; /* of a key that was written; "": none */
};

static bool is_said(const struct cmd_args *a, uint32_t from, const char *word)
{
    for (uint32_t i = from; i < a->count; i++)
        if (bytes_equal_nocase(a->v[i], word)) return true;
    return false;
}

static bool is_command(const struct told *t, const char *name)
{
    return strcmp(t->c->name, name) == 0;
}

static void tell_key(const struct told *t, unsigned facts, struct bytes key)
{
    struct view *v = t->v;
    if (facts & EVENT_ABSENT && t->c->flags & CMD_READONLY) events_tell(v, 'm', "keymiss", key);
    if (facts & EVENT_NEW) events_tell(v, 'n', "new", key);
    if (is_command(t, "restore") && facts & EVENT_WROTE) facts = EVENT_WROTE;
    if (facts & EVENT_CONSUMER) events_tell(v, 't', "xgroup-createconsumer", key);
    if (facts & EVENT_WROTE && *t->event) events_tell(v, t->class, t->event, key);
    if (facts & EVENT_TRIMMED) events_tell(v, 't', "xtrim", key);
    if (facts & EVENT_EXPIRES) events_tell(v, 'g', "expire", key);
    if (facts & EVENT_PERSISTS) events_tell(v, 'g', "persist", key);
    if (facts & EVENT_GONE) events_tell(v, 'g', "del", key);
}

/* Key by key, as they came; what was noted of one in a row counts as one. */
static void tell_each(struct told *t)
{
    struct reader r = reader_of(buf_bytes(&t->v->facts));
    struct bytes key = {0};
    unsigned facts = 0;
    while (reader_left(&r)) {
        uint8_t more = reader_u8(&r);
        (void)reader_u8(&r);
        struct bytes next = reader_blob(&r);
        if (!bytes_equal(next, key)) tell_key(t, facts, key), facts = 0;
        key = next, facts |= more;
    }
    tell_key(t, facts, key);
}

/* Of a command that takes from its first key and gives to another, or to the same. */
struct pair {
    unsigned from, to;
    uint8_t db;
};

static struct pair pair_of(const struct told *t)
{
    struct pair p = {.db = t->v->db};
    for (struct reader r = reader_of(buf_bytes(&t->v->facts)); reader_left(&r);) {
        uint8_t facts = reader_u8(&r) & (EVENT_WROTE | EVENT_NEW | EVENT_GONE), db = reader_u8(&r);
        if (bytes_equal(reader_blob(&r), t->a->v[1]) && db == t->v->db)
            p.from |= facts;
        else
            p.to |= facts, p.db = db;
    }
    return p;
}

/* COPY, MOVE, RENAME */
static void tell_carried(struct told *t)
{
    struct view *v = t->v;
    struct pair p = pair_of(t);
    struct bytes to = t->a->v[is_command(t, "move") ? 1 : 2];
    uint8_t db = v->db;
    char name[16];
    if (!p.to) return;
    v->db = p.db;
    events_tell(v, 'n', "new", to);
    v->db = db;
    snprintf(name, sizeof name, "%s_from", t->event);
    if (p.from) events_tell(v, 'g', name, t->a->v[1]);
    v->db = p.db;
    snprintf(name, sizeof name, "%s_to", t->event);
    events_tell(v, 'g', name, to);
    v->db = db;
}

static void tell_lmove(struct told *t)
{
    struct pair p = pair_of(t);
    bool sides = t->a->count > 4;
    if (!p.from) return;
    t->event = sides && bytes_equal_nocase(t->a->v[4], "right") ? "rpush" : "lpush";
    tell_key(t, p.to | EVENT_WROTE, t->a->v[2]);
    t->event = sides && bytes_equal_nocase(t->a->v[3], "left") ? "lpop" : "rpop";
    tell_key(t, p.from, t->a->v[1]);
}

static void tell_smove(struct told *t)
{
    struct pair p = pair_of(t);
    t->event = "srem";
    tell_key(t, p.from, t->a->v[1]);
    t->event = "sadd";
    tell_key(t, p.to, t->a->v[2]);
}

static void tell_mpop(struct told *t)
{
    int64_t keys = 0;
    (void)bytes_to_i64(t->a->v[t->c->first], &keys);
    uint32_t side = (uint32_t)(t->c->first + 1 + keys);
    if (t->class == 'l')
        t->event = is_said(t->a, side, "left") ? "lpop" : "rpop";
    else
        t->event = is_said(t->a, side, "min") ? "zpopmin" : "zpopmax";
    tell_each(t);
}

static void tell_zadd(struct told *t)
{
    long double score;
    for (uint32_t i = 2; i < t->a->count && !bytes_to_double(t->a->v[i], &score); i++)
        if (bytes_equal_nocase(t->a->v[i], "incr")) t->event = "zincr";
    tell_each(t);
}

static void tell_hgetex(struct told *t)
{
    t->event = bytes_equal_nocase(t->a->v[2], "persist") ? "hpersist" : "hexpire";
    tell_each(t);
}

/* An event is called as its command is, and is of the class of its type. But for these. */
static const struct naming {
    const char *commands, *event;
    char class;
    void (*tell)(struct told *t);
} namings[] = {
    {" setnx setex psetex getset mset msetnx msetex bitop ", "set"},
    {" incr decr decrby increx ", "incrby"},
    {" bitfield ", "setbit"},
    {" pfmerge ", "pfadd"},
    {" hmset hsetnx hsetex ", "hset"},
    {" hgetdel ", "hdel"},
    {" hexpireat hpexpire hpexpireat ", "hexpire"},
    {" hgetex ", .tell = tell_hgetex},
    {" lpushx ", "lpush"},
    {" rpushx ", "rpush"},
    {" blpop ", "lpop"},
    {" brpop ", "rpop"},
    {" lmove blmove lmovem rpoplpush brpoplpush ", .tell = tell_lmove},
    {" lmpop blmpop zmpop bzmpop ", .tell = tell_mpop},
    {" sort ", "sortstore", 'l'},
    {" smove ", .tell = tell_smove},
    {" zadd ", .tell = tell_zadd},
    {" zincrby ", "zincr"},
    {" bzpopmin ", "zpopmin"},
    {" bzpopmax ", "zpopmax"},
    {" geoadd ", "zadd"},
    {" georadius georadiusbymember ", "georadiusstore"},
    {" xdelex xackdel ", "xdel"},
    {" pfcount xack xclaim xautoclaim xreadgroup xtrim xgroup-createconsumer ", ""},
    {" copy move rename ", .tell = tell_carried},
    {" renamenx ", "rename", .tell = tell_carried},
};

static char class_of(const struct command *c)
{
    static const char *const types[] = {"$string", "$bitmap",     "$hyperloglog", "hhash",  "llist",
                                        "sset",    "zsorted-set", "zgeo",         "tstream"};
    for (size_t i = 0; i < sizeof types / sizeof *types; i++)
        if (strcmp(c->group, types[i] + 1) == 0) return types[i][0];
    return 'g';
}

static void tell(const struct command *c, struct view *v, const struct cmd_args *a)
{
    char name[COMMAND_NAME_MAX], word[COMMAND_NAME_MAX + 2];
    struct naming n = {0};
    command_full_name(c, name);
    if (c->parent) name[strlen(c->parent)] = '-';
    snprintf(word, sizeof word, " %s ", name);
    for (size_t i = 0; i < sizeof namings / sizeof *namings && !n.commands; i++)
        if (strstr(namings[i].commands, word)) n = namings[i];
    struct told t = {v, c, a, n.class ? n.class : class_of(c), n.event ? n.event : name};
    (n.tell ? n.tell : tell_each)(&t);
}

void events_run(const struct command *c, struct view *v, const struct cmd_args *a,
                struct reply *out)
{
    if (!v->events) return c->fn(v, a, out);
    size_t before = out->out->size;
    buf_clear(&v->facts);
    c->fn(v, a, out);
    bool tells = v->facts.size && !v->missed && !v->refused && !(c->flags & CMD_INTERNAL);
    if (tells && !outcome_fails(bytes_of(out->out->data + before, out->out->size - before)))
        tell(c, v, a);
    buf_clear(&v->facts);
}
