#include "node/router/prefetch.h"
#include "node/replica/read_index.h"
#include "node/core/settings.h"
#include "node/router/window.h"
#include "redis/acl/user.h"
#include "redis/command/admission.h"
#include "redis/command/database.h"
#include "redis/command/idempotency.h"
#include "redis/command/multi.h"
#include "redis/internal/lock_args.h"
#include "shard/key_layout.h"

/* How far one fetch looks ahead. A command without keys counts as one key. */
#define AHEAD_KEYS_MAX 256u
#define KEY_NS         500u /* the event loop's time for one key */

struct prefetch {
    struct node *node;
    struct layers_fetch *fetch;
    bool ahead;       /* the keys belong to later commands, so they are only hints */
    bool at_follower; /* the client reads by a read index */
    uint32_t keys;
    uint8_t db;
    struct buf row;
};

static bool is_full(const struct prefetch *p)
{
    return p->ahead && p->keys >= AHEAD_KEYS_MAX;
}

static void add_key(void *ctx, struct bytes key)
{
    struct prefetch *p = ctx;
    if (is_full(p) || key.size > COMMAND_KEY_MAX) return;
    uint16_t slot = node_slot(p->node, key);
    p->keys++;
    keys_meta(&p->row, slot, p->db, key);
    if (!p->ahead) return buf_blob(&p->fetch->extra_keys, buf_bytes(&p->row));
    const struct group *g = group_at_slot(p->node, slot);
    bool local = group_serves(g) || (p->at_follower && read_index_has_follower(g));
    if (local && !layers_fetch_hint(g->shard->layers, p->fetch, buf_bytes(&p->row)))
        p->keys = AHEAD_KEYS_MAX;
}

static void add_lock_item(void *ctx, struct lock_item item)
{
    struct prefetch *p = ctx;
    p->db = item.db;
    if (item.mode < LOCK_RECORD) add_key(p, item.key);
}

static void add_command(void *ctx, const struct command *c, const struct cmd_args *a)
{
    struct prefetch *p = ctx;
    uint32_t before = p->keys;
    if (!command_arity_fits(c, a)) return;
    int64_t db = c->kind == CMD_IS_SELECT ? database_of_select(a) : -1;
    if (db >= 0 && db < node_databases(p->node)) p->db = (uint8_t)db;
    if (c->first) (void)command_keys(c, a, add_key, p);
    p->keys += p->keys == before;
}

static void add_request(struct prefetch *p, const struct request *r)
{
    struct cmd_args a;
    const struct command *c = idempotency_unwrap(r->command, &r->args, &a);
    p->db = r->caller.db;
    if (c->kind == CMD_IS_LOCK) {
        struct lock_args lock = lock_args_decode(&a);
        (void)lock_args_each_item(&lock, add_lock_item, p);
    } else if (c->kind == CMD_IS_BATCH) {
        multi_commands(&a, add_command, p);
    } else {
        add_command(p, c, &a);
    }
}

static void finish(struct prefetch *p)
{
    layers_fetch_submit(p->fetch);
    slice_spend(p->node, (uint64_t)p->keys * KEY_NS, 0);
    buf_deinit(&p->row);
}

/* A second miss shows that the command needs other rows, or that the caches are too small. */
void prefetch_list_own_keys(struct request *r)
{
    struct prefetch p = {r->node, &r->fetch};
    buf_clear(&r->fetch.extra_keys);
    if (r->misses <= 1) add_request(&p, r);
    finish(&p);
}

/* After a miss within a large value, the meta rows of the next keys are probably cached. Looking
 * them up again for every such miss would cost more than the read itself. */
static bool is_worth_looking_ahead(const struct layers_fetch *f)
{
    return layers_fetch_is_running(f) && !f->hi.size && keys_is_meta(buf_bytes(&f->lo));
}

void prefetch_followers(struct request *r)
{
    struct prefetch p = {r->node, &r->fetch, .ahead = true};
    const struct list *followers = &r->order.followers;
    if (!is_worth_looking_ahead(&r->fetch)) return;
    for (struct list *l = followers->next; l != followers && !is_full(&p); l = l->next)
        add_request(&p, LIST_OF(l, struct request, link));
    finish(&p);
}

/* Returns false for a command that may change the connection's user or its permissions, or that is
 * invalid. Unlike admission, this check does not report a denial to the ACL log. */
static bool add_pipelined(struct prefetch *p, const struct client *c, const struct upcoming *u)
{
    struct cmd_args a;
    const struct command *cmd = command_unwrap(u->command, &u->args, &a);
    if (!cmd || cmd->flags & (CMD_NOAUTH | CMD_ADMIN | CMD_INTERNAL) ||
        !command_arity_fits(cmd, &a))
        return false;
    if (!c->user_id || !user_check_command(c->user, cmd, &a, p->db).kind)
        add_command(p, cmd, &a);
    else
        p->keys++;
    return true;
}

void prefetch_pipeline(const struct client *c, struct layers_fetch *f)
{
    if (c->needs_auth || !is_worth_looking_ahead(f)) return;
    struct prefetch p = {c->node, f, .ahead = true, .at_follower = c->read_index.repeats,
                         .db = c->db};
    struct upcoming u = {c->window->command, {c->args.v, c->args.count}};
    if (u.args.count) (void)add_pipelined(&p, c, &u);
    for (uint32_t i = 0; !is_full(&p) && window_peek(c, i, &u); i++)
        if (!add_pipelined(&p, c, &u)) break;
    finish(&p);
}
