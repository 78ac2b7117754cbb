/* A group in the transaction model checker: its rows, a log whose last entries are not yet chosen,
 * and a leader with a lock table. The real commands are evaluated on a view, as in a node
 * (node/router/request_evaluate.c, node/replica/txn_locks.c). The lock table is rebuilt from the
 * world before each command, and stored back afterwards. */
#include "explorer.h"

#include "base/assert.h"
#include "base/mutant.h"
#include "redis/command/command.h"
#include "redis/index/scatter_page.h"
#include "ring/slot.h"
#include "shard/effects.h"
#include "shard/key_layout.h"

#include <stdio.h>

enum { NAME = 48 };
static struct name {
    uint8_t data[NAME];
    size_t size;
} cell_name[GROUPS][CELLS], key_name[GROUPS];
static const struct command *command[REQUEST_KINDS];
static const char *const command_text[REQUEST_KINDS] = {"lock",     "holds",   "release", "apply",
                                                        "prepare",  "decide",  "finish",  "forget",
                                                        "prepared", "resolve", "append",  "get"};

static struct view view;
static struct lock_table table; /* the lock table of the current group */
static struct buf reply_text;

/* ---- names ---- */

static struct bytes name_bytes(const struct name *n)
{
    return bytes_of(n->data, n->size);
}

static void name_set(struct name *n, struct bytes s)
{
    ASSERT(s.size <= NAME);
    memcpy(n->data, s.data, s.size);
    n->size = s.size;
}

static uint16_t slot_lo(uint32_t g)
{
    return (uint16_t)(g * SLOT_COUNT / bound.groups);
}

static void name_key(uint32_t g)
{
    char text[16];
    struct buf row = {0};
    uint16_t slot;
    int i = 0;
    do {
        snprintf(text, sizeof text, "key%d", i++);
        slot = slot_of(bytes_str(text));
    } while (slot < slot_lo(g) || slot >= slot_lo(g + 1));
    name_set(&key_name[g], bytes_str(text));
    keys_meta(&row, slot, 0, bytes_str(text));
    name_set(&cell_name[g][0], buf_bytes(&row));
    buf_deinit(&row);
}

void groups_init(void)
{
    struct buf row = {0};
    char full[32];
    view_init(&view);
    for (int k = 0; k < REQUEST_KINDS; k++) {
        snprintf(full, sizeof full, "%s%s", k < APPEND ? "synod|" : "", command_text[k]);
        command[k] = command_named(full);
        ASSERT(command[k]);
    }
    for (uint32_t g = 0; g < bound.groups; g++) {
        name_key(g);
        for (uint32_t t = 0; t < TXNS; t++) {
            keys_txn(&row, slot_lo(g), id_of_txn(t).coordinator, id_of_txn(t).seq);
            name_set(&cell_name[g][1 + t], buf_bytes(&row));
        }
    }
    buf_deinit(&row);
}

struct bytes group_key(uint32_t g)
{
    return name_bytes(&key_name[g]);
}

struct bytes group_meta(uint32_t g)
{
    return name_bytes(&cell_name[g][0]);
}

void group_items(uint32_t g, bool exclusive, struct buf *out)
{
    locks_put_item(out, exclusive ? LOCK_EXCLUSIVE : LOCK_SHARED, 0, group_key(g));
}

static uint32_t cell_of(uint32_t g, struct bytes key)
{
    uint32_t c = 0;
    while (c < CELLS && !bytes_equal(key, name_bytes(&cell_name[g][c]))) c++;
    ASSERT(c < CELLS);
    return c;
}

/* ---- searches ---- */

static void answer_nothing(struct view *v, struct bytes request, struct buf *answer)
{
    (void)v, (void)request, (void)answer;
}

/* The request is the name of the key's meta row. */
static void answer_row(struct view *v, struct bytes request, struct buf *answer)
{
    struct bytes value;
    if (view_get(v, request, &value) == VIEW_FOUND) buf_append_bytes(answer, value);
}

static const struct scatter_answer counts_answer = {SCATTER_COUNTS, answer_nothing},
                                   search_answer = {SCATTER_SEARCH, answer_row};
EXTENSION_ADD(scatter_answers, counts_answer);
EXTENSION_ADD(scatter_answers, search_answer);

/* Appends the page of the first or second LOCK of t's search, and the lock that it takes. */
static void search_page(uint32_t g, uint32_t t, bool second, struct buf *page, struct buf *items)
{
    struct buf prefixes = {0};
    keys_kind(page, slot_lo(g), KEYS_SCATTER);
    buf_u8(page, !second ? SCATTER_LOCKS : writers(t) ? SCATTER_KEEPS_LOCK : SCATTER_UNLOCKS);
    buf_u8(page, second ? SCATTER_SEARCH : SCATTER_COUNTS);
    buf_blob(&prefixes, BYTES("key"));
    second ? buf_u64(page, 0) : buf_blob(page, buf_bytes(&prefixes));
    buf_append_bytes(page, group_meta(g));
    scatter_page_type.put_lock(items, buf_bytes(page));
    buf_deinit(&prefixes);
}

/* ---- rows, as the leader sees them ---- */

struct source {
    const struct xgroup *group;
    uint32_t g, saw; /* saw: the last pending entry that was read, counted from 1 */
};

static uint16_t cell_now(const struct xgroup *x, uint32_t cell, uint32_t *saw)
{
    for (uint32_t i = x->pending; i-- > 0;)
        for (uint32_t k = 0; k < x->log[i].count; k++) {
            if (x->log[i].cell[k] != cell) continue;
            if (*saw < i + 1) *saw = i + 1;
            return x->log[i].value[k];
        }
    return x->cell[cell];
}

static enum view_result source_get(void *ctx, struct bytes key, struct bytes *value)
{
    struct source *s = ctx;
    uint16_t id = cell_now(s->group, cell_of(s->g, key), &s->saw);
    *value = pool_bytes(id);
    return id ? VIEW_FOUND : VIEW_ABSENT;
}

static enum view_result source_range(void *ctx, struct bytes lo, struct bytes hi, bool reverse,
                                     view_each *each, void *each_ctx)
{
    (void)ctx, (void)lo, (void)hi, (void)reverse, (void)each, (void)each_ctx;
    ASSERT(!"no transaction here reads a range");
    return VIEW_MISS;
}

/* ---- loading and storing the lock table ---- */

static void table_load_owner(uint32_t g, uint32_t t)
{
    const struct xowner *o = &w->group[g].owner[t];
    struct bytes record = pool_bytes(o->record);
    struct txn_record r = {0};
    struct buf items = {0}, page = {0};
    table.tokens = t; /* an owner's token is its transaction's number, counted from 1 */
    if (o->state == LOCK_OPEN + 1) {
        if (access_of(t, g) == 's' && o->exclusive)
            search_page(g, t, false, &page, &items);
        else if (o->exclusive || !strchr("so", access_of(t, g)))
            group_items(g, o->exclusive, &items);
        struct lock_request request = {id_of_txn(t), start_of_txn(t), buf_bytes(&items),
                                       .acquires = true};
        request.passes = strchr("pq", access_of(t, g)) && !o->exclusive && table.slow_owners;
        bool taken = locks_take_request(&table, request, 0) == LOCKS_TAKEN;
        ASSERT(taken);
        if (access_of(t, g) == 'b') locks_mark_slow(&table, locks_find(&table, id_of_txn(t)));
        locks_find(&table, id_of_txn(t))->read_position = o->sees;
        locks_find(&table, id_of_txn(t))->committing = o->committing;
        locks_find(&table, id_of_txn(t))->bypassed = access_of(t, g) == 'b';
        buf_deinit(&items), buf_deinit(&page);
    } else {
        bool valid = txn_record_get(record, &r);
        ASSERT(valid);
        (void)locks_restore(&table, id_of_txn(t), r.start, (enum lock_state)(o->state - 1), r.items,
                            record, 0);
    }
}

static void table_load(uint32_t g)
{
    uint32_t owners = 0;
    locks_clear(&table);
    /* A search must follow the writer that it has bypassed, so searches have the last numbers. */
    for (uint32_t t = 0; t < bound.txns; t++)
        if (w->group[g].owner[t].state) table_load_owner(g, t), owners++;
    ASSERT(table.owners == owners); /* no owner has wounded another */
    table.tokens = TXNS;
}

/* Checks that the lock table and the stored record agree on whether t is prepared or decided. */
static void check_rows(uint32_t g, uint32_t t)
{
    uint32_t saw = 0;
    const struct xowner *o = &w->group[g].owner[t];
    uint16_t row = cell_now(&w->group[g], 1 + t, &saw);
    struct bytes record = pool_bytes(row);
    /* the mutant must be caught by its consequences */
    if (MUTANT(txn_locks_not_restored)) return;
    if (row != o->record) violate("the lock table disagrees with the stored record");
    if (row && o->state != (record.data[0] == TXN_PREPARED ? LOCK_PREPARED : LOCK_DECIDED) + 1)
        violate("a lock owner's state disagrees with its record");
}

static void table_store(uint32_t g)
{
    locks_check(&table);
    for (uint32_t t = 0; t < bound.txns; t++) {
        struct xowner *x = &w->group[g].owner[t];
        const struct lock_owner *o = locks_find(&table, id_of_txn(t));
        bool same = o && o->state == LOCK_OPEN && x->state == LOCK_OPEN + 1 && o->token == t + 1;
        if (x->state == LOCK_OPEN + 1 && !same) group_session_lost(g, t);
        *x = (struct xowner){0};
        if (!o) continue;
        x->state = (uint8_t)(o->state + 1);
        x->record = pool_id(o->record);
        x->committing = o->committing && o->state == LOCK_OPEN;
        x->sees = o->state == LOCK_OPEN ? (uint8_t)o->read_position : 0;
        struct lock_item key = {.mode = LOCK_EXCLUSIVE, .key = group_key(g)};
        if (o->state == LOCK_OPEN)
            x->exclusive = access_of(t, g) == 's' ? o->searches : locks_has(&table, o->id, key);
    }
    locks_clear(&table);
    for (uint32_t t = 0; t < bound.txns; t++) check_rows(g, t);
}

/* ---- encoding requests as commands ---- */

struct command_args {
    struct bytes v[10];
    struct cmd_args args;
    struct buf id, number, items, page;
    uint8_t letter;
};

static uint64_t token_of(const struct xrequest *a)
{
    /* With the mutant, each leader issues the tokens 1, 2 and so on, so a stale token matches a
     * current owner. */
    if (a->session == SESSION_STALE && !MUTANT(txn_token_unchecked)) return 1000;
    return a->session == SESSION_NONE ? 0 : a->txn + 1u;
}

/* Builds the arguments of a single-group command. */
static void args_make_plain(struct command_args *c, const struct xrequest *a)
{
    c->letter = letter_of(a->txn);
    c->args = (struct cmd_args){c->v, a->kind == APPEND ? 3 : 2};
    c->v[0] = bytes_str(command_text[a->kind]), c->v[1] = group_key(a->group);
    c->v[2] = bytes_of(&c->letter, 1);
}

/* The second encoding is kept in `page`, which only a search needs otherwise. */
static void make_lock_optional(struct command_args *c)
{
    struct lock_args lock = lock_args_decode(&c->args);
    lock.optional = lock.items;
    lock.items = (struct bytes){0};
    lock_args_encode(&lock, &c->page, c->v + c->args.count - LOCK_ARGS_COUNT);
}

static void make_lock_pass(struct command_args *c)
{
    struct lock_args lock = lock_args_decode(&c->args);
    lock.only_reads = true;
    lock_args_encode(&lock, &c->page, c->v + c->args.count - LOCK_ARGS_COUNT);
}

/* Encodes the first watch of the group's absent key (redis/command/multi.h). */
static struct bytes watch_of(uint32_t g, struct buf *out)
{
    struct watch first = {0};
    buf_u32(out, 0);
    buf_u64(out, 0);
    buf_u64(out, watch_begin(&first, 0, 0, group_key(g), false));
    buf_u8(out, 0);
    buf_blob(out, group_key(g));
    watch_clear(&first);
    return buf_bytes(out);
}

static void args_make(struct command_args *c, const struct xrequest *a)
{
    struct bytes n, data = pool_bytes(a->data);
    *c = (struct command_args){.args = {c->v, 3}};
    txn_put_id(&c->id, id_of_txn(a->txn));
    buf_u64(&c->number, start_of_txn(a->txn));
    buf_u64(&c->number, token_of(a));
    buf_u64(&c->number, 0);
    buf_u64(&c->number, a->commit);
    if (access_of(a->txn, a->group) == 's')
        search_page(a->group, a->txn, a->exclusive, &c->page, &c->items);
    else
        group_items(a->group, a->exclusive || strchr("oc", access_of(a->txn, a->group)), &c->items);
    n = buf_bytes(&c->number);
    c->v[0] = BYTES("SYNOD"), c->v[1] = bytes_str(command_text[a->kind]),
    c->v[2] = buf_bytes(&c->id);
    if (a->kind == LOCK) {
        c->args.count = 10;
        c->v[3] = bytes_of(n.data, 8), c->v[4] = bytes_of(n.data + 8, 8);
        c->v[5] = buf_bytes(&c->page);
        c->v[7] = bytes_of(n.data + 16, 8), c->v[9] = buf_bytes(&c->items);
        if (strchr("pq", access_of(a->txn, a->group))) make_lock_pass(c);
        if (access_of(a->txn, a->group) == 'o') make_lock_optional(c);
        if (access_of(a->txn, a->group) == 'c') c->v[8] = watch_of(a->group, &c->page);
    } else if (a->kind == FINISH) {
        c->args.count = 4;
        c->v[3] = bytes_of(n.data + 24, 8);
    } else if (a->kind <= PREPARE) {
        c->args.count = a->kind == APPLY ? 6 : a->kind == PREPARE ? 5 : 4;
        c->v[3] = bytes_of(n.data + 8, 8), c->v[4] = data, c->v[5] = buf_bytes(&c->items);
    }
}

static void args_free(struct command_args *c)
{
    buf_deinit(&c->id), buf_deinit(&c->number), buf_deinit(&c->items), buf_deinit(&c->page);
}

/* ---- decoding replies ---- */

/* Decodes the reply to LOCK: token, now and newest, followed by one range that may contain the
 * key's row (shard/remote_rows.h). */
static void take_locked(struct xrequest *a, struct bytes reply)
{
    struct reader r = reader_of(reply);
    while (reader_remaining(&r) && reader_u8(&r) != '\n') {
    }
    uint64_t token = reader_u64(&r);
    uint64_t flags = reader_u64(&r);
    bool skipped = flags & TXN_LOCK_SKIPPED, changed = flags & TXN_LOCK_WATCH_FAILED;
    (void)reader_u64(&r);
    if (changed) (void)reader_blob(&r);
    if (changed && w->group[a->group].is_watched) violate("a watch has failed without a cause");
    (void)reader_blob(&r); /* the skipped item, or the start of the range */
    if (!skipped) (void)reader_blob(&r);
    if (strchr("oc", access_of(a->txn, a->group))) a->exclusive = !skipped && !changed;
    a->data = 0;
    if (!skipped && reader_u32(&r)) {
        bool is_page = page_of(reader_blob(&r)).type;
        a->data = pool_id(keys_suffix(reader_blob(&r), is_page ? 2 : 0));
    }
    const struct lock_owner *o = locks_find(&table, id_of_txn(a->txn));
    ASSERT(!r.bad && o && o->token == token);
    a->got = SESSION_LIVE;
}

/* Converts the reply to GET back into the row that it was read from (redis/encoding/object.h). */
static void take_value(struct xrequest *a, struct bytes reply)
{
    struct buf row = {0};
    struct reader r = reader_of(reply);
    while (reader_u8(&r) != '\n') {
    }
    if (reader_remaining(&r) > 2) {
        buf_append(&row, "\1\0", 2);
        buf_append_bytes(&row, reader_take(&r, reader_remaining(&r) - 2));
    }
    a->data = pool_id(buf_bytes(&row));
    buf_deinit(&row);
}

static void take_reply(struct xrequest *a, struct bytes reply)
{
    ASSERT(reply.size > 2);
    if (a->kind >= APPEND) {
        ASSERT(reply.data[0] != '-');
        a->reply = R_OK;
        if (a->kind == GET) take_value(a, reply);
        return;
    }
    switch (reply.data[0]) {
    case '+': a->reply = R_OK; break;
    case ':':
        a->reply = reply.data[1] == '1'   ? R_TRUE
                   : reply.data[1] == '2' ? R_TWO
                   : reply.data[1] == '-' ? R_NONE_KNOWN
                                          : R_FALSE;
        break;
    case '$':
        a->reply = R_OK;
        take_locked(a, reply);
        break;
    default: a->reply = memcmp(reply.data, "-TXNLOST", 8) == 0 ? R_TXNLOST : R_ERROR;
    }
}

/* ---- evaluation ---- */

static void log_add(uint32_t g, uint32_t t)
{
    struct xgroup *x = &w->group[g];
    struct xentry e = {.txn = (uint8_t)t};
    struct reader r = reader_of(buf_bytes(&view.effects));
    struct effect f;
    uint32_t saw = 0;
    struct bytes was = pool_bytes(cell_now(x, 1 + t, &saw));
    bool put = false, del = false;
    while (effects_next(&r, &f) == 1) {
        if (f.op == EFFECT_COUNT) continue;
        ASSERT(f.op == EFFECT_PUT || f.op == EFFECT_DEL);
        ASSERT(e.count < 2);
        e.cell[e.count] = (uint8_t)cell_of(g, f.key);
        e.value[e.count] = f.op == EFFECT_PUT ? pool_id(f.value) : 0;
        put |= e.cell[e.count] == 0;
        del |= f.op == EFFECT_DEL && was.size && was.data[0] == TXN_PREPARED;
        e.count++;
    }
    x->is_watched &= !put;
    e.kind = put ? E_APPLIES : del ? E_ABORTS : E_OTHER;
    ASSERT(x->pending < PENDING);
    x->log[x->pending++] = e;
}

/* Fails the waiting LOCKs of t, because they must not reopen a transaction that has ended. */
static void cancel_waiting_locks(uint32_t g, uint32_t t)
{
    for (uint32_t i = 0; i < w->request_count; i++) {
        struct xrequest *a = &w->request[i];
        if (a->stage != WAITING || a->kind != LOCK || a->group != g || a->txn != t) continue;
        a->stage = REPLIED;
        a->reply = R_TXNLOST;
    }
}

static void evaluate(struct xrequest *a, const struct cmd_args *args)
{
    struct source from = {&w->group[a->group], a->group, 0};
    struct view_source source = {source_get, source_range, &from};
    struct reply out = {&reply_text, 2};
    buf_clear(&reply_text);
    view_begin(&view, &source, 0, 0, 0, slot_lo(a->group), slot_lo(a->group + 1));
    view.leader.locks = &table;
    struct watch watch = {0};
    if (from.group->is_watched) (void)watch_begin(&watch, 0, 0, group_key(a->group), false);
    view.leader.watch = &watch;
    command[a->kind]->fn(&view, args, &out);
    view.leader.watch = NULL;
    watch_clear(&watch);
    ASSERT(!view.missed && !view.refused);
    take_reply(a, buf_bytes(&reply_text));
    if (view_wrote(&view)) {
        log_add(a->group, a->txn);
        from.saw = w->group[a->group].pending;
    }
    if (a->kind < APPEND)
        from.saw =
            (uint32_t)txn_evaluated(&table, command[a->kind], args, view_wrote(&view), from.saw, 0);
    a->place = (uint8_t)from.saw;
    a->stage = from.saw && !MUTANT(reply_before_chosen) ? HELD : REPLIED;
}

/* As node/replica/txn_locks.c does, but without the claims of waiting requests. */
static void take_optional_lock(const struct cmd_args *args)
{
    struct lock_args lock = lock_args_decode(args);
    struct lock_request request;
    if (!lock.optional.size || !txn_lock_request(&table, &lock, &request)) return;
    request.items = lock.optional;
    if (!locks_any_conflict(&table, &request))
        (void)locks_take(&table, request.id, request.start, request.items, 0);
}

void group_deliver(struct xrequest *a)
{
    struct command_args c;
    uint8_t group = a->group, txn = a->txn, kind = a->kind;
    table_load(group);
    args_make(&c, a);
    if (kind >= APPEND) args_make_plain(&c, a);
    bool ignores_locks = kind != LOCK && MUTANT(txn_command_ignores_locks);
    if (ignores_locks || txn_admits(NULL, &table, command[kind], &c.args, 0, 0)) {
        if (kind == LOCK) take_optional_lock(&c.args);
        evaluate(a, &c.args);
        if (narrate)
            printf("      -> %.*s\n", (int)(reply_text.size > 30 ? 3 : reply_text.size - 2),
                   reply_text.data);
    } else {
        a->stage = WAITING;
    }
    args_free(&c);
    bool done = a->stage != WAITING;
    table_store(group);
    if (done && (kind == FINISH || kind == RESOLVE)) cancel_waiting_locks(group, txn);
}

/* ---- the log ---- */

static void entry_apply(struct xgroup *x, const struct xentry *e)
{
    for (uint32_t k = 0; k < e->count; k++) x->cell[e->cell[k]] = e->value[k];
}

void group_choose(uint32_t g, uint32_t count)
{
    struct xgroup *x = &w->group[g];
    struct xentry chosen[PENDING];
    memcpy(chosen, x->log, sizeof chosen);
    for (uint32_t i = 0; i < count; i++) entry_apply(x, &chosen[i]);
    x->pending = (uint8_t)(x->pending - count);
    memmove(x->log, x->log + count, x->pending * sizeof x->log[0]);
    memset(x->log + x->pending, 0, (PENDING - x->pending) * sizeof x->log[0]);
    for (uint32_t t = 0; t < bound.txns; t++)
        x->owner[t].sees = (uint8_t)(x->owner[t].sees > count ? x->owner[t].sees - count : 0);
    for (uint32_t i = 0; i < w->request_count; i++) {
        struct xrequest *a = &w->request[i];
        if (a->group != g || a->stage != HELD) continue;
        a->place = (uint8_t)(a->place > count ? a->place - count : 0);
        if (!a->place) a->stage = REPLIED;
    }
    for (uint32_t i = 0; i < count; i++) group_chosen(g, &chosen[i]);
}

/* Restores the locks of t from its stored record alone, as node/replica/txn_locks.c does. */
static void restore(uint32_t g, uint32_t t)
{
    struct bytes record = pool_bytes(w->group[g].cell[1 + t]);
    struct txn_record r;
    struct txn_id id;
    if (!record.size) return;
    bool valid = txn_row_id(name_bytes(&cell_name[g][1 + t]), &id) && txn_record_get(record, &r);
    ASSERT(valid && txn_equal(id, id_of_txn(t)));
    enum lock_state state = r.state == TXN_PREPARED ? LOCK_PREPARED : LOCK_DECIDED;
    (void)locks_restore(&table, id, r.start, state, r.items, record, 0);
}

/* Unchosen entries beyond `keep` are lost, and so are unprepared lock owners. Requests that had no
 * effect are resent to the new leader if their sender is still alive. */
void group_change(uint32_t g, uint32_t keep)
{
    struct xgroup *x = &w->group[g];
    group_choose(g, keep);
    x->pending = x->is_watched = 0;
    memset(x->log, 0, sizeof x->log);
    for (uint32_t t = 0; t < bound.txns; t++) group_session_lost(g, t);
    for (uint32_t i = 0; i < w->request_count; i++) {
        struct xrequest *a = &w->request[i];
        if (a->group != g || (a->stage != WAITING && a->stage != HELD)) continue;
        a->stage = a->reply_to == TO_NONE ? NOWHERE : SENT;
        a->place = a->reply = a->got = 0;
        if (a->kind == LOCK || a->kind == GET) a->data = 0;
    }
    memset(x->owner, 0, sizeof x->owner);
    locks_clear(&table);
    table.tokens = TXNS;
    for (uint32_t t = 0; t < bound.txns && !MUTANT(txn_locks_not_restored); t++) restore(g, t);
    table_store(g);
}

void group_drop_open(uint32_t g, uint32_t t)
{
    table_load(g);
    locks_drop(&table, locks_find(&table, id_of_txn(t)));
    table_store(g);
}
