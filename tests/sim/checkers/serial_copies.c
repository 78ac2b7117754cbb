#include "sim/checkers/serial_copies.h"

#include "shard/key_layout.h"
#include "sim/checkers/commit_log.h"
#include "sim/checkers/expiring_value.h"
#include "store/engine.h"

#include <inttypes.h>

#define ITEMS(type, array) ((type *)(void *)(array).data)
#define COUNT(type, array) ((array).size / sizeof(type))

struct version {
    struct key_state state;
    struct expiring_value value;
    /* The committed write that made this version. It is NULL for the initial absence, and if
     * `shrunk` is set. */
    const struct serial_event *write;
    /* The version only lacks expired data, which a server may delete at another time than the
     * model. */
    bool shrunk;
    int64_t until_ms; /* the latest time that the replay had reached when the next version began */
};

struct feed_event {
    uint64_t txn, outline;
    int64_t expire_ms;
};

struct feed_flush {
    uint64_t txn;
    int64_t first_slot, last_slot;
};

struct key {
    struct buf name;
    uint8_t db;
    struct buf versions; /* an array of struct version */
    struct buf feed;     /* an array of struct feed_event: the last one of each transaction */
    /* While a cut is checked: the key's state in it, and the range of the possible versions. */
    const struct expiring_value *seen;
    size_t first, end;
};

/* A version that a write made. The changes of one write are adjacent. */
struct change {
    struct key *key;
    size_t version;
    const struct serial_event *write;
};

struct seen_key {
    struct key *key;
    struct expiring_value value;
};

/* A restore point or a snapshot. */
struct cut {
    bool is_snapshot;
    uint64_t sent, replied;                /* of a snapshot */
    int64_t point_ms, ahead_ms, behind_ms; /* of a restore point, with the clocks' errors */
    struct buf keys;                       /* an array of struct seen_key */
    int64_t now_ms;                        /* no group had reached a later time */
    int64_t shift_ms; /* by how much the cut may show earlier expiry times than are stored */
};

struct serial_copies {
    struct serial_history *h;
    struct buf keys; /* an array of pointers */
    struct buf changes, cuts;
    struct buf flushes;  /* an array of struct feed_flush, for the keys that are not known yet */
    struct cut snapshot; /* the one that is being read */
    uint64_t feed_created, feed_reached; /* moments; 0: never */
    int64_t replayed_ms;                 /* the latest time of an event that has made a version */
};

/* ---- keys and versions ---- */

static void key_add_flush(const struct serial_copies *c, struct key *k, struct feed_flush flush)
{
    uint16_t slot = colocation_slot(&c->h->rules, buf_bytes(&k->name));
    if (slot >= flush.first_slot && slot <= flush.last_slot)
        buf_append(&k->feed, &(struct feed_event){flush.txn, 0, -1}, sizeof(struct feed_event));
}

static struct key *key_get(struct serial_copies *c, uint8_t db, struct bytes name)
{
    struct key **all = ITEMS(struct key *, c->keys);
    for (size_t i = 0; i < COUNT(struct key *, c->keys); i++)
        if (all[i]->db == db && bytes_equal(buf_bytes(&all[i]->name), name)) return all[i];
    struct key *k = mem_alloc(sizeof *k);
    *k = (struct key){buf_copy(name), db};
    buf_append(&k->versions, &(struct version){0}, sizeof(struct version));
    buf_append(&c->keys, &k, sizeof k);
    for (size_t i = 0; i < COUNT(struct feed_flush, c->flushes); i++)
        key_add_flush(c, k, ITEMS(struct feed_flush, c->flushes)[i]);
    return k;
}

void serial_copies_add_version(struct serial_copies *c, uint8_t db, struct bytes name,
                               struct key_state state, struct bytes dump,
                               const struct serial_event *e)
{
    struct key *k = key_get(c, db, name);
    size_t count = COUNT(struct version, k->versions);
    struct version *before = ITEMS(struct version, k->versions) + count - 1;
    struct version v = {state, expiring_value_of(dump, state.expire_ms), .until_ms = INT64_MAX};
    if (c->replayed_ms < e->at.now_ms) c->replayed_ms = e->at.now_ms;
    before->until_ms = c->replayed_ms;
    v.shrunk = expiring_value_has_shrunk(&before->value, &v.value, e->at.now_ms);
    v.write = e->wrote && !v.shrunk ? e : NULL;
    buf_append(&k->versions, &v, sizeof v);
    if (v.write) buf_append(&c->changes, &(struct change){k, count, e}, sizeof(struct change));
}

static void fail(struct serial_copies *c, const char *copy, const struct key *k,
                 const char *problem, const struct serial_event *write)
{
    SCOPED_BUF text = {0};
    buf_printf(&text, "%s: the key %.*s of database %u %s", copy, (int)k->name.size,
               (const char *)k->name.data, k->db, problem);
    if (write) buf_printf(&text, " the write at moment %" PRIu64 " ", write->moment);
    if (write && write->request) serial_request_print(write->request, &text);
    sim_fail(c->h->s, SIM_MODEL, "%.*s", (int)text.size, (const char *)text.data);
}

/* ---- recording cuts ---- */

static void cut_add(struct cut *cut, struct key *k, struct expiring_value value)
{
    buf_append(&cut->keys, &(struct seen_key){k, value}, sizeof(struct seen_key));
}

static void cut_deinit(struct cut *cut)
{
    for (size_t i = 0; i < COUNT(struct seen_key, cut->keys); i++)
        expiring_value_deinit(&ITEMS(struct seen_key, cut->keys)[i].value);
    buf_deinit(&cut->keys);
}

void serial_copies_add_restore(struct serial_copies *c, struct engine *restored, int64_t point_ms)
{
    const struct commit_log *log = c->h->s->commit_log;
    struct cut cut = {.point_ms = point_ms, .ahead_ms = log->ahead_ms, .behind_ms = log->behind_ms};
    struct sequential *rows = sequential_new(&c->h->rules);
    struct engine_iter *it;
    struct bytes key, value;
    enum engine_result result =
        engine_scan_new(restored, NULL, BYTES("\0\0"), BYTES("\xff\xff"), &it);
    ASSERT(result == ENGINE_FOUND);
    while (engine_iter_next(restored, it, &key, &value) == ENGINE_FOUND) {
        sequential_load_row(rows, key, value);
        if (!keys_is_meta(key)) continue;
        uint8_t db = keys_meta_db(key);
        if (serial_history_covers(c->h, db))
            cut_add(&cut, key_get(c, db, keys_suffix(key, KEYS_META_HEAD)),
                    (struct expiring_value){0});
    }
    engine_iter_free(restored, it);
    struct seen_key *seen = ITEMS(struct seen_key, cut.keys);
    for (size_t i = 0; i < COUNT(struct seen_key, cut.keys); i++) {
        SCOPED_BUF dump = {0};
        struct key_state state =
            sequential_key_state(rows, seen[i].key->db, buf_bytes(&seen[i].key->name), &dump);
        seen[i].value = expiring_value_of(buf_bytes(&dump), state.expire_ms);
    }
    sequential_free(rows);
    buf_append(&c->cuts, &cut, sizeof cut);
}

void serial_copies_begin_snapshot(struct serial_copies *c, uint64_t sent, uint64_t replied)
{
    cut_deinit(&c->snapshot);
    c->snapshot = (struct cut){true, sent, replied, .now_ms = c->h->s->commit_log->group_time_ms};
}

void serial_copies_add_snapshot_key(struct serial_copies *c, struct bytes name, int64_t expire_ms,
                                    struct bytes dump)
{
    cut_add(&c->snapshot, key_get(c, c->h->db, name), expiring_value_of(dump, expire_ms));
}

void serial_copies_end_snapshot(struct serial_copies *c)
{
    buf_append(&c->cuts, &c->snapshot, sizeof c->snapshot);
    c->snapshot = (struct cut){0};
}

/* ---- checking cuts (M8 and M9) ---- */

/* Returns the true time by which all entries that commit the write had been applied. */
static int64_t committed_ms(const struct serial_history *h, const struct serial_event *write)
{
    if (!write->txn) return serial_history_applied_ms(h, write->proposal);
    const struct serial_txn_step *step = ITEMS(struct serial_txn_step, write->txn->steps);
    int64_t latest_ms = 0;
    for (size_t i = 0; i < COUNT(struct serial_txn_step, write->txn->steps); i++) {
        int64_t ms = serial_history_applied_ms(h, step[i].proposal);
        if (step[i].type == STEP_VOTE && ms > latest_ms) latest_ms = ms;
    }
    return latest_ms;
}

static bool must_contain(const struct serial_copies *c, const struct cut *cut,
                         const struct serial_event *write)
{
    return cut->is_snapshot ? write->settled < cut->sent
                            : committed_ms(c->h, write) + cut->ahead_ms < cut->point_ms;
}

static bool may_contain(const struct cut *cut, const struct serial_event *write)
{
    return cut->is_snapshot ? write->moment < cut->replied
                            : write->reported_ms - cut->behind_ms <= cut->point_ms;
}

/* A restore point lacks only the expired data that one of its writes has deleted. A snapshot also
 * omits what had expired by the time of its own entries, which the cut already has. */
static void set_times(const struct serial_copies *c, struct cut *cut)
{
    struct serial_event **event = ITEMS(struct serial_event *, c->h->events);
    for (size_t i = 0; i < COUNT(struct serial_event *, c->h->events); i++)
        if (event[i]->at.now_ms > cut->now_ms && may_contain(cut, event[i]))
            cut->now_ms = event[i]->at.now_ms;
    cut->shift_ms = cut->is_snapshot ? c->h->s->commit_log->shift_ms : 0;
}

/* A shrunk version may have begun after the cut, so the version from which it comes is compared. */
static bool is_seen(const struct cut *cut, const struct key *k, size_t version)
{
    const struct version *v = ITEMS(struct version, k->versions) + version;
    while (v->shrunk) v--;
    return expiring_value_matches(&v->value, k->seen, cut->now_ms, cut->shift_ms);
}

/* Moves k->first to the oldest version from `from` on that the cut may show. */
static bool advance(const struct cut *cut, struct key *k, size_t from)
{
    for (k->first = from; k->first < k->end; k->first++)
        if (is_seen(cut, k, k->first)) return true;
    return false;
}

static bool covers(const struct cut *cut, const struct key *k)
{
    return !cut->is_snapshot || k->db != SERIAL_OTHER_DB;
}

static void check_key(struct serial_copies *c, const struct cut *cut, const char *name,
                      struct key *k)
{
    const struct version *v = ITEMS(struct version, k->versions);
    size_t required = 0;
    for (k->end = 1; k->end < COUNT(struct version, k->versions); k->end++) {
        const struct serial_event *write = v[k->end].write;
        if (write && !may_contain(cut, write)) break;
        if (write && must_contain(c, cut, write)) required = k->end;
    }
    if (!advance(cut, k, required))
        return fail(c, name, k,
                    required ? "has no version of the model at that time, which follows"
                             : "has no version of the model at that time",
                    v[required].write);
    struct sim_cover *cover = &c->h->s->result->cover;
    *(cut->is_snapshot ? &cover->general_snapshot_keys : &cover->general_restored_keys) +=
        k->seen->digest != 0;
    cover->general_copied_expiring += v[k->first].state.expires;
    cover->general_copied_fields += k->seen->digest && v[k->first].state.fields_expire;
}

/* Moves all keys of a write past it if one of them is. Returns true if a key has moved. */
static bool complete_write(struct serial_copies *c, const struct cut *cut, const char *name,
                           const struct change *from, const struct change *to)
{
    bool contained = false, moved = false;
    for (const struct change *x = from; x < to; x++)
        contained |= covers(cut, x->key) && x->key->first >= x->version;
    for (const struct change *x = from; contained && x < to; x++) {
        if (!covers(cut, x->key) || x->key->first >= x->version) continue;
        moved = true;
        if (!advance(cut, x->key, x->version)) fail(c, name, x->key, "lacks its part of", x->write);
    }
    return moved;
}

/* Finds the oldest versions that explain the cut. A key moves only when it has to, so the search
 * fails only if there are no such versions. */
static void check_cut(struct serial_copies *c, struct cut *cut)
{
    static const struct expiring_value absent = {0};
    struct key **key = ITEMS(struct key *, c->keys);
    const struct seen_key *seen = ITEMS(struct seen_key, cut->keys);
    const struct change *change = ITEMS(struct change, c->changes);
    size_t keys = COUNT(struct key *, c->keys), changes = COUNT(struct change, c->changes);
    char name[64];
    snprintf(name, sizeof name, "%s %" PRIu64,
             cut->is_snapshot ? "the snapshot requested at moment" : "restore point",
             cut->is_snapshot ? cut->sent : (uint64_t)cut->point_ms);
    set_times(c, cut);
    for (size_t i = 0; i < keys; i++) key[i]->seen = &absent;
    for (size_t i = 0; i < COUNT(struct seen_key, cut->keys); i++) {
        if (seen[i].key->seen != &absent) fail(c, name, seen[i].key, "appears twice", NULL);
        seen[i].key->seen = &seen[i].value;
    }
    for (size_t i = 0; i < keys; i++)
        if (covers(cut, key[i])) check_key(c, cut, name, key[i]);
    for (bool moved = true; moved && !c->h->s->stop;) {
        moved = false;
        for (size_t from = 0, to = 0; from < changes; from = to) {
            while (to < changes && change[to].write == change[from].write) to++;
            moved |= complete_write(c, cut, name, change + from, change + to);
        }
    }
}

/* ---- the feed (M10) ---- */

void serial_copies_begin_feed(struct serial_copies *c, uint64_t replied)
{
    c->feed_created = replied;
}

void serial_copies_add_feed_event(struct serial_copies *c, struct bytes name, struct bytes txn,
                                  uint64_t outline, int64_t expire_ms)
{
    struct key *k = key_get(c, c->h->db, name);
    struct feed_event event = {hash64(txn, 0), outline, expire_ms};
    size_t count = COUNT(struct feed_event, k->feed);
    if (count && ITEMS(struct feed_event, k->feed)[count - 1].txn == event.txn)
        ITEMS(struct feed_event, k->feed)[count - 1] = event;
    else
        buf_append(&k->feed, &event, sizeof event);
}

void serial_copies_add_feed_flush(struct serial_copies *c, struct bytes txn, int64_t first,
                                  int64_t last)
{
    struct feed_flush flush = {hash64(txn, 0), first, last};
    buf_append(&c->flushes, &flush, sizeof flush);
    for (size_t i = 0; i < COUNT(struct key *, c->keys); i++)
        key_add_flush(c, ITEMS(struct key *, c->keys)[i], flush);
}

void serial_copies_feed_reached(struct serial_copies *c, uint64_t moment)
{
    c->feed_reached = moment;
}

/* A node may show an expiry time that is up to `shift_ms` too early (commit_log.shift_ms). The
 * event of a deletion fits a version that had expired before the next one began. */
static bool is_reported(const struct version *v, struct feed_event e, int64_t shift_ms)
{
    if (!e.outline) return expiring_value_is_gone(&v->value, v->until_ms);
    return v->state.outline == e.outline && e.expire_ms <= v->state.expire_ms &&
           e.expire_ms >= v->state.expire_ms - shift_ms;
}

/* Adds the versions that need no event of their own to the set `at`, and returns its last member.
 * Such a version has the outline of its predecessor, or has expired. */
static size_t skip_silent(const struct version *v, size_t count, bool *at)
{
    size_t last = 0;
    for (size_t i = 0; i < count; i++) {
        struct feed_event e = {.outline = v[i].state.outline, .expire_ms = v[i].state.expire_ms};
        at[i] |= i && at[i - 1] && is_reported(&v[i - 1], e, 0);
        if (at[i]) last = i;
    }
    return last;
}

/* A version without a write, such as an expiry, counts like its predecessor. */
static bool precedes_feed(const struct serial_copies *c, const struct version *v)
{
    return !v->write || v->write->moment < c->feed_created;
}

/* Before FEED CREATE has replied, a coordinator may not know of the feed. Its batch then reports
 * only the last version of a key, which G29 allows. */
static void skip_early_batches(const struct serial_copies *c, const struct version *v, size_t count,
                               bool *at)
{
    for (size_t i = 1; i + 1 < count && precedes_feed(c, &v[i]); i++)
        at[i] |= at[i - 1] && v[i].write && v[i + 1].write &&
                 v[i + 1].write->moment == v[i].write->moment;
}

/* Follows the events with the set of the versions at which the feed can be. The last event may be
 * from the middle of a transaction, so it need not match. */
static void check_feed(struct serial_copies *c, const struct key *k)
{
    const struct version *v = ITEMS(struct version, k->versions);
    const struct feed_event *event = ITEMS(struct feed_event, k->feed);
    size_t count = COUNT(struct version, k->versions), events = COUNT(struct feed_event, k->feed);
    int64_t shift_ms = c->h->s->commit_log->shift_ms;
    bool *at = mem_zalloc(count * sizeof *at), matches = true;
    for (size_t i = 0; i < count && precedes_feed(c, &v[i]); i++) at[i] = true;
    size_t last = skip_silent(v, count, at), done = 0;
    for (; matches && done < events; done++) {
        matches = false;
        skip_early_batches(c, v, count, at);
        for (size_t i = count; i--;) {
            at[i] = (at[i] || (i && at[i - 1])) && is_reported(&v[i], event[done], shift_ms);
            matches |= at[i];
        }
        if (matches) last = skip_silent(v, count, at);
        c->h->s->result->cover.general_feed_events += matches;
    }
    if (done < events)
        fail(c, "the feed", k, "has an event that differs from the model's next version, from",
             last + 1 < count ? v[last + 1].write : NULL);
    for (size_t i = last + 1; i < count; i++)
        if (v[i].write && v[i].write->settled < c->feed_reached)
            fail(c, "the feed", k, "has no event for", v[i].write);
    mem_free(at);
}

/* ---- lifecycle ---- */

void serial_copies_check(struct serial_copies *c)
{
    struct sim *s = c->h->s;
    struct key **key = ITEMS(struct key *, c->keys);
    for (size_t i = 0; i < COUNT(struct cut, c->cuts) && !s->stop; i++)
        check_cut(c, ITEMS(struct cut, c->cuts) + i);
    for (size_t i = 0; c->feed_created && i < COUNT(struct key *, c->keys) && !s->stop; i++)
        if (key[i]->db == c->h->db) check_feed(c, key[i]);
    if (c->feed_reached) SIM_COUNT(s, general_feeds_complete);
}

struct serial_copies *serial_copies_new(struct serial_history *h)
{
    struct serial_copies *c = mem_zalloc(sizeof *c);
    c->h = h;
    return c;
}

void serial_copies_free(struct serial_copies *c)
{
    for (size_t i = 0; i < COUNT(struct key *, c->keys); i++) {
        struct key *k = ITEMS(struct key *, c->keys)[i];
        for (size_t at = 0; at < COUNT(struct version, k->versions); at++)
            expiring_value_deinit(&ITEMS(struct version, k->versions)[at].value);
        buf_deinit(&k->name);
        buf_deinit(&k->versions);
        buf_deinit(&k->feed);
        mem_free(k);
    }
    for (size_t i = 0; i < COUNT(struct cut, c->cuts); i++)
        cut_deinit(ITEMS(struct cut, c->cuts) + i);
    buf_deinit(&c->keys);
    buf_deinit(&c->changes);
    buf_deinit(&c->cuts);
    cut_deinit(&c->snapshot);
    buf_deinit(&c->flushes);
    mem_free(c);
}
