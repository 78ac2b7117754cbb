/* Clients that wait until there is something under a key (redis/command/blocking.h).
 *
 * That a client waits, for what, since when and until when is known by the node that it is
 * connected to, and there alone. A command that was answered nil, and may wait, is kept; the
 * leaders of its keys are asked for a word once one of them has something (SYNOD AWAIT). Then the
 * command is done again, as any other. Who finds that somebody was quicker waits on, in its old
 * place. A word changes nothing, so it is asked of the next leader as any read is: of a failover, a
 * move or a split the client sees nothing.
 *
 * A leader gives the word to one at a time. Who has it and does not take what is there (its client
 * is gone, its time over, another group was first) passes it on (SYNOD PASS). Of a node that can do
 * so no more the leader hears by its connection, and looks at all who wait.
 *
 * A client that has closed or half-closed its connection must not take an item. The end of the
 * stream may be delivered after the wake-up, so the socket is probed just before the command is
 * evaluated, forwarded or committed (block_is_abandoned). An abandoned command closes its
 * connection without a reply, and the commands behind it do not run, as in Redis. A command that
 * has already taken an item is still answered, because a half-closed client can read the reply. */
#include "node/frontend/frontend.h"
#include "base/assert.h"
#include "base/hash.h"
#include "base/mem.h"
#include "base/mutant.h"
#include "redis/command/blocking.h"
#include "redis/command/notify.h"

#define AGAIN_AFTER (20 * MS)  /* where a group could not be asked */
#define SCAN_FOR    (200 * MS) /* groups that do not answer by then have nothing */
#define AT_ONCE     (20 * MS)  /* who gets something by then has not waited */
#define FIRST_TRY   (200 * MS) /* after this a command counts as blocked, whatever delays it */
#define ID_TEXT     44         /* ms-seq */

struct word { /* asked of one group */
    struct blocked *b;
    uint32_t group;
    struct request *r; /* NULL: it came, or could not be asked for */
    uint64_t epoch;    /* node->leader_epoch when it was asked */
    bool said;         /* there is nothing now, or under this key: */
    struct buf key;
    bool has;
};

struct blocked {
    struct alarm alarm; /* its time is over, or it is to ask again */
    uint64_t until;
    struct request *r;
    struct word *word;
    uint32_t words;        /* 0: it does not wait, but is done */
    bool first;            /* the command itself was not done yet: it may have an error to tell */
    bool waited;           /* it has blocked, because its keys had nothing */
    bool scans;            /* all groups are asked what they have now */
    bool unsure;           /* ... are to be, for there may be something */
    struct bytes *narrow;  /* the command's arguments for one key, while it is done for that; */
    struct cmd_args whole; /* ... else they are these. NULL: for all */
    bool told;             /* by the group `teller`, and nobody else was of the same */
    bool over;             /* it has its answer */
    bool ends;             /* it was to end while it was done: at the next nil, */
    const char *error;     /* ... with this; or NULL */
    bool counted;          /* in node->blocked_count */
    uint32_t teller;
    char (*id)[ID_TEXT]; /* [argument]: what stands there for a $; NULL: none does */
};

/* ---- time ---- */

static void look_at(struct blocked *b, uint64_t at)
{
    struct alarms *all = &b->r->node->alarms;
    alarm_clear(all, &b->alarm);
    alarm_set(all, &b->alarm, at < b->until || b->scans ? at : b->until);
}

static void look(struct alarm *a);

/* ---- clients that disconnect ---- */

static bool may_wait(const struct request *r, uint64_t *ms)
{
    return r->client && !r->traced && !r->client->session && await_time(r->command, &r->args, ms);
}

/* The first try is exempt: a client may send BLPOP, half-close, and read an item that was there. */
static uint64_t abandoned_from(const struct request *r)
{
    return r->blocked && r->blocked->waited ? r->came : r->came + FIRST_TRY;
}

bool block_is_abandoned(const struct request *r)
{
    uint64_t ms;
    return may_wait(r, &ms) && r->node->now >= abandoned_from(r) &&
           io_conn_has_ended(r->client->conn);
}

/* The connection is closed in place of this request's reply (client.c, hangs_up). */
static void close_instead(struct request *r)
{
    if (MUTANT(MUTANT_BLOCK_PIPELINE)) return;
    r->given_up = true;
    r->client->closing = true;
}

/* Schedules `look` for when the command counts as abandoned. A scan has its own, short timeout. */
static void cancel_if_ended(struct blocked *b)
{
    struct request *r = b->r;
    if (!r->client->conn->ended || (b->words && b->scans)) return;
    alarm_clear(&r->node->alarms, &b->alarm);
    alarm_set(&r->node->alarms, &b->alarm, abandoned_from(r));
}

/* ---- asking ---- */

static uint32_t group_of(const struct node *n, struct bytes key)
{
    return n->slot_group[slot_of(key)];
}

struct gather { /* the arguments that concern one group */
    const struct node *node;
    uint32_t group;
    struct buf v; /* struct bytes */
    bool keys_only, first;
};

static void gather_word(struct gather *g, struct bytes word)
{
    buf_append(&g->v, &word, sizeof word);
}

static void gather_item(void *ctx, const struct await_item *item)
{
    struct gather *g = ctx;
    if (group_of(g->node, item->key) != g->group) return;
    gather_word(g, item->key);
    if (g->keys_only) return;
    static const char kinds[] = "lzsgLZSG";
    gather_word(g, bytes_of(strchr(kinds, g->first ? item->kind - 32 : item->kind), 1));
    gather_word(g, item->what);
}

/* Calls `name` with `first`, if there is one, and what r waits for in this group. NULL: nothing. */
static struct request *ask(struct request *r, uint32_t group, const char *name, struct bytes first)
{
    struct gather g = {
        .node = r->node, .group = group, .keys_only = !first.size, .first = r->blocked->first};
    uint32_t head = first.size > 0;
    if (head) gather_word(&g, first);
    await_items(r->command, &r->args, gather_item, &g);
    struct call c = {name, (struct bytes *)(void *)g.v.data, (uint32_t)(g.v.size / sizeof first),
                     .db = r->db};
    struct request *q = c.count > head ? call_slot(r->node, slot_of(c.arg[head]), &c) : NULL;
    buf_deinit(&g.v);
    return q;
}

static void word_came(void *ctx, struct outcome got);

static void find_unknown(void *ctx, const struct await_item *item)
{
    *(bool *)ctx |= item->kind == 's' && bytes_equal(item->what, BYTES("$"));
}

/* It waits from now on: whatever comes it will get. */
static void count(struct blocked *b)
{
    bool unknown = false;
    await_items(b->r->command, &b->r->args, find_unknown, &unknown);
    if (b->scans || b->counted || unknown) return;
    b->counted = true;
    b->r->node->blocked_count++;
}

static void ask_word(struct blocked *b, struct word *w)
{
    w->epoch = b->r->node->leader_epoch;
    struct buf waited = {0};
    buf_u64(&waited, b->scans ? AWAIT_NOW : 0); /* park_note_age */
    w->r = ask(b->r, w->group, "synod|await", buf_bytes(&waited));
    buf_deinit(&waited);
    if (!w->r) { /* the map has just changed */
        look_at(b, b->r->node->now + AGAIN_AFTER);
        return;
    }
    w->r->deadline = UINT64_MAX;
    request_rests(w->r, true);
    w->r->done = word_came;
    w->r->done_ctx = w;
    if (!b->scans) w->r->waits_since = b->r->came;
}

static void add_group(void *ctx, const struct await_item *item)
{
    struct blocked *b = ctx;
    uint32_t group = group_of(b->r->node, item->key);
    for (uint32_t i = 0; i < b->words; i++)
        if (b->word[i].group == group) return;
    b->word = mem_realloc(b->word, (b->words + 1) * sizeof *b->word);
    b->word[b->words++] = (struct word){.b = b, .group = group};
}

/* It takes something of one of its keys, and says in which order. */
static bool may_narrow(const struct command *c)
{
    return (c->awaits == 'l' || c->awaits == 'z') && c->last != 2;
}

static void ask_all(struct blocked *b)
{
    ASSERT(!b->words);
    await_items(b->r->command, &b->r->args, add_group, b);
    b->scans = b->unsure;
    b->unsure = false;
    b->waited |= !b->scans;
    look_at(b, b->scans ? b->r->node->now + SCAN_FOR : b->until);
    for (uint32_t i = 0; i < b->words; i++) ask_word(b, &b->word[i]);
    count(b);
    cancel_if_ended(b);
}

/* Nobody waits for its answer any more. */
static void forget(struct request *q)
{
    q->done = NULL;
    q->gone = true;
    if (q->state == REQUEST_FORWARDED) {
        room_call_off(q, false);
        request_free(q);
    } else if (q->state == REQUEST_WAITING) {
        park_end(q);
        request_nudge(q);
    }
}

static void pass(struct request *r, uint32_t group)
{
    if (!MUTANT(MUTANT_WORD_KEPT)) (void)ask(r, group, "synod|pass", (struct bytes){0});
}

/* It does not wait any more. A group that gave its word meanwhile, or is about to, passes it on. */
static void stop_waiting(struct blocked *b)
{
    struct request *r = b->r;
    r->node->blocked_count -= b->counted;
    b->counted = false;
    for (uint32_t i = 0; i < b->words; i++) {
        buf_deinit(&b->word[i].key);
        if (!b->word[i].r) continue;
        forget(b->word[i].r);
        if (!b->scans) pass(r, b->word[i].group);
    }
    mem_free(b->word);
    b->word = NULL;
    b->words = 0;
    alarm_clear(&b->r->node->alarms, &b->alarm);
}

/* ---- an answer ---- */

struct ids {
    struct blocked *b;
    uint32_t group;
    struct reader in;
};

static void take_id(void *ctx, const struct await_item *item)
{
    struct ids *ids = ctx;
    struct request *r = ids->b->r;
    bool asked = item->kind == 's' && bytes_equal(item->what, BYTES("$"));
    if (!asked || group_of(r->node, item->key) != ids->group) return;
    struct bytes id = reader_blob(&ids->in);
    if (id.size == 0 || id.size > ID_TEXT) return;
    if (!ids->b->id) ids->b->id = mem_zalloc(r->args.count * sizeof *ids->b->id);
    memcpy(ids->b->id[item->at], id.data, id.size);
    r->args.v[item->at] = bytes_of(ids->b->id[item->at], id.size);
}

static void find_key(void *ctx, const struct await_item *item)
{
    struct bytes *key = ctx;
    if (bytes_equal(*key, item->key)) *key = item->key;
}

static void narrow(struct blocked *b, struct bytes key)
{
    struct request *r = b->r;
    await_items(r->command, &r->args, find_key, &key); /* the command's own bytes */
    b->whole = r->args;
    b->narrow = mem_alloc((r->args.count + 1) * sizeof *b->narrow);
    bool may = await_narrow(r->command, &b->whole, key, b->narrow, &r->args);
    ASSERT(may);
}

static void widen(struct blocked *b)
{
    if (!b->narrow) return;
    b->r->args = b->whole;
    mem_free(b->narrow);
    b->narrow = NULL;
}

/* There is something under the key: the command is done again, for that one alone if it may. */
static void go_on(struct blocked *b, struct bytes key)
{
    struct request *r = b->r;
    bool one = may_narrow(r->command); /* what it was told of, or nobody would hear of that */
    struct buf copy = {0};
    buf_append_bytes(&copy, key); /* a word's */
    b->first = false;
    r->client->idles = r->node->now - r->came > AT_ONCE;
    stop_waiting(b);
    if (one) narrow(b, buf_bytes(&copy));
    buf_deinit(&copy);
    cancel_if_ended(b);
    dispatch_again(r);
}

struct choice {
    const struct blocked *b;
    struct bytes key;
    bool found;
};

static void choose(void *ctx, const struct await_item *item)
{
    struct choice *c = ctx;
    for (uint32_t i = 0; i < c->b->words && !c->found; i++) {
        const struct word *w = &c->b->word[i];
        if (!w->has || !bytes_equal(buf_bytes(&w->key), item->key)) continue;
        c->found = true;
        c->key = item->key;
    }
}

static bool is_scanned(const struct blocked *b)
{
    for (uint32_t i = 0; i < b->words; i++)
        if (!b->word[i].said) return false;
    return true;
}

static void end(struct blocked *b)
{
    stop_waiting(b);
    b->over = true;
    if (b->r->client->conn->ended) close_instead(b->r);
    request_done(b->r); /* with the nil that it was answered */
}

/* All have said what they have, or had time to. That there is nothing is known of all before it is
 * said, however short the time was that the client gave. */
static void end_scan(struct blocked *b)
{
    uint64_t now = b->r->node->now;
    struct choice c = {.b = b};
    await_items(b->r->command, &b->r->args, choose, &c);
    if (c.found) {
        go_on(b, c.key);
    } else if (now < b->until) {
        stop_waiting(b);
        ask_all(b);
    } else if (is_scanned(b) || MUTANT(MUTANT_WORD_HASTY) || now > b->r->came + REQUEST_DEADLINE) {
        end(b);
    } else {
        look_at(b, now + SCAN_FOR);
        for (uint32_t i = 0; i < b->words; i++)
            if (!b->word[i].r && !b->word[i].said) ask_word(b, &b->word[i]);
    }
}

static void word_came(void *ctx, struct outcome got)
{
    struct word *w = ctx;
    struct blocked *b = w->b;
    struct outcome ids;
    w->r = NULL;
    if (outcome_next(&got, &ids)) {
        if (w->epoch != b->r->node->leader_epoch) { /* perhaps other streams' by now */
            stop_waiting(b);
            ask_all(b);
            return;
        }
        struct ids in = {b, w->group, reader_of(ids.bytes)};
        await_items(b->r->command, &b->r->args, take_id, &in);
        ask_word(b, w);
        count(b);
    } else if (got.status != OUTCOME_DONE) { /* the map has changed, mostly */
        look_at(b, b->r->node->now + AGAIN_AFTER);
    } else if (b->scans) {
        w->said = true;
        w->has = got.type == OUTCOME_STRING;
        if (w->has) buf_append_bytes(&w->key, got.bytes);
        if (is_scanned(b)) end_scan(b);
    } else {
        b->told = true;
        b->teller = w->group;
        go_on(b, got.bytes);
    }
}

/* ---- its life ---- */

static struct blocked *blocked_new(struct request *r)
{
    struct blocked *b = mem_zalloc(sizeof *b);
    b->r = r;
    b->alarm.ring = look;
    return b;
}

/* unsure: there may be something now. */
static void wait_for_word(struct request *r, uint64_t until, bool unsure)
{
    if (!r->blocked) r->blocked = blocked_new(r);
    r->blocked->unsure = unsure;
    r->client->idles = true;
    r->blocked->until = until;
    r->state = REQUEST_RUNNING;
    r->deadline = UINT64_MAX;
    request_rests(r, true);
    if (!r->client->barrier) r->client->barrier = r;
    ask_all(r->blocked);
}

static uint64_t end_of(const struct request *r, uint64_t ms)
{
    return ms && ms < INT64_MAX / MS ? r->came + ms * MS : UINT64_MAX;
}

/* While it waited a key became one of another type: to who waits that is as if it were not there.
 */
static bool is_other(struct request *r)
{
    const struct blocked *b = r->blocked;
    bool other =
        b && b->told && may_narrow(r->command) && request_outcome(r).status == OUTCOME_WRONGTYPE;
    if (!other) return false;
    buf_clear(&r->reply);
    reply_nil_array(&(struct reply){&r->reply, r->version});
    return true;
}

/* Nothing was done, for reasons that pass: to its client it is as if nothing had been there. */
static bool is_put_off(struct request *r)
{
    if (!outcome_passes(request_outcome(r))) return false;
    r->given_up = false;
    buf_clear(&r->reply);
    reply_nil_array(&(struct reply){&r->reply, r->version});
    return true;
}

static void end_with(struct request *r, const char *error)
{
    if (!error) return; /* the nil that it has */
    buf_clear(&r->reply);
    reply_error(&(struct reply){&r->reply, r->version}, error);
}

static void count_item(void *ctx, const struct await_item *item)
{
    (void)item;
    ++*(uint32_t *)ctx;
}

/* It has an answer. If it was told, somebody else may have been meant for what it did not take. */
static void heed(struct blocked *b, bool nil)
{
    struct request *r = b->r;
    uint32_t keys = 0;
    await_items(r->command, &r->args, count_item, &keys);
    if (b->told && !nil && (keys > 1 || request_outcome(r).status != OUTCOME_DONE))
        pass(r, b->teller);
    b->told = false;
}

bool block_begins(struct request *r)
{
    struct blocked *b = r->blocked;
    struct client *c = r->client;
    uint64_t ms, now = r->node->now;
    bool whole = !b || !b->narrow; /* else nil says nothing of its other keys */
    if (b) widen(b);
    if (!may_wait(r, &ms) || (b && b->over)) return false;
    if (r->unknown) return false; /* it may have taken something */
    if (is_put_off(r)) {
        whole = false;
    } else {
        bool nil = is_other(r) || request_outcome(r).type == OUTCOME_NIL;
        if (b) heed(b, nil);
        if (!nil && !b) c->idles = false;
        if (!nil) return false;
    }
    if (block_is_abandoned(r)) {
        close_instead(r);
        return false;
    }
    if (b && b->ends) {
        end_with(r, b->error);
        return false;
    }
    uint64_t until = end_of(r, ms);
    bool unsure = !whole && now < r->came + REQUEST_DEADLINE;
    if (now >= until && !unsure) return false;
    wait_for_word(r, until, unsure);
    return true;
}

static enum view_result no_key(void *ctx, struct bytes key, struct bytes *value)
{
    (void)ctx, (void)key, (void)value;
    return VIEW_ABSENT;
}

static enum view_result no_range(void *ctx, struct bytes lo, struct bytes hi, bool reverse,
                                 view_each *each, void *each_ctx)
{
    (void)ctx, (void)lo, (void)hi, (void)reverse, (void)each, (void)each_ctx;
    return VIEW_ABSENT;
}

/* What it says where there is nothing: nil, unless its arguments are wrong; or that there is no
 * such group, which the leaders know better. */
static bool says_nil(struct node *n, const struct command *cmd, const struct cmd_args *a,
                     uint8_t version, struct buf *out)
{
    static const struct view_source nothing = {.get = no_key, .range = no_range};
    struct reply reply = {out, version};
    view_begin(&n->view, &nothing, 0, 0, 1, 0, SLOT_COUNT);
    n->view.containment = n->config.containment;
    command_run(cmd, &n->view, a, &reply);
    if (cmd->awaits == 'g' && await_news(a) &&
        outcome_of(buf_bytes(out)).status == OUTCOME_NOGROUP) {
        buf_clear(out);
        reply_nil_array(&reply);
    }
    return outcome_of(buf_bytes(out)).type == OUTCOME_NIL;
}

bool block_first(struct client *c, const struct command *cmd, const struct cmd_args *a)
{
    uint64_t ms;
    struct buf nil = {0};
    bool waits =
        !c->session && await_time(cmd, a, &ms) && says_nil(c->node, cmd, a, c->version, &nil);
    if (waits) {
        struct request *r = request_parent(c, cmd, a);
        buf_append_bytes(&r->reply, buf_bytes(&nil));
        r->blocked = blocked_new(r);
        r->blocked->first = true;
        wait_for_word(r, end_of(r, ms), true);
    }
    buf_deinit(&nil);
    return waits;
}

bool block_waits(const struct request *r)
{
    return r && r->blocked && r->blocked->words > 0;
}

bool block_end(struct client *c, const char *error)
{
    struct request *r = c->barrier;
    struct blocked *b = r ? r->blocked : NULL;
    if (!b || b->over) return false;
    if (b->words) {
        end_with(r, error);
        end(b);
    } else {
        b->ends = true;
        b->error = error;
    }
    return true;
}

void block_client_ended(struct client *c)
{
    struct request *r = c->barrier;
    uint64_t ms;
    if (!r || !may_wait(r, &ms)) return;
    if (!r->blocked) r->blocked = blocked_new(r);
    cancel_if_ended(r->blocked);
}

static void look(struct alarm *a)
{
    struct blocked *b = LIST_OF(a, struct blocked, alarm);
    if (!b->words) { /* cancel_if_ended: the command itself is under way */
        if (b->r->state == REQUEST_FORWARDED && !MUTANT(MUTANT_BLOCK_AT_LEADER))
            room_call_off(b->r, false);
    } else if (b->scans) {
        end_scan(b);
    } else if (b->r->node->now >= b->until || b->r->client->conn->ended) {
        end(b);
    } else {
        stop_waiting(b);
        ask_all(b);
    }
}

void block_free(struct request *r)
{
    struct blocked *b = r->blocked;
    widen(b);
    stop_waiting(b);
    if (b->told) pass(r, b->teller);
    r->blocked = NULL;
    mem_free(b->id);
    mem_free(b);
}
