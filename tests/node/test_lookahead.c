/* Requests that need many rows of large collections must fetch them in few rounds
 * (shard/lookahead.h), from the disk and from other groups. Each request also runs on a node that
 * has all rows in memory, and the replies must be equal. */
#include "cluster.h"

#include "node/core/core.h"
#include "redis/command/contain.h"

#define OK       "+OK\r\n"
#define ELEMENTS 4000 /* Each collection has several hundred leaves. */
#define STEPS    150  /* These touch about 100 leaves. */

/* The keys are in different groups, if there are two. */
static const char *const tags[] = {"{b}", "{a}"};

enum place { MEMORY, DISK, GROUPS, GROUPS_ON_DISK, PLACES };

struct rig {
    struct cluster c;
    struct containment counter;
    struct client *k;
    uint64_t locks;        /* LOCK requests that were answered */
    uint64_t lock_work_ns; /* their estimated cost, which is 300 ns per row */
    struct buf reply;
};

static struct rig rigs[PLACES];
static uint32_t elements_used;

static void count_lock(void *ctx, const struct command *c)
{
    struct rig *r = ctx;
    if (c->kind != CMD_IS_LOCK) return;
    r->locks++;
    r->lock_work_ns += r->c.member[0].node->view.work;
}

/* Sends a line in which each '@' stands for the tag, and each '#' for `number`. */
static void put_line(struct buf *out, const char *text, const char *tag, uint32_t number)
{
    for (; *text; text++)
        if (*text == '@')
            buf_printf(out, "%s", tag);
        else if (*text == '#')
            buf_printf(out, "%u", number);
        else
            buf_u8(out, (uint8_t)*text);
}

/* Sends the lines in `request`, and appends their replies to r->reply. */
static void exchange(struct rig *r, struct bytes request)
{
    struct buf storage = {0};
    client_send(r->k, request);
    for (size_t i = 0; i < request.size; i++) {
        if (request.data[i] != '\n') continue;
        struct bytes got = client_reply(r->k, &storage);
        if (memmem(got.data, got.size, "-ERR", 4) || got.data[0] == '-')
            fail_msg("%.200s", (const char *)got.data);
        buf_append_bytes(&r->reply, got);
    }
    buf_deinit(&storage);
}

static void restart(struct rig *r, size_t memtable_bytes, uint32_t miss_ppm)
{
    cluster_kill(&r->c, 0);
    r->c.member[0].config.memtable_bytes = memtable_bytes;
    cluster_start(&r->c, 0);
    engine_mem_set_miss(r->c.member[0].engine, miss_ppm, 1);
    cluster_settle(&r->c);
}

/* Afterwards, the first read of each row misses. */
static void move_to_disk(struct rig *r)
{
    restart(r, 1, 0);
    cluster_run(&r->c, 300);
    restart(r, 64u << 20, 1000000);
}

static void fill(struct rig *r, const char *command, const char *element)
{
    enum { BATCH = 1000 };
    struct buf line = {0};
    for (size_t t = 0; t < 2; t++) {
        for (uint32_t i = 0; i < ELEMENTS; i++) {
            if (i % BATCH == 0) put_line(&line, command, tags[t], 0);
            put_line(&line, element, tags[t], i);
            if (i % BATCH == BATCH - 1) buf_printf(&line, "\r\n");
        }
        exchange(r, buf_bytes(&line));
        buf_clear(&line);
    }
    buf_deinit(&line);
}

#define PAD "-xxxxxxxxxxxxxxxxxxxx"

static void rigs_init(const char *command, const char *element)
{
    elements_used = 0;
    for (enum place p = 0; p < PLACES; p++) {
        struct rig *r = &rigs[p];
        *r = (struct rig){.counter = {.planted_fault = count_lock, .ctx = r}};
        cluster_prepare(&r->c, p == GROUPS ? 3 : 1, p < GROUPS ? 1 : 2, 1);
        for (uint32_t i = 0; i < r->c.nodes; i++) {
            r->c.member[i].config.containment = &r->counter;
            r->c.member[i].config.memtable_bytes = 64u << 20;
            cluster_start(&r->c, i);
        }
        cluster_settle(&r->c);
        uint32_t node = 0; /* In GROUPS, the client's node leads neither group. */
        while (p == GROUPS &&
               (node == cluster_leader(&r->c, 0) || node == cluster_leader(&r->c, 1)))
            node++;
        r->k = client_open(&r->c, node);
        fill(r, command, element);
    }
}

static void rigs_deinit(void)
{
    for (enum place p = 0; p < PLACES; p++) {
        buf_deinit(&rigs[p].reply);
        cluster_deinit(&rigs[p].c);
    }
}

/* Sends the request to each rig, and limits its disk fetches and LOCK requests. A leader reads
 * without fetching after 12 misses, so it must need fewer. */
static void check_request(struct buf *request, uint64_t locks_max, bool is_random)
{
    bool has_script = memmem(request->data, request->size, "EVAL", 4);
    for (enum place p = 0; p < PLACES; p++) {
        struct rig *r = &rigs[p];
        if (p == DISK || p == GROUPS_ON_DISK) move_to_disk(r), r->k = client_open(&r->c, 0);
        const struct node_stats *stats = &r->c.member[0].node->stats;
        uint64_t before = stats->misses;
        buf_clear(&r->reply);
        r->locks = 0;
        exchange(r, buf_bytes(request));
        uint64_t misses = stats->misses - before;
        uint64_t misses_max = p == DISK && !has_script && !r->locks ? 11 : locks_max;
        if (misses > misses_max || r->locks > locks_max)
            fail_msg("place %d: %d fetches and %d LOCK requests for %.100s", p, (int)misses,
                     (int)r->locks, (const char *)request->data);
        assert_true(p == MEMORY || misses + r->locks > 0);
        if (!is_random) assert_true(bytes_equal(buf_bytes(&r->reply), buf_bytes(&rigs[0].reply)));
    }
    buf_deinit(request);
}

/* Successive calls return numbers that are spread over a collection, and never repeat. */
static uint32_t next_element(void)
{
    return elements_used++ * 7919 % ELEMENTS;
}

/* Checks a MULTI block that has the command STEPS times for each key. */
static void check_multi(const char *command, uint64_t locks_max)
{
    struct buf request = {0};
    buf_printf(&request, "MULTI\r\n");
    for (uint32_t i = 0; i < 2 * STEPS; i++) {
        put_line(&request, command, tags[i % 2], next_element());
        buf_printf(&request, "\r\n");
    }
    buf_printf(&request, "EXEC\r\n");
    check_request(&request, locks_max, false);
}

/* Checks one command with STEPS elements, if `element` is not empty. It is sent in a transaction
 * that begins with `begin`, so that it runs at a coordinator if there are several groups. */
static void check_in(const char *begin, const char *head, const char *element, uint64_t locks_max)
{
    struct buf request = {0};
    buf_printf(&request, "%s\r\nEXISTS %s\r\n", begin, tags[0]);
    put_line(&request, head, tags[1], STEPS);
    for (uint32_t i = 0; i < STEPS; i++) put_line(&request, element, "", next_element());
    buf_printf(&request, "\r\n%s\r\n", strcmp(begin, "BEGIN") == 0 ? "COMMIT" : "EXEC");
    check_request(&request, locks_max, strstr(head, "RAND") || strstr(head, "SPOP"));
}

/* Checks a script that runs the Lua statements STEPS times for each key `k`. `e` is an element. */
static void check_script(const char *body, uint64_t locks_max)
{
    struct buf request = {0};
    buf_printf(&request,
               "EVAL \"local r = {} for i = 1, %d do local k, e = KEYS[i %% 2 + 1], "
               "(i * 7919 + %u) %% %d %s end return r\" 2 %s %s\r\n",
               2 * STEPS, next_element(), ELEMENTS, body, tags[0], tags[1]);
    check_request(&request, locks_max, false);
}

TEST(hashes_need_few_rounds, CI)
{
    rigs_init("HSET @", " f# #" PAD);
    check_multi("HSET @ f# new", 14);
    check_multi("HGET @ f#", 14);
    check_multi("EVAL \"return redis.call('hget', KEYS[1], 'f#')\" 1 @", 20);
    check_in("MULTI", "HMGET @", " f#", 8);
    check_in("BEGIN", "HSET @", " g# new", 8);
    check_in("MULTI", "HEXPIRE @ 100000 FIELDS #", " f#", 10);
    check_in("BEGIN", "HRANDFIELD @ #", "", 10);
    check_in("BEGIN", "HRANDFIELD @ 100\r\nHRANDFIELD @ 100", "", 20); /* some rows are known */
    check_in("MULTI", "HSCAN @ 0 COUNT 2000", "", 20);
    check_script("r[i] = redis.call('hset', k, 'f' .. e, i)", 40);
    rigs_deinit();
}

TEST(sets_need_few_rounds, CI)
{
    rigs_init("SADD @", " #" PAD);
    check_multi("SREM @ #" PAD, 20);
    check_in("MULTI", "SMISMEMBER @", " #" PAD, 8);
    check_in("MULTI", "SADD @", " #", 8);
    check_in("MULTI", "SRANDMEMBER @ -#", "", 8);
    check_script("r[i] = redis.call('sismember', k, e .. '" PAD "')", 40);
    check_in("BEGIN", "SPOP @ #", "", 14);
    rigs_deinit();
}

TEST(sorted_sets_need_few_rounds, CI)
{
    rigs_init("ZADD @", " # #" PAD);
    check_multi("ZINCRBY @ 3000 #" PAD, 30);
    check_multi("ZPOPMIN @", 40);
    check_in("MULTI", "ZADD @ GT CH", " 5000 #" PAD, 14);
    check_in("BEGIN", "ZREM @", " #" PAD, 14);
    check_in("MULTI", "ZPOPMAX @ 14", "", 14);
    check_in("BEGIN", "ZRANDMEMBER @ 14", "", 8);
    check_script("r[i] = redis.call('zrem', k, e .. '" PAD "') redis.call('lpush', k .. 'l', e)",
                 70);
    rigs_deinit();
}

TEST(lists_need_few_rounds)
{
    rigs_init("RPUSH @", " #" PAD);
    check_multi("LSET @ # new", 14);
    check_multi("LPOP @", 20);
    check_in("MULTI", "LRANGE @ 100 3000", "", 14);
    check_in("MULTI", "RPOP @ 1000", "", 14);
    check_in("MULTI", "LTRIM @ 0 1000", "", 14);
    check_script("r[i] = redis.call('lindex', k, e % 1000)", 30);
    rigs_deinit();
}

TEST(streams_need_few_rounds, CI)
{
    rigs_init("PING", "\r\nXADD @ 1-1# field #" PAD);
    check_multi("XRANGE @ 1-1# + COUNT 1", 14);
    check_in("MULTI", "XDEL @", " 1-1#", 10);
    check_in("MULTI", "XREVRANGE @ + - COUNT 2000", "", 16);
    rigs_deinit();
}

/* A LOCK returns the meta rows of one database only. */
TEST(keys_of_another_database_need_few_rounds)
{
    struct buf request = {0};
    rigs_init("MSET", " @# #");
    buf_printf(&request, "SELECT 1\r\nMULTI\r\nEXISTS {a}\r\nSELECT 0\r\n");
    for (uint32_t i = 0; i < STEPS; i++)
        put_line(&request, "INCR @#\r\n", tags[i % 2], next_element());
    buf_printf(&request, "EXEC\r\n");
    check_request(&request, 6, false);
    rigs_deinit();
}

TEST(a_script_at_its_leader_copies_only_the_rows_that_it_reads)
{
    rigs_init("HSET @", " f# #" PAD);
    struct rig *r = &rigs[MEMORY];
    r->c.member[0].node->config.inline_write_ns = 100000;
    r->lock_work_ns = 0;
    client_check(r->k,
                 "EVAL \"for i = 1, 100000 do end for i = 1, 80 do "
                 "redis.call('hget', KEYS[1], 'f' .. i) end\" 1 {a}",
                 "$-1\r\n");
    assert_in_range(r->lock_work_ns / 300, 60, 130);
    rigs_deinit();
}

/* Returns the number of turns that the request's scripts take, which measures their work. */
static uint64_t count_turns(struct rig *r, const char *request)
{
    const struct node_stats *stats = &r->c.member[0].node->stats;
    uint64_t before = stats->script_yields;
    exchange(r, bytes_str(request));
    return stats->script_yields - before;
}

#define LONG_SCRIPT  "EVAL \"for i = 1, 3000000 do end\" 1 {a}\r\n"
#define PAUSED(call) "EVAL \"for i = 1, 100000 do end redis.call(" call ")\" 2 {a} {b}\r\n"

/* A run that can pause has no limit on its work that would end a lookahead. */
TEST(a_lookahead_adds_little_work_to_a_run_that_can_pause, CI)
{
    rigs_init("ZADD @", " # #" PAD);
    struct rig *r = &rigs[GROUPS_ON_DISK];
    r->c.member[0].node->config.inline_write_ns = 100000;
    uint64_t alone = count_turns(r, LONG_SCRIPT);
    uint64_t turns = count_turns(r, "MULTI\r\nZADD {a} 3000 5" PAD "\r\nZADD {b} 3000 5" PAD
                                    "\r\n" LONG_SCRIPT "EXEC\r\n");
    assert_in_range(turns, alone / 2, 3 * alone);
    assert_in_range(count_turns(r, PAUSED("'zdiff', 2, '{a}', '{b}'")), 1, 500);
    assert_in_range(count_turns(r, PAUSED("'zpopmin', '{a}', 1000")), 1, 300);
    rigs_deinit();
}

TEST(a_long_lookahead_moves_to_a_thread)
{
    struct buf request = {0};
    rigs_init("ZADD @", " # #" PAD);
    struct rig *r = &rigs[GROUPS_ON_DISK];
    r->c.member[0].node->config.inline_write_ns = 200000;
    buf_printf(&request, "MULTI\r\nEXISTS {b}\r\nZREM {a}");
    for (uint32_t i = 0; i < 2 * STEPS; i++) put_line(&request, " #" PAD, "", next_element());
    buf_printf(&request, "\r\nEXEC\r\n");
    r->locks = 0;
    exchange(r, buf_bytes(&request));
    assert_in_range(r->locks, 3, 14);
    buf_deinit(&request);
    rigs_deinit();
}

/* Such a command runs with a seed that is kept for its retries. */
TEST(commands_that_miss_are_sampled)
{
    struct buf line = {0};
    rigs_init("MSET", " @# #");
    struct rig *r = &rigs[DISK];
    move_to_disk(r), r->k = client_open(&r->c, 0);
    for (uint32_t i = 0; i < 1000; i++, buf_clear(&line)) {
        put_line(&line, "GET @#\r\n", tags[0], i);
        exchange(r, buf_bytes(&line));
    }
    assert_in_range(r->c.member[0].node->command_stats.slots.count, 1, 30);
    buf_deinit(&line);
    rigs_deinit();
}
