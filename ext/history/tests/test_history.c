/* Tests of the history of metrics and events: its file on a failing disk, and SYNOD HISTORY on a
 * simulated cluster. */
#include "base/mem.h"
#include "base/prng.h"
#include "ext/history/history.h"

#include <errno.h>
#include <jansson.h>

/* The harness has its own struct client. */
#define client test_client
#include "cluster.h"

/* ---- a disk with one file ---- */

struct disk {
    struct io io;
    uint8_t *data;
    uint64_t size;
    bool tears; /* a write fills its block with garbage and fails */
};

static int fake_open(struct io *io, const char *name, uint64_t create_size, struct io_file **out)
{
    struct disk *d = (struct disk *)io;
    (void)name;
    if (!d->data && !create_size) return -ENOENT;
    if (!d->data) d->data = mem_zalloc(d->size = create_size);
    *out = (struct io_file *)d;
    return 0;
}

static uint64_t fake_size(struct io *io, struct io_file *f)
{
    return (void)f, ((struct disk *)io)->size;
}

static int64_t fake_read(struct io *io, struct io_file *f, void *data, size_t size, uint64_t offset)
{
    struct disk *d = (struct disk *)io;
    (void)f;
    if (size > d->size - offset) size = d->size - offset;
    memcpy(data, d->data + offset, size);
    return (int64_t)size;
}

static int fake_write(struct io *io, struct io_file *f, const void *data, size_t size,
                      uint64_t offset)
{
    struct disk *d = (struct disk *)io;
    (void)f;
    assert_true(offset + size <= d->size);
    memcpy(d->data + offset, data, size);
    if (d->tears) memset(d->data + offset + 24, 0xa5, size - 24);
    return d->tears ? -EIO : 0;
}

static const struct io_ops fake_ops = {.file_open = fake_open,
                                       .file_size = fake_size,
                                       .file_read_blocking = fake_read,
                                       .file_write_blocking = fake_write};

static struct history_file *open_file(struct disk *d, uint32_t bytes, struct history_stamp *last)
{
    struct history_file *f = history_file_new(&d->io, bytes);
    assert_int_equal(history_file_open(f, true, last), 0);
    return f;
}

/* The record's time serves as its number. */
static void append(struct history_file *f, enum history_stream stream, int64_t number, size_t size)
{
    static const uint8_t body[HISTORY_BODY_BYTES_MAX];
    struct buf record = {0};
    history_record_put(&record, &(struct history_record){number, number, {body, size}});
    history_file_append(f, stream, buf_bytes(&record));
    buf_deinit(&record);
}

struct span {
    int64_t first, last, count;
};

static void add_to_span(void *ctx, const struct history_record *r)
{
    struct span *s = ctx;
    assert_true(r->from_ms > s->last);
    if (!s->count++) s->first = r->from_ms;
    s->last = r->from_ms;
}

static struct span span_of(struct history_file *f, enum history_stream stream)
{
    struct span s = {0};
    history_file_each(f, stream, 0, INT64_MAX, add_to_span, &s);
    return s;
}

TEST(crashes_and_torn_writes_lose_no_written_record_but_the_oldest)
{
    struct disk d = {{&fake_ops}};
    struct history_stamp last = {0};
    struct history_file *f = open_file(&d, HISTORY_FILE_BYTES_MIN, &last);
    int64_t written[HISTORY_STREAMS] = {0}, written_ms = 0;
    struct prng random;
    prng_init(&random, 1);
    for (int64_t round = 1; round < 3000; round++) {
        enum history_stream stream = (enum history_stream)prng_below(&random, HISTORY_STREAMS);
        append(f, stream, written[stream] + 1, prng_below(&random, 300));
        d.tears = prng_below(&random, 8) == 0;
        assert_int_equal(history_file_sync(f, (struct history_stamp){round}), d.tears ? -EIO : 0);
        if (!d.tears) written[stream]++, written_ms = round;
        if (d.tears || prng_below(&random, 8) == 0) {
            history_file_free(f);
            f = open_file(&d, HISTORY_FILE_BYTES_MIN, &last);
            assert_int_equal(last.written_ms, written_ms);
        }
        struct span s = span_of(f, stream);
        int64_t kept = stream == HISTORY_SAMPLES ? 130 : 26; /* all but two blocks */
        assert_int_equal(s.last, written[stream]);
        assert_true(!s.count || s.count == s.last - s.first + 1);
        assert_true(s.count >= kept || s.count == written[stream]);
    }
    history_file_free(f);
    mem_free(d.data);
}

TEST(a_damaged_block_loses_only_its_own_records)
{
    struct disk d = {{&fake_ops}};
    struct history_stamp last;
    struct history_file *f = open_file(&d, HISTORY_FILE_BYTES_MIN, &last);
    for (int i = 1; i <= 20; i++) append(f, HISTORY_SAMPLES, i, 1000);
    assert_int_equal(history_file_sync(f, (struct history_stamp){1}), 0);
    history_file_free(f);

    d.data[IO_BLOCK + 2000] ^= 1;
    f = open_file(&d, HISTORY_FILE_BYTES_MIN, &last);

    struct span s = span_of(f, HISTORY_SAMPLES);
    assert_true(s.first == 1 && s.last == 20 && s.count == 16);
    history_file_free(f);
    mem_free(d.data);
}

TEST(a_failing_disk_keeps_a_bounded_backlog_that_is_readable_and_written_later)
{
    struct disk d = {{&fake_ops}, .tears = true};
    struct history_stamp last;
    struct history_file *f = open_file(&d, 2 * HISTORY_FILE_BYTES_MIN, &last);
    for (int i = 1; i <= 1000; i++) {
        append(f, HISTORY_SAMPLES, i, 200);
        assert_int_equal(history_file_sync(f, (struct history_stamp){i}), -EIO);
    }
    struct span in_memory = span_of(f, HISTORY_SAMPLES);
    assert_true(in_memory.last == 1000 && in_memory.count * 200 <= HISTORY_BACKLOG_BYTES_MAX);

    d.tears = false;
    assert_int_equal(history_file_sync(f, (struct history_stamp){1001}), 0);
    history_file_free(f);
    f = open_file(&d, 2 * HISTORY_FILE_BYTES_MIN, &last);

    assert_int_equal(span_of(f, HISTORY_SAMPLES).count, in_memory.count);
    history_file_free(f);
    mem_free(d.data);
}

/* The values are those of a node with a million commands and a gigabyte per second. */
TEST(a_week_of_a_busy_node_fits_despite_a_flood_of_events)
{
    const struct {
        uint32_t bytes;
        int64_t interval_s;
    } profiles[] = {{NODE_HISTORY_BYTES, 10}, {NODE_HISTORY_BYTES_SMALL, 60}};
    struct history_sample s = {.value = {10000000, 80000000, 1e10, 1e10, 1e10, 1e10, 1e10, 100000,
                                         10000000, 1000, 100000, 100000, 1e11, 1e12, 1e12, 10000,
                                         100},
                               .errors = {0, 100, 100}};
    for (int p = 0; p < 2; p++) {
        struct disk d = {{&fake_ops}};
        struct history_stamp last;
        struct history_file *f = open_file(&d, profiles[p].bytes, &last);
        struct buf samples = {0}, events = {0};
        int64_t start_ms = 1800000000000, step_ms = profiles[p].interval_s * 1000;
        for (int64_t at = start_ms; at < start_ms + 7 * 86400000ll; at += step_ms) {
            history_sample_put(&samples, at, at + step_ms, &s);
            history_event_put(&events, at, "node", "node 2 is unreachable: it sends no heartbeats");
            if (samples.size < 40000) continue;
            history_file_append(f, HISTORY_SAMPLES, buf_bytes(&samples));
            history_file_append(f, HISTORY_EVENTS, buf_bytes(&events));
            assert_int_equal(history_file_sync(f, (struct history_stamp){at}), 0);
            buf_clear(&samples), buf_clear(&events);
        }
        assert_int_equal(history_file_oldest_ms(f, HISTORY_SAMPLES), start_ms);
        assert_true(history_file_oldest_ms(f, HISTORY_EVENTS) > start_ms);
        buf_deinit(&samples), buf_deinit(&events);
        history_file_free(f);
        mem_free(d.data);
    }
}

/* ---- a cluster ---- */

static void start_cluster(struct cluster *c, uint32_t nodes, uint32_t groups)
{
    cluster_prepare(c, nodes, groups, nodes);
    for (uint32_t i = 0; i < nodes; i++) c->member[i].config.history_bytes = HISTORY_FILE_BYTES_MIN;
    for (uint32_t i = 0; i < nodes; i++) cluster_start(c, i);
    cluster_settle(c);
    cluster_run(c, 5000);
}

/* Returns the report of the node with this id, as requested through node `via`. */
static json_t *fetch(struct cluster *c, uint32_t via, unsigned id)
{
    struct client *k = client_open(c, via);
    struct buf storage = {0};
    client_sendf(k, "SYNOD HISTORY FROM -600000 STEP 1000 NODE %u", id);
    struct bytes reply = client_reply(k, &storage);
    const char *json = memchr(reply.data, '{', reply.size);
    assert_non_null(json);
    json_t *report = json_loadb(json, reply.size - (size_t)(json - (const char *)reply.data), 0, 0);
    assert_non_null(report);
    buf_deinit(&storage);
    client_close(k);
    return report;
}

/* Returns the first period or event of a kind whose text contains `part`, or NULL. */
static json_t *find(json_t *report, const char *list, const char *kind, const char *part)
{
    for (size_t i = 0; i < json_array_size(json_object_get(report, list)); i++) {
        json_t *item = json_array_get(json_object_get(report, list), i);
        if (strcmp(json_string_value(json_object_get(item, "kind")), kind) == 0 &&
            strstr(json_string_value(json_object_get(item, "text")), part))
            return item;
    }
    return NULL;
}

static int64_t duration_ms(json_t *period)
{
    assert_non_null(period);
    return json_integer_value(json_object_get(period, "to_ms")) -
           json_integer_value(json_object_get(period, "from_ms"));
}

static int64_t total(json_t *report, const char *table, const char *name)
{
    json_t *values = json_object_get(json_object_get(report, table), name);
    int64_t sum = 0;
    for (size_t i = 0; i < json_array_size(values); i++)
        sum += json_integer_value(json_array_get(values, i));
    return sum;
}

static void call(struct client *k, const char *line, const char *start_of_reply)
{
    struct buf storage = {0};
    client_sendf(k, "%s", line);
    assert_true(bytes_starts_with(client_reply(k, &storage), start_of_reply));
    buf_deinit(&storage);
}

TEST(an_outage_is_readable_while_it_lasts_and_after_all_nodes_have_restarted)
{
    struct cluster c;
    start_cluster(&c, 3, 4);
    struct client *k = client_open(&c, 0);
    for (int i = 0; i < 7; i++) client_check(k, "SET a 1", "+OK\r\n");
    cluster_kill(&c, 1), cluster_kill(&c, 2);
    cluster_run(&c, 30000);

    json_t *during = fetch(&c, 0, 1);
    json_t *outage = find(during, "periods", "outage", "nodes 2 and 3 were unreachable");
    assert_in_range(duration_ms(outage), 28500, 30100);
    assert_true(json_is_true(json_object_get(outage, "continues")));
    call(k, "SYNOD HISTORY NODE 2", "-ERR node 2 is unreachable");
    call(k, "GET a", "-CLUSTERDOWN");

    cluster_start(&c, 1), cluster_start(&c, 2);
    cluster_run(&c, 15000);
    cluster_kill(&c, 0), cluster_start(&c, 0);
    cluster_run(&c, 5000);
    json_t *survivor = fetch(&c, 1, 1), *victim = fetch(&c, 0, 3);
    outage = find(survivor, "periods", "outage", "nodes 2 and 3 were unreachable");
    assert_in_range(duration_ms(outage), 27000, 45000);
    assert_true(json_is_false(json_object_get(outage, "continues")));
    assert_non_null(find(survivor, "events", "outage", "no majority"));
    assert_non_null(find(survivor, "events", "outage", "similar)"));
    assert_non_null(find(survivor, "events", "node", "node 2 is unreachable"));
    assert_int_equal(total(survivor, "errors", "CLUSTERDOWN"), 1);
    assert_int_equal(total(survivor, "series", "commands"), 8);
    assert_true(total(survivor, "series", "peer_in_bytes") > 0);
    assert_true(total(survivor, "series", "peer_out_bytes") > 0);
    assert_in_range(duration_ms(find(victim, "periods", "crashed", "")), 30000, 52000);
    assert_non_null(find(victim, "events", "crash", ""));
    assert_null(find(victim, "periods", "outage", ""));
    json_decref(during), json_decref(survivor), json_decref(victim);
    cluster_deinit(&c);
}

TEST(a_clean_stop_and_a_pause_are_gaps_of_their_own_kinds)
{
    struct cluster c;
    start_cluster(&c, 1, 1);
    cluster_resign(&c, 0);
    cluster_run(&c, 200);
    cluster_kill(&c, 0);
    cluster_run(&c, 60000);
    cluster_start(&c, 0);
    cluster_run(&c, 5000);
    world_pause(c.w, 0, 20000 * MS);
    cluster_run(&c, 25000);

    json_t *report = fetch(&c, 0, 1);

    assert_in_range(duration_ms(find(report, "periods", "stopped", "")), 60000, 61000);
    assert_in_range(duration_ms(find(report, "periods", "paused", "")), 20000, 21500);
    assert_null(find(report, "periods", "crashed", ""));
    assert_in_range(total(report, "series", "covered_ms"), 13000, 20000);
    json_decref(report);
    cluster_deinit(&c);
}

TEST(one_slow_sync_of_an_idle_node_is_a_short_period_with_its_latency)
{
    struct cluster c;
    start_cluster(&c, 1, 1);
    struct client *k = client_open(&c, 0);
    struct world_disk *disk = world_disk(c.w, 0), healthy = *disk;
    disk->write_ns = 600 * MS, disk->write_jitter_ns = 0;
    call(k, "SET a 1", "+OK");
    disk->write_ns = healthy.write_ns;
    cluster_run(&c, 60000);

    json_t *report = fetch(&c, 0, 1);

    json_t *slow = find(report, "periods", "slow-disk", "a sync took up to");
    assert_in_range(duration_ms(slow), 1, 6000);
    const char *figure = strstr(json_string_value(json_object_get(slow, "text")), "up to ");
    assert_in_range(strtol(figure + strlen("up to "), NULL, 10), 250, 1300);
    json_decref(report);
    cluster_deinit(&c);
}

TEST(settings_and_error_codes_are_recorded_without_any_input_of_clients)
{
    struct cluster c;
    start_cluster(&c, 1, 1);
    struct client *k = client_open(&c, 0);
    call(k, "EVAL \"return {err='PLANTED text'}\" 0", "-PLANTED");
    call(k, "EVAL \"redis.log(redis.LOG_WARNING,'PLANTED')\" 0", "$-1");
    call(k, "CONFIG SET migrate-targets PLANTED:1 maxclients 77", "+OK");
    call(k, "ACL SETUSER PLANTED on >PLANTED", "+OK");
    cluster_run(&c, 11000);
    call(k, "CONFIG RESETSTAT", "+OK");

    json_t *report = fetch(&c, 0, 1);

    char *text = json_dumps(report, 0);
    assert_null(strstr(text, "PLANTED"));
    assert_int_equal(total(report, "errors", "other"), 1);
    assert_int_equal(total(report, "series", "commands"), 2);
    assert_non_null(find(report, "events", "setting", "maxclients was set to 77"));
    assert_non_null(find(report, "events", "setting", "migrate-targets was changed"));
    assert_non_null(find(report, "events", "setting", "users"));
    free(text);
    json_decref(report);
    cluster_deinit(&c);
}

TEST(the_error_codes_of_scripts_do_not_displace_those_of_the_server)
{
    struct cluster c;
    char line[64];
    start_cluster(&c, 1, 1);
    struct client *k = client_open(&c, 0);
    for (int i = 0; i < 40; i++) {
        snprintf(line, sizeof line, "EVAL \"return {err='E%d text'}\" 0", i);
        call(k, line, "-E");
    }
    call(k, "SET a 1", "+OK");
    for (int i = 0; i < 3; i++) call(k, "LPOP a", "-WRONGTYPE"), call(k, "GET", "-ERR");

    json_t *report = fetch(&c, 0, 1);

    assert_int_equal(total(report, "errors", "WRONGTYPE"), 3);
    assert_int_equal(total(report, "errors", "ERR"), 3);
    assert_int_equal(total(report, "errors", "other"), 40);
    json_decref(report);
    cluster_deinit(&c);
}

TEST(bad_arguments_and_a_user_without_the_right_are_rejected)
{
    struct cluster c;
    start_cluster(&c, 1, 1);
    struct client *k = client_open(&c, 0);
    call(k, "SYNOD HISTORY", "$");
    call(k, "SYNOD HISTORY FROM 1 TO 281474976710656", "$");
    call(k, "SYNOD HISTORY FROM", "-ERR syntax");
    call(k, "SYNOD HISTORY FROM -9223372036854775808", "-ERR syntax");
    call(k, "SYNOD HISTORY FROM -5 TO -10", "-ERR FROM must");
    call(k, "SYNOD HISTORY STEP -1", "-ERR STEP must");
    call(k, "SYNOD HISTORY STEP 1000", "-ERR the range has over");
    call(k, "SYNOD HISTORY NODE 65537", "-ERR the cluster has no node");
    call(k, "ACL SETUSER default -@admin", "+OK");
    call(k, "SYNOD HISTORY", "-NOPERM");
    cluster_deinit(&c);
}
