/* Commands that take long. A command is a function of a view, so it may as well run
 * on another thread over a state that stands still: so who walks a million keys or fields, or
 * compares two long texts, holds up nobody.
 *
 * Each read begins on the reactor. Once it has done work for some milliseconds its view refuses
 * (VIEW_LONG), and it begins again here. The state is one moment's between question and answer: it
 * is kept once all that was pending is applied, so that a client sees what it wrote itself, and the
 * answer leaves once the leadership at that moment is confirmed, like that of any read.
 *
 * A transaction's client may have been told that it is committed while its effects are not in that
 * state yet, but in that state are those of who came after it. So whoever is prepared there bars
 * the keys that the read names, and it begins again; that its keys were free at the leader does not
 * say so, for that knows of effects that are not applied (seed 70000044).
 *
 * One that writes (or an EXEC) is a transaction whose coordinator is the leader itself. It locks
 * its keys first, in the turn in which what it watches was looked at; others go on reading them.
 * Its effects are done by an evaluation like any other, if it has the locks still; else it begins
 * again, as old as it was. */
#include "node/router/request.h"
#include "base/assert.h"
#include "base/hash.h"
#include "base/mem.h"
#include "base/mutant.h"
#include "redis/command/notify.h"
#include "redis/encoding/fields.h"
#include "redis/encoding/object.h"
#include "redis/internal/participant.h"
#include "shard/effects.h"
#include "shard/key_layout.h"

/* ---- rows lent to a command, until it ends ---- */

struct lent_row {
    struct lent_row *same; /* the next one with this hash */
    size_t key_size, value_size;
    uint8_t data[]; /* the key, then the value */
};

bool lent_before(const struct lent *l, struct bytes key, struct bytes *value)
{
    const struct lent_row *row = map_get(&l->rows, hash64(key, 0));
    while (row && !bytes_equal(bytes_of(row->data, row->key_size), key)) row = row->same;
    if (row) *value = bytes_of(row->data + row->key_size, row->value_size);
    return row != NULL;
}

struct bytes lend(struct lent *l, struct bytes key, struct bytes value)
{
    uint64_t hash = hash64(key, 0);
    struct lent_row *row = mem_alloc(sizeof *row + key.size + value.size + 1);
    *row = (struct lent_row){map_get(&l->rows, hash), key.size, value.size};
    memcpy(row->data, key.data, key.size);
    if (value.size) memcpy(row->data + key.size, value.data, value.size);
    map_put(&l->rows, hash, row);
    l->bytes += sizeof *row + key.size + value.size;
    return bytes_of(row->data + key.size, value.size);
}

void lent_free(struct lent *l)
{
    size_t at = 0;
    uint64_t hash;
    void *value;
    while (map_next(&l->rows, &at, &hash, &value))
        for (struct lent_row *row = value, *next; row; row = next) {
            next = row->same;
            mem_free(row);
        }
    map_deinit(&l->rows);
    l->bytes = 0;
}

struct away {
    struct users *users; /* held: the node may get others meanwhile */
    struct request *r;
    struct group *group;
    uint32_t era;     /* in which what follows was looked at */
    struct txn_id id; /* that has its locks; seq 0: it is a read */
    struct made made; /* view NULL: not yet */
    uint64_t after;
    struct space_pin *state; /* NULL: that is not applied yet */
    struct hold hold;
    uint16_t slot_lo;
    int64_t now_ms;
    uint64_t seed;
    size_t reply_wants;
    /* whoever reads */
    struct budget_work job;
    struct view view;
    struct buf reply;
    struct lent lent;
    struct locks locks; /* beside a read: who may keep a key from expiring; else its own */
    struct buf wanted;  /* locks (items) of keys that it came to, and has not */
    struct engine_iter *scan;
    struct buf lo, hi; /* of the group's rows */
    bool failed, barred, watches_hold, locks_more;
};

static void state_free(struct away *a)
{
    if (a->state) space_pin_end(a->state, a->scan);
    space_pin_free(a->state);
    users_release(a->users);
    a->state = NULL, a->scan = NULL, a->users = NULL;
}

static struct lock_owner *owner_of(const struct away *a)
{
    return a->id.seq ? locks_find(&a->group->locks, a->id) : NULL;
}

void away_free(struct request *r)
{
    struct away *a = r->away;
    if (!a) return;
    if (a->locks_more) lock_order_leave(&r->claim); /* the claim was this owner's */
    if (owner_of(a)) {
        locks_drop(&a->group->locks, owner_of(a));
        group_signal(a->group, CAUSE_LOCK);
    }
    if (a->made.view) ahead_free(r);
    buf_deinit(&a->reply), buf_deinit(&a->wanted);
    locks_clear(&a->locks);
    lent_free(&a->lent);
    state_free(a);
    buf_deinit(&a->lo), buf_deinit(&a->hi);
    view_deinit(&a->view);
    mem_free(a);
    r->away = NULL;
}

/* ---- reading, on any thread ---- */

static enum view_result result_of(struct away *a, enum engine_result r)
{
    if (r == ENGINE_FOUND) return VIEW_FOUND;
    if (r == ENGINE_ABSENT) return VIEW_ABSENT;
    a->failed = true;
    return VIEW_MISS;
}

static enum view_result source_range(void *ctx, struct bytes lo, struct bytes hi, bool reverse,
                                     view_each *each, void *each_ctx)
{
    struct away *a = ctx;
    ASSERT(!reverse); /* no command does */
    return result_of(a, space_pin_range(a->state, lo, hi, each, each_ctx));
}

static enum view_result source_get(void *ctx, struct bytes key, struct bytes *value)
{
    struct away *a = ctx;
    struct bytes found = {0};
    if (lent_before(&a->lent, key, value)) return VIEW_FOUND;
    enum engine_result r =
        space_pin_get(a->state, &a->scan, buf_bytes(&a->lo), buf_bytes(&a->hi), key, &found);
    *value = (struct bytes){0};
    if (r != ENGINE_FOUND) return result_of(a, r);
    /* The copies stay until the whole request ends, an EXEC too, so they have a count of their own.
     */
    size_t needed = a->lent.bytes + found.size + a->view.memory;
    if (needed > a->view.memory_max && !MUTANT(MUTANT_LENT_UNCHECKED)) {
        view_refuse(&a->view, VIEW_MEMORY);
        return VIEW_MISS;
    }
    *value = lend(&a->lent, key, found);
    return VIEW_FOUND;
}

static bool prepared_row(void *ctx, struct bytes key, struct bytes value)
{
    struct locks *prepared = ctx;
    struct txn_record r;
    struct txn_id id;
    if (txn_row_id(key, &id) && txn_record_get(value, &r) && r.state == TXN_PREPARED)
        (void)locks_restore(prepared, id, r.start, LOCK_PREPARED, r.items, value, 0);
    return true;
}

/* Whether the keys that it names are free in that state. Who names none has waited for all that was
 * prepared as it came, and `after` covers that. */
static bool is_barred(struct away *a)
{
    const struct request *r = a->r;
    struct locks prepared = {0};
    struct buf lo = {0}, hi = {0};
    if (a->id.seq || r->command->flags & CMD_WALK || MUTANT(MUTANT_AWAY_UNDECIDED)) return false;
    keys_kind(&lo, a->slot_lo, KEYS_TXN);
    keys_kind(&hi, a->slot_lo, KEYS_TXN + 1);
    (void)source_range(a, buf_bytes(&lo), buf_bytes(&hi), false, prepared_row, &prepared);
    bool barred = !txn_admits(&prepared, r->command, &r->args, 0);
    locks_clear(&prepared);
    buf_deinit(&lo), buf_deinit(&hi);
    return barred;
}

/* Keys that it has not named (SORT BY) are locked too, and it runs again. */
static bool touch(void *ctx, struct view *v, struct bytes key, bool writes)
{
    struct away *a = ctx;
    (void)writes;
    if (slot_of(key) < v->slot_lo || slot_of(key) >= v->slot_hi) v->refused = VIEW_FOREIGN;
    if (locks_bar(&a->locks, key, LOCK_EXCLUSIVE) || MUTANT(MUTANT_MADE_ROAMS)) return !v->refused;
    locks_put_item(&a->wanted, LOCK_EXCLUSIVE, key);
    return false;
}

static void run(void *ctx)
{
    struct away *a = ctx;
    struct request *r = a->r;
    struct view *v = &a->view;
    struct reply out = {&a->reply, r->version};
    if (a->wanted.size) (void)locks_take(&a->locks, a->id, 0, buf_bytes(&a->wanted), 0);
    buf_clear(&a->wanted);
    a->barred = is_barred(a);
    if (a->barred || a->failed) return;
    command_run(r->command, v, &r->args, &out);
    if (!v->missed) view_compact(v);
    lent_free(&a->lent); /* the reply may wait for long */
    a->reply_wants = seat_reply_wants(v, 0);
}

/* ---- the answer ---- */

/* What it met that has expired is deleted, as by any read (G9): what was seen gone stays gone. */
static void expire(void *ctx, struct view *v)
{
    struct away *a = ctx;
    struct group *g = a->r->node->group[a->r->group];
    v->locks = &g->locks;
    struct reader r = reader_of(buf_bytes(&a->view.effects));
    struct effect e;
    struct object o;
    node_equip(g->node, 0, v);
    while (effects_next(&r, &e) == 1) {
        bool changed = e.op == EFFECT_DEL || e.op == EFFECT_PUT;
        if (!changed || !keys_is_meta(e.key)) continue;
        struct bytes key = keys_user(e.key, KEYS_META_HEAD);
        (void)object_get(v, key, &o);
        fields_sweep(v, key);
    }
}

/* False: it cannot be written now. */
static bool expired(struct away *a)
{
    struct request *r = a->r;
    struct node *n = r->node;
    struct group *g = n->group[r->group];
    struct shard_task task = {.run = expire, .ctx = a, .block = true, .db = r->db};
    uint64_t saw;
    if (!view_wrote(&a->view)) return true;
    a->view.expired = 0; /* the sweep or another command may have deleted the keys meanwhile */
    if (a->era != g->era || !group_begins(g)) return false;
    if (shard_evaluate(g->shard, &n->view, &task, group_time_ms(g), a->seed, &saw) != SHARD_DONE)
        return false;
    if (!view_wrote(&n->view)) return true;
    a->view.expired = n->view.expired;
    request_notices(r, buf_bytes(&n->view.notices));
    if (n->stale.wanted) (void)seat_stale(g, r->command, &r->args, (struct bytes){0}, 0);
    a->hold = group_hold(g, saw, true);
    a->hold.upto = g->shard->upto;
    return true;
}

static void done(void *ctx)
{
    struct away *a = ctx;
    struct request *r = a->r;
    struct node *n = r->node;
    struct group *g = n->group[r->group];
    struct reply out = {&r->reply, r->version};
    node_begin(n);
    io_doing(n->io, r->command->name, r->group);
    r->state = REQUEST_WAITING;
    if (r->gone) {
        request_free(r);
        return;
    }
    if (a->failed && rebuild_unread(g)) { /* another replica is about to lead */
        away_free(r);
        return;
    }
    r->barred = a->view.refused == VIEW_LOCKED;
    if (r->barred) {
        lock_order_add_key(g, r->command, &r->args, &a->view, &r->claim);
        away_free(r);
        return group_busy(g); /* again at the next look: the lock may be gone by now */
    }
    if (a->barred) {
        away_free(r);
        group_signal(g, CAUSE_ANY); /* again */
        return;
    }
    if (a->id.seq && !a->job.starved && !a->failed) {
        if (a->view.refused) a->wanted.size = a->view.effects.size = 0;
        if (!a->wanted.size)
            a->made = (struct made){&a->view, buf_bytes(&a->view.effects), &a->reply};
        a->locks_more = a->wanted.size;
        state_free(a);
        group_signal(g, CAUSE_ANY);
        return;
    }
    if (a->view.refused == VIEW_REPLY_TOO_LARGE && a->view.reply_max < REPLY_MAX) {
        n->reply_wanted = a->reply_wants;
        away_free(r);
        room_lacks(r);
        return;
    }
    buf_clear(&r->reply);
    if (a->job.starved || a->failed || a->view.refused) {
        n->stats.refused_memory += a->job.starved;
        if (a->job.starved)
            reply_error(&out, TEXT_MEMORY);
        else if (a->failed)
            seat_reply_failed(&out);
        else
            seat_reply_refused(&out, &a->view, 0);
    } else if (!expired(a)) {
        away_free(r);
        group_signal(g, CAUSE_ANY); /* again */
        return;
    } else {
        buf_deinit(&r->reply);
        r->reply = a->reply;
        a->reply = (struct buf){0};
    }
    r->hold = a->hold;
    seat_count(n, r->command, &a->view);
    away_free(r);
    g->load++;
    request_evaluated(r);
}

/* ---- the state ---- */

static struct away *away_new(struct request *r, struct group *g)
{
    struct away *a = r->away = mem_zalloc(sizeof *a);
    *a = (struct away){.r = r, .group = g, .era = g->era, .after = g->shard->written_high};
    return a;
}

bool away_lock(struct request *r, struct group *g)
{
    if (!r->age) r->age = txn_age(g->node);
    struct lock_owner *o = txn_lock_here(g, r->age, r->command, &r->args, &r->claim);
    if (!o) return false;
    r->age = o->start;
    struct away *a = away_new(r, g);
    a->id = o->id;
    a->job.locks = true;
    a->now_ms = o->since_ms = g->node->view.now_ms;
    a->watches_hold = g->node->view.watches_hold;
    if (MUTANT(MUTANT_MADE_EARLY)) a->after = 0;
    return true;
}

bool away_has_locks(struct request *r, struct group *g)
{
    const struct away *a = r->away;
    bool locks = owner_of(a) || MUTANT(MUTANT_MADE_UNLOCKED);
    if (a->group != g || a->era != g->era || (a->id.seq && !locks)) away_free(r);
    return r->away && a->id.seq;
}

const struct made *away_made(const struct request *r)
{
    return r->away && r->away->made.view ? &r->away->made : NULL;
}

static void keep_state(struct away *a, struct group *g)
{
    struct shard *s = g->shard;
    struct view *v = &a->view;
    a->state = space_pin_new(s->space);
    a->hold = group_hold(g, 0, false);
    a->hold.upto = s->applied;
    a->slot_lo = s->slot_lo;
    keys_slot(&a->lo, s->slot_lo);
    keys_slot(&a->hi, s->slot_hi);
    a->seed = prng_u64(&g->node->random);
    view_begin(v, &(struct view_source){source_get, source_range, a}, a->now_ms, a->seed,
               MADE_OBJIDS, s->slot_lo, s->slot_hi);
    a->users = seat_equip_away(g->node, a->r->ticket, v);
    v->db = a->r->db;
    v->keys = tally_of(&s->tally, v->db).keys;
    buf_clear(&a->reply);
    v->reply = &a->reply;
    v->reply_max = room_now(a->r);
    if (a->id.seq) {
        v->touch = touch, v->touch_ctx = a;
        v->watches_hold = a->watches_hold;
        v->effects_max = s->effects_max;
    } else {
        v->events = 0; /* they come of `expire` */
        v->locks = &a->locks;
    }
}

bool away_look(struct request *r, struct group *g)
{
    struct away *a = r->away;
    if (!a) { /* who locks a key later finds it expired too, if this does */
        a = away_new(r, g);
        a->now_ms = group_time_ms(g);
        locks_copy(&a->locks, &g->locks);
    }
    if (a->locks_more) {
        if (!txn_lock_more_here(g, a->id, r->age, buf_bytes(&a->wanted), &r->claim)) return false;
        a->locks_more = false;
        a->after = g->shard->written_high;
    }
    if (g->shard->applied < a->after) return true;
    keep_state(a, g);
    a->job.work = (struct io_work){.run = run, .done = done, .ctx = a, .asked = true};
    r->state = REQUEST_FETCHING;
    g->node->stats.away++;
    budget_work(g->node, &a->job);
    return true;
}
