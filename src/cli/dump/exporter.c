#include "cli/dump/exporter.h"

#include "base/mem.h"
#include "cli/clock.h"

#include <poll.h>
#include <stdio.h>

#define CONNECT_MS 1000
#define SILENT_MS  20000
#define STUCK_MS   60000
#define RETRY_MS   200

enum taken { TAKEN, TAKEN_NOT, TAKEN_FAILED }; /* not: it is something else; failed: to write */

/* ---- asking ---- */

static uint8_t db_of(const struct export_reader *r)
{
    return (uint8_t)__builtin_ctzll(r->dbs);
}

static void drop(struct exporter *x, struct export_reader *r, const char *why)
{
    (void)snprintf(x->error, sizeof x->error, "%.60s: %s", r->split->address[r->holder], why);
    client_free(r->client);
    r->client = NULL;
    r->asked = false;
    r->holder = (r->holder + 1) % r->split->addresses;
    r->connect_at_ms = clock_ms() + (r->holder ? 0 : RETRY_MS);
}

static void begin(struct exporter *x, struct export_reader *r)
{
    client_free(r->client);
    r->client = NULL;
    r->split = x->next < x->splits ? &x->split[x->next++] : NULL;
    r->holder = 0;
    r->connect_at_ms = 0;
    strcpy(r->cursor, "0");
}

static void ask(struct exporter *x, struct export_reader *r)
{
    char number[24];
    struct reader large = reader_of(buf_bytes(&r->large));
    struct bytes word[] = {
        BYTES("SNAPSHOT"),    BYTES("SCAN"),  bytes_str(x->snapshot), bytes_str(r->split->range),
        bytes_str(r->cursor), BYTES("COUNT"), BYTES("5000"),          BYTES("WITHDUMPS")};
    size_t words = sizeof word / sizeof *word;
    if (!r->dbs) {
        word[1] = BYTES("DATABASES");
        words = 4;
    } else if (r->selected != db_of(r)) {
        (void)snprintf(number, sizeof number, "%u", db_of(r));
        word[0] = BYTES("SELECT"), word[1] = bytes_str(number);
        words = 2;
    } else if (r->large.size) {
        (void)snprintf(number, sizeof number, "%lld", (long long)r->from);
        word[1] = BYTES("PART"), word[4] = reader_blob(&large), word[5] = bytes_str(number);
        words = 6;
    }
    client_append(r->client, words, word);
    r->asked = true;
    r->asked_ms = clock_ms();
    if (!client_flush(r->client)) drop(x, r, client_error(r->client));
}

/* ---- answers ---- */

/* [cursor, [key, when it expires, type and value, ...]] */
static enum taken take_scan(struct exporter *x, struct export_reader *r,
                            const struct client_reply *cursor, const struct client_reply *items)
{
    if (cursor->type != CLIENT_BULK || items->type != CLIENT_ARRAY) return TAKEN_NOT;
    for (size_t i = 0; i + 3 <= items->count; i += 3) {
        const struct client_reply *item = items->items + i;
        if (item[2].type == CLIENT_NIL) {
            buf_blob(&r->large, item[0].text);
            buf_varint(&r->large, (uint64_t)(item[1].integer + 1));
        } else if (!dump_file_key(&x->file, item[0].text, item[1].integer, item[2].text)) {
            return TAKEN_FAILED;
        }
    }
    (void)snprintf(r->cursor, sizeof r->cursor, "%.*s", (int)cursor->text.size,
                   (const char *)cursor->text.data);
    return TAKEN;
}

/* [where the next part begins, a part] */
static enum taken take_part(struct exporter *x, struct export_reader *r,
                            const struct client_reply *next, const struct client_reply *part)
{
    struct reader large = reader_of(buf_bytes(&r->large));
    struct bytes key = reader_blob(&large);
    int64_t expire_ms = (int64_t)reader_varint(&large) - 1;
    if (next->type != CLIENT_INTEGER || part->type != CLIENT_BULK) return TAKEN_NOT;
    bool good = r->from ? dump_file_more(&x->file, part->text)
                        : dump_file_key(&x->file, key, expire_ms, part->text);
    if (!good) return TAKEN_FAILED;
    r->from = next->integer;
    x->pen = r->from ? r : NULL;
    if (r->from) return TAKEN;
    buf_drop_front(&r->large, r->large.size - reader_remaining(&large));
    return TAKEN;
}

/* [database, ...]. A node that does not know the question has database 0 alone. */
static enum taken take_databases(struct export_reader *r, const struct client_reply *reply)
{
    bool old =
        reply->type == CLIENT_ERROR && bytes_starts_with(reply->text, "ERR unknown subcommand");
    uint64_t dbs = old;
    if (!old && reply->type != CLIENT_ARRAY) return TAKEN_NOT;
    for (size_t i = 0; !old && i < reply->count; i++) {
        const struct client_reply *db = &reply->items[i];
        if (db->type != CLIENT_INTEGER || (uint64_t)db->integer >= 8 * sizeof dbs) return TAKEN_NOT;
        dbs |= 1ull << db->integer;
    }
    r->dbs = dbs;
    return TAKEN;
}

static enum taken take_answer(struct exporter *x, struct export_reader *r,
                              const struct client_reply *reply)
{
    const struct client_reply *two = reply->items;
    if (!r->dbs) return take_databases(r, reply);
    if (reply->type == CLIENT_ERROR) return TAKEN_NOT;
    if (r->selected != db_of(r)) return r->selected = db_of(r), TAKEN;
    if (reply->type != CLIENT_ARRAY || reply->count != 2) return TAKEN_NOT;
    dump_file_select(&x->file, r->selected);
    enum taken taken =
        r->large.size ? take_part(x, r, two, two + 1) : take_scan(x, r, two, two + 1);
    if (taken != TAKEN) return taken;
    x->progress_ms = clock_ms();
    if (!r->large.size && strcmp(r->cursor, "0") == 0) r->dbs &= r->dbs - 1;
    return TAKEN;
}

/* False: the file cannot be written. */
static bool take(struct exporter *x, struct export_reader *r, const struct client_reply *reply)
{
    char error[160] = "it answers something else than is expected";
    enum taken taken = take_answer(x, r, reply);
    r->asked = false;
    if (reply->type == CLIENT_ERROR)
        (void)snprintf(error, sizeof error, "%.*s", (int)reply->text.size,
                       (const char *)reply->text.data);
    if (taken == TAKEN_NOT) drop(x, r, error);
    if (taken != TAKEN) return taken == TAKEN_NOT;
    if (r->dbs) return true;
    x->progress_ms = clock_ms();
    x->done++;
    begin(x, r);
    return true;
}

/* ---- all of them ---- */

/* What has come while another one is in the midst of a value waits. */
static bool turn(struct exporter *x, struct export_reader *r, uint64_t now)
{
    char error[128];
    const struct client_reply *reply;
    if (!r->split || (x->pen && x->pen != r)) return true;
    if (!r->client) {
        if (now < r->connect_at_ms) return true;
        r->selected = 0;
        r->client = client_connect(r->split->address[r->holder], CONNECT_MS, error, sizeof error);
        if (!r->client) drop(x, r, error);
    }
    if (r->client && !r->asked) ask(x, r);
    if (!r->client) return true;
    int got = client_receive(r->client, 0), parsed = got < 0 ? -1 : client_next(r->client, &reply);
    if (parsed > 0) return take(x, r, reply);
    if (got > 0) r->asked_ms = now;
    if (parsed < 0)
        drop(x, r, client_error(r->client));
    else if (now > r->asked_ms + SILENT_MS)
        drop(x, r, "it says nothing");
    return true;
}

bool exporter_run(struct exporter *x, int stop_fd)
{
    struct pollfd p[EXPORTER_READERS + 1];
    uint64_t now = clock_ms();
    for (size_t i = 0; i < EXPORTER_READERS; i++) {
        struct export_reader *r = &x->reader[i];
        if (!r->split) begin(x, r);
        if (!turn(x, r, now)) return false;
        bool waits = r->client && r->asked && (!x->pen || x->pen == r);
        p[i] = (struct pollfd){.fd = waits ? client_fd(r->client) : -1, .events = POLLIN};
    }
    p[EXPORTER_READERS] = (struct pollfd){.fd = stop_fd, .events = POLLIN};
    if (!exporter_is_done(x)) (void)poll(p, EXPORTER_READERS + 1, 5);
    if (clock_ms() - x->progress_ms <= STUCK_MS) return true;
    (void)cli_fail("nothing has come for a minute; last seen: %s", x->error);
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
        for (; s->addresses < nodes->count && s->addresses < EXPORTER_HOLDERS; s->addresses++)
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
