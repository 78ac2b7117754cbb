#include "ext/transfer/import/aof_replay.h"

#include "cli/clock.h"
#include "cli/commands.h"
#include "ext/transfer/import/dump_reader.h"
#include "cli/importer.h"
#include "ext/transfer/import/scratch_node.h"
#include "ext/transfer/migrate/key_copy.h"
#include "cli/progress.h"
#include "shard/key_layout.h"
#include "features/export/cli/exporter.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#define STALL_MS 120000
#define REMEDY                                                                                     \
    "; nothing was imported, so load the files into their server, and import the dump from "       \
    "`redis-cli --rdb`"

#define FAIL(...) ((void)cli_fail(__VA_ARGS__), false)

struct replay {
    const struct aof *aof;
    struct scratch_node node;
    struct client *client;
    struct applier_position position; /* Only its stale keys are of interest. */
    bool lacks_indexes;
    uint64_t checkpoints, progress_ms;
    char warning[SOURCE_ERROR_MAX]; /* The applier's latest. */
    struct progress_bar bar;
    size_t done_bytes, total_bytes;
};

/* Returns the reply, or NULL after printing an error. */
static const struct client_reply *await_reply(struct replay *r)
{
    const struct client_reply *reply = client_wait(r->client);
    if (reply && reply->type != CLIENT_ERROR) return reply;
    struct bytes why = reply ? reply->text : bytes_str(client_error(r->client));
    (void)cli_fail("a command failed in the temporary node: %.*s", (int)why.size, why.data);
    return NULL;
}

/* Sends SYNOD FOLLOW `verb`, and sets *run to its reply. */
static bool follow(struct replay *r, const char *verb, int64_t *run)
{
    client_appendf(r->client, "SYNOD FOLLOW %s", verb);
    const struct client_reply *reply = await_reply(r);
    if (reply) *run = reply->integer;
    return reply != NULL;
}

static void show(struct replay *r, size_t bytes_of_file)
{
    uint64_t now = clock_ms();
    if (now - r->progress_ms < 100) return;
    r->progress_ms = now;
    progress_update(&r->bar, r->done_bytes + bytes_of_file, r->total_bytes, "%.1f MB",
                    (double)(r->done_bytes + bytes_of_file) / 1e6);
}

/* ---- the base ---- */

static void take_refusal(struct replay *r, const struct rdb_command *c, const char *cause)
{
    if (c->kind == RDB_KIND_INDEX)
        return r->lacks_indexes = true, importer_report_index(c->key, cause);
    stale_keys_add(&r->position.stale, (struct stale_key){c->database, true, c->key});
    snprintf(r->position.stale.cause, sizeof r->position.stale.cause, "%.200s", cause);
}

/* Passes the available commands to the importer until it is full. Returns the last event. */
static enum dump_event read_some(struct replay *r, struct dump_reader *dump, struct importer *to)
{
    const struct rdb_command *c = &dump->command;
    while (!importer_is_full(to)) {
        enum dump_event event = dump_reader_next(dump);
        if (event == DUMP_REFUSED) {
            if (c->kind != RDB_KIND_INDEX) importer_discard(to);
            take_refusal(r, c, dump->error);
        } else if (event == DUMP_COMMAND && c->database < KEYS_DATABASES) {
            importer_take(to, c);
        } else if (event == DUMP_COMMAND) {
            if (!c->count) take_refusal(r, c, "synod has at most 64 databases");
        } else if (event != DUMP_CHECKED) {
            return event;
        }
    }
    return DUMP_NOTHING;
}

static bool copy_dump(struct replay *r, const struct aof_file *f, struct dump_reader *dump,
                      struct importer *to)
{
    const struct importer_counts *counts = importer_counts(to);
    for (enum dump_event last = DUMP_NOTHING; last != DUMP_DONE || !importer_is_idle(to);) {
        if (last != DUMP_DONE) last = read_some(r, dump, to);
        if (last == DUMP_FAILED && !bytes_glob(BYTES("*.rdb"), bytes_str(f->path), false))
            return FAIL("%s starts with a dump, and synod cannot read commands after one, as Redis "
                        "6 and earlier wrote them" REMEDY,
                        f->path);
        if (last == DUMP_FAILED) return FAIL("%s: %s", f->path, dump->error);
        bool alive = importer_run(to, last == DUMP_DONE || importer_is_full(to) ? -1 : dump->fd);
        if (!scratch_node_is_running(&r->node)) return false;
        if (!alive || counts->rejected)
            return FAIL("cannot load %s into the temporary node: %s; check the space in "
                        "--spool-dir, $TMPDIR or "
                        "/var/tmp",
                        f->path, counts->error);
        show(r, (size_t)dump->command.at);
    }
    r->lacks_indexes |= counts->rejected_indexes > 0;
    r->done_bytes += f->content.size;
    return true;
}

/* Keeps expired keys and fields, because later commands may still change them. */
static bool load_base(struct replay *r, const struct aof_file *f, int64_t run)
{
    struct dump_reader dump;
    struct importer *to = importer_open(r->node.address, true, &(uint64_t){0});
    if (!to) return false;
    importer_attach(to, run);
    importer_assume_absent(to);
    bool good = dump_reader_start(&dump, dup(f->fd), f->path,
                                  (struct rdb_options){.exact_streams = true}) &&
                copy_dump(r, f, &dump, to);
    dump_reader_close(&dump);
    importer_free(to);
    return good;
}

/* ---- the commands ---- */

static void encode_checkpoint(void *ctx, const struct applier_position *position, struct buf *out)
{
    struct replay *r = ctx;
    (void)position;
    buf_printf(out, "%llu", (unsigned long long)++r->checkpoints);
}

/* The other warnings concern the readers and the operator of a live migration. */
static void report(void *ctx, const char *line)
{
    struct replay *r = ctx;
    snprintf(r->warning, sizeof r->warning, "%s", line);
    if (!bytes_starts_with(bytes_str(line), "cannot apply")) return;
    progress_end(&r->bar, false);
    fprintf(stderr, "warning: %s\n", line);
}

static bool should_stop(void *ctx)
{
    struct replay *r = ctx;
    return !scratch_node_is_running(&r->node) || clock_ms() - r->progress_ms > STALL_MS;
}

static bool apply_file(struct replay *r, struct applier *applier, const struct aof_file *f)
{
    struct stream_parser parser = {0};
    struct bytes rest = bytes_of(f->content.data, f->valid_size), command;
    enum applier_result result = applier_feed(applier, BYTES("*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n"));
    while (result == APPLIER_OK && aof_next_command(&parser, &rest, &command) == STREAM_COMMAND) {
        show(r, f->valid_size - rest.size);
        result = applier_feed(applier, command);
    }
    stream_parser_deinit(&parser);
    /* Ends an open MULTI that precedes the dropped one. */
    if (result == APPLIER_OK) result = applier_feed(applier, BYTES("*1\r\n$4\r\nEXEC\r\n"));
    if (result == APPLIER_OK) result = applier_commit(applier);
    r->done_bytes += f->valid_size;
    if (result == APPLIER_OK || !r->node.pid) return result == APPLIER_OK;
    if (result == APPLIER_STOPPED)
        return FAIL("cannot replay %s: %s; check the space in --spool-dir, $TMPDIR or /var/tmp",
                    f->path, r->warning);
    return FAIL("cannot replay %s: %s" REMEDY, f->path, applier_error(applier));
}

static bool apply_commands(struct replay *r, int64_t run)
{
    struct applier *applier = applier_new(&(struct applier_options){.at = r->node.address,
                                                                    .run = run,
                                                                    .name = "aof",
                                                                    .checkpoint = BYTES(""),
                                                                    .position = &r->position,
                                                                    .server = r->aof->server,
                                                                    .encode = encode_checkpoint,
                                                                    .report = report,
                                                                    .should_stop = should_stop,
                                                                    .ctx = r});
    bool good = true;
    r->progress_ms = clock_ms();
    for (size_t i = 0; good && i < r->aof->count; i++)
        good = r->aof->file[i].is_dump || apply_file(r, applier, &r->aof->file[i]);
    r->position = *applier_position(applier);
    r->lacks_indexes |= applier_failed_indexes(applier) > 0;
    applier_free(applier);
    return good;
}

/* ---- the result ---- */

static bool delete_stale_keys(struct replay *r)
{
    const struct stale_keys *stale = &r->position.stale;
    char name[KEY_COPY_NAME_MAX];
    struct stale_key key;
    if (stale->unlisted)
        return FAIL("some commands cannot be replayed, and their keys are unknown or too many (the "
                    "last: %s)" REMEDY,
                    stale->cause);
    for (size_t at = 0; stale_keys_next(stale, &at, &key);) {
        fprintf(stderr, "skipped key %s in database %llu\n", key_copy_name(key.name, name),
                (unsigned long long)key.database);
        if (key.database >= KEYS_DATABASES) continue;
        client_appendf(r->client, "SELECT %llu", (unsigned long long)key.database);
        if (!await_reply(r)) return false;
        client_append(r->client, 2, (struct bytes[]){BYTES("DEL"), key.name});
        if (!await_reply(r)) return false;
    }
    if (stale->count)
        fprintf(stderr, "%u keys were skipped; the last cause: %s\n", stale->count, stale->cause);
    return true;
}

/* TAKEOVER keeps a resent write of the base from taking effect after a later command. */
static bool replay_files(struct replay *r)
{
    char error[256];
    int64_t run;
    const struct aof_file *first = &r->aof->file[0];
    r->client = client_connect(r->node.address, STALL_MS, error, sizeof error);
    if (!r->client) return FAIL("%s", error);
    for (size_t i = 0; i < r->aof->count; i++) r->total_bytes += r->aof->file[i].content.size;
    progress_begin(&r->bar, stderr, "replaying");
    bool good = follow(r, "START", &run) && (!first->is_dump || load_base(r, first, run)) &&
                follow(r, "TAKEOVER", &run) && apply_commands(r, run) && follow(r, "STOP", &run);
    if (good) progress_update(&r->bar, 0, 0, "%.1f MB", (double)r->done_bytes / 1e6);
    progress_end(&r->bar, good);
    return good && delete_stale_keys(r);
}

/* Runs in a child process, because the temporary node has other credentials than the cluster. */
static enum aof_replay_result replay_and_export(const struct aof *aof, const char *dir,
                                                const char *dump_path)
{
    struct replay r = {aof};
    char *export[] = {"synod import", (char *)dump_path, "--at", r.node.address, NULL};
    (void)prctl(PR_SET_PDEATHSIG, SIGKILL);
    (void)dup2(open("/dev/null", O_WRONLY | O_CLOEXEC), STDOUT_FILENO); /* The export's summary. */
    bool good =
        scratch_node_start(&r.node, dir) && replay_files(&r) && cmd_export(4, export) == EXIT_DONE;
    client_free(r.client);
    scratch_node_stop(&r.node);
    if (!good) return AOF_REPLAY_FAILED;
    return r.position.stale.count || r.lacks_indexes ? AOF_REPLAY_PARTIAL : AOF_REPLAY_COMPLETE;
}

enum aof_replay_result aof_replay(const struct aof *aof, const char *dir, const char *dump_path)
{
    int status = -1;
    fflush(NULL);
    pid_t pid = fork();
    if (pid == 0) _exit((int)replay_and_export(aof, dir, dump_path));
    while (pid > 0 && waitpid(pid, &status, 0) < 0 && errno == EINTR) continue;
    if (WIFEXITED(status) && WEXITSTATUS(status) <= AOF_REPLAY_PARTIAL)
        return (enum aof_replay_result)WEXITSTATUS(status);
    (void)cli_fail("the process that replays the AOF was killed or could not start; check the "
                   "machine's memory");
    return AOF_REPLAY_FAILED;
}
