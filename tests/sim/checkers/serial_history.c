/* Records the requests of the general workload, and matches the nodes' evaluations to them. */
#include "sim/checkers/serial_history.h"

#include "node/core/evaluation.h"
#include "redis/index/anchor_row.h"
#include "redis/command/idempotency.h"
#include "redis/command/multi.h"
#include "redis/internal/participant.h"
#include "shard/effects.h"
#include "shard/key_layout.h"
#include "sim/checkers/commit_log.h"
#include "sim/checkers/serial_copies.h"
#include "sim/workloads/reply.h"

#include <ctype.h>

#define ARG_BYTES_SHOWN 48
/* A pinned state is behind the leader's pending writes by fewer entries than this. */
#define PENDING_ENTRIES_MAX 256

static uint64_t proposal_key(struct proposal p)
{
    return hash_mix(hash_mix(hash_mix(p.group + 1) + p.ballot) + p.position);
}

static struct serial_event *event_new(struct serial_history *h, enum serial_event_type type)
{
    struct serial_event *e = mem_zalloc(sizeof *e);
    e->type = type;
    e->moment = e->reported = e->settled = ++h->clock;
    e->reported_ms = commit_log_true_ms(h->s);
    buf_append(&h->events, &e, sizeof e);
    return e;
}

uint64_t serial_history_now(struct serial_history *h)
{
    return ++h->clock;
}

/* ---- fingerprints ---- */

/* The client's node replaces the payload of RESTORE. */
uint64_t serial_fingerprint(const struct command *c, const struct cmd_args *a)
{
    uint64_t hash = hash_mix(a->count);
    for (uint32_t i = 0; i < a->count; i++)
        if (c->kind != CMD_IS_RESTORE || i != 3) hash = hash64(a->v[i], hash);
    return hash;
}

static void fold_command(void *ctx, const struct command *c, const struct cmd_args *a)
{
    uint64_t *hash = ctx;
    *hash = hash_mix(*hash + serial_fingerprint(c, a));
}

/* Writes the keys under which the request is registered, and returns their number. A node reports
 * the commands after BEGIN one by one, so each of them identifies the request. */
static uint32_t request_keys(const struct serial_request *r, uint64_t key[SERIAL_STEPS_MAX])
{
    uint32_t count = 0;
    if (r->kind == SERIAL_KEYSPACE || r->kind == SERIAL_WATCH) return 0;
    for (const struct serial_step *s = r->step; s < r->step + r->steps; s++) {
        if (!s->command->fn) continue;
        if (!count || r->kind == SERIAL_BEGIN) key[count++] = r->kind;
        fold_command(&key[count - 1], s->command, &s->args);
    }
    return count;
}

static struct serial_request *request_of(struct serial_history *h, const struct node_evaluation *e)
{
    struct cmd_args a;
    if (!e->command || e->db != h->db) return NULL;
    const struct command *c = idempotency_unwrap(e->command, e->args, &a);
    uint64_t key = c->kind == CMD_IS_BATCH ? SERIAL_MULTI
                   : e->view->interactive  ? SERIAL_BEGIN
                                           : SERIAL_SINGLE;
    c->kind == CMD_IS_BATCH ? multi_commands(&a, fold_command, &key) : fold_command(&key, c, &a);
    return map_get(&h->by_fingerprint, key);
}

/* ---- the clients' side ---- */

void serial_disguise_name(struct prng *random, struct buf *name)
{
    for (size_t i = 0; i < name->size; i++)
        if (!i || prng_below(random, 2)) name->data[i] = (uint8_t)toupper(name->data[i]);
}

struct serial_request *serial_request_new(struct serial_history *h, enum serial_kind kind)
{
    struct serial_request *r = mem_zalloc(sizeof *r);
    r->id = (uint32_t)(h->requests.size / sizeof r);
    r->kind = kind;
    buf_append(&h->requests, &r, sizeof r);
    return r;
}

void serial_request_add(struct serial_request *r, const struct cmd_args *a)
{
    ASSERT(r->steps < SERIAL_STEPS_MAX);
    struct serial_step *s = &r->step[r->steps++];
    multi_put_command(&s->item, a);
    bool good = multi_get_command(buf_bytes(&s->item), &s->args, &s->slices);
    s->command = command_find(a, NULL);
    ASSERT(good && s->command);
    r->writes |= (s->command->flags & (CMD_WRITE | CMD_PUBLISH)) != 0;
}

bool serial_request_register(struct serial_history *h, struct serial_request *r)
{
    uint64_t key[SERIAL_STEPS_MAX];
    uint32_t count = request_keys(r, key);
    for (uint32_t i = 0; i < count; i++)
        if (map_get(&h->by_fingerprint, key[i])) return false;
    for (uint32_t i = 0; i < count; i++)
        if (!map_get(&h->by_fingerprint, key[i])) map_put(&h->by_fingerprint, key[i], r);
    return true;
}

struct serial_attempt *serial_attempt_begin(struct serial_history *h, struct serial_request *r,
                                            struct serial_attempt *pipelined)
{
    struct serial_event *e = event_new(h, EVENT_SENT);
    ASSERT(!r->latest || r->latest->ended != UINT64_MAX);
    e->attempt = mem_alloc(sizeof *e->attempt);
    *e->attempt =
        (struct serial_attempt){r, r->latest, pipelined, e->moment, UINT64_MAX, SEEN_UNKNOWN};
    return r->latest = e->attempt;
}

/* A write with an unknown outcome may run at any later time, so it stays registered. */
void serial_attempt_end(struct serial_history *h, struct serial_attempt *a,
                        enum request_outcome outcome, struct bytes reply)
{
    uint64_t key[SERIAL_STEPS_MAX];
    struct serial_event *e = event_new(h, EVENT_ENDED);
    e->attempt = a;
    a->ended = e->moment;
    a->outcome = outcome;
    a->reply = buf_copy(reply);
    if (a->request->has_token || (a->request->writes && outcome != SEEN_DONE)) return;
    for (uint32_t i = request_keys(a->request, key); i--;)
        (void)map_remove(&h->by_fingerprint, key[i]);
}

void serial_request_print(const struct serial_request *r, struct buf *out)
{
    buf_printf(out, "request %u%s%s:", r->id, r->has_token ? " with a token" : "",
               r->kind == SERIAL_MULTI   ? " in MULTI"
               : r->kind == SERIAL_BEGIN ? " in BEGIN"
                                         : "");
    for (const struct serial_step *s = r->step; s < r->step + r->steps; s++) {
        for (const struct bytes *arg = s->args.v; arg < s->args.v + s->args.count; arg++) {
            buf_u8(out, ' ');
            for (size_t i = 0; i < arg->size && i < ARG_BYTES_SHOWN; i++)
                buf_u8(out, arg->data[i] >= ' ' && arg->data[i] < 0x7f ? arg->data[i] : '?');
        }
        buf_u8(out, ';');
    }
}

/* ---- the nodes' side ---- */

static struct circumstances circumstances_of(const struct node_evaluation *e)
{
    return (struct circumstances){e->view->now_ms,
                                  e->random,
                                  e->view->eviction.full_dbs,
                                  e->view->cluster_version,
                                  e->view->follow.epoch,
                                  e->view->wall_ms,
                                  e->view->may_lag,
                                  e->view->objids.run_id_start,
                                  e->view->lost_groups};
}

static struct proposal proposal_of(const struct node_evaluation *e)
{
    return (struct proposal){e->group, e->ballot, e->position};
}

static uint64_t txn_key(struct txn_id id)
{
    return hash_mix(hash_mix(id.coordinator) + id.seq);
}

static void note_write(struct serial_history *h, struct proposal p)
{
    if (!map_get(&h->first_write, proposal_key(p)))
        map_put(&h->first_write, proposal_key(p), (void *)(uintptr_t)h->clock);
}

struct term {
    paxos_ballot ballot;
    uint64_t before; /* a moment of its own, which directly precedes the term's first evaluation */
};

static void note_term(struct serial_history *h, struct proposal p)
{
    struct buf *terms = map_get(&h->terms, p.group + 1ull);
    if (!terms) map_put(&h->terms, p.group + 1ull, terms = mem_zalloc(sizeof *terms));
    const struct term *t = (void *)terms->data;
    for (size_t i = terms->size / sizeof *t; i--;)
        if (t[i].ballot == p.ballot) return;
    buf_append(terms, &(struct term){p.ballot, ++h->clock}, sizeof *t);
}

/* A follower's request confirms its leader as of the time of sending (P24), so a successor may
 * serve before that leader evaluates the request. Returns the moment before the successor's first
 * evaluation, if that is after `sent`, and otherwise `moment`. */
static uint64_t moment_in_term(const struct serial_history *h, struct proposal p, uint64_t sent,
                               uint64_t moment)
{
    const struct buf *terms = map_get(&h->terms, p.group + 1ull);
    const struct term *t = (void *)terms->data;
    for (size_t i = 0; i < terms->size / sizeof *t; i++)
        if (t[i].ballot > p.ballot) return t[i].before > sent ? t[i].before : moment;
    return moment;
}

/* Returns the moment before the leader's first write that the pinned state lacks. */
static uint64_t moment_of_pinned_state(const struct serial_history *h, struct proposal p)
{
    for (uint32_t i = 0; i < PENDING_ENTRIES_MAX; i++) {
        p.position++;
        uintptr_t moment = (uintptr_t)map_get(&h->first_write, proposal_key(p));
        if (moment) return moment - 1;
    }
    return h->clock;
}

/* A read of a pinned state runs at the time at which it was offloaded, and the leader's reads at
 * later times may have found further keys expired. Adds a copy of it before each of those reads.
 * It also keeps its own place, because its state may contain a transaction that follows them. */
static void place_by_time(struct serial_history *h, const struct serial_event *pinned)
{
    struct proposal p = pinned->proposal;
    for (size_t i = h->events.size / sizeof pinned; i--;) {
        struct serial_event **all = (void *)h->events.data, *e = all[i]; /* the array grows */
        if (e->txn || e->proposal.group != p.group || e->proposal.ballot != p.ballot) continue;
        if (e->wrote && e->proposal.position <= p.position) return;
        if (e->at.now_ms <= pinned->at.now_ms || e->moment > pinned->moment ||
            e->reported != e->moment)
            continue;
        struct serial_event *copy = mem_dup(pinned, sizeof *pinned);
        copy->moment = e->moment - 1;
        buf_append(&h->events, &copy, sizeof copy);
    }
}

/* Returns the time of the leader's oldest lock on a key. */
static int64_t locked_since(const struct node_evaluation *e)
{
    const struct lock_table *l = e->view->leader.locks;
    int64_t ms = INT64_MAX;
    for (const struct lock_owner *o = l ? l->first : NULL; o; o = o->next)
        if ((o->locks || o->dbs.used || o->searches) && o->since_ms < ms) ms = o->since_ms;
    return ms;
}

static struct serial_event *evaluation_new(struct serial_history *h, struct serial_request *r,
                                           const struct node_evaluation *e)
{
    struct serial_event *event = event_new(h, EVENT_EVALUATION);
    event->request = r;
    if (r->latest && r->latest->ended == UINT64_MAX) r->latest->evaluated = event->reported;
    event->at = circumstances_of(e);
    event->proposal = proposal_of(e);
    event->wrote = e->effects.size;
    event->locked_since_ms = locked_since(e);
    event->watch_failed = r->kind == SERIAL_MULTI && bytes_equal(e->reply, BYTES("*-1\r\n"));
    if (e->view->colocation) h->rules = *e->view->colocation;
    return event;
}

static struct serial_txn *txn_get(struct serial_history *h, struct txn_id id)
{
    struct serial_txn *t = map_get(&h->txns, txn_key(id));
    if (t) return t;
    map_put(&h->txns, txn_key(id), t = mem_zalloc(sizeof *t));
    return t;
}

void serial_history_set_provisional(struct serial_history *h, struct txn_id id,
                                    const struct member *m)
{
    struct serial_txn *t = h ? map_get(&h->txns, txn_key(id)) : nullptr;
    if (t) t->provisional_at = m;
}

/* The events still refer to such a transaction, so it stays in the map under another key. */
void serial_history_free_provisional_ids(struct serial_history *h, const struct member *m)
{
    uint64_t key;
    void *txn;
    for (size_t at = 0; h && map_next(&h->txns, &at, &key, &txn);) {
        struct serial_txn *t = txn;
        if (t->provisional_at != m) continue;
        t->provisional_at = nullptr;
        map_put(&h->txns, hash_mix(key + m->start_count), map_remove(&h->txns, key));
        at = 0;
    }
}

/* A standby's step repeats deletions that the primary made by its own clock, which may be far
 * ahead. The step's last argument is that time, and the step advances all groups to it. */
static struct circumstances circumstances_of_deletion(const struct node_evaluation *e)
{
    struct circumstances at = circumstances_of(e);
    int64_t primary_ms;
    if (e->command && strstr(e->command->name, "standby-step") &&
        bytes_to_i64(e->args->v[e->args->count - 1], &primary_ms) && primary_ms > at.now_ms)
        at.now_ms = primary_ms;
    return at;
}

/* Records the keys that an evaluation has deleted or shortened, although no request explains it. */
static void on_deletions(struct serial_history *h, const struct node_evaluation *e)
{
    struct effect effect;
    for (struct reader r = reader_of(e->effects); effects_next(&r, &effect) == 1;) {
        bool clears = effect.op == EFFECT_CLEAR && effect.dbs >> h->db & 1;
        if (!clears && (effect.op > EFFECT_DEL || !keys_is_meta(effect.key))) continue;
        uint8_t db = clears ? h->db : keys_meta_db(effect.key);
        if (!serial_history_covers(h, db)) continue;
        struct serial_event *event = event_new(h, EVENT_DELETION);
        event->at = circumstances_of_deletion(e);
        event->proposal = proposal_of(e);
        event->wrote = true;
        if (!clears) event->key = buf_copy(keys_suffix(effect.key, KEYS_META_HEAD));
        event->slot_lo = effect.slot;
        event->slot_hi = effect.slot_hi;
        event->db = db;
        event->whole_key = clears || effect.op == EFFECT_DEL;
        if (e->site == EVALUATION_AT_COORDINATOR)
            event->txn = txn_get(h, e->txn);
        else
            note_write(h, event->proposal);
    }
}

static void on_coordinator_run(struct serial_history *h, const struct node_evaluation *e)
{
    struct serial_txn *t = map_get(&h->txns, txn_key(e->txn));
    struct serial_request *r = t && t->session ? t->session->request : request_of(h, e);
    if (!r) return on_deletions(h, e); /* a step of DELMATCH whose keys a split has separated */
    t = txn_get(h, e->txn);
    struct serial_event *event = t->session ? t->session : evaluation_new(h, r, e);
    r->txn = event->txn = t;
    if (r->kind != SERIAL_BEGIN) return;
    struct serial_run run = {serial_fingerprint(e->command, e->args), circumstances_of(e)};
    buf_append(&event->runs, &run, sizeof run);
    /* With an unconfirmed clock, a transaction gets its time from the first group that it locks. */
    if (!t->has_time) event->at.now_ms = run.at.now_ms, event->at.wall_ms = run.at.wall_ms;
    t->has_time |=
        e->command != command_named("publish") && e->command != command_named("spublish");
    t->session = event;
}

static void on_txn_end(struct serial_history *h, const struct node_evaluation *e)
{
    struct serial_txn *t = map_get(&h->txns, txn_key(e->txn));
    if (!t) return;
    t->ended = ++h->clock;
    t->wrote = e->effects.size;
    if (t->session) t->session->wrote = t->wrote;
}

/* Returns false if the command does not commit one of the workload's transactions. */
static bool on_participant_step(struct serial_history *h, const struct node_evaluation *e)
{
    struct txn_id id;
    cmd_fn *fn = e->command ? e->command->fn : NULL;
    bool votes = fn == txn_prepare || fn == txn_apply, releases = fn == txn_release;
    if (!votes && !releases && fn != txn_decide && fn != txn_finish) return false;
    struct serial_txn *t = txn_get_id(e->args->v[2], &id) ? map_get(&h->txns, txn_key(id)) : NULL;
    if (!t || !(releases || e->effects.size)) return t;
    struct serial_txn_step step = {releases ? STEP_RELEASE
                                   : votes  ? STEP_VOTE
                                            : STEP_FINISH,
                                   fn == txn_apply || fn == txn_decide, ++h->clock, proposal_of(e)};
    if (releases) step.moment = moment_in_term(h, step.proposal, t->ended, step.moment);
    buf_append(&t->steps, &step, sizeof step);
    if (!releases) note_write(h, step.proposal);
    return true;
}

static void on_search_page(struct serial_history *h, const struct node_evaluation *e)
{
    struct txn_id id;
    if (!(lock_traits(e->command, e->args) & PAGE_NEEDS_LOCK) || !txn_get_id(e->args->v[2], &id))
        return;
    struct serial_txn *t = txn_get(h, id);
    bool unlocks = lock_traits(e->command, e->args) & PAGE_UNLOCKS;
    if (unlocks && !t->unlocked) t->unlocked = ++h->clock;
    h->s->result->cover.search_offloaded += e->site == EVALUATION_OF_PINNED_STATE;
}

static void count_deferred(struct serial_history *h, struct bytes effects)
{
    struct effect e;
    for (struct reader r = reader_of(effects); effects_next(&r, &e) == 1;)
        h->s->result->cover.search_deferred +=
            e.op == EFFECT_PUT &&
            anchor_parse_head(e.key, ROW_QUEUE, &(uint16_t){0}, &(uint32_t){0});
}

/* Every replica must be able to finish a transaction that another one has prepared. */
static void on_refusal(struct serial_history *h, const struct node_evaluation *e)
{
    if ((e->command->fn == txn_decide || e->command->fn == txn_finish) &&
        e->view->refused == VIEW_EFFECTS_TOO_LARGE)
        sim_fail(h->s, SIM_LIVENESS, "group %u finds a prepared transaction too large to commit",
                 e->group);
}

static void on_watch(struct serial_history *h, const struct node_evaluation *e)
{
    for (uint32_t i = 2; e->db == h->db && i < e->args->count; i++) {
        struct serial_event *event = event_new(h, EVENT_WATCH);
        event->at = circumstances_of(e);
        event->key = buf_copy(e->args->v[i]);
        event->db = e->db;
    }
}

/* Counts the trims that discard the object of a stream (redis/encoding/stream_rebuild.c). */
static void count_rebuild(struct serial_history *h, const struct node_evaluation *e)
{
    struct effect effect;
    bool trims = false;
    for (uint32_t i = 0; e->command && i < e->args->count && i < 2; i++)
        trims |=
            bytes_equal_nocase(e->args->v[i], "xtrim") || reply_find(e->args->v[i], "'xtrim'").data;
    for (struct reader r = reader_of(buf_bytes(&e->view->effects));
         trims && effects_next(&r, &effect) == 1;) {
        if (effect.op != EFFECT_TRASH) continue;
        SIM_COUNT(h->s, general_rebuilds);
        h->s->result->cover.general_rebuilds_in_txn += e->site == EVALUATION_AT_COORDINATOR;
    }
}

void serial_history_on_evaluation(struct serial_history *h, const struct node_evaluation *e)
{
    if (!h) return;
    if (e->site == EVALUATION_REFUSED) return on_refusal(h, e);
    if (e->site != EVALUATION_ENDS) count_rebuild(h, e);
    if (e->site == EVALUATION_AT_COORDINATOR) return on_coordinator_run(h, e);
    if (e->site == EVALUATION_ENDS) return on_txn_end(h, e);
    if (e->site == EVALUATION_AT_LEADER) note_term(h, proposal_of(e));
    if (on_participant_step(h, e)) return;
    if (e->command && lock_traits(e->command, e->args) & PAGE_QUERIES) on_search_page(h, e);
    count_deferred(h, e->effects);
    if (e->command && e->command->fn == multi_watch) on_watch(h, e);
    struct serial_request *r = request_of(h, e);
    if (!r) return on_deletions(h, e);
    struct serial_event *event = evaluation_new(h, r, e);
    event->at_cut = e->site == EVALUATION_AT_CUT;
    event->at_follower = e->site == EVALUATION_AT_FOLLOWER || event->at_cut;
    if (event->at_cut) SIM_COUNT(h->s, general_cut_reads);
    if (event->wrote) note_write(h, event->proposal);
    if (event->wrote && e->view->leader.locks) locks_copy(&event->locks, e->view->leader.locks);
    if (e->site == EVALUATION_AT_LEADER && !event->wrote && r->latest)
        event->moment = moment_in_term(h, event->proposal, r->latest->sent, event->moment);
    if (e->site != EVALUATION_OF_PINNED_STATE) return;
    h->s->result->cover.search_offloaded += r->step[0].checker != NULL;
    event->moment = moment_of_pinned_state(h, event->proposal);
    place_by_time(h, event);
}

void serial_history_on_eviction(struct serial_history *h, const struct node_eviction *key)
{
    if (!h || !serial_history_covers(h, key->db)) return;
    struct serial_event *last;
    memcpy(&last, h->events.data + h->events.size - sizeof last, sizeof last);
    ASSERT(last->type == EVENT_DELETION && bytes_equal(buf_bytes(&last->key), key->name));
    last->evicted = true;
}

void serial_history_on_applied(struct serial_history *h, uint32_t group,
                               const struct paxos_entry *entry)
{
    uint64_t key = proposal_key((struct proposal){group, entry->origin, entry->position});
    if (!h || map_get(&h->committed, key)) return;
    map_put(&h->committed, key, (void *)(intptr_t)commit_log_true_ms(h->s));
    map_put(&h->applied, key, (void *)(uintptr_t)++h->clock);
}

uint64_t serial_history_applied_moment(const struct serial_history *h, struct proposal p)
{
    return (uintptr_t)map_get(&h->applied, proposal_key(p));
}

bool serial_history_is_committed(const struct serial_history *h, struct proposal p)
{
    return map_get(&h->committed, proposal_key(p));
}

int64_t serial_history_applied_ms(const struct serial_history *h, struct proposal p)
{
    return (intptr_t)map_get(&h->committed, proposal_key(p));
}

/* ---- lifecycle ---- */

struct serial_history *serial_history_new(struct sim *s)
{
    struct serial_history *h = mem_zalloc(sizeof *h);
    h->s = s;
    h->db = sim_database(s, SIM_GENERAL_DB);
    h->copies = serial_copies_new(h);
    return h;
}

static void event_free(struct serial_event *e)
{
    if (e->type == EVENT_SENT) {
        buf_deinit(&e->attempt->reply);
        buf_deinit(&e->attempt->expected);
        mem_free(e->attempt);
    }
    buf_deinit(&e->runs);
    buf_deinit(&e->key);
    locks_clear(&e->locks);
    mem_free(e);
}

static void request_free(struct serial_request *r)
{
    for (uint32_t i = 0; i < r->steps; i++) {
        buf_deinit(&r->step[i].item);
        buf_deinit(&r->step[i].slices);
        mem_free(r->step[i].note);
    }
    buf_deinit(&r->completion);
    mem_free(r);
}

void serial_history_free(struct serial_history *h)
{
    struct serial_event **event = (void *)h->events.data;
    struct serial_request **request = (void *)h->requests.data;
    uint64_t key;
    void *txn, *terms;
    for (size_t i = 0; i < h->events.size / sizeof *event; i++) event_free(event[i]);
    for (size_t i = 0; i < h->requests.size / sizeof *request; i++) request_free(request[i]);
    for (size_t at = 0; map_next(&h->txns, &at, &key, &txn); mem_free(txn))
        buf_deinit(&((struct serial_txn *)txn)->steps);
    buf_deinit(&h->events);
    buf_deinit(&h->requests);
    map_deinit(&h->by_fingerprint);
    map_deinit(&h->txns);
    map_deinit(&h->committed);
    map_deinit(&h->applied);
    map_deinit(&h->first_write);
    for (size_t at = 0; map_next(&h->terms, &at, &key, &terms); mem_free(terms)) buf_deinit(terms);
    map_deinit(&h->terms);
    serial_copies_free(h->copies);
    mem_free(h);
}
