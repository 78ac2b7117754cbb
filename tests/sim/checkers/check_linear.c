#include "sim/checkers/check_linear.h"

#include "base/array.h"
#include "base/assert.h"
#include "base/hash.h"
#include "base/map.h"
#include "base/mem.h"

#include <stdlib.h>

/* ---- histories ---- */

/* The model stores a number as an integer, so that it can be incremented, and any other value as
 * the index of an interned string, so that values compare in one step. This is safe because strict
 * decimal parsing accepts only one spelling of each number. */
enum { ABSENT, NUMBER, TEXT };

struct value {
    int64_t n; /* the number, or the index of the text; 0 if absent */
    uint32_t kind;
    uint32_t text; /* index of the original bytes, for printing; ignored in comparisons */
};

struct item {
    uint32_t key, client; /* key: index of the interned key name */
    uint8_t kind, outcome;
    struct value argument, expected, result;
    uint64_t call, ret;
};

struct text {
    struct buf bytes;
    uint32_t index;
    struct text *next; /* next string with the same hash */
};

struct check_history {
    struct item *items;
    size_t count, capacity;
    struct text **texts;
    size_t text_count, text_capacity;
    struct map text_of; /* maps a hash to a chain of struct text */
};

struct check_history *check_new(void)
{
    return mem_zalloc(sizeof(struct check_history));
}

void check_free(struct check_history *h)
{
    if (!h) return;
    for (size_t i = 0; i < h->text_count; i++) {
        buf_deinit(&h->texts[i]->bytes);
        mem_free(h->texts[i]);
    }
    map_deinit(&h->text_of);
    mem_free(h->texts);
    mem_free(h->items);
    mem_free(h);
}

/* Interns a string and returns its index. Equal strings get the same index. */
static uint32_t text_index(struct check_history *h, struct bytes bytes)
{
    uint64_t hash = hash64(bytes, 0);
    struct text *first = map_get(&h->text_of, hash), *t;
    for (t = first; t; t = t->next)
        if (bytes_equal(buf_bytes(&t->bytes), bytes)) return t->index;

    ARRAY_RESERVE(h->texts, h->text_capacity, h->text_count + 1);
    t = mem_zalloc(sizeof *t);
    buf_append_bytes(&t->bytes, bytes);
    t->index = (uint32_t)h->text_count;
    t->next = first;
    h->texts[h->text_count++] = t;
    map_put(&h->text_of, hash, t);
    return t->index;
}

static struct value value_of(struct check_history *h, struct check_value v)
{
    struct value value = {0, ABSENT, 0};
    if (!v.present) return value;
    value.text = text_index(h, v.bytes);
    value.kind = bytes_to_i64(v.bytes, &value.n) ? NUMBER : TEXT;
    if (value.kind == TEXT) value.n = value.text;
    return value;
}

static struct check_value value_given(const struct check_history *h, struct value v)
{
    if (v.kind == ABSENT) return CHECK_NIL;
    return check_value(buf_bytes(&h->texts[v.text]->bytes));
}

static bool has_argument(uint8_t kind)
{
    return kind != CHECK_READ && kind != CHECK_DELETE && kind != CHECK_TAKE;
}

bool check_add(struct check_history *h, const struct check_op *op)
{
    struct item item = {.client = op->client, .kind = op->kind, .outcome = op->outcome};
    int64_t n;

    if (op->kind >= CHECK_KINDS || op->outcome > CHECK_UNKNOWN) return false;
    if (has_argument(op->kind) && !op->argument.present) return false;
    if (op->kind == CHECK_ADD && !bytes_to_i64(op->argument.bytes, &n)) return false;
    item.call = op->call;
    item.ret = op->outcome == CHECK_OK ? op->ret : UINT64_MAX;
    if (item.ret < item.call) return false;

    item.key = text_index(h, op->key);
    if (has_argument(op->kind)) item.argument = value_of(h, op->argument);
    if (op->kind == CHECK_CAS) item.expected = value_of(h, op->expected);
    if (op->outcome == CHECK_OK && op->kind != CHECK_WRITE) item.result = value_of(h, op->result);
    ARRAY_RESERVE(h->items, h->capacity, h->count + 1);
    h->items[h->count++] = item;
    return true;
}

size_t check_count(const struct check_history *h)
{
    return h->count;
}

static struct check_op item_op(const struct check_history *h, const struct item *i)
{
    return (struct check_op){
        .key = buf_bytes(&h->texts[i->key]->bytes),
        .client = i->client,
        .kind = i->kind,
        .outcome = i->outcome,
        .argument = value_given(h, i->argument),
        .expected = value_given(h, i->expected),
        .result = value_given(h, i->result),
        .call = i->call,
        .ret = i->ret,
    };
}

struct check_op check_get(const struct check_history *h, size_t i)
{
    ASSERT(i < h->count);
    return item_op(h, &h->items[i]);
}

/* ---- the model ---- */

static bool same(struct value a, struct value b)
{
    return a.kind == b.kind && a.n == b.n;
}

static bool is_flag(struct value v, bool flag)
{
    return v.kind == NUMBER && v.n == flag;
}

/* Applies `op` to the value `old` and stores the new value in *now. Returns true if the recorded
 * reply matches, or if `wildcard` is set. An increment that would fail leaves the value unchanged
 * and matches only a wildcard. */
static bool model_step(const struct item *op, bool wildcard, struct value old, struct value *now)
{
    static const struct value absent = {0, ABSENT, 0};
    bool present = old.kind != ABSENT;

    *now = old;
    switch (op->kind) {
    case CHECK_READ: return wildcard || same(op->result, old);
    case CHECK_WRITE: *now = op->argument; return true;
    case CHECK_PUT: *now = op->argument; return wildcard || is_flag(op->result, !present);
    case CHECK_CREATE:
        if (!present) *now = op->argument;
        return wildcard || is_flag(op->result, !present);
    case CHECK_SWAP: *now = op->argument; return wildcard || same(op->result, old);
    case CHECK_CAS:
        if (same(op->expected, old)) *now = op->argument;
        return wildcard || is_flag(op->result, same(op->expected, old));
    case CHECK_DELETE: *now = absent; return wildcard || is_flag(op->result, present);
    case CHECK_TAKE: *now = absent; return wildcard || same(op->result, old);
    case CHECK_ADD:
        if (old.kind == TEXT) return wildcard;
        if (__builtin_add_overflow(old.n, op->argument.n, &now->n)) {
            *now = old;
            return wildcard;
        }
        now->kind = NUMBER;
        return wildcard || same(op->result, *now);
    default: ASSERT(false); return false;
    }
}

/* Returns true if the recorded reply proves that the operation changed nothing, wherever it is
 * linearized. */
static bool changes_nothing(const struct item *op)
{
    switch (op->kind) {
    case CHECK_READ: return true;
    case CHECK_CREATE:
    case CHECK_DELETE: return is_flag(op->result, false);
    case CHECK_CAS: return is_flag(op->result, false) || same(op->argument, op->expected);
    case CHECK_SWAP: return same(op->argument, op->result);
    case CHECK_TAKE: return op->result.kind == ABSENT;
    default: return false;
    }
}

/* ---- the search ---- */

#define CACHE_BYTES_MAX ((size_t)256 << 20)

/* A call or return in the time-ordered list of operations that are not linearized yet. */
struct event {
    struct event *prev, *next;
    struct event *match; /* for a call, its return if it has one; otherwise NULL */
    uint32_t op;
    bool is_call;
};

/* An operation on the key being checked, in call order. Completed and unknown operations are
 * numbered separately, because the linearized set is dense for the former (a prefix plus a few
 * more) and sparse for the latter. */
struct op {
    const struct item *item;
    /* known: it completed; no_change: its reply proves that it changed nothing */
    bool known, no_change;
    uint32_t rank; /* index among the completed operations, or among the unknown ones */
};

struct frame {
    struct event *call;
    struct value before;
    bool forced; /* linearized by rule C1 */
};

struct set {
    uint64_t *words;
    uint32_t first, last; /* words before first are full; words after last are empty */
};

struct search {
    struct op *ops;
    uint32_t count, known;
    struct event *events;
    struct event head;
    struct frame *stack;
    uint32_t depth, done; /* done: number of completed operations that are linearized */
    struct set linear[2]; /* linearized operations: [0] unknown, [1] completed */
    struct value value;
    uint64_t steps, budget;

    /* The cache of visited states uses open addressing, and 0 marks a free slot. The key of slot i
     * is in `keys` at offsets[i]. */
    uint64_t *hashes;
    size_t *offsets;
    size_t cache_mask, cache_count;
    struct buf keys, key;

    uint32_t best_done, best_depth; /* size of the longest partial order found */
    uint32_t *best; /* the operations of that order; NULL if no explanation is needed */
    struct value best_value;
};

static int event_compare(const void *a, const void *b, void *ctx)
{
    const struct event *x = a, *y = b;
    const struct op *ops = ctx;
    uint64_t at = x->is_call ? ops[x->op].item->call : ops[x->op].item->ret;
    uint64_t bt = y->is_call ? ops[y->op].item->call : ops[y->op].item->ret;
    if (at != bt) return at < bt ? -1 : 1;
    /* equal times count as overlapping */
    if (x->is_call != y->is_call) return x->is_call ? -1 : 1;
    return (x->op > y->op) - (x->op < y->op);
}

/* Loads the key's operations that were called by the time `until`. Those that return later are
 * treated as having an unknown outcome. */
static void search_ops(struct search *s, const struct item **items, uint32_t count, uint64_t until)
{
    uint32_t rank[2] = {0, 0};
    s->ops = mem_alloc((count + 1) * sizeof *s->ops);
    for (uint32_t i = 0; i < count && items[i]->call <= until; i++) {
        bool known = items[i]->outcome == CHECK_OK && items[i]->ret <= until;
        if (!known && items[i]->kind == CHECK_READ)
            continue; /* rule C2: a read never changes the state */
        s->ops[s->count++] =
            (struct op){items[i], known, known && changes_nothing(items[i]), rank[known]++};
    }
    s->known = rank[true];
    for (int k = 0; k < 2; k++)
        s->linear[k].words = mem_zalloc((rank[k] / 64 + 1) * sizeof(uint64_t));
}

static void search_events(struct search *s)
{
    uint32_t n = 0, total = s->count + s->known;
    s->events = mem_zalloc((total + 1) * sizeof *s->events);
    for (uint32_t i = 0; i < s->count; i++) {
        s->events[n++] = (struct event){.op = i, .is_call = true};
        if (s->ops[i].known) s->events[n++] = (struct event){.op = i, .is_call = false};
    }
    ASSERT(n == total);
    qsort_r(s->events, total, sizeof *s->events, event_compare, s->ops);

    struct event **calls = mem_zalloc((s->count + 1) * sizeof(struct event *)), *last = &s->head;
    for (uint32_t i = 0; i < total; i++) {
        struct event *e = &s->events[i];
        e->prev = last;
        last->next = e;
        last = e;
        if (e->is_call)
            calls[e->op] = e;
        else
            calls[e->op]->match = e;
    }
    mem_free(calls);
}

static void search_init(struct search *s, const struct item **items, uint32_t count, uint64_t until,
                        uint64_t budget)
{
    *s = (struct search){.budget = budget};
    search_ops(s, items, count, until);
    search_events(s);
    s->stack = mem_alloc((s->count + 1) * sizeof *s->stack);
    s->cache_mask = 1023;
    s->hashes = mem_zalloc((s->cache_mask + 1) * sizeof *s->hashes);
    s->offsets = mem_alloc((s->cache_mask + 1) * sizeof *s->offsets);
}

static void search_deinit(struct search *s)
{
    mem_free(s->ops);
    mem_free(s->events);
    mem_free(s->stack);
    mem_free(s->linear[0].words);
    mem_free(s->linear[1].words);
    mem_free(s->hashes);
    mem_free(s->offsets);
    mem_free(s->best);
    buf_deinit(&s->keys);
    buf_deinit(&s->key);
}

static void set_add(struct set *s, uint32_t i)
{
    s->words[i / 64] |= (uint64_t)1 << i % 64;
    /* terminates because the last word is never full */
    while (s->words[s->first] == UINT64_MAX) s->first++;
    if (i / 64 > s->last) s->last = i / 64;
}

static void set_remove(struct set *s, uint32_t i)
{
    s->words[i / 64] &= ~((uint64_t)1 << i % 64);
    if (i / 64 < s->first) s->first = i / 64;
    while (s->last > 0 && s->words[s->last] == 0) s->last--;
}

static void unlink_event(struct event *e)
{
    e->prev->next = e->next;
    if (e->next) e->next->prev = e->prev;
}

static void relink_event(struct event *e)
{
    e->prev->next = e;
    if (e->next) e->next->prev = e;
}

static void linearize(struct search *s, struct event *call, struct value now, bool forced)
{
    const struct op *op = &s->ops[call->op];
    ASSERT(call->is_call && s->depth < s->count);
    s->stack[s->depth++] = (struct frame){call, s->value, forced};
    s->value = now;
    s->done += op->known;
    set_add(&s->linear[op->known], op->rank);
    unlink_event(call);
    if (call->match) unlink_event(call->match);
}

static struct frame undo(struct search *s)
{
    struct frame f = s->stack[--s->depth];
    const struct op *op = &s->ops[f.call->op];
    if (f.call->match) relink_event(f.call->match); /* in the reverse order of unlinking */
    relink_event(f.call);
    set_remove(&s->linear[op->known], op->rank);
    s->done -= op->known;
    s->value = f.before;
    return f;
}

static void key_set(struct buf *out, const struct set *s)
{
    uint32_t words = s->last >= s->first ? s->last - s->first + 1 : 0;
    buf_u32(out, s->first);
    buf_u32(out, words);
    if (words) buf_append(out, s->words + s->first, words * sizeof(uint64_t));
}

static void cache_grow(struct search *s)
{
    size_t mask = s->cache_mask * 2 + 1;
    uint64_t *hashes = mem_zalloc((mask + 1) * sizeof *hashes);
    size_t *offsets = mem_alloc((mask + 1) * sizeof *offsets);
    for (size_t i = 0; i <= s->cache_mask; i++) {
        if (!s->hashes[i]) continue;
        size_t at = s->hashes[i] & mask;
        while (hashes[at]) at = (at + 1) & mask;
        hashes[at] = s->hashes[i];
        offsets[at] = s->offsets[i];
    }
    mem_free(s->hashes);
    mem_free(s->offsets);
    s->hashes = hashes;
    s->offsets = offsets;
    s->cache_mask = mask;
}

/* Records the search state that results from linearizing `op` with new value `now`. Returns false
 * if that state was already visited. */
static bool cache_add(struct search *s, const struct op *op, struct value now)
{
    s->steps++;
    buf_clear(&s->key);
    set_add(&s->linear[op->known], op->rank);
    for (int k = 0; k < 2; k++) key_set(&s->key, &s->linear[k]);
    set_remove(&s->linear[op->known], op->rank);
    buf_u64(&s->key, (uint64_t)now.n);
    buf_u8(&s->key, (uint8_t)now.kind);

    uint64_t hash = hash64(buf_bytes(&s->key), 0);
    if (!hash) hash = 1;
    size_t at = hash & s->cache_mask;
    for (; s->hashes[at]; at = (at + 1) & s->cache_mask) {
        /* Keys encode their own length, so comparing this many bytes decides equality. */
        const uint8_t *old = s->keys.data + s->offsets[at];
        if (s->hashes[at] == hash && s->keys.size - s->offsets[at] >= s->key.size &&
            memcmp(old, s->key.data, s->key.size) == 0)
            return false;
    }
    s->hashes[at] = hash;
    s->offsets[at] = s->keys.size;
    buf_append_bytes(&s->keys, buf_bytes(&s->key));
    if (++s->cache_count * 2 > s->cache_mask) cache_grow(s);
    return true;
}

/* Applies rule C1 as often as possible. */
static void linearize_forced(struct search *s)
{
    struct event *e = s->head.next;
    while (e && e->is_call) {
        struct value now;
        const struct op *op = &s->ops[e->op];
        if (op->no_change && model_step(op->item, false, s->value, &now)) {
            ASSERT(same(now, s->value));
            linearize(s, e, now, true);
            /* Restarts, because removing this operation's return may expose more calls. */
            e = s->head.next;
        } else {
            e = e->next;
        }
    }
}

/* Returns true if the operation's new value does not depend on the old one. */
static bool overwrites(const struct item *op)
{
    return op->kind != CHECK_CREATE && op->kind != CHECK_CAS && op->kind != CHECK_ADD;
}

/* Linearizes the first completed (`known`) or unknown operation at or after `e` that is allowed
 * next and leads to an unvisited state. Returns false if there is none before the first return. */
static bool linearize_first(struct search *s, struct event *e, bool known)
{
    bool follows_unknown = s->depth && !s->ops[s->stack[s->depth - 1].call->op].known;
    for (; e && e->is_call; e = e->next) {
        struct value now;
        const struct op *op = &s->ops[e->op];
        if (op->known != known || op->no_change) continue;
        if (!known && follows_unknown && overwrites(op->item)) continue; /* rule C3 */
        if (!model_step(op->item, !known, s->value, &now)) continue;
        if (!op->known && same(now, s->value)) continue; /* rule C2 */
        if (!cache_add(s, op, now)) continue;
        linearize(s, e, now, false);
        return true;
    }
    return false;
}

/* Linearizes the candidate that follows `tried`, or the first one if that is NULL. Completed
 * operations come first, because most unknown ones never took effect. */
static bool linearize_next(struct search *s, const struct event *tried)
{
    if (tried && !s->ops[tried->op].known) return linearize_first(s, tried->next, false);
    return linearize_first(s, tried ? tried->next : s->head.next, true) ||
           linearize_first(s, s->head.next, false);
}

static void note_best(struct search *s)
{
    if (!s->best || s->done < s->best_done || (s->done == s->best_done && s->best_depth)) return;
    s->best_done = s->done;
    s->best_depth = s->depth;
    s->best_value = s->value;
    for (uint32_t i = 0; i < s->depth; i++) s->best[i] = s->stack[i].call->op;
}

static enum check_verdict search_run(struct search *s)
{
    do {
        const struct event *tried = NULL;
        linearize_forced(s);
        while (s->done < s->known && !linearize_next(s, tried)) {
            struct frame f;
            note_best(s);
            do {
                if (s->depth == 0) return CHECK_VIOLATION;
                f = undo(s);
            } while (f.forced);
            tried = f.call;
        }
        if (s->steps > s->budget || s->keys.size > CACHE_BYTES_MAX) return CHECK_TOO_HARD;
    } while (s->done < s->known);
    return CHECK_LINEARIZABLE;
}

/* ---- verdicts and explanations ---- */

static enum check_verdict check_prefix(const struct item **items, uint32_t count, uint64_t until,
                                       uint64_t budget)
{
    struct search s;
    search_init(&s, items, count, until, budget);
    enum check_verdict verdict = search_run(&s);
    search_deinit(&s);
    return verdict;
}

static int u64_compare(const void *a, const void *b)
{
    const uint64_t *x = a, *y = b;
    return (*x > *y) - (*x < *y);
}

/* Returns the time of the first return at which the history stops being linearizable. Bisection
 * works because every prefix of a linearizable history is linearizable. A prefix that is too hard
 * counts as linearizable, which can only lengthen the result. */
static uint64_t shortest_failing_prefix(const struct item **items, uint32_t count, uint64_t budget)
{
    uint64_t *returns = mem_alloc((count + 1) * sizeof *returns);
    uint32_t n = 0;
    for (uint32_t i = 0; i < count; i++)
        if (items[i]->outcome == CHECK_OK) returns[n++] = items[i]->ret;
    qsort(returns, n, sizeof *returns, u64_compare);

    ASSERT(n > 0);
    uint32_t lo = 0, hi = n - 1; /* the prefix up to returns[hi] is not linearizable */
    while (lo < hi) {
        uint32_t mid = lo + (hi - lo) / 2;
        if (check_prefix(items, count, returns[mid], budget) == CHECK_VIOLATION)
            hi = mid;
        else
            lo = mid + 1;
    }
    uint64_t until = returns[hi];
    mem_free(returns);
    return until;
}

#define LINES_MAX 64

/* Prints an operation as of the end of the prefix, with an unknown outcome if it returned later. */
static void explain_op(const struct check_history *h, const struct op *op, const char *lead,
                       struct buf *out)
{
    struct check_op shown = item_op(h, op->item);
    if (!op->known) shown.outcome = CHECK_UNKNOWN;
    buf_printf(out, "%s", lead);
    check_write_op(&shown, out);
}

static void explain_value(const struct check_history *h, struct value v, struct buf *out)
{
    if (v.kind == ABSENT) {
        buf_printf(out, "absent");
    } else if (v.kind == NUMBER) {
        buf_printf(out, "%lld", (long long)v.n);
    } else {
        struct bytes b = buf_bytes(&h->texts[v.n]->bytes);
        buf_printf(out, "'%.*s'", b.size < 100 ? (int)b.size : 100, (const char *)b.data);
    }
}

static void explain_order(const struct check_history *h, const struct search *s, struct buf *out)
{
    bool *placed = mem_zalloc(s->count + 1);
    uint32_t from = s->best_depth > 10 ? s->best_depth - 10 : 0, missing = 0;

    buf_printf(out,
               "# The longest valid order found has %u of the %u completed operations; after it "
               "the value is ",
               s->best_done, s->known);
    explain_value(h, s->best_value, out);
    buf_printf(out, ". It ends with:\n");
    for (uint32_t i = 0; i < s->best_depth; i++) {
        placed[s->best[i]] = true;
        if (i >= from) explain_op(h, &s->ops[s->best[i]], "#   ", out);
    }
    buf_printf(out, "# Completed operations that do not fit into this order:\n");
    for (uint32_t i = 0; i < s->count && missing < 10; i++) {
        if (placed[i] || !s->ops[i].known) continue;
        explain_op(h, &s->ops[i], "#   ", out);
        missing++;
    }
    mem_free(placed);
}

static void explain(const struct check_history *h, const struct item **items, uint32_t count,
                    uint64_t budget, struct buf *out)
{
    struct search s;
    search_init(&s, items, count, shortest_failing_prefix(items, count, budget), budget);
    s.best = mem_alloc((s.count + 1) * sizeof *s.best);
    enum check_verdict verdict = search_run(&s);
    ASSERT(verdict == CHECK_VIOLATION);

    uint32_t from = s.count > LINES_MAX ? s.count - LINES_MAX : 0;
    struct bytes key = buf_bytes(&h->texts[items[0]->key]->bytes);
    buf_printf(out, "# Key '%.*s' is not linearizable: %u operations (of %u) show it",
               key.size < 100 ? (int)key.size : 100, (const char *)key.data, s.count, count);
    if (from) buf_printf(out, "; the last %u of them", LINES_MAX);
    buf_printf(out, ":\n");
    for (uint32_t i = from; i < s.count; i++) explain_op(h, &s.ops[i], "", out);
    explain_order(h, &s, out);
    search_deinit(&s);
}

static int item_compare(const void *a, const void *b)
{
    const struct item *x = *(const struct item *const *)a, *y = *(const struct item *const *)b;
    if (x->key != y->key) return x->key < y->key ? -1 : 1;
    if (x->call != y->call) return x->call < y->call ? -1 : 1;
    return (x > y) - (x < y); /* keeps insertion order */
}

enum check_verdict check_linearizable(const struct check_history *h, uint64_t budget,
                                      struct buf *explanation)
{
    enum check_verdict worst = CHECK_LINEARIZABLE;
    const struct item **items = mem_alloc((h->count + 1) * sizeof(struct item *));

    if (explanation) buf_clear(explanation);
    for (size_t i = 0; i < h->count; i++) items[i] = &h->items[i];
    qsort(items, h->count, sizeof(struct item *), item_compare);
    for (size_t from = 0, to; from < h->count && worst != CHECK_VIOLATION; from = to) {
        for (to = from; to < h->count && items[to]->key == items[from]->key; to++) continue;
        enum check_verdict verdict =
            check_prefix(items + from, (uint32_t)(to - from), UINT64_MAX, budget);
        if (verdict == CHECK_LINEARIZABLE) continue;
        worst = verdict;
        if (!explanation) continue;
        buf_clear(explanation);
        if (verdict == CHECK_VIOLATION) {
            explain(h, items + from, (uint32_t)(to - from), budget, explanation);
        } else {
            struct bytes key = buf_bytes(&h->texts[items[from]->key]->bytes);
            buf_printf(explanation, "# Key '%.*s': no verdict within %llu steps\n",
                       key.size < 100 ? (int)key.size : 100, (const char *)key.data,
                       (unsigned long long)budget);
        }
    }
    mem_free(items);
    return worst;
}
