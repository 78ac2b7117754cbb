/* The register workload, which every seed runs. Ordinary Redis clients, each with one connection to
 * a random node, operate on a few objects (history.h) whose history is checked for linearizability.
 * They also send a mix of other commands for coverage. A broken connection, a timeout or an UNKNOWN
 * error is recorded as an unknown outcome. Each value consists of a unique number and padding
 * derived from it, so that a corrupted value is detected.
 *
 * The checker's work is exponential in an object's writes with an unknown outcome. An object with
 * many of them is therefore retired: clients still read it, but write to a new one instead. */
#include "ring/ring.h"
#include "base/array.h"
#include "sim/standby.h"
#include "sim/members.h"
#include "sim/regions.h"
#include "sim/workloads/client.h"
#include "sim/workloads/reply.h"

#include <inttypes.h>

#define POOLS        2
#define PIPELINE_MAX 8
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
    char last_error[SIM_ERROR_MAX]; /* the last error reply */
};

/* A request that awaits its outcome. */
struct pending {
    size_t op; /* index in the history, or NO_OP */
    struct required_op *required;
    /* for EXEC: number of items in its reply; the middle one belongs to the operation */
    uint32_t items;
    bool watches; /* This is the read after WATCH, or an EXEC that a concurrent write may abort. */
};

struct client {
    struct registers *l;
    struct sim_client *io;
    uint32_t id;
    uint32_t connection; /* the one to which the fields below refer */
    bool resp3;
    /* The client only reads. A write to a partitioned leader would block, and keep the client from
     * detecting that leader's stale reads. */
    bool reader;
    struct pending pending[PIPELINE_MAX + 2]; /* with HELLO and UNWATCH */
    int64_t seen[OBJECTS_MAX]; /* last value read from each object, used for compare-and-set */
    uint32_t watched;          /* index + 1 of the object under WATCH; 0 if none */
    bool must_read;            /* the read of that object has not been sent yet */
    bool unwatch;              /* the connection may have a leftover WATCH, so send UNWATCH */
};

struct registers {
    struct sim *s;
    struct prng random;
    struct client_pool pool[POOLS];
    struct client client[POOLS][POOL_CLIENTS_MAX];
    uint32_t objects, breadth_ppm, pipeline_ppm, multi_ppm;
    struct object object[OBJECTS_MAX];
    uint32_t active[OBJECTS_MAX], active_count; /* the objects that are not retired */
    int64_t next_value;
    bool quiet;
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
 * Counters have no padding. The text is valid until the next call. */
static const char *value_text(struct registers *l, const struct object *o, int64_t number)
{
    buf_clear(&l->value);
    buf_printf(&l->value, "%" PRId64, number);
    if (o->counter) return (const char *)l->value.data;
    uint64_t roll = hash_mix((uint64_t)number);
    size_t fill = roll % 100 < 70   ? roll / 100 % 20
                  : roll % 100 < 98 ? roll / 100 % 1500
                                    : roll / 100 % 20000;
    uint8_t *to = buf_reserve(&l->value, fill + 2);
    to[0] = ':';
    for (size_t i = 0; i < fill; i++) to[i + 1] = (uint8_t)('a' + (roll + i) % 26);
    to[fill + 1] = 0;
    return (const char *)l->value.data;
}

static bool value_number(struct registers *l, const struct object *o, struct bytes text,
                         int64_t *number)
{
    const uint8_t *colon = o->counter ? NULL : memchr(text.data, ':', text.size);
    if (!o->counter && !colon) return false;
    if (!bytes_to_i64((struct bytes){text.data, colon ? (size_t)(colon - text.data) : text.size},
                      number))
        return false;
    return bytes_equal(text, bytes_str(value_text(l, o, *number)));
}

/* ---- requests ---- */

/* Starts another request of the client's pipeline, and returns its record. */
static struct pending *request_begin(struct client *c, const char *name)
{
    if (c->io->request_name)
        sim_client_pipeline(c->io, name);
    else
        sim_client_begin(c->io, name);
    ASSERT(c->io->requests <= COUNT_OF(c->pending));
    struct pending *p = &c->pending[c->io->requests - 1];
    *p = (struct pending){NO_OP};
    return p;
}

/* Appends a command with the key, for a hash the field, and the words in `more` up to NULL. */
static void put_object(struct client *c, const struct object *o, const char *command,
                       const char *const *more)
{
    const char *words[7] = {command, o->key};
    uint32_t count = 2;
    if (o->field[0]) words[count++] = o->field;
    while (more && *more) words[count++] = *more++;
    sim_client_put_words(c->io, words);
}

static void put_read(struct client *c, const struct object *o)
{
    put_object(c, o, o->field[0] ? "HGET" : "GET", NULL);
}

static void put_add(struct client *c, const struct object *o, struct history_op *op)
{
    struct registers *l = c->l;
    char amount[24];
    op->arg = (int64_t)draw(l, 1, 5);
    if (!o->field[0] && draw(l, 0, 2) == 0) {
        op->arg = 1;
        put_object(c, o, "INCR", NULL);
        return;
    }
    bool down = !o->field[0] && draw(l, 0, 1);
    snprintf(amount, sizeof amount, "%" PRId64, op->arg);
    const char *name = o->field[0] ? "HINCRBY" : down ? "DECRBY" : "INCRBY";
    put_object(c, o, name, (const char *const[]){amount, NULL});
    if (down) op->arg = -op->arg;
}

static void put_op(struct client *c, const struct object *o, struct history_op *op)
{
    struct registers *l = c->l;
    bool hash = o->field[0] != 0;
    const char *name;

    switch (op->kind) {
    case HISTORY_READ: return put_read(c, o);
    case HISTORY_DELETE: return put_object(c, o, hash ? "HDEL" : "DEL", NULL);
    case HISTORY_TAKE: return put_object(c, o, "GETDEL", NULL);
    case HISTORY_ADD: return put_add(c, o, op);
    case HISTORY_WRITE:
    case HISTORY_COMPARE: name = "SET"; break;
    case HISTORY_PUT: name = "HSET"; break;
    case HISTORY_CREATE: name = hash ? "HSETNX" : "SETNX"; break;
    default: name = "GETSET"; break;
    }
    op->arg = ++l->next_value;
    char *value = mem_strdup(value_text(l, o, op->arg));
    const char *more[4] = {value};
    if (op->kind == HISTORY_COMPARE) {
        op->expect = c->seen[op->object];
        more[1] = "IFEQ";
        more[2] = value_text(l, o, op->expect);
    }
    put_object(c, o, name, more);
    mem_free(value);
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

/* Wraps the operation in MULTI and EXEC. An increment goes between two reads, which must differ by
 * exactly that increment. Returns the number of commands inside. */
static uint32_t put_transaction(struct client *c, const struct object *o, struct history_op *op)
{
    bool between = o->counter && op->kind == HISTORY_ADD;
    SIM_PUT(c->io, "MULTI");
    if (between) put_read(c, o);
    put_op(c, o, op);
    if (between) put_read(c, o);
    SIM_PUT(c->io, "EXEC");
    SIM_COUNT(c->l->s, transactions);
    return between ? 3 : 1;
}

static void client_send_object(struct client *c, uint32_t object, uint8_t kind,
                               struct required_op *required)
{
    struct sim *s = c->l->s;
    const struct object *o = &c->l->object[object];
    struct history_op op = {.object = object, .client = c->id, .kind = kind};
    struct pending *p = request_begin(c, kind == HISTORY_READ ? "a read" : "a write");
    if (!required && prng_chance(&c->l->random, c->l->multi_ppm))
        p->items = put_transaction(c, o, &op);
    else
        put_op(c, o, &op);
    p->op = history_call(&s->history, op);
    p->required = required;
    s->result->cover.reads += kind == HISTORY_READ;
    s->result->cover.writes +=
        kind == HISTORY_WRITE || kind == HISTORY_PUT || kind == HISTORY_DELETE;
    s->result->cover.swaps +=
        kind >= HISTORY_CREATE && kind <= HISTORY_TAKE && kind != HISTORY_DELETE;
    s->result->cover.adds += kind == HISTORY_ADD;
}

/* If this read finds a value, the client's next request replaces it (send_watched). */
static void send_watched_read(struct client *c)
{
    struct history_op op = {.object = c->watched - 1, .client = c->id, .kind = HISTORY_READ};
    struct pending *p = request_begin(c, "a read after WATCH");
    put_read(c, &c->l->object[op.object]);
    c->must_read = false;
    *p = (struct pending){.op = history_call(&c->l->s->history, op), .watches = true};
}

/* A follower serves the read only if it is sent after the reply to WATCH. */
static void send_watch(struct client *c, uint32_t object)
{
    (void)request_begin(c, "WATCH");
    SIM_PUT(c->io, "WATCH", c->l->object[object].key);
    c->watched = object + 1;
    c->must_read = true;
    if (!draw(c->l, 0, 3)) send_watched_read(c);
}

/* Sends a transaction that replaces the watched value. It succeeds only if no client wrote the key
 * after WATCH, so the history records it as a compare-and-set. */
static void send_watched(struct client *c)
{
    struct registers *l = c->l;
    struct pending *p = request_begin(c, "a transaction after WATCH");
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
    SIM_PUT(c->io, "MULTI");
    put_object(c, o, name, (const char *const[]){value_text(l, o, op.arg), NULL});
    SIM_PUT(c->io, "EXEC");
    SIM_COUNT(l->s, watched);
    *p = (struct pending){.op = history_call(&l->s->history, op), .items = 1, .watches = true};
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

static void put_breadth_arg(struct client *c, const char *pattern, char tag)
{
    struct registers *l = c->l;
    char text[4096];
    size_t size = 0;
    for (const char *p = pattern; *p; p++) {
        if (*p == '#') {
            text[size++] = p > pattern && p[-1] == 'm' ? tag : (char)('0' + draw(l, 0, 9));
        } else if (*p == '@') {
            size_t fill = draw(l, 0, 3) ? draw(l, 0, 30) : draw(l, 0, 3000);
            for (size_t i = 0; i < fill; i++) text[size++] = (char)('A' + i % 26);
        } else {
            text[size++] = *p;
        }
    }
    text[size] = 0;
    sim_client_put_arg(c->io, text);
}

static void client_send_breadth(struct client *c)
{
    struct registers *l = c->l;
    const char *const *command = breadth[draw(l, 0, COUNT_OF(breadth) - 1)];
    uint32_t args = 0;
    char tag = (char)('0' + draw(l, 0, 9));
    while (args < 8 && command[args]) args++;
    (void)request_begin(c, command[0]);
    sim_client_put_head(c->io, args);
    for (uint32_t i = 0; i < args; i++) put_breadth_arg(c, command[i], tag);
    sim_client_put_end(c->io);
    SIM_COUNT(l->s, other_commands);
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
    key_within(d->lo, d->hi, key);
    request_begin(c, "SET")->required = d;
    SIM_PUT(c->io, "SET", key, "alive");
}

static struct required_op *required_next_open(struct registers *l)
{
    for (uint32_t i = 0; i < l->required_count; i++)
        if (l->required[i].state == REQUIRED_OPEN) return &l->required[i];
    return NULL;
}

/* ---- replies ---- */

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

static void op_done(struct client *c, const struct pending *p, struct bytes raw)
{
    struct sim *s = c->l->s;
    const struct history_op *op = &s->history.op[p->op];
    bool nil;
    int64_t result;
    if (p->items && p->watches && reply_parse(raw).type == REPLY_TYPE_NIL) {
        history_return(&s->history, p->op, HISTORY_REJECTED, false, 0);
        SIM_COUNT(s, watch_aborts);
        return;
    }
    struct bytes own = p->items ? transaction_op_reply(p, op->arg, raw) : raw;
    if (!own.size || reply_parse(own).type == REPLY_TYPE_ERROR ||
        !parse_op_result(c, op, reply_parse(own), &nil, &result))
        return sim_client_fail_protocol(c->io, raw);
    history_return(&s->history, p->op, HISTORY_DONE, nil, result);
    SIM_COUNT(s, ops_done);
}

static void op_failed(struct client *c, const struct pending *p, enum request_outcome how,
                      struct bytes error)
{
    struct sim *s = c->l->s;
    if (how == SEEN_REJECTED) {
        history_return(&s->history, p->op, HISTORY_REJECTED, false, 0);
        SIM_COUNT(s, ops_rejected);
        s->result->cover.ops_oom += bytes_starts_with(error, "OOM");
        return;
    }
    history_return(&s->history, p->op, HISTORY_UNKNOWN, false, 0);
    SIM_COUNT(s, ops_unknown);
    const struct history_op *op = &s->history.op[p->op];
    if (op->kind != HISTORY_READ) object_note_unknown_write(c->l, op->object);
}

/* ---- the clients ---- */

static struct client *client_of(struct registers *l, const struct sim_client *io)
{
    return &l->client[io->pool - l->pool][io->id];
}

static void on_result(void *ctx, struct sim_client *io, enum request_outcome how, struct bytes raw)
{
    struct client *c = client_of(ctx, io);
    const struct pending *p = &c->pending[io->current];
    bool done = how == SEEN_DONE;
    if (p->required) {
        p->required->state = done ? REQUIRED_DONE : REQUIRED_OPEN;
        memcpy(p->required->last_error, io->last_error, sizeof io->last_error);
    }
    if (c->watched && (!done || (p->watches && reply_parse(raw).type == REPLY_TYPE_NIL))) {
        c->watched = 0;
        c->unwatch = true;
    }
    if (c->watched && c->must_read) io->next_at = 0; /* while earlier writes are still pending */
    if (p->op == NO_OP) return;
    if (done)
        op_done(c, p, raw);
    else
        op_failed(c, p, how, raw);
}

static bool accepts_error(void *ctx, const struct sim_client *io, struct bytes text)
{
    (void)ctx;
    return !strcmp(io->request_name, "FCALL") && bytes_equal(text, BYTES("ERR Function not found"));
}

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
        (void)request_begin(c, "UNWATCH");
        SIM_PUT(c->io, "UNWATCH");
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

static bool next_request(void *ctx, struct sim_client *io)
{
    struct client *c = client_of(ctx, io);
    if (c->connection != io->connection_count) {
        c->connection = io->connection_count;
        c->watched = 0;
        c->unwatch = false;
        SIM_COUNT(c->l->s, reconnects);
        if (c->resp3) {
            (void)request_begin(c, "HELLO");
            SIM_PUT(io, "HELLO", "3");
        }
    }
    client_send_next(c);
    return io->request_name != NULL;
}

static uint64_t poll_operator(void *ctx, uint64_t now)
{
    return operator_poll(((struct sim *)ctx)->operator, now);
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

static void clients_start(struct registers *l)
{
    static const struct client_ops ops = {"client",
                                          'R',
                                          next_request,
                                          on_result,
                                          accepts_error,
                                          SIM_INDEX_READS(registers),
                                          .always_times_out = true};
    /* Short timeouts let clients reach a new leader while the old one still believes that it
     * leads. */
    static const uint64_t timeouts_ms[] = {50, 100, 200, 500, 3000};
    struct sim *s = l->s;
    uint64_t timeout_ns =
        timeouts_ms[draw(l, 0, 4)] * MILLISECOND + 10 * s->latency_ns + 5 * s->write_ns;
    uint64_t think_ns = draw(l, 2, 40) * MILLISECOND + regions_think_ns(s);
    if (s->standby) think_ns += 50 * MILLISECOND; /* two clusters share the CPU time of a seed */
    if (s->options.mode == SIM_EXTENSION) think_ns += 200 * MILLISECOND;
    uint32_t clients = (uint32_t)draw(l, 2, 9);
    for (uint32_t i = 0; i < clients; i++) {
        struct client_pool *pool = &l->pool[i % POOLS];
        l->client[i % POOLS][pool->count] = (struct client){
            l, &pool->client[pool->count], i, .resp3 = draw(l, 0, 1), .reader = i % 3 == 2};
        pool->count++;
    }
    for (struct client_pool *pool = l->pool; pool < l->pool + POOLS; pool++) {
        pool->ops = &ops;
        pool->ctx = l;
        prng_init(&pool->random, prng_below(&l->random, UINT64_MAX));
        client_pool_start(pool, s);
        pool->think_ns = think_ns;
        pool->timeout_ns = timeout_ns;
    }
}

struct registers *registers_new(struct sim *s)
{
    struct registers *l = mem_zalloc(sizeof *l);
    l->s = s;
    prng_init(&l->random, hash_mix(s->options.seed ^ 0x776f726b));
    objects_draw(l);
    l->breadth_ppm = (uint32_t)draw(l, 0, 400000);
    l->multi_ppm = draw(l, 0, 1) ? (uint32_t)draw(l, 0, 300000) : 0;
    l->pipeline_ppm = draw(l, 0, 1) ? (uint32_t)draw(l, 0, 400000) : 0;
    world_boot(s->w, s->clients_host);
    world_enter(s->w, s->clients_host);
    world_io(s->w, s->clients_host)->client = (struct io_client){poll_operator, s};
    world_leave(s->w, s->clients_host);
    clients_start(l);
    return l;
}

void registers_free(struct registers *l)
{
    if (!l) return;
    world_die(l->s->w, l->s->clients_host);
    world_reap(l->s->w, l->s->clients_host, WORLD_EXIT);
    for (int i = 0; i < POOLS; i++) client_pool_deinit(&l->pool[i]);
    buf_deinit(&l->value);
    mem_free(l);
}

void registers_stop_requests(struct registers *l)
{
    l->quiet = true;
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
    for (int i = 0; i < POOLS; i++) l->pool[i].timeout_ns = regions_stretch(l->s, 3 * SECOND);
    for (uint32_t i = 0; i < RANGES; i++)
        require_write(l, i * SLOT_COUNT / RANGES, (i + 1) * SLOT_COUNT / RANGES);
    for (uint32_t g = 0; map && g < l->s->groups; g++)
        if (node_ring_row(map, RING_ROW_GROUP, l->s->group_id[g], &row) &&
            row.group.slot_lo < row.group.slot_hi)
            require_write(l, row.group.slot_lo, row.group.slot_hi);
    io_wake(l->pool[0].io);
}

void registers_require_reads(struct registers *l)
{
    for (uint32_t o = 0; o < l->objects; o++)
        for (uint32_t twice = 0; twice < (is_retired(&l->object[o]) ? 1u : 2u); twice++)
            *required_add(l) = (struct required_op){.read = true, .number = o};
    io_wake(l->pool[0].io);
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
