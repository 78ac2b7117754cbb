/* `synod backup create`: requests a full backup from a running cluster, and waits for it. */
#include "features/backup/cli/backup_cmd.h"
#include "features/backup/node/backup.h"
#include "base/date.h"
#include "cli/clock.h"
#include "cli/progress.h"
#include "cli/request.h"
#include "cli/retry_client.h"
#include "redis/protocol/info_text.h"

#define POLL_MS 100

/* The fields of SYNOD BACKUP STATUS that the command uses. */
struct cluster_backup {
    int64_t last_full_ms, last_point_ms, in_progress, percent, bytes;
    char cluster_id[24], error[512];
};

struct creation {
    struct retry_client client;
    struct progress_bar bar;
    int64_t requested_ms; /* a full backup that began at or after this time fulfils the request */
    bool node_lost;       /* only the node that received the request remembers it */
    struct cluster_backup status;
};

/* Sends SYNOD BACKUP `verb`. Returns NULL after printing an error. */
static const struct client_reply *call(struct creation *c, const char *verb, enum client_type type)
{
    const struct bytes argv[] = {BYTES("SYNOD"), BYTES("BACKUP"), bytes_str(verb)};
    const struct client_reply *r = retry_client_call(&c->client, RETRY_CLIENT_TIMEOUT_MS, 3, argv);
    if (!r || r->type == type) return r;
    progress_end(&c->bar, true);
    if (r->type == CLIENT_ERROR)
        admin_report_error(r);
    else
        cli_fail("unexpected reply to SYNOD BACKUP %s; check that --at names a synod node", verb);
    return NULL;
}

static bool request_backup(struct creation *c)
{
    const struct client_reply *r = call(c, "CREATE", CLIENT_INTEGER);
    if (r && !c->requested_ms) c->requested_ms = r->integer;
    c->node_lost = false;
    return r != NULL;
}

static bool fetch_status(struct creation *c)
{
    const struct client_reply *r = call(c, "STATUS", CLIENT_BULK);
    if (!r) return false;
    struct cluster_backup *s = &c->status;
    *s =
        (struct cluster_backup){.last_full_ms = info_text_number(r->text, "backup_last_full_ms"),
                                .last_point_ms = info_text_number(r->text, "backup_last_point_ms"),
                                .in_progress = info_text_number(r->text, "backup_full_in_progress"),
                                .percent = info_text_number(r->text, "backup_full_percent"),
                                .bytes = info_text_number(r->text, "backup_full_bytes")};
    info_text_copy(r->text, "backup_cluster_id", s->cluster_id, sizeof s->cluster_id);
    info_text_copy(r->text, "backup_last_error", s->error, sizeof s->error);
    if (bytes_starts_with(bytes_str(s->error), LOSSES_TEXT)) s->error[0] = 0;
    return true;
}

static void report(void *ctx, const char *line)
{
    struct creation *c = ctx;
    c->node_lost = true;
    progress_end(&c->bar, true);
    fprintf(stderr, "%s\n", line);
}

static int wait_for_backup(struct creation *c, uint64_t timeout_s)
{
    const struct cluster_backup *now = &c->status;
    char size[BACKUP_BYTES_SIZE], shown_error[sizeof now->error] = "";
    for (uint64_t progress_at = clock_ms();; sleep_ms(POLL_MS)) {
        int64_t percent = now->percent, bytes = now->bytes;
        if (!fetch_status(c)) return EXIT_FAILED;
        if (now->last_full_ms >= c->requested_ms) return EXIT_DONE;
        if (now->percent > percent || now->bytes > bytes) progress_at = clock_ms();
        if (*now->error && strcmp(now->error, shown_error) != 0) {
            progress_end(&c->bar, true);
            fprintf(stderr, "the cluster is retrying after an error: %s\n", now->error);
            strcpy(shown_error, now->error);
        }
        if (now->in_progress)
            progress_update(&c->bar, (size_t)(now->percent < 99 ? now->percent : 99), 100, "%s",
                            backup_bytes_format((uint64_t)now->bytes, size));
        if (c->node_lost && !request_backup(c)) return EXIT_FAILED;
        if (clock_ms() - progress_at < timeout_s * 1000) continue;
        progress_end(&c->bar, true);
        return cli_fail("the backup has made no progress for %llu s: %s",
                        (unsigned long long)timeout_s,
                        *now->error ? now->error : "check `synod status` and the nodes' logs");
    }
}

int backup_create(const struct backup_request *q)
{
    struct creation c = {0};
    char time[DATE_SIZE];
    if (!retry_client_open(&c.client, q->at)) return EXIT_FAILED;
    c.client.report = report;
    c.client.ctx = &c;
    progress_begin(&c.bar, stderr, "backing up");
    int status = request_backup(&c) ? EXIT_DONE : EXIT_FAILED;
    if (status == EXIT_DONE && !q->no_wait) status = wait_for_backup(&c, q->timeout_s);
    retry_client_close(&c.client);
    if (status != EXIT_DONE) return status;
    if (q->no_wait) {
        puts("Requested a full backup. INFO backup shows its progress.");
        return EXIT_DONE;
    }
    progress_update(&c.bar, 1, 1, "%s", "done");
    progress_end(&c.bar, true);
    printf("The full backup is complete (backup id %s). The newest restore point is %s.\n",
           c.status.cluster_id, date_format(c.status.last_point_ms, DATE_EXACT, time));
    return EXIT_DONE;
}
