#include "features/export/cli/exporter.h"

#include "base/mem.h"
#include "cli/clock.h"
#include "redis/command/scan.h"

#include <poll.h>
#include <stdio.h>
#include <stdlib.h>

#define CONNECT_MS       3000 /* TLS and AUTH take several round trips. */
#define REPLY_TIMEOUT_MS 20000
#define STUCK_MS         60000
#define RETRY_MS         200

static void put_piece(void *ctx, const struct snapshot_piece *p)
{
    struct exporter *x = ctx;
    if (x->write_failed) return;
    dump_file_select(&x->file, p->db);
    x->write_failed = p->continues ? !dump_file_more(&x->file, p->value)
                                   : !dump_file_key(&x->file, p->key, p->expire_ms, p->value);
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

/* Returns a split that no reader has taken, or NULL. Prefers one that begins with `address`. */
static struct export_split *next_split(struct exporter *x, const char *address)
{
    struct export_split *other = NULL;
    for (size_t i = 0; x->taken < x->splits && i < x->splits; i++) {
        struct export_split *s = &x->split[i];
        if (!s->taken && strcmp(s->address[0], address) == 0) return s;
        if (!s->taken && !other) other = s;
    }
    return other;
}

/* Gives the reader its next split, and keeps its connection if possible. */
static void begin(struct exporter *x, struct export_reader *r)
{
    const char *connected = r->client ? r->split->address[r->replica] : "";
    r->split = next_split(x, connected);
    if (!r->split || strcmp(r->split->address[0], connected) != 0) {
        client_free(r->client);
        r->client = NULL;
    }
    r->replica = 0;
    r->connect_at_ms = 0;
    if (!r->split) return;
    r->split->taken = true;
    x->taken++;
    snapshot_walk_begin(&r->walk, x->snapshot, r->split->range);
}

static bool must_select(const struct export_reader *r)
{
    return r->walk.step != WALK_DATABASES && r->selected != snapshot_walk_database(&r->walk);
}

static void send_request(struct exporter *x, struct export_reader *r)
{
    struct bytes argv[SNAPSHOT_WALK_ARGS_MAX];
    if (must_select(r))
        client_appendf(r->client, "SELECT %u", snapshot_walk_database(&r->walk));
    else
        client_append(r->client, snapshot_walk_request(&r->walk, argv), argv);
    r->in_flight = true;
    r->sent_ms = clock_ms();
    if (!client_flush(r->client)) drop(x, r, client_error(r->client));
}

/* Returns false after printing an error that no other node would avoid. */
static bool take(struct exporter *x, struct export_reader *r, struct parsed_reply reply)
{
    char error[256];
    r->in_flight = false;
    if (reply.type == REPLY_TYPE_ERROR) {
        (void)snprintf(error, sizeof error, "%.*s", (int)reply.bytes.size,
                       (const char *)reply.bytes.data);
        if (bytes_starts_with(reply.bytes, "NOPERM")) {
            (void)cli_fail("cannot export: %s; use a user that may read all keys", error);
            return false;
        }
        drop(x, r, error);
    } else if (must_select(r)) {
        r->selected = snapshot_walk_database(&r->walk);
    } else if (snapshot_walk_take(&r->walk, reply)) {
        x->progress_ms = clock_ms();
        x->file_owner = snapshot_walk_is_inside_value(&r->walk) ? r : NULL;
        if (r->walk.step != WALK_DONE) return !x->write_failed;
        x->done++;
        x->slots_done += (uint32_t)(r->split->slot_hi - r->split->slot_lo);
        begin(x, r);
    } else {
        drop(x, r, "unexpected reply");
    }
    return !x->write_failed;
}

/* Advances one reader. While another reader has partly written a value, replies stay unread.
 * Returns false if the file cannot be written. */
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
    int got = client_receive(r->client, 0);
    struct bytes encoded = client_unread(r->client);
    int parsed = got < 0 ? -1 : client_next(r->client, &reply);
    if (parsed > 0) return take(x, r, reply_parse(encoded));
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
    for (size_t i = 0; i < EXPORTER_READERS; i++)
        x->reader[i].walk = (struct snapshot_walk){(uint8_t)x->target, "5000", put_piece, x};
    for (; x->splits < r->count; x->splits++) {
        const struct client_reply *row = &r->items[x->splits], *nodes;
        struct export_split *s = &x->split[x->splits];
        if (row->type != CLIENT_ARRAY || row->count != 2) return false;
        nodes = &row->items[1];
        if (nodes->type != CLIENT_ARRAY || !nodes->count) return false;
        (void)snprintf(s->range, sizeof s->range, "%.*s", (int)row->items[0].text.size,
                       (const char *)row->items[0].text.data);
        if (sscanf(s->range, "%hu-%hu", &s->slot_lo, &s->slot_hi) != 2) return false;
        s->slot_hi++;
        for (; s->addresses < nodes->count && s->addresses < EXPORTER_REPLICAS_MAX; s->addresses++)
            (void)snprintf(s->address[s->addresses], OPTION_ADDRESS_MAX, "%.*s",
                           (int)nodes->items[s->addresses].text.size,
                           (const char *)nodes->items[s->addresses].text.data);
    }
    return true;
}

/* A split counts in part only during its last database, so that the estimate never decreases. */
uint32_t exporter_progress(const struct exporter *x)
{
    uint32_t slots = x->slots_done;
    for (const struct export_reader *r = x->reader; r < x->reader + EXPORTER_READERS; r++) {
        if (!r->split || r->walk.dbs & (r->walk.dbs - 1)) continue;
        uint64_t slot = strtoull(r->walk.cursor, NULL, 10) / scan_slot_cursor(1);
        if (slot > r->split->slot_lo && slot < r->split->slot_hi)
            slots += (uint32_t)slot - r->split->slot_lo;
    }
    return slots;
}

void exporter_deinit(struct exporter *x)
{
    for (size_t i = 0; i < EXPORTER_READERS; i++) {
        client_free(x->reader[i].client);
        snapshot_walk_deinit(&x->reader[i].walk);
    }
    mem_free(x->split);
    dump_file_close(&x->file);
}
