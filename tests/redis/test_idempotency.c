/* Tests for the evaluation of requests with an idempotency token. A repeated request returns the
 * first reply and is not executed again. */
#include "redis/world.h"
#include "redis/command/idempotency.h"
#include "redis/acl/user.h"
#include "shard/key_layout.h"

#define OTHER                                                                                      \
    "ERR this IDEMPOTENT token was already used for a different request; nothing was changed; "    \
    "a retry must repeat the same arguments in the same order, and a new request needs a new "     \
    "token"
#define BAD "ERR malformed internal SYNOD ONCE request from another node; this is a bug in synod"

TEST(a_repeated_request_gets_the_first_reply_and_changes_nothing)
{
    WORLD(w);
    EXPECT_RUN(&w, "synod once t incrby a 5", "5");
    assert_int_equal(world_rows(&w, KEYS_IDEMPOTENCY), 1);
    for (int i = 0; i < 3; i++) {
        EXPECT_RUN(&w, "synod once t incrby a 5", "5");
        assert_false(w.wrote);
    }
    EXPECT_RUN(&w, "incr a", "6");
    EXPECT_RUN(&w, "del a", "1");
    EXPECT_RUN(&w, "synod once t incrby a 5", "5");
    EXPECT_RUN(&w, "synod once u incrby a 5", "5");
    EXPECT_RUN(&w, "get a", "'5'");
    world_deinit(&w);
}

/* Failures are stored too, so that a delayed duplicate cannot succeed later. */
TEST(error_and_nil_replies_are_stored_too)
{
    WORLD(w);
    EXPECT_RUN(&w, "set a x", "OK");
    EXPECT_RUN(&w, "synod once t1 incr a", "ERR value is not an integer or out of range");
    EXPECT_RUN(&w, "synod once t2 hset a f v",
               "WRONGTYPE Operation against a key holding the wrong kind of value");
    EXPECT_RUN(&w, "synod once t3 set a y nx", "nil");
    EXPECT_RUN(&w, "synod once t4 getdel a", "'x'");
    EXPECT_RUN(&w, "synod once t1 incr a", "ERR value is not an integer or out of range");
    EXPECT_RUN(&w, "synod once t2 hset a f v",
               "WRONGTYPE Operation against a key holding the wrong kind of value");
    EXPECT_RUN(&w, "synod once t3 set a y nx", "nil");
    EXPECT_RUN(&w, "synod once t4 getdel a", "'x'");
    EXPECT_RUN(&w, "exists a", "0");
    world_deinit(&w);
}

TEST(a_token_of_another_request_is_refused)
{
    WORLD(w);
    EXPECT_RUN(&w, "synod once t incrby a 5", "5");
    EXPECT_RUN(&w, "synod once t incrby a 6", OTHER);
    EXPECT_RUN(&w, "synod once t incr a", OTHER);
    EXPECT_RUN(&w, "synod once t append a 5", OTHER);
    assert_false(w.wrote);
    EXPECT_RUN(&w, "synod once t incrby b 5", "5"); /* Tokens are scoped to a slot. */
    EXPECT_RUN(&w, "synod once s mset a 1b c 3", "OK");
    EXPECT_RUN(&w, "synod once s mset a 1 bc 3", OTHER);
    world_deinit(&w);
}

TEST(a_stored_reply_expires_after_its_ttl_and_not_before)
{
    WORLD(w);
    int64_t begin = w.now_ms;
    EXPECT_RUN(&w, "synod once t incr a", "1");
    w.now_ms = begin + IDEMPOTENCY_TTL_MS;
    EXPECT_RUN(&w, "synod once t incr a", "1");
    assert_false(w.wrote);
    w.now_ms++;
    EXPECT_RUN(&w, "synod once t incr a", "2");
    assert_int_equal(world_rows(&w, KEYS_IDEMPOTENCY), 1);
    w.now_ms = begin + 2 * (int64_t)IDEMPOTENCY_TTL_MS;
    EXPECT_RUN(&w, "synod once t incr a", "2");
    world_deinit(&w);
}

/* DBSIZE and SCAN ignore stored replies, and FLUSHALL keeps them. */
TEST(stored_replies_are_not_visible_as_keys)
{
    WORLD(w);
    EXPECT_RUN(&w, "synod once t incr {a}1", "1");
    EXPECT_RUN(&w, "synod once u incr {a}2", "1");
    EXPECT_RUN(&w, "incr b", "1");
    EXPECT_RUN(&w, "dbsize", "3");
    EXPECT_RUN(&w, "scan 0 count 100", "[0, 3, ['b', '{a}2', '{a}1']]");
    assert_int_equal(w.keys, 3);
    EXPECT_RUN(&w, "flushall", "OK");
    EXPECT_RUN(&w, "synod once t incr {a}1", "1");
    EXPECT_RUN(&w, "dbsize", "0");
    world_deinit(&w);
}

TEST(a_stored_reply_is_valid_for_one_resp_version_only)
{
    WORLD(w);
    EXPECT_RUN(&w, "set a 1", "OK");
    EXPECT_RUN(&w, "synod once t set a 1 nx", "nil");
    w.version = 3;
    EXPECT_RUN(&w, "synod once t set a 1 nx",
               "ERR the request with this token was already executed, and its reply is stored in "
               "another RESP version; send HELLO 2 and repeat the request");
    w.version = 2;
    EXPECT_RUN(&w, "synod once t set a 1 nx", "nil");
    world_deinit(&w);
}

TEST(malformed_internal_requests_are_rejected)
{
    WORLD(w);
    EXPECT_RUN(&w, "synod once t get a", BAD);
    EXPECT_RUN(&w, "synod once t nosuch a", BAD);
    EXPECT_RUN(&w, "synod once t incr", BAD);
    EXPECT_RUN(&w, "synod once t incr a b", BAD);
    EXPECT_RUN(&w, "synod once t flushall", BAD);
    EXPECT_RUN(&w, "synod once t synod once u incr a", BAD);
    EXPECT_RUN(&w, "synod once t synod exec ''",
               "ERR a request sent with IDEMPOTENT must have at least one key, because its reply "
               "is stored in that key's slot");
    EXPECT_RUN(&w, "synod once '' incr a", BAD);
    EXPECT_RUN(&w,
               "synod once aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa "
               "incr a",
               BAD);
    EXPECT_RUN(&w,
               "synod once aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa "
               "incr a",
               "1");
    world_deinit(&w);
}

static uint8_t *stored_fingerprint(struct world *w)
{
    assert_int_equal(world_rows(w, KEYS_IDEMPOTENCY), 1);
    struct world_row *row = w->rows;
    while (row->key.data[2] != KEYS_IDEMPOTENCY) row++;
    return row->value.data + 8;
}

/* The test makes the fingerprints collide by editing the row; a client can do so by choosing an
 * argument. */
TEST(an_equal_fingerprint_does_not_reveal_the_reply_of_another_user)
{
    const struct user ann = {.id = 2}, bob = {.id = 3}, *owners[] = {NULL, &ann};
    uint8_t bobs[8];
    WORLD(w);
    w.user = &bob;
    EXPECT_RUN(&w, "synod once t set {a}own x", "OK");
    memcpy(bobs, stored_fingerprint(&w), sizeof bobs);
    for (int i = 0; i < 2; i++) {
        world_deinit(&w), world_init(&w);
        w.user = owners[i];
        EXPECT_RUN(&w, "set a private", "OK");
        EXPECT_RUN(&w, "synod once t getdel a", "'private'");
        EXPECT_RUN(&w, "synod once t getdel a", "'private'");
        memcpy(stored_fingerprint(&w), bobs, sizeof bobs);
        w.user = &bob;
        EXPECT_RUN(&w, "synod once t set {a}own x", OTHER);
    }
    world_deinit(&w);
}
