#include "sim/workloads/visibility.h"

#include "ring/slot.h"
#include "sim/workloads/client.h"
#include "sim/workloads/reply.h"

#define KEYS 3

enum ask {
    ASK_WRITE,
    ASK_DELETE,
    ASK_KEYS,
    ASK_SLOT,
    ASK_READ,
    ASK_ALL,
    ASK_SCAN,
    ASK_COUNT,
    ASK_SIZE,
    ASK_RANDOM
};
static const char *const ask_names[] = {"MSET",          "DEL",           "KEYS", "GETKEYSINSLOT",
                                        "GET, READONLY", "KEYS in MULTI", "SCAN", "COUNTKEYSINSLOT",
                                        "DBSIZE",        "RANDOMKEY"};

struct acked {
    uint64_t at;
    int64_t value;
};

/* After a write without an answer, and once it was seen that they are deleted, other keys take the
 * place of these. */
struct family {
    uint32_t number; /* of all that there ever were */
    char key[KEYS][CALLER_KEY_MAX];
    int64_t value;    /* of all its keys; 0: they are not there */
    bool going;       /* they are being deleted, */
    bool deleted;     /* or that is done */
    struct buf acked; /* struct acked: its writes */
};

/* What was read of a family's keys, or written to them, on this connection. What was seen of one
 * key says nothing of the others: a READONLY read of another group may be older. */
struct top {
    uint32_t family;
    int64_t value[KEYS];
};

struct onlooker {
    struct family family;
    uint32_t life; /* of its connection, when it had seen `top` */
    struct top top[CALLERS_MAX];
    uint32_t stale_life, wrote_life; /* when it last said READONLY, and wrote */
    enum ask what;
    uint64_t asked_at;
    uint32_t of, family_asked, key, lag_ms; /* ASK_READ: of whom */
};

struct onlookers {
    struct callers callers; /* the id of one is that of its onlooker */
    struct onlooker onlooker[CALLERS_MAX];
    uint32_t families;
    bool quiet;
};

static uint64_t draw(struct onlookers *o, uint64_t min, uint64_t max)
{
    return callers_draw(&o->callers, min, max);
}

static void family_begin(struct onlookers *o, struct family *f)
{
    char prefix[CALLER_KEY_MAX / 2];
    f->number = ++o->families;
    f->value = 0;
    f->going = f->deleted = false;
    buf_clear(&f->acked);
    snprintf(prefix, sizeof prefix, "seen%u", f->number);
    for (uint32_t k = 0; k < KEYS; k++) caller_key(f->key[k], prefix, k, KEYS);
}

/* ---- requests ---- */

static void put_family(struct caller *c, const char *name, const struct family *f, int64_t value)
{
    char text[24];
    snprintf(text, sizeof text, "%lld", (long long)value);
    caller_put_head(c, 1 + (value ? 2 : 1) * KEYS);
    caller_put_word(c, name);
    for (uint32_t k = 0; k < KEYS; k++) {
        caller_put_word(c, f->key[k]);
        if (value) caller_put_word(c, text);
    }
    caller_put_end(c);
}

static void put_scan(struct caller *c, const char *pattern)
{
    const char *const words[] = {"SCAN", "0", "MATCH", pattern, "COUNT", "100000"};
    caller_put_head(c, 6);
    for (int i = 0; i < 6; i++) caller_put_word(c, words[i]);
    caller_put_end(c);
}

static void put_slot(struct caller *c, const char *key, bool counts)
{
    char slot[8];
    snprintf(slot, sizeof slot, "%u", slot_of(bytes_str(key)));
    if (counts) return caller_put(c, "CLUSTER", "COUNTKEYSINSLOT", slot);
    caller_put_head(c, 4);
    caller_put_word(c, "CLUSTER");
    caller_put_word(c, "GETKEYSINSLOT");
    caller_put_word(c, slot);
    caller_put_word(c, "100000");
    caller_put_end(c);
}

static void put_read(struct onlookers *o, struct caller *c, struct onlooker *l)
{
    static const uint32_t lags[] = {600, 1000, 3000, 3600000};
    char lag[16];
    l->of = (uint32_t)draw(o, 0, o->callers.count - 1);
    l->family_asked = o->onlooker[l->of].family.number;
    l->stale_life = c->lives;
    l->lag_ms = lags[draw(o, 0, 3)];
    snprintf(lag, sizeof lag, "%u", l->lag_ms);
    caller_put(c, "READONLY", "MAXLAG", lag);
    caller_put(c, "GET", o->onlooker[l->of].family.key[l->key], NULL);
}

static enum ask draw_ask(struct onlookers *o, const struct onlooker *l)
{
    uint64_t dice = draw(o, 0, 99);
    if (l->family.deleted) return ASK_KEYS;
    if (dice < 25) return ASK_WRITE;
    if (dice < 30 && l->family.value) return ASK_DELETE;
    if (dice >= 98) return ASK_ALL;
    if (dice >= 90) return (enum ask)(ASK_SCAN + dice % 4);
    return dice < 45 ? ASK_KEYS : dice < 50 ? ASK_SLOT : ASK_READ;
}

static bool onlooker_ask(void *ctx, struct caller *c)
{
    struct onlookers *o = ctx;
    struct onlooker *l = &o->onlooker[c->id];
    char pattern[CALLER_KEY_MAX];
    if (o->quiet) return false;
    if (l->life != c->lives) memset(l->top, 0, sizeof l->top);
    l->life = c->lives;
    l->what = draw_ask(o, l);
    l->key = (uint32_t)draw(o, 0, KEYS - 1);
    l->asked_at = world_now(o->callers.s->w);
    snprintf(pattern, sizeof pattern, "seen%u:*", l->family.number);
    caller_begin(c, ask_names[l->what]);
    switch (l->what) {
    case ASK_WRITE: put_family(c, "MSET", &l->family, l->family.value + 1); break;
    case ASK_DELETE:
        put_family(c, "DEL", &l->family, 0);
        l->family.going = true;
        break;
    case ASK_KEYS: caller_put(c, "KEYS", pattern, NULL); break;
    case ASK_SCAN: put_scan(c, pattern); break;
    case ASK_SIZE:
    case ASK_RANDOM: caller_put(c, ask_names[l->what], NULL, NULL); break;
    case ASK_ALL:
        caller_put(c, "MULTI", NULL, NULL), caller_put(c, "KEYS", "seen*", NULL),
            caller_put(c, "EXEC", NULL, NULL);
        break;
    case ASK_COUNT:
    case ASK_SLOT: put_slot(c, l->family.key[l->key], l->what == ASK_COUNT); break;
    case ASK_READ: put_read(o, c, l);
    }
    return true;
}

/* ---- answers ---- */

static bool names(struct bytes whole, const char *key)
{
    char item[CALLER_KEY_MAX + 4];
    int size = snprintf(item, sizeof item, "\n%s\r\n", key);
    return memmem(whole.data, whole.size, item, (size_t)size);
}

/* While two groups merge, KEYS may name a key twice (docs/concepts/guarantees.md). */
static void judge_keys(struct onlookers *o, struct caller *c, struct bytes whole)
{
    const struct onlooker *l = &o->onlooker[c->id];
    int64_t keys = l->family.value ? KEYS : 0, found = 0;
    for (uint32_t k = 0; k < KEYS; k++) found += names(whole, l->family.key[k]);
    if (found == keys) return;
    sim_fail(o->callers.s, SIM_LINEAR,
             "onlooker %u, node %u: %s of its %u keys, which are%s there, gave %lld", c->id,
             c->node + 1, ask_names[l->what], KEYS, keys ? "" : " not", (long long)found);
}

/* A page that is the only one has them all. */
static void judge_scan(struct onlookers *o, struct caller *c, struct bytes whole)
{
    struct bytes item[2];
    if (!reply_items(whole, item, 2)) return caller_strange(c, whole);
    if (bytes_equal(reply_read(item[0]).text, BYTES("0"))) judge_keys(o, c, item[1]);
}

/* Others have keys too: it finds `least` if its own are there. */
static void judge_count(struct onlookers *o, struct caller *c, int64_t found, int64_t least)
{
    const struct onlooker *l = &o->onlooker[c->id];
    if (l->family.value && found < least)
        sim_fail(o->callers.s, SIM_LINEAR, "onlooker %u, node %u: %s missed keys that are there",
                 c->id, c->node + 1, ask_names[l->what]);
}

/* It is one moment, so all families are whole. */
static void judge_all(struct onlookers *o, struct caller *c, struct bytes whole)
{
    struct bytes keys;
    if (!reply_items(whole, &keys, 1)) return caller_strange(c, whole);
    judge_keys(o, c, keys);
    if (reply_read(keys).number % KEYS)
        sim_fail(o->callers.s, SIM_LINEAR,
                 "onlooker %u, node %u: KEYS in MULTI gave a part of what came and went together",
                 c->id, c->node + 1);
}

static void judge_slot(struct onlookers *o, struct caller *c, struct bytes whole)
{
    const struct onlooker *l = &o->onlooker[c->id];
    const char *key = l->family.key[l->key];
    bool there = names(whole, key);
    if (there == (l->family.value > 0)) return;
    sim_fail(o->callers.s, SIM_LINEAR,
             "onlooker %u, node %u: GETKEYSINSLOT gave %s, which is%s there", c->id, c->node + 1,
             there ? key : "no key", l->family.value ? "" : " not");
}

/* The newest value that was acknowledged so long ago. A node's clock may be wrong about how long
 * that is. */
static int64_t value_before(const struct onlookers *o, const struct onlooker *l)
{
    const struct sim *s = o->callers.s;
    const struct buf *acked = &o->onlooker[l->of].family.acked;
    const struct acked *a = (const struct acked *)(const void *)acked->data;
    uint64_t lag = l->lag_ms * MILLISECOND;
    lag += lag / 1000000 * (uint64_t)s->drift_ppm * 2;
    int64_t value = 0;
    for (size_t i = 0; i < acked->size / sizeof *a; i++)
        if (a[i].at + lag < l->asked_at) value = a[i].value;
    return value;
}

static void judge_read(struct onlookers *o, struct caller *c, struct bytes whole)
{
    struct onlooker *l = &o->onlooker[c->id];
    const struct family *f = &o->onlooker[l->of].family;
    struct top *top = &l->top[l->of];
    struct reply_view v = reply_read(whole);
    int64_t value = 0;
    if (l->family_asked != f->number || f->going) return;
    if (v.kind == REPLY_TEXT && !bytes_to_i64(v.text, &value)) {
        caller_strange(c, whole);
        return;
    }
    if (top->family != f->number) *top = (struct top){.family = f->number};
    int64_t before = value_before(o, l), seen = top->value[l->key];
    if (value < seen || value < before)
        sim_fail(o->callers.s, SIM_LINEAR,
                 "onlooker %u, node %u: GET %s on a READONLY connection gave %lld, %s %lld", c->id,
                 c->node + 1, f->key[l->key], (long long)value,
                 value < seen ? "after it had seen or written" : "staler than MAXLAG: that was",
                 (long long)(value < seen ? seen : before));
    top->value[l->key] = value;
    SIM_COUNT(o->callers.s, stale_reads);
}

static void written(struct onlookers *o, struct caller *c)
{
    struct onlooker *l = &o->onlooker[c->id];
    struct family *f = &l->family;
    struct acked a = {world_now(o->callers.s->w), ++f->value};
    buf_append(&f->acked, &a, sizeof a);
    l->top[c->id].family = f->number;
    for (uint32_t k = 0; k < KEYS; k++) l->top[c->id].value[k] = f->value;
}

/* What one group answers, a replica may: to a READONLY connection that did not write it. */
static bool may_lag(const struct onlooker *l, const struct caller *c)
{
    bool of_one = l->what == ASK_SLOT || l->what == ASK_COUNT;
    return of_one && l->stale_life == c->lives && l->wrote_life != c->lives;
}

static void onlooker_ended(void *ctx, struct caller *c, enum caller_outcome how, struct bytes whole)
{
    struct onlookers *o = ctx;
    struct onlooker *l = &o->onlooker[c->id];
    bool writes = l->what == ASK_WRITE || l->what == ASK_DELETE;
    if (how == CALLER_UNKNOWN && writes) family_begin(o, &l->family);
    if (how == CALLER_REFUSED) l->family.going = l->family.deleted;
    if (how != CALLER_DONE) return;
    if (writes) l->wrote_life = c->lives;
    if (may_lag(l, c)) return;
    SIM_COUNT(o->callers.s, looks);
    switch (l->what) {
    case ASK_WRITE: written(o, c); break;
    case ASK_DELETE:
        l->family.deleted = true;
        l->family.value = 0;
        break;
    case ASK_KEYS:
        judge_keys(o, c, whole);
        if (l->family.deleted) family_begin(o, &l->family);
        break;
    case ASK_SCAN: judge_scan(o, c, whole); break;
    case ASK_COUNT: judge_count(o, c, reply_read(whole).number, 1); break;
    case ASK_SIZE: judge_count(o, c, reply_read(whole).number, KEYS); break;
    case ASK_RANDOM: judge_count(o, c, reply_read(whole).kind != REPLY_NIL, 1); break;
    case ASK_ALL: judge_all(o, c, whole); break;
    case ASK_SLOT: judge_slot(o, c, whole); break;
    case ASK_READ: judge_read(o, c, whole);
    }
}

/* ---- life ---- */

static const struct caller_owner onlooker_owner = {"onlooker", 'S', onlooker_ask, onlooker_ended,
                                                   .anywhere = true};

struct onlookers *onlookers_new(struct sim *s)
{
    struct prng random;
    prng_init(&random, hash_mix(s->options.seed ^ 0x6f6e6c6f6f6b));
    if (prng_below(&random, 3)) return NULL;
    struct onlookers *o = mem_zalloc(sizeof *o);
    o->callers = (struct callers){.owner = &onlooker_owner, .ctx = o, .random = random};
    o->callers.count = (uint32_t)draw(o, 2, CALLERS_MAX);
    callers_start(&o->callers, s);
    for (uint32_t i = 0; i < o->callers.count; i++) family_begin(o, &o->onlooker[i].family);
    SIM_COUNT(s, onlookers);
    return o;
}

void onlookers_free(struct onlookers *o)
{
    if (!o) return;
    callers_deinit(&o->callers);
    for (uint32_t i = 0; i < o->callers.count; i++) buf_deinit(&o->onlooker[i].family.acked);
    mem_free(o);
}

void onlookers_quiet(struct onlookers *o)
{
    if (o) o->quiet = true;
}
