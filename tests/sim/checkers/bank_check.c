#include "sim/checkers/bank_check.h"

#include "base/assert.h"
#include "base/hash.h"
#include "base/mem.h"

#include <inttypes.h>
#include <stdio.h>

enum bank_outcome { BANK_UNKNOWN, BANK_DONE, BANK_REJECTED };

/* Element i serves two purposes. `serial` identifies the transfer that was applied i-th, and the
 * other fields describe the transfer with serial number i. */
struct bank_transfer {
    uint32_t rank;   /* n if this transfer was applied as its client's n-th; 0 if unknown */
    uint32_t serial; /* serial number of the transfer that was applied i-th; 0 if unknown */
    uint32_t floor;  /* number of transfers known to be applied when this one was sent */
    enum bank_outcome outcome;
};

struct bank_audit_result {
    uint32_t counter[BANK_CLIENTS_MAX];
    uint64_t total; /* sum of the counters, which orders the audits */
    uint64_t accounts_hash;
};

struct bank_pair {
    uint64_t sent;
    /* time at which the write was first known to be applied; UINT64_MAX if not yet */
    uint64_t known_at;
    bool rejected;
};

#define VIOLATION(j, ...) (snprintf((j)->why, sizeof(j)->why, __VA_ARGS__), false)

/* Grows *array so that element [count] exists. New elements are zeroed. */
static void array_reserve(void **array, uint32_t *capacity, uint32_t count, size_t size)
{
    if (count < *capacity) return;
    uint32_t more = *capacity ? 2 * *capacity : 64;
    *array = mem_realloc(*array, more * size);
    memset((uint8_t *)*array + *capacity * size, 0, (more - *capacity) * size);
    *capacity = more;
}

void bank_checker_init(struct bank_checker *j, uint32_t clients, uint32_t accounts)
{
    ASSERT(clients <= BANK_CLIENTS_MAX && accounts >= 2 && accounts <= BANK_ACCOUNTS_MAX);
    *j = (struct bank_checker){.clients = clients, .accounts = accounts};
}

void bank_checker_deinit(struct bank_checker *j)
{
    for (uint32_t t = 0; t < j->clients; t++) mem_free(j->client[t].transfer);
    mem_free(j->audit);
    mem_free(j->pair);
    *j = (struct bank_checker){0};
}

int64_t bank_amount(uint32_t from, uint32_t to)
{
    uint32_t distance = from < to ? to - from : from - to;
    ASSERT(distance > 0 && BANK_STEP % distance == 0);
    return BANK_STEP / distance;
}

/* ---- transfers ---- */

uint32_t bank_transfer_sent(struct bank_checker *j, uint32_t client)
{
    struct bank_client_history *t = &j->client[client];
    void *array = t->transfer;
    ASSERT(client < j->clients);
    t->sent++;
    array_reserve(&array, &t->capacity, t->sent, sizeof *t->transfer);
    t->transfer = array;
    t->transfer[t->sent].floor = t->seen;
    return t->sent;
}

/* Checks rule B4. */
static bool counter_fits(struct bank_checker *j, uint32_t client, int64_t counter, uint32_t floor)
{
    const struct bank_client_history *t = &j->client[client];
    if (counter < floor)
        return VIOLATION(j,
                         "the counter of bank client %u is %" PRId64
                         ", but it was already %u before this request was sent",
                         client, counter, floor);
    if (counter > t->sent - t->rejected)
        return VIOLATION(j,
                         "the counter of bank client %u is %" PRId64
                         ", but the client sent %u transfers and %u were rejected",
                         client, counter, t->sent, t->rejected);
    return true;
}

/* Records that the client's transfer `serial` was applied as its number-th, and checks rule B3. */
static bool record_rank(struct bank_checker *j, uint32_t client, int64_t serial, uint32_t number)
{
    struct bank_client_history *t = &j->client[client];
    ASSERT(number >= 1 && number <= t->sent);
    if (serial < 1 || serial > t->sent)
        return VIOLATION(j, "transfer %" PRId64 " of bank client %u was never sent", serial,
                         client);
    struct bank_transfer *at = &t->transfer[serial];
    if (at->outcome == BANK_REJECTED)
        return VIOLATION(j, "transfer %" PRId64 " of bank client %u was rejected but took effect",
                         serial, client);
    if (at->rank && at->rank != number)
        return VIOLATION(j,
                         "transfer %" PRId64
                         " of bank client %u was applied twice, at counter values %u and %u",
                         serial, client, at->rank, number);
    uint32_t other = t->transfer[number].serial;
    if (other && other != serial)
        return VIOLATION(j,
                         "counter value %u of bank client %u belongs to both transfer %" PRId64
                         " and transfer %u, so one of them was lost",
                         number, client, serial, other);
    if (number <= at->floor)
        return VIOLATION(j,
                         "transfer %" PRId64 " of bank client %u was applied at counter value %u, "
                         "but was sent after the counter reached %u",
                         serial, client, number, at->floor);
    at->rank = number;
    t->transfer[number].serial = (uint32_t)serial;
    if (number > t->seen) t->seen = number;
    return true;
}

bool bank_transfer_done(struct bank_checker *j, uint32_t client, uint32_t serial, int64_t counter,
                        int64_t before)
{
    struct bank_client_history *t = &j->client[client];
    ASSERT(serial >= 1 && serial <= t->sent && t->transfer[serial].outcome == BANK_UNKNOWN);
    if (!counter_fits(j, client, counter, t->transfer[serial].floor + 1)) return false;
    uint32_t number = (uint32_t)counter;
    if ((number == 1) != (before == 0))
        return VIOLATION(
            j,
            "transfer %u of bank client %u was applied at counter value %u, but found %" PRId64
            " as the previous serial number",
            serial, client, number, before);
    t->transfer[serial].outcome = BANK_DONE;
    return record_rank(j, client, serial, number) &&
           (number == 1 || record_rank(j, client, before, number - 1));
}

bool bank_transfer_rejected(struct bank_checker *j, uint32_t client, uint32_t serial)
{
    struct bank_client_history *t = &j->client[client];
    ASSERT(serial >= 1 && serial <= t->sent && t->transfer[serial].outcome == BANK_UNKNOWN);
    t->transfer[serial].outcome = BANK_REJECTED;
    t->rejected++;
    if (t->transfer[serial].rank)
        return VIOLATION(j, "transfer %u of bank client %u was rejected after it had taken effect",
                         serial, client);
    return counter_fits(j, client, t->seen, 0);
}

/* ---- audits ---- */

struct bank_audit bank_audit_sent(const struct bank_checker *j)
{
    struct bank_audit audit;
    for (uint32_t t = 0; t < BANK_CLIENTS_MAX; t++) audit.floor[t] = j->client[t].seen;
    return audit;
}

/* Checks rules B1 and B2. Uses wrapping arithmetic, because incorrect values could overflow. */
static bool accounts_balance(struct bank_checker *j, const struct bank_view *v)
{
    uint64_t sum = 0, moved = 0, counted = 0;
    for (uint32_t i = 0; i < j->accounts; i++) {
        sum += (uint64_t)v->account[i];
        moved += i * (uint64_t)v->account[i];
    }
    for (uint32_t t = 0; t < j->clients; t++)
        counted += (t % 2 ? -(uint64_t)v->counter[t] : (uint64_t)v->counter[t]) * BANK_STEP;
    if (sum)
        return VIOLATION(j, "an audit found that the accounts sum to %" PRId64 " instead of 0",
                         (int64_t)sum);
    if (moved != counted)
        return VIOLATION(j,
                         "an audit found weighted transfers of %" PRId64
                         " in the accounts but %" PRId64 " in the counters",
                         (int64_t)moved, (int64_t)counted);
    return true;
}

static bool is_before(const struct bank_audit_result *a, const struct bank_audit_result *b)
{
    for (uint32_t t = 0; t < BANK_CLIENTS_MAX; t++)
        if (a->counter[t] > b->counter[t]) return false;
    return true;
}

/* Checks rule B5. Comparing with the two neighbours suffices, because the earlier audits are
 * already ordered. */
static bool audit_insert(struct bank_checker *j, const struct bank_audit_result *s)
{
    void *array = j->audit;
    uint32_t at = j->audits;
    while (at > 0 && j->audit[at - 1].total >= s->total) at--;
    const struct bank_audit_result *next = at < j->audits ? &j->audit[at] : NULL;
    if ((at > 0 && !is_before(&j->audit[at - 1], s)) || (next && !is_before(s, next)))
        return VIOLATION(j, "two audits saw the clients' transfers in different orders");
    if (next && next->total == s->total)
        return next->accounts_hash == s->accounts_hash
                   ? true
                   : VIOLATION(j,
                               "two audits saw the same transfers but different account balances");
    array_reserve(&array, &j->audits_capacity, j->audits, sizeof *s);
    j->audit = array;
    memmove(&j->audit[at + 1], &j->audit[at], (j->audits - at) * sizeof *s);
    j->audit[at] = *s;
    j->audits++;
    return true;
}

bool bank_audit_done(struct bank_checker *j, const struct bank_audit *audit,
                     const struct bank_view *v)
{
    struct bank_audit_result s = {
        .accounts_hash = hash64(bytes_of(v->account, j->accounts * sizeof(int64_t)), 0)};
    if (!accounts_balance(j, v)) return false;
    for (uint32_t t = 0; t < j->clients; t++) {
        if (!counter_fits(j, t, v->counter[t], audit->floor[t])) return false;
        s.counter[t] = (uint32_t)v->counter[t];
        s.total += s.counter[t];
        if (!s.counter[t] && v->last[t])
            return VIOLATION(j,
                             "an audit found transfer %" PRId64
                             " of bank client %u, but the client's counter is 0",
                             v->last[t], t);
        if (s.counter[t] && !record_rank(j, t, v->last[t], s.counter[t])) return false;
    }
    return audit_insert(j, &s);
}

/* ---- pipelines ---- */

bool bank_pipeline_saw(struct bank_checker *j, struct bank_audit *pipeline, uint32_t client,
                       int64_t counter, bool transfers)
{
    if (counter - transfers < pipeline->floor[client])
        return VIOLATION(j,
                         "a request found the counter of bank client %u at %" PRId64
                         ", but an earlier request of its pipeline left it at %u",
                         client, counter - transfers, pipeline->floor[client]);
    pipeline->floor[client] = (uint32_t)counter;
    return true;
}

/* ---- the pair of keys ---- */

uint32_t bank_pair_sent(struct bank_checker *j)
{
    void *array = j->pair;
    j->pairs++;
    array_reserve(&array, &j->pairs_capacity, j->pairs, sizeof *j->pair);
    j->pair = array;
    j->pair[j->pairs] = (struct bank_pair){.sent = ++j->time, .known_at = UINT64_MAX};
    return j->pairs;
}

static void pair_known(struct bank_checker *j, struct bank_pair *p)
{
    uint64_t now = ++j->time;
    if (p->known_at > now) p->known_at = now;
    if (p->sent > j->pair_newest) j->pair_newest = p->sent;
}

void bank_pair_done(struct bank_checker *j, uint32_t value)
{
    ASSERT(value >= 1 && value <= j->pairs);
    pair_known(j, &j->pair[value]);
}

bool bank_pair_rejected(struct bank_checker *j, uint32_t value)
{
    ASSERT(value >= 1 && value <= j->pairs && !j->pair[value].rejected);
    j->pair[value].rejected = true;
    if (j->pair[value].known_at != UINT64_MAX)
        return VIOLATION(
            j, "the write of value %u to the pair was rejected after a client had read it", value);
    return true;
}

uint64_t bank_pair_read_sent(const struct bank_checker *j)
{
    return j->pair_newest;
}

/* Checks rule B6. A write sent at time `since` took effect before this read was sent, so every
 * value known to be applied before `since` has been overwritten. */
bool bank_pair_read(struct bank_checker *j, uint64_t since, int64_t a, int64_t b)
{
    if (a != b) return VIOLATION(j, "the keys of the pair differ: %" PRId64 " and %" PRId64, a, b);
    if (a < 0 || a > j->pairs)
        return VIOLATION(j, "the pair's value %" PRId64 " was never sent", a);
    if (a == 0) return since ? VIOLATION(j, "the pair is missing although it was written") : true;
    struct bank_pair *p = &j->pair[a];
    if (p->rejected)
        return VIOLATION(j, "a client read the pair's value %" PRId64 ", whose write was rejected",
                         a);
    if (p->known_at < since)
        return VIOLATION(j, "the pair's value %" PRId64 " had been overwritten before it was read",
                         a);
    pair_known(j, p);
    return true;
}
