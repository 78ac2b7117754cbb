/* Reports the links that write to this cluster (features/sites/checkpoints.h): SYNOD SITES on any
 * node, and INFO and the metrics on the node that leads the slot of the checkpoints. */
#include "features/sites/checkpoints.h"
#include "base/mem.h"
#include "node/core/feature.h"
#include "node/frontend/server_commands.h"
#include "node/report/report.h"

#include <inttypes.h>

EXTENSION_DECLARE(features, sites_feature);
#define FEATURE_SITES FEATURE_ID(sites_feature)

#define REFRESH_NS (5000 * MS)
#define STALE_NS   (30000 * MS)

struct sites {
    uint64_t refresh_at, read_at;
    bool reading;
    struct buf reply; /* of the last read, if that found sites */
};

struct site {
    struct bytes text[SITE_DB];
    int64_t number[SITE_COLUMNS];
};

static struct sites *sites_of(const struct node *n)
{
    return n->feature[FEATURE_SITES];
}

/* ---- reading ---- */

static void send_read(struct node *n, router_done_fn *done, void *ctx)
{
    struct bytes key = BYTES(SITE_SUFFIX);
    (void)router_send_to_slot(
        n, node_slot(n, key),
        &(struct router_command){"synod|sites-read", &key, 1, done, ctx, .unordered = true});
}

static bool leads_checkpoints(struct node *n)
{
    return n->lifecycle.active && n->group_count &&
           group_serves(group_at_slot(n, node_slot(n, BYTES(SITE_SUFFIX))));
}

static void on_refreshed(void *ctx, struct parsed_reply got)
{
    struct node *n = ctx;
    struct sites *s = sites_of(n);
    s->reading = false;
    if (got.type != REPLY_TYPE_ARRAY) return;
    buf_deinit(&s->reply);
    s->reply = buf_copy(got.bytes);
    s->read_at = n->now;
}

static void sites_tick(struct node *n)
{
    struct sites *s = sites_of(n);
    if (!leads_checkpoints(n)) return buf_deinit(&s->reply);
    if (!node_every(n, &s->refresh_at, REFRESH_NS) || s->reading) return;
    s->reading = true;
    send_read(n, on_refreshed, n);
}

static void on_listed(void *ctx, struct parsed_reply got)
{
    struct request *r = ctx;
    struct reply out = request_reply(r);
    if (got.type == REPLY_TYPE_ARRAY) {
        reply_array(&out, (size_t)got.number);
        buf_append_bytes(&r->reply, got.bytes);
    } else {
        reply_relay(&out, got.failure, got.bytes);
    }
    request_release_parent(r);
    request_done(r);
}

static void local_sites(struct local_context *l)
{
    struct request *r = request_new_parent(l->c, l->cmd, l->a);
    request_claim_parent(r);
    send_read(l->n, on_listed, r);
}

/* ---- reports ---- */

static struct bytes known_sites(const struct node *n)
{
    const struct sites *s = sites_of(n);
    return n->now < s->read_at + STALE_NS ? buf_bytes(&s->reply) : BYTES("");
}

/* The first element is the head of the site's array. */
static bool next_site(struct bytes *rest, struct site *out)
{
    for (int i = -1; i < SITE_COLUMNS; i++) {
        struct parsed_reply cell;
        int64_t size = reply_parse_element(*rest, &cell);
        if (size <= 0) return false;
        *rest = bytes_of(rest->data + size, rest->size - (size_t)size);
        if (i >= 0 && i < SITE_DB) out->text[i] = cell.bytes;
        if (i >= 0) out->number[i] = cell.number;
    }
    return true;
}

static bool is_late(const struct site *s)
{
    return site_is_late(s->number[SITE_LAG_MS], s->number[SITE_DELAY_MS], SITE_LAG_MS_MAX);
}

static void put_info(struct node *n, uint8_t db, struct fields *out)
{
    int64_t sites = 0, late = 0, stopped = 0, sum[SITE_COLUMNS] = {0};
    struct site s = {0};
    (void)db;
    for (struct bytes rest = known_sites(n); next_site(&rest, &s); sites++) {
        late += is_late(&s);
        stopped += s.text[SITE_ERROR].size > 0;
        for (int i = SITE_PENDING; i < SITE_COLUMNS; i++) sum[i] += s.number[i];
    }
    fields_i64(out, "sites", sites);
    fields_i64(out, "sites_late", late);
    fields_i64(out, "sites_stopped", stopped);
    fields_i64(out, "sites_pending_entries", sum[SITE_PENDING]);
    fields_i64(out, "sites_gaps", sum[SITE_GAPS]);
    fields_i64(out, "sites_lost_entries", sum[SITE_LOST]);
}

/* Different names must give different labels, or Prometheus drops samples. */
static void put_labels(const struct site *s, struct buf *out)
{
    struct bytes name = s->text[SITE_NAME];
    buf_printf(out, "{db=\"db%" PRId64 "\",link=\"", s->number[SITE_DB]);
    for (const uint8_t *c = name.data; c < name.data + name.size; c++)
        *c <= ' ' || *c > '~' || strchr("\"\\%", *c) ? buf_printf(out, "%%%02X", *c)
                                                     : buf_u8(out, *c);
    buf_printf(out, "\"}");
}

static void put_metrics(struct node *n, struct buf *out)
{
    static const char *const names[SITE_COLUMNS] = {[SITE_SILENT_MS] = "synod_site_silent_seconds",
                                                    [SITE_LAG_MS] = "synod_site_lag_seconds",
                                                    [SITE_PENDING] = "synod_site_pending_entries",
                                                    [SITE_GAPS] = "synod_site_gaps_total",
                                                    [SITE_LOST] = "synod_site_lost_entries_total"};
    struct site s = {0};
    for (int i = 0; i < SITE_COLUMNS; i++) {
        if (!names[i]) continue;
        metrics_head(out, names[i]);
        for (struct bytes rest = known_sites(n); next_site(&rest, &s);) {
            if (s.number[i] < 0) continue;
            buf_printf(out, "%s", names[i]);
            put_labels(&s, out);
            buf_printf(out, " %" PRId64 "%s\n", s.number[i], i < SITE_PENDING ? "e-3" : "");
        }
    }
}

/* ---- the table ---- */

static void sites_init(struct node *n)
{
    n->feature[FEATURE_SITES] = mem_zalloc(sizeof(struct sites));
}

static void sites_free(struct node *n)
{
    buf_deinit(&sites_of(n)->reply);
    mem_free(sites_of(n));
}

static const struct local_handler commands[] = {{"synod|sites", local_sites}, {0}};
static const struct feature_info info[] = {{"Sites", put_info, put_metrics}, {0}};

static const struct feature sites_feature = {
    .init = sites_init,
    .free = sites_free,
    .tick = sites_tick,
    .commands = commands,
    .info = info,
    .diagnose_last = sites_diagnose,
};
EXTENSION_ADD(features, sites_feature);
