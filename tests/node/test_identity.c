/* The identity file has four copies, of which two must be valid. */
#include "test.h"

#include "node/wire/identity.h"
#include "sim/world/world.h"

#define COPY_BYTES (2 * IO_BLOCK)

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
        id.known[i] = (struct incarnation){(uint64_t)i, (uint64_t)i * 77, (uint16_t)i};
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
    assert_int_equal(a->clock_was_unset, b->clock_was_unset);
    assert_memory_equal(a->history.id, b->history.id, sizeof a->history.id);
    assert_memory_equal(a->known, b->known, sizeof a->known);
    assert_string_equal(a->join, b->join);
    for (int i = 0; i < IDENTITY_REJECTIONS; i++) {
        assert_int_equal(a->rejection[i].node, b->rejection[i].node);
        assert_int_equal(a->rejection[i].wal_synced, b->rejection[i].wal_synced);
        assert_int_equal(a->rejection[i].run_id, b->rejection[i].run_id);
    }
    for (int i = 1; i <= a->node_count; i++) {
        assert_string_equal(a->address[i], b->address[i]);
        assert_int_equal(a->disks[i], b->disks[i]);
    }
}

/* Corrupts part of a copy. If `size` is 0, fills the whole copy with zeros. */
static void corrupt(struct rig *r, uint64_t copy, size_t at, size_t size)
{
    struct io_file *f;
    uint8_t block[COPY_BYTES];
    assert_int_equal(io_file_open(r->io, "identity", 4 * COPY_BYTES, &f), 0);
    assert_int_equal(io_file_read_blocking(r->io, f, block, COPY_BYTES, copy * COPY_BYTES),
                     COPY_BYTES);
    for (size_t i = 0; i < size; i++) block[at + i] ^= 0x5a;
    if (!size) memset(block, 0, sizeof block);
    assert_int_equal(io_file_write_blocking(r->io, f, block, COPY_BYTES, copy * COPY_BYTES), 0);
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

TEST(a_saved_identity_is_loaded_unchanged)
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
        memset(id.address[i], 'h', IDENTITY_ADDRESSES_BYTES_MAX / NODE_INITIAL_NODES_MAX);
    for (int i = 1; i <= NODE_POSITIONS; i++) id.known[i] = (struct incarnation){1, 2, (uint16_t)i};
    memset(id.join, 'j', sizeof id.join - 1);
    for (uint16_t i = 1; i <= IDENTITY_REJECTIONS; i++)
        id.rejection[i - 1] = (struct identity_rejection){i, 100u + i, 200u + i};
    id.client_id_blocks = UINT64_MAX;
    id.restored = UINT64_MAX;
    id.data_ahead_ms = INT64_MAX / 2;
    id.clock_was_unset = true;
    assert_int_equal(identity_save(r.io, &id), 0);
    assert_int_equal(identity_load(r.io, &back), IDENTITY_FOUND);
    same(&id, &back);
    for (uint64_t copy = 0; copy < 3; copy++) corrupt(&r, copy, IO_BLOCK + 100, 1);
    assert_int_equal(identity_load(r.io, &back), IDENTITY_E_DAMAGED);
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
            corrupt(&r, (copy + p) % 4, places[p], 1);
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

TEST(the_newest_valid_copy_is_used)
{
    struct rig r;
    struct identity id = sample(), old, back;
    rig_init(&r);
    assert_int_equal(identity_save(r.io, &id), 0);
    old = id;
    struct io_file *f;
    uint8_t block[COPY_BYTES];
    assert_int_equal(io_file_open(r.io, "identity", 4 * COPY_BYTES, &f), 0);
    assert_int_equal(io_file_read_blocking(r.io, f, block, COPY_BYTES, 0), COPY_BYTES);
    id.incarnation++;
    assert_int_equal(identity_save(r.io, &id), 0);
    /* Simulates a crash after the first two copies were written. The other two are from the
     * previous save. */
    for (uint64_t copy = 2; copy < 4; copy++)
        assert_int_equal(io_file_write_blocking(r.io, f, block, COPY_BYTES, copy * COPY_BYTES), 0);
    assert_int_equal(identity_load(r.io, &back), IDENTITY_FOUND);
    same(&id, &back);
    corrupt(&r, 0, 40, 1);
    corrupt(&r, 1, 40, 1);
    assert_int_equal(identity_load(r.io, &back), IDENTITY_FOUND);
    same(&old, &back);
    io_file_close(r.io, f);
    rig_deinit(&r);
}

TEST(a_first_save_interrupted_in_its_first_copy_leaves_no_identity)
{
    for (int torn = 0; torn < 2; torn++) {
        struct rig r;
        struct identity id = sample(), back;
        rig_init(&r);
        assert_int_equal(identity_save(r.io, &id), 0);
        for (uint64_t copy = 1; copy < 4; copy++) corrupt(&r, copy, 0, 0);
        if (torn) corrupt(&r, 0, 30, 50);
        assert_int_equal(identity_load(r.io, &back), IDENTITY_NONE);
        rig_deinit(&r);
    }
}

/* The node then looks for a WAL. If there is none, this was an interrupted first save after all. */
TEST(one_valid_copy_beside_a_torn_one_is_reported_as_damaged)
{
    struct rig r;
    struct identity id = sample(), back;
    rig_init(&r);
    assert_int_equal(identity_save(r.io, &id), 0);
    corrupt(&r, 1, 30, 50);
    for (uint64_t copy = 2; copy < 4; copy++) corrupt(&r, copy, 0, 0);
    assert_int_equal(identity_load(r.io, &back), IDENTITY_E_DAMAGED);
    rig_deinit(&r);
}

/* ---- disk rollback ----
 *
 * Explores every order of these events for a node and one peer: the node starts, it crashes, the
 * two complete a handshake, the peer receives a message, the stopped node's disk is copied, and the
 * copy is restored. The disk counts the messages that the peer has received. An admitted node must
 * remember all of them, and a node whose disk was never restored must be admitted. */

struct rollback_disk {
    struct identity id;
    uint32_t sent;     /* number of sent messages that the disk remembers */
    bool was_restored; /* messages sent since the copy are forgotten */
};

struct rollback_world {
    struct rollback_disk disk, copy;
    bool copied, up, met;
    struct incarnation known;
    uint32_t received;
    uint64_t random;
};

static uint64_t rollback_states;

static void rollback_search(const struct rollback_world *from, int depth);

static void rollback_act(const struct rollback_world *from, int act, int depth)
{
    struct rollback_world w = *from;
    struct identity *id = &w.disk.id;
    enum identity_verdict verdict;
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
        verdict = identity_compare(w.known, id->incarnation, id->history.id);
        if (verdict != IDENTITY_ROLLED_BACK && w.received > w.disk.sent)
            fail_msg("the peer received %u messages, but the admitted node remembers only %u",
                     w.received, w.disk.sent);
        if (verdict == IDENTITY_ROLLED_BACK && !w.disk.was_restored)
            fail_msg("the node was rejected although its disk was never rolled back");
        if (verdict == IDENTITY_ROLLED_BACK) return;
        w.known = (struct incarnation){id->incarnation, id->history.id[0]};
        w.met = true;
        break;
    case 3:
        if (!w.met) return;
        w.received = ++w.disk.sent;
        break;
    case 4:
        if (w.up) return;
        w.copy = w.disk;
        w.copied = true;
        break;
    default:
        if (w.up || !w.copied) return;
        w.disk = w.copy;
        w.disk.was_restored = true;
    }
    rollback_search(&w, depth - 1);
}

static void rollback_search(const struct rollback_world *from, int depth)
{
    rollback_states++;
    for (int act = 0; act < 6 && depth > 0; act++) rollback_act(from, act, depth);
}

TEST(a_node_that_has_forgotten_a_sent_message_is_never_admitted, CI)
{
    static struct rollback_world w;
    rollback_search(&w, 13);
    assert_true(rollback_states > 10000);
}

TEST(an_incarnation_older_than_the_history_is_compared_by_number)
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

static struct identity_claim claim_of(const struct identity *peer, uint64_t wal_end)
{
    return (struct identity_claim){peer->node, peer->incarnation, peer->history.id, wal_end};
}

/* The copy is from before the known incarnation, or from within it. */
TEST(a_rejected_copy_stays_rejected_but_the_newest_disk_is_admitted)
{
    for (int within = 0; within < 2; within++) {
        struct identity id = {0}, newest = {.node = 2}, copy = newest;
        identity_new_incarnation(&newest, 1000);
        if (within) copy = newest;
        struct identity_claim claim = claim_of(&newest, 0);
        assert_true(identity_note_admission(&id, &claim));

        identity_new_incarnation(&copy, 2000);
        claim = claim_of(&copy, 40);
        assert_false(identity_admits(&id, &claim, 50));
        assert_true(identity_note_rejection(&id, &claim, 50));
        identity_forget_peers(&id);
        for (uint64_t i = 0; i < 3 * IDENTITY_INCARNATIONS; i++) {
            identity_new_incarnation(&copy, 2 * i);
            claim = claim_of(&copy, 40 + i);
            assert_false(identity_admits(&id, &claim, 0));
            assert_false(identity_note_rejection(&id, &claim, 0));
        }

        identity_new_incarnation(&newest, 3000);
        claim = claim_of(&newest, 50);
        assert_true(identity_admits(&id, &claim, 0));
        assert_true(identity_note_admission(&id, &claim));
        assert_int_equal(id.rejection[0].node, 0);
    }
}
