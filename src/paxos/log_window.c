/* The log window: the in-memory part of one group's log (see the diagram in internal.h). This file
 * manages ownership of entry values, retains chosen entries for lagging peers, and marks entries as
 * chosen. */
#include "paxos/internal.h"

#include <string.h>

struct paxos_cell *log_window_at(const struct paxos *px, uint64_t position)
{
    ASSERT(position > px->floor && position - px->floor <= px->capacity);
    return &px->window[position & (px->capacity - 1)];
}

struct paxos_entry *log_window_entry(const struct paxos *px, uint64_t position)
{
    if (position <= px->floor || position - px->floor > px->capacity) return NULL;
    struct paxos_entry *e = &log_window_at(px, position)->entry;
    ASSERT(e->position == 0 || e->position == position);
    return e->position ? e : NULL;
}

/* A leader has at most inflight_entries_max DATA entries, one CONFIG entry and one barrier above
 * its chosen position. A follower learns each new chosen position before it receives the entries
 * that this admits, so it never needs more space (docs/internals/paxos.md, P12). */
uint64_t log_window_limit(const struct paxos *px)
{
    return px->chosen + px->opt.inflight_entries_max + 3;
}

bool entry_well_formed(const struct paxos_entry *e)
{
    if (e->position == 0 || e->position >= UINT64_MAX / 2 || e->kind > PAXOS_CONFIG) return false;
    if (e->ballot == 0 || e->origin == 0 || e->origin > e->ballot) return false;
    if ((e->size == 0) != (e->value == NULL)) return false;
    if (e->kind == PAXOS_NOOP) return e->size == 0 && e->base.position == 0 && e->base.origin == 0;
    if (e->kind == PAXOS_CONFIG && e->size == 0) return false;
    return e->base.position < e->position && e->base.origin <= e->origin;
}

void log_window_release(struct step_ctx *t, void *value)
{
    if (value) paxos_emit(t, (struct paxos_effect){.type = PAXOS_FX_RELEASE, .value = value});
}

static void pending_drop(struct step_ctx *t, struct paxos_cell *s)
{
    if (s->pending.position) log_window_release(t, s->pending.value);
    s->pending = (struct paxos_entry){0};
}

/* Drops the oldest retained entry. */
static void floor_raise(struct step_ctx *t)
{
    struct paxos *px = t->px;
    ASSERT(px->floor < px->chosen);

    struct paxos_cell *s = log_window_at(px, px->floor + 1);
    ASSERT(s->entry.position == px->floor + 1 && s->pending.position == 0);
    px->retained_bytes -= s->entry.size;
    log_window_release(t, s->entry.value);
    memset(s, 0, sizeof *s);
    px->floor += 1;
}

bool log_window_reserve(struct step_ctx *t, uint64_t position)
{
    struct paxos *px = t->px;
    while (position - px->floor > px->capacity && px->floor < px->chosen) floor_raise(t);
    return position - px->floor <= px->capacity;
}

static void switch_to(struct step_ctx *t, const struct paxos_entry *e)
{
    struct paxos_config c;
    bool valid = config_read(t->px, e, &c);
    ASSERT(valid); /* checked by message_well_formed, leader_propose and paxos_restore_entry */
    config_switch(t, &c, (struct paxos_id){e->position, e->origin});
}

void log_window_accept(struct step_ctx *t, struct paxos_entry *e, uint64_t chosen)
{
    struct paxos *px = t->px;
    struct paxos_cell *s = log_window_at(px, e->position);
    ASSERT(e->position > px->chosen);
    ASSERT(s->entry.position == 0 || s->entry.position == e->position);

    void *old = s->entry.value;
    if (e->position <= px->last && s->entry.position) px->inflight_bytes -= s->entry.size;
    s->entry = *e;
    e->value = NULL;
    px->inflight_bytes += s->entry.size;
    s->lsn = ++px->lsn;
    s->read_seq = 0;
    if (s->entry.position > px->last) px->last = s->entry.position;
    paxos_emit(
        t, (struct paxos_effect){
               .type = PAXOS_FX_APPEND_ENTRY, .lsn = s->lsn, .entry = &s->entry, .chosen = chosen});
    log_window_release(t, old);
    if (MUTANT(config_on_accept) && config_follows(px, &s->entry))
        switch_to(t, &s->entry), px->config_switched = false;
}

void log_window_set_pending(struct step_ctx *t, struct paxos_entry *e)
{
    struct paxos_cell *s = log_window_at(t->px, e->position);
    ASSERT(e->position > t->px->chosen);
    bool keep = s->pending.position && s->pending.ballot >= e->ballot;
    if (MUTANT(lowest_ballot_wins)) keep = s->pending.position && s->pending.ballot <= e->ballot;
    if (keep) return; /* the caller releases e */

    pending_drop(t, s);
    s->pending = *e;
    e->value = NULL;
}

void log_window_clear_pending(struct step_ctx *t)
{
    for (uint32_t i = 0; i < t->px->capacity; i++) pending_drop(t, &t->px->window[i]);
}

/* Returns true if `e` is the entry that set the current configuration. */
static bool sets_config(const struct paxos *px, const struct paxos_entry *e)
{
    return e->kind == PAXOS_CONFIG && e->position == px->opt.config_id.position &&
           e->origin == px->opt.config_id.origin;
}

/* This is the only place where an entry becomes chosen. Its validity depends only on the chosen
 * entries before it, so every replica computes the same result (P7). The outcome equals Zab's
 * primary order (Junqueira et al., DSN 2011), reached by a different mechanism. */
void log_window_choose(struct step_ctx *t)
{
    struct paxos *px = t->px;
    struct paxos_cell *s = log_window_at(px, px->chosen + 1);
    struct paxos_entry *e = &s->entry;
    ASSERT(e->position == px->chosen + 1 && px->chosen < px->last);
    ASSERT(px->inflight_bytes >= e->size && !px->installing);

    pending_drop(t, s);
    bool follows = config_follows(px, e);
    bool valid = e->kind == PAXOS_DATA && e->base.position == px->last_valid.position &&
                 e->base.origin == px->last_valid.origin;
    if (MUTANT(ignore_base)) valid = e->kind == PAXOS_DATA;
    if (valid) px->last_valid = (struct paxos_id){e->position, e->origin};
    history_note_chosen(px, (struct paxos_id){e->position, e->origin});
    px->chosen += 1;
    if (px->streamed < px->chosen) px->streamed = px->chosen;
    if (px->known_chosen < px->chosen) px->known_chosen = px->chosen;
    px->inflight_bytes -= e->size;
    if (px->config_at == e->position) px->config_at = 0;
    if (follows) switch_to(t, e);

    bool retain = px->role == PAXOS_LEADER;
    paxos_emit(t, (struct paxos_effect){.type = PAXOS_FX_CHOSEN,
                                        .entry = e,
                                        .valid = valid || sets_config(px, e),
                                        .position = e->position,
                                        .take_value = !retain && e->value != NULL});
    if (retain) {
        px->retained_bytes += e->size;
    } else {
        ASSERT(px->floor + 1 == px->chosen);
        memset(s, 0, sizeof *s);
        px->floor = px->chosen;
    }
}

void log_window_trim(struct step_ctx *t)
{
    struct paxos *px = t->px;
    uint64_t needed = px->chosen;
    for (int i = 0; px->role == PAXOS_LEADER && i < px->opt.config.count; i++)
        if (i != px->self && px->peer[i].live && px->peer[i].match < needed)
            needed = px->peer[i].match;

    /* Leave enough space for the maximum number of in-flight entries. */
    uint64_t retained_max = px->opt.inflight_entries_max + 4;
    while (px->floor < px->chosen &&
           (px->floor < needed || px->retained_bytes > px->opt.retained_bytes_max ||
            px->chosen - px->floor > retained_max))
        floor_raise(t);
}
