/* The sources that a salvage chooses, for described survivors of one group. Entry n of the history
 * writes one of a few keys, so a state is the number of the last entry applied to each key. */
#include "test.h"

#include "base/mem.h"
#include "base/prng.h"
#include "ext/recover/lost_records.h"
#include "ext/recover/recovery.h"
#include "features/backup/archive/catalog.h"
#include "object_store/object_memory.h"

constexpr uint32_t ENTRIES = 16;
constexpr uint32_t KEYS = 8;
constexpr uint32_t SOURCES_MAX = 3;

enum kind { INTACT, WITNESS, PLACED, GAP, UNPLACED, KINDS };

struct source {
    struct survivor survivor; /* must be first */
    struct survivor_replica replica;
    struct survivor_entry log[ENTRIES];
    enum kind kind;
    uint32_t rows; /* the last entry that they have */
};

struct state {
    uint32_t entry[KEYS];
};

static uint64_t ts_of(uint32_t entry)
{
    return entry ? archive_ts_of_ms(1000 * entry) : 0;
}

static struct paxos_id id_of(uint32_t entry)
{
    return (struct paxos_id){entry, entry != 0};
}

/* The usable log has the entries in (start, end], and the WAL began after `wal_start`. */
static void describe(struct source *s, enum kind kind, uint32_t rows, uint32_t wal_start,
                     uint32_t start, uint32_t end)
{
    bool is_lost = kind >= PLACED;
    uint32_t base = is_lost ? start : rows;
    uint64_t from_ts = start ? ts_of(start + 1) - 1 : 0;
    *s = (struct source){.kind = kind, .rows = rows};
    s->survivor.replica = &s->replica;
    s->survivor.count = 1;
    s->survivor.is_witness = kind == WITNESS;
    s->survivor.log_is_damaged = kind == GAP;
    for (uint32_t n = start + 1; n <= end; n++)
        s->log[n - start - 1] = (struct survivor_entry){id_of(n), id_of(n - 1), ts_of(n)};
    s->replica = (struct survivor_replica){.survivor = &s->survivor,
                                           .record = {.slot_hi = 1,
                                                      .applied = base,
                                                      .last_valid = id_of(base),
                                                      .commit_ts = is_lost ? from_ts : ts_of(rows)},
                                           .log = s->log,
                                           .count = end - start,
                                           .in_base = base - start,
                                           .from_ts = from_ts,
                                           .end_ts = ts_of(end),
                                           .flushed_ts = ts_of(wal_start),
                                           .last_position = end,
                                           .start = id_of(start),
                                           .end = id_of(end),
                                           .origin = is_lost ? RECORD_LOST : RECORD_READ,
                                           .may_have_gap = kind >= GAP,
                                           .is_unplaced = kind == UNPLACED};
}

static uint32_t between(struct prng *random, uint32_t lo, uint32_t hi)
{
    return lo + (uint32_t)prng_below(random, hi - lo + 1);
}

static void describe_any(struct source *s, struct prng *random)
{
    enum kind kind = between(random, 0, KINDS - 1);
    uint32_t end = between(random, 0, 1) ? ENTRIES : between(random, 1, ENTRIES);
    uint32_t wal_start = between(random, 0, end - 1);
    uint32_t start = kind == GAP ? between(random, wal_start, end - 1) : wal_start;
    uint32_t rows = between(random, wal_start, kind == UNPLACED ? ENTRIES : end);
    describe(s, kind, rows, wal_start, start, end);
    s->survivor.is_alone = kind >= PLACED && !between(random, 0, 3);
}

static void apply(struct state *state, uint32_t start, uint32_t end)
{
    for (uint32_t n = start + 1; n <= end; n++) state->entry[n % KEYS] = n;
}

static void apply_log(struct state *state, const struct survivor_replica *r, uint64_t from_ts,
                      uint64_t to_ts)
{
    for (size_t i = 0; r && i < r->count; i++)
        if (from_ts < r->log[i].ts && r->log[i].ts <= to_ts)
            apply(state, (uint32_t)r->log[i].base.position, (uint32_t)r->log[i].id.position);
}

/* Follows recovery_replay. */
static struct state state_of(const struct recovery_plan *plan)
{
    const struct recovery_part *p = plan->part;
    const struct source *base = p->base ? (const struct source *)p->base->survivor : nullptr;
    struct state state = {};
    assert_true(plan->is_possible);
    if (p->uses_backup) apply(&state, 0, (uint32_t)(plan->input.backup_ms / 1000));
    if (base) apply(&state, 0, base->rows);
    apply_log(&state, p->lead.log, p->lead.from_ts, p->lead.to_ts);
    apply_log(&state, p->log, p->from_ts, p->to_ts);
    if (base && base->kind == UNPLACED) apply(&state, 0, base->rows);
    return state;
}

static bool has_all_of(struct state a, struct state b)
{
    for (uint32_t key = 0; key < KEYS; key++)
        if (a.entry[key] < b.entry[key]) return false;
    return true;
}

static struct state state_at(uint32_t entry)
{
    struct state state = {};
    apply(&state, 0, entry);
    return state;
}

static struct recovery_plan salvage(struct survivor *const *survivors, size_t count,
                                    const struct catalog *catalog, uint32_t backup)
{
    struct recovery_input input = {survivors, count, backup ? catalog : nullptr, 1000 * backup,
                                   .salvages = true};
    struct recovery_plan plan;
    char error[REPLAY_ERROR_MAX];
    assert_true(recovery_plan(&input, &plan, error, sizeof error));
    return plan;
}

static struct state state_alone(struct source *s)
{
    if (s->kind == WITNESS) return (struct state){};
    struct recovery_plan plan = salvage(&(struct survivor *){&s->survivor}, 1, nullptr, 0);
    struct state state = state_of(&plan);
    recovery_plan_deinit(&plan);
    return state;
}

/* No plan can join all doubtful sources, so it may name one instead, or be in conflict. */
static void check_plan(const struct recovery_plan *plan, const struct source *s,
                       const struct state *alone, uint32_t count, uint32_t seed)
{
    const struct recovery_part *p = plan->part;
    struct state state = state_of(plan);
    if (recovery_part_is_empty(p)) return;
    if (!has_all_of(state, state_at((uint32_t)(plan->input.backup_ms / 1000))))
        fail_msg("seed %u: writes of the backup are lost", seed);
    for (uint32_t i = 0; i < count; i++) {
        bool is_named = recovery_leaves_out(plan, p->slot_lo, &s[i].replica);
        if (!has_all_of(state, alone[i]) && (s[i].kind == INTACT || !is_named))
            fail_msg("seed %u: source %u gives more alone", seed, i);
        if (s[i].replica.end_ts <= p->to_ts) continue;
        if (!is_named || (s[i].kind != WITNESS && !plan->conflict.newer))
            fail_msg("seed %u: the later writes of source %u are dropped", seed, i);
    }
    if ((!p->base || !p->base->may_have_gap) &&
        !has_all_of(state, state_at((uint32_t)(commit_ts_ms(p->to_ts) / 1000))))
        fail_msg("seed %u: the state is not that of its time", seed);
}

TEST(a_salvage_is_no_worse_than_any_of_its_sources_alone_in_any_order, CI)
{
    struct object_bucket *bucket = object_bucket_new(1);
    struct archive archive = {.store = object_memory_open(bucket), .cluster = 1};
    struct catalog *catalog;
    struct source *s = mem_zalloc(SOURCES_MAX * sizeof *s);
    assert_int_equal(catalog_load(&archive, &catalog, &(struct object_error){}), ARCHIVE_OK);
    for (uint32_t seed = 0; seed < test_rounds(200); seed++) {
        struct prng random;
        struct state alone[SOURCES_MAX];
        struct survivor *order[SOURCES_MAX];
        prng_init(&random, seed);
        uint32_t backup = seed % 3 ? 0 : between(&random, 1, ENTRIES);
        uint32_t count = between(&random, backup ? 1 : 2, SOURCES_MAX);
        for (uint32_t i = 0; i < count; i++)
            describe_any(&s[i], &random), alone[i] = state_alone(&s[i]);
        for (uint32_t turn = 0; turn < (count == 3 ? 6 : count); turn++) {
            for (uint32_t i = 0; i < count; i++)
                order[i] = &s[(turn + (turn < count ? i : count - i)) % count].survivor;
            struct recovery_plan plan = salvage(order, count, catalog, backup);
            check_plan(&plan, s, alone, count, seed);
            recovery_plan_deinit(&plan);
        }
    }
    mem_free(s);
    catalog_free(catalog);
    object_store_close(archive.store);
    object_bucket_free(bucket);
}

TEST(a_log_continues_a_replica_from_any_entry_of_that_replicas_log)
{
    struct source *s = mem_zalloc(2 * sizeof *s);
    struct survivor *both[] = {&s[0].survivor, &s[1].survivor};
    for (int is_lost = 0; is_lost < 2; is_lost++)
        for (uint32_t start = 0; start <= 9; start++) {
            describe(&s[0], is_lost ? PLACED : INTACT, 4, 2, 2, 8);
            describe(&s[1], WITNESS, start, start, start, ENTRIES);
            struct recovery_plan plan = salvage(both, 2, nullptr, 0);
            assert_int_equal(has_all_of(state_of(&plan), state_at(ENTRIES)), start <= 8);
            assert_int_equal(recovery_leaves_out(&plan, 0, &s[1].replica), start > 8);
            assert_false(recovery_leaves_out(&plan, 0, &s[0].replica));
            recovery_plan_deinit(&plan);
        }
    mem_free(s);
}

/* The log before a merge lacks the writes to the absorbed slots. */
TEST(a_log_without_a_record_continues_no_other_rows_across_a_merge)
{
    struct source *s = mem_zalloc(2 * sizeof *s);
    describe(&s[0], INTACT, 4, 2, 2, 8);
    describe(&s[1], GAP, 4, 2, 2, ENTRIES);
    s[1].replica.merged_ts = ts_of(10);
    struct recovery_plan plan =
        salvage((struct survivor *[]){&s[0].survivor, &s[1].survivor}, 2, nullptr, 0);
    assert_true(plan.part->to_ts == ts_of(8) && plan.conflict.newer == &s[1].replica);
    recovery_plan_deinit(&plan);
    mem_free(s);
}

TEST(a_log_that_may_end_before_the_rows_has_a_gap_however_short_it_is)
{
    struct source *s = mem_zalloc(sizeof *s);
    for (uint32_t end = 1; end <= 3; end++) {
        describe(s, PLACED, 0, 0, 0, end);
        s->survivor.is_alone = true;
        lost_records_place_base(&s->replica);
        assert_true(s->replica.is_unplaced && s->replica.may_have_gap);
    }
    mem_free(s);
}

TEST(a_log_is_placed_only_if_it_ends_at_a_later_position_and_ballot_than_a_snapshot)
{
    struct source *s = mem_zalloc(sizeof *s);
    for (uint32_t position = 7; position <= 9; position++)
        for (paxos_ballot origin = 1; origin <= 2; origin++) {
            describe(s, PLACED, 0, 0, 0, 8);
            s->survivor.scan.wal_id = s->survivor.scan.remembered.wal_id = 1;
            s->replica.last_position = ENTRIES; /* Later entries have no data. */
            s->replica.snapshot = (struct paxos_id){position, origin};
            lost_records_place_base(&s->replica);
            assert_int_equal(s->replica.is_unplaced, position == 9 || origin == 2);
        }
    mem_free(s);
}

TEST(a_voter_without_a_record_has_a_gap_unless_it_knew_all_entries_before_its_log)
{
    struct source *s = mem_zalloc(sizeof *s);
    for (uint32_t chosen = 7; chosen <= 8; chosen++) {
        describe(s, PLACED, chosen, 8, 8, ENTRIES);
        s->survivor.scan.wal_id = s->survivor.scan.remembered.wal_id = 1;
        s->replica.chosen = chosen;
        lost_records_place_base(&s->replica);
        assert_int_equal(s->replica.may_have_gap, chosen < 8);
    }
    mem_free(s);
}
