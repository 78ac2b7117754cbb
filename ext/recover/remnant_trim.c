#include "ext/recover/remnant_trim.h"

#include "base/hash.h"
#include "ext/recover/value_rescue.h"
#include "features/backup/archive/replay_batch.h"
#include "features/backup/archive/value_check.h"
#include "redis/command/token_rows.h"
#include "redis/encoding/fields.h"
#include "shard/effects.h"

#include <errno.h>

static constexpr size_t BATCH_BYTES_MAX = 8U << 20;

struct work {
    struct remnant_trim *trim;
    struct replay_batch *batch;
    struct map kept; /* The hashes of the expiry rows, and of the elements' prefixes, that stay. */
    struct map after_gap; /* The hashes of the keys whose values have only rows from the log. */
    int failed;           /* 0 or a negative errno */

    /* For the current row. */
    struct view view;
    struct row_copies copies;
    bool may_be_sparse;
};

/* ---- reading and writing ---- */

static enum engine_result get(struct work *w, struct bytes key, struct buf *value)
{
    enum engine_result result = engine_get(w->trim->engine, key, true, value);
    if (result == ENGINE_E_IO) w->failed = -EIO;
    return result;
}

static bool exists(struct work *w, struct bytes key)
{
    SCOPED_BUF value = {};
    return get(w, key, &value) == ENGINE_FOUND;
}

static enum engine_result fetch_element(void *ctx, struct bytes key, struct buf *value)
{
    struct work *w = ctx;
    enum engine_result result = get(w, key, value);
    if (result != ENGINE_ABSENT) return result;
    return w->may_be_sparse && w->trim->is_absent(w->trim->ctx, key) ? ENGINE_ABSENT : ENGINE_E_IO;
}

static enum view_result get_copy(void *ctx, struct bytes key, struct bytes *value)
{
    struct work *w = ctx;
    SCOPED_BUF read = {};
    if (row_copies_find(&w->copies, key, value)) return VIEW_FOUND;
    if (get(w, key, &read) != ENGINE_FOUND) return VIEW_ABSENT;
    *value = row_copies_add(&w->copies, key, buf_bytes(&read));
    return VIEW_FOUND;
}

static void begin_view(struct work *w, int64_t now_ms)
{
    row_copies_free(&w->copies);
    view_begin(&w->view, &(struct view_source){get_copy, nullptr, w}, now_ms, 0,
               ((w->trim->objid_max >> 16) + 1) << 16, 0, SLOT_COUNT);
}

static void keep(struct work *w, struct bytes name)
{
    map_put(&w->kept, hash64(name, 0), w);
}

/* The rows of a replaced value have no owner, and so need no TRASH. */
static void write_view(struct work *w)
{
    struct effect e;
    for (struct reader in = reader_of(buf_bytes(&w->view.effects)); effects_next(&in, &e) == 1;) {
        if (e.op == EFFECT_DEL) replay_batch_del(w->batch, e.key);
        if (e.op != EFFECT_PUT) continue;
        replay_batch_put(w->batch, e.key, e.value);
        if (e.key.data[2] == KEYS_SUB) keep(w, bytes_of(e.key.data, KEYS_SUB_HEAD));
    }
}

static void flush(struct work *w, size_t bytes_min)
{
    if (!w->failed && replay_batch_bytes(w->batch) >= bytes_min)
        w->failed = replay_batch_flush(w->batch);
}

/* ---- keys and tokens ---- */

static void note_loss(struct work *w, struct bytes key, const char *part)
{
    char name[VALUE_NAME_MAX];
    buf_printf(w->trim->losses, "Lost: %s%s, of which some rows are unreadable.\n", part,
               value_name(key, name));
}

/* The check of a collection's format also finds each missing row. */
static enum value_fate judge_value(struct work *w, struct bytes key, struct bytes value,
                                   const struct object *o)
{
    enum value_verdict verdict = value_check(w->trim->engine, key, value);
    bool is_valid = verdict == VALUE_VALID;
    bool is_collection = o->maps && !object_type_is_extension(o->type);
    if (verdict == VALUE_UNREADABLE) w->failed = -EIO;
    if (is_valid && (!o->objid || is_collection)) return FATE_KEPT;
    if (!is_valid && (!is_collection || value_check(nullptr, key, value) != VALUE_VALID))
        return FATE_DELETED;
    struct value_rescue rescue = {fetch_element, w, .view = &w->view};
    w->may_be_sparse = !is_collection && !map_get(&w->after_gap, hash64(key, 0));
    enum value_fate fate = value_rescue(&rescue, o);
    if (rescue.has_failed || w->view.missed) w->failed = -EIO;
    if (rescue.loses_groups) note_loss(w, key, "the consumer groups of ");
    if (rescue.has_unknown_type) note_loss(w, key, "possibly a part of ");
    if (fate == FATE_REBUILT) w->trim->objid_max = w->view.objids.next;
    return fate == FATE_KEPT && !is_valid ? FATE_DELETED : fate;
}

static void judge_key(struct work *w, struct bytes key, struct bytes value)
{
    SCOPED_BUF row = {};
    struct object o;
    begin_view(w, w->trim->now_ms);
    w->view.db = keys_meta_db(key);
    enum value_fate fate =
        object_decode(key, value, &o) ? judge_value(w, key, value, &o) : FATE_DELETED;
    if (fate == FATE_DELETED) return note_loss(w, key, ""), replay_batch_del(w->batch, key);
    keys_sub(&row, o.slot, o.objid, (struct bytes){});
    if (fate == FATE_KEPT && o.objid) keep(w, buf_bytes(&row));
    fields_index_now(&w->view, &o);
    write_view(w);
    if (o.expire_ms < 0) return;
    keys_expiry(&row, o.slot, w->view.db, (uint64_t)o.expire_ms, o.key);
    replay_batch_put(w->batch, buf_bytes(&row), (struct bytes){});
    keep(w, buf_bytes(&row));
}

/* A token needs its row in the expiry index. It is read at time 0, at which none has expired. */
static void index_token(struct work *w, struct bytes key)
{
    struct completion k;
    struct effect e;
    begin_view(w, 0);
    if (completion_get(&w->view, key, &k) != VIEW_FOUND || k.has_old_index) return;
    w->view.now_ms = w->trim->now_ms;
    completion_put(&w->view, key, &k);
    for (struct reader in = reader_of(buf_bytes(&w->view.effects)); effects_next(&in, &e) == 1;)
        if (e.op == EFFECT_PUT && !exists(w, e.key)) replay_batch_put(w->batch, e.key, e.value);
}

static void visit_owner(struct work *w, struct bytes key, struct bytes value)
{
    if (keys_is_meta(key)) judge_key(w, key, value);
    if (key.data[2] == KEYS_IDEMPOTENCY) index_token(w, key);
}

/* ---- values that span a gap in the log ---- */

enum element_action : uint8_t { ELEMENTS_FIND, ELEMENTS_COMPARE, ELEMENTS_DELETE, ELEMENTS_COPY };

/* Returns ENGINE_ABSENT at the end of the value's rows in `from`. ELEMENTS_FIND stops at the first
 * row, and ELEMENTS_COMPARE at the first that `base` does not have alike. */
static enum engine_result each_element(struct work *w, struct engine *from, const struct object *o,
                                       enum element_action action, struct engine *base)
{
    SCOPED_BUF lo = {}, hi = {}, old = {};
    struct engine_iter *it = nullptr;
    struct bytes key, value;
    keys_sub(&lo, o->slot, o->objid, (struct bytes){});
    keys_sub(&hi, o->slot, o->objid + 1, (struct bytes){});
    enum engine_result result =
        engine_iter_new(from, buf_bytes(&lo), buf_bytes(&hi), false, true, &it);
    while (result == ENGINE_FOUND &&
           (result = engine_iter_next(from, it, &key, &value)) == ENGINE_FOUND) {
        if (action == ELEMENTS_FIND) break;
        if (action == ELEMENTS_COMPARE && (engine_get(base, key, true, &old) != ENGINE_FOUND ||
                                           !bytes_equal(value, buf_bytes(&old))))
            break;
        if (action == ELEMENTS_DELETE) replay_batch_del(w->batch, key);
        if (action == ELEMENTS_COPY) replay_batch_put(w->batch, key, value);
        flush(w, BATCH_BYTES_MAX);
    }
    if (it) engine_iter_free(from, it);
    if (result == ENGINE_E_IO && from == w->trim->engine) w->failed = -EIO;
    return result;
}

static void visit_across_gap(struct work *w, struct bytes key, struct bytes value)
{
    struct engine *engine = w->trim->engine, *base;
    SCOPED_BUF stored = {};
    char name[VALUE_NAME_MAX];
    struct object o, old;
    if (!keys_is_meta(key) || !object_decode(key, value, &o) || !o.objid ||
        !(base = w->trim->base_before_gap(w->trim->ctx, o.slot)))
        return;
    bool is_in_base = engine_get(base, key, true, &stored) == ENGINE_FOUND &&
                      object_decode(key, buf_bytes(&stored), &old) && old.objid == o.objid;
    if (!is_in_base && each_element(w, base, &o, ELEMENTS_FIND, nullptr) == ENGINE_ABSENT)
        return map_put(&w->after_gap, hash64(key, 0), w);
    if (is_in_base && old.count == o.count && bytes_equal(old.string, o.string) &&
        each_element(w, engine, &o, ELEMENTS_COMPARE, base) == ENGINE_ABSENT)
        return;
    if (!is_in_base || each_element(w, engine, &o, ELEMENTS_DELETE, nullptr) != ENGINE_ABSENT ||
        each_element(w, base, &o, ELEMENTS_COPY, nullptr) != ENGINE_ABSENT)
        return note_loss(w, key, ""), replay_batch_del(w->batch, key);
    replay_batch_put(w->batch, key, buf_bytes(&stored));
    buf_printf(w->trim->losses, "Lost: the latest writes to %s.\n", value_name(key, name));
}

/* ---- the rows that depend on them ---- */

/* A row for the expiry of fields may outlive its hash. The eviction queues of the scripts
 * (redis/command/script_store.h) may be incomplete, so their scripts stay until SCRIPT FLUSH. */
static bool is_orphan(struct work *w, struct bytes key)
{
    SCOPED_BUF token = {};
    uint8_t kind = key.data[2];
    switch (kind == KEYS_DB_EXPIRY ? keys_expiry_parse(key).kind : kind) {
    case KEYS_SUB: return !map_get(&w->kept, hash64(bytes_of(key.data, KEYS_SUB_HEAD), 0));
    case KEYS_EXPIRY: return !map_get(&w->kept, hash64(key, 0));
    case KEYS_STAGED: return true;
    case KEYS_OLD_TOKEN_EXPIRY:
    case KEYS_TOKEN_EXPIRY: return token_record_key(key, &token), !exists(w, buf_bytes(&token));
    case KEYS_SCRIPT: return key.size > 3 && key.data[3] && strchr("qru", key.data[3]);
    default: return false;
    }
}

static void visit_dependant(struct work *w, struct bytes key, struct bytes)
{
    if (is_orphan(w, key)) replay_batch_del(w->batch, key);
}

static void visit_rows(struct work *w, struct engine_range range,
                       void (*visit)(struct work *w, struct bytes key, struct bytes value))
{
    struct engine *engine = w->trim->engine;
    struct engine_iter *it = nullptr;
    struct bytes key, value;
    enum engine_result result = engine_scan_new(engine, nullptr, range.lo, range.hi, &it);
    while (result == ENGINE_FOUND && !w->failed &&
           (result = engine_iter_next(engine, it, &key, &value)) == ENGINE_FOUND) {
        visit(w, key, value);
        flush(w, BATCH_BYTES_MAX);
    }
    if (it) engine_iter_free(engine, it);
    if (result == ENGINE_E_IO) w->failed = -EIO;
    flush(w, 0);
}

int remnant_trim(struct remnant_trim *trim, uint16_t slot_lo, uint16_t slot_hi)
{
    SCOPED_BUF lo = {}, hi = {};
    struct work w = {trim, replay_batch_new(trim->engine)};
    view_init(&w.view);
    keys_slot(&lo, slot_lo);
    keys_slot(&hi, slot_hi);
    visit_rows(&w, (struct engine_range){buf_bytes(&lo), buf_bytes(&hi)}, visit_across_gap);
    visit_rows(&w, (struct engine_range){buf_bytes(&lo), buf_bytes(&hi)}, visit_owner);
    visit_rows(&w, (struct engine_range){buf_bytes(&lo), buf_bytes(&hi)}, visit_dependant);
    view_deinit(&w.view);
    row_copies_free(&w.copies);
    map_deinit(&w.kept);
    map_deinit(&w.after_gap);
    replay_batch_free(w.batch);
    return w.failed;
}
