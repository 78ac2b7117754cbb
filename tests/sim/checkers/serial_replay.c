/* Replays a recorded history on the sequential model, and checks the rules of serial_history.h. */
#include "sim/checkers/serial_history.h"

#include "redis/command/idempotency.h"
#include "redis/command/token_rows.h"
#include "redis/encoding/compact.h"
#include "redis/encoding/stream_rows.h"
#include "shard/effects.h"
#include "shard/key_layout.h"
#include "sim/checkers/serial_copies.h"
#include "sim/workloads/grammar.h"
#include "sim/workloads/reply.h"

#include <stdlib.h>

#define KEYS_MAX          256
#define REPLY_BYTES_SHOWN 300
#define WHOLE_SCAN_COUNT  1000000 /* SCAN with this COUNT must list all keys at once */

struct tracked_key {
    struct buf name;
    uint8_t db;
    struct key_state state;
    uint64_t settled; /* the moment from which every command sees its last change */
    bool lingers;     /* the key has expired, but its leader may still count it */
    uint64_t written; /* the moment of its last change that WATCH must see */
    uint64_t hidden;  /* the moment at which a WATCH first found it expired; 0: never */
};

struct replay {
    struct serial_history *h;
    struct sequential *model;
    struct tracked_key key[KEYS_MAX];
    uint32_t keys;
    uint64_t evaluations;
    struct buf flushes; /* an array of pointers to the attempts that delete group by group */
    struct buf reply;
    uint64_t expired; /* as in struct serial_check, for all steps of the running request */
};

/* ---- failures ---- */

static void print_reply(struct buf *out, const char *label, struct bytes reply, size_t from)
{
    buf_printf(out, " %s (%zu bytes): %s", label, reply.size, from ? "..." : "");
    for (size_t i = from; i < reply.size && i < from + REPLY_BYTES_SHOWN; i++)
        if (reply.data[i] != '\r')
            buf_u8(out, reply.data[i] >= ' ' && reply.data[i] < 0x7f ? reply.data[i] : ' ');
}

static void fail(struct replay *p, const struct serial_attempt *a, const char *problem)
{
    SCOPED_BUF text = {0};
    size_t same = 0;
    while (same < a->reply.size && same < a->expected.size &&
           a->reply.data[same] == a->expected.data[same])
        same++;
    size_t from = same > REPLY_BYTES_SHOWN / 2 ? same - REPLY_BYTES_SHOWN / 2 : 0;
    serial_request_print(a->request, &text);
    print_reply(&text, "reply", buf_bytes(&a->reply), from);
    if (a->expected.size) print_reply(&text, "model", buf_bytes(&a->expected), from);
    sim_fail(p->h->s, SIM_MODEL, "%s: %.*s", problem, (int)text.size, (const char *)text.data);
}

/* ---- the state of the keys ---- */

static struct tracked_key *key_find(struct replay *p, uint8_t db, struct bytes name)
{
    for (struct tracked_key *k = p->key; k < p->key + p->keys; k++)
        if (k->db == db && bytes_equal(buf_bytes(&k->name), name)) return k;
    return NULL;
}

static void key_refresh(struct replay *p, struct tracked_key *k, const struct serial_event *e)
{
    SCOPED_BUF dump = {0};
    struct key_state state = sequential_key_state(p->model, k->db, buf_bytes(&k->name), &dump);
    if (state.digest == k->state.digest && state.expire_ms == k->state.expire_ms) return;
    k->written = k->hidden && !state.digest ? k->hidden : e->moment;
    k->hidden = 0;
    if (k->settled < e->settled) k->settled = e->settled;
    /* Even a request that writes leaves an expired key in place while a transaction locks it. */
    bool expired = k->state.expires && k->state.expire_ms >= 0 && k->state.expire_ms < e->at.now_ms;
    bool locked = locks_conflict(&e->locks, k->db, buf_bytes(&k->name), LOCK_EXCLUSIVE);
    k->lingers = !e->wrote || (expired && !state.digest && locked);
    k->state = state;
    serial_copies_add_version(p->h->copies, k->db, buf_bytes(&k->name), state, buf_bytes(&dump), e);
}

static bool names_key(const struct serial_request *r, struct bytes name)
{
    for (const struct serial_step *s = r->step; s < r->step + r->steps; s++)
        for (uint32_t i = 1; i < s->args.count; i++)
            if (bytes_equal(s->args.v[i], name)) return true;
    return false;
}

/* An element of a collection may change while the key's meta row does not. */
static void commit(struct replay *p, const struct view *v, const struct serial_event *e)
{
    bool changed[KEYS_MAX] = {0};
    struct effect effect;
    if (!view_wrote(v)) return;
    for (struct reader r = reader_of(buf_bytes(&v->effects)); effects_next(&r, &effect) == 1;) {
        if (effect.op > EFFECT_DEL || !keys_is_meta(effect.key)) continue;
        struct bytes name = keys_suffix(effect.key, KEYS_META_HEAD);
        struct tracked_key *k = key_find(p, keys_meta_db(effect.key), name);
        ASSERT(k || p->keys < KEYS_MAX);
        if (!k)
            *(k = &p->key[p->keys++]) =
                (struct tracked_key){buf_copy(name), keys_meta_db(effect.key)};
        changed[k - p->key] = true;
    }
    sequential_commit(p->model);
    for (uint32_t i = 0; i < p->keys; i++)
        if (changed[i] || v->cleared_dbs >> p->key[i].db & 1 ||
            (e->request && names_key(e->request, buf_bytes(&p->key[i].name))))
            key_refresh(p, &p->key[i], e);
}

/* ---- running a request on the model ---- */

/* Returns the attempt that was sent last before the moment, or NULL. */
static struct serial_attempt *attempt_before(const struct serial_request *r, uint64_t moment)
{
    struct serial_attempt *a = r->latest;
    while (a && a->sent > moment) a = a->earlier;
    return a;
}

/* All commands run at the time of the first one. A command that the coordinator rejected did not
 * run, and its error is copied from the reply. */
static void run_interactive(struct replay *p, struct view *v, const struct serial_event *e)
{
    const struct serial_request *r = e->request;
    const struct serial_run *run = (void *)e->runs.data, *end = run + e->runs.size / sizeof *run;
    const struct serial_attempt *a = attempt_before(r, e->reported);
    struct bytes got[SERIAL_STEPS_MAX];
    struct view_mark savepoint = {0};
    bool answered =
        a && a->outcome == SEEN_DONE && reply_items(buf_bytes(&a->reply), got, r->steps);
    v->interactive = true;
    for (const struct serial_step *s = r->step; s < r->step + r->steps; s++) {
        if (!s->command->fn) {
            if (s->command == command_named("savepoint"))
                savepoint = view_mark(v);
            else
                object_rewind_except_expiry(v, savepoint);
            buf_append_bytes(&p->reply, BYTES("+OK\r\n"));
        } else if (run < end && run->fingerprint == serial_fingerprint(s->command, &s->args)) {
            v->random = run->at.random;
            v->cluster_version = run->at.cluster_version;
            circumstances_set_lost_keys(&run->at, v);
            v->eviction.full_dbs = run++->at.full_dbs;
            v->db = p->h->db;
            sequential_run(p->model, &s->args, true, &p->reply);
        } else if (answered && reply_is_error(got[s - r->step])) {
            buf_append_bytes(&p->reply, got[s - r->step]);
        }
    }
}

/* Returns the attempt that has the reply of an evaluation. With a token, that may be any copy,
 * except one that got -APPLIED instead of the stored reply. */
static const struct serial_attempt *attempt_with_reply(const struct serial_event *e)
{
    const struct serial_request *r = e->request;
    const struct serial_attempt *a = r->has_token && r->kind != SERIAL_BEGIN ? r->latest : NULL;
    while (a && (a->outcome != SEEN_DONE || reply_is_error(buf_bytes(&a->reply)))) a = a->earlier;
    return a ? a : attempt_before(r, e->reported);
}

/* M11. The model's reply to the step starts at the offset `at`. Replaces it with the client's reply
 * if the step's checker accepts that one. */
static void check_step(struct replay *p, struct view *v, const struct serial_event *e,
                       const struct serial_step *step, size_t at)
{
    const struct serial_request *r = e->request;
    const struct serial_attempt *a = attempt_with_reply(e);
    struct bytes got[SERIAL_STEPS_MAX] = {buf_bytes(&a->reply)};
    struct serial_check c = {p->h->s, p->model, v, step, keys_suffix(buf_bytes(&p->reply), at)};
    c.has_received =
        a->outcome == SEEN_DONE && (r->kind != SERIAL_MULTI || reply_items(got[0], got, r->steps));
    c.received = got[step - r->step];
    c.unlocked_early = e->txn && e->txn->unlocked;
    c.locked_since_ms = e->txn ? INT64_MAX : e->locked_since_ms;
    for (uint32_t i = 0; i < p->keys; i++) c.undeleted += p->key[i].lingers;
    const char *problem = step->checker(&c);
    if (problem) return fail(p, &(struct serial_attempt){e->request, .reply = p->reply}, problem);
    p->expired |= c.expired;
    if (!c.accepts_received) return;
    buf_truncate(&p->reply, at);
    buf_append_bytes(&p->reply, c.received);
}

/* A key that a search has left out as expired must not appear again (G9). */
static void delete_revealed_keys(struct replay *p, const struct serial_request *r)
{
    for (; p->expired; p->expired &= p->expired - 1) {
        SCOPED_BUF key = {0};
        grammar_key((uint32_t)__builtin_ctzll(p->expired), &key);
        if (!r->writes) sequential_expire(p->model, buf_bytes(&key));
    }
}

/* Leaves the model's reply in p->reply. */
static struct view *run_request(struct replay *p, const struct serial_event *e)
{
    const struct serial_request *r = e->request;
    struct view *v = sequential_begin(p->model, p->h->db, &e->at);
    struct view_mark start = view_mark(v);
    struct reply out = {&p->reply, 2};
    buf_clear(&p->reply);
    if (r->completed) {
        buf_append_bytes(&p->reply, buf_bytes(&r->completion));
    } else if (e->watch_failed) {
        reply_nil_array(&out);
    } else {
        if (r->kind != SERIAL_SINGLE) reply_array(&out, r->steps);
        if (r->kind == SERIAL_BEGIN) run_interactive(p, v, e);
        for (uint32_t i = 0; r->kind != SERIAL_BEGIN && i < r->steps; i++) {
            size_t at = p->reply.size;
            sequential_run(p->model, &r->step[i].args, r->kind == SERIAL_MULTI, &p->reply);
            if (r->step[i].checker && !v->missed) check_step(p, v, e, &r->step[i], at);
        }
        delete_revealed_keys(p, r);
    }
    bool stores_reply = r->has_token && r->kind != SERIAL_BEGIN;
    if (stores_reply && !v->missed && p->reply.size > IDEMPOTENCY_REPLY_MAX) {
        view_rewind(v, start);
        buf_clear(&p->reply);
        reply_error(&out, IDEMPOTENCY_TOO_LARGE);
    }
    return v;
}

/* ---- evaluations ---- */

static bool is_watched(const struct serial_attempt *a)
{
    return a->pipelined && a->pipelined->request->kind == SERIAL_WATCH;
}

/* Returns why the attempt's WATCH cannot explain the evaluation, or NULL if it can. */
static const char *watch_problem(struct replay *p, const struct serial_attempt *a,
                                 const struct serial_event *e)
{
    const struct serial_attempt *watch = a->pipelined;
    if (!is_watched(a)) return e->watch_failed ? "EXEC failed without a WATCH" : NULL;
    if (e->watch_failed || watch->outcome != SEEN_DONE) return NULL;
    const struct cmd_args *keys = &watch->request->step[0].args;
    for (uint32_t i = 1; i < keys->count; i++) {
        const struct tracked_key *k = key_find(p, p->h->db, keys->v[i]);
        if (k && k->written > watch->ended) return "EXEC ran although a watched key changed";
        bool was_live = k && k->state.expires && (!k->hidden || k->hidden > watch->ended);
        if (was_live && k->state.first_expiry_ms < e->at.now_ms)
            return "EXEC ran although a watched key or one of its fields expired";
    }
    return NULL;
}

/* M3. Returns true if the attempt has rightly learnt only the outcome of its token's request. */
static bool is_dropped_reply(const struct replay *p, const struct serial_attempt *a,
                             const struct serial_event *e)
{
    const struct serial_request *r = a->request;
    uint32_t kept_ms = p->h->s->member[0].config.token_reply_kept_ms;
    if (!r->completed || r->deadline_ms || !(p->h->limits_tokens || p->h->s->secrets) ||
        e->at.now_ms <= r->completed_ms + (kept_ms ? kept_ms : TOKEN_REPLY_KEPT_MS))
        return false;
    return bytes_equal(buf_bytes(&a->reply), reply_is_error(buf_bytes(&r->completion))
                                                 ? BYTES("-" IDEMPOTENCY_FAILED "\r\n")
                                                 : BYTES("-" IDEMPOTENCY_APPLIED "\r\n"));
}

/* M4. The evaluation may belong to an earlier attempt with the same token that got no reply. */
static void check_watch(struct replay *p, const struct serial_attempt *a,
                        const struct serial_event *e)
{
    if (a->request->kind != SERIAL_MULTI || a->request->completed) return;
    const char *problem = watch_problem(p, a, e);
    for (const struct serial_attempt *b = a->earlier; problem && b; b = b->earlier)
        if (b->outcome == SEEN_UNKNOWN && !watch_problem(p, b, e)) return;
    if (problem) fail(p, a, problem);
}

/* The commands of a repeated BEGIN transaction run again, so only its COMMIT shows it. */
static bool is_reply_to(const struct replay *p, const struct serial_attempt *a,
                        const struct serial_event *e)
{
    if (!a || a->outcome == SEEN_UNKNOWN || a->ended < e->moment) return false;
    if (a->request->kind == SERIAL_BEGIN && a->request->completed)
        return bytes_equal(buf_bytes(&a->reply), BYTES("+" IDEMPOTENCY_REPEATED "\r\n"));
    return bytes_equal(buf_bytes(&a->reply), buf_bytes(&p->reply)) || is_dropped_reply(p, a, e);
}

/* M2 and M3, for an evaluation whose writes were committed. A read may delete expired data. */
static void check_effect(struct replay *p, const struct serial_event *e, struct serial_attempt *a,
                         bool answered)
{
    const struct serial_request *r = e->request;
    if (!r->writes) return;
    struct serial_attempt *open = a;
    while (!answered && open && open->outcome != SEEN_UNKNOWN) open = open->earlier;
    if (r->completed)
        fail(p, a, "a repeated token took effect again");
    else if (!open && a->outcome == SEEN_REJECTED)
        fail(p, a, "a rejected request took effect");
    else if (!open && a->ended < e->moment)
        fail(p, a, "a request took effect after its reply");
    else if (!open)
        fail(p, a, "a reply differs from the model's");
    else if (open->took_effect)
        fail(p, a, "a request took effect twice");
    else {
        open->took_effect = true;
        open->first = open->last = p->evaluations;
    }
}

/* Returns true if the model has changed at most keys that may have expired. */
static bool wrote_only_expiry(struct replay *p, const struct view *v)
{
    struct effect e;
    bool any = !view_wrote(v);
    if (v->cleared_dbs) return false;
    for (struct reader r = reader_of(buf_bytes(&v->effects)); effects_next(&r, &e) == 1;) {
        if (e.op > EFFECT_DEL || !keys_is_meta(e.key)) continue;
        const struct tracked_key *k =
            key_find(p, keys_meta_db(e.key), keys_suffix(e.key, KEYS_META_HEAD));
        if (!k || !k->state.expires) return false;
        any = true;
    }
    return any;
}

/* Returns true if the model has only noted that a key was written, as when HSET repeats a value. A
 * document's note is its unchanged meta row (object_note_elements). In a batch, such a transaction
 * adds nothing if an earlier member has written the key. */
static bool wrote_only_notes(const struct view *v)
{
    struct effect e;
    struct bytes stored;
    for (struct reader r = reader_of(buf_bytes(&v->effects)); effects_next(&r, &e) == 1;) {
        bool repeats = e.op == EFFECT_PUT && keys_is_meta(e.key) &&
                       v->source.get(v->source.ctx, e.key, &stored) == VIEW_FOUND &&
                       bytes_equal(stored, e.value);
        if (e.op != EFFECT_NOTE && !repeats) return false;
    }
    return true;
}

/* As in Redis, DBSIZE counts an expired key until it is deleted, and a read may not delete it. */
static bool may_count_expired_key(const struct replay *p, const struct serial_request *r)
{
    bool counts = names_key(r, BYTES("dbsize")), lingers = false; /* as a script's argument */
    for (uint32_t i = 0; i < r->steps; i++) counts |= r->step[i].command == command_named("dbsize");
    for (uint32_t i = 0; counts && i < p->keys; i++) lingers |= p->key[i].lingers;
    return lingers;
}

/* As in Redis, a hash whose fields have all expired exists until a write or the leader deletes it.
 */
static bool deletes_emptied_hash(struct replay *p, const struct view *v)
{
    struct effect e;
    for (struct reader r = reader_of(buf_bytes(&v->effects)); effects_next(&r, &e) == 1;) {
        if (e.op != EFFECT_DEL || !keys_is_meta(e.key)) continue;
        const struct tracked_key *k =
            key_find(p, keys_meta_db(e.key), keys_suffix(e.key, KEYS_META_HEAD));
        if (k && k->state.fields_expire &&
            (k->state.expire_ms < 0 || k->state.expire_ms >= v->now_ms))
            return true;
    }
    return false;
}

/* Counts the compared replies that depend on the order in a tree, or on an index by time. */
static void count_large_collections(struct replay *p, const struct serial_event *e)
{
    const struct serial_step *s = e->request->step;
    struct sim_cover *cover = &p->h->s->result->cover;
    bool claims =
        s->command == command_named("xreadgroup") && names_key(e->request, BYTES("CLAIM"));
    bool lists = s->command == command_named("hgetall") || s->command == command_named("smembers");
    struct object o;
    struct stream stream;
    struct stream_group g;
    if (!claims && !lists) return;
    struct view *v = sequential_begin(p->model, p->h->db, &e->at);
    (void)object_get(v, s->args.v[claims ? s->args.count - 2 : 1], &o);
    cover->general_ordered_trees += lists && o.objid && o.numbered && compact_fits(&o);
    if (!claims || o.type != OBJECT_STREAM) return;
    stream_open(v, &o, &stream);
    cover->general_timed_claims +=
        stream_group_find(&stream, s->args.v[2], &g) && !stream_id_is_zero(g.timed);
    stream_end(&stream);
}

/* An evaluation without writes counts only if it explains a reply, because a deposed leader or a
 * transaction without locks may have made it. It cannot explain a request that must write. If it
 * explains a read, the model deletes what the read found expired, even if the server did not (G9).
 */
static void on_evaluation(struct replay *p, const struct serial_event *e)
{
    struct serial_request *r = e->request;
    struct serial_attempt *a = attempt_before(r, e->moment > e->reported ? e->moment : e->reported);
    if (!a || (!e->wrote && (a->outcome == SEEN_UNKNOWN || a->ended < e->moment))) return;
    struct view *v = run_request(p, e);
    if (v->missed) return e->wrote ? fail(p, a, "the model refuses a request") : (void)0;
    if (a->outcome == SEEN_DONE && !r->completed &&
        (e->skips_write || may_count_expired_key(p, r))) {
        buf_clear(&p->reply);
        buf_append_bytes(&p->reply, buf_bytes(&a->reply));
    }
    bool changes_data = !wrote_only_expiry(p, v) && !(e->txn && wrote_only_notes(v));
    bool must_write = r->writes && ((r->has_token && !r->completed) || changes_data);
    bool answered = is_reply_to(p, a, e) && (e->wrote || !must_write),
         is_first = answered && !a->first;
    p->evaluations++;
    buf_clear(&a->expected);
    buf_append_bytes(&a->expected, buf_bytes(&p->reply));
    if (is_first) a->first = p->evaluations;
    a->pinned |= answered && e->moment < e->reported;
    if (answered && !a->took_effect) a->last = p->evaluations;
    if (e->wrote) check_effect(p, e, a, answered);
    if (!e->wrote && !(answered && e->reported == a->evaluated)) return;
    if (e->at_follower) return; /* a follower forwards a read that finds expired data */
    check_watch(p, a, e);
    if (r->has_token && !r->completed) {
        r->completed = true;
        r->completed_ms = e->at.now_ms;
        r->completion = buf_copy(buf_bytes(&p->reply));
    }
    if (e->wrote || (!r->writes && !deletes_emptied_hash(p, v))) commit(p, v, e);
    SIM_COUNT(p->h->s, general_replayed);
    count_large_collections(p, e);
}

/* ---- deletions ---- */

static bool name_matches(struct bytes pattern, struct bytes name)
{
    return glob_metered(&(struct glob_meter){0}, pattern, name, false);
}

static bool flush_covers(const struct replay *p, const struct serial_event *e, struct bytes key)
{
    struct serial_attempt **flush = (void *)p->flushes.data;
    for (size_t i = 0; e->db == p->h->db && i < p->flushes.size / sizeof *flush; i++) {
        const struct serial_attempt *a = flush[i];
        const struct serial_step *s = a->request->step;
        bool may_run = a->outcome == SEEN_UNKNOWN ||
                       (a->ended > e->moment && !reply_is_error(buf_bytes(&a->reply)));
        if (may_run && (s->command->fanout != CMD_FANOUT_DELETE || name_matches(s->args.v[1], key)))
            return true;
    }
    return false;
}

/* M6 */
static void delete_key(struct replay *p, const struct serial_event *e, struct bytes key)
{
    struct view *v = sequential_begin(p->model, e->db, &e->at);
    struct object o;
    sequential_expire(p->model, key);
    (void)object_get(v, key, &o);
    if (e->whole_key && o.type != OBJECT_NONE) {
        if (!e->evicted && !flush_covers(p, e, key))
            sim_fail(p->h->s, SIM_MODEL,
                     "the key %.*s of database %u was deleted, but it had not expired, and no "
                     "accepted request deletes it",
                     (int)key.size, (const char *)key.data, e->db);
        object_delete(v, &o);
    }
    commit(p, v, e);
    struct tracked_key *k = key_find(p, e->db, key);
    if (k && k->lingers) {
        k->lingers = false;
        k->settled = e->moment;
    }
    SIM_COUNT(p->h->s, general_deletions);
}

static void on_deletion(struct replay *p, const struct serial_event *e)
{
    if (!e->slot_hi) return delete_key(p, e, buf_bytes(&e->key));
    if (!e->db && !e->slot_lo) sequential_drop_indexes(p->model);
    for (const struct tracked_key *k = p->key; k < p->key + p->keys; k++) {
        uint16_t slot = colocation_slot(&p->h->rules, buf_bytes(&k->name));
        if (k->db == e->db && slot >= e->slot_lo && slot < e->slot_hi)
            delete_key(p, e, buf_bytes(&k->name));
    }
}

/* A key that had expired before a WATCH does not change when it is deleted later, as in Redis. */
static void on_watch(struct replay *p, const struct serial_event *e)
{
    struct tracked_key *k = key_find(p, e->db, buf_bytes(&e->key));
    struct object o;
    if (!k || !k->state.digest || k->hidden) return;
    (void)object_get(sequential_begin(p->model, e->db, &e->at), buf_bytes(&e->key), &o);
    if (o.type == OBJECT_NONE) k->hidden = e->moment;
}

/* ---- commands that run group by group (M7) ---- */

static uint32_t count_in(struct parsed_reply list, struct bytes name)
{
    uint32_t count = 0;
    if (list.type == REPLY_TYPE_STRING) return bytes_equal(list.bytes, name);
    for (struct parsed_reply item; list.type == REPLY_TYPE_ARRAY && reply_parse_next(&list, &item);)
        count += bytes_equal(item.bytes, name);
    return count;
}

static void check_keyspace(struct replay *p, const struct serial_attempt *a)
{
    const struct serial_step *s = a->request->step;
    uint8_t how = s->command->fanout;
    bool has_pattern = how == CMD_FANOUT_CONCAT || how == CMD_FANOUT_DELETE;
    struct parsed_reply got = reply_parse(buf_bytes(&a->reply)), list = got;
    int64_t certain = 0, possible = 0, listed = 0, wanted = 0;
    bool is_whole_scan = how == CMD_FANOUT_CURSOR && s->args.count == 4 &&
                         bytes_equal(s->args.v[2], BYTES("COUNT")) &&
                         bytes_to_i64(s->args.v[3], &wanted) && wanted >= WHOLE_SCAN_COUNT;
    p->h->s->result->cover.general_whole_scans += is_whole_scan;
    if (how == CMD_FANOUT_CURSOR)
        (void)(reply_parse_next(&got, &list) && reply_parse_next(&got, &list));
    for (const struct tracked_key *k = p->key; k < p->key + p->keys; k++) {
        if (k->db != p->h->db) continue;
        bool steady = k->settled < a->sent, exists = k->state.digest;
        bool matches = !has_pattern || name_matches(s->args.v[1], buf_bytes(&k->name));
        bool must = steady && exists && matches && !k->state.expires;
        bool may = matches && (exists || !steady);
        uint32_t count = count_in(list, buf_bytes(&k->name));
        certain += must;
        possible += may || k->lingers;
        listed += count;
        if (count > may) fail(p, a, "a key is listed twice, or does not exist");
        if (must && (how == CMD_FANOUT_CONCAT || is_whole_scan) && !count)
            fail(p, a, "a key is not listed");
        if (must && a->request->writes) fail(p, a, "a key was not deleted");
    }
    if (how == CMD_FANOUT_SUM && (got.number < certain || got.number > possible))
        fail(p, a, "the number of keys is wrong");
    if (how == CMD_FANOUT_ANY && certain && !listed) fail(p, a, "no key was found");
}

/* ---- replies ---- */

/* Returns true if the client's node may send this reply without an evaluation: a watched key
 * has changed, the request exceeds a limit, or its arguments are invalid regardless of the data. */
static bool is_early_reply(struct replay *p, struct serial_attempt *a)
{
    struct bytes reply = buf_bytes(&a->reply);
    if (!reply_is_error(reply))
        return is_watched(a) && !a->request->has_token && bytes_equal(reply, BYTES("*-1\r\n"));
    if (reply_find(reply, "nothing was changed").data) return true;
    if (a->request->kind != SERIAL_SINGLE || a->expected.size) return false;
    (void)sequential_begin(p->model, p->h->db, &(struct circumstances){.cluster_version = 0xff});
    sequential_run(p->model, &a->request->step[0].args, false, &a->expected);
    return bytes_equal(reply, buf_bytes(&a->expected));
}

struct shared_key {
    const struct serial_request *other;
    struct bytes key;
    bool found;
};

static void compare_key(void *ctx, struct bytes key)
{
    struct shared_key *k = ctx;
    k->found |= bytes_equal(key, k->key);
}

static void search_key(void *ctx, struct bytes key)
{
    struct shared_key *k = ctx;
    k->key = key;
    for (const struct serial_step *s = k->other->step; s < k->other->step + k->other->steps; s++)
        (void)command_keys(s->command, &s->args, compare_key, k);
}

/* M5. Two reads may swap, because that cannot be observed. A late copy of a repeated request
 * may run at any time. */
static void check_order(struct replay *p, const struct serial_attempt *a)
{
    const struct serial_request *r = a->request;
    for (const struct serial_attempt *b = a->pipelined; b && a->first; b = b->pipelined) {
        struct shared_key k = {b->request};
        if (b->first < a->last || b->outcome != SEEN_DONE || a->earlier || b->earlier ||
            !(a->took_effect || b->took_effect))
            continue;
        for (const struct serial_step *s = r->step; s < r->step + r->steps; s++)
            (void)command_keys(s->command, &s->args, search_key, &k);
        if (k.found) fail(p, a, "a request overtook an earlier one of its pipeline");
    }
}

/* A late copy of a repeated request may run at any time, and belongs to no particular pipeline. */
static bool has_known_position(const struct serial_attempt *a)
{
    return a->first && !a->earlier && a == a->request->latest;
}

static bool is_dropped_write(const struct serial_attempt *a)
{
    struct bytes reply = buf_bytes(&a->reply);
    bool writes = false;
    for (uint32_t i = 0; i < a->request->steps; i++)
        writes |= (a->request->step[i].command->flags & CMD_WRITE) != 0;
    return writes && !reply_find(reply, "pipelined behind a write").data &&
           (bytes_starts_with(reply, "-TRYAGAIN") || bytes_starts_with(reply, "-CLUSTERDOWN") ||
            bytes_starts_with(reply, "-TXNABORT"));
}

/* M5 with ordered pipelines. It needs the whole replay, because a write with an unknown outcome may
 * take effect after its attempt has ended. */
static void check_full_order(struct replay *p, const struct serial_attempt *a)
{
    for (const struct serial_attempt *b = a->pipelined; b && has_known_position(a);
         b = b->pipelined) {
        if (a->outcome == SEEN_DONE && a->took_effect && a->received_at <= b->reply_offset &&
            is_dropped_write(b))
            fail(p, a, "a request ran after a failed write of its pipeline");
        if (!has_known_position(b)) continue;
        SIM_COUNT(p->h->s, general_ordered_pairs);
        if (a->pinned ? a->evaluated < b->evaluated && b->took_effect : a->last < b->first)
            fail(p, a, "a request overtook an earlier one of its ordered pipeline");
    }
}

/* M1 */
static void on_ended(struct replay *p, struct serial_attempt *a)
{
    enum serial_kind kind = a->request->kind;
    if (a->outcome != SEEN_DONE || kind == SERIAL_WATCH) return;
    if (kind == SERIAL_KEYSPACE && !reply_is_error(buf_bytes(&a->reply))) check_keyspace(p, a);
    if (kind == SERIAL_KEYSPACE) return;
    if (!a->first && !is_early_reply(p, a))
        fail(p, a,
             a->expected.size ? "a reply differs from the model's"
                              : "a reply has no committed evaluation before it");
    check_order(p, a);
}

/* ---- the order ---- */

/* Finds the serialization point of a transaction, at which it holds all its locks and blocks the
 * readers of its writes. That is the case before it releases the groups that it only read, or else
 * at its last vote. A search on its own releases its locks before it ends. Returns false if it did
 * not commit. */
static bool place_txn(const struct serial_history *h, struct serial_event *e)
{
    const struct serial_txn_step *step = (void *)e->txn->steps.data;
    uint64_t released = 0, voted = 0;
    bool committed = false;
    e->moment = e->settled = e->txn->unlocked ? e->txn->unlocked : e->txn->ended;
    if (!e->txn->wrote) return e->txn->ended;
    for (size_t i = 0; i < e->txn->steps.size / sizeof *step; i++) {
        if (step[i].type == STEP_RELEASE && !released && !voted) released = step[i].moment;
        if (step[i].type == STEP_RELEASE || !serial_history_is_committed(h, step[i].proposal))
            continue;
        if (step[i].type == STEP_VOTE) voted = step[i].moment;
        committed |= step[i].decides;
    }
    e->moment = released ? released : voted;
    e->settled = voted;
    return committed;
}

/* Returns true if the event is a write to a group of the read that no replica had applied at
 * `moment`. Only a transaction that writes to one group can be such a write. */
static bool is_pending(const struct serial_history *h, const struct serial_event *e,
                       const struct serial_event *read, uint64_t moment)
{
    const struct serial_txn_step *step = e->txn ? (void *)e->txn->steps.data : NULL;
    bool applies = step && step->type == STEP_VOTE && step->decides;
    if (e->txn ? !applies : !e->wrote) return false;
    struct proposal p = e->txn ? step->proposal : e->proposal;
    return (read->at_cut || p.group == read->proposal.group) &&
           serial_history_applied_moment(h, p) > moment;
}

struct written_keys {
    const struct serial_event *write;
    uint64_t next_bit, bits;
};

static void note_written(void *ctx, struct bytes key)
{
    struct written_keys *k = ctx;
    const struct serial_event *e = k->write;
    if (e->request ? names_key(e->request, key) : bytes_equal(buf_bytes(&e->key), key))
        k->bits |= k->next_bit;
    k->next_bit <<= 1;
}

/* Returns a bit for each key of the read that the event may have written before the read ran. */
static uint64_t keys_written(const struct serial_event *e, const struct serial_event *read)
{
    struct written_keys k = {e, 1};
    const struct serial_step *s = read->request->step;
    if (e->wrote && e->moment < read->reported)
        (void)command_keys(s->command, &s->args, note_written, &k);
    return k.bits;
}

/* The replay orders writes by their evaluation, and a cut by their application. Returns true if the
 * read may lack a pending write and have a later one of another group, unlike any replayed state.
 */
static bool skips_pending_write(const struct serial_history *h, const struct serial_event *read,
                                struct serial_event *const *event, size_t count)
{
    const struct serial_attempt *a = attempt_before(read->request, read->reported);
    for (size_t i = 0; a && i < count; i++) {
        const struct serial_event *first = event[i];
        uint64_t lacked = is_pending(h, first, read, a->sent) ? keys_written(first, read) : 0;
        for (size_t k = 0; lacked && k < count; k++) {
            const struct serial_event *later = event[k];
            bool elsewhere =
                first->txn || later->txn || first->proposal.group != later->proposal.group;
            if (elsewhere && later->moment > first->moment && keys_written(later, read) &&
                is_pending(h, first, read, later->moment) &&
                __builtin_popcountll(lacked | keys_written(later, read)) > 1)
                return true;
        }
    }
    return false;
}

/* M1. Appends copies of a follower's read to `copies`, one for each state that it may have seen. */
static void place_follower_read(const struct serial_history *h, const struct serial_event *read,
                                struct serial_event *const *event, size_t count, struct buf *copies)
{
    const struct serial_attempt *a = attempt_before(read->request, read->reported);
    uint64_t from = a ? a->sent : read->reported;
    for (size_t i = 0; a && i < count; i++)
        if (event[i]->moment < from && is_pending(h, event[i], read, a->sent))
            from = event[i]->moment;
    for (size_t i = 0; i < count; i++) {
        if (!event[i]->wrote || event[i]->moment < from || event[i]->moment > read->reported)
            continue;
        struct serial_event before = *read;
        before.moment = event[i]->moment - 1;
        buf_append(copies, &before, sizeof before);
    }
}

/* Reads of one pinned state are replayed in the order of their times, whichever ends first, because
 * a later one may find further keys expired. Returns that time, or 0 for other events. */
static int64_t pinned_time_ms(const struct serial_event *e)
{
    return e->moment < e->reported && !e->txn && !e->at_follower ? e->at.now_ms : 0;
}

static int compare_events(const void *a, const void *b)
{
    const struct serial_event *x = *(struct serial_event *const *)a,
                              *y = *(struct serial_event *const *)b;
    if (x->moment != y->moment) return x->moment < y->moment ? -1 : 1;
    if (pinned_time_ms(x) != pinned_time_ms(y))
        return pinned_time_ms(x) < pinned_time_ms(y) ? -1 : 1;
    return x->reported < y->reported ? -1 : x->reported > y->reported;
}

static void trace_event(const struct serial_event *e)
{
    static const char *const names[] = {"evaluated", "deleted", "sent", "ended", "watched"};
    SCOPED_BUF text = {0};
    if (e->request || e->attempt)
        serial_request_print(e->request ? e->request : e->attempt->request, &text);
    if (e->type == EVENT_DELETION || e->type == EVENT_WATCH)
        buf_printf(&text, "%.*s in database %u", (int)e->key.size, (const char *)e->key.data,
                   e->db);
    if (e->type == EVENT_ENDED) print_reply(&text, "reply", buf_bytes(&e->attempt->reply), 0);
    printf("replay %llu at %lld ms: %s%s%s %.*s\n", (unsigned long long)e->moment,
           (long long)(e->at.now_ms ? e->at.now_ms - WORLD_EPOCH_MS : 0), names[e->type],
           e->txn ? " in a transaction" : "", e->wrote ? " with writes" : "", (int)text.size,
           (const char *)text.data);
}

static void replay_event(struct replay *p, const struct serial_event *e)
{
    if (p->h->s->options.verbose) trace_event(e);
    switch (e->type) {
    case EVENT_EVALUATION: return on_evaluation(p, e);
    case EVENT_DELETION: return on_deletion(p, e);
    case EVENT_WATCH: return on_watch(p, e);
    case EVENT_ENDED: return on_ended(p, e->attempt);
    case EVENT_SENT:
        if (e->attempt->request->kind == SERIAL_KEYSPACE && e->attempt->request->writes)
            buf_append(&p->flushes, &e->attempt, sizeof e->attempt);
    }
}

void serial_history_check(struct serial_history *h)
{
    struct replay *p = mem_zalloc(sizeof *p);
    struct serial_event **all = (void *)h->events.data, **event = mem_alloc(h->events.size + 1);
    size_t count = 0;
    *p = (struct replay){h, sequential_new(&h->rules)};
    for (size_t i = 0; i < h->events.size / sizeof *all; i++)
        if (all[i]->txn ? place_txn(h, all[i])
                        : !all[i]->wrote || serial_history_is_committed(h, all[i]->proposal))
            event[count++] = all[i];
    struct buf copies = {0};
    for (size_t i = 0; i < count; i++) {
        if (event[i]->at_cut)
            event[i]->skips_write = skips_pending_write(h, event[i], event, count);
        if (event[i]->at_follower) place_follower_read(h, event[i], event, count, &copies);
    }
    struct serial_event *copy = (void *)copies.data;
    event = mem_realloc(event, (count + copies.size / sizeof *copy + 1) * sizeof *event);
    for (size_t i = 0; i < copies.size / sizeof *copy; i++) event[count++] = &copy[i];
    qsort(event, count, sizeof *event, compare_events);
    for (size_t i = 0; i < count && !h->s->stop; i++) replay_event(p, event[i]);
    for (size_t i = 0; i < count && !h->s->stop && !sim_has(h->s, SIM_WITH_NO_ORDER); i++)
        if (event[i]->type == EVENT_SENT) check_full_order(p, event[i]->attempt);
    if (!h->s->stop) serial_copies_check(h->copies);
    for (uint32_t i = 0; i < p->keys; i++) buf_deinit(&p->key[i].name);
    buf_deinit(&p->flushes);
    buf_deinit(&p->reply);
    buf_deinit(&copies);
    sequential_free(p->model);
    mem_free(p);
    mem_free(event);
}
