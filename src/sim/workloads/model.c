#include "sim/workloads/model.h"

#include "base/mem.h"
#include "redis/protocol/reply.h"
#include "sim/workloads/reply.h"

#include <inttypes.h>
#include <stdio.h>

#define MEMBERS_MAX 400
#define NAME_MAX    120
#define AT_ONCE     10 /* members of one command; two such fit in an entry of a small log */
#define CONSUMERS   3
#define SOON_MS     2000
#define LATE_MS     864000000 /* nobody's clock jumps so far */
#define CLOCKS_MS   10000     /* so late may the slowest node have a field expire */

struct place { /* of a sorted set: they are in order */
    int64_t score;
    uint32_t member;
};

struct entry { /* of a stream: the nth has the id n-0 */
    bool deleted;
    uint8_t consumer; /* that has it pending; 0: none */
};

enum expires { NEVER, LATE, SOON };
struct field {
    uint32_t value; /* 0: it is not there */
    enum expires expires;
    uint64_t due_ms; /* SOON: nobody has it any more; 0: not known yet */
    bool doubted;    /* the last command may have found it gone */
};

struct twin {
    const struct kind *kind;
    const char *key;
    struct prng *random;
    char name[NAME_MAX + 1]; /* all members' begin so */
    uint32_t most, count;
    uint32_t given;        /* entries, to consumers */
    uint32_t first, asked; /* fields that the last command named */
    uint32_t values;       /* that fields ever had */
    uint64_t now_ms;
    bool begun;
    union {
        struct place place[MEMBERS_MAX];
        struct entry entry[MEMBERS_MAX];
        struct field field[MEMBERS_MAX];
    };
};

typedef void ask(struct twin *t, struct buf *text, struct reply *out);

struct kind {
    ask *begin, *change[8], *look[TWIN_LOOKS];
    bool exact;
};

static uint32_t draw(struct twin *t, uint32_t min, uint32_t max)
{
    return min + (uint32_t)prng_below(t->random, max - min + 1);
}

static void put_name(const struct twin *t, uint32_t number, struct buf *text)
{
    buf_printf(text, " %s%04u", t->name, number);
}

static void reply_name(const struct twin *t, uint32_t number, struct reply *out)
{
    char name[NAME_MAX + 12];
    snprintf(name, sizeof name, "%s%04u", t->name, number);
    reply_bulk_str(out, name);
}

/* ---- a sorted set ---- */

/* `count`, if it is not there. */
static uint32_t rank_of(const struct twin *t, uint32_t member)
{
    uint32_t at = 0;
    while (at < t->count && t->place[at].member != member) at++;
    return at;
}

static void take_out(struct twin *t, uint32_t at, uint32_t n)
{
    t->count -= n;
    memmove(&t->place[at], &t->place[at + n], (t->count - at) * sizeof *t->place);
}

/* Returns whether it is new. */
static bool place(struct twin *t, uint32_t member, int64_t score)
{
    uint32_t was = rank_of(t, member), at = 0;
    bool new = was == t->count;
    if (!new) take_out(t, was, 1);
    while (at < t->count && (t->place[at].score < score ||
                             (t->place[at].score == score && t->place[at].member < member)))
        at++;
    memmove(&t->place[at + 1], &t->place[at], (t->count++ - at) * sizeof *t->place);
    t->place[at] = (struct place){score, member};
    return new;
}

/* Few scores for many members, so that names decide as well. */
static int64_t draw_score(struct twin *t)
{
    return (int64_t)draw(t, 0, 20) - 10;
}

static void board_add(struct twin *t, struct buf *text, struct reply *out)
{
    uint32_t n = draw(t, 1, AT_ONCE), added = 0;
    buf_printf(text, "ZADD %s", t->key);
    while (n--) {
        uint32_t member = draw(t, 0, t->most - 1);
        int64_t score = draw_score(t);
        buf_printf(text, " %" PRId64, score);
        put_name(t, member, text);
        added += place(t, member, score);
    }
    reply_i64(out, added);
}

static void board_raise(struct twin *t, struct buf *text, struct reply *out)
{
    uint32_t member = draw(t, 0, t->most - 1), at = rank_of(t, member);
    int64_t by = draw_score(t), score = by + (at < t->count ? t->place[at].score : 0);
    buf_printf(text, "ZINCRBY %s %" PRId64, t->key, by);
    put_name(t, member, text);
    (void)place(t, member, score);
    reply_bulk_i64(out, score);
}

static void board_remove(struct twin *t, struct buf *text, struct reply *out)
{
    uint32_t n = draw(t, 1, AT_ONCE / 2), removed = 0;
    buf_printf(text, "ZREM %s", t->key);
    while (n--) {
        uint32_t member = draw(t, 0, t->most - 1), at = rank_of(t, member);
        put_name(t, member, text);
        if (at == t->count) continue;
        take_out(t, at, 1);
        removed++;
    }
    reply_i64(out, removed);
}

static void board_cut(struct twin *t, struct buf *text, struct reply *out)
{
    uint32_t from = draw(t, 0, t->count), n = draw(t, 1, draw(t, 0, 49) ? AT_ONCE : MEMBERS_MAX);
    buf_printf(text, "ZREMRANGEBYRANK %s %u %u", t->key, from, from + n - 1);
    if (n > t->count - from) n = t->count - from;
    take_out(t, from, n);
    reply_i64(out, n);
}

static void board_range(struct twin *t, uint32_t from, uint32_t n, struct buf *text,
                        struct reply *out)
{
    buf_printf(text, "ZRANGE %s %u %u WITHSCORES", t->key, from, from + n - 1);
    if (n > t->count - from) n = t->count - from;
    reply_array(out, 2 * n);
    for (uint32_t i = from; i < from + n; i++) {
        reply_name(t, t->place[i].member, out);
        reply_bulk_i64(out, t->place[i].score);
    }
}

static void board_all(struct twin *t, struct buf *text, struct reply *out)
{
    board_range(t, 0, MEMBERS_MAX, text, out);
}

static void board_some(struct twin *t, struct buf *text, struct reply *out)
{
    uint32_t from = draw(t, 0, t->count);
    board_range(t, from, draw(t, 1, AT_ONCE), text, out);
}

static void board_member(struct twin *t, struct buf *text, struct reply *out)
{
    static const char *const commands[] = {"ZRANK", "ZREVRANK", "ZSCORE"};
    uint32_t member = draw(t, 0, t->most - 1), at = rank_of(t, member), which = draw(t, 0, 2);
    buf_printf(text, "%s %s", commands[which], t->key);
    put_name(t, member, text);
    if (at == t->count)
        reply_nil(out);
    else if (which == 2)
        reply_bulk_i64(out, t->place[at].score);
    else
        reply_i64(out, which ? t->count - 1 - at : at);
}

static void board_count(struct twin *t, struct buf *text, struct reply *out)
{
    int64_t from = draw_score(t), to = from + draw(t, 0, 10), n = 0;
    buf_printf(text, "ZCOUNT %s %" PRId64 " %" PRId64, t->key, from, to);
    for (uint32_t i = 0; i < t->count; i++)
        n += t->place[i].score >= from && t->place[i].score <= to;
    reply_i64(out, n);
}

/* ---- a stream with a group ---- */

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

static void reply_entry(const struct twin *t, uint32_t entry, struct reply *out)
{
    reply_array(out, 2);
    reply_id(entry, out);
    reply_array(out, 2);
    reply_bulk_str(out, "f");
    reply_name(t, entry, out);
}

/* The next entry from `at` on that the consumer has pending (0: any has), or `given`. */
static uint32_t pending(const struct twin *t, uint32_t at, uint32_t consumer)
{
    while (at < t->given && (consumer ? t->entry[at].consumer != consumer : !t->entry[at].consumer))
        at++;
    return at;
}

static void queue_begin(struct twin *t, struct buf *text, struct reply *out)
{
    buf_printf(text, "XGROUP CREATE %s g 0 MKSTREAM", t->key);
    reply_ok(out);
}

/* Entries that are new to the group. */
static void queue_give(struct twin *t, struct buf *text, struct reply *out)
{
    uint32_t n = draw(t, 1, AT_ONCE), who = draw(t, 1, CONSUMERS);
    buf_printf(text, "XREADGROUP GROUP g c%u COUNT %u STREAMS %s >", who, n, t->key);
    if (n > t->count - t->given) n = t->count - t->given;
    if (!n) {
        reply_nil_array(out);
        return;
    }
    reply_array(out, 1), reply_array(out, 2);
    reply_bulk_str(out, t->key);
    for (reply_array(out, n); n; n--) {
        t->entry[t->given].consumer = (uint8_t)who;
        reply_entry(t, t->given++, out);
    }
}

static void queue_add(struct twin *t, struct buf *text, struct reply *out)
{
    if (t->count == MEMBERS_MAX) {
        queue_give(t, text, out);
        return;
    }
    buf_printf(text, "XADD %s", t->key);
    put_id(t->count, text);
    buf_printf(text, " f");
    put_name(t, t->count, text);
    reply_id(t->count, out);
    t->entry[t->count++] = (struct entry){0};
}

/* What a consumer got before, and has not acknowledged. */
static void queue_give_again(struct twin *t, struct buf *text, struct reply *out)
{
    uint32_t n = draw(t, 1, AT_ONCE), who = draw(t, 1, CONSUMERS), found = 0;
    buf_printf(text, "XREADGROUP GROUP g c%u COUNT %u STREAMS %s 0", who, n, t->key);
    reply_array(out, 1), reply_array(out, 2);
    reply_bulk_str(out, t->key);
    for (uint32_t i = pending(t, 0, who); i < t->given && found < n; i = pending(t, i + 1, who))
        found++;
    reply_array(out, found);
    for (uint32_t i = pending(t, 0, who); found; i = pending(t, i + 1, who), found--)
        reply_entry(t, i, out);
}

/* From the first that is pending, or from anywhere: some are not. */
static void queue_acknowledge(struct twin *t, struct buf *text, struct reply *out)
{
    uint32_t i = draw(t, 0, 2) ? pending(t, 0, 0) : draw(t, 0, t->given), done = 0;
    buf_printf(text, "XACK %s g", t->key);
    for (uint32_t n = draw(t, 1, AT_ONCE); n; n--, i++) {
        put_id(i, text);
        if (i >= t->given) continue;
        done += t->entry[i].consumer > 0;
        t->entry[i].consumer = 0;
    }
    reply_i64(out, done);
}

static void queue_claim(struct twin *t, struct buf *text, struct reply *out)
{
    uint32_t most = draw(t, 1, AT_ONCE), who = draw(t, 1, CONSUMERS), n = 0;
    uint32_t from = draw(t, 0, t->given), next = pending(t, from, 0);
    buf_printf(text, "XAUTOCLAIM %s g c%u 0", t->key, who);
    put_id(from, text);
    buf_printf(text, " COUNT %u", most);
    for (; next < t->given && n < most; next = pending(t, next + 1, 0)) n++;
    reply_array(out, 3);
    next < t->given ? reply_id(next, out) : reply_bulk_str(out, "0-0");
    reply_array(out, n);
    for (uint32_t i = pending(t, from, 0); n; i = pending(t, i + 1, 0), n--) {
        t->entry[i].consumer = (uint8_t)who;
        reply_entry(t, i, out);
    }
    reply_array(out, 0);
}

/* Only what is acknowledged; and one that never was, for there must be one. */
static void queue_delete(struct twin *t, struct buf *text, struct reply *out)
{
    uint32_t i = draw(t, 0, t->given), end = i + draw(t, 1, AT_ONCE), done = 0;
    buf_printf(text, "XDEL %s 0-1", t->key);
    for (; i < t->given && i < end; i++) {
        if (t->entry[i].consumer || t->entry[i].deleted) continue;
        put_id(i, text);
        t->entry[i].deleted = true;
        done++;
    }
    reply_i64(out, done);
}

static uint32_t length(const struct twin *t)
{
    uint32_t n = 0;
    for (uint32_t i = 0; i < t->count; i++) n += !t->entry[i].deleted;
    return n;
}

static void queue_all(struct twin *t, struct buf *text, struct reply *out)
{
    buf_printf(text, "XRANGE %s - +", t->key);
    reply_array(out, length(t));
    for (uint32_t i = 0; i < t->count; i++)
        if (!t->entry[i].deleted) reply_entry(t, i, out);
}

static void queue_length(struct twin *t, struct buf *text, struct reply *out)
{
    buf_printf(text, "XLEN %s", t->key);
    reply_i64(out, length(t));
}

static void queue_pending(struct twin *t, struct buf *text, struct reply *out)
{
    uint32_t of[CONSUMERS + 1] = {0}, all = 0, last = 0, consumers = 0;
    if (!t->begun) {
        queue_length(t, text, out);
        return;
    }
    for (uint32_t i = pending(t, 0, 0); i < t->given; i = pending(t, i + 1, 0), all++)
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

/* ---- a hash whose fields expire ---- */

/* Some fields, one behind the other. All that was asked before is answered: so it is known by when
 * a field expires at the latest. */
static void choose_fields(struct twin *t, uint32_t n)
{
    for (uint32_t i = 0; i < t->most; i++) {
        struct field *f = &t->field[i];
        if (f->expires != SOON) continue;
        if (!f->due_ms) f->due_ms = t->now_ms + SOON_MS + CLOCKS_MS;
        if (t->now_ms > f->due_ms) f->value = 0;
    }
    t->asked = n < t->most ? n : t->most;
    t->first = draw(t, 0, t->most - t->asked);
    for (uint32_t i = t->first; i < t->first + t->asked; i++)
        t->field[i].doubted = t->field[i].expires == SOON;
}

static void put_fields(const struct twin *t, struct buf *text)
{
    for (uint32_t i = t->first; i < t->first + t->asked; i++) put_name(t, i, text);
}

static void field_expires(struct field *f, enum expires expires)
{
    f->expires = expires;
    f->due_ms = 0;
}

static uint32_t draw_time(struct twin *t, enum expires expires)
{
    return expires == SOON ? draw(t, 1, SOON_MS) : LATE_MS;
}

static void fields_set(struct twin *t, struct buf *text, struct reply *out)
{
    enum expires expires = (enum expires)draw(t, NEVER, SOON);
    choose_fields(t, draw(t, 1, AT_ONCE));
    buf_printf(text, "HSETEX %s", t->key);
    if (expires) buf_printf(text, " PX %u", draw_time(t, expires));
    buf_printf(text, " FIELDS %u", t->asked);
    for (uint32_t i = t->first; i < t->first + t->asked; i++) {
        put_name(t, i, text);
        put_name(t, t->field[i].value = ++t->values, text);
        field_expires(&t->field[i], expires);
    }
    reply_i64(out, 1);
}

static void fields_expire(struct twin *t, struct buf *text, struct reply *out)
{
    enum expires expires = (enum expires)draw(t, LATE, SOON);
    choose_fields(t, draw(t, 1, AT_ONCE / 3));
    buf_printf(text, "HPEXPIRE %s %u FIELDS %u", t->key, draw_time(t, expires), t->asked);
    put_fields(t, text);
    reply_array(out, t->asked);
    for (uint32_t i = t->first; i < t->first + t->asked; i++) {
        reply_i64(out, t->field[i].value ? 1 : -2);
        field_expires(&t->field[i], expires);
    }
}

static void fields_persist(struct twin *t, struct buf *text, struct reply *out)
{
    choose_fields(t, draw(t, 1, AT_ONCE / 3));
    buf_printf(text, "HPERSIST %s FIELDS %u", t->key, t->asked);
    put_fields(t, text);
    reply_array(out, t->asked);
    for (uint32_t i = t->first; i < t->first + t->asked; i++) {
        struct field *f = &t->field[i];
        reply_i64(out, !f->value ? -2 : f->expires ? 1 : -1);
        field_expires(f, NEVER);
    }
}

static void reply_fields(const struct twin *t, struct reply *out)
{
    reply_array(out, t->asked);
    for (uint32_t i = t->first; i < t->first + t->asked; i++)
        t->field[i].value ? reply_name(t, t->field[i].value, out) : reply_nil(out);
}

static void fields_delete(struct twin *t, struct buf *text, struct reply *out)
{
    choose_fields(t, draw(t, 1, AT_ONCE / 3));
    buf_printf(text, "HGETDEL %s FIELDS %u", t->key, t->asked);
    put_fields(t, text);
    reply_fields(t, out);
    for (uint32_t i = t->first; i < t->first + t->asked; i++) t->field[i].value = 0;
}

static void fields_get(struct twin *t, uint32_t n, struct buf *text, struct reply *out)
{
    choose_fields(t, n);
    buf_printf(text, "HMGET %s", t->key);
    put_fields(t, text);
    reply_fields(t, out);
}

static void fields_all(struct twin *t, struct buf *text, struct reply *out)
{
    fields_get(t, t->most, text, out);
}

static void fields_some(struct twin *t, struct buf *text, struct reply *out)
{
    fields_get(t, draw(t, 1, AT_ONCE), text, out);
}

bool twin_allows(struct twin *t, struct bytes expected, struct bytes whole)
{
    struct bytes should[MEMBERS_MAX], is[MEMBERS_MAX];
    if (t->kind->exact || !reply_items(expected, should, t->asked) ||
        !reply_items(whole, is, t->asked))
        return false;
    for (uint32_t i = 0; i < t->asked; i++) {
        struct field *f = &t->field[t->first + i];
        struct reply_view v = reply_read(is[i]);
        if (bytes_equal(should[i], is[i])) continue;
        if (!f->doubted || (v.kind != REPLY_NIL && v.number != -2)) return false;
        f->value = 0;
    }
    return true;
}

/* ---- all of them ---- */

static const struct kind kinds[] = {
    {.begin = board_add,
     .change = {board_add, board_add, board_add, board_add, board_add, board_raise, board_remove,
                board_cut},
     .look = {board_all, board_some, board_member, board_count},
     .exact = true},
    {.begin = queue_begin,
     .change = {queue_add, queue_add, queue_add, queue_give, queue_give_again, queue_acknowledge,
                queue_claim, queue_delete},
     .look = {queue_all, queue_pending, queue_length, queue_pending},
     .exact = true},
    {.begin = fields_set,
     .change = {fields_set, fields_set, fields_set, fields_expire, fields_expire, fields_persist,
                fields_persist, fields_delete},
     .look = {fields_all, fields_some, fields_some, fields_some}},
};

struct twin *twin_new(const char *key, struct prng *random)
{
    static const uint32_t most[] = {20, 100, MEMBERS_MAX}, name[] = {0, 30, NAME_MAX};
    struct twin *t = mem_zalloc(sizeof *t);
    t->key = key;
    t->random = random;
    t->kind = &kinds[draw(t, 0, sizeof kinds / sizeof *kinds - 1)];
    t->most = most[draw(t, 0, 2)];
    memset(t->name, 'n', name[draw(t, 0, 2)]);
    return t;
}

void twin_free(struct twin *t)
{
    mem_free(t);
}

static void say(struct twin *t, ask *what, uint64_t now_ms, struct buf *text, struct buf *expected)
{
    t->now_ms = now_ms;
    what(t, text, &(struct reply){expected, 2});
    buf_printf(text, "\r\n");
}

void twin_change(struct twin *t, uint64_t now_ms, struct buf *text, struct buf *expected)
{
    ask *what = t->begun ? t->kind->change[draw(t, 0, 7)] : t->kind->begin;
    t->begun = true;
    say(t, what, now_ms, text, expected);
}

void twin_look(struct twin *t, uint32_t which, uint64_t now_ms, struct buf *text,
               struct buf *expected)
{
    say(t, t->kind->look[which], now_ms, text, expected);
}

bool twin_is_exact(const struct twin *t)
{
    return t->kind->exact;
}
