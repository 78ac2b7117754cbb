/* The register workload, which every seed runs. Ordinary Redis clients, each with one connection to
 * a random node, operate on a few objects (history.h) whose history is checked for linearizability.
 * They also send a mix of other commands for coverage. A broken connection, a timeout or an UNKNOWN
 * error is recorded as an unknown outcome. Each value consists of a unique number and padding
 * derived from it, so that a corrupted value is detected.
 *
 * The checker's work is exponential in an object's writes with an unknown outcome. An object with
 * many of them is therefore retired: clients still read it, but write to a new one instead. */
#include "ring/ring.h"
#include "sim/standby.h"
#include "sim/members.h"
#include "sim/regions.h"
#include "sim/workloads/reply.h"

#include <inttypes.h>

#define CLIENTS_MAX  12
#define PIPELINE_MAX 8
#define REPLIES_MAX  5 /* replies to one request: MULTI, three commands and EXEC */
#define OBJECTS_MAX  HISTORY_OBJECTS_MAX
/* number of slot ranges, each of which must accept a write after the fault phase */
#define RANGES             16
#define REQUIRED_MAX       (2 * OBJECTS_MAX + SIM_GROUPS_MAX + RANGES)
#define UNKNOWN_WRITES_MAX 10 /* an object is retired after this many */
#define NO_OP              SIZE_MAX

struct object {
    char key[16], field[8]; /* field: the hash field, or empty if the key is a string */
    bool counter;
    uint32_t unknown_writes;
};

/* An operation that must succeed after the fault phase. */
struct required_op {
    enum { REQUIRED_OPEN, REQUIRED_SENT, REQUIRED_DONE } state;
    bool read; /* true: a read of object `number`; false: a write to the slots [lo, hi) */
    uint32_t number, lo, hi;
    char last_error[80]; /* the last error reply */
};

struct pending {
    size_t op; /* index in the history, or NO_OP */
    struct required_op *required;
    const char *name;
    /* for EXEC: number of items in its reply; the middle one belongs to the operation */
    uint32_t items;
    bool watches; /* This is the read after WATCH, or an EXEC that a concurrent write may abort. */
};

struct client {
    struct registers *l;
    uint32_t id, node;
    struct io_conn *conn;
    bool open, resp3;
    bool switch_node; /* this node cannot serve requests, so connect to another one */
    /* The client only reads. A write to a partitioned leader would block, and keep the client from
     * detecting that leader's stale reads. */
    bool reader;
    uint64_t next_at; /* time of the next request or connection attempt, on the clients' clock */
    uint64_t sent_at; /* start of the wait for the oldest pending reply */
    struct pending pending[PIPELINE_MAX * REPLIES_MAX + 1];
    uint32_t count;
    int64_t seen[OBJECTS_MAX]; /* last value read from each object, used for compare-and-set */
    uint32_t watched;          /* index + 1 of the object under WATCH; 0 if none */
    bool must_read;            /* the read of that object has not been sent yet */
    bool unwatch;              /* the connection may have a leftover WATCH, so send UNWATCH */
};

struct registers {
    struct sim *s;
    struct io *io;
    struct prng random;
    struct client client[CLIENTS_MAX];
    uint32_t clients, objects, breadth_ppm, pipeline_ppm, multi_ppm;
    struct object object[OBJECTS_MAX];
    uint32_t active[OBJECTS_MAX], active_count; /* the objects that are not retired */
    uint64_t think_ns, timeout_ns;
    int64_t next_value;
    bool quiet, avoid[SIM_NODES_MAX];
    struct required_op required[REQUIRED_MAX];
    uint32_t required_count;
    struct buf value; /* scratch buffer */
};

static uint64_t draw(struct registers *l, uint64_t min, uint64_t max)
{
    return min + prng_below(&l->random, max - min + 1);
}

/* ---- objects ---- */

static void object_add(struct registers *l, bool counter, const char *field, const char *format,
                       uint32_t i)
{
    ASSERT(l->objects < OBJECTS_MAX);
    struct object o = {.counter = counter};
    snprintf(o.field, sizeof o.field, "%s", field);
    snprintf(o.key, sizeof o.key, format, i + l->s->site * 1000); /* clusters share no object */
    snprintf(l->s->history.name[l->objects], sizeof *l->s->history.name, "%s%s%s", o.key,
             o.field[0] ? "." : "", o.field);
    l->object[l->objects++] = o;
}

/* The successor of a hash field is another field of the same hash. No object is added after the
 * fault phase, because it would miss the final reads. */
static void object_note_unknown_write(struct registers *l, uint32_t object)
{
    struct object *o = &l->object[object];
    if (++o->unknown_writes != UNKNOWN_WRITES_MAX) return;
    if (l->objects == OBJECTS_MAX || l->s->faults_ended) return;
    char field[sizeof o->field] = "";
    if (o->field[0]) snprintf(field, sizeof field, "%c%u", o->field[0], (uint8_t)l->objects);
    for (uint32_t i = 0; i < l->active_count; i++)
        if (l->active[i] == object) l->active[i] = l->objects;
    object_add(l, o->counter, field, o->field[0] ? o->key : o->counter ? "c%u" : "r%u", l->objects);
}

static bool is_retired(const struct object *o)
{
    return o->unknown_writes >= UNKNOWN_WRITES_MAX;
}

static uint32_t draw_active_object(struct registers *l)
{
    return l->active[draw(l, 0, l->active_count - 1)];
}

/* ---- values ---- */

/* Returns the value for `number`, in the form "number:padding". The number determines the padding.
 * Counters have no padding. */
static struct bytes value_text(struct registers *l, const struct object *o, int64_t number)
{
    buf_clear(&l->value);
    buf_printf(&l->value, "%" PRId64, number);
    if (o->counter) return buf_bytes(&l->value);
    uint64_t roll = hash_mix((uint64_t)number);
    size_t fill = roll % 100 < 70   ? roll / 100 % 20
                  : roll % 100 < 98 ? roll / 100 % 1500
                                    : roll / 100 % 20000;
    uint8_t *to = buf_reserve(&l->value, fill + 1);
    to[0] = ':';
    for (size_t i = 0; i < fill; i++) to[i + 1] = (uint8_t)('a' + (roll + i) % 26);
    l->value.size += fill + 1;
    return buf_bytes(&l->value);
}

static bool value_number(struct registers *l, const struct object *o, struct bytes text,
                         int64_t *number)
{
    const uint8_t *colon = o->counter ? NULL : memchr(text.data, ':', text.size);
    if (!o->counter && !colon) return false;
    if (!bytes_to_i64((struct bytes){text.data, colon ? (size_t)(colon - text.data) : text.size},
                      number))
        return false;
    return bytes_equal(text, value_text(l, o, *number));
}

/* ---- requests ---- */

static void put_head(struct buf *out, uint32_t args)
{
    buf_printf(out, "*%u\r\n", args);
}

static void put_arg(struct buf *out, struct bytes arg)
{
    buf_printf(out, "$%zu\r\n", arg.size);
    buf_append_bytes(out, arg);
    buf_append(out, "\r\n", 2);
}

static void put_str(struct buf *out, const char *word)
{
    put_arg(out, bytes_str(word));
}

static void client_expect(struct client *c, struct pending p)
{
    ASSERT(c->count < sizeof c->pending / sizeof *c->pending);
    if (c->count == 0) c->sent_at = io_now(c->l->io);
    c->pending[c->count++] = p;
}

/* Starts a command with its name, the key and, for a hash, the field. `more` arguments must
 * follow. */
static void put_object(struct buf *out, const struct object *o, const char *command, uint32_t more)
{
    put_head(out, 2 + (o->field[0] != 0) + more);
    put_str(out, command);
    put_str(out, o->key);
    if (o->field[0]) put_str(out, o->field);
}

static const char *put_add(struct registers *l, struct buf *out, const struct object *o,
                           struct history_op *op)
{
    char amount[24];
    op->arg = (int64_t)draw(l, 1, 5);
    if (!o->field[0] && draw(l, 0, 2) == 0) {
        op->arg = 1;
        put_object(out, o, "INCR", 0);
        return "INCR";
    }
    bool down = !o->field[0] && draw(l, 0, 1);
    snprintf(amount, sizeof amount, "%" PRId64, op->arg);
    const char *name = o->field[0] ? "HINCRBY" : down ? "DECRBY" : "INCRBY";
    put_object(out, o, name, 1);
    put_str(out, amount);
    if (down) op->arg = -op->arg;
    return name;
}

static const char *put_op(struct client *c, struct buf *out, const struct object *o,
                          struct history_op *op)
{
    struct registers *l = c->l;
    bool hash = o->field[0] != 0;
    const char *name;

    switch (op->kind) {
    case HISTORY_READ: name = hash ? "HGET" : "GET"; break;
    case HISTORY_DELETE: name = hash ? "HDEL" : "DEL"; break;
    case HISTORY_TAKE: name = "GETDEL"; break;
    case HISTORY_ADD: return put_add(l, out, o, op);
    case HISTORY_WRITE:
    case HISTORY_COMPARE: name = "SET"; break;
    case HISTORY_PUT: name = "HSET"; break;
    case HISTORY_CREATE: name = hash ? "HSETNX" : "SETNX"; break;
    default: name = "GETSET"; break;
    }
    bool has_value =
        op->kind != HISTORY_READ && op->kind != HISTORY_DELETE && op->kind != HISTORY_TAKE;
    put_object(out, o, name, op->kind == HISTORY_COMPARE ? 3 : has_value);
    if (!has_value) return name;
    op->arg = ++l->next_value;
    put_arg(out, value_text(l, o, op->arg));
    if (op->kind == HISTORY_COMPARE) {
        op->expect = c->seen[op->object];
        put_str(out, "IFEQ");
        put_arg(out, value_text(l, o, op->expect));
    }
    return name;
}

static uint8_t draw_kind(struct client *c, uint32_t object)
{
    struct registers *l = c->l;
    const struct object *o = &l->object[object];
    uint64_t roll = draw(l, 0, 99);
    if (roll < 38 || c->reader) return HISTORY_READ;
    if (o->counter) return roll < 94 ? HISTORY_ADD : HISTORY_DELETE;
    if (o->field[0]) return roll < 80 ? HISTORY_PUT : roll < 88 ? HISTORY_CREATE : HISTORY_DELETE;
    if (roll < 66) return HISTORY_WRITE;
    if (roll < 76) return HISTORY_SWAP;
    if (roll < 86) return c->seen[object] ? HISTORY_COMPARE : HISTORY_WRITE;
    return roll < 91 ? HISTORY_CREATE : roll < 96 ? HISTORY_DELETE : HISTORY_TAKE;
}

/* Sends a command whose reply is not recorded in the history, such as MULTI or a queued read. `o`
 * is NULL if the command has no key. */
static void send_queued(struct client *c, const struct object *o, const char *name)
{
    struct buf *out = io_conn_out(c->conn);
    if (o) {
        put_object(out, o, name, 0);
    } else {
        put_head(out, 1);
        put_str(out, name);
    }
    client_expect(c, (struct pending){NO_OP, NULL, name});
}

/* Wraps the operation in MULTI and EXEC. An increment goes between two reads, which must differ by
 * exactly that increment. */
static struct pending put_transaction(struct client *c, const struct object *o,
                                      struct history_op *op)
{
    struct buf *out = io_conn_out(c->conn);
    bool between = o->counter && op->kind == HISTORY_ADD;
    send_queued(c, NULL, "MULTI");
    if (between) send_queued(c, o, o->field[0] ? "HGET" : "GET");
    client_expect(c, (struct pending){NO_OP, NULL, put_op(c, out, o, op)});
    if (between) send_queued(c, o, o->field[0] ? "HGET" : "GET");
    put_head(out, 1);
    put_str(out, "EXEC");
    SIM_COUNT(c->l->s, transactions);
    return (struct pending){NO_OP, NULL, "EXEC", between ? 3 : 1};
}

static void client_send_object(struct client *c, uint32_t object, uint8_t kind,
                               struct required_op *required)
{
    struct sim *s = c->l->s;
    const struct object *o = &c->l->object[object];
    struct history_op op = {.object = object, .client = c->id, .kind = kind};
    struct pending p = {NO_OP};
    if (!required && prng_chance(&c->l->random, c->l->multi_ppm))
        p = put_transaction(c, o, &op);
    else
        p.name = put_op(c, io_conn_out(c->conn), o, &op);
    p.op = history_call(&s->history, op);
    p.required = required;
    s->result->cover.reads += kind == HISTORY_READ;
    s->result->cover.writes +=
        kind == HISTORY_WRITE || kind == HISTORY_PUT || kind == HISTORY_DELETE;
    s->result->cover.swaps +=
        kind >= HISTORY_CREATE && kind <= HISTORY_TAKE && kind != HISTORY_DELETE;
    s->result->cover.adds += kind == HISTORY_ADD;
    client_expect(c, p);
}

/* If this read finds a value, the client's next request replaces it (send_watched). */
static void send_watched_read(struct client *c)
{
    struct history_op op = {.object = c->watched - 1, .client = c->id, .kind = HISTORY_READ};
    const char *name = put_op(c, io_conn_out(c->conn), &c->l->object[op.object], &op);
    c->must_read = false;
    client_expect(c, (struct pending){
                         .op = history_call(&c->l->s->history, op), .name = name, .watches = true});
}

/* A follower serves the read only if it is sent after the reply to WATCH. */
static void send_watch(struct client *c, uint32_t object)
{
    struct buf *out = io_conn_out(c->conn);
    put_head(out, 2);
    put_str(out, "WATCH");
    put_str(out, c->l->object[object].key);
    client_expect(c, (struct pending){NO_OP, NULL, "WATCH"});
    c->watched = object + 1;
    c->must_read = true;
    if (!draw(c->l, 0, 3)) send_watched_read(c);
}

/* Sends a transaction that replaces the watched value. It succeeds only if no client wrote the key
 * after WATCH, so the history records it as a compare-and-set. */
static void send_watched(struct client *c)
{
    struct registers *l = c->l;
    struct buf *out = io_conn_out(c->conn);
    uint32_t object = c->watched - 1;
    const struct object *o = &l->object[object];
    const char *name = o->field[0] ? "HSET" : "SET";
    struct history_op op = {.object = object,
                            .client = c->id,
                            .kind = HISTORY_COMPARE,
                            .expect = c->seen[object],
                            .arg = o->counter ? c->seen[object] + 1 : ++l->next_value};
    c->watched = 0;
    c->unwatch = true; /* in case MULTI or EXEC is rejected */
    send_queued(c, NULL, "MULTI");
    put_object(out, o, name, 1);
    put_arg(out, value_text(l, o, op.arg));
    client_expect(c, (struct pending){NO_OP, NULL, name});
    put_head(out, 1);
    put_str(out, "EXEC");
    SIM_COUNT(l->s, watched);
    client_expect(c, (struct pending){.op = history_call(&l->s->history, op),
                                      .name = "EXEC",
                                      .items = 1,
                                      .watches = true});
}

/* Templates of further commands, for coverage. '#' becomes a random digit and '@' a random-length
 * string. */
static const char *const breadth[][8] = {
    {"SET", "x#", "@"},
    {"SET", "x##", "@", "PX", "1#00"},
    {"SETEX", "x#", "1", "@"},
    {"GET", "x##"},
    {"APPEND", "x#", "@"},
    {"STRLEN", "x#"},
    {"SETRANGE", "x#", "#", "abc"},
    {"GETRANGE", "x#", "0", "5"},
    {"PEXPIRE", "x#", "1##0"},
    {"PTTL", "x#"},
    {"PERSIST", "x#"},
    {"GETEX", "x#", "PX", "1##"},
    {"TYPE", "x#"},
    {"EXISTS", "x#"},
    {"DEL", "x#"},
    {"HSET", "y#", "f#", "@", "f##", "#"},
    {"HGETALL", "y#"},
    {"HMGET", "y#", "f#", "f#"},
    {"HDEL", "y#", "f##", "f#"},
    {"HLEN", "y#"},
    {"HPEXPIRE", "y#", "1##", "FIELDS", "2", "f#", "f##"},
    {"HSETEX", "y#", "PX", "1##", "FIELDS", "1", "f#", "@"},
    {"HSCAN", "y#", "0"},
    {"DEL", "y#"},
    {"RPUSH", "l#", "@", "#", "@"},
    {"LPUSH", "l#", "@", "#", "@"},
    {"LPOP", "l#", "1#"},
    {"LRANGE", "l#", "#", "2#"},
    {"LINSERT", "l#", "BEFORE", "#", "@"},
    {"LTRIM", "l#", "#", "9#"},
    {"RPOPLPUSH", "l#", "l#"},
    {"UNLINK", "y#"},
    {"PEXPIRE", "y#", "1##0"},
    {"MSET", "{m#}a", "@", "{m#}b", "#"},
    {"MGET", "x#"},
    {"SCAN", "0", "COUNT", "1#"},
    {"RANDOMKEY"},
    {"DBSIZE"},
    {"FCALL", "missing", "0"}, /* stalls its client while the node fetches the libraries */
    {"PING"},
    {"TIME"},
    {"ECHO", "@"},
};

static void put_breadth_arg(struct registers *l, struct buf *out, const char *pattern, char tag)
{
    uint8_t text[4096];
    size_t size = 0;
    for (const char *p = pattern; *p; p++) {
        if (*p == '#') {
            text[size++] =
                (uint8_t)(p > pattern && p[-1] == 'm' ? tag : (char)('0' + draw(l, 0, 9)));
        } else if (*p == '@') {
            size_t fill = draw(l, 0, 3) ? draw(l, 0, 30) : draw(l, 0, 3000);
            for (size_t i = 0; i < fill; i++) text[size++] = (uint8_t)('A' + i % 26);
        } else {
            text[size++] = (uint8_t)*p;
        }
    }
    put_arg(out, (struct bytes){text, size});
}

static void client_send_breadth(struct client *c)
{
    struct registers *l = c->l;
    const char *const *command = breadth[draw(l, 0, sizeof breadth / sizeof *breadth - 1)];
    struct buf *out = io_conn_out(c->conn);
    uint32_t args = 0;
    char tag = (char)('0' + draw(l, 0, 9));
    while (args < 8 && command[args]) args++;
    put_head(out, args);
    for (uint32_t i = 0; i < args; i++) put_breadth_arg(l, out, command[i], tag);
    SIM_COUNT(l->s, other_commands);
    client_expect(c, (struct pending){NO_OP, NULL, command[0]});
}

/* Finds a key that hashes into the slots [lo, hi). */
static void key_within(uint32_t lo, uint32_t hi, char key[24])
{
    for (uint32_t i = 0;; i++) {
        snprintf(key, 24, "live%u", i);
        uint32_t slot = slot_of(bytes_str(key));
        if (slot >= lo && slot < hi) return;
    }
}

static void client_send_required(struct client *c, struct required_op *d)
{
    d->state = REQUIRED_SENT;
    if (d->read) {
        client_send_object(c, d->number, HISTORY_READ, d);
        return;
    }
    char key[24];
    struct buf *out = io_conn_out(c->conn);
    key_within(d->lo, d->hi, key);
    put_head(out, 3);
    put_str(out, "SET");
    put_str(out, key);
    put_str(out, "alive");
    client_expect(c, (struct pending){NO_OP, d, "SET"});
}

static struct required_op *required_next_open(struct registers *l)
{
    for (uint32_t i = 0; i < l->required_count; i++)
        if (l->required[i].state == REQUIRED_OPEN) return &l->required[i];
    return NULL;
}

/* ---- replies ---- */

/* Returns true for errors that guarantee that the request had no effect. */
static bool is_rejection(struct bytes text)
{
    static const char *const words[] = {"TRYAGAIN",   "CLUSTERDOWN", "OOM",       "LOADING", "BUSY",
                                        "MASTERDOWN", "READONLY",    "EXECABORT", "IOERR"};
    for (size_t i = 0; i < sizeof words / sizeof *words; i++)
        if (text.size >= strlen(words[i]) && memcmp(text.data, words[i], strlen(words[i])) == 0)
            return true;
    return false;
}

static void client_fail_protocol(struct client *c, const struct pending *p, struct bytes raw)
{
    int shown = raw.size < 100 ? (int)raw.size : 100;
    sim_fail(c->l->s, SIM_PROTOCOL,
             "client %u received an unexpected reply to %s from node %u: %.*s", c->id, p->name,
             c->node + 1, shown, (const char *)raw.data);
}

static void required_on_reply(struct required_op *d, struct parsed_reply v)
{
    if (!d) return;
    d->state = v.type == REPLY_TYPE_ERROR ? REQUIRED_OPEN : REQUIRED_DONE;
    if (v.type != REPLY_TYPE_ERROR) return;
    size_t n = v.bytes.size < sizeof d->last_error - 1 ? v.bytes.size : sizeof d->last_error - 1;
    memcpy(d->last_error, v.bytes.data, n);
    d->last_error[n] = 0;
}

static void op_unknown(struct client *c, const struct pending *p)
{
    if (p->op != NO_OP) {
        history_return(&c->l->s->history, p->op, HISTORY_UNKNOWN, false, 0);
        SIM_COUNT(c->l->s, ops_unknown);
        const struct history_op *op = &c->l->s->history.op[p->op];
        if (op->kind != HISTORY_READ) object_note_unknown_write(c->l, op->object);
    }
    if (p->required && p->required->state == REQUIRED_SENT) p->required->state = REQUIRED_OPEN;
}

/* Parses the reply to an operation on an object. Returns false if that operation cannot return such
 * a reply. */
static bool parse_op_result(struct client *c, const struct history_op *op, struct parsed_reply v,
                            bool *nil, int64_t *result)
{
    const struct object *o = &c->l->object[op->object];
    *nil = v.type == REPLY_TYPE_NIL;
    *result = 0;
    switch (op->kind) {
    case HISTORY_READ:
    case HISTORY_SWAP:
    case HISTORY_TAKE:
        if (*nil) return true;
        if (!reply_is_text(v) || !value_number(c->l, o, v.bytes, result)) return false;
        if (op->kind == HISTORY_READ) c->seen[op->object] = *result;
        return true;
    case HISTORY_WRITE: return reply_is_text(v) && bytes_equal(v.bytes, BYTES("OK"));
    case HISTORY_COMPARE:
        *nil = false;
        *result = o->field[0] ? v.type == REPLY_TYPE_INTEGER : reply_is_text(v);
        return v.type == REPLY_TYPE_NIL || *result;
    case HISTORY_ADD: *result = v.number; return v.type == REPLY_TYPE_INTEGER;
    default:
        *result = v.number;
        return v.type == REPLY_TYPE_INTEGER && (v.number == 0 || v.number == 1);
    }
}

/* Extracts the operation's reply from the reply to EXEC. Returns empty bytes if the reply is
 * malformed or the surrounding reads are inconsistent. */
static struct bytes transaction_op_reply(const struct pending *p, int64_t added, struct bytes raw)
{
    struct bytes item[3];
    if (!reply_items(raw, item, p->items)) return (struct bytes){0};
    if (p->items == 1) return item[0];
    struct parsed_reply before = reply_parse(item[0]), op = reply_parse(item[1]),
                        after = reply_parse(item[2]);
    int64_t had = 0, has;
    bool known = before.type == REPLY_TYPE_NIL || bytes_to_i64(before.bytes, &had);
    if (!known || op.type != REPLY_TYPE_INTEGER || !bytes_to_i64(after.bytes, &has) ||
        has != op.number || has != had + added)
        return (struct bytes){0};
    return item[1];
}

static void client_on_reply(struct client *c, const struct pending *p, struct bytes raw)
{
    if (p->items && p->watches && reply_parse(raw).type == REPLY_TYPE_NIL) {
        history_return(&c->l->s->history, p->op, HISTORY_REJECTED, false, 0);
        SIM_COUNT(c->l->s, watch_aborts);
        return;
    }
    if (p->items && reply_parse(raw).type != REPLY_TYPE_ERROR) {
        int64_t added = c->l->s->history.op[p->op].arg;
        struct bytes result = transaction_op_reply(p, added, raw);
        if (!result.size) {
            client_fail_protocol(c, p, raw);
            return;
        }
        raw = result;
    }

    struct registers *l = c->l;
    struct sim *s = l->s;
    struct parsed_reply v = reply_parse(raw);
    bool unknown =
        v.type == REPLY_TYPE_ERROR && v.bytes.size >= 7 && memcmp(v.bytes.data, "UNKNOWN", 7) == 0;
    bool refused = v.type == REPLY_TYPE_ERROR && is_rejection(v.bytes);
    bool nil;
    int64_t result;

    world_hash_event(s->w, 'R', c->id, hash64(raw, 0));
    required_on_reply(p->required, v);
    if (refused || unknown)
        world_log(s->w, s->clients_host, "client %u, node %u: %s: %.*s", c->id, c->node + 1,
                  p->name, (int)v.bytes.size, (const char *)v.bytes.data);
    c->switch_node |= refused && s->faults_ended && v.bytes.size > 16 &&
                      memcmp(v.bytes.data, "CLUSTERDOWN this", 16) == 0;
    if (c->watched && (v.type == REPLY_TYPE_ERROR || (p->watches && v.type == REPLY_TYPE_NIL))) {
        c->watched = 0;
        c->unwatch = true;
    }
    if (c->watched && c->must_read) c->next_at = 0; /* while earlier writes are still pending */
    if (refused || unknown) c->next_at = io_now(l->io) + draw(l, 5, 80) * MILLISECOND;
    if (!strcmp(p->name, "FCALL") && bytes_equal(v.bytes, BYTES("ERR Function not found"))) return;
    if (v.type == REPLY_TYPE_ERROR && !refused && !unknown) {
        client_fail_protocol(c, p, raw);
    } else if (p->op == NO_OP) {
        return;
    } else if (unknown) {
        op_unknown(c, p);
    } else if (refused) {
        history_return(&s->history, p->op, HISTORY_REJECTED, false, 0);
        SIM_COUNT(s, ops_rejected);
        s->result->cover.ops_oom += v.bytes.size > 3 && memcmp(v.bytes.data, "OOM", 3) == 0;
    } else if (parse_op_result(c, &s->history.op[p->op], v, &nil, &result)) {
        history_return(&s->history, p->op, HISTORY_DONE, nil, result);
        SIM_COUNT(s, ops_done);
    } else {
        client_fail_protocol(c, p, raw);
    }
}

/* ---- connections ---- */

static void client_disconnected(struct client *c, uint64_t wait)
{
    for (uint32_t i = 0; i < c->count; i++) op_unknown(c, &c->pending[i]);
    c->count = 0;
    c->conn = NULL;
    c->open = c->switch_node = c->unwatch = false;
    c->watched = 0;
    c->next_at = io_now(c->l->io) + wait;
}

static void on_opened(void *ctx, struct io_conn *conn)
{
    struct client *c = conn->user;
    (void)ctx;
    c->open = true;
    c->next_at = 0;
    io_conn_set_limit(conn, 4u << 20);
    struct buf *out = io_conn_out(conn);
    if (sim_database(c->l->s, 0)) {
        buf_printf(out, "SELECT %u\r\n", sim_database(c->l->s, 0));
        client_expect(c, (struct pending){NO_OP, NULL, "SELECT"});
    }
    if (!c->resp3) return;
    put_head(out, 2);
    put_str(out, "HELLO");
    put_str(out, "3");
    client_expect(c, (struct pending){NO_OP, NULL, "HELLO"});
}

static size_t on_data(void *ctx, struct io_conn *conn, struct bytes in)
{
    struct client *c = conn->user;
    size_t used = 0;
    (void)ctx;
    while (used < in.size) {
        struct bytes left = {in.data + used, in.size - used};
        int64_t n = reply_parse_size(left);
        if (n == 0) break;
        struct pending first = c->count ? c->pending[0] : (struct pending){NO_OP, NULL, "nothing"};
        if (n < 0 || c->count == 0) {
            client_fail_protocol(c, &first, left);
            return in.size;
        }
        c->count--;
        memmove(c->pending, c->pending + 1, c->count * sizeof *c->pending);
        c->sent_at = io_now(c->l->io);
        client_on_reply(c, &first, (struct bytes){left.data, (size_t)n});
        used += (size_t)n;
    }
    return used;
}

static void on_closed(void *ctx, struct io_conn *conn, int error)
{
    struct client *c = conn->user;
    (void)ctx, (void)error;
    client_disconnected(c, draw(c->l, 1, 60) * MILLISECOND);
}

static const struct io_handler client_handler = {on_opened, on_data, NULL, on_closed};

static bool host_is_usable(const struct registers *l, uint32_t host)
{
    const struct member *m = &l->s->member[host];
    return !l->avoid[host] && m->state != MEMBER_IDLE && !(l->s->faults_ended && m->damaged) &&
           !regions_shuns_host(l->s, host);
}

static void client_connect(struct client *c)
{
    struct registers *l = c->l;
    char address[32];
    uint32_t nodes = l->s->nodes, from = (uint32_t)draw(l, 0, nodes - 1);
    for (uint32_t i = 0; i < nodes && !host_is_usable(l, from); i++) from = (from + 1) % nodes;
    c->node = from;
    snprintf(address, sizeof address, "10.0.0.%u:7000", from + 1);
    c->conn = io_connect(l->io, address, &client_handler, l);
    c->conn->user = c;
    c->sent_at = io_now(l->io);
    SIM_COUNT(l->s, reconnects);
}

/* ---- event loop ---- */

static void client_send_next(struct client *c)
{
    struct registers *l = c->l;
    struct required_op *d = required_next_open(l);
    if (d) {
        client_send_required(c, d);
        return;
    }
    if (l->quiet) return;
    if (c->unwatch && !c->watched) {
        send_queued(c, NULL, "UNWATCH");
        c->unwatch = false;
    }
    if (c->watched) {
        c->must_read ? send_watched_read(c) : send_watched(c);
        return;
    }
    if (sim_omits_request(l->s)) return;
    if (!c->reader && prng_chance(&l->random, l->multi_ppm)) {
        /* Prefer counters in hashes, because WATCH does not wait for a pending write that keeps the
         * size of a large hash. */
        uint32_t object = draw_active_object(l);
        for (int i = 0; i < 4 && !(l->object[object].counter && l->object[object].field[0]); i++)
            object = draw_active_object(l);
        send_watch(c, object);
        return;
    }
    uint32_t burst =
        prng_chance(&l->random, l->pipeline_ppm) ? (uint32_t)draw(l, 2, PIPELINE_MAX) : 1;
    if (burst > 1) SIM_COUNT(l->s, pipelined);
    for (uint32_t i = 0; i < burst; i++) {
        if (!c->reader && prng_chance(&l->random, l->breadth_ppm)) {
            client_send_breadth(c);
            continue;
        }
        uint32_t object = draw_active_object(l);
        uint8_t kind = draw_kind(c, object);
        if (kind == HISTORY_READ && !draw(l, 0, 3)) object = (uint32_t)draw(l, 0, l->objects - 1);
        client_send_object(c, object, kind, NULL);
    }
}

/* Connects, sends or times out as needed. Returns the time at which to poll again. */
static uint64_t client_poll(struct client *c, uint64_t now)
{
    struct registers *l = c->l;
    if (!c->conn) {
        if (now < c->next_at) return c->next_at;
        client_connect(c);
    }
    if (c->count == 0 && (c->switch_node || (c->open && regions_shuns_host(l->s, c->node)))) {
        io_conn_close(c->conn, false);
        client_disconnected(c, draw(l, 1, 60) * MILLISECOND);
        return c->next_at;
    }
    if (c->open && c->count == 0 && now >= c->next_at) {
        client_send_next(c);
        c->next_at = now + draw(l, 1, 2 * l->think_ns);
    }
    bool waits = !c->open || c->count;
    if (waits && now >= c->sent_at + l->timeout_ns) {
        world_log(l->s->w, l->s->clients_host,
                  "client %u timed out waiting for node %u: %s (%u pending)", c->id, c->node + 1,
                  c->count ? c->pending[0].name : "connect", c->count);
        io_conn_close(c->conn, false);
        client_disconnected(c, draw(l, 0, 30) * MILLISECOND);
        return c->next_at;
    }
    return waits ? c->sent_at + l->timeout_ns : c->next_at;
}

static uint64_t registers_poll(void *ctx, uint64_t now)
{
    struct registers *l = ctx;
    uint64_t next = UINT64_MAX;
    for (uint32_t i = 0; i < l->clients; i++) {
        uint64_t at = client_poll(&l->client[i], now);
        if (at < next) next = at;
    }
    uint64_t at = operator_poll(l->s->operator, now);
    return at < next ? at : next;
}

/* ---- setup and progress ---- */

static void objects_draw(struct registers *l)
{
    uint32_t registers = (uint32_t)draw(l, 1, 6), counters = (uint32_t)draw(l, 1, 3),
             hashes = (uint32_t)draw(l, 1, 2);
    for (uint32_t i = 0; i < registers; i++) object_add(l, false, "", "r%u", i);
    for (uint32_t i = 0; i < counters; i++) object_add(l, true, "", "c%u", i);
    for (uint32_t i = 0; i < hashes; i++) {
        object_add(l, false, "f0", "h%u", i);
        object_add(l, false, "f1", "h%u", i);
        object_add(l, true, "n0", "h%u", i);
    }
    for (uint32_t i = 0; i < l->objects; i++) l->active[l->active_count++] = i;
}

struct registers *registers_new(struct sim *s)
{
    struct registers *l = mem_zalloc(sizeof *l);
    l->s = s;
    l->io = world_io(s->w, s->clients_host);
    prng_init(&l->random, hash_mix(s->options.seed ^ 0x776f726b));
    objects_draw(l);
    l->clients = (uint32_t)draw(l, 2, 9);
    l->think_ns = draw(l, 2, 40) * MILLISECOND + regions_think_ns(s);
    if (s->standby) l->think_ns += 50 * MILLISECOND; /* two clusters share the CPU time of a seed */
    if (s->options.mode == SIM_SEARCH) l->think_ns += 200 * MILLISECOND;
    /* Short timeouts let clients reach a new leader while the old one still believes that it
     * leads. */
    static const uint64_t timeouts_ms[] = {50, 100, 200, 500, 3000};
    l->timeout_ns = timeouts_ms[draw(l, 0, 4)] * MILLISECOND + 10 * s->latency_ns + 5 * s->write_ns;
    l->breadth_ppm = (uint32_t)draw(l, 0, 400000);
    l->multi_ppm = draw(l, 0, 1) ? (uint32_t)draw(l, 0, 300000) : 0;
    l->pipeline_ppm = draw(l, 0, 1) ? (uint32_t)draw(l, 0, 400000) : 0;
    for (uint32_t i = 0; i < l->clients; i++)
        l->client[i] =
            (struct client){.l = l, .id = i, .resp3 = draw(l, 0, 1), .reader = i % 3 == 2};
    world_boot(s->w, s->clients_host);
    world_enter(s->w, s->clients_host);
    l->io->client = (struct io_client){registers_poll, l};
    world_leave(s->w, s->clients_host);
    return l;
}

void registers_free(struct registers *l)
{
    if (!l) return;
    world_die(l->s->w, l->s->clients_host);
    world_reap(l->s->w, l->s->clients_host, WORLD_EXIT);
    buf_deinit(&l->value);
    mem_free(l);
}

void registers_stop_requests(struct registers *l)
{
    l->quiet = true;
}

void registers_avoid_host(struct registers *l, uint32_t host)
{
    l->avoid[host] = true;
}

static struct required_op *required_add(struct registers *l)
{
    ASSERT(l->required_count < REQUIRED_MAX);
    return &l->required[l->required_count++];
}

static void require_write(struct registers *l, uint32_t lo, uint32_t hi)
{
    struct required_op *d = required_add(l);
    d->lo = lo;
    d->hi = hi;
}

void registers_require_writes(struct registers *l)
{
    struct node *map = members_newest_map(l->s);
    struct ring_row row;
    /* after the fault phase, clients wait longer for replies */
    l->timeout_ns = regions_stretch(l->s, 3 * SECOND);
    for (uint32_t i = 0; i < RANGES; i++)
        require_write(l, i * SLOT_COUNT / RANGES, (i + 1) * SLOT_COUNT / RANGES);
    for (uint32_t g = 0; map && g < l->s->groups; g++)
        if (node_ring_row(map, RING_ROW_GROUP, l->s->group_id[g], &row) &&
            row.group.slot_lo < row.group.slot_hi)
            require_write(l, row.group.slot_lo, row.group.slot_hi);
    io_wake(l->io);
}

void registers_require_reads(struct registers *l)
{
    for (uint32_t o = 0; o < l->objects; o++)
        for (uint32_t twice = 0; twice < (is_retired(&l->object[o]) ? 1u : 2u); twice++)
            *required_add(l) = (struct required_op){.read = true, .number = o};
    io_wake(l->io);
}

bool registers_made_progress(const struct registers *l, char *missing, size_t size)
{
    for (uint32_t i = 0; i < l->required_count; i++) {
        const struct required_op *d = &l->required[i];
        if (d->state == REQUIRED_DONE) continue;
        if (d->read)
            snprintf(missing, size, "no successful reply to a read of %s %s %s",
                     l->object[d->number].key, l->object[d->number].field, d->last_error);
        else
            snprintf(missing, size, "no successful reply to a write in slots [%u, %u) %s", d->lo,
                     d->hi, d->last_error);
        return false;
    }
    return true;
}
