/* A leader's passes over the index rows of its group's tokens (redis/command/token_rows.h). Each
 * page of a pass is read on a pool thread, from the state that is applied when the page begins.
 *
 * The first pass counts the tokens, and the leader's writes keep that count exact. A write behind
 * the pass counts at once. A write ahead of it is remembered, and counts only if the page of its
 * row was read without it.
 *
 * Further passes drop replies, while a limit is near or an erasure waits for them. */
#include "base/mem.h"
#include "features/tokens/tokens.h"
#include "node/replica/background.h"
#include "node/replica/replica.h"
#include "redis/command/token_rows.h"
#include "shard/effects.h"

#define PAGE_ROWS         16384
#define SEEK_ROWS         16   /* a seek costs as much as this many rows */
#define SKIP_BYTES_MAX    1024 /* a longer value of another row causes a seek at once */
#define PAGE_DROPS        256
#define PAGE_DROP_BYTES   (1u << 20) /* the records must stay in the engine's cache */
#define CHANGES_BYTES_MAX (4u << 20) /* beyond this, the count starts again */
#define PAUSE_NS_MIN      (1000 * MS)
#define PAUSE_FACTOR                                                                               \
    8 /* the pause after a pass that dropped nothing is this much longer than it                   \
       */

struct page {
    struct node *node;
    struct group *group;
    struct scan *scan;    /* NULL if the page is no longer needed */
    uint64_t position;    /* of the state that is read */
    struct buf from, end; /* `from` advances, and is empty at the end of the pass */
    int64_t now_ms;
    uint32_t kept_ms;
    bool erases;
    struct map users; /* without `erases`, only the replies of these users are dropped */

    uint32_t rows, skips, drop_count;
    struct token_usage usage;
    struct buf drops; /* index rows, as blobs */
};

struct scan {
    struct buf from; /* the next row of the pass; empty before its first page */
    struct page *page;
    uint64_t began_at, resume_at;
    bool has_dropped; /* in this pass */

    bool is_counted;
    uint64_t first_position; /* the count waits for this entry, whose writes it has not observed */
    struct token_usage count;
    struct buf changes; /* ahead of the pass: log position (varint), is_put:1, index row (blob) */
};

/* ---- the count ---- */

/* Returns the user of a token, and sets the change that a write of its index row makes. */
static uint32_t change_of(struct bytes index, bool is_put, struct token_account *out)
{
    struct token_index t = token_index_parse(index, (struct bytes){0});
    int64_t sign = is_put ? 1 : -1;
    *out = (struct token_account){sign, sign * (TOKEN_OVERHEAD_BYTES + (int64_t)t.reply_bytes)};
    return t.user_id;
}

static void count_row(struct token_usage *u, struct bytes index, bool is_put)
{
    struct token_account change;
    uint32_t user_id = change_of(index, is_put, &change);
    token_usage_add(u, user_id, change);
}

static void count_change(struct scan *s, uint64_t position, bool is_put, struct bytes index)
{
    if (s->is_counted || bytes_compare(index, buf_bytes(&s->from)) < 0)
        return count_row(&s->count, index, is_put);
    buf_varint(&s->changes, position);
    buf_u8(&s->changes, is_put);
    buf_blob(&s->changes, index);
}

static void count_page(struct scan *s, const struct page *p)
{
    SCOPED_BUF changes = s->changes;
    s->changes = (struct buf){0};
    s->is_counted = !s->from.size;
    token_usage_merge(&s->count, &p->usage, 1);
    for (struct reader r = reader_of(buf_bytes(&changes)); reader_remaining(&r);) {
        uint64_t position = reader_varint(&r);
        bool is_put = reader_u8(&r);
        struct bytes index = reader_blob(&r);
        if (position > p->position) count_change(s, position, is_put, index);
    }
    if (s->is_counted) tokens_replace(p->group, &s->count);
}

void token_scan_free(struct group *g)
{
    struct scan *s = g->feature[FEATURE_TOKENS];
    if (!s) return;
    if (s->page) s->page->scan = NULL;
    token_usage_clear(&s->count);
    buf_deinit(&s->from);
    buf_deinit(&s->changes);
    mem_free(s);
    g->feature[FEATURE_TOKENS] = NULL;
}

static void count_begin(struct group *g)
{
    token_scan_free(g);
    struct scan *s = g->feature[FEATURE_TOKENS] = mem_zalloc(sizeof *s);
    s->first_position = g->shard->written_high;
    tokens_charge(g, 0, (struct token_account){0}); /* discards a count of other slots */
    leader_hooks_select(g, FEATURE_TOKENS, LEADER_OBSERVE);
}

/* The tokens of release 0.12 do not count, because their index rows have no user and no size. */
static bool is_counted_row(struct bytes key)
{
    return token_is_index_row(key) && key.data[2] == KEYS_TOKEN_EXPIRY;
}

static void on_written(struct group *g, struct bytes effects)
{
    struct scan *s = g->feature[FEATURE_TOKENS];
    struct token_account change;
    struct effect e;
    for (struct reader r = reader_of(effects); effects_next(&r, &e) == 1;) {
        if ((e.op != EFFECT_PUT && e.op != EFFECT_DEL) || !is_counted_row(e.key)) continue;
        uint32_t user_id = change_of(e.key, e.op == EFFECT_PUT, &change);
        tokens_charge(g, user_id, change);
        if (!s->is_counted) count_change(s, g->shard->next, e.op == EFFECT_PUT, e.key);
    }
    if (s->changes.size > CHANGES_BYTES_MAX) count_begin(g);
}

/* In follow mode no token expires, so a limit would stop a migration for good. A standby also
 * writes rows without reading them. */
static bool needs_count(const struct group *g)
{
    return g->leading && g->shard && g->shard->sweep.has_tokens && !g->broken &&
           !shard_is_following(g->shard);
}

void token_scan_on_command(struct group *g, const struct command *cmd, const struct cmd_args *a)
{
    (void)cmd;
    (void)a;
    if (g->feature[FEATURE_TOKENS] || !needs_count(g)) return;
    count_begin(g);
    on_written(g, buf_bytes(&g->node->view.effects));
}

const struct leader_hooks token_scan_hooks = {
    .term_end = token_scan_free,
    .reshaped = count_begin,
    .written = on_written,
};

/* ---- reading a page, on a pool thread ---- */

static void set_key(struct buf *to, struct bytes key)
{
    buf_clear(to);
    buf_append_bytes(to, key);
}

static bool page_is_full(const struct page *p)
{
    return p->rows >= PAGE_ROWS || p->drop_count == PAGE_DROPS;
}

static void page_add_token(struct page *p, struct bytes index, struct bytes value)
{
    struct token_index t = token_index_parse(index, value);
    bool frees_space = t.reply_bytes >= TOKEN_DROP_BYTES_MIN && map_get(&p->users, t.user_id);
    if (is_counted_row(index)) count_row(&p->usage, index, true);
    if (t.has_data && (p->erases || frees_space) &&
        p->now_ms > token_reply_kept_until_ms(&t, p->kept_ms)) {
        buf_blob(&p->drops, index);
        p->drop_count++;
    }
}

static bool page_visit(void *ctx, struct bytes key, struct bytes value)
{
    struct page *p = ctx;
    if (page_is_full(p)) {
        set_key(&p->from, key);
        return false;
    }
    p->rows++;
    if (token_is_index_row(key)) {
        p->skips = 0;
        page_add_token(p, key, value);
    } else if (++p->skips >= SEEK_ROWS || value.size > SKIP_BYTES_MAX) {
        uint8_t kind = key.data[2];
        bool is_between = kind >= KEYS_OLD_TOKEN_EXPIRY && kind < KEYS_TOKEN_EXPIRY;
        keys_kind(&p->from, (uint16_t)(be16_get(key.data) + (kind >= KEYS_TOKEN_EXPIRY)),
                  is_between ? KEYS_TOKEN_EXPIRY : KEYS_OLD_TOKEN_EXPIRY);
    }
    return !p->from.size;
}

/* Loads the records whose replies will be dropped into the cache, and ends the page where they
 * become too large. The drop meets any read error again. */
static void page_fetch_records(struct page *p, const struct layers_pin *pin)
{
    SCOPED_BUF key = {0}, value = {0};
    struct reader r = reader_of(buf_bytes(&p->drops));
    for (size_t bytes = 0; reader_remaining(&r) && bytes < PAGE_DROP_BYTES; bytes += value.size) {
        token_record_key(reader_blob(&r), &key);
        buf_clear(&value);
        (void)layers_pin_fetch(pin, buf_bytes(&key), &value);
    }
    size_t fetched = p->drops.size - reader_remaining(&r);
    if (reader_remaining(&r)) set_key(&p->from, reader_blob(&r));
    buf_truncate(&p->drops, fetched);
}

static bool page_read(void *ctx, const struct layers_pin *pin)
{
    struct page *p = ctx;
    for (; p->from.size && !page_is_full(p); p->rows += SEEK_ROWS) {
        SCOPED_BUF lo = p->from;
        p->from = (struct buf){0};
        p->skips = 0;
        if (bytes_compare(buf_bytes(&lo), buf_bytes(&p->end)) >= 0) break;
        if (layers_pin_range_readable(pin, buf_bytes(&lo), buf_bytes(&p->end), page_visit, p) ==
            ENGINE_E_IO)
            return false;
    }
    page_fetch_records(p, pin);
    return true;
}

/* ---- passes ---- */

static void drop_reply(void *index, struct view *v)
{
    token_drop_reply(v, *(struct bytes *)index);
}

static void drop_replies(struct scan *s, const struct page *p)
{
    struct group *g = p->group;
    struct tokens *t = tokens_of(g->node);
    for (struct reader r = reader_of(buf_bytes(&p->drops)); reader_remaining(&r);) {
        struct bytes index = reader_blob(&r);
        uint32_t user_id = token_index_parse(index, (struct bytes){0}).user_id;
        if (!p->erases && !tokens_are_near_limit(t, user_id)) continue;
        if (token_is_locked(&g->locks, index)) continue;
        struct leader_write w = {drop_reply, &index, .block = true};
        if (!replica_may_write(g, true)) return;
        enum shard_result result = replica_write(g, &w, NULL);
        if (result == SHARD_FAILED && g->leading) continue; /* the record is unreadable */
        if (result != SHARD_DONE) return;
        t->replies_dropped += view_wrote(&g->node->view);
        s->has_dropped = true;
    }
}

static void page_take(struct scan *s, const struct page *p)
{
    uint64_t now = p->group->node->now;
    set_key(&s->from, buf_bytes(&p->from));
    if (!s->from.size)
        s->resume_at =
            now + PAUSE_NS_MIN + (s->has_dropped ? 0 : PAUSE_FACTOR * (now - s->began_at));
    s->is_counted ? drop_replies(s, p) : count_page(s, p);
}

static void page_done(void *ctx, enum read_result result)
{
    struct page *p = ctx;
    struct node *n = p->node;
    struct scan *s = p->scan;
    tokens_of(n)->is_reading = false;
    if (s) s->page = NULL;
    if (s && result == READ_FAILED) s->resume_at = n->now + PAUSE_NS_MIN;
    if (s && result == READ_DONE) page_take(s, p);
    if (result != READ_STALE) node_schedule_tick(n, 0);
    buf_deinit(&p->from);
    buf_deinit(&p->end);
    buf_deinit(&p->drops);
    map_deinit(&p->users);
    token_usage_clear(&p->usage);
    mem_free(p);
}

/* Starts to read the group's next page, if it needs one now. */
static void page_start(struct tokens *t, struct group *g, struct scan *s)
{
    struct node *n = t->node;
    struct page p = {n, g, s, g->shard->applied};
    if (n->now < s->resume_at || p.position < s->first_position) return;
    if (s->is_counted) {
        p.erases = n->now < n->replicas.token_limits.erases_until;
        tokens_list_near_limit(g, &p.users);
        if (!p.erases && !p.users.count) {
            s->began_at = n->now; /* an interruption does not lengthen the pause */
            return;
        }
    }
    if (s->from.size) {
        set_key(&p.from, buf_bytes(&s->from));
    } else {
        keys_slot(&p.from, g->slot_lo);
        s->began_at = n->now;
        s->has_dropped = false;
    }
    keys_slot(&p.end, g->slot_hi);
    p.now_ms = group_time_ms(g);
    p.kept_ms = n->config.token_reply_kept_ms;
    s->page = mem_dup(&p, sizeof p);
    t->is_reading = true;
    t->turn = g->index;
    replica_read(g, page_read, page_done, s->page);
}

void token_scan_tick(struct tokens *t)
{
    struct node *n = t->node;
    for (uint32_t i = 0, first = t->turn + 1; i < n->group_count; i++) {
        struct group *g = n->group[(first + i) % n->group_count];
        if (needs_count(g)) {
            if (!g->feature[FEATURE_TOKENS]) count_begin(g);
            if (!t->is_reading) page_start(t, g, g->feature[FEATURE_TOKENS]);
        } else if (g->feature[FEATURE_TOKENS] && g->shard) {
            token_scan_free(g);
            leader_hooks_select(g, FEATURE_TOKENS, LEADER_IGNORE);
        }
    }
}
