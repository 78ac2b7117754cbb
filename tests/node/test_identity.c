/* The identity file: four copies, of which two must be sound. */
#include "test.h"

#include "node/wire/identity.h"
#include "sim/world/world.h"

struct rig {
    struct world *w;
    struct io *io;
};

static void rig_init(struct rig *r)
{
    r->w = world_new(&(struct world_options){.seed = 1, .hosts = 1});
    world_boot(r->w, 0);
    world_enter(r->w, 0);
    r->io = world_io(r->w, 0);
}

static void rig_deinit(struct rig *r)
{
    world_leave(r->w, 0);
    world_die(r->w, 0);
    world_reap(r->w, 0, WORLD_EXIT);
    world_free(r->w);
}

static struct identity sample(void)
{
    struct identity id = {.cluster = 0x1122334455667788,
                          .node = 2,
                          .disk = 77,
                          .incarnation = 5,
                          .groups = 16,
                          .replicas = 3,
                          .bootstrapped = true,
                          .node_count = 3};
    for (int i = 1; i <= 3; i++) {
        snprintf(id.address[i], sizeof id.address[i], "10.0.0.%d:17000", i);
        id.disks[i] = (uint64_t)i * 1000;
        id.known[i] = (struct incarnation){(uint64_t)i, (uint64_t)i * 77};
    }
    identity_new_incarnation(&id, 4);
    id.rolled_back = true;
    memcpy(id.join, "a:1,b:2", 8);
    return id;
}

static void same(const struct identity *a, const struct identity *b)
{
    assert_int_equal(a->sequence, b->sequence);
    assert_int_equal(a->cluster, b->cluster);
    assert_int_equal(a->node, b->node);
    assert_int_equal(a->disk, b->disk);
    assert_int_equal(a->incarnation, b->incarnation);
    assert_int_equal(a->groups, b->groups);
    assert_int_equal(a->replicas, b->replicas);
    assert_int_equal(a->bootstrapped, b->bootstrapped);
    assert_int_equal(a->node_count, b->node_count);
    assert_int_equal(a->rolled_back, b->rolled_back);
    assert_memory_equal(a->history.id, b->history.id, sizeof a->history.id);
    assert_memory_equal(a->known, b->known, sizeof a->known);
    assert_string_equal(a->join, b->join);
    for (int i = 1; i <= a->node_count; i++) {
        assert_string_equal(a->address[i], b->address[i]);
        assert_int_equal(a->disks[i], b->disks[i]);
    }
}

/* Overwrites part of a copy, or fills the whole of it with zeros (size 0). */
static void spoil(struct rig *r, uint64_t copy, size_t at, size_t size)
{
    struct io_file *f;
    uint8_t block[IO_BLOCK];
    assert_int_equal(io_file_open(r->io, "identity", 4 * IO_BLOCK, &f), 0);
    assert_int_equal(io_file_read_blocking(r->io, f, block, IO_BLOCK, copy * IO_BLOCK), IO_BLOCK);
    for (size_t i = 0; i < size; i++) block[at + i] ^= 0x5a;
    if (!size) memset(block, 0, sizeof block);
    assert_int_equal(io_file_write_blocking(r->io, f, block, IO_BLOCK, copy * IO_BLOCK), 0);
    io_file_close(r->io, f);
}

TEST(without_a_file_there_is_no_identity)
{
    struct rig r;
    struct identity id;
    rig_init(&r);
    assert_int_equal(identity_load(r.io, &id), IDENTITY_NONE);
    rig_deinit(&r);
}

TEST(what_is_saved_is_loaded)
{
    struct rig r;
    struct identity id = sample(), back;
    rig_init(&r);
    assert_int_equal(identity_save(r.io, &id), 0);
    assert_int_equal(id.sequence, 1);
    assert_int_equal(identity_load(r.io, &back), IDENTITY_FOUND);
    same(&id, &back);
    id.bootstrapped = false;
    id.incarnation++;
    assert_int_equal(identity_save(r.io, &id), 0);
    assert_int_equal(identity_load(r.io, &back), IDENTITY_FOUND);
    assert_int_equal(back.sequence, 2);
    same(&id, &back);
    rig_deinit(&r);
}

TEST(a_node_that_is_to_join_as_a_witness_stays_one)
{
    struct rig r;
    struct identity id = {.disk = 5, .witness = true}, back;
    rig_init(&r);
    assert_int_equal(identity_save(r.io, &id), 0);
    assert_int_equal(identity_load(r.io, &back), IDENTITY_FOUND);
    assert_true(back.witness && !back.bootstrapped);
    id.node = 3, id.cluster = 7, id.bootstrapped = true;
    assert_int_equal(identity_save(r.io, &id), 0);
    assert_int_equal(identity_load(r.io, &back), IDENTITY_FOUND);
    assert_true(back.witness && back.bootstrapped);
    rig_deinit(&r);
}

TEST(the_largest_identity_fits)
{
    struct rig r;
    struct identity id = sample(), back;
    rig_init(&r);
    id.node_count = NODE_INITIAL_NODES_MAX;
    id.replicas = 7;
    for (int i = 1; i <= NODE_INITIAL_NODES_MAX; i++)
        memset(id.address[i], 'h', sizeof id.address[i] - 1);
    for (int i = 1; i <= NODE_NODES_MAX; i++) id.known[i] = (struct incarnation){1, 2};
    memset(id.join, 'j', sizeof id.join - 1);
    assert_int_equal(identity_save(r.io, &id), 0);
    assert_int_equal(identity_load(r.io, &back), IDENTITY_FOUND);
    same(&id, &back);
    rig_deinit(&r);
}

TEST(one_or_two_damaged_copies_are_survived_and_three_are_not)
{
    static const size_t places[] = {0, 8, 12, 16, 30, 60};
    for (size_t p = 0; p < sizeof places / sizeof *places; p++) {
        struct rig r;
        struct identity id = sample(), back;
        rig_init(&r);
        assert_int_equal(identity_save(r.io, &id), 0);
        for (uint64_t copy = 0; copy < 4; copy++) {
            spoil(&r, (copy + p) % 4, places[p], 1);
            enum identity_result result = identity_load(r.io, &back);
            if (copy < 2) {
                assert_int_equal(result, IDENTITY_FOUND);
                same(&id, &back);
            } else {
                assert_int_equal(result, IDENTITY_E_DAMAGED);
            }
        }
        rig_deinit(&r);
    }
}

TEST(the_newest_sound_copy_counts)
{
    struct rig r;
    struct identity id = sample(), old, back;
    rig_init(&r);
    assert_int_equal(identity_save(r.io, &id), 0);
    old = id;
    struct io_file *f;
    uint8_t block[IO_BLOCK];
    assert_int_equal(io_file_open(r.io, "identity", 4 * IO_BLOCK, &f), 0);
    assert_int_equal(io_file_read_blocking(r.io, f, block, IO_BLOCK, 0), IO_BLOCK);
    id.incarnation++;
    assert_int_equal(identity_save(r.io, &id), 0);
    /* As a crash leaves it that came after the first two copies: the others are of the save before.
     */
    for (uint64_t copy = 2; copy < 4; copy++)
        assert_int_equal(io_file_write_blocking(r.io, f, block, IO_BLOCK, copy * IO_BLOCK), 0);
    assert_int_equal(identity_load(r.io, &back), IDENTITY_FOUND);
    same(&id, &back);
    spoil(&r, 0, 40, 1);
    spoil(&r, 1, 40, 1);
    assert_int_equal(identity_load(r.io, &back), IDENTITY_FOUND);
    same(&old, &back);
    io_file_close(r.io, f);
    rig_deinit(&r);
}

TEST(a_first_save_that_was_cut_in_its_first_copy_left_nothing)
{
    for (int torn = 0; torn < 2; torn++) {
        struct rig r;
        struct identity id = sample(), back;
        rig_init(&r);
        assert_int_equal(identity_save(r.io, &id), 0);
        for (uint64_t copy = 1; copy < 4; copy++) spoil(&r, copy, 0, 0);
        if (torn) spoil(&r, 0, 30, 50);
        assert_int_equal(identity_load(r.io, &back), IDENTITY_NONE);
        rig_deinit(&r);
    }
}

/* The node asks for the log then: without one, this was the first save after all. */
TEST(one_sound_copy_beside_a_torn_one_is_damage)
{
    struct rig r;
    struct identity id = sample(), back;
    rig_init(&r);
    assert_int_equal(identity_save(r.io, &id), 0);
    spoil(&r, 1, 30, 50);
    for (uint64_t copy = 2; copy < 4; copy++) spoil(&r, copy, 0, 0);
    assert_int_equal(identity_load(r.io, &back), IDENTITY_E_DAMAGED);
    rig_deinit(&r);
}

/* ---- disks that go back in time ----
 *
 * Every order of some acts of a node and of another one that it speaks to: it is started, it
 * crashes, they meet, it is heard, its disk is copied (at rest), the copy is put back. What was
 * ever heard of it is counted on its disk, too: whoever is let in must remember all of it, and is
 * let in if it was never set back. */

struct past_disk {
    struct identity id;
    uint32_t said;     /* words that it remembers */
    bool was_put_back; /* and the words since are gone */
};

struct past_world {
    struct past_disk disk, copy;
    bool copied, up, met;
    struct incarnation known;
    uint32_t heard;
    uint64_t random;
};

static uint64_t past_states;

static void past_search(const struct past_world *from, int depth);

static void past_act(const struct past_world *from, int act, int depth)
{
    struct past_world w = *from;
    struct identity *id = &w.disk.id;
    enum identity_verdict word;
    switch (act) {
    case 0:
        if (w.up) return;
        identity_new_incarnation(id, w.random += 2);
        w.up = true;
        break;
    case 1:
        if (!w.up) return;
        w.up = w.met = false;
        break;
    case 2:
        if (!w.up || w.met) return;
        word = identity_compare(w.known, id->incarnation, id->history.id);
        if (word != IDENTITY_ROLLED_BACK && w.heard > w.disk.said)
            fail_msg("%u words were heard, and who is let in knows of %u", w.heard, w.disk.said);
        if (word == IDENTITY_ROLLED_BACK && !w.disk.was_put_back)
            fail_msg("refused without a cause");
        if (word == IDENTITY_ROLLED_BACK) return;
        w.known = (struct incarnation){id->incarnation, id->history.id[0]};
        w.met = true;
        break;
    case 3:
        if (!w.met) return;
        w.heard = ++w.disk.said;
        break;
    case 4:
        if (w.up) return;
        w.copy = w.disk;
        w.copied = true;
        break;
    default:
        if (w.up || !w.copied) return;
        w.disk = w.copy;
        w.disk.was_put_back = true;
    }
    past_search(&w, depth - 1);
}

static void past_search(const struct past_world *from, int depth)
{
    past_states++;
    for (int act = 0; act < 6 && depth > 0; act++) past_act(from, act, depth);
}

TEST(whoever_has_forgotten_a_word_is_not_let_in)
{
    static struct past_world w;
    past_search(&w, 13);
    assert_true(past_states > 10000);
}

TEST(who_was_away_for_very_long_is_told_by_numbers)
{
    struct identity id = {0};
    identity_new_incarnation(&id, 1);
    struct incarnation known = {id.incarnation, id.history.id[0]};
    for (uint64_t i = 0; i < 3 * IDENTITY_INCARNATIONS; i++) {
        identity_new_incarnation(&id, i);
        assert_int_equal(identity_compare(known, id.incarnation, id.history.id), IDENTITY_LATER);
    }
    known.number = id.incarnation + 1;
    assert_int_equal(identity_compare(known, id.incarnation, id.history.id), IDENTITY_ROLLED_BACK);
}

TEST_MAIN
