#include "sim/checkers/feed_copy.h"

#include "base/hash.h"
#include "base/mem.h"
#include "sim/workloads/reply.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#define TEXT(bytes) (int)(bytes).size, (const char *)(bytes).data

struct event {
    struct bytes op, name, type, txn, position, fields, snapshot;
    int64_t db, index, time_ms, expire_ms; /* `db` counts from FEED_SIM_DB */
    int64_t slot, first_slot, last_slot;
    struct feed_text value;
    struct parsed_reply all; /* the entry's names and values */
};

__attribute__((format(printf, 2, 3))) static bool fail(struct feed_copy *c, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    (void)vsnprintf(c->why, sizeof c->why, format, args);
    va_end(args);
    return false;
}

static void clear_key(struct feed_key *k)
{
    mem_free(k->fields);
    *k = (struct feed_key){.slot = k->slot,
                           .time_ms = k->time_ms,
                           .part_ms = k->part_ms,
                           .part_shows_ms = k->part_shows_ms,
                           .position = {k->position[0], k->position[1]}};
}

void feed_copy_deinit(struct feed_copy *c)
{
    for (int db = 0; db < FEED_SIM_DBS; db++)
        for (int i = 0; i < FEED_SIM_KEYS; i++) clear_key(&c->key[db][i]);
    buf_deinit(&c->seen);
    map_deinit(&c->serial_of_txn), map_deinit(&c->time_of_txn);
    *c = (struct feed_copy){0};
}

/* ---- parsing ---- */

static struct feed_text text_of(struct bytes text)
{
    struct feed_text t = {FEED_TEXT_NUMBER};
    if (bytes_to_i64(text, &t.value)) return t;
    return (struct feed_text){FEED_TEXT_OTHER, (int64_t)hash64(text, 0)};
}

/* Returns the number after `prefix` in `text`, or -1 unless it is below `end`. */
static int64_t index_of(struct bytes text, const char *prefix, int64_t end)
{
    int64_t n;
    if (!bytes_starts_with(text, prefix)) return -1;
    return bytes_to_i64(reply_find(text, prefix), &n) && n >= 0 && n < end ? n : -1;
}

static bool next_pair(struct parsed_reply *array, struct bytes *name, struct bytes *value)
{
    struct parsed_reply first, second;
    if (!reply_parse_next(array, &first) || !reply_parse_next(array, &second)) return false;
    *name = first.bytes, *value = second.bytes;
    return true;
}

static bool is(struct bytes text, const char *word)
{
    return bytes_equal(text, bytes_str(word));
}

static struct event event_of(struct bytes fields)
{
    struct event e = {.db = -1, .time_ms = -1, .expire_ms = -1, .all = reply_parse(fields)};
    struct bytes name, value;
    for (struct parsed_reply rest = e.all; next_pair(&rest, &name, &value);) {
        if (is(name, "op")) e.op = value;
        if (is(name, "key")) e.name = value;
        if (is(name, "type")) e.type = value;
        if (is(name, "txn")) e.txn = value;
        if (is(name, "pos")) e.position = value;
        if (is(name, "fields")) e.fields = value;
        if (is(name, "snapshot")) e.snapshot = value;
        if (is(name, "db")) e.db = text_of(value).value - FEED_SIM_DB;
        if (is(name, "slot")) e.slot = text_of(value).value;
        if (is(name, "first-slot")) e.first_slot = text_of(value).value;
        if (is(name, "last-slot")) e.last_slot = text_of(value).value;
        if (is(name, "time")) e.time_ms = text_of(value).value;
        if (is(name, "expire")) e.expire_ms = text_of(value).value;
        if (is(name, "value")) e.value = text_of(value);
        if (is(name, "omitted")) e.value.kind = FEED_TEXT_OMITTED;
    }
    e.index = index_of(e.name, "fed:", FEED_SIM_KEYS);
    return e;
}

/* ---- applying ---- */

/* Checks F6. */
static bool check_cut(struct feed_copy *c, struct feed_key *k, const struct event *e)
{
    bool snapshot = is(e->op, "snapshot");
    if (snapshot && is(e->fields, "changed")) {
        k->part_ms = e->time_ms, k->part_shows_ms = k->time_ms;
        return true;
    }
    if (e->time_ms < k->time_ms)
        return fail(c, "F6: the key's previous event had the time %lld", (long long)k->time_ms);
    k->time_ms = e->time_ms;
    if (snapshot) return true;
    int64_t txn_ms = (intptr_t)map_get(&c->time_of_txn, hash64(e->txn, 0));
    if (txn_ms && txn_ms != e->time_ms)
        return fail(c, "F6: another event of the transaction has the time %lld", (long long)txn_ms);
    map_put(&c->time_of_txn, hash64(e->txn, 0), (void *)(intptr_t)e->time_ms);
    return true;
}

/* Checks F1 and F6. */
static bool advance(struct feed_copy *c, struct feed_key *k, const struct event *e)
{
    struct bytes second = reply_find(e->position, "-");
    int64_t n, m;
    if (!second.data || !bytes_to_i64(second, &m) ||
        !bytes_to_i64(bytes_of(e->position.data, e->position.size - second.size - 1), &n))
        return fail(c, "the position '%.*s' is malformed", TEXT(e->position));
    if ((uint64_t)n < k->position[0] ||
        ((uint64_t)n == k->position[0] && (uint64_t)m <= k->position[1]))
        return fail(c, "F1: the key's previous event had the position %llu-%llu",
                    (unsigned long long)k->position[0], (unsigned long long)k->position[1]);
    k->position[0] = (uint64_t)n, k->position[1] = (uint64_t)m;
    return check_cut(c, k, e);
}

/* Checks F4 if the event is the first to show a traced write's value in one of its keys. A copy of
 * the value can reach that key only later. */
static bool trace(struct feed_copy *c, const struct event *e, struct feed_text t)
{
    int64_t serial = t.value / FEED_SERIAL_STEP;
    if (t.kind != FEED_TEXT_NUMBER || t.value % FEED_SERIAL_STEP || serial < c->first_serial ||
        serial >= c->traces->count)
        return true;
    const struct feed_trace *w = &c->traces->item[serial];
    if (w->outcome == FEED_TRACE_REJECTED) return fail(c, "F4: this write was rejected");
    while (c->seen.size <= (size_t)serial) buf_u8(&c->seen, 0);
    for (unsigned i = 0; i < w->keys; i++) {
        uint8_t *seen = &c->seen.data[serial];
        if (w->db != e->db || w->key[i] != e->index || *seen >> i & 1) continue;
        int64_t owner = (intptr_t)map_get(&c->serial_of_txn, hash64(e->txn, 0));
        if (owner != (*seen ? serial : 0))
            return fail(c, "F4: the transaction id %s",
                        owner ? "belongs to another write" : "differs from the other key's");
        map_put(&c->serial_of_txn, hash64(e->txn, 0), (void *)(intptr_t)serial);
        *seen |= (uint8_t)(1 << i);
    }
    return true;
}

/* Checks F3, and stores the new value of a string or field. A field may have expired within the
 * command, or belong to a part of a large hash that is still to come. */
static bool store(struct feed_copy *c, const struct event *e, struct feed_text *to,
                  struct feed_text t)
{
    bool increments = is(e->op, "incr") || (is(e->op, "hincrby") && is(e->fields, "changed") &&
                                            to->kind && t.value != 1);
    if (increments && c->complete && t.kind == FEED_TEXT_NUMBER && t.value != to->value + 1)
        return fail(c, "F3: the value before the increment was %lld", (long long)to->value);
    *to = t;
    return trace(c, e, t);
}

static bool apply_fields(struct feed_copy *c, struct feed_key *k, const struct event *e)
{
    struct bytes name, value;
    if (!k->fields) k->fields = mem_zalloc(FEED_SIM_FIELDS * sizeof *k->fields);
    for (struct parsed_reply rest = e->all; next_pair(&rest, &name, &value);) {
        if (!name.size || !strchr("+-?", name.data[0])) continue;
        int64_t i = index_of(bytes_of(name.data + 1, name.size - 1), "f", FEED_SIM_FIELDS);
        struct feed_text t = {name.data[0] == '?' ? FEED_TEXT_OMITTED : FEED_TEXT_ABSENT};
        if (i < 0) return fail(c, "nobody wrote the field '%.*s'", TEXT(name));
        if (!store(c, e, &k->fields[i], name.data[0] == '+' ? text_of(value) : t)) return false;
    }
    return true;
}

/* Checks F2. */
static bool note_time(struct feed_copy *c, const struct event *e)
{
    if (e->time_ms < c->marker_ms)
        return fail(c, "F2: a marker with the time %lld precedes it", (long long)c->marker_ms);
    if (e->time_ms > c->newest_event_ms) c->newest_event_ms = e->time_ms;
    return true;
}

/* The copy knows a key's slot from its first event. */
static bool apply_flush(struct feed_copy *c, const struct event *e)
{
    for (int db = 0; db < FEED_SIM_DBS; db++) {
        for (struct feed_key *k = c->key[db]; k < c->key[db] + FEED_SIM_KEYS; k++) {
            bool covered = k->position[0] && k->slot >= e->first_slot && k->slot <= e->last_slot;
            if (!covered || (is(e->op, "flushdb") && e->db != db)) continue;
            if (!advance(c, k, e)) return false;
            clear_key(k);
        }
    }
    return note_time(c, e);
}

static bool apply_event(struct feed_copy *c, const struct event *e)
{
    if (e->db < 0 || e->db >= FEED_SIM_DBS || e->index < 0)
        return fail(c, "the feed does not cover this key");
    struct feed_key *k = &c->key[e->db][e->index];
    unsigned type = is(e->type, "string") ? FEED_KEY_STRING
                    : is(e->type, "hash") ? FEED_KEY_HASH
                                          : FEED_KEY_NONE;
    if (!advance(c, k, e) || !note_time(c, e)) return false;
    k->slot = e->slot;
    if (type != k->type || is(e->fields, "all")) clear_key(k);
    k->type = type;
    k->expire_ms = e->expire_ms;
    if (type == FEED_KEY_HASH) return apply_fields(c, k, e);
    if (type == FEED_KEY_NONE) return is(e->type, "none") || fail(c, "nobody wrote this type");
    return e->value.kind ? store(c, e, &k->string, e->value) : fail(c, "the value is missing");
}

/* Checks F7. */
static bool check_parts(struct feed_copy *c, int64_t marker_ms)
{
    for (int db = 0; db < FEED_SIM_DBS; db++)
        for (const struct feed_key *k = c->key[db]; k < c->key[db] + FEED_SIM_KEYS; k++)
            if (k->part_ms < marker_ms && marker_ms <= k->part_shows_ms)
                return fail(c, "F7: a part of fed:%d shows a write with the time %lld",
                            (int)(k - c->key[db]), (long long)k->part_shows_ms);
    return true;
}

bool feed_copy_apply(struct feed_copy *c, struct bytes fields)
{
    struct event e = event_of(fields);
    if (c->overflowed) return fail(c, "an entry follows the overflow");
    if (is(e.op, "overflow")) return c->overflowed = true;
    if (e.time_ms < 0) return fail(c, "the entry has no time");
    if (is(e.op, "marker")) {
        if (e.time_ms < c->marker_ms) return fail(c, "F2: the previous marker had a later time");
        c->marker_ms = e.time_ms;
        c->complete |= is(e.snapshot, "done");
        return check_parts(c, e.time_ms);
    }
    c->events++;
    c->snapshots += is(e.op, "snapshot");
    c->expired += is(e.op, "expired") || is(e.op, "hexpired");
    c->evicted += is(e.op, "evicted");
    c->flushed += is(e.op, "flushdb") || is(e.op, "unlink");
    return e.name.data ? apply_event(c, &e) : apply_flush(c, &e);
}

/* ---- comparing ---- */

static bool text_matches(struct feed_text mine, struct bytes text)
{
    struct feed_text t = text_of(text);
    if (mine.kind == FEED_TEXT_OMITTED) return t.kind == FEED_TEXT_OTHER; /* numbers are short */
    return mine.kind == t.kind && mine.value == t.value;
}

static bool fields_match(const struct feed_key *k, struct parsed_reply pairs)
{
    struct bytes name, value;
    int64_t count = 0;
    for (int i = 0; i < FEED_SIM_FIELDS; i++) count += k->fields[i].kind != FEED_TEXT_ABSENT;
    if (2 * count != pairs.number) return false;
    while (next_pair(&pairs, &name, &value)) {
        int64_t i = index_of(name, "f", FEED_SIM_FIELDS);
        if (i < 0 || !text_matches(k->fields[i], value)) return false;
    }
    return true;
}

/* Returns the part of the key that differs, or NULL. */
static const char *difference(const struct feed_key *k, struct bytes item, int64_t shift_ms)
{
    static const char *const types[] = {"none", "string", "hash"};
    struct bytes part[3];
    if (!reply_items(item, part, 3) || !is(reply_parse(part[0]).bytes, types[k->type]))
        return "type";
    if (k->type == FEED_KEY_NONE) return NULL;
    if (llabs(reply_parse(part[1]).number - k->expire_ms) > shift_ms) return "expiry time";
    if (k->type == FEED_KEY_HASH) return fields_match(k, reply_parse(part[2])) ? NULL : "fields";
    return text_matches(k->string, reply_parse(part[2]).bytes) ? NULL : "value";
}

static bool has_all_writes(struct feed_copy *c)
{
    for (uint32_t serial = c->first_serial; serial < c->traces->count; serial++) {
        const struct feed_trace *w = &c->traces->item[serial];
        unsigned seen = serial < c->seen.size ? c->seen.data[serial] : 0;
        unsigned expected = seen || w->outcome == FEED_TRACE_DONE ? (1u << w->keys) - 1 : 0;
        if (seen && w->outcome == FEED_TRACE_REJECTED)
            return fail(c, "F4: the rejected write %u has an event", serial);
        if (seen != expected)
            return fail(c, "F5: the write %u of fed:%u in database %u has no event", serial,
                        w->key[seen & 1], FEED_SIM_DB + w->db);
    }
    return true;
}

bool feed_copy_is_whole(struct feed_copy *c, bool needs_markers)
{
    if (!needs_markers) return has_all_writes(c);
    if (!c->complete) return fail(c, "no marker has ended the initial data");
    if (c->marker_ms <= c->newest_event_ms)
        return fail(c, "the last marker is %lld ms behind the last event",
                    (long long)(c->newest_event_ms - c->marker_ms));
    return has_all_writes(c);
}

bool feed_copy_matches(struct feed_copy *c, uint32_t key, struct bytes contents, int64_t shift_ms)
{
    struct bytes item[FEED_SIM_DBS];
    if (!reply_items(contents, item, FEED_SIM_DBS)) return fail(c, "the audit is malformed");
    for (unsigned db = 0; db < FEED_SIM_DBS; db++) {
        const char *part = difference(&c->key[db][key], item[db], shift_ms);
        if (part)
            return fail(c, "F5: fed:%u in database %u differs from the copy in its %s", key,
                        FEED_SIM_DB + db, part);
    }
    return true;
}
