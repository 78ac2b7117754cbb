#include "ext/recover/recovery_txns.h"

#include "features/backup/archive/replay_txns.h"
#include "base/hash.h"
#include "shard/effects.h"

enum step { STEP_PREPARED = 1, STEP_DECIDED = 2, STEP_DELETED = 4 };

struct search {
    struct map logs;  /* by group id */
    struct map steps; /* a set of enum step, by the hash of the group and the transaction */
    int64_t end_ms;   /* Every log is complete before this millisecond. */
    bool checks;      /* The first pass collects the steps, and the second one looks for orphans. */
    uint64_t orphan_ts;

    /* The log that is being read. */
    const struct survivor_replica *log;
    struct replay_txns rows;
    struct entry_value entry;
};

static uint64_t step_key(uint32_t group, struct bytes row)
{
    return hash64_keyed(keys_suffix(row, KEYS_TXN_HEAD), group);
}

static uintptr_t steps_of(const struct search *s, uint32_t group, struct bytes row)
{
    return (uintptr_t)map_get(&s->steps, step_key(group, row));
}

static void note_step(struct search *s, struct bytes row, enum step step)
{
    uint32_t group = s->log->record.group;
    uintptr_t steps = steps_of(s, group, row) | step | STEP_PREPARED;
    map_put(&s->steps, step_key(group, row), (void *)steps); // NOLINT(performance-no-int-to-ptr)
}

/* A cause is never in a later millisecond than its effect, so a log that goes beyond the current
 * entry has it (docs/internals/commit-timestamps.md). */
static bool has_step(const struct search *s, uint32_t group, struct bytes row, enum step step)
{
    const struct survivor_replica *log = map_get(&s->logs, group);
    if (log && commit_ts_ms(log->end_ts) > commit_ts_ms(s->entry.commit_ts)) return true;
    return steps_of(s, group, row) & step;
}

static bool all_have_step(const struct search *s, const struct replay_txn *t, enum step step)
{
    for (struct reader groups = reader_of(t->record.groups); reader_remaining(&groups) >= 4;)
        if (!has_step(s, reader_u32(&groups), t->key, step)) return false;
    return true;
}

static bool writes_key(struct bytes effects, struct bytes key)
{
    struct effect e;
    for (struct reader in = reader_of(effects); effects_next(&in, &e) == 1;)
        if (e.op <= EFFECT_DEL && bytes_equal(e.key, key)) return true;
    return false;
}

/* An abort deletes the same row as a commit, but its entry lacks the transaction's writes. */
static bool may_commit(const struct search *s, const struct replay_txn *t)
{
    struct effect e;
    for (struct reader in = reader_of(t->record.effects); effects_next(&in, &e) == 1;)
        if (e.op <= EFFECT_DEL && keys_is_meta(e.key)) return writes_key(s->entry.effects, e.key);
    return true;
}

/* `t` is the row after a put, or before a deletion. It is NULL if that is older than the log. */
static bool has_causes(const struct search *s, const struct replay_txn *t, bool is_deleted)
{
    if (!t) return false;
    if (t->record.state == TXN_DECIDED)
        return all_have_step(s, t, is_deleted ? STEP_DELETED : STEP_PREPARED);
    if (!is_deleted || t->record.primary == s->log->record.group || !may_commit(s, t)) return true;
    return has_step(s, t->record.primary, t->key, STEP_DECIDED);
}

/* Replay reports a malformed row. */
static void put_row(struct search *s, struct bytes key, struct bytes value)
{
    if (!replay_txns_put(&s->rows, key, value)) return;
    bool is_decided = replay_txns_find(&s->rows, key)->record.state == TXN_DECIDED;
    note_step(s, key, is_decided ? STEP_DECIDED : STEP_PREPARED);
}

static void take_effect(struct search *s, const struct effect *e)
{
    uint64_t ts = s->entry.commit_ts;
    bool is_deleted = e->op == EFFECT_DEL;
    if (e->op > EFFECT_DEL || e->key.size != KEYS_TXN_BYTES || e->key.data[2] != KEYS_TXN) return;
    is_deleted ? note_step(s, e->key, STEP_DELETED) : put_row(s, e->key, e->value);
    if (s->checks && ts < s->orphan_ts && commit_ts_ms(ts) >= s->end_ms &&
        !has_causes(s, replay_txns_find(&s->rows, e->key), is_deleted))
        s->orphan_ts = ts;
    if (is_deleted) replay_txns_del(&s->rows, e->key);
}

/* A row that cannot be read only makes more steps look like orphans. */
static void take_base(struct search *s)
{
    struct engine *engine = s->log->survivor->engine;
    SCOPED_BUF lo = {0}, hi = {0};
    struct engine_iter *it;
    struct bytes key, value;
    keys_kind(&lo, s->log->record.slot_lo, KEYS_TXN);
    keys_kind(&hi, s->log->record.slot_lo, KEYS_TXN + 1);
    if (engine_scan_new(engine, NULL, buf_bytes(&lo), buf_bytes(&hi), &it) != ENGINE_FOUND) return;
    while (engine_iter_next(engine, it, &key, &value) == ENGINE_FOUND) put_row(s, key, value);
    engine_iter_free(engine, it);
}

static bool read_log(struct search *s, const struct survivor_replica *log, char *error, size_t size)
{
    struct bytes value;
    struct effect e;
    bool good = true;
    s->log = log;
    for (size_t i = 0; good; i++) {
        if (i == log->in_base) take_base(s);
        if (i == log->count) break;
        good = survivor_read(log, i, &value, error, size);
        if (!good || !entry_value_decode(value, &s->entry)) continue;
        for (struct reader in = reader_of(s->entry.effects); effects_next(&in, &e) == 1;)
            take_effect(s, &e);
    }
    replay_txns_deinit(&s->rows);
    return good;
}

bool recovery_find_orphan(const struct survivor_replica *const *logs, size_t count,
                          uint64_t *orphan_ts, char *error, size_t error_size)
{
    struct search s = {.end_ms = INT64_MAX, .orphan_ts = UINT64_MAX};
    bool good = true;
    for (size_t i = 0; i < count; i++) {
        map_put(&s.logs, logs[i]->record.group, (void *)logs[i]);
        if (commit_ts_ms(logs[i]->end_ts) < s.end_ms) s.end_ms = commit_ts_ms(logs[i]->end_ts);
    }
    for (size_t i = 0; good && i < 2 * count; i++) {
        s.checks = i >= count;
        good = read_log(&s, logs[i % count], error, error_size);
    }
    *orphan_ts = s.orphan_ts;
    map_deinit(&s.logs);
    map_deinit(&s.steps);
    return good;
}
