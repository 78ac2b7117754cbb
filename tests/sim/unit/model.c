#include "sim/unit/model.h"

#include "base/mem.h"
#include "redis/protocol/reply.h"
#include "sim/workloads/reply.h"

#include <inttypes.h>
#include <stdio.h>

#define MEMBERS_MAX 400
#define NAME_MAX    120
/* members per command; two such commands fit into one entry of a small log */
#define BATCH_MAX 10
#define CONSUMERS 3
#define SOON_MS   2000
#define LATE_MS   864000000 /* a TTL longer than any simulated clock jump */
#define CLOCKS_MS 10000     /* maximum delay with which the slowest node expires a field */

struct zset_element { /* An element of a sorted set. The model keeps them sorted. */
    int64_t score;
    uint32_t member;
};

struct entry { /* An entry of a stream. The n-th entry has the id n-0. */
    bool deleted;
    uint8_t consumer; /* the consumer for which the entry is pending; 0 if none */
};

enum expires { NEVER, LATE, SOON };
struct field {
    uint32_t value; /* 0 if the field does not exist */
    enum expires expires;
    /* for SOON: time by which every node has expired the field; 0 if not yet known */
    uint64_t due_ms;
    bool may_have_expired; /* the field may have expired before the last command */
};

struct model {
    const struct kind *kind;
    const char *key;
    struct prng *random;
    char name[NAME_MAX + 1]; /* common prefix of all member names */
    uint32_t capacity, count;
    uint32_t delivered;          /* number of stream entries delivered to consumers */
    uint32_t first, named_count; /* range of the hash fields in the last command */
    uint32_t values;             /* the last value assigned to a hash field */
    uint64_t now_ms;
    bool begun;
    union {
        struct zset_element element[MEMBERS_MAX];
        struct entry entry[MEMBERS_MAX];
        struct field field[MEMBERS_MAX];
    };
};

typedef void generator(struct model *t, struct buf *text, struct reply *out);

struct kind {
    generator *begin, *write[8], *read[MODEL_READ_KINDS];
    bool exact;
};

static uint32_t draw(struct model *t, uint32_t min, uint32_t max)
{
    return min + (uint32_t)prng_below(t->random, max - min + 1);
}

static void put_name(const struct model *t, uint32_t number, struct buf *text)
{
    buf_printf(text, " %s%04u", t->name, number);
}

static void reply_name(const struct model *t, uint32_t number, struct reply *out)
{
    char name[NAME_MAX + 12];
    snprintf(name, sizeof name, "%s%04u", t->name, number);
    reply_bulk_str(out, name);
}

/* ---- sorted set ---- */

/* Returns the member's rank, or `count` if it is absent. */
static uint32_t rank_of(const struct model *t, uint32_t member)
{
    uint32_t at = 0;
    while (at < t->count && t->element[at].member != member) at++;
    return at;
}

static void take_out(struct model *t, uint32_t at, uint32_t n)
{
    t->count -= n;
    memmove(&t->element[at], &t->element[at + n], (t->count - at) * sizeof *t->element);
}

/* Inserts or updates a member. Returns true if it is new. */
static bool zset_put(struct model *t, uint32_t member, int64_t score)
{
    uint32_t was = rank_of(t, member), at = 0;
    bool new = was == t->count;
    if (!new) take_out(t, was, 1);
    while (at < t->count && (t->element[at].score < score ||
                             (t->element[at].score == score && t->element[at].member < member)))
        at++;
    memmove(&t->element[at + 1], &t->element[at], (t->count++ - at) * sizeof *t->element);
    t->element[at] = (struct zset_element){score, member};
    return new;
}

/* Draws from few scores, so that ties are common and member names affect the order. */
static int64_t draw_score(struct model *t)
{
    return (int64_t)draw(t, 0, 20) - 10;
}

static void zset_model_add(struct model *t, struct buf *text, struct reply *out)
{
    uint32_t n = draw(t, 1, BATCH_MAX), added = 0;
    buf_printf(text, "ZADD %s", t->key);
    while (n--) {
        uint32_t member = draw(t, 0, t->capacity - 1);
        int64_t score = draw_score(t);
        buf_printf(text, " %" PRId64, score);
        put_name(t, member, text);
        added += zset_put(t, member, score);
    }
    reply_i64(out, added);
}

static void zset_model_increment(struct model *t, struct buf *text, struct reply *out)
{
    uint32_t member = draw(t, 0, t->capacity - 1), at = rank_of(t, member);
    int64_t by = draw_score(t), score = by + (at < t->count ? t->element[at].score : 0);
    buf_printf(text, "ZINCRBY %s %" PRId64, t->key, by);
    put_name(t, member, text);
    (void)zset_put(t, member, score);
    reply_bulk_i64(out, score);
}

static void zset_model_remove(struct model *t, struct buf *text, struct reply *out)
{
    uint32_t n = draw(t, 1, BATCH_MAX / 2), removed = 0;
    buf_printf(text, "ZREM %s", t->key);
    while (n--) {
        uint32_t member = draw(t, 0, t->capacity - 1), at = rank_of(t, member);
        put_name(t, member, text);
        if (at == t->count) continue;
        take_out(t, at, 1);
        removed++;
    }
    reply_i64(out, removed);
}

static void zset_model_remove_range(struct model *t, struct buf *text, struct reply *out)
{
    uint32_t from = draw(t, 0, t->count), n = draw(t, 1, draw(t, 0, 49) ? BATCH_MAX : MEMBERS_MAX);
    buf_printf(text, "ZREMRANGEBYRANK %s %u %u", t->key, from, from + n - 1);
    if (n > t->count - from) n = t->count - from;
    take_out(t, from, n);
    reply_i64(out, n);
}

static void zset_model_range(struct model *t, uint32_t from, uint32_t n, struct buf *text,
                             struct reply *out)
{
    buf_printf(text, "ZRANGE %s %u %u WITHSCORES", t->key, from, from + n - 1);
    if (n > t->count - from) n = t->count - from;
    reply_array(out, 2 * n);
    for (uint32_t i = from; i < from + n; i++) {
        reply_name(t, t->element[i].member, out);
        reply_bulk_i64(out, t->element[i].score);
    }
}

static void zset_model_all(struct model *t, struct buf *text, struct reply *out)
{
    zset_model_range(t, 0, MEMBERS_MAX, text, out);
}

static void zset_model_some(struct model *t, struct buf *text, struct reply *out)
{
    uint32_t from = draw(t, 0, t->count);
    zset_model_range(t, from, draw(t, 1, BATCH_MAX), text, out);
}

static void zset_model_member(struct model *t, struct buf *text, struct reply *out)
{
    static const char *const commands[] = {"ZRANK", "ZREVRANK", "ZSCORE"};
    uint32_t member = draw(t, 0, t->capacity - 1), at = rank_of(t, member), which = draw(t, 0, 2);
    buf_printf(text, "%s %s", commands[which], t->key);
    put_name(t, member, text);
    if (at == t->count)
        reply_nil(out);
    else if (which == 2)
        reply_bulk_i64(out, t->element[at].score);
    else
        reply_i64(out, which ? t->count - 1 - at : at);
}

static void zset_model_count(struct model *t, struct buf *text, struct reply *out)
{
    int64_t from = draw_score(t), to = from + draw(t, 0, 10), n = 0;
    buf_printf(text, "ZCOUNT %s %" PRId64 " %" PRId64, t->key, from, to);
    for (uint32_t i = 0; i < t->count; i++)
        n += t->element[i].score >= from && t->element[i].score <= to;
    reply_i64(out, n);
}

/* ---- stream with a consumer group ---- */

static void put_id(uint32_t entry, struct buf *text)
{
    buf_printf(text, " %u-0", entry + 1);
}

static void reply_id(uint32_t entry, struct reply *out)
{
    char id[16];
    snprintf(id, sizeof id, "%u-0", entry + 1);
    reply_bulk_str(out, id);
}

static void reply_entry(const struct model *t, uint32_t entry, struct reply *out)
{
    reply_array(out, 2);
    reply_id(entry, out);
    reply_array(out, 2);
    reply_bulk_str(out, "f");
    reply_name(t, entry, out);
}

/* Returns the first entry from `at` on that is pending for `consumer`, or for any consumer if that
 * is 0. Returns `delivered` if there is none. */
static uint32_t pending(const struct model *t, uint32_t at, uint32_t consumer)
{
    while (at < t->delivered &&
           (consumer ? t->entry[at].consumer != consumer : !t->entry[at].consumer))
        at++;
    return at;
}

static void stream_model_begin(struct model *t, struct buf *text, struct reply *out)
{
    buf_printf(text, "XGROUP CREATE %s g 0 MKSTREAM", t->key);
    reply_ok(out);
}

/* Generates an XREADGROUP for entries that the group has not received yet. */
static void stream_model_deliver(struct model *t, struct buf *text, struct reply *out)
{
    uint32_t n = draw(t, 1, BATCH_MAX), consumer = draw(t, 1, CONSUMERS);
    buf_printf(text, "XREADGROUP GROUP g c%u COUNT %u STREAMS %s >", consumer, n, t->key);
    if (n > t->count - t->delivered) n = t->count - t->delivered;
    if (!n) {
        reply_nil_array(out);
        return;
    }
    reply_array(out, 1), reply_array(out, 2);
    reply_bulk_str(out, t->key);
    for (reply_array(out, n); n; n--) {
        t->entry[t->delivered].consumer = (uint8_t)consumer;
        reply_entry(t, t->delivered++, out);
    }
}

static void stream_model_add(struct model *t, struct buf *text, struct reply *out)
{
    if (t->count == MEMBERS_MAX) {
        stream_model_deliver(t, text, out);
        return;
    }
    buf_printf(text, "XADD %s", t->key);
    put_id(t->count, text);
    buf_printf(text, " f");
    put_name(t, t->count, text);
    reply_id(t->count, out);
    t->entry[t->count++] = (struct entry){0};
}

/* Generates an XREADGROUP for entries that the consumer has received but not acknowledged. */
static void stream_model_redeliver(struct model *t, struct buf *text, struct reply *out)
{
    uint32_t n = draw(t, 1, BATCH_MAX), consumer = draw(t, 1, CONSUMERS), found = 0;
    buf_printf(text, "XREADGROUP GROUP g c%u COUNT %u STREAMS %s 0", consumer, n, t->key);
    reply_array(out, 1), reply_array(out, 2);
    reply_bulk_str(out, t->key);
    for (uint32_t i = pending(t, 0, consumer); i < t->delivered && found < n;
         i = pending(t, i + 1, consumer))
        found++;
    reply_array(out, found);
    for (uint32_t i = pending(t, 0, consumer); found; i = pending(t, i + 1, consumer), found--)
        reply_entry(t, i, out);
}

/* Generates an XACK that starts at the first pending entry or at a random one, so some ids are not
 * pending. */
static void stream_model_acknowledge(struct model *t, struct buf *text, struct reply *out)
{
    uint32_t i = draw(t, 0, 2) ? pending(t, 0, 0) : draw(t, 0, t->delivered), done = 0;
    buf_printf(text, "XACK %s g", t->key);
    for (uint32_t n = draw(t, 1, BATCH_MAX); n; n--, i++) {
        put_id(i, text);
        if (i >= t->delivered) continue;
        done += t->entry[i].consumer > 0;
        t->entry[i].consumer = 0;
    }
    reply_i64(out, done);
}

static void stream_model_claim(struct model *t, struct buf *text, struct reply *out)
{
    uint32_t most = draw(t, 1, BATCH_MAX), consumer = draw(t, 1, CONSUMERS), n = 0;
    uint32_t from = draw(t, 0, t->delivered), next = pending(t, from, 0);
    buf_printf(text, "XAUTOCLAIM %s g c%u 0", t->key, consumer);
    put_id(from, text);
    buf_printf(text, " COUNT %u", most);
    for (; next < t->delivered && n < most; next = pending(t, next + 1, 0)) n++;
    reply_array(out, 3);
    next < t->delivered ? reply_id(next, out) : reply_bulk_str(out, "0-0");
    reply_array(out, n);
    for (uint32_t i = pending(t, from, 0); n; i = pending(t, i + 1, 0), n--) {
        t->entry[i].consumer = (uint8_t)consumer;
        reply_entry(t, i, out);
    }
    reply_array(out, 0);
}

/* Generates an XDEL of acknowledged entries. It always includes the nonexistent id 0-1, because
 * XDEL needs at least one id. */
static void stream_model_delete(struct model *t, struct buf *text, struct reply *out)
{
    uint32_t i = draw(t, 0, t->delivered), end = i + draw(t, 1, BATCH_MAX), done = 0;
    buf_printf(text, "XDEL %s 0-1", t->key);
    for (; i < t->delivered && i < end; i++) {
        if (t->entry[i].consumer || t->entry[i].deleted) continue;
        put_id(i, text);
        t->entry[i].deleted = true;
        done++;
    }
    reply_i64(out, done);
}

static uint32_t length(const struct model *t)
{
    uint32_t n = 0;
    for (uint32_t i = 0; i < t->count; i++) n += !t->entry[i].deleted;
    return n;
}

static void stream_model_all(struct model *t, struct buf *text, struct reply *out)
{
    buf_printf(text, "XRANGE %s - +", t->key);
    reply_array(out, length(t));
    for (uint32_t i = 0; i < t->count; i++)
        if (!t->entry[i].deleted) reply_entry(t, i, out);
}

static void stream_model_length(struct model *t, struct buf *text, struct reply *out)
{
    buf_printf(text, "XLEN %s", t->key);
    reply_i64(out, length(t));
}

static void stream_model_pending(struct model *t, struct buf *text, struct reply *out)
{
    uint32_t of[CONSUMERS + 1] = {0}, all = 0, last = 0, consumers = 0;
    if (!t->begun) {
        stream_model_length(t, text, out);
        return;
    }
    for (uint32_t i = pending(t, 0, 0); i < t->delivered; i = pending(t, i + 1, 0), all++)
        consumers += of[t->entry[last = i].consumer]++ == 0;
    buf_printf(text, "XPENDING %s g", t->key);
    reply_array(out, 4);
    reply_i64(out, all);
    if (!all) {
        reply_nil(out), reply_nil(out), reply_nil_array(out);
        return;
    }
    reply_id(pending(t, 0, 0), out);
    reply_id(last, out);
    reply_array(out, consumers);
    for (uint32_t c = 1; c <= CONSUMERS; c++) {
        char name[] = {'c', (char)('0' + c), 0};
        if (!of[c]) continue;
        reply_array(out, 2);
        reply_bulk_str(out, name);
        reply_bulk_i64(out, of[c]);
    }
}

/* ---- hash with expiring fields ---- */

/* Picks up to `n` consecutive fields for the next command. All earlier commands have completed by
 * now, so this also fixes the latest time at which each short-lived field expires. */
static void choose_fields(struct model *t, uint32_t n)
{
    for (uint32_t i = 0; i < t->capacity; i++) {
        struct field *f = &t->field[i];
        if (f->expires != SOON) continue;
        if (!f->due_ms) f->due_ms = t->now_ms + SOON_MS + CLOCKS_MS;
        if (t->now_ms > f->due_ms) f->value = 0;
    }
    t->named_count = n < t->capacity ? n : t->capacity;
    t->first = draw(t, 0, t->capacity - t->named_count);
    for (uint32_t i = t->first; i < t->first + t->named_count; i++)
        t->field[i].may_have_expired = t->field[i].expires == SOON;
}

static void put_fields(const struct model *t, struct buf *text)
{
    for (uint32_t i = t->first; i < t->first + t->named_count; i++) put_name(t, i, text);
}

static void field_expires(struct field *f, enum expires expires)
{
    f->expires = expires;
    f->due_ms = 0;
}

static uint32_t draw_time(struct model *t, enum expires expires)
{
    return expires == SOON ? draw(t, 1, SOON_MS) : LATE_MS;
}

static void fields_set(struct model *t, struct buf *text, struct reply *out)
{
    enum expires expires = (enum expires)draw(t, NEVER, SOON);
    choose_fields(t, draw(t, 1, BATCH_MAX));
    buf_printf(text, "HSETEX %s", t->key);
    if (expires) buf_printf(text, " PX %u", draw_time(t, expires));
    buf_printf(text, " FIELDS %u", t->named_count);
    for (uint32_t i = t->first; i < t->first + t->named_count; i++) {
        put_name(t, i, text);
        put_name(t, t->field[i].value = ++t->values, text);
        field_expires(&t->field[i], expires);
    }
    reply_i64(out, 1);
}

static void fields_expire(struct model *t, struct buf *text, struct reply *out)
{
    enum expires expires = (enum expires)draw(t, LATE, SOON);
    choose_fields(t, draw(t, 1, BATCH_MAX / 3));
    buf_printf(text, "HPEXPIRE %s %u FIELDS %u", t->key, draw_time(t, expires), t->named_count);
    put_fields(t, text);
    reply_array(out, t->named_count);
    for (uint32_t i = t->first; i < t->first + t->named_count; i++) {
        reply_i64(out, t->field[i].value ? 1 : -2);
        field_expires(&t->field[i], expires);
    }
}

static void fields_persist(struct model *t, struct buf *text, struct reply *out)
{
    choose_fields(t, draw(t, 1, BATCH_MAX / 3));
    buf_printf(text, "HPERSIST %s FIELDS %u", t->key, t->named_count);
    put_fields(t, text);
    reply_array(out, t->named_count);
    for (uint32_t i = t->first; i < t->first + t->named_count; i++) {
        struct field *f = &t->field[i];
        reply_i64(out, !f->value ? -2 : f->expires ? 1 : -1);
        field_expires(f, NEVER);
    }
}

static void reply_fields(const struct model *t, struct reply *out)
{
    reply_array(out, t->named_count);
    for (uint32_t i = t->first; i < t->first + t->named_count; i++)
        t->field[i].value ? reply_name(t, t->field[i].value, out) : reply_nil(out);
}

static void fields_delete(struct model *t, struct buf *text, struct reply *out)
{
    choose_fields(t, draw(t, 1, BATCH_MAX / 3));
    buf_printf(text, "HGETDEL %s FIELDS %u", t->key, t->named_count);
    put_fields(t, text);
    reply_fields(t, out);
    for (uint32_t i = t->first; i < t->first + t->named_count; i++) t->field[i].value = 0;
}

static void fields_get(struct model *t, uint32_t n, struct buf *text, struct reply *out)
{
    choose_fields(t, n);
    buf_printf(text, "HMGET %s", t->key);
    put_fields(t, text);
    reply_fields(t, out);
}

static void fields_all(struct model *t, struct buf *text, struct reply *out)
{
    fields_get(t, t->capacity, text, out);
}

static void fields_some(struct model *t, struct buf *text, struct reply *out)
{
    fields_get(t, draw(t, 1, BATCH_MAX), text, out);
}

bool model_accepts_reply(struct model *t, struct bytes expected, struct bytes raw)
{
    struct bytes should[MEMBERS_MAX], is[MEMBERS_MAX];
    if (t->kind->exact || !reply_items(expected, should, t->named_count) ||
        !reply_items(raw, is, t->named_count))
        return false;
    for (uint32_t i = 0; i < t->named_count; i++) {
        struct field *f = &t->field[t->first + i];
        struct parsed_reply v = reply_parse(is[i]);
        if (bytes_equal(should[i], is[i])) continue;
        if (!f->may_have_expired || (v.type != REPLY_TYPE_NIL && v.number != -2)) return false;
        f->value = 0;
    }
    return true;
}

/* ---- common interface ---- */

static const struct kind kinds[] = {
    {.begin = zset_model_add,
     .write = {zset_model_add, zset_model_add, zset_model_add, zset_model_add, zset_model_add,
               zset_model_increment, zset_model_remove, zset_model_remove_range},
     .read = {zset_model_all, zset_model_some, zset_model_member, zset_model_count},
     .exact = true},
    {.begin = stream_model_begin,
     .write = {stream_model_add, stream_model_add, stream_model_add, stream_model_deliver,
               stream_model_redeliver, stream_model_acknowledge, stream_model_claim,
               stream_model_delete},
     .read = {stream_model_all, stream_model_pending, stream_model_length, stream_model_pending},
     .exact = true},
    {.begin = fields_set,
     .write = {fields_set, fields_set, fields_set, fields_expire, fields_expire, fields_persist,
               fields_persist, fields_delete},
     .read = {fields_all, fields_some, fields_some, fields_some}},
};

struct model *model_new(const char *key, struct prng *random)
{
    static const uint32_t most[] = {20, 100, MEMBERS_MAX}, name[] = {0, 30, NAME_MAX};
    struct model *t = mem_zalloc(sizeof *t);
    t->key = key;
    t->random = random;
    t->kind = &kinds[draw(t, 0, sizeof kinds / sizeof *kinds - 1)];
    t->capacity = most[draw(t, 0, 2)];
    memset(t->name, 'n', name[draw(t, 0, 2)]);
    return t;
}

void model_free(struct model *t)
{
    mem_free(t);
}

static void generate(struct model *t, generator *generate_fn, uint64_t now_ms, struct buf *text,
                     struct buf *expected)
{
    t->now_ms = now_ms;
    generate_fn(t, text, &(struct reply){expected, 2});
    buf_printf(text, "\r\n");
}

void model_next_write(struct model *t, uint64_t now_ms, struct buf *text, struct buf *expected)
{
    generator *generate_fn = t->begun ? t->kind->write[draw(t, 0, 7)] : t->kind->begin;
    t->begun = true;
    generate(t, generate_fn, now_ms, text, expected);
}

void model_next_read(struct model *t, uint32_t which, uint64_t now_ms, struct buf *text,
                     struct buf *expected)
{
    generate(t, t->kind->read[which], now_ms, text, expected);
}
