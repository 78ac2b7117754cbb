#include "ext/transfer/link/plan.h"

#include "base/array.h"
#include "base/assert.h"
#include "base/hash.h"
#include "rdb/format.h"
#include "ring/slot.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#define READ_COUNT_MAX  4096
#define FIELDS_PER_CALL 1000

/* An earlier hash tag would choose another slot. */
void link_put_checkpoint_key(struct buf *out, struct bytes name)
{
    for (size_t i = 0; i < name.size; i++) buf_u8(out, name.data[i] == '{' ? '(' : name.data[i]);
    buf_append_bytes(out, BYTES(SITE_SUFFIX));
}

bool link_key_is_checkpoint(struct bytes key)
{
    return key.size && memmem(key.data, key.size, SITE_SUFFIX, strlen(SITE_SUFFIX));
}

struct bytes link_pattern_prefix(struct bytes pattern)
{
    size_t size = 0;
    while (size < pattern.size && !strchr("*?[\\", pattern.data[size])) size++;
    return bytes_of(pattern.data, size);
}

bool link_pattern_covers(struct bytes a, struct bytes b)
{
    size_t size = link_pattern_prefix(a).size;
    return bytes_equal(a, b) || (size + 1 == a.size && a.data[size] == '*' &&
                                 bytes_glob(a, link_pattern_prefix(b), false));
}

bool link_patterns_overlap(struct bytes a, struct bytes b)
{
    return link_pattern_covers(a, b) || link_pattern_covers(b, a);
}

const char *link_id_text(struct stream_id id, char out[LINK_ID_MAX])
{
    (void)snprintf(out, LINK_ID_MAX, "%" PRIu64 "-%" PRIu64, id.ms, id.seq);
    return out;
}

bool link_number_parse(struct bytes text, uint64_t *n)
{
    *n = 0;
    for (size_t i = 0; i < text.size; i++)
        if (text.data[i] < '0' || text.data[i] > '9' || __builtin_mul_overflow(*n, 10, n) ||
            __builtin_add_overflow(*n, text.data[i] - '0', n))
            return false;
    return text.size > 0;
}

bool link_id_parse(struct bytes text, struct stream_id *id)
{
    const uint8_t *dash = text.size ? memchr(text.data, '-', text.size) : NULL;
    size_t size = dash ? (size_t)(dash - text.data) : 0;
    return link_number_parse(bytes_of(text.data, size), &id->ms) &&
           link_number_parse(bytes_of(dash + 1, text.size - size - 1), &id->seq);
}

uint64_t link_field_number(const struct client_reply *pairs, const char *name)
{
    uint64_t n;
    return link_number_parse(client_field(pairs, name)->text, &n) ? n : 0;
}

static bool field_is(const struct client_reply *pairs, const char *name, const char *value)
{
    return bytes_equal(client_field(pairs, name)->text, bytes_str(value));
}

/* ---- checkpoints ---- */

#define NUMBER(name, member)                                                                       \
    {                                                                                              \
        name, offsetof(struct link_checkpoint, member), false                                      \
    }
#define ID(name, member)                                                                           \
    {                                                                                              \
        name, offsetof(struct link_checkpoint, member), true                                       \
    }
static const struct {
    const char *name;
    size_t offset;
    bool is_id;
} stored[] = {NUMBER("delay-ms", delay_ms),
              NUMBER("gaps", gaps),
              NUMBER("lost", lost),
              ID("position", position),
              NUMBER("complete-ms", complete_ms),
              NUMBER("created", created_ms),
              NUMBER("cursor", cursor),
              NUMBER("ahead-ms", ahead_ms),
              NUMBER("verified-ms", verified_ms),
              ID("trim-next", trim.id),
              NUMBER("trim-next-ms", trim.ms),
              ID("trim-due", trim_due)};

const char *link_state_name(enum link_state state)
{
    return (const char *[]){"deleting", "copying", "converging", "following"}[state];
}

bool link_checkpoint_parse(const struct client_reply *hash, struct link_checkpoint *c)
{
    *c = (struct link_checkpoint){0};
    if (!hash->count) return hash->type == CLIENT_ARRAY;
    c->version = link_field_number(hash, "version");
    c->batches = link_field_number(hash, "batches");
    for (size_t i = 0; i < COUNT_OF(stored); i++) {
        struct bytes text = client_field(hash, stored[i].name)->text;
        void *to = (char *)c + stored[i].offset;
        if (text.size && !(stored[i].is_id ? link_id_parse(text, to) : link_number_parse(text, to)))
            return false;
    }
    while (c->state < LINK_STATES && !field_is(hash, "state", link_state_name(c->state)))
        c->state++;
    c->is_pruned = c->batches && client_field(hash, "state")->type == CLIENT_NIL;
    if (c->is_pruned) c->state = LINK_CONVERGING;
    return c->state < LINK_STATES && c->version;
}

void link_checkpoint_put_changes(struct link_batch *b, struct bytes key,
                                 const struct link_checkpoint *old,
                                 const struct link_checkpoint *next)
{
    struct bytes argv[4 + 2 * COUNT_OF(stored)] = {BYTES("HSET"), key, BYTES("state"),
                                                   bytes_str(link_state_name(next->state))};
    char text[COUNT_OF(stored)][LINK_ID_MAX];
    size_t argc = old->version && !old->is_pruned && old->state == next->state ? 2 : 4;
    for (size_t i = 0; i < COUNT_OF(stored); i++) {
        const void *was = (const char *)old + stored[i].offset;
        const void *is = (const char *)next + stored[i].offset;
        if (!memcmp(was, is, stored[i].is_id ? sizeof(struct stream_id) : sizeof(uint64_t)))
            continue;
        if (stored[i].is_id)
            (void)link_id_text(*(const struct stream_id *)is, text[i]);
        else
            (void)snprintf(text[i], sizeof text[i], "%" PRIu64, *(const uint64_t *)is);
        argv[argc++] = bytes_str(stored[i].name);
        argv[argc++] = bytes_str(text[i]);
    }
    if (argc > 2) link_batch_command(b, argc, argv);
}

/* ---- streams ---- */

static struct bytes take_word(struct bytes *text)
{
    const uint8_t *space = text->size ? memchr(text->data, ' ', text->size) : NULL;
    struct bytes word = bytes_of(text->data, space ? (size_t)(space - text->data) : text->size);
    *text = space ? bytes_of(space + 1, text->size - word.size - 1) : BYTES("");
    return word;
}

bool link_mark_parse(struct bytes text, struct link_mark *m)
{
    if (!link_id_parse(take_word(&text), &m->top)) return false;
    m->position = m->top;
    return link_number_parse(take_word(&text), &m->entries) &&
           link_number_parse(take_word(&text), &m->digest) &&
           (!text.size || link_id_parse(text, &m->position));
}

bool link_origin_parse(struct bytes text, uint64_t *origin, uint64_t *missed)
{
    return link_number_parse(take_word(&text), origin) && link_number_parse(text, missed);
}

/* The origin 0 of an old stream also differs from that of any stream that replaces it. */
uint64_t link_origin(const struct client_reply *origin)
{
    uint64_t n;
    if (origin->type == CLIENT_INTEGER) return (uint64_t)origin->integer + 1;
    return link_number_parse(origin->text, &n) ? n + 1 : 0;
}

bool link_trim_parse(struct bytes text, struct link_trim *t)
{
    return link_id_parse(take_word(&text), &t->id) && link_number_parse(text, &t->ms);
}

static bool is_before(struct stream_id a, struct stream_id b)
{
    return stream_id_compare(a, b) < 0;
}

static bool has_other_origin(const struct link_mark *c, const struct link_stream_view *v)
{
    return c->entries && c->origin && v->origin && c->origin != v->origin;
}

/* Trimming leaves no trace in a stream except in its counters, so the check counts entries. */
enum link_verdict link_stream_check(const struct link_mark *c, const struct link_stream_view *v)
{
    if (has_other_origin(c, v)) return LINK_REPLACED;
    if (c->digest && v->anchor && v->anchor != c->digest) return LINK_REPLACED;
    bool unproven = c->digest && !v->anchor, has_older = v->after < v->length;
    if (unproven &&
        (is_before(v->last, c->position) || (has_older && is_before(v->deleted, c->position))))
        return LINK_REWOUND;
    if (v->added < c->entries || v->added - c->entries < v->after) return LINK_REPLACED;
    if (v->added - c->entries > v->after) return LINK_GAP;
    return unproven ? LINK_UNPROVEN : LINK_CONTINUES;
}

uint64_t link_entry_digest(const struct client_reply *entry)
{
    const struct client_reply *fields = client_item(entry, 1);
    uint64_t digest = hash64(client_item(entry, 0)->text, 0);
    for (size_t i = 0; i < fields->count; i++) digest = hash64(fields->items[i].text, digest);
    return (uint32_t)digest | 1;
}

bool link_entry_id(const struct client_reply *entry, struct stream_id *id)
{
    return client_item(entry, 1)->count && link_id_parse(entry->items[0].text, id);
}

void link_batch_entry(struct link_batch *b, struct bytes key, const struct client_reply *entry,
                      struct stream_id id, struct link_mark *m)
{
    const struct client_reply *fields = &entry->items[1];
    char text[LINK_ID_MAX];
    is_before(m->top, id) ? (void)(m->top = id) : (void)stream_id_increment(&m->top);
    m->position = id;
    m->entries++;
    link_batch_begin(b, "XADD", key, 1 + fields->count);
    link_batch_arg(b, bytes_str(link_id_text(m->top, text)));
    for (size_t i = 0; i < fields->count; i++) link_batch_arg(b, fields->items[i].text);
    b->items++;
}

void link_batch_mark(struct link_batch *b, struct bytes key, const struct link_mark *m)
{
    char text[LINK_ID_MAX] = "";
    if (stream_id_compare(m->position, m->top)) (void)link_id_text(m->position, text);
    link_batch_begin(b, LINK_MARK_COMMAND, key, 3);
    link_batch_number(b, m->entries);
    link_batch_number(b, m->digest);
    link_batch_arg(b, bytes_str(text));
}

/* Of another history, any entry up to the position may or may not have been delivered. */
uint64_t link_stream_skip(struct link_mark *m, const struct link_stream_view *v,
                          enum link_verdict verdict)
{
    uint64_t passed = v->added - v->after;
    uint64_t lost = verdict == LINK_REWOUND || verdict == LINK_REPLACED ? v->length - v->after
                                                                        : passed - m->entries;
    if (has_other_origin(m, v)) lost = passed;
    if (m->digest == LINK_DIGEST_VANISHED) lost = m->entries + passed;
    if (is_before(v->last, m->position)) m->position = v->last;
    m->entries = passed;
    m->digest = v->anchor;
    m->origin = v->origin;
    return lost;
}

struct stream_id link_stream_plan_trim(struct link_trim *t, struct stream_id position,
                                       uint64_t now_ms, uint64_t delay_ms)
{
    struct stream_id due = t->id;
    if (!delay_ms) return (struct stream_id){0};
    if (t->ms > now_ms) t->ms = now_ms; /* The clock was ahead. */
    if (t->ms && now_ms < t->ms + delay_ms) return (struct stream_id){0};
    if (stream_id_compare(t->id, position)) *t = (struct link_trim){position, now_ms};
    return is_before(position, due) ? (struct stream_id){0} : due;
}

uint64_t link_read_count(uint64_t count, uint64_t entries, size_t bytes, size_t bytes_aim)
{
    if (!entries) return count;
    uint64_t fit = bytes_aim / (bytes / entries + 1);
    if (fit > 4 * count) fit = 4 * count;
    return fit < 1 ? 1 : fit > READ_COUNT_MAX ? READ_COUNT_MAX : fit;
}

/* ---- clocks ---- */

int64_t link_clock_skew_ms(struct link_clock source, struct link_clock destination)
{
    bool is_behind = destination.low_ms - source.high_ms > LINK_SKEW_MS_MIN;
    return is_behind ? destination.high_ms - source.low_ms : 0;
}

uint64_t link_shift_expiry(uint64_t expire_ms, int64_t skew_ms)
{
    int64_t ms;
    return __builtin_add_overflow((int64_t)expire_ms, skew_ms, &ms) ? expire_ms : (uint64_t)ms;
}

/* The fields' times are relative to the earliest one, which follows the type. */
void link_shift_payload(struct buf *payload, int64_t skew_ms)
{
    struct reader r = reader_of(buf_bytes(payload));
    if (!skew_ms || payload->size < 1 + 8 + 8 || reader_u8(&r) != RDB_HASH_TTL) return;
    SCOPED_BUF first = {0};
    buf_u64(&first, link_shift_expiry(reader_u64(&r), skew_ms));
    memcpy(payload->data + 1, first.data, first.size);
    buf_truncate(payload, payload->size - 8);
    buf_u64(payload, rdb_crc64(0, buf_bytes(payload)));
}

/* ---- the entries of a feed ---- */

static bool has_number(const struct client_reply *pairs, const char *name)
{
    return link_number_parse(client_field(pairs, name)->text, &(uint64_t){0});
}

enum link_entry_kind link_entry_classify(const struct client_reply *entry, struct stream_id *id,
                                         uint64_t *time_ms)
{
    const struct client_reply *f = client_item(entry, 1);
    if (!link_entry_id(entry, id) || !link_number_parse(client_field(f, "time")->text, time_ms))
        return LINK_ENTRY_UNKNOWN;
    if (client_field(f, "key")->type != CLIENT_NIL) return LINK_ENTRY_KEY;
    if (field_is(f, "op", "marker")) return LINK_ENTRY_MARKER;
    bool is_flush = field_is(f, "op", "flushall") || field_is(f, "op", "flushdb");
    return is_flush && has_number(f, "first-slot") ? LINK_ENTRY_FLUSH : LINK_ENTRY_UNKNOWN;
}

static bool is_among(struct bytes name, const char *const *names)
{
    while (*names && !bytes_equal(name, bytes_str(*names))) names++;
    return *names != NULL;
}

bool link_event_has_only(const struct client_reply *fields, const char *const *names,
                         const char *signs)
{
    static const char *const common[] = {"op",   "db",  "key",  "type",   "pos",
                                         "time", "txn", "slot", "expire", NULL};
    for (size_t i = 0; i < fields->count; i += 2) {
        struct bytes name = fields->items[i].text;
        bool has_sign = name.size && name.data[0] && strchr(signs, name.data[0]);
        if (!has_sign && !is_among(name, common) && !is_among(name, names)) return false;
    }
    return true;
}

/* ---- a feed's window ---- */

/* The kinds before EVENT_MERGE replace the whole key. */
enum event_kind {
    EVENT_DELETE,
    EVENT_STRING,
    EVENT_JSON,
    EVENT_HASH,
    EVENT_FETCH,
    EVENT_MERGE,
    EVENT_FLUSH
};

/* An event in a window. Its key and its data follow, padded to a multiple of 8 bytes. The data is a
 * string's value, a document's text, or the pairs "+name", "@name" and "-name" as blobs. */
struct event {
    struct stream_id previous; /* The feed's entry before this one. */
    uint64_t time_ms, expire_ms;
    uint32_t key_size, data_size;
    uint16_t slot, last_slot; /* Only a flush has `last_slot`. */
    uint8_t kind;
};

static struct bytes event_key(const struct event *e)
{
    return bytes_of(e + 1, e->key_size);
}

static struct bytes event_data(const struct event *e)
{
    return bytes_of((const uint8_t *)(e + 1) + e->key_size, e->data_size);
}

static size_t event_size(const struct event *e)
{
    return (sizeof *e + e->key_size + e->data_size + 7) & ~(size_t)7;
}

static struct event *event_at(const struct link_window *w, size_t offset)
{
    ASSERT(offset % 8 == 0 && offset + sizeof(struct event) <= w->events.size);
    return (struct event *)(void *)(w->events.data + offset);
}

void link_window_reset(struct link_window *w, const struct link_checkpoint *c, uint64_t db)
{
    buf_deinit(&w->events);
    *w = (struct link_window){
        .last = c->position, .marker_ms = c->complete_ms, .applied_ms = c->complete_ms, .db = db};
}

/* Appends the event's data and returns its kind. */
static uint8_t put_data(struct buf *out, const struct client_reply *f)
{
    const struct client_reply *value = client_field(f, "value");
    if (client_field(f, "key")->type == CLIENT_NIL) return EVENT_FLUSH;
    if (!link_event_has_only(f, (const char *[]){"value", "fields", NULL}, "+@-"))
        return EVENT_FETCH;
    if (field_is(f, "type", "none")) return EVENT_DELETE;
    bool is_json = field_is(f, "type", "ReJSON-RL");
    if ((is_json || field_is(f, "type", "string")) && value->type != CLIENT_NIL) {
        buf_append_bytes(out, value->text);
        return is_json ? EVENT_JSON : EVENT_STRING;
    }
    bool is_whole = field_is(f, "fields", "all");
    if (!field_is(f, "type", "hash") || !(is_whole || field_is(f, "fields", "changed")))
        return EVENT_FETCH;
    for (size_t i = 0; i + 1 < f->count; i += 2) {
        struct bytes name = f->items[i].text;
        if (!strchr("+@-", name.data[0])) continue;
        buf_blob(out, name);
        buf_blob(out, f->items[i + 1].text);
    }
    return is_whole ? EVENT_HASH : EVENT_MERGE;
}

/* Returns true if the event has an expiry time that may go by a clock that has since been set.
 * - Forward: that time had passed before the commit, and has passed by the present clock too.
 * - Back: the commit is still to come by the present clock, and that time is later still. */
static bool has_stale_expiry(const struct link_window *w, const struct client_reply *f,
                             uint64_t time_ms)
{
    for (size_t i = 0; i + 1 < f->count; i += 2) {
        struct bytes name = f->items[i].text;
        uint64_t ms;
        if ((bytes_equal(name, BYTES("expire")) || bytes_starts_with(name, "@")) &&
            link_number_parse(f->items[i + 1].text, &ms) && ms &&
            (ms + LINK_SKEW_MS_MIN < time_ms ? ms < w->source_ms
                                             : w->source_ms + LINK_SKEW_MS_MIN < time_ms))
            return true;
    }
    return false;
}

static void add_event(struct link_window *w, const struct client_reply *f, uint64_t time_ms,
                      size_t bytes_max)
{
    struct bytes key = client_field(f, "key")->text;
    struct event e = {w->last, time_ms, link_field_number(f, "expire"), (uint32_t)key.size};
    size_t start = w->events.size;
    buf_append(&w->events, &e, sizeof e);
    buf_append_bytes(&w->events, key);
    e.kind = put_data(&w->events, f);
    if (e.kind != EVENT_DELETE && has_stale_expiry(w, f, time_ms)) e.kind = EVENT_FETCH;
    e.data_size = (uint32_t)(w->events.size - start - sizeof e - key.size);
    e.slot = (uint16_t)link_field_number(f, e.kind == EVENT_FLUSH ? "first-slot" : "slot");
    if (e.kind == EVENT_FLUSH) e.last_slot = (uint16_t)link_field_number(f, "last-slot");
    *event_at(w, start) = e;
    while (w->events.size % 8) buf_u8(&w->events, 0);
    w->full = start && w->events.size > bytes_max;
    if (w->full) buf_truncate(&w->events, start);
}

bool link_window_add(struct link_window *w, const struct client_reply *entry, size_t bytes_max)
{
    const struct client_reply *f = client_item(entry, 1);
    struct stream_id id;
    uint64_t time_ms, db;
    enum link_entry_kind kind = link_entry_classify(entry, &id, &time_ms);
    if (kind == LINK_ENTRY_UNKNOWN) return false;
    bool other_db = link_number_parse(client_field(f, "db")->text, &db) && db != w->db;
    if (kind == LINK_ENTRY_MARKER) {
        if (time_ms > w->marker_ms) w->marker_ms = time_ms;
        if (!field_is(f, "snapshot", "done")) w->ahead_ms = time_ms;
    } else if (!other_db && !link_key_is_checkpoint(client_field(f, "key")->text) &&
               time_ms >= w->applied_ms) {
        add_event(w, f, time_ms, bytes_max);
    }
    if (!w->full) w->last = id;
    return true;
}

/* ---- cuts ---- */

static bool is_due(const struct link_cut *cut, const struct event *e)
{
    return cut->divided || e->time_ms < cut->next.complete_ms;
}

/* Sorts by key. The events of one key keep their order, which is that of their addresses. */
static int event_compare(const void *x, const void *y)
{
    const struct event *a = *(struct event *const *)x, *b = *(struct event *const *)y;
    int order = bytes_compare(event_key(a), event_key(b));
    return order ? order : (a > b) - (a < b);
}

/* Each run of set fields becomes one HSET, and each run of deleted fields one HDEL. HSET
 * removes an expiry time, and the field's own follows it. */
static void put_fields(struct link_batch *b, const struct event *e, int64_t skew_ms)
{
    ASSERT(e->kind == EVENT_HASH || e->kind == EVENT_MERGE);
    for (struct reader r = reader_of(event_data(e)); reader_remaining(&r);) {
        struct reader ahead = r, first = r;
        uint8_t sign = reader_blob(&first).data[0];
        size_t count = 0;
        while (count < FIELDS_PER_CALL && reader_remaining(&ahead) &&
               reader_blob(&ahead).data[0] == sign) {
            (void)reader_blob(&ahead);
            count++;
        }
        ASSERT(count && (sign == '+' || sign == '-' || sign == '@'));
        if (sign != '@')
            link_batch_begin(b, sign == '+' ? "HSET" : "HDEL", event_key(e),
                             sign == '+' ? 2 * count : count);
        while (count--) {
            struct bytes name = reader_blob(&r), value = reader_blob(&r);
            if (sign == '@') {
                uint64_t ms;
                link_batch_begin(b, "HPEXPIREAT", event_key(e), 4);
                link_number_parse(value, &ms) ? link_batch_number(b, link_shift_expiry(ms, skew_ms))
                                              : link_batch_arg(b, value);
                link_batch_arg(b, BYTES("FIELDS"));
                link_batch_number(b, 1);
            }
            link_batch_arg(b, bytes_of(name.data + 1, name.size - 1));
            if (sign == '+') link_batch_arg(b, value);
        }
    }
}

/* Plans the events [first, end) of one key. */
static void plan_key(struct link_cut *cut, struct event **first, struct event **end,
                     int64_t skew_ms)
{
    struct link_batch *b = &cut->batch;
    struct event **base = end - 1, *last = end[-1];
    struct bytes key = event_key(last);
    while (base > first && (*base)->kind == EVENT_MERGE) base--;
    uint8_t kind = (*base)->kind;
    ASSERT(kind != EVENT_FLUSH && bytes_equal(event_key(*base), key));
    if (kind == EVENT_FETCH || (kind < EVENT_HASH && *base != last))
        return buf_blob(&cut->fetch, key);
    b->items++;
    if (kind == EVENT_STRING) {
        link_batch_begin(b, "SET", key, 1);
        link_batch_arg(b, event_data(last));
    } else if (kind != EVENT_MERGE) {
        link_batch_begin(b, "DEL", key, 0);
    } else {
        /* The hash may have expired or been evicted at the destination. */
        link_batch_guard(b, LINK_GUARD_HASH, key, BYTES(""));
    }
    if (kind == EVENT_JSON) {
        link_batch_begin(b, "JSON.SET", key, 2);
        link_batch_arg(b, BYTES("$"));
        link_batch_arg(b, event_data(last));
    }
    for (; kind >= EVENT_HASH && base < end; base++) put_fields(b, *base, skew_ms);
    if (last->expire_ms) {
        link_batch_begin(b, "PEXPIREAT", key, 1);
        link_batch_number(b, link_shift_expiry(last->expire_ms, skew_ms));
    } else if (kind == EVENT_MERGE) {
        link_batch_begin(b, "PERSIST", key, 0);
    }
}

/* Removes the events that a flush has undone from `due`, an array of pointers. */
static void drop_flushed(struct buf *due, const struct event *flush)
{
    struct event **events = (void *)due->data;
    size_t kept = 0;
    for (size_t i = 0; i < due->size / sizeof *events; i++)
        if (events[i]->slot < flush->slot || events[i]->slot > flush->last_slot)
            events[kept++] = events[i];
    buf_truncate(due, kept * sizeof *events);
}

void link_window_plan(const struct link_window *w, const struct link_checkpoint *c,
                      struct link_cut *cut)
{
    struct buf due = {0};
    bool holds = false;
    unsigned flushed_slots = 0;
    link_cut_clear(cut);
    cut->next = *c;
    cut->next.position = w->last;
    cut->next.complete_ms = w->marker_ms;
    cut->divided = w->full && w->marker_ms == c->complete_ms;
    if (cut->next.ahead_ms < w->ahead_ms) cut->next.ahead_ms = w->ahead_ms;
    for (size_t at = 0; at < w->events.size; at += event_size(event_at(w, at))) {
        struct event *e = event_at(w, at);
        if (!is_due(cut, e)) {
            if (!holds) cut->next.position = e->previous;
            holds = true;
            continue;
        }
        if (cut->divided && cut->next.ahead_ms < e->time_ms) cut->next.ahead_ms = e->time_ms;
        cut->flushed |= e->kind == EVENT_FLUSH;
        if (e->kind == EVENT_FLUSH) {
            drop_flushed(&due, e);
            flushed_slots += e->last_slot + 1u - e->slot;
        } else
            buf_append(&due, &e, sizeof e);
    }
    struct event **events = (void *)due.data;
    size_t count = due.size / sizeof *events;
    if (count) qsort(events, count, sizeof *events, event_compare);
    for (size_t i = 0, next = 0; i < count; i = next) {
        while (next < count && bytes_equal(event_key(events[next]), event_key(events[i]))) next++;
        plan_key(cut, events + i, events + next, w->skew_ms);
    }
    buf_deinit(&due);
    /* The cut must have every group's entry of the flush, and all later values. */
    cut->needs_copy = cut->flushed && (c->state != LINK_FOLLOWING || cut->divided ||
                                       cut->fetch.size || flushed_slots % SLOT_COUNT);
}

static int reply_compare(const void *key, const void *reply)
{
    return bytes_compare(*(const struct bytes *)key, ((const struct client_reply *)reply)->text);
}

bool link_window_refetch(struct link_window *w, const struct client_reply *keys)
{
    bool changed = false;
    for (size_t at = 0; keys->count && at < w->events.size; at += event_size(event_at(w, at))) {
        struct event *e = event_at(w, at);
        struct bytes key = event_key(e);
        /* The script returns the keys in the order of the plan, which is sorted. */
        if (e->kind == EVENT_MERGE &&
            bsearch(&key, keys->items, keys->count, sizeof *keys->items, reply_compare)) {
            e->kind = EVENT_FETCH;
            changed = true;
        }
    }
    return changed;
}

static bool has_expiry(const struct event *e)
{
    if (e->kind == EVENT_DELETE || e->kind == EVENT_FLUSH) return false;
    if (e->kind == EVENT_HASH || e->kind == EVENT_MERGE)
        for (struct reader r = reader_of(event_data(e)); reader_remaining(&r);
             (void)reader_blob(&r))
            if (reader_blob(&r).data[0] == '@') return true;
    return e->expire_ms != 0;
}

void link_window_set_skew(struct link_window *w, int64_t skew_ms)
{
    bool was_set = w->has_skew && llabs(skew_ms - w->skew_ms) > LINK_SKEW_MS_MIN;
    for (size_t at = 0; was_set && at < w->events.size; at += event_size(event_at(w, at)))
        if (has_expiry(event_at(w, at))) event_at(w, at)->kind = EVENT_FETCH;
    w->skew_ms = skew_ms;
    w->has_skew = true;
}

void link_window_advance(struct link_window *w, const struct link_cut *cut)
{
    size_t kept = 0;
    for (size_t at = 0, size; at < w->events.size; at += size) {
        size = event_size(event_at(w, at));
        if (is_due(cut, event_at(w, at))) continue;
        memmove(event_at(w, kept), event_at(w, at), size);
        kept += size;
    }
    buf_truncate(&w->events, kept);
    w->full = false;
}

void link_cut_clear(struct link_cut *cut)
{
    link_batch_clear(&cut->batch);
    buf_deinit(&cut->fetch);
    *cut = (struct link_cut){0};
}

enum link_verdict link_feed_check(const struct link_checkpoint *c, const struct link_feed_view *v)
{
    bool known = c->created_ms && v->created_ms;
    if (known && c->created_ms != v->created_ms) return LINK_REPLACED;
    if (is_before(c->position, v->trimmed)) return known && v->witnessed ? LINK_GAP : LINK_UNPROVEN;
    return v->readable && !is_before(v->last, c->position) ? LINK_CONTINUES : LINK_REPLACED;
}
