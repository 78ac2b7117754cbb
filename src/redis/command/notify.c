/* Keyspace notifications. The changes of the running command are recorded in view.event_facts, each
 * as: enum notify_change bits (2 bytes), database (1 byte), key preceded by its length. */
#include "redis/command/notify.h"
#include "base/array.h"
#include "redis/acl/user.h"
#include "redis/command/key_spec.h"
#include "redis/encoding/stream_rows.h"
#include "shard/key_layout.h"
#include "redis/protocol/reply_parse.h"

#include <stdio.h>

/* A letter's index is its bit in the cluster map. 'a' (arrays) is accepted but has no events. */
static const char letters[] = "g$lshzxetdnKEmocSTIVa";
#define CLASSES_ALL 0x3ffu /* 'A' stands for the first ten letters */

static unsigned bit_of(int letter)
{
    const char *at = letter ? strchr(letters, letter) : NULL;
    return at ? 1u << (at - letters) : letter == 'A' ? CLASSES_ALL : 0;
}

uint32_t notify_only_misses(uint32_t events)
{
    return events & bit_of('m') ? events & (bit_of('m') | bit_of('K') | bit_of('E')) : 0;
}

bool notify_parse_flags(struct bytes text, uint32_t *events)
{
    *events = 0;
    for (size_t i = 0; i < text.size; i++) {
        if (!bit_of(text.data[i])) return false;
        *events |= bit_of(text.data[i]);
    }
    return true;
}

void notify_format_flags(uint32_t events, struct buf *out)
{
    if ((events & CLASSES_ALL) == CLASSES_ALL) {
        buf_u8(out, 'A');
        events ^= CLASSES_ALL;
    }
    for (const char *l = letters; *l; l++)
        if (events & bit_of(*l)) buf_u8(out, (uint8_t)*l);
}

/* A transaction's writes become visible long after its evaluation, so a client may still subscribe
 * and read the old value. Its events are therefore recorded without subscribers too. */
static bool is_wanted(struct view *v, struct bytes channel)
{
    return v->at_coordinator || v->audience->count(v->audience, v, TOPIC_CHANNEL, channel);
}

/* A write whose event does not fit is refused, because its subscribers would not notice the gap. */
static void publish(struct view *v, const char *space, struct bytes name, struct bytes message)
{
    SCOPED_BUF channel = {0};
    if (v->refused) return;
    buf_printf(&channel, "__%s@%u__:", space, v->db);
    buf_append_bytes(&channel, name);
    if (!is_wanted(v, buf_bytes(&channel))) return;
    if (v->messages.size >= messages_bytes_max(v)) return view_refuse(v, VIEW_EVENTS_TOO_LARGE);
    message_put(&v->messages, &(struct message){TOPIC_CHANNEL, buf_bytes(&channel), message});
}

/* Removes the text up to and including the first `end` from *text, and returns the part before
 * `end`. Without an `end`, takes everything. */
static struct bytes take_until(struct bytes *text, uint8_t end)
{
    const uint8_t *at = text->size ? memchr(text->data, end, text->size) : NULL;
    struct bytes head = bytes_of(text->data, at ? (size_t)(at - text->data) : text->size);
    *text = at ? bytes_of(at + 1, text->size - head.size - 1) : (struct bytes){0};
    return head;
}

/* Finds the key that a notification is about. `space` is the part of its channel before the @, and
 * `name` is the part after the database. Returns false if the channel is not one for notifications.
 */
static bool key_of(struct bytes space, struct bytes name, struct bytes payload, struct bytes *key)
{
    int64_t size = 0;
    if (bytes_equal(space, BYTES("__keyspace")) || bytes_equal(space, BYTES("__subkeyspace"))) {
        *key = name;
    } else if (bytes_equal(space, BYTES("__keyevent"))) {
        *key = payload;
    } else if (bytes_equal(space, BYTES("__subkeyspaceitem"))) {
        *key = take_until(&name, '\n');
    } else if (bytes_equal(space, BYTES("__subkeyspaceevent"))) {
        (void)take_until(&name, '|');
        *key = name;
    } else if (bytes_equal(space, BYTES("__subkeyevent"))) {
        (void)bytes_to_i64(take_until(&payload, ':'), &size);
        *key = bytes_of(payload.data, (uint64_t)size < payload.size ? (size_t)size : payload.size);
    } else {
        return false;
    }
    return true;
}

bool notify_may_receive(const struct user *u, const struct message *n)
{
    struct bytes name = n->channel, key;
    int64_t db;
    if (!bytes_starts_with(name, "__")) return true;
    struct bytes space = take_until(&name, '@'), number = take_until(&name, '_');
    (void)take_until(&name, ':');
    if (space.size == n->channel.size || !key_of(space, name, n->payload, &key)) return true;
    return bytes_to_i64(number, &db) && db >= 0 && db < KEYS_DATABASES &&
           user_may_read(u, (uint8_t)db, key);
}

void notify_publish(struct view *v, char class, const char *name, struct bytes key)
{
    if (!(v->events & bit_of(class))) return;
    if (v->events & bit_of('K')) publish(v, "keyspace", key, bytes_str(name));
    if (v->events & bit_of('E')) publish(v, "keyevent", bytes_str(name), key);
}

/* Appends "length:name", the form in which subkey notifications list names. */
static void put_sized(struct buf *out, struct bytes name)
{
    buf_printf(out, "%zu:", name.size);
    buf_append_bytes(out, name);
}

static struct bytes join(struct buf *out, struct bytes first, char separator, struct bytes second)
{
    buf_clear(out);
    buf_append_bytes(out, first);
    buf_u8(out, (uint8_t)separator);
    buf_append_bytes(out, second);
    return buf_bytes(out);
}

/* Publishes on the four kinds of subkey channel of Redis 8.8. */
static void publish_subkeys(struct view *v, struct bytes event, struct bytes key,
                            struct bytes fields)
{
    struct buf list = {0}, sized_key = {0}, text = {0};
    for (struct reader r = reader_of(fields); reader_remaining(&r);) {
        if (list.size) buf_u8(&list, ',');
        put_sized(&list, reader_blob(&r));
    }
    put_sized(&sized_key, key);
    if (v->events & bit_of('S'))
        publish(v, "subkeyspace", key, join(&text, event, '|', buf_bytes(&list)));
    if (v->events & bit_of('T'))
        publish(v, "subkeyevent", event, join(&text, buf_bytes(&sized_key), '|', buf_bytes(&list)));
    /* A newline in the key would make the name of this channel ambiguous. */
    bool items = v->events & bit_of('I') && !(key.size && memchr(key.data, '\n', key.size));
    for (struct reader r = reader_of(fields);
         items && reader_remaining(&r) && view_work(v, key.size);)
        publish(v, "subkeyspaceitem", join(&text, key, '\n', reader_blob(&r)), event);
    if (v->events & bit_of('V'))
        publish(v, "subkeyspaceevent", join(&text, event, '|', key), buf_bytes(&list));
    buf_deinit(&list);
    buf_deinit(&sized_key);
    buf_deinit(&text);
}

void notify_publish_fields(struct view *v, const char *name, struct bytes key, struct bytes fields)
{
    if (!fields.size || !(v->events & bit_of('h'))) return;
    notify_publish(v, 'h', name, key);
    if (v->events & (bit_of('S') | bit_of('T') | bit_of('I') | bit_of('V')))
        publish_subkeys(v, bytes_str(name), key, fields);
}

void notify_add(struct view *v, unsigned changes, struct bytes key)
{
    /* Otherwise a consumer group that reads a feed would cause events without end. */
    if (changes < EVENT_FIELD_SET && stream_key_is_feed(key)) return;
    buf_u16(&v->event_facts, (uint16_t)changes);
    buf_u8(&v->event_facts, v->db);
    buf_blob(&v->event_facts, key);
}

/* ---- event names ---- */

#define FIELD_CHANGES                                                                              \
    (EVENT_FIELD_SET | EVENT_FIELD_EXPIRES | EVENT_FIELD_PERSISTS | EVENT_FIELD_DELETED)

struct fact { /* one record of view.event_facts */
    unsigned changes;
    uint8_t db;
    struct bytes name; /* a key, or a field if `changes` is one of FIELD_CHANGES */
};

static bool fact_next(struct reader *r, struct fact *f)
{
    if (!reader_remaining(r)) return false;
    f->changes = reader_u16(r);
    f->db = reader_u8(r);
    f->name = reader_blob(r);
    return true;
}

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

static bool is_stored_by_sort(const struct cmd_args *a, struct bytes key)
{
    for (uint32_t i = 2; i + 1 < a->count; i++)
        if (bytes_equal_nocase(a->v[i], "store") && bytes_equal(a->v[i + 1], key))
            return !bytes_equal(key, a->v[1]);
    return false;
}

/* The destination is read only if it is also a source. */
static bool is_source(const struct command *c, const struct cmd_args *a, struct bytes key)
{
    uint32_t destination = (uint32_t)key_spec_range(c).first;
    if (!bytes_equal(key, a->v[destination])) return true;
    for (uint32_t i = destination + 1; i < a->count; i++)
        if (bytes_equal(key, a->v[i])) return true;
    return false;
}

/* Returns true if the command reads this key, so that its absence is a key miss. */
static bool reads(const struct notification *t, struct bytes key)
{
    switch ((enum cmd_keymiss)t->c->keymiss) {
    case KEYMISS_DEFAULT: break;
    case KEYMISS_NONE: return false;
    case KEYMISS_ALL: return true;
    case KEYMISS_FIRST: return bytes_equal(key, t->a->v[1]);
    case KEYMISS_SOURCES: return is_source(t->c, t->a, key);
    case KEYMISS_SET: return has_arg(t->a, 3, "get");
    case KEYMISS_BITFIELD: return !has_arg(t->a, 2, "set") && !has_arg(t->a, 2, "incrby");
    case KEYMISS_DELEX: return t->a->count > 2;
    case KEYMISS_SORT: return !is_stored_by_sort(t->a, key);
    }
    return t->c->flags & CMD_READONLY;
}

/* Emits the events that tell whether a written key is new or has lost its old value. */
static void emit_replacement(const struct notification *t, unsigned changes, struct bytes key)
{
    if (changes & EVENT_NEW)
        notify_publish(t->v, 'n', "new", key);
    else if (changes & EVENT_WROTE && command_has(t->c, CMD_OVERWRITES))
        notify_publish(t->v, 'o', "overwritten", key);
    if (changes & EVENT_RETYPED) notify_publish(t->v, 'c', "type_changed", key);
}

static void emit_key(const struct notification *t, unsigned changes, struct bytes key)
{
    struct view *v = t->v;
    if (changes & EVENT_SILENT) return;
    if (changes & EVENT_ABSENT && v->events & bit_of('m') && reads(t, key))
        notify_publish(v, 'm', "keymiss", key);
    emit_replacement(t, changes, key);
    if (changes & EVENT_CONSUMER) notify_publish(v, 't', "xgroup-createconsumer", key);
    if (changes & EVENT_WROTE && *t->event) notify_publish(v, t->class, t->event, key);
    if (changes & EVENT_ERASED) notify_publish(v, 't', "xdel", key);
    if (changes & EVENT_TRIMMED) notify_publish(v, 't', "xtrim", key);
    if (changes & EVENT_EXPIRES) notify_publish(v, 'g', "expire", key);
    if (changes & EVENT_PERSISTS) notify_publish(v, 'g', "persist", key);
    if (changes & EVENT_DELETED) notify_publish(v, 'g', "del", key);
}

/* Emits the events key by key, in the order of recording. Consecutive records for the same key are
 * merged, unless the command sets that key twice. */
static void emit_each(struct notification *t)
{
    struct bytes key = {0};
    unsigned changes = 0;
    struct fact f;
    for (struct reader r = reader_of(buf_bytes(&t->v->event_facts)); fact_next(&r, &f);) {
        if (f.changes & FIELD_CHANGES) continue;
        bool again = f.changes & changes & EVENT_WROTE && t->c->emit == EMIT_EACH_WRITE;
        if (again || !bytes_equal(f.name, key)) {
            emit_key(t, changes, key);
            changes = 0;
        }
        key = f.name;
        changes |= f.changes;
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
    struct fact f;
    for (struct reader r = reader_of(buf_bytes(&t->v->event_facts)); fact_next(&r, &f);) {
        unsigned changes = f.changes & (EVENT_WROTE | EVENT_NEW | EVENT_RETYPED | EVENT_DELETED);
        if (bytes_equal(f.name, t->a->v[1]) && f.db == t->v->db)
            p.from |= changes;
        else {
            p.to |= changes;
            p.db = f.db;
        }
    }
    return p;
}

/* Emits the events of COPY, MOVE and RENAME. */
static void emit_transfer(struct notification *t)
{
    struct view *v = t->v;
    struct pair p = pair_of(t);
    struct bytes to = t->a->v[t->c->kind == CMD_IS_MOVE ? 1 : 2];
    uint8_t db = v->db;
    char name[COMMAND_NAME_MAX + sizeof "_from"];
    if (!p.to) return emit_each(t);
    v->db = p.db;
    notify_publish(v, 'n', "new", to);
    v->db = db;
    snprintf(name, sizeof name, "%s_from", t->event);
    if (p.from) notify_publish(v, 'g', name, t->a->v[1]);
    v->db = p.db;
    snprintf(name, sizeof name, "%s_to", t->event);
    notify_publish(v, 'g', name, to);
    if (!(p.to & EVENT_NEW)) emit_replacement(t, p.to, to);
    v->db = db;
}

/* RESTORE deletes the key and rebuilds it with other commands, whose changes have no events. */
static void emit_restore(struct notification *t)
{
    struct bytes key = t->a->v[1];
    unsigned changes = pair_of(t).from;
    if (!(changes & EVENT_WROTE)) return emit_key(t, changes, key);
    emit_key(t, EVENT_NEW | EVENT_WROTE, key);
    if (changes & EVENT_DELETED) notify_publish(t->v, 'o', "overwritten", key);
    if (changes & EVENT_RETYPED) notify_publish(t->v, 'c', "type_changed", key);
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

static void emit_increx(struct notification *t)
{
    t->event = has_arg(t->a, 2, "byfloat") ? "incrbyfloat" : "incrby";
    emit_each(t);
}

static void emit_chosen(struct notification *t)
{
    struct cmd_event chosen = t->c->choose_event(t->a);
    t->class = chosen.class;
    t->event = chosen.name;
    emit_each(t);
}

/* Emits `event` for the fields that were recorded with `change`, if there are any. */
static void emit_fields(struct notification *t, unsigned change, const char *event)
{
    SCOPED_BUF fields = {0};
    struct fact f;
    for (struct reader r = reader_of(buf_bytes(&t->v->event_facts)); fact_next(&r, &f);)
        if (f.changes == change) buf_blob(&fields, f.name);
    notify_publish_fields(t->v, event, t->a->v[1], buf_bytes(&fields));
}

/* The events of a hash follow from the changes to its fields. */
static void emit_hash(struct notification *t)
{
    unsigned changes = 0;
    struct fact f;
    for (struct reader r = reader_of(buf_bytes(&t->v->event_facts)); fact_next(&r, &f);)
        changes |= f.changes;
    emit_key(t, changes & (EVENT_ABSENT | EVENT_NEW), t->a->v[1]);
    emit_fields(t, EVENT_FIELD_SET, t->event);
    emit_fields(t, EVENT_FIELD_EXPIRES, "hexpire");
    emit_fields(t, EVENT_FIELD_PERSISTS, "hpersist");
    emit_fields(t, EVENT_FIELD_DELETED, "hdel");
    emit_key(t, changes & EVENT_DELETED, t->a->v[1]);
}

static char class_of(const struct command *c)
{
    static const char *const types[] = {"$string", "$bitmap", "$hyperloglog", "hhash",
                                        "llist",   "sset",    "zsorted-set",  "zgeo",
                                        "tstream", "djson"};
    for (size_t i = 0; i < COUNT_OF(types); i++)
        if (strcmp(c->group, types[i] + 1) == 0) return types[i][0];
    return 'g';
}

static void emit_events(const struct command *c, struct view *v, const struct cmd_args *a)
{
    char name[COMMAND_NAME_MAX];
    struct notification t = {v, c, a, class_of(c), c->event ? c->event : c->name};
    if (c->parent && !c->event) {
        snprintf(name, sizeof name, "%s-%s", c->parent, c->name);
        t.event = name;
    }
    switch ((enum cmd_emit)c->emit) {
    case EMIT_DEFAULT: return t.class == 'h' ? emit_hash(&t) : emit_each(&t);
    case EMIT_EACH_WRITE: return emit_each(&t);
    case EMIT_TRANSFER: return emit_transfer(&t);
    case EMIT_CHOSEN: return emit_chosen(&t);
    case EMIT_INCREX: return emit_increx(&t);
    case EMIT_LMOVE: return emit_lmove(&t);
    case EMIT_MPOP: return emit_mpop(&t);
    case EMIT_RESTORE: return emit_restore(&t);
    case EMIT_SMOVE: return emit_smove(&t);
    case EMIT_SORT: t.class = 'l'; return emit_each(&t);
    case EMIT_ZADD: return emit_zadd(&t);
    }
}

void notify_run(const struct command *c, struct view *v, const struct cmd_args *a,
                struct reply *out)
{
    if (!v->events) return c->fn(v, a, out);
    size_t before = out->out->size;
    buf_clear(&v->event_facts);
    c->fn(v, a, out);
    bool for_client = !(c->flags & CMD_INTERNAL) || c->traits & CMD_WRITES_KEYS;
    bool emits = v->event_facts.size && !v->missed && !v->refused && for_client;
    if (emits && !reply_is_error(bytes_of(out->out->data + before, out->out->size - before)))
        emit_events(c, v, a);
    buf_clear(&v->event_facts);
}
