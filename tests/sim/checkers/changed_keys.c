#include "sim/checkers/changed_keys.h"

#include "base/hash.h"
#include "node/core/evaluation.h"
#include "redis/command/follow.h"
#include "redis/command/multi.h"
#include "redis/encoding/change.h"
#include "redis/protocol/reply_parse.h"
#include "shard/effects.h"
#include "shard/key_layout.h"
#include "sim/members.h"

#define PRESENT ((void *)1)

static uint64_t mix(uint64_t a, uint64_t b)
{
    return hash64(bytes_of(&a, sizeof a), b);
}

static uint64_t term_of(const struct node_evaluation *e)
{
    return mix(e->group, e->ballot);
}

/* A step copies rows without naming their keys. A standby has no other writes. */
static bool is_standby_step(const struct node_evaluation *e)
{
    return e->view->follow.epoch & FOLLOW_STANDBY && e->effects.size;
}

/* ---- K1 ---- */

static uint64_t object_at(struct bytes row, uint64_t objid)
{
    return mix(be16_get(row.data), objid);
}

/* Returns the object of an element row or of a prefix of such rows, or 0 for any other row. */
static uint64_t object_of_element(struct bytes row)
{
    if (row.size < KEYS_SUB_HEAD || row.data[2] != KEYS_SUB) return 0;
    return object_at(row, be64_get(row.data + 3));
}

/* An object may have several owners, because a deposed leader issues the same ids as its successor,
 * and because keys are renamed. */
static void learn_owners(struct changed_keys *k, const struct node_evaluation *e)
{
    struct effect f;
    struct object o;
    for (struct reader r = reader_of(e->effects); effects_next(&r, &f) == 1;) {
        if (f.op != EFFECT_PUT) continue;
        if (f.key.size == KEYS_EXPIRY_HEAD + 8 && f.key.data[2] == KEYS_STAGED) {
            uint64_t object = object_at(f.key, be64_get(f.key.data + KEYS_EXPIRY_HEAD));
            map_put(&k->staged, mix(term_of(e), object), PRESENT);
        } else if (object_decode(f.key, f.value, &o) && o.objid) {
            uint64_t object = object_at(f.key, o.objid);
            map_put(&k->owners, object, PRESENT);
            map_put(&k->owners, hash64(f.key, object), PRESENT);
            (void)map_remove(&k->staged, mix(term_of(e), object));
        }
    }
}

/* An object that was created and deleted by one evaluation never had a stored meta row. */
static bool is_named_or_dropped(const struct changed_keys *k, struct bytes effects, uint64_t object)
{
    struct key_change c;
    struct effect f;
    for (struct changes list = changes_of(effects); changes_next(&list, &c);)
        if (map_get(&k->owners, hash64(c.row, object))) return true;
    for (struct reader r = reader_of(effects); effects_next(&r, &f) == 1;)
        if (f.op == EFFECT_TRASH && object_of_element(f.key) == object) return true;
    return false;
}

/* The owner of an object is unknown if its meta row came from a backup. */
static void check_elements(struct sim *s, struct changed_keys *k, const struct node_evaluation *e)
{
    struct effect f;
    uint64_t checked = 0;
    for (struct reader r = reader_of(e->effects); effects_next(&r, &f) == 1;) {
        uint64_t object = f.op <= EFFECT_DEL ? object_of_element(f.key) : 0;
        if (!object || object == checked) continue;
        checked = object;
        if (!map_get(&k->owners, object) || map_get(&k->staged, mix(term_of(e), object)) ||
            is_named_or_dropped(k, e->effects, object))
            continue;
        return sim_fail(s, SIM_MODEL, "group %u: %s wrote an element without naming its key",
                        e->group, e->command ? e->command->name : "the leader");
    }
}

/* ---- K2 ---- */

static uint64_t watched_key_of(const struct node_evaluation *e, uint8_t db, struct bytes key)
{
    return hash64(key, mix(term_of(e), db));
}

static uintptr_t last_change(const struct changed_keys *k, uint64_t id)
{
    return (uintptr_t)map_get(&k->changed, id);
}

/* A split, a merge or a standby's step may affect every watcher of the group. */
static void note_range(struct changed_keys *k, const struct node_evaluation *e)
{
    void *end = (void *)(uintptr_t)e->view->slot_hi;
    if (e->view->structural || is_standby_step(e) || map_get(&k->range_end, term_of(e)) != end)
        map_put(&k->changed, term_of(e), (void *)++k->clock);
    map_put(&k->range_end, term_of(e), end);
}

/* A key's expiry time is known from its last write, until the group's range changes. */
static uint64_t expiry_id_of(const struct changed_keys *k, const struct node_evaluation *e,
                             uint8_t db, struct bytes key)
{
    return mix(watched_key_of(e, db, key), last_change(k, term_of(e)));
}

/* The meta row of a large hash does not have the expiry times of its fields. */
static void note_expiry_times(struct changed_keys *k, const struct node_evaluation *e)
{
    struct effect f;
    struct object o;
    for (struct reader r = reader_of(e->effects); effects_next(&r, &f) == 1;) {
        if (f.op != EFFECT_PUT || !object_decode(f.key, f.value, &o)) continue;
        uint64_t id = expiry_id_of(k, e, keys_meta_db(f.key), o.key);
        (void)map_remove(&k->expiry_ms, id);
        if (o.expire_ms > 0 && !(o.type == OBJECT_HASH && o.maps))
            map_put(&k->expiry_ms, id, (void *)(uintptr_t)o.expire_ms);
    }
}

static void note_changes(struct changed_keys *k, const struct node_evaluation *e)
{
    struct key_change c;
    void *now = (void *)++k->clock;
    for (struct changes list = changes_of(e->effects); changes_next(&list, &c);) {
        uint64_t id = c.kind == CHANGE_WIPED ? term_of(e) : watched_key_of(e, c.db, c.key);
        if (c.kind == CHANGE_WIPED || map_get(&k->changed, id)) map_put(&k->changed, id, now);
    }
}

static void note_watches(struct changed_keys *k, const struct node_evaluation *e)
{
    struct parsed_reply entries = reply_parse(e->reply), entry;
    void *now = (void *)++k->clock;
    for (uint32_t i = 2; reply_parse_next(&entries, &entry); i++) {
        uint64_t id = watched_key_of(e, e->db, e->args->v[i]);
        map_put(&k->issued, hash64(entry.bytes, 0), now);
        if (!map_get(&k->changed, id)) map_put(&k->changed, id, now);
    }
}

struct mismatch {
    const struct changed_keys *keys;
    const struct node_evaluation *e;
    bool explained;
};

/* multi.h has the format of an entry. */
static void explain(void *ctx, uint8_t db, struct bytes key, struct bytes entry)
{
    struct mismatch *f = ctx;
    const struct changed_keys *k = f->keys;
    struct reader r = reader_of(entry);
    uint32_t group = reader_u32(&r);
    uint64_t ballot = reader_u64(&r), version = reader_u64(&r);
    uintptr_t issued = (uintptr_t)map_get(&k->issued, hash64(entry, 0));
    int64_t expiry_ms = (int64_t)(uintptr_t)map_get(&k->expiry_ms, expiry_id_of(k, f->e, db, key));
    f->explained |= group != f->e->group || ballot != f->e->ballot ||
                    (version & MULTI_VERSION_EXPIRES && expiry_ms < f->e->view->now_ms) ||
                    last_change(k, watched_key_of(f->e, db, key)) > issued ||
                    last_change(k, term_of(f->e)) > issued;
}

static void check_failure(struct sim *s, struct changed_keys *k, const struct node_evaluation *e)
{
    bool locks = e->command->kind == CMD_IS_LOCK;
    if ((!locks && e->command->fn != multi_exec) || reply_parse(e->reply).type != REPLY_TYPE_NIL)
        return;
    struct mismatch f = {k, e};
    multi_watched_each(e->args->v[locks ? 8 : 2], explain, &f);
    if (!f.explained)
        sim_fail(s, SIM_MODEL, "group %u failed an EXEC although no watched key changed", e->group);
}

void changed_keys_check(struct sim *s, struct changed_keys *k, const struct node_evaluation *e)
{
    if (e->site != EVALUATION_AT_LEADER) return;
    learn_owners(k, e);
    if (!is_standby_step(e)) check_elements(s, k, e);
    note_range(k, e);
    if (e->command) check_failure(s, k, e);
    note_changes(k, e);
    note_expiry_times(k, e);
    if (e->command && e->command->fn == multi_watch) note_watches(k, e);
}

void changed_keys_deinit(struct changed_keys *k)
{
    map_deinit(&k->owners);
    map_deinit(&k->staged);
    map_deinit(&k->issued);
    map_deinit(&k->changed);
    map_deinit(&k->range_end);
    map_deinit(&k->expiry_ms);
}
