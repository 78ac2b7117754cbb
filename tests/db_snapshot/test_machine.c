/* Steps the state machines of a database snapshot one at a time: the coordinator's requests and
 * aborts, and the state of a leader's freeze. explorer.c tests them together. */
#include "test.h"

#include "txn/db_snapshot.h"
#include "txn/freeze.h"

#include "base/buf.h"
#include "ring/slot.h"

static void note(void *ctx, const struct db_snapshot_effect *fx)
{
    static const char *const name[] = {"freeze", "snap", "resume", "let-go", "made", "void"};
    buf_printf(ctx, "%s", name[fx->type]);
    if (fx->type <= DB_SNAPSHOT_FX_RELEASE)
        buf_printf(ctx, " %u%s", fx->part, fx->may_be_pinned ? " kept" : "");
    buf_printf(ctx, "; ");
}

struct rig {
    struct db_snapshot_attempt c;
    struct db_snapshot_part part[3];
    struct buf effects;
};

static void start(struct rig *r)
{
    static const uint16_t end[] = {100, 9000, SLOT_COUNT};
    *r = (struct rig){0};
    db_snapshot_attempt_init(&r->c, r->part, 3);
    db_snapshot_attempt_step(&r->c, DB_SNAPSHOT_EV_BEGIN, 0, note, &r->effects);
    for (int i = 0; i < 3; i++) {
        r->part[i].slot_lo = i ? end[i - 1] : 0;
        r->part[i].slot_hi = end[i];
    }
}

#define EXPECT(r, text)                                                                            \
    do {                                                                                           \
        EXPECT_BYTES(buf_bytes(&(r)->effects), text);                                              \
        buf_clear(&(r)->effects);                                                                  \
    } while (0)

static void step_all(struct rig *r, uint8_t event)
{
    for (uint32_t i = 3; i-- > 0;) db_snapshot_attempt_step(&r->c, event, i, note, &r->effects);
}

TEST(a_snapshot_is_created_when_all_groups_confirm_all_three_phases)
{
    struct rig r;
    start(&r);
    EXPECT(&r, "freeze 0; freeze 1; freeze 2; ");
    db_snapshot_attempt_step(&r.c, DB_SNAPSHOT_EV_YES, 1, note, &r.effects);
    db_snapshot_attempt_step(&r.c, DB_SNAPSHOT_EV_YES, 0, note, &r.effects);
    EXPECT(&r, "");
    db_snapshot_attempt_step(&r.c, DB_SNAPSHOT_EV_YES, 2, note, &r.effects);
    EXPECT(&r, "snap 0; snap 1; snap 2; ");
    step_all(&r, DB_SNAPSHOT_EV_YES);
    EXPECT(&r, "resume 0; resume 1; resume 2; ");
    step_all(&r, DB_SNAPSHOT_EV_YES);
    EXPECT(&r, "made; ");
    buf_deinit(&r.effects);
}

TEST(one_rejection_aborts_the_attempt_and_releases_all_groups)
{
    struct rig r;
    start(&r);
    buf_clear(&r.effects);
    db_snapshot_attempt_step(&r.c, DB_SNAPSHOT_EV_NO, 1, note, &r.effects);
    EXPECT(&r, "let-go 0; let-go 1; let-go 2; void; ");
    db_snapshot_attempt_step(&r.c, DB_SNAPSHOT_EV_YES, 0, note, &r.effects);
    EXPECT(&r, "");
    buf_deinit(&r.effects);

    start(&r);
    step_all(&r, DB_SNAPSHOT_EV_YES);
    buf_clear(&r.effects);
    db_snapshot_attempt_step(&r.c, DB_SNAPSHOT_EV_TIMEOUT, 0, note, &r.effects);
    EXPECT(&r, "let-go 0 kept; let-go 1 kept; let-go 2 kept; void; ");
    buf_deinit(&r.effects);

    start(&r);
    step_all(&r, DB_SNAPSHOT_EV_YES);
    step_all(&r, DB_SNAPSHOT_EV_YES);
    buf_clear(&r.effects);
    db_snapshot_attempt_step(&r.c, DB_SNAPSHOT_EV_NO, 2, note, &r.effects);
    db_snapshot_attempt_step(&r.c, DB_SNAPSHOT_EV_YES, 0, note, &r.effects);
    EXPECT(&r, "");
    db_snapshot_attempt_step(&r.c, DB_SNAPSHOT_EV_YES, 1, note, &r.effects);
    EXPECT(&r, "let-go 0 kept; let-go 1 kept; let-go 2 kept; void; ");
    buf_deinit(&r.effects);
}

/* This happens when a group was split or merged and the coordinator's cluster map is out of
 * date. */
TEST(an_attempt_is_aborted_unless_its_groups_cover_each_slot_exactly_once)
{
    static const struct {
        uint16_t lo, hi;
    } wrong[] = {{101, 9000}, {99, 9000}, {100, 8999}, {100, 9001}};
    for (size_t i = 0; i < sizeof wrong / sizeof *wrong; i++) {
        struct rig r;
        start(&r);
        r.part[1].slot_lo = wrong[i].lo;
        r.part[1].slot_hi = wrong[i].hi;
        buf_clear(&r.effects);
        step_all(&r, DB_SNAPSHOT_EV_YES);
        EXPECT(&r, "let-go 0; let-go 1; let-go 2; void; ");
        buf_deinit(&r.effects);
    }
}

#define MS 1000000ull

static struct freeze frozen_for(uint64_t id, uint16_t extra_ms)
{
    struct freeze h = {.now = 1000};
    assert_int_equal(freeze_reserve(&h, id, extra_ms), FREEZE_GRANTED);
    freeze_begin(&h);
    return h;
}

TEST(a_reservation_belongs_to_one_attempt_and_delays_no_reply)
{
    struct freeze h = {.now = 1000};
    assert_int_equal(freeze_reserve(&h, 7, 0), FREEZE_GRANTED);
    assert_int_equal(freeze_reserve(&h, 7, 0), FREEZE_GRANTED); /* a duplicate request */
    assert_int_equal(freeze_reserve(&h, 8, 0), FREEZE_BUSY);
    assert_false(freeze_delays_reply(&h, h.now, true) || freeze_delays_reply(&h, h.now, false));
    assert_int_equal(freeze_resume(&h, 7), FREEZE_INTERRUPTED);
    h.now += 2 * freeze_limit_ns(0);
    assert_false(freeze_is_reserved(&h, h.now));
    assert_int_equal(freeze_reserve(&h, 7, 0), FREEZE_ALREADY_ENDED);
    freeze_end(&h, 9, h.now); /* cancelled before its FREEZE arrived */
    assert_int_equal(freeze_reserve(&h, 9, 0), FREEZE_ALREADY_ENDED);
    h.slots_changing = true;
    assert_int_equal(freeze_reserve(&h, 10, 0), FREEZE_SLOTS_CHANGING);
    h.slots_changing = false;
    assert_int_equal(freeze_reserve(&h, 10, 0), FREEZE_GRANTED); /* no cooldown without a freeze */
}

TEST(a_freeze_ends_at_resume_and_is_confirmed_once_its_entry_is_applied)
{
    struct freeze h = frozen_for(7, 0);
    assert_true(freeze_delays_reply(&h, h.now, true) && freeze_delays_reply(&h, h.now, false));
    assert_int_equal(freeze_resume(&h, 8), FREEZE_INTERRUPTED);
    h.now += 50 * MS;
    assert_int_equal(freeze_resume(&h, 7), FREEZE_UNDECIDED);
    freeze_begin(&h); /* a duplicate SNAP */
    assert_false(freeze_delays_reply(&h, h.now, true));
    h.now += 70 * MS;
    freeze_on_snap_applied(&h, 8, 4, BYTES("x"));
    assert_int_equal(freeze_resume(&h, 7), FREEZE_UNDECIDED);
    freeze_on_snap_applied(&h, 7, 5, BYTES("y"));
    assert_int_equal(freeze_resume(&h, 7), FREEZE_CONFIRMED);
    assert_int_equal(h.position, 5);
    assert_int_equal(h.last_ns, 50 * MS);
    freeze_end(&h, 7, h.now);
    h.now = 1000 + 50 * MS * (1 + FREEZE_COOLDOWN_FACTOR) - 1;
    assert_int_equal(freeze_reserve(&h, 8, 0), FREEZE_COOLING_DOWN);
    h.now++;
    assert_int_equal(freeze_reserve(&h, 8, 0), FREEZE_GRANTED);
}

TEST(an_interrupted_freeze_is_not_confirmed)
{
    struct freeze h = frozen_for(7, 300);
    freeze_on_snap_applied(&h, 7, 5, BYTES("y"));
    assert_true(freeze_delays_reply(&h, h.now + 550 * MS - 1, false));
    assert_false(freeze_delays_reply(&h, h.now + 550 * MS, false));
    assert_int_equal(freeze_resume(&h, 7), FREEZE_INTERRUPTED);

    h = frozen_for(7, 0);
    freeze_on_snap_applied(&h, 7, 5, BYTES("y"));
    freeze_on_leadership_lost(&h, h.now);
    assert_int_equal(freeze_resume(&h, 7), FREEZE_INTERRUPTED);
}

static struct db_snapshot_txn_row row(uint64_t seq, uint32_t group, bool decided,
                                      const uint8_t *groups)
{
    return (struct db_snapshot_txn_row){.coordinator = 1,
                                        .seq = seq,
                                        .group = group,
                                        .decided = decided,
                                        .writers = 2,
                                        .groups = groups};
}

TEST(a_transaction_is_included_if_it_is_decided_or_prepared_in_all_its_groups)
{
    static const uint8_t groups[] = {3, 0, 0, 0, 1, 1, 0, 0}; /* groups 3 and 257 */
    struct db_snapshot_txn_row rows[] = {row(1, 3, false, groups),  row(1, 257, false, groups),
                                         row(2, 3, false, groups),  row(3, 257, false, groups),
                                         row(4, 3, true, groups),   row(5, 3, true, groups),
                                         row(5, 257, false, groups)};
    static const bool in[] = {true, true, false, false, true, true, true};
    db_snapshot_resolve_txns(rows, 7);
    for (int i = 0; i < 7; i++) assert_int_equal(rows[i].included, in[i]);
    db_snapshot_resolve_txns(rows, 0);
}
