/* Compares the WAL with a reference model under random appends, floor changes, drops, reads, full
 * disks, crashes and bit flips. Every record that was reported durable is replayed in order, and no
 * record is invented. Promises and live entries survive garbage collection, and reads return the
 * appended data.
 *
 * Every record except a drop carries a serial number as its ballot's round or its watermark. The
 * serial identifies the appended record that a replayed one corresponds to. */
#include "crypto/keys.h"

#include "base/mem.h"
#include "rig.h"

enum { SEGMENT = 16 * IO_BLOCK, GROUPS = 6, POSITIONS = 4000, SERIALS = 20000 };

struct appended { /* A record that the test has appended. */
    uint8_t type;
    uint32_t group;
    uint64_t position;
    uint64_t serial; /* 0 for a drop. */
    uint64_t lsn;
    uint32_t size;
};

struct model {
    uint32_t encrypts_after; /* The number of crashes after which encryption is turned on. */
    struct rig g;
    struct prng random;
    struct appended *appended;
    uint32_t count;
    uint64_t serial;
    uint64_t next[GROUPS], floor[GROUPS];
    uint64_t reads, hits, crashes, truncations;
};

/* The state that results from a sequence of records. */
struct state {
    bool there[GROUPS];
    uint64_t promise[GROUPS];
    uint64_t latest[GROUPS][POSITIONS];
};

static void value_of(uint64_t serial, uint32_t size, uint8_t *out)
{
    for (uint32_t i = 0; i < size; i++) out[i] = (uint8_t)(serial * 7 + i * 13 + (i >> 8));
}

/* ---- appending ---- */

static void append_record(struct model *m, struct appended appended, const struct wal_record *r)
{
    appended.lsn = wal_append(m->g.l, r);
    m->appended = mem_realloc(m->appended, (m->count + 1) * sizeof *m->appended);
    m->appended[m->count++] = appended;
}

static struct wal_record record_of(const struct appended *appended, uint8_t *value)
{
    struct wal_record r = {.type = appended->type,
                           .group = appended->group,
                           .replica = (uint16_t)(appended->group + 1)};
    if (appended->type == WAL_PROMISE) r.promised = paxos_ballot_make(appended->serial, 1);
    if (appended->type == WAL_CHOSEN) r.chosen = appended->serial;
    if (appended->type != WAL_ENTRY) return r;
    value_of(appended->serial, appended->size, value);
    r.chosen = appended->serial;
    r.value = bytes_of(value, appended->size);
    r.entry = (struct paxos_entry){.position = appended->position,
                                   .ballot = paxos_ballot_make(appended->serial, 1),
                                   .origin = appended->serial,
                                   .base = {appended->position - 1, appended->serial + 1},
                                   .hash = appended->serial * 3,
                                   .size = appended->size,
                                   .kind = appended->size ? PAXOS_DATA : PAXOS_NOOP};
    return r;
}

static void append(struct model *m, uint8_t type, uint32_t group, uint64_t position)
{
    static uint8_t value[SEGMENT];
    uint32_t limit = prng_chance(&m->random, 20000)    ? 40000
                     : prng_chance(&m->random, 200000) ? 3000
                                                       : 200;
    struct appended appended = {.type = type,
                                .group = group,
                                .position = position,
                                .serial = type == WAL_DROP ? 0 : ++m->serial,
                                .size = (uint32_t)prng_below(&m->random, limit)};
    if (m->count >= SERIALS) return;
    struct wal_record r = record_of(&appended, value);
    append_record(m, appended, &r);
}

static void append_something(struct model *m)
{
    /* Most appends go to two hot groups. */
    uint32_t group = (uint32_t)prng_below(&m->random, prng_chance(&m->random, 700000) ? 2 : GROUPS);
    uint64_t next = m->next[group], dice = prng_below(&m->random, 1000);
    if (wal_space_state(m->g.l) == WAL_SPACE_NONE || next + 1 >= POSITIONS) return;
    if (dice < 800)
        append(m, WAL_ENTRY, group, m->next[group]++);
    else if (dice < 880 && next > m->floor[group] + 3)
        append(m, WAL_ENTRY, group, next - 1 - prng_below(&m->random, 3));
    else if (dice < 940)
        append(m, WAL_PROMISE, group, 0);
    else if (dice < 997)
        append(m, WAL_CHOSEN, group, 0);
    else
        append(m, WAL_DROP, group, 0), append(m, WAL_PROMISE, group, 0);
}

static void raise_floor(struct model *m, uint32_t group, uint64_t floor)
{
    if (floor <= m->floor[group]) return;
    m->floor[group] = floor;
    wal_set_floor(m->g.l, group, floor);
}

/* ---- reading ---- */

struct model_read {
    struct wal_read read;
    struct model *m;
};

static uint64_t latest(const struct model *m, uint32_t group, uint64_t position)
{
    for (uint32_t i = m->count; i-- > 0;) {
        const struct appended *s = &m->appended[i];
        if (s->group != group) continue;
        if (s->type == WAL_DROP) return 0;
        if (s->type == WAL_ENTRY && s->position == position) return s->serial;
    }
    return 0;
}

static const struct appended *appended_by_serial(const struct model *m, uint64_t serial)
{
    for (uint32_t i = m->count; i-- > 0;)
        if (m->appended[i].serial == serial) return &m->appended[i];
    return NULL;
}

static void expect_same(const struct model *m, const struct wal_record *r, uint64_t serial)
{
    static uint8_t value[SEGMENT];
    const struct appended *appended = appended_by_serial(m, serial);
    if (!appended) fail_msg("record with serial %d was never appended", (int)serial);
    struct wal_record expected = record_of(appended, value);
    assert_int_equal(r->group, expected.group);
    assert_int_equal(r->replica, expected.replica);
    if (r->type != WAL_ENTRY)
        return; /* A rewritten promise has a later watermark and may derive from an entry. */
    assert_int_equal(r->type, expected.type);
    /* A rewritten entry carries its group's latest watermark, because the segment that first
     * recorded that watermark may be retired. */
    if (r->chosen != expected.chosen) {
        const struct appended *later = appended_by_serial(m, r->chosen);
        assert_true(r->chosen > expected.chosen && later && later->group == r->group);
    }
    assert_true(r->entry.position == expected.entry.position);
    assert_true(r->entry.ballot == expected.entry.ballot &&
                r->entry.origin == expected.entry.origin);
    assert_true(r->entry.base.position == expected.entry.base.position &&
                r->entry.base.origin == expected.entry.base.origin);
    assert_true(r->entry.hash == expected.entry.hash && r->entry.size == expected.entry.size);
    assert_int_equal(r->entry.kind, expected.entry.kind);
    assert_true(bytes_equal(r->value, expected.value));
}

static void read_done(void *ctx, struct wal_read *r, const struct wal_record *records,
                      uint32_t count)
{
    struct model_read *read = ctx;
    struct model *m = read->m;
    m->hits += count > 0;
    for (uint32_t i = 0; i < count; i++) {
        assert_true(records[i].entry.position == r->position + i && r->position + i <= r->last);
        expect_same(m, &records[i], latest(m, r->group, r->position + i));
    }
    mem_free(read);
}

static void start_read(struct model *m)
{
    struct model_read *read = mem_zalloc(sizeof *read);
    uint32_t group = (uint32_t)prng_below(&m->random, GROUPS);
    uint64_t back = prng_below(&m->random, prng_chance(&m->random, 200000) ? m->next[group] : 60);
    uint64_t position = m->next[group] > back ? m->next[group] - back : 1;
    read->m = m;
    read->read = (struct wal_read){.group = group,
                                   .position = position,
                                   .last = position + prng_below(&m->random, 30),
                                   .bytes_max = (uint32_t)prng_below(&m->random, 20000),
                                   .done = read_done,
                                   .ctx = read};
    m->reads++;
    wal_read(m->g.l, &read->read);
}

/* ---- comparing ---- */

static uint64_t serial_of(const struct wal_record *r)
{
    if (r->type == WAL_ENTRY) return paxos_ballot_round(r->entry.ballot);
    return r->type == WAL_PROMISE  ? paxos_ballot_round(r->promised)
           : r->type == WAL_CHOSEN ? r->chosen
                                   : 0;
}

static void fold(struct state *s, uint8_t type, uint32_t group, uint64_t position, uint64_t serial)
{
    if (type == WAL_DROP) {
        s->there[group] = false;
        s->promise[group] = 0;
        memset(s->latest[group], 0, sizeof s->latest[group]);
        return;
    }
    s->there[group] = true;
    if (type == WAL_ENTRY) s->latest[group][position] = serial;
    if (type != WAL_CHOSEN && serial > s->promise[group]) s->promise[group] = serial;
}

/* Checks the replayed records and their order, folds them into `replayed`, and truncates the model
 * to the records that survived. */
static void take_replay(struct model *m, uint64_t reported, struct state *replayed)
{
    uint64_t last = 0, drops = 0;
    for (uint32_t i = 0; i < m->g.replayed_count; i++) {
        const struct wal_record *r = &m->g.replayed[i].r;
        uint64_t serial = serial_of(r);
        fold(replayed, r->type, r->group, r->entry.position, serial);
        drops = r->type == WAL_DROP ? drops + 1 : serial > last ? 0 : drops;
        if (serial > last) last = serial;
        if (serial) expect_same(m, r, serial);
    }
    uint32_t kept = 0;
    for (uint32_t i = 0; i < m->count; i++)
        if (m->appended[i].serial && m->appended[i].serial <= last) kept = i + 1;
    while (drops && kept < m->count && m->appended[kept].type == WAL_DROP) kept++, drops--;
    for (uint32_t i = kept; i < m->count; i++) {
        if (m->appended[i].lsn <= reported)
            fail_msg("record %u (type %d, LSN %d) was reported durable (up to LSN %d) but was not "
                     "replayed",
                     i, m->appended[i].type, (int)m->appended[i].lsn, (int)reported);
    }
    m->truncations += kept < m->count;
    m->count = kept;
}

static void compare(struct model *m, uint64_t reported)
{
    struct state *expected = mem_zalloc(sizeof *expected), *replayed = mem_zalloc(sizeof *replayed);
    take_replay(m, reported, replayed);
    for (uint32_t i = 0; i < m->count; i++)
        fold(expected, m->appended[i].type, m->appended[i].group, m->appended[i].position,
             m->appended[i].serial);
    for (uint32_t group = 0; group < GROUPS; group++) {
        assert_int_equal(replayed->there[group], expected->there[group]);
        assert_int_equal(wal_has_group(m->g.l, group), expected->there[group]);
        assert_true(replayed->promise[group] == expected->promise[group]);
        for (uint64_t p = m->floor[group]; p < POSITIONS; p++)
            assert_true(replayed->latest[group][p] == expected->latest[group][p]);
    }
    mem_free(expected);
    mem_free(replayed);
}

static void restart(struct model *m)
{
    uint64_t reported = m->g.synced;
    rig_start(&m->g);
    compare(m, reported);
    for (uint32_t group = 0; group < GROUPS; group++) {
        wal_set_floor(m->g.l, group, m->floor[group]);
        if (m->next[group] < m->floor[group]) m->next[group] = m->floor[group];
    }
    /* LSNs restart after the replayed records. All records still in the model are durable. */
    for (uint32_t i = 0; i < m->count; i++) m->appended[i].lsn = 0;
}

/* Turns encryption on, on a disk that has space for the keys. */
static void encrypt(struct model *m)
{
    if (m->g.options.keyring || !m->g.f.free_bytes) return;
    m->g.options.keyring = keys_open(&m->g.f.io, KEY_A, &m->g.f.random);
}

static void crash(struct model *m)
{
    static const uint32_t land[] = {0, 300000, 900000, 1000000};
    m->crashes++;
    fake_crash(&m->g.f, land[prng_below(&m->random, 4)]);
    wal_abandon(m->g.l);
    m->g.l = NULL;
    if (m->crashes >= m->encrypts_after) encrypt(m);
    restart(m);
}

/* ---- random runs ---- */

static void relieve(struct model *m)
{
    uint32_t group;
    if (wal_pressure(m->g.l, &group)) {
        uint64_t next = m->next[group];
        raise_floor(m, group, next - prng_below(&m->random, next < 4 ? next : 4));
    }
    group = (uint32_t)prng_below(&m->random, GROUPS);
    if (prng_chance(&m->random, 5000))
        raise_floor(m, group, m->next[group] - prng_below(&m->random, m->next[group]));
}

static void step(struct model *m)
{
    uint64_t dice = prng_below(&m->random, 1000);
    if (dice < 500)
        append_something(m);
    else if (dice < 700)
        wal_end_iteration(m->g.l);
    else if (dice < 950)
        fake_run(&m->g.f, (uint32_t)prng_below(&m->random, 4), true);
    else if (dice < 970)
        m->g.f.now += WAL_IDLE_NS;
    else if (dice < 990)
        relieve(m);
    else if (dice < 994)
        m->g.f.free_bytes = prng_chance(&m->random, 500000) ? 0 : INT64_MAX,
        m->g.f.now += WAL_RETRY_NS;
    else if (dice < 996)
        wal_check(m->g.l);
}

static void model_init(struct model *m, uint64_t seed)
{
    memset(m, 0, sizeof *m);
    rig_init(&m->g, seed, SEGMENT);
    m->g.options.quota_bytes = 5 * SEGMENT;
    prng_init(&m->random, seed * 77 + 1);
    for (uint32_t i = 0; i < GROUPS; i++) m->next[i] = 1;
    m->encrypts_after = seed % 2 ? UINT32_MAX : (uint32_t)seed % 3 * 3;
    if (!m->encrypts_after) encrypt(m);
    rig_start(&m->g);
}

static void model_deinit(struct model *m)
{
    rig_deinit(&m->g);
    mem_free(m->appended);
}

/* Completes all reads before returning, because a read that a crash interrupts would never be
 * freed. */
static void read_some(struct model *m)
{
    for (int i = 0; i < 5; i++) start_read(m);
    for (int i = 0; i < 3; i++) append_something(m);
    rig_settle(&m->g);
    rig_settle(&m->g);
}

/* Runs the model. With `resize`, each start picks a segment size, and the largest entries do not
 * fit into the smallest segments. */
static void run_with_random_crashes(bool resize)
{
    uint64_t reads = 0, hits = 0, truncations = 0, recycled = 0;
    for (uint64_t seed = 1; seed <= 40; seed++) {
        struct model m;
        model_init(&m, seed);
        for (int i = 0; i < 4000; i++) {
            step(&m);
            if (prng_chance(&m.random, 5000)) read_some(&m);
            if (!prng_chance(&m.random, 3000)) continue;
            recycled += m.g.l->stats.recycled;
            if (resize) m.g.options.segment_bytes = (8 + 4 * prng_below(&m.random, 3)) * IO_BLOCK;
            crash(&m);
        }
        m.g.f.free_bytes = INT64_MAX;
        m.g.f.now += WAL_RETRY_NS;
        for (int i = 0; i < 4; i++) rig_settle(&m.g);
        assert_true(wal_synced(m.g.l) == wal_appended(m.g.l));
        recycled += m.g.l->stats.recycled;
        crash(&m);
        reads += m.reads, hits += m.hits, truncations += m.truncations;
        model_deinit(&m);
    }
    print_message("%d reads, %d found, %d truncated tails, %d recycled segments\n", (int)reads,
                  (int)hits, (int)truncations, (int)recycled);
    /* The runs must have exercised every kind of event. */
    assert_true(reads > 1000 && hits > reads / 4 && truncations > 50 && recycled > 300);
}

TEST(the_wal_agrees_with_a_reference_model_under_random_crashes, CI)
{
    run_with_random_crashes(false);
}

TEST(the_wal_agrees_with_the_model_when_segment_sizes_change_and_entries_exceed_them, CI)
{
    run_with_random_crashes(true);
}

/* Damage to data that is proven durable must be detected, unless it hits padding or stale blocks of
 * a recycled file. It must never cause a silent loss. */
TEST(a_flipped_bit_or_a_lost_page_is_noticed_or_harmless)
{
    uint32_t noticed = 0, harmless = 0;
    for (uint64_t seed = 1; seed <= 150; seed++) {
        struct model m;
        model_init(&m, seed);
        for (int i = 0; i < 600; i++) step(&m);
        m.g.f.free_bytes = INT64_MAX;
        for (int i = 0; i < 4; i++) {
            m.g.f.now += WAL_RETRY_NS; /* The idle WAL writes a marker record. */
            rig_settle(&m.g);
        }
        const struct wal_segment *s = m.g.l->segment[prng_below(&m.random, m.g.l->segment_count)];
        uint64_t at = prng_below(&m.random,
                                 s == m.g.l->segment[m.g.l->segment_count - 1] ? s->end : s->bytes);
        uint64_t page = at & ~(uint64_t)(IO_BLOCK - 1);
        if (prng_chance(&m.random, 500000)) fake_flip(&m.g.f, s->name, at);
        /* Simulates a lost write. */
        else
            memset(fake_find(&m.g.f, s->name)->data + page, 0, IO_BLOCK);
        /* The marker itself is not proven durable and holds no data. */
        uint64_t reported = m.g.synced - 1;
        rig_crash(&m.g, 0);
        enum wal_open_result e = rig_open(&m.g);
        if (e) {
            assert_int_equal(e, WAL_E_CORRUPT);
            noticed++;
        } else {
            compare(&m, reported);
            harmless++;
        }
        model_deinit(&m);
    }
    assert_true(noticed > 60 && harmless > 20);
}
