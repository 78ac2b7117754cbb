/* Lets woken clients go before the next command of the client that woke them (handoff.h). */
#include "node/replica/replica.h"
#include "node/core/rtt.h"
#include "base/array.h"
#include "base/mem.h"
#include "redis/command/blocking.h"
#include "redis/internal/participant.h"
#include "shard/key_layout.h"

/* The longest delay. It leaves 5 ms of the 50 ms of guarantee G20 to the event loop. */
#define HANDOFF_NS   (45 * MS)
#define HANDOFFS_MAX 1024u /* per group; further wake-ups delay no command */

uint64_t handoff_ns_max(const struct node *n)
{
    return HANDOFF_NS + node_cluster_allowance(n);
}

static uint64_t deadline_from_now(const struct group *g)
{
    return g->node->now + handoff_ns_max(g->node);
}

static struct handoffs *handoffs_of(struct group *g)
{
    return &g->leadership.handoffs;
}

/* ---- starting and ending ---- */

static void handoff_end(struct group *g, struct handoff *h)
{
    struct handoffs *all = handoffs_of(g);
    all->count--;
    memmove(h, h + 1, (size_t)(all->item + all->count - h) * sizeof *h);
    group_signal(g, WAIT_APPLY);
    node_mark_replies_ready(g->node);
}

static void count_as_served(struct group *g, struct handoff *h)
{
    h->txn = (struct txn_id){0};
    if (--h->waiters == 0) handoff_end(g, h);
}

void handoff_wake(struct group *g, uint8_t db, struct bytes key)
{
    struct handoffs *all = handoffs_of(g);
    struct handoff h = {.id = ++all->last_id, .db = db, .chain = all->current};
    waits_written(&g->waits, db, key, g->node->hooks.replica->wake, &h);
    if (!h.waiters || !h.chain.id || all->count == HANDOFFS_MAX) return;
    ARRAY_RESERVE(all->item, all->capacity, all->count + 1);
    h.key_hash = keys_name_hash(db, key);
    all->item[all->count++] = h;
    timer_set(&g->node->timers, &g->schedule.tick_timer, h.chain.until);
}

void handoff_decline(struct group *g, uint64_t id)
{
    struct handoffs *all = handoffs_of(g);
    for (uint32_t i = 0; i < all->count; i++)
        if (all->item[i].id == id) return count_as_served(g, &all->item[i]);
}

void handoffs_tick(struct group *g)
{
    struct handoffs *all = handoffs_of(g);
    for (uint32_t i = all->count; i-- > 0;) {
        if (g->node->now >= all->item[i].chain.until)
            handoff_end(g, &all->item[i]);
        else
            timer_set(&g->node->timers, &g->schedule.tick_timer, all->item[i].chain.until);
    }
}

void handoffs_clear(struct handoffs *all)
{
    mem_free(all->item);
    *all = (struct handoffs){.last_id = all->last_id};
}

/* ---- finding the hand-off of a command ---- */

struct search {
    struct handoffs *all;
    bool only_from_transactions;
    bool may_pop;       /* hand-offs to clients that pop match all the same */
    uint64_t writer;    /* its own hand-offs match all the same, also by their destinations */
    uint64_t until_max; /* hand-offs with a later deadline are ignored */
    struct handoff *found;
};

static void search_item(void *ctx, struct lock_item item)
{
    struct search *s = ctx;
    if (item.mode >= LOCK_RECORD && item.mode != LOCK_CLEAR) return;
    uint64_t hash = keys_name_hash(item.db, item.key);
    for (uint32_t i = 0; i < s->all->count && !s->found; i++) {
        struct handoff *h = &s->all->item[i];
        bool matches = item.mode == LOCK_CLEAR
                           ? h->db < KEYS_DATABASES && locks_item_dbs(item) >> h->db & 1
                           : h->key_hash == hash;
        if (s->writer && h->chain.writer == s->writer)
            matches |= h->destination_hash == hash;
        else if (s->only_from_transactions && h->chain.writer && !(s->may_pop && h->has_popper))
            continue;
        if (matches && h->chain.until <= s->until_max) s->found = h;
    }
}

/* Returns the oldest hand-off for the first key of the command that has one, or NULL. */
static struct handoff *search_keys(const struct command *cmd, const struct cmd_args *a, uint8_t db,
                                   struct search s)
{
    if (cmd->kind == CMD_IS_LOCK) {
        struct lock_args lock = lock_args_decode(a);
        (void)lock_args_each_item(&lock, search_item, &s);
    } else if (cmd->first || cmd->flags & CMD_WRAPPER) {
        txn_keys(cmd, a, db, search_item, &s);
    }
    return s.found;
}

/* Returns true for a command that a woken client has caused. */
static bool may_serve(const struct command *cmd, const struct cmd_args *a, bool is_woken)
{
    uint64_t ms;
    if (cmd->kind == CMD_IS_LOCK) return lock_args_decode(a).purpose == LOCK_FOR_BLOCKING;
    return cmd->kind == CMD_IS_PASS || (is_woken && blocking_timeout(cmd, a, &ms));
}

/* Returns the hand-off whose client's transaction has ended with this command, or NULL. */
static struct handoff *search_transaction(struct group *g, const struct command *cmd,
                                          const struct cmd_args *a)
{
    struct handoffs *all = handoffs_of(g);
    struct txn_id id;
    bool ends = cmd->fn == txn_apply || cmd->fn == txn_decide || cmd->fn == txn_finish ||
                cmd->fn == txn_release;
    if (!ends || !txn_get_id(a->v[2], &id)) return NULL;
    for (uint32_t i = 0; i < all->count; i++)
        if (txn_equal(all->item[i].txn, id)) return &all->item[i];
    return NULL;
}

/* Returns the chain of the hand-off that the command has served; its id is 0 if there is none. */
static struct handoff_chain serve(struct group *g, const struct command *cmd,
                                  const struct cmd_args *a, const struct caller *caller)
{
    struct search any = {.all = handoffs_of(g), .until_max = UINT64_MAX};
    struct handoff *h = may_serve(cmd, a, caller->is_woken) ? search_keys(cmd, a, caller->db, any)
                                                            : search_transaction(g, cmd, a);
    if (!h) return (struct handoff_chain){0};
    struct handoff_chain chain = h->chain;
    /* The last client counts when its transaction ends, so that the writer also sees its changes in
     * other groups, such as the destination of a BLMOVE. */
    if (cmd->kind == CMD_IS_LOCK && h->waiters == 1)
        (void)txn_get_id(a->v[2], &h->txn);
    else
        count_as_served(g, h);
    return chain;
}

/* A delayed DECIDE would keep the keys of the other groups locked. */
static bool reply_waits(const struct command *cmd)
{
    return !cmd->blocks_on && !txn_is_group_command(cmd) && !blocking_is_internal(cmd);
}

void handoff_begin_command(struct group *g, const struct command *cmd, const struct cmd_args *a,
                           const struct caller *caller, uint64_t writer)
{
    struct handoffs *all = handoffs_of(g);
    if (all->count) all->current = serve(g, cmd, a, caller);
    if (all->current.id || cmd->kind == CMD_IS_PASS) return;
    all->current = (struct handoff_chain){++all->last_id, txn_is_group_command(cmd) ? 0 : writer,
                                          deadline_from_now(g), reply_waits(cmd)};
}

uint64_t handoff_end_command(struct group *g, const struct command *cmd)
{
    struct handoffs *all = handoffs_of(g);
    uint64_t chain = all->current.id;
    all->current = (struct handoff_chain){0};
    return reply_waits(cmd) && all->count && all->item[all->count - 1].chain.id == chain ? chain
                                                                                         : 0;
}

/* ---- delaying the writer ---- */

bool handoff_chain_is_open(const struct group *g, uint64_t chain)
{
    const struct handoffs *all = &g->leadership.handoffs;
    for (uint32_t i = 0; i < all->count; i++)
        if (all->item[i].chain.id == chain) return true;
    return false;
}

/* Returns true for the commands of producers, which must not wait for each other: a script, a
 * transaction that adds data, or a write that adds to one key or sets its lifetime. */
static bool may_produce(const struct command *cmd)
{
    if (cmd->flags & (CMD_SCRIPT | CMD_WRAPPER)) return cmd->flags & (CMD_SCRIPT | CMD_DENYOOM);
    return cmd->flags & CMD_WRITE && cmd->first == cmd->last && !cmd->keys &&
           (cmd->flags & CMD_DENYOOM || command_has(cmd, CMD_SETS_EXPIRY));
}

static void search_command(const struct command *cmd, const struct cmd_args *a, uint8_t db,
                           uint64_t writer, bool is_woken, struct search *s)
{
    bool may_pass = (cmd->first || cmd->flags & CMD_WRAPPER) && !may_serve(cmd, a, true);
    s->only_from_transactions = cmd->kind != CMD_IS_LOCK && !command_has(cmd, CMD_DELIVERS);
    s->may_pop = cmd->flags & CMD_WRITE && !may_produce(cmd);
    if (!may_produce(cmd)) s->writer = writer;
    for (uint32_t i = 0; i < s->all->count && writer && !s->found; i++) {
        struct handoff *h = &s->all->item[i];
        if (h->chain.writer == writer && h->chain.until <= s->until_max &&
            !(may_pass && h->chain.delays_reply))
            s->found = h;
    }
    if (!s->found && !may_serve(cmd, a, is_woken)) s->found = search_keys(cmd, a, db, *s);
}

struct await_search {
    struct search *search;
    uint8_t db;
};

/* The lower-case kinds come from a client whose command has already found its keys empty. */
static void search_awaited(void *ctx, const struct blocking_item *item)
{
    const struct await_search *s = ctx;
    if ((item->kind == 'l' || item->kind == 'z' || item->kind == 'g'))
        search_item(s->search, (struct lock_item){.key = item->key, .db = s->db});
}

bool handoff_delays(struct group *g, const struct command *cmd, const struct cmd_args *a,
                    uint8_t db, uint64_t writer, bool is_woken, uint64_t *until)
{
    struct search s = {.all = handoffs_of(g), .until_max = until && *until ? *until : UINT64_MAX};
    if (cmd->kind == CMD_IS_PASS || (txn_is_group_command(cmd) && cmd->kind != CMD_IS_LOCK))
        return false;
    if (blocking_is_internal(cmd))
        blocking_await_items(a, search_awaited, &(struct await_search){&s, db});
    else
        search_command(cmd, a, db, writer, is_woken, &s);
    if (s.found && until && !*until) *until = deadline_from_now(g);
    return s.found;
}
