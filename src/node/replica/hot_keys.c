/* Samples the commands that this node evaluates as leader, for latency histograms, hot keys and hot
 * hash slots. The samples of keys include the reads that followers report (read_index.h).
 *
 * Hot keys are found with the algorithm of Misra and Gries ("Finding repeated elements", 1982),
 * which keeps every key that has more than 1/33 of the samples. Weights are halved every ten
 * seconds. */
#include "node/replica/site.h"
#include "redis/internal/participant.h"
#include "base/hash.h"
#include "shard/access_table.h"
#include "redis/internal/lock_args.h"

#include <stdlib.h>

#define HALF_LIFE        (10000 * MS)
#define REMOTE_BYTES_MAX (4u << 10)
#define FIRST_KEY        0x80 /* added to the database of a command's first key */
#define HOT_KEYS         (sizeof((struct command_stats *)0)->hot / sizeof(struct hot_key))

static int by_weight(const void *a, const void *b)
{
    const struct hot_key *x = a, *y = b;
    return (x->weight < y->weight) - (x->weight > y->weight);
}

void hot_keys_decay(struct node *n)
{
    struct command_stats *u = &n->command_stats;
    uint64_t halves = (n->now - u->decayed_at) / HALF_LIFE;
    u->decayed_at += halves * HALF_LIFE;
    for (size_t i = 0; i < HOT_KEYS; i++) u->hot[i].weight >>= halves < 63 ? halves : 63;
    qsort(u->hot, HOT_KEYS, sizeof *u->hot, by_weight);
}

static void decay_if_due(struct node *n)
{
    if (n->now - n->command_stats.decayed_at >= HALF_LIFE) hot_keys_decay(n);
}

static void note_slot(struct node *n, struct bytes key)
{
    struct slot_samples *s = &n->command_stats.slots;
    s->wanted = false;
    s->slot[s->next] = node_slot(n, key);
    s->next = (s->next + 1) % SLOT_SAMPLES_MAX;
    if (s->count < SLOT_SAMPLES_MAX) s->count++;
}

static void count_key(struct node *n, uint8_t db, struct bytes key)
{
    struct hot_key *hot = n->command_stats.hot, *unused = NULL;
    uint64_t hash = hash64_keyed(key, db);
    if (n->command_stats.slots.wanted) note_slot(n, key);
    for (size_t i = 0; i < HOT_KEYS; i++) {
        if (hot[i].hash == hash) return (void)hot[i].weight++;
        if (!hot[i].weight) unused = &hot[i];
    }
    for (size_t i = 0; i < HOT_KEYS && !unused; i++) hot[i].weight--;
    if (!unused) return;
    *unused = (struct hot_key){
        hash, 1, db, (uint8_t)(key.size < sizeof unused->name ? key.size : sizeof unused->name)};
    if (key.size) memcpy(unused->name, key.data, unused->size);
}

static void note_lock(void *ctx, struct lock_item item)
{
    if (item.mode < LOCK_RECORD) count_key(ctx, item.db, item.key);
}

void sample_keys(struct node *n, const struct command *cmd, const struct cmd_args *a, uint8_t db)
{
    decay_if_due(n);
    txn_keys(cmd, a, db, note_lock, n);
}

void sample_command(struct node *n, const struct command *cmd, const struct cmd_args *a, uint8_t db)
{
    n->command_stats.slots.wanted = true;
    if (cmd->kind == CMD_IS_LOCK) {
        struct lock_args lock = lock_args_decode(a);
        decay_if_due(n);
        (void)lock_args_each_item(&lock, note_lock, n);
    } else if (cmd->flags & CMD_WRAPPER || !(cmd->flags & CMD_INTERNAL)) {
        sample_keys(n, cmd, a, db);
    }
}

struct key_writer {
    struct buf *out;
    uint8_t head;
};

static void put_key(void *ctx, struct bytes key)
{
    struct key_writer *w = ctx;
    if (w->out->size + key.size > REMOTE_BYTES_MAX) return;
    buf_u8(w->out, w->head);
    buf_blob(w->out, key);
    w->head &= FIRST_KEY - 1;
}

void sample_put_keys(struct buf *samples, const struct command *cmd, const struct cmd_args *a,
                     uint8_t db)
{
    (void)command_keys(cmd, a, put_key, &(struct key_writer){samples, db | FIRST_KEY});
}

void replica_apply_uses(struct node *n, struct bytes uses)
{
    access_apply_log(n->replicas.key_uses, uses, n->wall_ms);
    slice_spend(n, 0, uses.size);
}

void sample_remote_keys(struct node *n, struct bytes samples)
{
    if (samples.size) decay_if_due(n);
    for (struct reader r = reader_of(samples); reader_remaining(&r);) {
        uint8_t head = reader_u8(&r);
        struct bytes key = reader_blob(&r);
        if (r.bad) return;
        n->command_stats.slots.wanted = head & FIRST_KEY;
        count_key(n, head & (FIRST_KEY - 1), key);
    }
}

void sample_chosen(struct group *g)
{
    latency_histogram_add(&g->node->command_stats.replicate,
                          (io_now(g->node->io) - g->sample.proposed_at) / 1000);
    g->sample.position = 0;
}
