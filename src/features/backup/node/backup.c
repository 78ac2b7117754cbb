/* The part of the backup that runs on every node: it answers the coordinator's polls, starts its
 * orders, and keeps the status. */
#include "features/backup/node/coordinator.h"
#include "node/core/event_log.h"

#include "base/mem.h"

/* After this many intervals without a poll, a node reports that there is no coordinator. */
#define SILENT_INTERVALS_MAX 10

/* ---- lifecycle ---- */

static struct backup *get_or_create(struct node *n)
{
    if (backup_of(n)) return backup_of(n);
    struct backup *b = n->feature[FEATURE_BACKUP] = mem_zalloc(sizeof *b);
    b->node = n;
    b->status.state = n->config.backup_store ? BACKUP_STARTING : BACKUP_OFF;
    b->claim.polled_at = n->now;
    return b;
}

void backup_init(struct node *n)
{
    if (n->config.backup_store) (void)get_or_create(n);
}

void backup_free(struct node *n)
{
    struct backup *b = backup_of(n);
    if (!b) return;
    coordinator_free(b);
    ship_log_free(b);
    ship_base_free(b);
    logs_deinit(&b->logs);
    tails_deinit(&b->tails);
    buf_deinit(&b->inbox);
    mem_free(b);
    n->feature[FEATURE_BACKUP] = NULL;
}

/* ---- status ---- */

const struct backup_status *backup_status(const struct node *n)
{
    static const struct backup_status off = {.state = BACKUP_OFF};
    return backup_of(n) ? &backup_of(n)->status : &off;
}

bool backup_is_known(const struct node *n)
{
    const struct backup_status *s = backup_status(n);
    return s->state == BACKUP_OFF || s->is_read || !n->ring.backup_id;
}

const char *backup_state_name(const struct node *n)
{
    static const char *const names[] = {"off", "starting", "running", "failing"};
    const struct backup_status *s = backup_status(n);
    return backup_is_known(n) || s->coordinator ? names[s->state] : "unknown";
}

int64_t backup_point_age_ms(const struct node *n)
{
    const struct backup_status *s = backup_status(n);
    if (s->state == BACKUP_OFF) return 0;
    if (!s->point_ms) return (int64_t)((n->now - n->lifecycle.started_at) / MS);
    return backup_now_ms(n) > s->point_ms ? backup_now_ms(n) - s->point_ms : 0;
}

int64_t backup_request_full(struct node *n)
{
    struct backup *b = backup_of(n);
    /* A full backup that began earlier in this millisecond may lack the client's last write. */
    b->requested_ms = backup_now_ms(n) + 1;
    return b->requested_ms;
}

void backup_request_fork(struct node *n)
{
    backup_of(n)->fork_from = backup_of(n)->status.cluster;
}

static bool is_polled(const struct backup *b)
{
    return b->node->now < b->claim.polled_at + backup_patience(b->node, SILENT_INTERVALS_MAX);
}

static void note_silence(struct backup *b)
{
    struct node *n = b->node;
    struct backup_status *s = &b->status;
    tails_drop_idle(b);
    if (!n->config.backup_store) {
        *s = (struct backup_status){.state = BACKUP_OFF};
        return;
    }
    bool is_new = s->coordinator || s->state != BACKUP_FAILING;
    s->state = BACKUP_FAILING;
    s->coordinator = 0;
    backup_set_error(s->error, "no node coordinates the backup; check that group 0 has a "
                               "leader, and that every node has --backup-target");
    if (is_new) node_log_event(n, LOG_LEVEL_WARN, "backup", "backup: %s", s->error);
}

/* ---- polls ---- */

static void send_report(struct backup *b)
{
    struct backup_message m = {.type = BACKUP_REPORT,
                               .owner = b->claim.owner,
                               .number = b->claim.number,
                               .report = {.log_order = ship_log_order(b),
                                          .base_order = ship_base_order(b),
                                          .requested_ms = b->requested_ms,
                                          .can_upload = b->can_upload}};
    memcpy(m.report.error, b->store_error, sizeof m.report.error);
    if (!b->node->identity.witness && !backup_has_key(b->node, b->claim.key, m.report.error))
        m.report.can_upload = false;
    logs_list(b, &m.report.offers);
    backup_send(b, b->claim.coordinator, &m);
    backup_message_deinit(&m);
}

static void run_probe(void *ctx) /* on a pool thread */
{
    struct store_probe *p = &((struct backup *)ctx)->probe;
    p->result = backup_check_store(&p->archive, &p->claim, &p->error);
}

static void on_probed(void *ctx)
{
    struct backup *b = ctx;
    struct store_probe *p = &b->probe;
    node_begin_event(b->node);
    p->running = false;
    if (p->claim.owner != b->claim.owner) return;
    b->can_upload = p->result == ARCHIVE_OK;
    backup_set_error(b->store_error, "%s", b->can_upload ? "" : p->error.text);
    if (p->result == ARCHIVE_END || p->result == ARCHIVE_DAMAGED) coordinator_reload_index(b);
    send_report(b);
}

/* Returns true if it started a probe, which sends the report when it ends. */
static bool start_probe(struct backup *b)
{
    struct node *n = b->node;
    if (n->identity.witness || b->can_upload || b->probe.running || !b->claim.index) return false;
    if (!backup_has_key(n, b->claim.key, NULL)) return false;
    if (!n->config.backup_store) {
        backup_set_error(b->store_error, "it has no --backup-target; restart it with that option");
        return false;
    }
    b->probe = (struct store_probe){
        .work = {.run = run_probe, .done = on_probed, .ctx = b, .remote = true},
        .running = true,
        .archive = backup_archive(n, b->claim.cluster),
        .claim = b->claim};
    io_work(n->io, &b->probe.work);
    return true;
}

/* A coordinator that has not read the index yet knows less than the nodes do. */
static void take_status(struct backup *b, const struct backup_poll *poll)
{
    struct backup_status *s = &b->status;
    if (poll->cursors.size || !s->point_ms || poll->status.fenced ||
        poll->status.cluster != s->cluster) {
        *s = poll->status;
        s->is_read = poll->cursors.size || poll->status.fenced;
    }
    if (poll->status.state == BACKUP_FAILING) s->state = BACKUP_FAILING;
    if (poll->status.error[0]) memcpy(s->error, poll->status.error, sizeof s->error);
    s->coordinator = b->claim.coordinator;
}

static void on_poll(struct backup *b, uint16_t from, struct backup_message *m)
{
    struct node *n = b->node;
    if (m->poll.ballot < b->claim.ballot && is_polled(b)) return; /* from a deposed leader */
    if (m->owner != b->claim.owner) b->can_upload = false;
    b->claim = (struct backup_claim){.coordinator = from,
                                     .ballot = m->poll.ballot,
                                     .owner = m->owner,
                                     .number = m->number,
                                     .cluster = m->poll.status.cluster,
                                     .index = m->poll.index,
                                     .key = m->poll.key,
                                     .polled_at = n->now};
    take_status(b, &m->poll);
    tails_drop_idle(b);
    if (m->poll.cursors.size) logs_set_cursors(b, &m->poll.cursors);
    /* A restore point needs the log of every group to pass it, even that of an idle one. */
    for (uint32_t i = 0; i < n->group_count && m->poll.index; i++)
        if (n->group[i]->leading) (void)group_propose_mark(n->group[i]);
    if (!start_probe(b)) send_report(b);
}

/* ---- messages ---- */

/* The coordinator learns from the next report that an order was ignored. */
static void on_order(struct backup *b, struct backup_message *m)
{
    if (m->owner != b->claim.owner || !b->node->config.backup_store) return;
    if (!backup_has_key(b->node, b->claim.key, NULL)) return;
    if (m->type == BACKUP_SHIP_LOG && !b->log) ship_log_start(b, m);
    if (m->type == BACKUP_SHIP_BASE && !b->base) ship_base_start(b, m);
}

static bool receive(struct node *n, uint16_t from, struct bytes payload)
{
    struct backup_message m;
    bool valid = backup_message_decode(payload, &m);
    if (valid && n->lifecycle.active) {
        struct backup *b = get_or_create(n);
        if (m.type == BACKUP_POLL)
            on_poll(b, from, &m);
        else if (m.type == BACKUP_SHIP_LOG || m.type == BACKUP_SHIP_BASE)
            on_order(b, &m);
        else
            coordinator_receive(b, from, &m);
    }
    backup_message_deinit(&m);
    return valid;
}

bool backup_on_frame(struct peer *p, struct bytes payload)
{
    return receive(p->node, p->id, payload);
}

static void receive_own_messages(struct backup *b)
{
    SCOPED_BUF inbox = {0};
    buf_replace(&inbox, &b->inbox);
    for (struct reader r = reader_of(buf_bytes(&inbox)); reader_remaining(&r);)
        (void)receive(b->node, b->node->identity.node, reader_blob(&r));
}

void backup_tick(struct node *n)
{
    struct backup *b = n->ring.backup_id ? get_or_create(n) : backup_of(n);
    if (!b) return;
    if (!b->status.cluster && b->status.state != BACKUP_OFF) b->status.cluster = n->ring.backup_id;
    logs_watch_disk(b);
    if (!n->lifecycle.active) return;
    receive_own_messages(b);
    custody_fork_tick(b);
    custody_bystander_tick(b);
    coordinator_tick(b);
    receive_own_messages(b);
    ship_base_tick(b);
    logs_release_former(b);
    retention_record_tick(n, &b->retention_record);
    if (node_due(n, b->claim.polled_at + backup_patience(n, SILENT_INTERVALS_MAX))) note_silence(b);
}
