#include "shard/lock_table.h"
#include "base/assert.h"
#include "base/hash.h"
#include "base/mem.h"
#include "shard/key_layout.h"

#define BUCKETS_MIN     16u
#define MANY_LOCKS      1000u
#define CLEAR_KEY_BYTES 10

/* One owner's lock on one key, in the strongest mode that it has requested. */
struct lock {
    struct lock *chain; /* Next lock in the hash bucket. */
    struct lock *next;  /* Next lock of the same owner. */
    struct lock_owner *owner;
    uint64_t hash; /* keys_name_hash */
    size_t size;
    uint8_t mode;
    uint8_t db;     /* keys_name_db */
    bool revocable; /* See locks_note_command. */
    uint8_t key[];
};

/* A lock item on one key, as the hash table identifies it. */
struct item {
    enum lock_mode mode;
    uint8_t db; /* keys_name_db */
    struct bytes key;
    uint64_t hash;
};

/* ---- items ---- */

static struct item item_of(struct lock_item i)
{
    return (struct item){i.mode, keys_name_db(i.db, i.key), i.key, keys_name_hash(i.db, i.key)};
}

static struct item item_of_lock(const struct lock *k)
{
    return (struct item){k->mode, k->db, bytes_of(k->key, k->size), k->hash};
}

bool locks_next_item(struct reader *r, struct lock_item *i)
{
    if (r->bad || !reader_remaining(r)) return false;
    i->mode = *r->at++;
    i->db = reader_u8(r);
    i->key = reader_blob(r);
    return true;
}

static bool is_catalog(enum lock_mode mode, struct bytes key)
{
    return mode == LOCK_RECORD && key.size > 2 && key.data[2] == KEYS_INDEX_CATALOG;
}

uint64_t locks_item_dbs(struct lock_item i)
{
    if (i.mode == LOCK_CLEAR) return be64_get(i.key.data + 2);
    return i.mode == LOCK_RECORD && !is_catalog(i.mode, i.key) ? 0 : 1ull << i.db;
}

struct prefixes {
    uint8_t db;
    struct bytes list; /* of blobs */
};

static struct prefixes item_prefixes(struct lock_item i)
{
    return (struct prefixes){i.db, keys_suffix(i.key, 2)};
}

static struct prefixes owner_prefixes(const struct lock_owner *o)
{
    return (struct prefixes){o->prefix_db, buf_bytes(&o->prefixes)};
}

/* ---- databases ---- */

static void dbs_add(struct lock_dbs *dbs, struct lock_item i)
{
    uint64_t bits = locks_item_dbs(i);
    if (i.mode != LOCK_PREFIX) dbs->used |= bits;
    if (i.mode == LOCK_EXCLUSIVE) dbs->written |= bits;
    if (i.mode == LOCK_GROUP) dbs->scanned |= bits;
    if (i.mode == LOCK_CLEAR) dbs->cleared |= bits;
}

/* The summary of a list of lock items. */
struct group_use {
    struct lock_dbs dbs;
    uint64_t searches; /* the databases with a prefix lock */
};

static void group_use_add(struct group_use *use, struct lock_item i)
{
    dbs_add(&use->dbs, i);
    use->searches |= (uint64_t)(i.mode == LOCK_PREFIX) << i.db;
}

static struct group_use group_use_of(struct bytes items)
{
    struct group_use use = {0};
    struct reader r = reader_of(items);
    for (struct lock_item i; locks_next_item(&r, &i);) group_use_add(&use, i);
    return use;
}

static bool uses_any(struct group_use use, uint64_t dbs)
{
    return dbs == LOCK_ALL_DBS || dbs & (use.dbs.used | use.searches);
}

/* A scan conflicts with every writer of its database. It also conflicts with another scan, because
 * overlapping scans would otherwise starve the writers. */
static bool scan_covers(struct lock_dbs scanner, struct lock_dbs other)
{
    return scanner.scanned & (other.written | other.scanned);
}

/* ---- lists of items ---- */

static bool are_blobs(struct bytes list)
{
    struct reader r = reader_of(list);
    while (!r.bad && reader_remaining(&r)) (void)reader_blob(&r);
    return !r.bad;
}

/* Returns true if a prefix lock conflicts with a lock on `key` in this mode. */
static bool prefixes_cover(struct prefixes prefixes, enum lock_mode mode, uint8_t db,
                           struct bytes key)
{
    if (mode == LOCK_RECORD) return is_catalog(mode, key);
    if (keys_name_db(db, key) != keys_name_db(prefixes.db, key)) return false;
    for (struct reader r = reader_of(prefixes.list);
         mode == LOCK_EXCLUSIVE && reader_remaining(&r);) {
        struct bytes prefix = reader_blob(&r);
        if (prefix.size <= key.size && bytes_equal(prefix, bytes_of(key.data, prefix.size)))
            return true;
    }
    return false;
}

static bool prefixes_cover_items(struct prefixes prefixes, struct bytes items)
{
    struct reader r = reader_of(items);
    for (struct lock_item i; locks_next_item(&r, &i);)
        if (prefixes_cover(prefixes, i.mode, i.db, i.key)) return true;
    return false;
}

bool locks_items_cover(struct bytes wide, struct bytes other)
{
    struct reader r = reader_of(wide);
    struct lock_dbs dbs = {0};
    for (struct lock_item i; locks_next_item(&r, &i);) {
        if (i.mode == LOCK_PREFIX && prefixes_cover_items(item_prefixes(i), other)) return true;
        dbs_add(&dbs, i);
    }
    if (!dbs.scanned && !dbs.cleared) return false;
    struct group_use use = group_use_of(other);
    return scan_covers(dbs, use.dbs) || (other.size && uses_any(use, dbs.cleared));
}

static bool item_is_valid(struct lock_item i)
{
    if (i.mode > LOCK_PREFIX || i.db >= KEYS_DATABASES) return false;
    if (i.mode < LOCK_RECORD) return true;
    if (i.key.size < 2 || (i.db && i.mode != LOCK_GROUP && i.mode != LOCK_PREFIX)) return false;
    if (i.mode == LOCK_CLEAR) return i.key.size == CLEAR_KEY_BYTES && locks_item_dbs(i);
    return i.mode != LOCK_PREFIX || are_blobs(item_prefixes(i).list);
}

bool locks_items_valid(struct bytes items)
{
    struct reader r = reader_of(items);
    for (struct lock_item i; locks_next_item(&r, &i);)
        if (r.bad || !item_is_valid(i)) return false;
    return true;
}

void locks_put_item(struct buf *out, enum lock_mode mode, uint8_t db, struct bytes key)
{
    buf_u8(out, (uint8_t)mode);
    buf_u8(out, db);
    buf_blob(out, key);
}

void locks_put_clear(struct buf *out, uint16_t slot, uint64_t dbs)
{
    uint8_t key[CLEAR_KEY_BYTES];
    be16_put(key, slot);
    be64_put(key + 2, dbs);
    locks_put_item(out, LOCK_CLEAR, 0, bytes_of(key, sizeof key));
}

void locks_items(struct bytes items, lock_item_fn *each, void *ctx)
{
    struct reader r = reader_of(items);
    for (struct lock_item i; locks_next_item(&r, &i);) each(ctx, i);
}

/* ---- owners ---- */

static uint64_t id_hash(struct txn_id t)
{
    return hash_mix(t.coordinator) ^ t.seq;
}

struct lock_owner *locks_find(const struct lock_table *l, struct txn_id id)
{
    struct lock_owner *o = map_get(&l->ids, id_hash(id));
    while (o && !txn_equal(o->id, id)) o = o->hash_next;
    return o;
}

bool locks_older(const struct lock_request *a, const struct lock_request *b)
{
    if (a->start != b->start) return a->start < b->start;
    if (a->id.coordinator != b->id.coordinator) return a->id.coordinator < b->id.coordinator;
    return a->id.seq < b->id.seq;
}

static struct lock_owner *owner_begin(struct lock_table *l, struct txn_id id, uint64_t start,
                                      enum lock_state state)
{
    struct lock_owner *o = mem_zalloc(sizeof *o);
    *o = (struct lock_owner){.id = id,
                             .start = start,
                             .token = ++l->tokens,
                             .state = (uint8_t)state,
                             .committing = state == LOCK_PREPARED};
    o->previous = l->last;
    *(l->last ? &l->last->next : &l->first) = o;
    l->last = o;
    l->owners++;
    o->hash_next = map_get(&l->ids, id_hash(id));
    map_put(&l->ids, id_hash(id), o);
    o->live_until_ms = INT64_MAX;
    return o;
}

static void owner_unindex(struct lock_table *l, struct lock_owner *o)
{
    uint64_t hash = id_hash(o->id);
    struct lock_owner *head = map_remove(&l->ids, hash), **at = &head;
    while (*at != o) at = &(*at)->hash_next;
    *at = o->hash_next;
    if (head) map_put(&l->ids, hash, head);
}

static void owner_set_record(struct lock_owner *o, struct bytes record)
{
    void *copy = mem_dup(record.data, record.size); /* `record` may point into the old record. */
    mem_free((void *)o->record.data);
    o->record = bytes_of(copy, record.size);
}

/* ---- locks ---- */

static struct lock **bucket_of(const struct lock_table *l, uint64_t hash)
{
    return &l->bucket[hash & l->mask];
}

/* Returns the next lock on the item's key after `after`, or the first if `after` is NULL. */
static inline struct lock *lock_next(const struct lock_table *l, const struct item *i,
                                     const struct lock *after)
{
    if (!l->held || i->mode >= LOCK_GROUP) return NULL;
    struct lock *k = after ? after->chain : *bucket_of(l, i->hash);
    while (k && (k->hash != i->hash || k->db != i->db ||
                 !bytes_equal(bytes_of(k->key, k->size), i->key)))
        k = k->chain;
    return k;
}

static bool modes_compatible(uint8_t held, enum lock_mode requested)
{
    return held == LOCK_SHARED && requested == LOCK_SHARED;
}

/* An owner may hold both a record and a key with the same bytes. */
static struct lock *lock_of(const struct lock_table *l, const struct item *i,
                            const struct lock_owner *o)
{
    struct lock *k = lock_next(l, i, NULL);
    while (k && (k->owner != o || (k->mode == LOCK_RECORD) != (i->mode == LOCK_RECORD)))
        k = lock_next(l, i, k);
    return k;
}

/* Like lock_next, but returns only locks that prevent `o` from acquiring the item. `o` is NULL for
 * a requester without locks. */
static struct lock *conflict(const struct lock_table *l, const struct item *i,
                             const struct lock_owner *o, const struct lock *after)
{
    /* A passer repeats its shared locks when it upgrades another one. */
    if (o && o->has_passed && i->mode == LOCK_SHARED && lock_of(l, i, o)) return NULL;
    struct lock *k = lock_next(l, i, after);
    while (k && (k->owner == o || modes_compatible(k->mode, i->mode))) k = lock_next(l, i, k);
    return k;
}

static void lock_link(struct lock_table *l, struct lock *k)
{
    struct lock **bucket = bucket_of(l, k->hash);
    k->chain = *bucket;
    *bucket = k;
}

static void grow(struct lock_table *l)
{
    struct lock **old = l->bucket;
    uint32_t count = old ? l->mask + 1 : 0;

    l->mask = old ? 2 * count - 1 : BUCKETS_MIN - 1;
    l->bucket = mem_zalloc((l->mask + 1) * sizeof(struct lock *));
    for (uint32_t b = 0; b < count; b++)
        for (struct lock *k = old[b], *next; k; k = next) {
            next = k->chain;
            lock_link(l, k);
        }
    mem_free(old);
}

static uint64_t group_locked_dbs(const struct lock_owner *o)
{
    return o->dbs.scanned | o->dbs.cleared;
}

/* Returns true if the owner counts in l->scanners. */
static bool locks_many(const struct lock_owner *o)
{
    return group_locked_dbs(o) || o->searches;
}

bool locks_owner_uses(const struct lock_owner *o, uint64_t dbs)
{
    return (o->locks || locks_many(o)) &&
           uses_any((struct group_use){o->dbs, (uint64_t)o->searches << o->prefix_db}, dbs);
}

static bool has_prefix(const struct lock_owner *o, uint8_t db, struct bytes prefix)
{
    return prefixes_cover(owner_prefixes(o), LOCK_EXCLUSIVE, db, prefix);
}

static void prefixes_grant(struct lock_table *l, struct lock_owner *o, struct prefixes prefixes)
{
    l->scanners += !locks_many(o);
    l->searchers += !o->searches;
    o->searches = true;
    o->prefix_db = prefixes.db;
    for (struct reader r = reader_of(prefixes.list); reader_remaining(&r);) {
        struct bytes prefix = reader_blob(&r);
        if (!has_prefix(o, prefixes.db, prefix)) buf_blob(&o->prefixes, prefix);
    }
}

void locks_release_prefixes(struct lock_table *l, struct lock_owner *o)
{
    if (!o->searches) return;
    o->searches = false;
    buf_deinit(&o->prefixes);
    l->scanners -= !locks_many(o);
    if (!--l->searchers) l->skipped_by = 0;
}

static void key_grant(struct lock_table *l, struct lock_owner *o, const struct item *i)
{
    struct lock *k = lock_of(l, i, o);
    if (k) {
        if (i->mode > k->mode) k->mode = (uint8_t)i->mode;
        return;
    }
    if (!l->bucket || l->held > l->mask) grow(l);
    k = mem_alloc(sizeof *k + i->key.size);
    *k = (struct lock){.next = o->locks, .owner = o, .hash = i->hash, .size = i->key.size};
    k->mode = (uint8_t)i->mode;
    k->db = i->db;
    if (i->key.size) memcpy(k->key, i->key.data, i->key.size);
    o->locks = k;
    l->held++;
    lock_link(l, k);
}

static void lock_grant(struct lock_table *l, struct lock_owner *o, struct lock_item item)
{
    if (item.mode == LOCK_PREFIX) return prefixes_grant(l, o, item_prefixes(item));
    if (item.mode >= LOCK_GROUP) {
        l->scanners += !locks_many(o);
    } else {
        struct item i = item_of(item);
        key_grant(l, o, &i);
    }
    dbs_add(&o->dbs, item);
}

/* Frees the hash table with all its locks, which must belong to `o`. Unlinking them one by one
 * would cost a CPU cache miss each. */
static void release_table(struct lock_table *l, struct lock_owner *o)
{
    for (struct lock *next; o->locks; o->locks = next) {
        next = o->locks->next;
        mem_free(o->locks);
    }
    mem_free(l->bucket);
    l->bucket = NULL;
    l->held = l->mask = 0;
}

static void release_all(struct lock_table *l, struct lock_owner *o)
{
    if (l->owners == 1 && l->held > MANY_LOCKS) release_table(l, o);
    for (struct lock *k = o->locks, *next; k; k = next) {
        next = k->next;
        struct lock **at = bucket_of(l, k->hash);
        while (*at != k) at = &(*at)->chain;
        *at = k->chain;
        mem_free(k);
        l->held--;
    }
    o->locks = NULL;
    locks_release_prefixes(l, o);
    l->scanners -= locks_many(o);
    o->dbs = (struct lock_dbs){0};
}

/* ---- operations ---- */

static bool has_priority(const struct lock_owner *o, const struct lock_request *request)
{
    return o->state != LOCK_OPEN ||
           locks_older(&(struct lock_request){.id = o->id, .start = o->start}, request);
}

static bool passes(const struct lock_request *request, const struct lock_owner *o)
{
    return request->passes && o->is_slow && !o->committing && has_priority(o, request);
}

/* Returns true if the request must wait for this conflicting lock. */
static bool lock_blocks(const struct lock *k, const struct item *i,
                        const struct lock_request *request)
{
    const struct lock_owner *o = k->owner;
    if (i->mode == LOCK_SHARED && !request->acquires) return o->committing;
    bool revoked =
        k->revocable && o->state == LOCK_OPEN && o->active_at < request->aborts_readers_before;
    return !revoked && !passes(request, o) && has_priority(o, request);
}

/* Returns false if only locks on single keys can conflict with the request. */
static bool involves_many(const struct lock_table *l, struct group_use use)
{
    return use.dbs.scanned || use.dbs.cleared || use.searches || l->scanners;
}

static bool prefixes_cover_owner(struct prefixes prefixes, const struct lock_owner *o)
{
    const struct lock *k = o->locks;
    while (k && !prefixes_cover(prefixes, k->mode, k->db, bytes_of(k->key, k->size))) k = k->next;
    return k;
}

/* Prefix locks conflict with the writers of their keys and of the catalog, but not with each other.
 */
static bool prefix_conflict(const struct lock_owner *o, struct group_use use, struct bytes items)
{
    if (o->searches && prefixes_cover_items(owner_prefixes(o), items)) return true;
    if (!use.searches || (o->bypassed && !o->committing)) return false;
    struct reader r = reader_of(items);
    for (struct lock_item i; locks_next_item(&r, &i);)
        if (i.mode == LOCK_PREFIX && prefixes_cover_owner(item_prefixes(i), o)) return true;
    return false;
}

/* A read that takes no locks neither aborts a flush nor waits for one that has not begun to commit.
 */
static bool only_reads(struct group_use use, const struct lock_request *request)
{
    return !request->acquires && !use.dbs.written;
}

/* A flush conflicts with every other lock in its databases. */
static bool group_conflict(const struct lock_owner *o, struct group_use use,
                           const struct lock_request *request)
{
    if (txn_equal(o->id, request->id)) return false;
    bool flush = locks_owner_uses(o, use.dbs.cleared) ||
                 (uses_any(use, o->dbs.cleared) && (o->committing || !only_reads(use, request)));
    return scan_covers(use.dbs, o->dbs) || scan_covers(o->dbs, use.dbs) || flush ||
           prefix_conflict(o, use, request->items);
}

static bool group_blocks(const struct lock_owner *o, struct group_use use,
                         const struct lock_request *request)
{
    return group_conflict(o, use, request) &&
           (only_reads(use, request) || has_priority(o, request));
}

bool locks_any_conflict(const struct lock_table *l, const struct lock_request *request)
{
    if (!l->owners) return false;
    const struct lock_owner *self = locks_find(l, request->id);
    struct reader r = reader_of(request->items);
    struct group_use use = {0};
    for (struct lock_item next; locks_next_item(&r, &next);) {
        struct item i = item_of(next);
        group_use_add(&use, next);
        if (conflict(l, &i, self, NULL)) return true;
    }
    for (const struct lock_owner *o = l->first; o && involves_many(l, use); o = o->next)
        if (group_conflict(o, use, request)) return true;
    return false;
}

bool locks_blocked(const struct lock_table *l, const struct lock_request *request, uint64_t *began)
{
    const struct lock_owner *self = locks_find(l, request->id);
    struct reader r = reader_of(request->items);
    struct group_use use = {0};
    *began = UINT64_MAX;
    for (struct lock_item next; locks_next_item(&r, &next);) {
        struct item i = item_of(next);
        group_use_add(&use, next);
        for (const struct lock *k = NULL; (k = conflict(l, &i, self, k));)
            if (lock_blocks(k, &i, request) && k->owner->began_at < *began)
                *began = k->owner->began_at;
    }
    for (const struct lock_owner *o = l->first; o && involves_many(l, use); o = o->next)
        if (group_blocks(o, use, request) && o->began_at < *began) *began = o->began_at;
    return *began != UINT64_MAX;
}

const struct lock_owner *locks_find_blocker(const struct lock_table *l,
                                            const struct lock_request *request,
                                            struct lock_item *item)
{
    const struct lock_owner *self = locks_find(l, request->id);
    struct reader r = reader_of(request->items);
    struct group_use use = {0};
    for (struct lock_item next; locks_next_item(&r, &next);) {
        struct item i = item_of(next);
        group_use_add(&use, next);
        *item = next;
        for (const struct lock *k = NULL; (k = conflict(l, &i, self, k));)
            if (lock_blocks(k, &i, request)) return k->owner;
    }
    *item = (struct lock_item){LOCK_GROUP};
    for (const struct lock_owner *o = l->first; o && involves_many(l, use); o = o->next)
        if (group_blocks(o, use, request)) return o;
    return NULL;
}

uint32_t locks_wound(struct lock_table *l, const struct lock_request *request)
{
    const struct lock_owner *self = locks_find(l, request->id);
    struct reader r = reader_of(request->items);
    struct group_use use = {0};
    uint32_t readers = 0;
    for (struct lock_item next; locks_next_item(&r, &next);) {
        struct item i = item_of(next);
        group_use_add(&use, next);
        if (i.mode == LOCK_SHARED && !request->acquires) continue;
        for (struct lock *k; (k = conflict(l, &i, self, NULL)) && !passes(request, k->owner);) {
            bool reader = has_priority(k->owner, request);
            ASSERT(k->owner->state == LOCK_OPEN);
            readers += reader;
            locks_abort(l, k->owner, reader ? LOCK_LOSS_IDLE_READER : LOCK_LOSS_CONFLICT);
        }
    }
    for (struct lock_owner *o = l->first, *next; o && involves_many(l, use); o = next) {
        next = o->next;
        if (group_conflict(o, use, request)) locks_abort(l, o, LOCK_LOSS_CONFLICT);
    }
    return readers;
}

/* The owner's locks keep no data visible that has expired before `ms`, unless it has already seen
 * that data alive. */
static void advance_since(struct lock_owner *o, int64_t ms)
{
    if (ms > o->live_until_ms) ms = o->live_until_ms;
    if (o->since_ms && ms > o->since_ms) o->since_ms = ms;
}

/* A further lock must not make data visible again that a reply has left out as expired (G9). The
 * transaction cannot commit with such data, because its time follows that of its last lock. */
static void grant_items(struct lock_table *l, struct lock_owner *o, struct bytes items)
{
    const struct lock_owner before = *o;
    struct reader r = reader_of(items);
    for (struct lock_item i; locks_next_item(&r, &i);) lock_grant(l, o, i);
    if (o->prefixes.size != before.prefixes.size) o->overruled_ms = l->left_out_ms;
    if (o->locks != before.locks || o->prefixes.size != before.prefixes.size ||
        group_locked_dbs(o) != group_locked_dbs(&before))
        advance_since(o, l->left_out_ms);
}

enum locks_result locks_take(struct lock_table *l, struct txn_id id, uint64_t start,
                             struct bytes items, uint64_t now)
{
    return locks_take_request(l, (struct lock_request){id, start, items, .acquires = true}, now);
}

enum locks_result locks_take_request(struct lock_table *l, struct lock_request request,
                                     uint64_t now)
{
    struct lock_owner *o = locks_find(l, request.id);
    uint64_t began;

    if (o) request.start = o->start;
    ASSERT(!o || o->state == LOCK_OPEN);
    if (locks_any_conflict(l, &request)) {
        if (locks_blocked(l, &request, &began)) return LOCKS_WAIT;
        (void)locks_wound(l, &request);
    }
    if (!o) {
        o = owner_begin(l, request.id, request.start, LOCK_OPEN);
        o->began_at = now;
        if (request.start > l->newest) l->newest = request.start;
    }
    o->at = now;
    o->has_passed |= request.passes;
    grant_items(l, o, request.items);
    return LOCKS_TAKEN;
}

bool locks_has(const struct lock_table *l, struct txn_id id, struct lock_item item)
{
    const struct lock_owner *o = locks_find(l, id);
    if (!o) return false;
    struct item i = item_of(item);
    const struct lock *k = lock_of(l, &i, o);
    return k && k->mode >= item.mode;
}

void locks_note_command(struct lock_table *l, struct lock_owner *o, struct bytes items,
                        bool only_reads, uint64_t now)
{
    struct reader r = reader_of(items);
    o->active_at = now;
    for (struct lock_item next; locks_next_item(&r, &next);) {
        struct item i = item_of(next);
        struct lock *k = lock_of(l, &i, o);
        if (k) k->revocable = only_reads || k->mode == LOCK_SHARED;
    }
}

struct lock_owner *locks_restore(struct lock_table *l, struct txn_id id, uint64_t start,
                                 enum lock_state state, struct bytes items, struct bytes record,
                                 uint64_t now)
{
    ASSERT(!locks_find(l, id));
    ASSERT(state == LOCK_PREPARED || (state == LOCK_DECIDED && !items.size));
    struct lock_owner *o = owner_begin(l, id, start, state);
    struct reader r = reader_of(items);
    o->live_until_ms = 0;
    for (struct lock_item next; locks_next_item(&r, &next);) {
        struct item i = item_of(next);
        ASSERT(!conflict(l, &i, o, NULL));
        lock_grant(l, o, next);
    }
    owner_set_record(o, record);
    o->at = o->began_at = now;
    return o;
}

void locks_copy(struct lock_table *to, const struct lock_table *from)
{
    for (const struct lock_owner *o = from->first; o; o = o->next) {
        if (!o->locks && !locks_many(o)) continue;
        struct lock_owner *copy = owner_begin(to, o->id, o->start, LOCK_OPEN);
        copy->since_ms = o->since_ms;
        copy->overruled_ms = o->overruled_ms;
        copy->token = o->token;
        copy->dbs = o->dbs;
        to->scanners += locks_many(copy);
        if (o->searches) prefixes_grant(to, copy, owner_prefixes(o));
        for (const struct lock *k = o->locks; k; k = k->next) {
            struct item i = item_of_lock(k);
            key_grant(to, copy, &i);
        }
    }
}

void locks_mark_slow(struct lock_table *l, struct lock_owner *o)
{
    l->slow_owners += !o->is_slow;
    o->is_slow = true;
}

void locks_mark_committing(struct lock_owner *o, uint64_t now)
{
    if (!o->committing) o->committing_at = now;
    o->committing = true;
    o->at = o->active_at = now;
}

void locks_advance(struct lock_table *l, struct lock_owner *o, enum lock_state state,
                   struct bytes record, uint64_t now)
{
    ASSERT(state <= LOCK_DECIDED && (int)state == o->state + 1);
    owner_set_record(o, record);
    o->state = (uint8_t)state;
    locks_mark_committing(o, now);
    o->committing = state == LOCK_PREPARED;
    if (state == LOCK_DECIDED) release_all(l, o);
}

void locks_drop(struct lock_table *l, struct lock_owner *o)
{
    if (o->attachment) o->attachment->free(o->attachment);
    release_all(l, o);
    owner_unindex(l, o);
    *(o->previous ? &o->previous->next : &l->first) = o->next;
    *(o->next ? &o->next->previous : &l->last) = o->previous;
    l->owners--;
    l->slow_owners -= o->is_slow;
    mem_free((void *)o->record.data);
    mem_free(o);
}

#define LOSSES_MAX 1024u
/* Each leader term starts its tokens at a random number, and issues far fewer than this. */
#define TERM_TOKENS_MAX (1ull << 48)

struct lock_losses { /* a ring buffer */
    uint64_t token[LOSSES_MAX];
    uint8_t why[LOSSES_MAX];
    uint32_t next;
};

void locks_abort(struct lock_table *l, struct lock_owner *o, enum lock_loss why)
{
    if (o->active_at) {
        if (!l->losses) l->losses = mem_zalloc(sizeof *l->losses);
        uint32_t i = l->losses->next++ % LOSSES_MAX;
        l->losses->token[i] = o->token;
        l->losses->why[i] = (uint8_t)why;
    }
    locks_drop(l, o);
}

enum lock_loss locks_loss(const struct lock_table *l, uint64_t token)
{
    if (!token || l->tokens - token >= TERM_TOKENS_MAX) return LOCK_LOSS_OTHER_TERM;
    for (uint32_t i = 0; l->losses && i < LOSSES_MAX; i++)
        if (l->losses->token[i] == token) return l->losses->why[i];
    return LOCK_LOSS_UNRECORDED;
}

static bool has_bypassed(const struct lock_owner *searcher, const struct lock_owner *writer)
{
    return writer->bypassed && searcher->searches && searcher != writer &&
           prefixes_cover_owner(owner_prefixes(searcher), writer);
}

bool locks_is_passing(const struct lock_table *l, const struct lock_owner *reader,
                      const struct lock_owner *writer)
{
    for (const struct lock *k = reader->has_passed ? reader->locks : NULL; k; k = k->next) {
        struct item i = item_of_lock(k);
        const struct lock *other = conflict(l, &i, NULL, NULL);
        if (other && other->owner == reader) continue;
        if (k->mode == LOCK_SHARED && other && (!writer || other->owner == writer)) return true;
    }
    return false;
}

static void abort_passers(struct lock_table *l, const struct lock_owner *o)
{
    for (struct lock_owner *other = l->first, *next; other; other = next) {
        next = other->next;
        if (!locks_is_passing(l, other, o)) continue;
        ASSERT(other->state == LOCK_OPEN);
        locks_abort(l, other, LOCK_LOSS_CONFLICT);
    }
}

/* The other side is still open, because it would have aborted `o` when it began to commit. */
void locks_abort_bypassing(struct lock_table *l, const struct lock_owner *o)
{
    if (o->is_slow) abort_passers(l, o);
    if (!l->searchers || !(o->bypassed || o->searches)) return;
    for (struct lock_owner *other = l->first, *next; other; other = next) {
        next = other->next;
        if (!has_bypassed(o, other) && !has_bypassed(other, o)) continue;
        ASSERT(!other->committing);
        locks_abort(l, other, LOCK_LOSS_SEARCH);
    }
}

/* Returns true if the owner's locks on many keys conflict with a lock on this key. */
static bool many_cover(const struct lock_owner *o, struct lock_item i)
{
    if (i.mode == LOCK_EXCLUSIVE && group_locked_dbs(o) >> i.db & 1) return true;
    return o->searches && prefixes_cover(owner_prefixes(o), i.mode, i.db, i.key);
}

static bool any_covers(const struct lock_table *l, struct lock_item i)
{
    const struct lock_owner *o = l->first;
    while (o && !many_cover(o, i)) o = o->next;
    return o;
}

static bool is_clearing(const struct lock_table *l, uint8_t db)
{
    const struct lock_owner *o = l->first;
    while (o && !(o->dbs.cleared >> db & 1 && o->committing)) o = o->next;
    return o;
}

bool locks_conflict(const struct lock_table *l, uint8_t db, struct bytes key, enum lock_mode mode)
{
    struct lock_item item = {mode, db, key};
    ASSERT(db < KEYS_DATABASES);
    if (l->scanners && (mode == LOCK_SHARED ? is_clearing(l, db) : any_covers(l, item)))
        return true;
    if (!l->held) return false; /* The common case needs no hashing. */
    struct item i = item_of(item);
    struct lock *k = conflict(l, &i, NULL, NULL);
    if (mode == LOCK_SHARED)
        while (k && !k->owner->committing) k = conflict(l, &i, NULL, k);
    return k;
}

bool locks_skip_key(struct lock_table *l, uint8_t db, struct bytes key, enum lock_skipper who)
{
    if (l->searchers && any_covers(l, (struct lock_item){LOCK_EXCLUSIVE, db, key}))
        l->skipped_by |= (uint8_t)who;
    return locks_conflict(l, db, key, LOCK_EXCLUSIVE);
}

const struct lock_owner *locks_prepared_owner(const struct lock_table *l, uint8_t db,
                                              struct bytes key)
{
    struct item i = item_of((struct lock_item){LOCK_EXCLUSIVE, db, key});
    for (const struct lock *k = NULL; (k = lock_next(l, &i, k));)
        if (k->owner->state == LOCK_PREPARED) return k->owner;
    for (const struct lock_owner *o = l->first; o && l->scanners; o = o->next)
        if (o->dbs.cleared >> db & 1 && o->state == LOCK_PREPARED) return o;
    return NULL;
}

bool locks_read_by(const struct lock_table *l, uint8_t db, struct bytes key, int64_t ms)
{
    struct item i = item_of((struct lock_item){LOCK_EXCLUSIVE, db, key});
    for (const struct lock *k = NULL; (k = lock_next(l, &i, k));)
        if (k->owner->since_ms <= ms) return true;
    for (const struct lock_owner *o = l->first; o && l->scanners; o = o->next)
        if ((group_locked_dbs(o) >> db & 1 || has_prefix(o, db, key)) && o->since_ms <= ms)
            return true;
    return false;
}

static bool has_prefix_of(const struct lock_owner *wide, const struct lock_owner *narrow)
{
    for (struct reader r = reader_of(buf_bytes(&narrow->prefixes)); reader_remaining(&r);)
        if (has_prefix(wide, narrow->prefix_db, reader_blob(&r))) return true;
    return false;
}

/* Returns true if `o` may read a key that has one of the searcher's prefixes, as of before `ms`. */
static bool reads_before(const struct lock_owner *o, const struct lock_owner *searcher, int64_t ms)
{
    if (o == searcher || (o->since_ms >= ms && o->live_until_ms >= ms)) return false;
    const struct lock *k = o->locks;
    while (k && !has_prefix(searcher, k->db, bytes_of(k->key, k->size))) k = k->next;
    return k || o->dbs.scanned >> searcher->prefix_db & 1 || has_prefix_of(o, searcher) ||
           has_prefix_of(searcher, o);
}

bool locks_settle_must_wait(const struct lock_table *l, const struct lock_owner *o, int64_t ms)
{
    for (const struct lock_owner *other = l->first; other; other = other->next) {
        bool may_starve = other->start <= l->overruled_start && other->start < o->start &&
                          !other->active_at && !other->bypassed;
        /* Readers may still pass a committing transaction in its other groups. */
        if ((other->committing ? other->live_until_ms < ms : may_starve) &&
            reads_before(other, o, ms))
            return true;
    }
    return false;
}

static void abort_if_overruled(struct lock_table *l, struct lock_owner *o)
{
    if (o->live_until_ms >= o->overruled_ms) return;
    ASSERT(!o->committing);
    if (!o->active_at && o->start > l->overruled_start) l->overruled_start = o->start;
    locks_abort(l, o, LOCK_LOSS_SEARCH);
}

void locks_settle(struct lock_table *l, struct lock_owner *o, int64_t ms)
{
    if (ms > l->left_out_ms) l->left_out_ms = ms;
    advance_since(o, ms);
    for (struct lock_owner *other = l->first, *next; other; other = next) {
        next = other->next;
        if (!reads_before(other, o, ms)) continue;
        advance_since(other, ms);
        if (ms > other->overruled_ms) other->overruled_ms = ms;
        if (!other->committing) abort_if_overruled(l, other);
    }
}

void locks_end_search(struct lock_table *l, struct lock_owner *o, int64_t live_until_ms)
{
    if (live_until_ms < o->live_until_ms) o->live_until_ms = live_until_ms;
    if (!o->committing) abort_if_overruled(l, o);
}

/* Compares hashes only: after a collision the waiter sleeps until the other key is released. */
bool locks_still_block(const struct lock_table *l, const struct lock_wait *w)
{
    if (w->waiter == LOCK_WAITER_NONE || !l->held) return false;
    const struct lock *k = *bucket_of(l, w->key_hash);
    while (k && k->hash != w->key_hash) k = k->chain;
    if (!k || k->mode == LOCK_SHARED || k->revocable) return false;
    if (w->waiter == LOCK_WAITER_READ) return k->owner->committing;
    if (w->waiter == LOCK_WAITER_WRITE) return true;
    return k->owner->state != LOCK_OPEN || k->owner->start < w->start;
}

void locks_note_wait(const struct lock_table *l, uint8_t db, struct bytes key,
                     enum lock_waiter waiter, uint64_t start, struct lock_wait *w)
{
    if (w->waiter != LOCK_WAITER_NONE) return;
    struct lock_wait candidate = {keys_name_hash(db, key), start, (uint8_t)waiter};
    if (locks_still_block(l, &candidate)) *w = candidate;
}

/* Shared locks count towards the limit too, so that the walk is short. */
bool locks_each_committing(const struct lock_table *l, uint32_t max,
                           void (*each)(void *ctx, uint64_t hash), void *ctx)
{
    for (const struct lock_owner *o = l->first; o; o = o->next) {
        if (o->committing && o->dbs.cleared) return false;
        for (const struct lock *k = o->committing ? o->locks : NULL; k; k = k->next) {
            if (!max--) return false;
            if (k->mode == LOCK_EXCLUSIVE) each(ctx, hash64(bytes_of(k->key, k->size), 0));
        }
    }
    return true;
}

bool locks_any_committing_by(const struct lock_table *l, uint64_t dbs, uint64_t at)
{
    const struct lock_owner *o = l->first;
    while (o && !(o->committing && o->committing_at <= at &&
                  (dbs == LOCK_ALL_DBS || locks_owner_uses(o, dbs))))
        o = o->next;
    return o;
}

/* The token counter is kept, so that a request for an owner of the previous leader term matches no
 * owner of the next. */
void locks_clear(struct lock_table *l)
{
    while (l->first) locks_drop(l, l->first);
    map_deinit(&l->ids);
    mem_free(l->bucket);
    mem_free(l->losses);
    *l = (struct lock_table){.tokens = l->tokens};
}

static bool may_coexist(const struct lock *shared, const struct lock *exclusive)
{
    const struct lock_owner *reader = shared->owner, *writer = exclusive->owner;
    return shared->mode == LOCK_SHARED && reader->has_passed && reader->state == LOCK_OPEN &&
           writer->is_slow && !writer->committing;
}

static uint32_t owner_check(const struct lock_table *l, const struct lock_owner *o)
{
    uint32_t held = 0;
    ASSERT(locks_find(l, o->id) == o);
    ASSERT(o->token > (o->previous ? o->previous->token : 0) && o->token <= l->tokens);
    ASSERT(o->state != LOCK_OPEN ? o->record.data != NULL : o->record.data == NULL);
    ASSERT(o->state < LOCK_DECIDED || (o->state == LOCK_DECIDED && !o->locks));
    for (const struct lock *k = o->locks; k; k = k->next, held++) {
        struct item i = item_of((struct lock_item){k->mode, k->db, bytes_of(k->key, k->size)});
        ASSERT(k->owner == o && k->mode <= LOCK_RECORD && k->hash == i.hash);
        ASSERT(lock_of(l, &i, o) == k); /* The lock is reachable and unique. */
        for (const struct lock *other = NULL; (other = conflict(l, &i, o, other));)
            ASSERT(may_coexist(k, other) || may_coexist(other, k));
    }
    return held;
}

void locks_check(const struct lock_table *l)
{
    const struct lock_owner *last = NULL;
    uint32_t owners = 0, held = 0, chained = 0, scanners = 0, searchers = 0, slow = 0;
    for (const struct lock_owner *o = l->first; o; last = o, o = o->next, owners++) {
        ASSERT(o->previous == last);
        held += owner_check(l, o);
        scanners += locks_many(o);
        searchers += o->searches;
        slow += o->is_slow;
        for (const struct lock_owner *k = l->first; k && o->dbs.scanned; k = k->next)
            ASSERT(k == o || !(k->dbs.written & o->dbs.scanned));
    }
    for (uint32_t b = 0; l->bucket && b <= l->mask; b++)
        for (const struct lock *k = l->bucket[b]; k; k = k->chain) chained++;
    ASSERT(l->scanners == scanners && l->searchers == searchers && l->slow_owners == slow);
    ASSERT(l->last == last && l->owners == owners && l->ids.count <= owners);
    ASSERT((l->mask & (l->mask + 1)) == 0);
    ASSERT(l->held == held && chained == held && held <= (l->bucket ? l->mask + 1 : 0));
}
