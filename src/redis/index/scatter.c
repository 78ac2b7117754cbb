#include "redis/index/scatter.h"
#include "base/assert_scope.h"
#include "base/mem.h"
#include "redis/index/scatter_page.h"
#include "base/array.h"
#include "ring/slot.h"
#include "shard/remote_rows.h"

/* ---- pages ---- */

static int64_t scatter_page_time_ms(struct bytes page)
{
    struct reader r = reader_of(keys_suffix(page, SCATTER_PAGE_HEAD));
    return (int64_t)reader_u64(&r);
}

static bool page_decode(struct bytes key, struct page_request *out)
{
    static const uint32_t traits[] = {
        [SCATTER_READS_CATALOG] = PAGE_ONE_GROUP,
        [SCATTER_WRITES_CATALOG] = 0,
        [SCATTER_LOCKS] = PAGE_BLOCKS_WRITERS,
        [SCATTER_KEEPS_LOCK] = PAGE_NEEDS_LOCK,
        [SCATTER_UNLOCKS] = PAGE_NEEDS_LOCK | PAGE_UNLOCKS,
        [SCATTER_PINS] = PAGE_NEEDS_LOCK | PAGE_UNLOCKS | PAGE_PINS,
    };
    if (key.size <= SCATTER_PAGE_HEAD || key.data[2] != KEYS_SCATTER ||
        key.data[3] >= COUNT_OF(traits) || key.data[4] >= SCATTER_KINDS)
        return false;
    out->traits = PAGE_QUERIES | traits[key.data[3]];
    if (key.data[4] >= SCATTER_KEY_COUNT) out->db = key.data[key.size - 1] % KEYS_DATABASES;
    if (!scatter_page_is_locked(key)) return true;
    out->time_ms = scatter_page_time_ms(key);
    return key.size >= SCATTER_PAGE_HEAD + 8;
}

static void page_key_at(struct buf *out, struct bytes key, uint16_t slot)
{
    buf_clear(out);
    buf_append_bytes(out, key);
    be16_put(out->data, slot);
}

static void page_put_lock(struct buf *items, struct bytes page)
{
    SCOPED_BUF key = {0};
    struct reader r = reader_of(keys_suffix(page, SCATTER_PAGE_HEAD));
    if (scatter_page_is_locked(page)) return;
    if (scatter_page_mode(page) == SCATTER_WRITES_CATALOG) {
        keys_kind(&key, be16_get(page.data), KEYS_INDEX_CATALOG);
        locks_put_item(items, LOCK_RECORD, 0, buf_bytes(&key));
    } else {
        buf_append(&key, page.data, 2);
        buf_append_bytes(&key, reader_blob(&r));
        locks_put_item(items, LOCK_PREFIX, page_of(page).db, buf_bytes(&key));
    }
}

/* ---- at a group's leader ---- */

bool scatter_is_expired(struct view *v, struct bytes key, int64_t expire_ms)
{
    if (expire_ms < 0) return false;
    if (expire_ms >= view_expiry_ms(v)) {
        view_note_lifetime(v, expire_ms);
        return false;
    }
    if (v->at_follower) view_refuse(v, VIEW_RETRY_LATER);
    struct assert_scope *scope = assert_suspend(); /* assertions in the lock table are fatal */
    bool may_return = v->leader.locks && locks_read_by(v->leader.locks, 0, key, expire_ms);
    assert_resume(scope);
    if (!may_return) view_note_kept(v, expire_ms);
    return !may_return;
}

static void compute_answer(struct view *v, enum scatter_kind kind, struct bytes request,
                           struct buf *out)
{
    EXTENSION_FOR_EACH (scatter_answers, answer)
        if (answer->kind == kind) return answer->fn(v, request, out);
    view_refuse(v, VIEW_INTERNAL_ERROR);
}

static void put_catalog(struct view *v, struct buf *out)
{
    SCOPED_BUF key = {0};
    keys_kind(&key, v->slot_lo, KEYS_INDEX_CATALOG);
    (void)remote_rows_encode(v, buf_bytes(&key), (struct bytes){0}, false, SIZE_MAX, out);
}

/* No lock keeps expired data visible here (E2). The lifetime of the live data is for
 * locks_end_search. A search that unlocks now can no longer be overruled by a later time. */
static void answer_at(struct view *v, const struct lock_owner *o, struct bytes page,
                      struct buf *answer)
{
    struct reader r = reader_of(keys_suffix(page, SCATTER_PAGE_HEAD));
    struct lock_table *locks = v->leader.locks;
    int64_t now_ms = v->now_ms;
    if (!scatter_page_is_locked(page)) {
        (void)reader_blob(&r);
    } else {
        bool unlocks = scatter_page_mode(page) != SCATTER_KEEPS_LOCK;
        v->now_ms = (int64_t)reader_u64(&r);
        v->lifetime.tracked = !unlocks || o->overruled_ms > v->now_ms;
        if (unlocks && v->lifetime.tracked) view_note_lifetime(v, o->overruled_ms);
    }
    v->leader.locks = nullptr;
    compute_answer(v, page.data[4], reader_take(&r, reader_remaining(&r)), answer);
    v->leader.locks = locks;
    v->now_ms = now_ms;
}

static bool page_build(struct view *v, struct lock_owner *o, struct bytes page, struct buf *out)
{
    struct buf value = {0}, answer = {0};
    /* An answer covers the whole group, so the group must start where the previous one ended. */
    if (be16_get(page.data) != v->slot_lo) {
        view_refuse(v, VIEW_CROSS_GROUP);
        return false;
    }
    if (page.data[4] != SCATTER_SLOTS) answer_at(v, o, page, &answer);
    /* The reply repeats the page's key three times. */
    if (v->reply) (void)view_reply_reserve(v, v->reply, answer.size + 3 * page.size);
    if (!v->missed) {
        buf_u16(&value, v->slot_hi);
        buf_append_bytes(&value, buf_bytes(&answer));
        remote_rows_encode_one(page, buf_bytes(&value), out);
        if (page.data[4] == SCATTER_SLOTS && !scatter_page_is_locked(page)) put_catalog(v, out);
    }
    buf_deinit(&value);
    buf_deinit(&answer);
    return !v->missed;
}

const struct page_type scatter_page_type = {page_decode, page_key_at, page_put_lock, page_build};

/* ---- in a command ---- */

void scatter_parts_deinit(struct scatter_parts *p)
{
    mem_free(p->part);
    buf_deinit(&p->local);
    *p = (struct scatter_parts){0};
}

static void add_part(struct scatter_parts *p, struct scatter_part part)
{
    if (!(p->count & (p->count - 1))) /* the capacity is a power of two */
        p->part = mem_realloc(p->part, (p->count ? 2 * p->count : 1) * sizeof *p->part);
    p->part[p->count++] = part;
}

static void page_begin(struct buf *page, enum scatter_mode mode, enum scatter_kind kind)
{
    keys_kind(page, 0, KEYS_SCATTER);
    buf_u8(page, (uint8_t)mode);
    buf_u8(page, (uint8_t)kind);
}

/* Reads the page of each group. The coordinator fetches them all after the first miss. */
static bool read_pages(struct view *v, struct buf *page, struct scatter_parts *out)
{
    for (uint16_t slot = 0; slot < SLOT_COUNT;) {
        struct bytes value;
        be16_put(page->data, slot);
        if (view_get(v, buf_bytes(page), &value) == VIEW_MISS) return false;
        struct reader r = reader_of(value);
        uint16_t end = reader_u16(&r);
        if (end <= slot || end > SLOT_COUNT) {
            view_refuse(v, VIEW_RETRY_LATER);
            return false;
        }
        add_part(out, (struct scatter_part){slot, end, keys_suffix(value, 2)});
        slot = end;
    }
    return true;
}

/* A prepared transaction may have been reported as committed, and the state may lack its writes but
 * contain later ones. Waiting for such transactions could starve a search, so it takes locks. */
static bool can_answer_here(const struct view *v)
{
    if (v->at_coordinator || v->slot_lo != 0 || v->slot_hi != SLOT_COUNT) return false;
    return !v->leader.locks || !locks_any_committing_by(v->leader.locks, 1, UINT64_MAX);
}

static bool answer_here(struct view *v, const struct scatter *s, struct scatter_parts *out)
{
    uint8_t db = v->db;
    v->db = 0;
    if (s->kind != SCATTER_SLOTS) compute_answer(v, s->kind, s->request, &out->local);
    v->db = db;
    add_part(out, (struct scatter_part){0, SLOT_COUNT, buf_bytes(&out->local)});
    return !v->missed;
}

/* E4. An empty page makes each group adopt the search's time while all are still locked. */
static bool settle_time(struct view *v)
{
    SCOPED_BUF page = {};
    struct scatter_parts parts = {};
    if (v->lifetime.due_ms >= (uint64_t)v->now_ms) return true;
    page_begin(&page, SCATTER_KEEPS_LOCK, SCATTER_SLOTS);
    buf_u64(&page, (uint64_t)v->now_ms);
    bool is_settled = read_pages(v, &page, &parts);
    scatter_parts_deinit(&parts);
    return is_settled;
}

bool scatter_read(struct view *v, const struct scatter *s, struct scatter_parts *out)
{
    SCOPED_BUF page = {0};
    scatter_parts_deinit(out);
    if (can_answer_here(v)) return answer_here(v, s, out);
    if (!view_require_coordinator(v)) return false;
    if (s->kind < SCATTER_SEARCH || s->kind == SCATTER_KEY_COUNT) {
        page_begin(&page, SCATTER_LOCKS, s->kind);
        buf_blob(&page, s->prefixes);
    } else {
        bool unlocks = v->ends_transaction;
        if (unlocks && !settle_time(v)) return false;
        page_begin(&page,
                   !unlocks  ? SCATTER_KEEPS_LOCK
                   : s->last ? SCATTER_UNLOCKS
                             : SCATTER_PINS,
                   s->kind);
        buf_u64(&page, (uint64_t)v->now_ms);
    }
    buf_append_bytes(&page, s->request);
    return read_pages(v, &page, out);
}

bool scatter_get_catalog(struct view *v, struct bytes *row)
{
    SCOPED_BUF key = {0};
    if (!can_answer_here(v) && view_require_coordinator(v)) {
        page_begin(&key, SCATTER_READS_CATALOG, SCATTER_SLOTS);
        buf_blob(&key, (struct bytes){0});
        (void)view_get(v, buf_bytes(&key), row);
    }
    keys_kind(&key, 0, KEYS_INDEX_CATALOG);
    if (v->missed || view_get(v, buf_bytes(&key), row) != VIEW_FOUND) *row = (struct bytes){0};
    return !v->missed;
}

bool scatter_lock_catalog(struct view *v, struct scatter_parts *out)
{
    SCOPED_BUF page = {0};
    scatter_parts_deinit(out);
    if (!view_require_coordinator(v)) return false;
    page_begin(&page, SCATTER_WRITES_CATALOG, SCATTER_SLOTS);
    buf_blob(&page, (struct bytes){0});
    return read_pages(v, &page, out);
}

void scatter_retry(struct view *v, struct reply *out, const char *text)
{
    (void)out;
    if (v->missed || !view_require_coordinator(v)) return;
    buf_clear(&v->miss.locked);
    buf_append(&v->miss.locked, text, strlen(text) + 1);
    view_refuse(v, VIEW_NOT_READY);
}
