#include "cli/dump/exporter.h"

#include "base/mem.h"
#include "cli/clock.h"

#include <poll.h>
#include <stdio.h>

#define CONNECT_MS       1000
#define REPLY_TIMEOUT_MS 20000
#define STUCK_MS         60000
#define RETRY_MS         200

enum reply_outcome { OUTCOME_OK, OUTCOME_UNEXPECTED, OUTCOME_WRITE_FAILED };

/* ---- requests ---- */

static uint8_t db_of(const struct export_reader *r)
{
    return (uint8_t)__builtin_ctzll(r->dbs);
}

static void drop(struct exporter *x, struct export_reader *r, const char *why)
{
    (void)snprintf(x->error, sizeof x->error, "%.60s: %s", r->split->address[r->replica], why);
    client_free(r->client);
    r->client = NULL;
    r->in_flight = false;
    r->replica = (r->replica + 1) % r->split->addresses;
    r->connect_at_ms = clock_ms() + (r->replica ? 0 : RETRY_MS);
}

static void begin(struct exporter *x, struct export_reader *r)
{
    client_free(r->client);
    r->client = NULL;
    r->split = x->next < x->splits ? &x->split[x->next++] : NULL;
    r->replica = 0;
    r->connect_at_ms = 0;
    strcpy(r->cursor, "0");
}

static void send_request(struct exporter *x, struct export_reader *r)
{
    char number[24];
    struct reader large = reader_of(buf_bytes(&r->large));
    struct bytes args[] = {BYTES("SNAPSHOT"),
                           BYTES("SCAN"),
                           bytes_str(x->snapshot),
                           bytes_str(r->split->range),
                           bytes_str(r->cursor),
                           BYTES("COUNT"),
                           BYTES("5000"),
                           BYTES("WITHDUMPS"),
                           {0},
                           {0}};
    size_t arg_count = 8;
    if (!r->dbs) {
        args[1] = BYTES("DATABASES");
        arg_count = 4;
    } else if (r->selected != db_of(r)) {
        (void)snprintf(number, sizeof number, "%u", db_of(r));
        args[0] = BYTES("SELECT"), args[1] = bytes_str(number);
        arg_count = 2;
    } else if (r->large.size) {
        (void)snprintf(number, sizeof number, "%lld", (long long)r->from);
        args[1] = BYTES("PART"), args[4] = reader_blob(&large), args[5] = bytes_str(number);
        arg_count = 6;
    }
    /* Older nodes lack FOR, and write for Redis 7.0. */
    if (r->dbs && r->selected == db_of(r) && x->target != RDB_FOR_REDIS_7_0) {
        args[arg_count++] = BYTES("FOR");
        args[arg_count++] = bytes_str(rdb_target_names[x->target]);
    }
    client_append(r->client, arg_count, args);
    r->in_flight = true;
    r->sent_ms = clock_ms();
    if (!client_flush(r->client)) drop(x, r, client_error(r->client));
}

/* ---- replies ---- */

/* Handles a SNAPSHOT SCAN reply: [cursor, [key, expiry time, type and value, ...]]. */
static enum reply_outcome take_scan(struct exporter *x, struct export_reader *r,
                                    const struct client_reply *cursor,
                                    const struct client_reply *items)
{
    if (cursor->type != CLIENT_BULK || items->type != CLIENT_ARRAY) return OUTCOME_UNEXPECTED;
    for (size_t i = 0; i + 3 <= items->count; i += 3) {
        const struct client_reply *item = items->items + i;
        if (item[2].type == CLIENT_NIL) {
            buf_blob(&r->large, item[0].text);
            buf_varint(&r->large, (uint64_t)item[1].integer + 1);
        } else if (!dump_file_key(&x->file, item[0].text, item[1].integer, item[2].text)) {
            return OUTCOME_WRITE_FAILED;
        }
    }
    (void)snprintf(r->cursor, sizeof r->cursor, "%.*s", (int)cursor->text.size,
                   (const char *)cursor->text.data);
    return OUTCOME_OK;
}

/* Handles a SNAPSHOT PART reply: [start of the next part, data]. */
static enum reply_outcome take_part(struct exporter *x, struct export_reader *r,
                                    const struct client_reply *next,
                                    const struct client_reply *part)
{
    struct reader large = reader_of(buf_bytes(&r->large));
    struct bytes key = reader_blob(&large);
    int64_t expire_ms = (int64_t)(reader_varint(&large) - 1);
    if (next->type != CLIENT_INTEGER || part->type != CLIENT_BULK) return OUTCOME_UNEXPECTED;
    bool good = r->from ? dump_file_more(&x->file, part->text)
                        : dump_file_key(&x->file, key, expire_ms, part->text);
    if (!good) return OUTCOME_WRITE_FAILED;
    r->from = next->integer;
    x->file_owner = r->from ? r : NULL;
    if (r->from) return OUTCOME_OK;
    buf_drop_front(&r->large, r->large.size - reader_remaining(&large));
    return OUTCOME_OK;
}

/* Handles a SNAPSHOT DATABASES reply: [database, ...]. An older node that lacks this subcommand has
 * only database 0. */
static enum reply_outcome take_databases(struct export_reader *r, const struct client_reply *reply)
{
    bool old =
        reply->type == CLIENT_ERROR && bytes_starts_with(reply->text, "ERR unknown subcommand");
    uint64_t dbs = old;
    if (!old && reply->type != CLIENT_ARRAY) return OUTCOME_UNEXPECTED;
    for (size_t i = 0; !old && i < reply->count; i++) {
        const struct client_reply *db = &reply->items[i];
        if (db->type != CLIENT_INTEGER || (uint64_t)db->integer >= 8 * sizeof dbs)
            return OUTCOME_UNEXPECTED;
        dbs |= 1ull << db->integer;
    }
    r->dbs = dbs;
    return OUTCOME_OK;
}

static enum reply_outcome take_reply(struct exporter *x, struct export_reader *r,
                                     const struct client_reply *reply)
{
    const struct client_reply *two = reply->items;
    if (!r->dbs) return take_databases(r, reply);
    if (reply->type == CLIENT_ERROR) return OUTCOME_UNEXPECTED;
    if (r->selected != db_of(r)) return r->selected = db_of(r), OUTCOME_OK;
    if (reply->type != CLIENT_ARRAY || reply->count != 2) return OUTCOME_UNEXPECTED;
    dump_file_select(&x->file, r->selected);
    enum reply_outcome outcome =
        r->large.size ? take_part(x, r, two, two + 1) : take_scan(x, r, two, two + 1);
    if (outcome != OUTCOME_OK) return outcome;
    x->progress_ms = clock_ms();
    if (!r->large.size && strcmp(r->cursor, "0") == 0) r->dbs &= r->dbs - 1;
    return OUTCOME_OK;
}

/* Handles one reply. Returns false if the file cannot be written. */
static bool take(struct exporter *x, struct export_reader *r, const struct client_reply *reply)
{
    char error[256] = "unexpected reply";
    enum reply_outcome outcome = take_reply(x, r, reply);
    r->in_flight = false;
    if (reply->type == CLIENT_ERROR)
        (void)snprintf(error, sizeof error, "%.*s", (int)reply->text.size,
                       (const char *)reply->text.data);
    if (outcome == OUTCOME_UNEXPECTED) drop(x, r, error);
    if (outcome != OUTCOME_OK) return outcome == OUTCOME_UNEXPECTED;
    if (r->dbs) return true;
    x->progress_ms = clock_ms();
    x->done++;
    begin(x, r);
    return true;
}

/* ---- the main loop ---- */

/* Advances one reader. While another reader has partly written a value, replies stay unread. */
static bool reader_step(struct exporter *x, struct export_reader *r, uint64_t now)
{
    char error[256];
    const struct client_reply *reply;
    if (!r->split || (x->file_owner && x->file_owner != r)) return true;
    if (!r->client) {
        if (now < r->connect_at_ms) return true;
        r->selected = 0;
        r->client = client_connect(r->split->address[r->replica], CONNECT_MS, error, sizeof error);
        if (!r->client) drop(x, r, error);
    }
    if (r->client && !r->in_flight) send_request(x, r);
    if (!r->client) return true;
    int got = client_receive(r->client, 0), parsed = got < 0 ? -1 : client_next(r->client, &reply);
    if (parsed > 0) return take(x, r, reply);
    if (got > 0) r->sent_ms = now;
    if (parsed < 0)
        drop(x, r, client_error(r->client));
    else if (now > r->sent_ms + REPLY_TIMEOUT_MS)
        drop(x, r, "timed out waiting for a reply");
    return true;
}

bool exporter_run(struct exporter *x, int stop_fd)
{
    struct pollfd p[EXPORTER_READERS + 1];
    uint64_t now = clock_ms();
    for (size_t i = 0; i < EXPORTER_READERS; i++) {
        struct export_reader *r = &x->reader[i];
        if (!r->split) begin(x, r);
        if (!reader_step(x, r, now)) return false;
        bool waits = r->client && r->in_flight && (!x->file_owner || x->file_owner == r);
        p[i] = (struct pollfd){.fd = waits ? client_fd(r->client) : -1, .events = POLLIN};
    }
    p[EXPORTER_READERS] = (struct pollfd){.fd = stop_fd, .events = POLLIN};
    if (!exporter_is_done(x)) (void)poll(p, EXPORTER_READERS + 1, 5);
    if (clock_ms() - x->progress_ms <= STUCK_MS) return true;
    (void)cli_fail("the export made no progress for 60 s; check `synod status` and export again "
                   "(last error: %s)",
                   x->error);
    return false;
}

bool exporter_splits(struct exporter *x, const struct client_reply *r)
{
    if (r->type != CLIENT_ARRAY || !r->count) return false;
    x->split = mem_zalloc(r->count * sizeof *x->split);
    x->progress_ms = clock_ms();
    for (; x->splits < r->count; x->splits++) {
        const struct client_reply *row = &r->items[x->splits], *nodes;
        struct export_split *s = &x->split[x->splits];
        if (row->type != CLIENT_ARRAY || row->count != 2) return false;
        nodes = &row->items[1];
        if (nodes->type != CLIENT_ARRAY || !nodes->count) return false;
        (void)snprintf(s->range, sizeof s->range, "%.*s", (int)row->items[0].text.size,
                       (const char *)row->items[0].text.data);
        for (; s->addresses < nodes->count && s->addresses < EXPORTER_REPLICAS_MAX; s->addresses++)
            (void)snprintf(s->address[s->addresses], OPTION_ADDRESS_MAX, "%.*s",
                           (int)nodes->items[s->addresses].text.size,
                           (const char *)nodes->items[s->addresses].text.data);
    }
    return true;
}

void exporter_deinit(struct exporter *x)
{
    for (size_t i = 0; i < EXPORTER_READERS; i++) {
        client_free(x->reader[i].client);
        buf_deinit(&x->reader[i].large);
    }
    mem_free(x->split);
    dump_file_close(&x->file);
}
