/* The maintenance of search indexes (ext/search/node). The tests compare each group's index
 * rows with those that follow from its documents. All times are simulated. With GROUPS groups, the
 * tags {a} and {b} are in different groups. */
#include "node/cluster.h"
#include "base/hash.h"
#include "ext/search/node/search.h"
#include "node/groups/groups.h"
#include "node/replica/background.h"
#include "node/router/router.h"
#include "redis/command/scan.h"
#include "redis/protocol/reply_parse.h"
#include "shard/key_layout.h"

#include <stdarg.h>

#define OK     "+OK\r\n"
#define GROUPS 4
#define CREATE                                                                                     \
    "FT.CREATE ix PREFIX 1 d: SCHEMA t TAG n NUMERIC x TEXT "                                      \
    "v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"

struct fixture {
    struct cluster c;
    struct client *k;
    struct node *n; /* the client's node */
    struct buf reply;
    struct prng random;
};

static void set_up(struct fixture *f, uint32_t nodes, uint32_t groups, uint32_t page_keys)
{
    *f = (struct fixture){0};
    prng_init(&f->random, 1);
    cluster_prepare(&f->c, nodes, groups, nodes);
    for (uint32_t i = 0; i < nodes; i++) {
        f->c.member[i].config.search_page_keys = page_keys;
        f->c.member[i].config.search_revival_ms = 2000;
        cluster_start(&f->c, i);
    }
    cluster_settle(&f->c);
    f->k = client_open(&f->c, 0);
    f->n = f->c.member[0].node;
}

static void tear_down(struct fixture *f)
{
    cluster_deinit(&f->c);
    buf_deinit(&f->reply);
}

static __attribute__((format(printf, 2, 3))) struct parsed_reply call(struct fixture *f,
                                                                      const char *format, ...)
{
    char line[512];
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(line, sizeof line, format, arguments);
    va_end(arguments);
    client_sendf(f->k, "%s", line);
    return reply_parse(client_reply(f->k, &f->reply));
}

static const char *reply_part_after(struct fixture *f, const char *part)
{
    const char *at = memmem(f->reply.data, f->reply.size, part, strlen(part));
    if (!at) fail_msg("no %s in %.*s", part, (int)f->reply.size, (const char *)f->reply.data);
    return at + strlen(part);
}

static void expect_reply(struct fixture *f, const char *line, const char *part)
{
    (void)call(f, "%s", line);
    (void)reply_part_after(f, part);
}

static long info_number(struct fixture *f, const char *name)
{
    char part[64];
    snprintf(part, sizeof part, "+%s\r\n:", name);
    (void)call(f, "FT.INFO ix");
    return atol(reply_part_after(f, part));
}

/* Sends the commands, which are separated by semicolons, as one MULTI. */
static void run_multi(struct fixture *f, const char *commands, const char *part)
{
    client_check(f->k, "MULTI", OK);
    for (const char *at = commands; *at; at += *at == ';') {
        int size = (int)strcspn(at, ";");
        assert_int_equal(call(f, "%.*s", size, at).failure, FAILURE_NONE);
        at += size;
    }
    expect_reply(f, "EXEC", part);
}

static void add_documents(struct fixture *f, const char *prefix, int count)
{
    for (int i = 0; i < count; i++)
        client_sendf(f->k, "HSET %s%d t a%d,b n %d x \"oak %d\" v abc%c", prefix, i, i % 5, i, i,
                     'A' + i % 7);
    for (int i = 0; i < count; i++) client_expect(f->k, ":4\r\n");
}

/* ---- the model ---- */

static enum view_result layers_source_get(void *layers, struct bytes key, struct bytes *value)
{
    return layers_get(layers, key, true, value) == ENGINE_FOUND ? VIEW_FOUND : VIEW_ABSENT;
}

static enum view_result layers_source_range(void *layers, struct bytes lo, struct bytes hi,
                                            bool reverse, view_each *each, void *ctx)
{
    bool stopped = layers_range(layers, lo, hi, reverse, true, each, ctx) == ENGINE_FOUND;
    return stopped ? VIEW_FOUND : VIEW_ABSENT;
}

/* A set of rows is the sum of their hashes. */
struct model {
    struct index_rows rows;
    struct record_parts parts;
    struct index_counts counts;
    struct bytes key;
    uint8_t field;
    uint64_t expected, found;
    uint64_t expected_rows, stored_rows;
};

static uint64_t row_hash(enum row_kind kind, uint8_t field, struct bytes key, struct bytes value)
{
    return hash64(value, hash64(key, kind * 256u + field));
}

static void expect_row(struct model *m, enum row_kind kind, uint8_t field, struct bytes value)
{
    m->expected += row_hash(kind, field, m->key, value);
    m->expected_rows++;
}

static bool is_other_key(void *key, const struct posting *p)
{
    if (!bytes_equal(*(struct bytes *)key, p->key)) return true;
    *(struct bytes *)key = (struct bytes){0};
    return false;
}

static void expect_posting(struct model *m, uint8_t field, struct bytes term)
{
    struct bytes missing = m->key;
    SCOPED_BUF lo = buf_copy(term);
    buf_append_bytes(&lo, m->key);
    buf_u8(&lo, 0);
    for (const struct anchor *a = NULL; missing.size && (a = rows_next_anchor(&m->rows, a));)
        assert_true(rows_each_posting(&m->rows, a, field, bytes_of(lo.data, lo.size - 1),
                                      buf_bytes(&lo), false, is_other_key, &missing));
    assert_int_equal(missing.size, 0);
    m->expected_rows++;
}

static void expect_postings(struct model *m, struct bytes record, struct bytes stored)
{
    struct record_section s;
    struct record_term t;
    for (struct reader all = record_sections(record); record_next_section(&all, &s);)
        for (struct reader r = reader_of(s.terms); record_next_term(&r, &t);)
            expect_posting(m, s.field, t.term);
    for (struct reader all = record_sections(stored); record_next_section(&all, &s);)
        m->expected_rows += s.detached;
    m->expected_rows += record_expire_ms(record) >= 0;
}

static bool expect_document(void *ctx, uint64_t cursor, const struct object *o)
{
    struct model *m = ctx;
    struct bytes stored;
    (void)cursor;
    if (!schema_covers(m->rows.schema, m->key = o->key)) return true;
    enum record_result result = record_rebuild(m->rows.view, m->rows.schema, o, (struct bytes){0},
                                               m->rows.fingerprint, &m->parts);
    struct bytes record = buf_bytes(&m->parts.record);
    if (result == RECORD_INVALID || result == RECORD_TOO_LARGE) {
        expect_row(m, ROW_FAILURE, 0, buf_bytes(&m->parts.error));
        m->counts.failures++, m->expected_rows += 1 + (result == RECORD_TOO_LARGE);
    }
    assert_true(rows_get_record(&m->rows, o->key, &stored));
    assert_int_equal(stored.size > 0, result == RECORD_BUILT);
    if (result != RECORD_BUILT) return true;
    m->counts.documents++, m->counts.words += record_length(record);
    expect_row(m, ROW_FORWARD, 0, stored);
    expect_postings(m, record, stored);
    assert_true(rows_attach_terms(&m->rows, o->key, NULL, &stored));
    assert_true(bytes_equal(stored, record));
    for (struct reader r = reader_of(buf_bytes(&m->parts.codes)); reader_remaining(&r);) {
        uint8_t field = reader_u8(&r);
        (void)reader_u16(&r);
        expect_row(m, ROW_CODE, field, reader_blob(&r));
    }
    return true;
}

static bool add_record(void *m, struct bytes key, struct bytes value)
{
    return ((struct model *)m)->found += row_hash(ROW_FORWARD, 0, key, value), true;
}

static bool add_failure(void *m, struct bytes key, struct bytes value)
{
    return ((struct model *)m)->found += row_hash(ROW_FAILURE, 0, key, value), true;
}

static bool add_code(void *ctx, struct bytes key, struct bytes value)
{
    struct model *m = ctx;
    return m->found += row_hash(ROW_CODE, m->field, keys_suffix(key, ROWS_VECTOR_NAME_HEAD), value),
           true;
}

static uint32_t row_index(struct bytes row)
{
    return row.data[2] == KEYS_INDEX ? (uint32_t)(be64_get(row.data) >> 8) : 0;
}

static bool count_row(void *ctx, struct bytes row, struct bytes value)
{
    struct model *m = ctx;
    if (row_index(row) != m->rows.id || row.data[ROW_HEAD - 1] == ROW_STATE) return true;
    m->stored_rows++;
    m->counts.bytes += row.size + value.size;
    return true;
}

static void each_row(struct group *g, view_each *each, void *ctx)
{
    struct buf lo = {0}, hi = {0};
    keys_slot(&lo, g->shard->slot_lo), keys_slot(&hi, g->shard->slot_hi);
    (void)layers_range(g->shard->layers, buf_bytes(&lo), buf_bytes(&hi), false, true, each, ctx);
    buf_deinit(&lo), buf_deinit(&hi);
}

static void compare(struct group *g, struct model *m)
{
    assert_true(scan_slots(m->rows.view, scan_slot_cursor(g->shard->slot_lo), g->shard->slot_hi,
                           expect_document, m));
    assert_true(rows_each_record(&m->rows, NULL, add_record, m));
    assert_true(rows_each_failure(&m->rows, add_failure, m));
    for (m->field = 0; m->field < m->rows.schema->field_count; m->field++)
        assert_true(rows_each_code(&m->rows, m->field, add_code, m));
    each_row(g, count_row, m);
    assert_int_equal(m->stored_rows, m->expected_rows);
    assert_int_equal(m->found, m->expected);
    assert_int_equal(m->rows.counts.documents, m->counts.documents);
    assert_int_equal(m->rows.counts.words, m->counts.words);
    assert_int_equal(m->rows.counts.failures, m->counts.failures);
    assert_int_equal(m->rows.counts.bytes, m->counts.bytes);
}

/* Checks the indexes that a search would not wait for. Returns true if there is no other. */
static bool check_group(struct group *g)
{
    struct view v;
    struct catalog c;
    struct catalog_entry e;
    bool complete = true;
    view_init(&v);
    view_begin(&v, &(struct view_source){layers_source_get, layers_source_range, g->shard->layers},
               0, 0, 0, g->shard->slot_lo, g->shard->slot_hi);
    assert_true(catalog_read_local(&v, &c));
    for (struct reader r = reader_of(c.entries); catalog_next(&r, &e);) {
        struct schema *s = catalog_schema(&v, &e);
        struct model m = {0};
        assert_true(rows_open(&m.rows, &v, s, e.id));
        m.rows.counts.slots_pending || m.rows.counts.deferred ? (void)(complete = false)
                                                              : compare(g, &m);
        rows_close(&m.rows), record_parts_deinit(&m.parts), schema_free(s);
    }
    view_deinit(&v);
    return complete;
}

static bool check_now(struct fixture *f)
{
    bool complete = true;
    for (struct member *m = f->c.member; m < f->c.member + f->c.nodes; m++)
        for (uint32_t i = 0; m->node && i < m->node->group_count; i++)
            if (m->node->group[i] && m->node->group[i]->leading)
                complete &= check_group(m->node->group[i]);
    return complete;
}

static void check(struct fixture *f)
{
    cluster_settle(&f->c);
    for (int i = 0; !check_now(f); i++, cluster_run(&f->c, 20)) assert_in_range(i, 0, 1000);
}

static bool is_other_row(void *ctx, struct bytes row, struct bytes value)
{
    (void)value;
    return *(bool *)ctx = !row_index(row);
}

static void expect_no_index_rows(struct fixture *f)
{
    bool none = true;
    cluster_run(&f->c, 100);
    for (uint32_t i = 0; i < f->n->group_count && none; i++) {
        if (!f->n->group[i]->leading) continue;
        (void)group_flush(f->n->group[i]);
        cluster_run(&f->c, 200);
        each_row(f->n->group[i], is_other_row, &none);
    }
    assert_true(none);
}

static void write_at_random(struct fixture *f, uint64_t keys)
{
    static const char *const writes[] = {"HSET d:%u t a%u",
                                         "HSET d:%u n %u",
                                         "HSET d:%u x \"oaks %u elm\"",
                                         "HSET d:%u v %04u",
                                         "HDEL d:%u t v n %u",
                                         "DEL d:%u d:%u",
                                         "RENAME d:%u d:%u",
                                         "COPY d:%u d:%u REPLACE",
                                         "PEXPIRE d:%u 1%u",
                                         "HSET d:%u n invalid%u",
                                         "SET d:%u %u",
                                         "RENAME d:%u other:%u",
                                         "RENAME other:%u d:%u",
                                         "HPEXPIRE d:%u 1%u FIELDS 1 x",
                                         "HSET d:%u n 1 t %u",
                                         "HSET d:%u n 2 x \"%u 7\"",
                                         "MOVE d:%u 1%.0u",
                                         "HSET d:%u n 3 %0200u 1"};
    char line[300];
    unsigned key = (unsigned)prng_below(&f->random, keys);
    unsigned other = (unsigned)prng_below(&f->random, keys);
#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wformat-nonliteral"
    snprintf(line, sizeof line, writes[prng_below(&f->random, sizeof writes / sizeof *writes)], key,
             other);
#pragma GCC diagnostic pop
    (void)call(f, "%s", line);
}

/* ---- writes ---- */

TEST(the_rows_follow_random_writes_in_and_across_groups)
{
    struct fixture f;
    set_up(&f, 1, GROUPS, 0);
    client_check(f.k, CREATE, OK);
    client_check(f.k, "FT.CREATE all SCHEMA x TEXT NOSTEM t TAG", OK);
    for (int i = 1; i <= 600; i++) {
        write_at_random(&f, 12);
        if (i % 20 == 0)
            run_multi(&f, "HINCRBY d:1 n 1;HSET d:2 t both;HINCRBY d:3 n 1;PING", "+PONG");
        if (i % 10 == 0) check(&f);
        if (i % 100 == 0) client_check(f.k, "SWAPDB 0 1", OK);
    }
    tear_down(&f);
}

/* The hash's meta row does not change. */
TEST(a_commit_indexes_a_field_of_a_large_hash)
{
    struct fixture f;
    set_up(&f, 1, GROUPS, 0);
    client_check(f.k, CREATE, OK);
    client_check(f.k, "HSET d:{a} n 1", ":1\r\n");
    client_unpack(f.k, "d:{a}");
    check(&f);
    run_multi(&f, "HINCRBY d:{a} n 1;SET {b} 1", ":2\r\n+OK");
    cluster_run(&f.c, 100);
    assert_true(check_now(&f));
    tear_down(&f);
}

TEST(ft_info_counts_the_writes_of_its_transaction)
{
    struct fixture f;
    set_up(&f, 1, GROUPS, 0);
    client_check(f.k, CREATE, OK);
    add_documents(&f, "d:", 5);
    client_check(f.k, "HSET d:0 n invalid", ":0\r\n");
    run_multi(&f, "HSET d:0 n 0;HSET d:1 n 7;DEL d:2;HSET d:a n 1;HSET d:b n 1;FT.INFO ix",
              "num_docs\r\n:6\r");
    (void)reply_part_after(&f, "hash_indexing_failures\r\n:0\r");
    tear_down(&f);
}

TEST(expired_and_evicted_documents_leave_the_index)
{
    struct fixture f;
    set_up(&f, 1, GROUPS, 0);
    client_check(f.k, CREATE, OK);
    add_documents(&f, "d:", 200);
    client_check(f.k, "PEXPIRE d:1 10", ":1\r\n");
    cluster_run(&f.c, 1000);
    assert_int_equal(info_number(&f, "num_docs"), 199);
    client_check(f.k, "CONFIG SET maxmemory-policy allkeys-random maxmemory 6000", OK);
    cluster_run(&f.c, 5000);
    assert_in_range(call(&f, "DBSIZE").number, 1, 150);
    assert_int_equal(info_number(&f, "num_docs"), call(&f, "DBSIZE").number);
    check(&f);
    tear_down(&f);
}

/* ---- deferred documents ---- */

static long search_info(struct fixture *f, const char *name)
{
    (void)call(f, "INFO search");
    return atol(reply_part_after(f, name) + 1);
}

/* Writes `count` documents with `words` distinct words each, in one evaluation. */
static void send_batch(struct client *k, const char *prefix, int count, int words)
{
    client_sendf(
        k,
        "EVAL \"for d = 1, %d do local w = {'oak'} for i = 2, %d do w[i] = 'w' .. i + d end "
        "redis.call('hset', '%s' .. d, 'x', table.concat(w, ' '), 'n', d, 't', 'batch') end "
        "return 7\" 0",
        count, words, prefix);
}

static void write_batch(struct fixture *f, const char *prefix, int count, int words)
{
    send_batch(f->k, prefix, count, words);
    client_expect(f->k, ":7\r\n");
}

/* Returns the simulated time of a call in milliseconds. */
static uint64_t timed_reply(struct fixture *f, const char *line, const char *part)
{
    uint64_t began = world_now(f->c.w);
    expect_reply(f, line, part);
    return (world_now(f->c.w) - began) / MS;
}

TEST(a_large_batch_is_deferred_and_searches_see_it_at_once, CI)
{
    struct fixture f;
    set_up(&f, 1, 1, 1);
    client_check(f.k, CREATE, OK);
    add_documents(&f, "d:", 400);
    check(&f);
    write_batch(&f, "d:", 500, 40);
    assert_in_range(timed_reply(&f, "FT.SEARCH ix oak LIMIT 0 0", ":501\r"), 0, 20);
    expect_reply(&f, "FT.SEARCH ix @t:{b} LIMIT 0 0", ":1\r");
    expect_reply(&f, "FT.SEARCH ix * SORTBY n DESC LIMIT 0 1 NOCONTENT", "d:500\r");
    assert_true(search_info(&f, "search_queue_bytes") > 0);
    check(&f);
    assert_int_equal(search_info(&f, "search_backfill_restarts"), 0);
    assert_in_range(search_info(&f, "search_documents_deferred"), 100, 500);
    assert_in_range(search_info(&f, "search_documents_backfilled"), 100, 500);
    tear_down(&f);
}

TEST(the_rows_follow_random_writes_that_are_mostly_deferred)
{
    for (uint64_t ns = 2000; ns <= 200000; ns *= 10) {
        struct fixture f;
        set_up(&f, 1, 1, 0);
        client_check(f.k, CREATE, OK);
        for (int i = 1; i <= 300; i++) {
            f.n->config.inline_write_ns = i % 3 ? ns : 10 * MS;
            write_at_random(&f, 4);
            if (i % 7 == 0) send_batch(f.k, "d:", 3, 5 + i % 60), (void)client_reply(f.k, &f.reply);
            if (i % 7 == 0)
                cluster_run(&f.c, 97 + (uint32_t)i % 12); /* a short queue rests first */
            if (i % 30 == 0) check(&f);
        }
        tear_down(&f);
    }
}

TEST(a_long_document_is_indexed_over_several_log_entries_and_a_counter_does_not_repeat_that, CI)
{
    struct fixture f;
    set_up(&f, 3, 1, 0);
    f.k = client_open(&f.c, cluster_leader(&f.c, 0));
    client_check(f.k, CREATE, OK);
    write_batch(&f, "d:", 1, 60000);
    expect_reply(&f, "FT.SEARCH ix w59000 NOCONTENT", "d:1\r");
    client_check(f.k, "HINCRBY d:1 n 1", ":2\r\n"); /* meets the queued postings */
    expect_reply(&f, "FT.SEARCH ix \"w59000 @n:[2 2]\" NOCONTENT", "d:1\r");
    uint32_t other = cluster_other(&f.c, 0);
    cluster_kill(&f.c, cluster_leader(&f.c, 0));
    check(&f);
    f.k = client_open(&f.c, other);
    expect_reply(&f, "FT.SEARCH ix w59000 NOCONTENT", "d:1\r");
    f.k = client_open(&f.c, cluster_leader(&f.c, 0));
    for (int i = 0; i < 3; i++) (void)call(&f, "HINCRBY d:1 n 1");
    check(&f);
    long deferred = search_info(&f, "search_documents_deferred");
    for (int i = 0; i < 20; i++) (void)call(&f, "HINCRBY d:1 n 1");
    assert_int_equal(search_info(&f, "search_documents_deferred"), deferred);
    assert_true(check_now(&f));
    tear_down(&f);
}

TEST(postings_that_are_being_written_are_not_cached, CI)
{
    struct fixture f;
    set_up(&f, 1, 1, 0);
    client_check(f.k, CREATE, OK);
    write_batch(&f, "d:", 1, 60000);
    for (int i = 0; !check_now(&f); i++, cluster_run(&f.c, 1)) {
        assert_in_range(i, 0, 1000);
        expect_reply(&f, "FT.SEARCH ix w30000 NOCONTENT", "d:1\r");
    }
    expect_reply(&f, "FT.SEARCH ix w30000 NOCONTENT", "d:1\r");
    tear_down(&f);
}

/* The key is 30,000 bytes long, so each word adds that much to the document's rows. */
static void write_oversized_document(struct fixture *f, const char *part)
{
    expect_reply(f,
                 "EVAL \"return redis.call('hset', 'd:{a}' .. ('0'):rep(30000), 'x', "
                 "('oak '):rep(20000))\" 0",
                 part);
}

TEST(a_document_that_is_too_large_is_rejected_or_makes_searches_fail)
{
    struct fixture f;
    set_up(&f, 1, GROUPS, 0);
    write_oversized_document(&f, ":1");
    client_check(f.k, CREATE, OK);
    expect_reply(&f, "FT.SEARCH ix oak", "too large");
    assert_int_equal(info_number(&f, "hash_indexing_failures"), 1);
    check(&f);
    expect_reply(&f, "EVAL \"return redis.call('del', 'd:{a}' .. ('0'):rep(30000))\" 0", ":1");
    expect_reply(&f, "FT.SEARCH ix oak", ":0");
    for (uint64_t ns = 1; ns < 100 * MS; ns *= 10 * MS) { /* deferred, and indexed at once */
        f.n->config.inline_write_ns = ns;
        write_oversized_document(&f, "too large for a search index");
        client_check(f.k, "DBSIZE", ":0\r\n");
    }
    tear_down(&f);
}

TEST(the_writers_of_an_index_wait_for_its_long_queue_and_others_do_not, VERIFY)
{
    struct fixture f;
    set_up(&f, 1, 1, 1);
    client_check(f.k, CREATE, OK);
    client_check(f.k, "FT.CREATE other PREFIX 1 other SCHEMA t TAG", OK);
    struct client *loader = client_open(&f.c, 0);
    long most = 0;
    for (int i = 0; i < 8; i++) send_batch(loader, i % 2 ? "d:a" : "d:b", 500, 150 + i);
    for (int i = 0; loader->got.size < 8 * strlen(":7\r\n"); i++, cluster_run(&f.c, 5)) {
        assert_in_range(i, 0, 10000);
        assert_in_range(timed_reply(&f, "HINCRBY other t 1", ":"), 0, 100);
        long bytes = search_info(&f, "search_queue_bytes");
        if (bytes > most) most = bytes;
    }
    assert_in_range(most, 1 << 20, 2 << 20);
    check(&f);
    tear_down(&f);
}

TEST(transactions_over_several_groups_wait_for_a_long_queue, VERIFY)
{
    struct fixture f;
    set_up(&f, 1, 2, 1);
    client_check(f.k, CREATE, OK);
    struct client *loader = client_open(&f.c, 0);
    long most = 0;
    for (int i = 0; i < 14; i++) send_batch(loader, i % 2 ? "d:a" : "d:b", 500, 150 + i);
    for (int i = 0; loader->got.size < 14 * strlen(":7\r\n"); i++, cluster_run(&f.c, 5)) {
        assert_in_range(i, 0, 10000);
        long bytes = search_info(&f, "search_queue_bytes");
        if (bytes > most) most = bytes;
    }
    for (int i = 0; i < 14; i++) client_expect(loader, ":7\r\n");
    assert_in_range(most, 2 << 20, 3 << 20);
    tear_down(&f);
}

TEST(a_deletion_of_too_many_keys_to_record_starts_a_backfill, CI)
{
    struct fixture f;
    set_up(&f, 1, 1, 0);
    for (int i = 0; i < 40; i++) (void)call(&f, "FT.CREATE i%d PREFIX 1 d: SCHEMA n NUMERIC", i);
    client_check(f.k, CREATE, OK);
    add_documents(&f, "d:", 20);
    for (int i = 0; i < 10; i++)
        expect_reply(&f,
                     "EVAL \"return redis.call('hset', 'd:' .. redis.call('dbsize') .. "
                     "('0'):rep(10000), 'n', 1)\" 0",
                     ":1");
    check(&f);
    expect_reply(&f,
                 "EVAL \"for i = 20, 29 do redis.call('del', 'd:' .. i .. ('0'):rep(10000)) end "
                 "return 7\" 0",
                 ":7");
    assert_true(search_info(&f, "search_backfill_restarts") > 0);
    check(&f);
    assert_int_equal(info_number(&f, "num_docs"), 20);
    tear_down(&f);
}

TEST(index_rows_count_towards_maxmemory, CI)
{
    struct fixture f;
    set_up(&f, 3, 1, 0);
    write_batch(&f, "d:", 100, 100); /* 50 KB, and 250 KB of rows */
    client_check(f.k, "CONFIG SET maxmemory 150000", OK);
    cluster_run(&f.c, 200);
    client_check(f.k, "SET a 1", OK);
    client_check(f.k, CREATE, OK);
    check(&f);
    for (int round = 0; round < 2; round++, cluster_resign(&f.c, cluster_leader(&f.c, 0))) {
        cluster_run(&f.c, 2000);
        expect_reply(&f, "SET a 1", "-OOM");
    }
    client_check(f.k, "CONFIG SET maxmemory-policy allkeys-random", OK);
    cluster_run(&f.c, 5000);
    assert_in_range(call(&f, "DBSIZE").number, 25, 55);
    tear_down(&f);
}

TEST(the_tombstones_of_deleted_documents_leave_the_memtable, CI)
{
    struct fixture f;
    set_up(&f, 1, 1, 0);
    client_check(f.k, CREATE, OK);
    write_batch(&f, "d:", 200, 100);
    check(&f);
    expect_reply(&f, "EVAL \"for d = 1, 200 do redis.call('del', 'd:' .. d) end return 7\" 0",
                 ":7");
    check(&f);
    assert_int_equal(f.n->group[0]->shard->flushed, 0);
    cluster_run(&f.c, 11000);
    assert_int_equal(f.n->group[0]->shard->flushed, f.n->group[0]->shard->applied);
    tear_down(&f);
}

TEST(keys_of_other_types_cost_the_indexes_no_work)
{
    struct fixture f;
    set_up(&f, 1, 1, 0);
    client_check(f.k, CREATE, OK);
    for (int i = 0; i < 50; i++) (void)call(&f, "FT.CREATE i%d PREFIX 1 d: SCHEMA t%d TAG", i, i);
    add_documents(&f, "d:", 20);
    cluster_run(&f.c, 1100);
    expect_reply(&f, "EVAL \"for i = 10, 6000 do redis.call('set', 'd:' .. i, i) end return 7\" 0",
                 ":7");
    expect_reply(&f, "INFO search", "search_backfill_restarts:0\r");
    expect_reply(&f, "FT.SEARCH ix oak LIMIT 0 0", ":10\r");
    assert_int_equal(info_number(&f, "num_docs"), 10);
    tear_down(&f);
}

/* ---- backfills ---- */

TEST(a_small_database_is_indexed_within_milliseconds)
{
    struct fixture f;
    set_up(&f, 3, GROUPS, 0);
    add_documents(&f, "d:", 100), add_documents(&f, "other:", 100);
    client_check(f.k, CREATE, OK);
    cluster_run(&f.c, 60); /* a leader may learn of the index only with a heartbeat */
    assert_true(check_now(&f));
    assert_int_equal(info_number(&f, "num_docs"), 100);
    tear_down(&f);
}

TEST(a_backfill_continues_after_a_failover_and_shows_its_progress, CI)
{
    struct fixture f;
    set_up(&f, 3, 1, 1);
    add_documents(&f, "d:", 1000);
    client_check(f.k, CREATE, OK);
    assert_int_equal(info_number(&f, "indexing"), 1);
    long before = info_number(&f, "num_docs");
    assert_in_range(before, 1, 999);
    (void)reply_part_after(&f, "0.");
    uint32_t other = cluster_other(&f.c, 0);
    cluster_kill(&f.c, cluster_leader(&f.c, 0));
    f.k = client_open(&f.c, other);
    check(&f);
    assert_int_equal(info_number(&f, "num_docs"), 1000);
    assert_in_range(search_node_of(f.c.member[cluster_leader(&f.c, 0)].node)->documents_backfilled,
                    1, 1000 - before);
    tear_down(&f);
}

TEST(the_many_indexes_of_one_user_do_not_delay_the_backfill_of_another)
{
    struct fixture f;
    set_up(&f, 1, 1, 1);
    struct client *tenant = client_open(&f.c, 0);
    client_check(f.k, "ACL SETUSER shop on >pw ~s:* +@all", OK);
    client_check(tenant, "AUTH shop pw\r\nMULTI", OK OK);
    add_documents(&f, "s:", 200);
    add_documents(&f, "d:", 20);
    for (int i = 0; i < 50; i++) {
        client_sendf(tenant, "FT.CREATE s%d PREFIX 1 s: SCHEMA n NUMERIC", i);
        client_expect(tenant, QUEUED);
    }
    client_check(tenant, "EXEC", "*50\r\n");
    uint64_t before = search_node_of(f.n)->documents_backfilled;
    client_check(f.k, CREATE, OK);
    while (info_number(&f, "indexing")) continue;
    assert_in_range(search_node_of(f.n)->documents_backfilled - before, 20, 500);
    tear_down(&f);
}

TEST(a_page_does_not_undo_a_write_that_overtakes_it)
{
    struct fixture f;
    set_up(&f, 3, 1, 0);
    f.k = client_open(&f.c, cluster_leader(&f.c, 0));
    for (uint32_t round = 0; round < 8; round++) {
        add_documents(&f, "d:", 40);
        client_sendf(f.k, CREATE);
        struct client *other = client_open(&f.c, cluster_leader(&f.c, 0));
        for (int i = 0; i < 40; i++) {
            client_sendf(other, "DEL d:%d", i);
            world_run(f.c.w, world_now(f.c.w) + (round + 1) * MS / 10, NULL);
        }
        client_expect(f.k, OK);
        for (int i = 0; i < 40; i++) client_expect(other, ":1\r\n");
        check(&f);
        client_check(f.k, "FLUSHALL", OK);
    }
    tear_down(&f);
}

TEST(a_page_does_not_skip_a_key_that_is_indexed_and_then_deferred)
{
    struct fixture f;
    set_up(&f, 3, 1, 0);
    uint32_t leader = cluster_leader(&f.c, 0);
    struct client *second = client_open(&f.c, leader), *third = client_open(&f.c, leader);
    f.k = client_open(&f.c, leader);
    client_check(f.k, CREATE, OK);
    check(&f);
    for (uint32_t i = 1; i < 3; i++) world_block(f.c.w, (leader + i) % 3, leader, true);
    send_batch(f.k, "d:", 100, 40);
    cluster_run(&f.c, 115); /* a short queue rests for 100 ms */
    for (int d = 1; d <= 100; d++) client_sendf(second, "DEL d:%d", d);
    cluster_run(&f.c, 10);
    send_batch(third, "d:", 100, 40);
    cluster_run(&f.c, 10);
    world_pause(f.c.w, leader, 20 * MS); /* it then applies all writes in one iteration */
    cluster_isolate(&f.c, leader, false);
    client_expect(f.k, ":7\r\n");
    client_expect(third, ":7\r\n");
    check(&f);
    tear_down(&f);
}

TEST(keys_that_the_creating_transaction_writes_are_indexed)
{
    struct fixture f;
    set_up(&f, 3, 1, 0);
    /* The backfill could start long before the transaction is applied. */
    for (uint32_t i = 0; i < 3; i++) world_disk(f.c.w, i)->write_ns = 50 * MILLISECOND;
    run_multi(&f, "HSET d:1 n 1;" CREATE ";HSET d:2 n 2;FT.INFO ix", "indexing\r\n:1");
    assert_int_equal(info_number(&f, "num_docs"), 2);
    check(&f);
    tear_down(&f);
}

TEST(info_has_all_entries_of_the_cursor_statistics)
{
    struct fixture f;
    set_up(&f, 3, 1, 0);
    expect_reply(&f, CREATE, "+OK");
    expect_reply(&f, "FT.INFO ix", "+cursor_stats\r\n*8\r\n+global_idle\r\n");
    tear_down(&f);
}

static void forge_fingerprints(void *ctx, struct view *v)
{
    struct index_rows r = {v, search_group_of(ctx)->index->schema, .id = 1, .fingerprint = 7};
    struct rows_change removal;
    struct anchor a;
    struct bytes row;
    assert_true(anchor_find(&r, view_slot(v, BYTES("d:1")), &a));
    assert_true(anchor_get_row(&r, a.slot, ROW_FORWARD, BYTES(""), BYTES("d:1"), &row));
    assert_true(rows_plan_removal(&r, a.slot, BYTES("d:1"), row, &removal));
    assert_true(rows_write(&r, &removal, UINT64_MAX));
    (void)anchors_mark_ready(&r);
    rows_close(&r);
}

TEST(rows_that_other_libraries_have_built_are_built_again)
{
    struct fixture f;
    set_up(&f, 1, 1, 0);
    add_documents(&f, "d:", 20);
    client_check(f.k, CREATE, OK);
    check(&f);
    struct leader_write w = {forge_fingerprints, f.n->group[0], .block = true};
    assert_int_equal(replica_write(f.n->group[0], &w, NULL), SHARD_DONE);
    assert_false(check_now(&f));
    client_check(f.k, "SET flushed 1", OK);
    cluster_kill(&f.c, 0);
    cluster_start(&f.c, 0);
    check(&f);
    tear_down(&f);
}

/* ---- splits and merges ---- */

static uint32_t group_at(struct fixture *f, uint16_t slot)
{
    return f->n->slot_group[slot];
}

/* Writes and checks the rows until the client's node sees that `slot` begins a group, or not. */
static void write_until_boundary(struct fixture *f, uint16_t slot, bool boundary, bool complete)
{
    for (int i = 0; (group_at(f, slot) != group_at(f, slot - 1)) != boundary; i++) {
        assert_in_range(i, 0, 2000);
        write_at_random(f, 300);
        assert_true(check_now(f) || !complete);
        cluster_run(&f->c, 5);
    }
    cluster_run(&f->c, 300);
    check(f);
}

/* The slots of these keys are between 15,400 and 15,500. */
static void add_documents_near_split(struct fixture *f)
{
    add_documents(f, "d:{a}", 30);
    assert_in_range(node_slot(f->n, BYTES("{a}")), 15401, 15500);
}

TEST(a_split_and_a_merge_are_invisible_to_searches)
{
    struct fixture f;
    set_up(&f, 1, 2, 1);
    client_check(f.k, CREATE, OK);
    add_documents(&f, "d:", 100), add_documents_near_split(&f);
    check(&f);
    client_sendf(f.k, "SYNOD GROUP SPLIT 1 15400");
    (void)client_reply(f.k, &f.reply);
    write_until_boundary(&f, 15400, true, true);
    expect_reply(&f, "FT._LIST", "ix");
    client_check(f.k, "HSET d:{a}new n 1", ":1\r\n");
    long documents = info_number(&f, "num_docs");
    assert_int_equal(info_number(&f, "indexing"), 0);
    assert_true(documents > 30);
    client_check(f.k, "SYNOD GROUP MERGE 1", ":2\r\n");
    write_until_boundary(&f, 15400, false, true);
    tear_down(&f);
}

TEST(a_split_completes_while_batches_are_deferred, CI)
{
    struct fixture f;
    set_up(&f, 1, 1, 4);
    client_check(f.k, CREATE, OK);
    check(&f);
    write_batch(&f, "d:{a}", 300, 40);
    (void)call(&f, "SYNOD GROUP SPLIT 0 15400");
    for (int i = 0; group_at(&f, 15400) == group_at(&f, 0); i++) {
        assert_in_range(i, 0, 200);
        write_batch(&f, "d:{a}", 300, 41 + i);
        expect_reply(&f, "FT.SEARCH ix oak LIMIT 0 0", ":300\r");
    }
    check(&f);
    tear_down(&f);
}

/* A move between anchors visits only the keys that exist. */
TEST(a_split_waits_for_deferred_deletions, CI)
{
    struct fixture f;
    set_up(&f, 1, 1, 1);
    client_check(f.k, CREATE, OK);
    write_batch(&f, "d:{a}", 1500, 10);
    check(&f);
    expect_reply(&f, "EVAL \"for d = 1, 1500 do redis.call('del', 'd:{a}' .. d) end return 7\" 0",
                 ":7");
    (void)call(&f, "SYNOD GROUP SPLIT 0 15400");
    for (int i = 0; group_at(&f, 15400) == group_at(&f, 0); i++, cluster_run(&f.c, 100))
        assert_in_range(i, 0, 200);
    check(&f);
    tear_down(&f);
}

TEST(a_move_between_anchors_waits_for_deletions_that_are_deferred_meanwhile, CI)
{
    struct fixture f;
    set_up(&f, 1, 1, 1);
    client_check(f.k, CREATE, OK);
    write_batch(&f, "d:{a}", 1500, 10);
    check(&f);
    long backfilled = search_info(&f, "search_documents_backfilled");
    (void)call(&f, "SYNOD GROUP SPLIT 0 15400");
    for (int i = 0; search_info(&f, "search_documents_backfilled") == backfilled; i++) {
        assert_in_range(i, 0, 2000);
        cluster_run(&f.c, 5);
    }
    expect_reply(&f, "EVAL \"for d = 1, 1500 do redis.call('del', 'd:{a}' .. d) end return 7\" 0",
                 ":7");
    for (int i = 0; group_at(&f, 15400) == group_at(&f, 0); i++, cluster_run(&f.c, 100))
        assert_in_range(i, 0, 200);
    expect_reply(&f, "FT.SEARCH ix * LIMIT 0 0", ":0\r");
    check(&f);
    tear_down(&f);
}

TEST(a_split_waits_for_a_backfill_and_survives_a_failover)
{
    struct fixture f;
    set_up(&f, 3, 1, 1);
    add_documents_near_split(&f);
    client_check(f.k, CREATE, OK);
    struct node *leader = f.c.member[cluster_leader(&f.c, 0)].node;
    uint32_t other = cluster_other(&f.c, 0);
    client_sendf(f.k, "SYNOD GROUP SPLIT 0 15400");
    for (int i = 0; search_node_of(leader)->documents_backfilled < 40; i++, cluster_run(&f.c, 1))
        assert_in_range(i, 0, 5000);
    assert_int_equal(leader->group[0]->slot_hi, SLOT_COUNT);
    cluster_kill(&f.c, cluster_leader(&f.c, 0));
    f.k = client_open(&f.c, other), f.n = f.c.member[other].node;
    write_until_boundary(&f, 15400, true, true);
    tear_down(&f);
}

TEST(a_loading_standby_splits_at_once_and_repairs_its_rows_when_it_resumes)
{
    struct fixture f;
    set_up(&f, 1, 2, 2);
    client_check(f.k, CREATE, OK);
    add_documents(&f, "d:", 100), add_documents_near_split(&f);
    check(&f);
    f.n->group[1]->shard->follow_epoch.applied = FOLLOW_STANDBY | FOLLOW_LOADING | 1;
    client_check(f.k, "SYNOD GROUP SPLIT 1 15400", ":2\r\n");
    cluster_run(&f.c, 1000);
    assert_int_equal(f.n->group[1]->slot_hi, 15400);
    assert_false(check_now(&f));
    f.n->group[1]->shard->follow_epoch.applied = f.n->group[2]->shard->follow_epoch.applied = 2;
    check(&f);
    assert_int_equal(info_number(&f, "num_docs"), 130);
    tear_down(&f);
}

static void remove_states(void *ctx, struct view *v)
{
    struct buf row = {0};
    (void)ctx;
    for (uint16_t slot = v->slot_lo; slot < v->slot_hi; slot += ROWS_ANCHOR_SLOTS) {
        anchor_put_head(&row, slot, 1, ROW_STATE);
        view_del(v, buf_bytes(&row));
    }
    buf_deinit(&row);
}

/* The left group lacks its state rows as if its backfill had not begun. */
TEST(a_merge_keeps_the_anchor_of_the_right_group)
{
    struct fixture f;
    set_up(&f, 1, 2, 0);
    client_check(f.k, CREATE, OK);
    add_documents_near_split(&f);
    (void)call(&f, "SYNOD GROUP SPLIT 1 15400");
    cluster_run(&f.c, 1000);
    struct leader_write w = {remove_states, .block = true};
    assert_int_equal(replica_write(f.n->group[1], &w, NULL), SHARD_DONE);
    client_check(f.k, "SYNOD GROUP MERGE 1", ":2\r\n");
    cluster_run(&f.c, 3000);
    assert_int_equal(f.n->group[1]->slot_hi, SLOT_COUNT);
    check(&f);
    client_check(f.k, "FLUSHALL", OK);
    expect_no_index_rows(&f);
    tear_down(&f);
}

/* ---- the catalog ---- */

TEST(a_flush_of_database_0_drops_all_indexes)
{
    struct fixture f;
    set_up(&f, 1, GROUPS, 0);
    client_check(f.k, CREATE, OK);
    add_documents(&f, "d:", 20);
    run_multi(&f, "SELECT 1;FLUSHDB;FT._LIST;SELECT 0;FT._LIST", "*0\r\n+OK\r\n*1\r\n");
    run_multi(&f, "HSET d:a n 1;FLUSHDB;HSET d:b n 1;FT._LIST", "*0\r\n");
    client_check(f.k, "FT.INFO ix", "-Unknown index name\r\n");
    run_multi(&f, CREATE ";FLUSHALL", "*2\r\n+OK\r\n+OK");
    client_check(f.k, "FT._LIST", "*0\r\n");
    expect_no_index_rows(&f);
    tear_down(&f);
}

/* The memtable's flush deletes the rows of the earlier ids. */
TEST(an_index_that_is_created_after_a_flush_has_a_new_id)
{
    struct fixture f;
    set_up(&f, 1, 1, 0);
    client_check(f.k, CREATE, OK);
    run_multi(&f, "FLUSHALL;" CREATE ";HSET d:a n 1", "*3\r\n+OK\r\n+OK\r\n:1");
    client_check(f.k, "FLUSHALL", OK);
    client_check(f.k, CREATE, OK);
    add_documents(&f, "d:", 20);
    check(&f);
    (void)group_flush(f.n->group[0]);
    cluster_run(&f.c, 500);
    assert_true(check_now(&f));
    assert_int_equal(info_number(&f, "num_docs"), 20);
    tear_down(&f);
}

TEST(a_dropped_index_is_revived_by_the_same_definition_and_otherwise_removed)
{
    struct fixture f;
    set_up(&f, 1, GROUPS, 0);
    client_check(f.k, CREATE, OK);
    client_check(f.k, CREATE, "-Index already exists\r\n");
    check(&f);
    client_check(f.k, "FT.DROPINDEX ix", OK);
    client_check(f.k, "FT.DROPINDEX ix", "-Unknown Index name\r\n");
    add_documents(&f, "d:", 20);
    client_check(f.k, CREATE, OK);
    cluster_run(&f.c, 3000);
    assert_int_equal(info_number(&f, "num_docs"), 20);
    assert_int_equal(search_node_of(f.n)->documents_backfilled, 0);

    client_check(f.k, "FT.DROPINDEX ix", OK);
    client_check(f.k, "FT.CREATE ix PREFIX 1 d:1 SCHEMA n NUMERIC", OK);
    assert_int_equal(info_number(&f, "num_docs"), 11);
    client_check(f.k, "FT.DROPINDEX ix", OK);
    cluster_run(&f.c, 3000);
    expect_reply(&f, "INFO search", "search_indexes:0\r");
    expect_no_index_rows(&f);
    client_check(f.k, "DBSIZE", ":20\r\n");
    tear_down(&f);
}

TEST(dd_deletes_all_documents_in_several_transactions)
{
    struct fixture f;
    set_up(&f, 1, GROUPS, 2);
    add_documents(&f, "d:", 1500), add_documents(&f, "other:", 3);
    client_check(f.k, "SET d:string 1", OK);
    client_check(f.k, CREATE, OK);
    client_check(f.k, "FT.DROPINDEX ix DD", OK);
    client_check(f.k, "DBSIZE", ":4\r\n");
    client_check(f.k, "FT._LIST", "*0\r\n");
    check(&f);
    tear_down(&f);
}

TEST(writers_continue_while_dd_deletes_a_large_index)
{
    struct fixture f;
    set_up(&f, 1, 1, 0);
    client_check(f.k, CREATE, OK);
    add_documents(&f, "d:", 2100);
    check(&f);
    struct client *dropper = client_open(&f.c, 0);
    const struct lock_table *locks = &f.n->group[0]->locks;
    bool locked = false;
    client_sendf(dropper, "FT.DROPINDEX ix DD");
    while (f.n->group[0]->shard->keys > 1100) {
        world_run(f.c.w, world_now(f.c.w) + MS / 50, NULL);
        locked |= locks->owners;
        assert_false(locks_conflict(locks, 0, BYTES("d:new"), LOCK_EXCLUSIVE));
    }
    assert_true(locked);
    client_expect(dropper, OK);
    client_check(f.k, "DBSIZE", ":0\r\n");
    tear_down(&f);
}

TEST(dd_in_a_transaction_is_atomic_and_sees_its_writes)
{
    struct fixture f;
    set_up(&f, 1, 1, 0);
    client_check(f.k, CREATE, OK);
    add_documents(&f, "d:", 1030);
    run_multi(&f, "FT.DROPINDEX ix DD", "too many documents");
    client_check(f.k, "DBSIZE", ":1030\r\n");
    client_check(f.k, "DEL d:1 d:2 d:3 d:4 d:5 d:6 d:7", ":7\r\n");
    run_multi(&f, "HSET d:new n 1;SET d:8 string;FT.DROPINDEX ix DD", "+OK\r\n+OK");
    client_check(f.k, "KEYS *", "*1\r\n$3\r\nd:8\r\n");
    tear_down(&f);
}

TEST(the_older_ft_drop_deletes_the_documents_unless_it_has_keepdocs)
{
    struct fixture f;
    set_up(&f, 1, GROUPS, 0);
    add_documents(&f, "d:", 5);
    client_check(f.k, CREATE, OK);
    expect_reply(&f, "FT.DROP ix DD", "-ERR syntax");
    client_check(f.k, "FT.DROP ix KEEPDOCS", OK);
    client_check(f.k, "DBSIZE", ":5\r\n");
    client_check(f.k, CREATE, OK);
    client_check(f.k, "FT.DROP ix \"\"", OK);
    client_check(f.k, "DBSIZE", ":0\r\n");
    client_check(f.k, "FT._LIST", "*0\r\n");
    tear_down(&f);
}

TEST(the_commands_need_permission_for_all_keys_of_the_prefixes)
{
    struct fixture f;
    set_up(&f, 1, 1, 0);
    client_check(f.k, "FT.CREATE wide PREFIX 2 d: r: SCHEMA n NUMERIC", OK);
    client_check(f.k, "FT.CREATE all SCHEMA n NUMERIC", OK);
    client_check(f.k, "ACL SETUSER u on >secret +@search +unlink ~d:* %R~r:*", OK);
    client_check(f.k, "AUTH u secret", OK);
    client_check(f.k, CREATE, OK);
    expect_reply(&f, "FT.CREATE other PREFIX 1 d SCHEMA n NUMERIC", "covers 'd*'");
    expect_reply(&f, "FT.INFO wide", "num_docs");
    expect_reply(&f, "FT.DROPINDEX wide", "covers 'r:*'");
    expect_reply(&f, "FT.INFO all", "-NOPERM");
    client_check(f.k, "FT.DROPINDEX ix DD", OK);
    tear_down(&f);
}

TEST(a_tenant_cannot_take_a_name_that_belongs_to_another)
{
    struct fixture f;
    set_up(&f, 1, GROUPS, 0);
    client_check(f.k, "ACL SETUSER shop on >secret +@all ~shop:* ~idx:shop %R~blog:*", OK);
    client_check(f.k, "ACL SETUSER blog on >secret +@all ~blog:*", OK);
    client_check(f.k, "ACL SETUSER backup on >secret +@all ~* -flushall", OK);
    struct client *shop = client_open(&f.c, 0), *blog = client_open(&f.c, 0), *admin = f.k;
    client_check(shop, "AUTH shop secret", OK);
    client_check(f.k = blog, "AUTH blog secret", OK);
    client_check(blog, "FT.CREATE blog PREFIX 1 blog: SCHEMA t TAG", OK);
    expect_reply(&f, "FT.CREATE shop PREFIX 1 blog: SCHEMA t TAG", "-NOPERM");
    expect_reply(&f, "FT.CREATE shop:ix PREFIX 1 blog: SCHEMA t TAG", "-NOPERM");
    expect_reply(&f, "FT.ALIASADD idx:shop blog", "-NOPERM");
    expect_reply(&f, "EVAL \"return redis.call('ft.aliasupdate', 'shop', 'blog')\" 0", "NOPERM");
    client_check(shop, "FT.CREATE idx:shop PREFIX 1 shop: SCHEMA t TAG", OK);
    client_check(admin, "FT.CREATE shop:posts PREFIX 1 blog: SCHEMA t TAG", OK);

    /* A name outside all patterns stays with its index while that can be revived. */
    client_check(shop, "FT.CREATE memories PREFIX 1 shop: SCHEMA t TAG", OK);
    client_check(shop, "FT.DROPINDEX memories", OK);
    expect_reply(&f, "FT.CREATE memories PREFIX 1 blog: SCHEMA t TAG", "-NOPERM");
    expect_reply(&f, "FT.ALIASADD memories blog", "-NOPERM");
    client_check(shop, "FT.CREATE memories PREFIX 1 shop: SCHEMA n NUMERIC", OK);
    client_check(shop, "FT.DROPINDEX memories", OK);
    cluster_run(&f.c, 3000);
    client_check(blog, "FT.CREATE memories PREFIX 1 blog: SCHEMA t TAG", OK);
    tear_down(&f);
}

TEST(one_selector_must_allow_both_the_command_and_the_keys)
{
    struct fixture f;
    set_up(&f, 1, GROUPS, 0);
    client_check(f.k, CREATE, OK);
    client_check(f.k, "FT.CREATE twin PREFIX 1 d: SCHEMA n NUMERIC", OK);
    add_documents(&f, "d:", 1);
    client_check(f.k, "ACL SETUSER u on >secret +@all ~own:* \"(~d:* +incr +ft.search|twin)\"", OK);
    expect_reply(&f, "ACL SETUSER u -ft.search|ix", "-ERR"); /* it would prohibit nothing */
    client_check(f.k, "AUTH u secret", OK);
    expect_reply(&f, "FT.SEARCH twin *", "d:0");
    expect_reply(&f, "FT.SEARCH ix *", "covers 'd:*'");
    expect_reply(&f, "FT.AGGREGATE twin *", "-NOPERM");
    expect_reply(&f, "FT.INFO ix", "-NOPERM");
    expect_reply(&f, "FT._LIST DUMP", "-NOPERM");
    expect_reply(&f, "FT.CREATE other PREFIX 1 d: SCHEMA n NUMERIC", "-NOPERM");
    expect_reply(&f, "FT.DROPINDEX ix DD", "-NOPERM");
    expect_reply(&f, "EVAL \"return redis.call('ft.dropindex', 'ix', 'dd')\" 0", "-NOPERM");
    tear_down(&f);
}

TEST(a_user_leaves_half_of_the_indexes_to_others_and_dropped_ones_make_room, CI)
{
    struct fixture f;
    set_up(&f, 1, 1, 0);
    client_check(f.k, "ACL SETUSER a on >secret +@all ~a:*", OK);
    client_check(f.k, "ACL SETUSER b on >secret +@all ~d:*", OK);
    client_check(f.k, "AUTH a secret", OK);
    for (int i = 0; i < CATALOG_INDEXES_MAX / 2; i++)
        assert_int_equal(call(&f, "FT.CREATE %d PREFIX 1 a:%d: SCHEMA t TAG", i, i).failure,
                         FAILURE_NONE);
    expect_reply(&f, "FT.CREATE more PREFIX 1 a: SCHEMA t TAG", "drop an index first");
    client_check(f.k, "FT.DROPINDEX 7", OK);
    client_check(f.k, "FT.CREATE more PREFIX 1 a:1 SCHEMA t TAG", OK);
    client_check(f.k, "HSET a:12:x t red", ":1\r\n");
    expect_reply(&f, "FT.SEARCH 12 @t:{red}", "a:12:x");
    expect_reply(&f, "FT.SEARCH more @t:{red}", "a:12:x");
    client_check(f.k, "FT.SEARCH 1 @t:{red}", "*1\r\n:0\r\n");
    client_check(f.k, "AUTH b secret", OK);
    client_check(f.k, CREATE, OK);
    client_check(f.k, "FT._LIST", "*1\r\n$2\r\nix\r\n");
    client_check(f.k, "SELECT 1", OK);
    client_check(f.k, CREATE, "-Cannot create index on db != 0\r\n");
    tear_down(&f);
}

TEST(dd_needs_the_right_to_delete_the_keys)
{
    struct fixture f;
    set_up(&f, 1, 1, 0);
    client_check(f.k, CREATE, OK);
    add_documents(&f, "d:", 1);
    client_check(f.k, "ACL SETUSER u on >secret +@search +exists ~d:*", OK);
    client_check(f.k, "AUTH u secret", OK);
    expect_reply(&f, "FT.DROPINDEX ix DD", "-NOPERM");
    expect_reply(&f, "FT.DROP ix", "-NOPERM");
    client_check(f.k, "FT.DROPINDEX ix", OK);
    client_check(f.k, "EXISTS d:0", ":1\r\n");
    tear_down(&f);
}

TEST(dd_of_an_index_over_all_keys_needs_delmatch)
{
    struct fixture f;
    set_up(&f, 1, 1, 0);
    client_check(f.k, CREATE, OK);
    client_check(f.k, "FT.CREATE all SCHEMA t TAG", OK);
    add_documents(&f, "d:", 1);
    client_check(f.k, "ACL SETUSER u on >secret +@all -delmatch ~*", OK);
    client_check(f.k, "AUTH u secret", OK);
    expect_reply(&f, "FT.DROPINDEX all DD", "'delmatch *'");
    expect_reply(&f, "EVAL \"return redis.call('ft.drop', 'all')\" 0", "'delmatch *'");
    client_check(f.k, "EXISTS d:0", ":1\r\n");
    client_check(f.k, "FT.DROPINDEX all", OK);
    client_check(f.k, "FT.DROPINDEX ix DD", OK);
    tear_down(&f);
}

/* ---- FT.ALTER and aliases ---- */

/* A page has one key, so the new index takes longer than a dropped one is kept. */
TEST(searches_continue_while_an_altered_index_is_built, CI)
{
    struct fixture f;
    set_up(&f, 3, 1, 1);
    client_check(f.k, "FT.CREATE ix PREFIX 1 d: SCHEMA t TAG", OK);
    add_documents(&f, "d:", 4000);
    check(&f);
    client_check(f.k, "FT.ALTER ix SCHEMA ADD n NUMERIC", OK);
    expect_reply(&f, "FT.ALTER ix SCHEMA ADD n TAG", "Duplicate field");
    client_check(f.k, "FT.ALTER ix SCHEMA ADD x TEXT", OK);
    client_check(f.k, "DEL d:0", ":1\r\n");
    for (int i = 0; i < 30; i++, cluster_run(&f.c, 100))
        assert_in_range(timed_reply(&f, "FT.SEARCH ix @t:{a0} LIMIT 0 0", ":799\r"), 0, 50);
    assert_int_equal(info_number(&f, "indexing"), 1);
    expect_reply(&f, "FT.SEARCH ix \"@n:[0 9] oak\" LIMIT 0 0", ":9\r"); /* it waits */
    cluster_run(&f.c, 3000);
    expect_reply(&f, "INFO search", "search_indexes:");
    assert_int_equal(search_group_of(f.c.member[cluster_leader(&f.c, 0)].node->group[0])->count, 1);
    check(&f);
    tear_down(&f);
}

TEST(a_word_without_a_field_waits_for_the_new_text_fields_of_an_altered_index, CI)
{
    struct fixture f;
    set_up(&f, 3, 1, 1);
    struct client *hybrid = client_open(&f.c, 0);
    client_check(f.k,
                 "FT.CREATE ix PREFIX 1 d: SCHEMA t TEXT v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 "
                 "DISTANCE_METRIC L2",
                 OK);
    add_documents(&f, "d:", 1500);
    client_check(f.k, "FT.ALTER ix SCHEMA ADD x TEXT", OK);
    cluster_run(&f.c, 1100);
    assert_in_range(timed_reply(&f, "FT.SEARCH ix @t:a0 LIMIT 0 0", ":300\r"), 0, 50);
    assert_in_range(timed_reply(&f, "FT.SEARCH ix a0 INFIELDS 1 t LIMIT 0 0", ":300\r"), 0, 50);
    assert_int_equal(info_number(&f, "indexing"), 1);
    client_sendf(hybrid, "FT.HYBRID ix SEARCH oak VSIM @v abcA KNN 2 K 1 LIMIT 0 0");
    expect_reply(&f, "FT.SEARCH ix oak LIMIT 0 0", ":1500\r");
    (void)client_reply(hybrid, &f.reply);
    assert_in_range(atol(reply_part_after(&f, "total_results\r\n:")), 20, 21);
    tear_down(&f);
}

TEST(an_alias_switches_between_indexes_and_survives_an_alter)
{
    struct fixture f;
    set_up(&f, 1, GROUPS, 0);
    client_check(f.k, CREATE, OK);
    client_check(f.k, "FT.CREATE other PREFIX 1 e: SCHEMA t TAG", OK);
    add_documents(&f, "d:", 2), add_documents(&f, "e:", 3);
    client_check(f.k, "FT.ALIASADD live other", OK);
    client_check(f.k, "FT.ALIASADD live ix", "-Alias already exists\r\n");
    expect_reply(&f, "FT.ALIASADD ix other", "conflicts");
    expect_reply(&f, "FT.CREATE live SCHEMA t TAG", "already exists");
    client_check(f.k, "FT.ALTER live SCHEMA ADD n NUMERIC", OK);
    client_check(f.k, "FT.SEARCH live \"@n:[0 9]\" LIMIT 0 0", "*1\r\n:3\r\n");
    client_check(f.k, "FT.ALIASUPDATE live ix", OK);
    client_check(f.k, "FT.SEARCH live * LIMIT 0 0", "*1\r\n:2\r\n");
    client_check(f.k, "ACL SETUSER u on >secret +@all ~e:*", OK);
    struct client *tenant = client_open(&f.c, 0), *admin = f.k;
    client_check(f.k = tenant, "AUTH u secret", OK);
    expect_reply(&f, "FT.ALIASUPDATE live other", "-NOPERM");
    expect_reply(&f, "FT.ALIASDEL live", "-NOPERM");
    expect_reply(&f, "FT.SEARCH live *", "-NOPERM");
    client_check(f.k = admin, "FT.DROPINDEX ix", OK);
    expect_reply(&f, "FT.SEARCH live *", "no such index");
    client_check(f.k, "FT.ALIASDEL live", "-Alias does not exist\r\n");
    tear_down(&f);
}

TEST(dd_waits_for_a_backfill_after_its_transaction_has_moved_an_alias)
{
    struct fixture f;
    set_up(&f, 1, 1, 1);
    add_documents(&f, "d:", 100);
    client_check(f.k, "FT.CREATE next PREFIX 1 e: SCHEMA t TAG", OK);
    client_check(f.k, CREATE, OK);
    run_multi(&f, "FT.ALIASUPDATE live next;FT.DROPINDEX ix DD", "*2\r\n+OK\r\n+OK");
    client_check(f.k, "DBSIZE", ":0\r\n");
    tear_down(&f);
}

/* ---- cursors ---- */

static int64_t cursor_of_reply(const struct fixture *f)
{
    return atoll((const char *)memrchr(f->reply.data, ':', f->reply.size) + 1);
}

TEST(a_cursor_ends_when_the_permissions_of_its_user_change)
{
    struct fixture f;
    set_up(&f, 3, GROUPS, 0);
    struct client *admin = f.k;
    client_check(admin, CREATE, OK);
    client_check(admin, "ACL SETUSER u on >secret +@all ~d:*", OK);
    add_documents(&f, "d:", 5);
    client_check(f.k = client_open(&f.c, 1), "AUTH u secret", OK);
    (void)call(&f, "FT.AGGREGATE ix * LOAD 1 @n WITHCURSOR COUNT 1");
    long long id = cursor_of_reply(&f);
    client_check(admin, "ACL SETUSER u >another", OK);
    assert_int_equal(call(&f, "FT.CURSOR READ ix %lld", id).type, REPLY_TYPE_ARRAY);
    client_check(admin, "ACL SETUSER u resetkeys", OK);
    assert_true(
        bytes_equal(call(&f, "FT.CURSOR READ ix %lld", id).bytes, BYTES("Cursor not found")));
    tear_down(&f);
}

TEST(a_cursor_shows_one_state_on_every_node_and_only_to_its_user)
{
    static const char aggregate[] =
        "FT.AGGREGATE ix * SORTBY 1 @n MAX 99 WITHCURSOR COUNT 2 MAXIDLE 500";
    struct fixture f;
    set_up(&f, 3, GROUPS, 0);
    client_check(f.k, CREATE, OK);
    client_check(f.k, "ACL SETUSER u on >secret +@all ~d:*", OK);
    add_documents(&f, "d:", 5);
    expect_reply(&f, aggregate, "*2\r\n*3\r\n:5\r\n*2\r\n$1\r\nn\r\n$1\r\n0\r\n");
    long long id = cursor_of_reply(&f);
    client_check(f.k, "DEL d:2 d:4", ":2\r\n");
    struct client *owner = client_open(&f.c, 1);
    client_check(f.k = client_open(&f.c, 2), "AUTH u secret", OK);
    assert_true(
        bytes_equal(call(&f, "FT.CURSOR READ ix %lld", id).bytes, BYTES("Cursor not found")));
    f.k = owner;
    (void)call(&f, "FT.CURSOR READ ix %lld", id);
    (void)reply_part_after(&f, "$1\r\n2\r\n*2\r\n$1\r\nn\r\n$1\r\n3\r\n:");
    (void)call(&f, "FT.CURSOR READ ix %lld COUNT 9", id);
    (void)reply_part_after(&f, "$1\r\n4\r\n:0\r\n");
    assert_true(
        bytes_equal(call(&f, "FT.CURSOR DEL ix %lld", id).bytes, BYTES("Cursor does not exist")));
    (void)call(&f, "HELLO 3");
    expect_reply(&f, aggregate, "total_results\r\n:3\r");
    assert_int_equal(call(&f, "FT.CURSOR DEL ix %lld", (long long)cursor_of_reply(&f)).failure,
                     FAILURE_NONE);
    expect_reply(&f, aggregate, "results\r\n*2\r");
    id = cursor_of_reply(&f);
    cluster_run(&f.c, 600);
    assert_true(
        bytes_equal(call(&f, "FT.CURSOR READ ix %lld", id).bytes, BYTES("Cursor not found")));
    tear_down(&f);
}

TEST(valkey_glide_gets_flat_replies_and_dialect_2)
{
    struct fixture f;
    set_up(&f, 3, 1, 0);
    f.k = client_open(&f.c, cluster_other(&f.c, 0));
    client_check(f.k, CREATE, OK);
    add_documents(&f, "d:", 1);
    (void)call(&f, "HELLO 3");
    expect_reply(&f, "FT.SEARCH ix * NOCONTENT", "total_results");
    client_check(f.k, "CLIENT SETINFO LIB-NAME GlidePy", OK);
    client_check(f.k, "FT.SEARCH ix \"*=>[KNN 1 @v $q]\" PARAMS 2 q abcd NOCONTENT",
                 "*2\r\n:1\r\n$3\r\nd:0\r\n");
    assert_int_equal(call(&f, "FT.INFO ix").type, REPLY_TYPE_ARRAY);
    tear_down(&f);
}

TEST(a_parameter_of_redisearch_is_accepted_if_it_promises_nothing_new)
{
    static const char *const accepted[] = {
        "MAXEXPANSIONS 2000", "MAXAGGREGATERESULTS -1", "MINPREFIX 1", "TIMEOUT 60000",
        "TIMEOUT 0",          "ON_TIMEOUT FAIL",        "workers 4"};
    static const char *const rejected[] = {
        "MAXPREFIXEXPANSIONS 10", "MAXSEARCHRESULTS 10", "MINPREFIX 3", "TIMEOUT 10",
        "ON_TIMEOUT RETURN",      "DEFAULT_DIALECT 2",   "MINSTEMLEN 2"};
    struct fixture f;
    set_up(&f, 3, 1, 0);
    for (size_t i = 0; i < sizeof accepted / sizeof *accepted; i++)
        assert_int_equal(call(&f, "FT.CONFIG SET %s", accepted[i]).type, REPLY_TYPE_SIMPLE);
    for (size_t i = 0; i < sizeof rejected / sizeof *rejected; i++)
        assert_int_equal(call(&f, "FT.CONFIG SET %s", rejected[i]).type, REPLY_TYPE_ERROR);
    f.k = client_open(&f.c, 1);
    expect_reply(&f, "CONFIG GET search-max-prefix-expansions", "\r\n2000\r\n");
    expect_reply(&f, "CONFIG SET search-max-prefix-expansions 3000", "+OK");
    client_check(f.k, "FT.CONFIG GET maxprefixexpansions",
                 "*1\r\n*2\r\n$19\r\nMAXPREFIXEXPANSIONS\r\n$4\r\n3000\r\n");
    expect_reply(&f, "FT.CONFIG GET *", "MAXAGGREGATERESULTS\r\n$9\r\nunlimited");
    expect_reply(&f, "CONFIG SET search-default-dialect 2", "add DIALECT to each query");
    tear_down(&f);
}

TEST(search_max_search_results_lifts_the_limit_of_a_page)
{
    struct fixture f;
    set_up(&f, 3, 4, 0);
    expect_reply(&f, "FT.CREATE ix SCHEMA n NUMERIC", "+OK");
    expect_reply(&f, "HSET d n 1", ":1");
    expect_reply(&f, "FT.SEARCH ix * LIMIT 0 1000001", "-ERR Bad arguments for LIMIT");
    expect_reply(&f, "FT.CONFIG SET MAXSEARCHRESULTS 2000000", "+OK");
    expect_reply(&f, "FT.SEARCH ix * NOCONTENT LIMIT 0 2000000", "*2\r\n:1\r\n$1\r\nd");
    expect_reply(&f, "FT.SEARCH ix * LIMIT 2000001 1", "-ERR Bad arguments for LIMIT");
    expect_reply(&f, "FT.CONFIG SET MAXSEARCHRESULTS -1", "+OK");
    expect_reply(&f, "FT.SEARCH ix * NOCONTENT SORTBY n LIMIT 0 9007199254740991",
                 "*2\r\n:1\r\n$1\r\nd");
    run_multi(&f, "FT.AGGREGATE ix * SORTBY 1 @n MAX 2147483647", "$1\r\nn\r\n$1\r\n1");
    tear_down(&f);
}
