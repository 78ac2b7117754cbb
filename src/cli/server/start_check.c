#include "cli/server/start_check.h"
#include "object_store/target.h"
#include "base/array.h"
#include "base/hash.h"
#include "base/mem.h"
#include "cli/server/redis_files.h"
#include "cli/server/addresses.h"
#include "cli/server/security.h"
#include "crypto/keyring.h"
#include "node/cluster/agreed_options.h"
#include "node/core/hosts.h"
#include "node/core/core.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#define ROUND_NS 1000000000u
/* Unchanged files are checked again too, because certificates expire and names resolve later. */
#define ROUNDS_AFTER_SUCCESS 60
#define ROUNDS_AFTER_FAILURE 5

static int check_master_keys(const struct server_options *o)
{
    SCOPED_BUF file = {0};
    struct master_keys *masters;
    char error[512], path[PATH_MAX];
    if (!key_source_load(&o->keys, &masters, error, sizeof error)) return cli_fail("%s", error);
    snprintf(path, sizeof path, "%s/" KEYRING_FILE, o->data_dir);
    int result = security_read_file(path, &file);
    if (result) snprintf(error, sizeof error, "cannot read %.400s: %s", path, strerror(-result));
    bool good = result == -ENOENT ||
                (!result && keyring_file_check(buf_bytes(&file), masters, error, sizeof error));
    master_keys_free(masters);
    return good ? EXIT_DONE : cli_fail("%s", error);
}

int start_check_files(const struct server_options *o, bool runs_commands)
{
    int status = redis_files_check_dir(o);
    if (status == EXIT_DONE) status = security_check(o);
    return status != EXIT_DONE || (o->keys.command && !runs_commands) ? status
                                                                      : check_master_keys(o);
}

unsigned start_check_data_owner(const struct server_options *o)
{
    char path[PATH_MAX];
    struct stat st;
    snprintf(path, sizeof path, "%s/identity", o->data_dir);
    return stat(path, &st) == 0 ? st.st_uid : 0;
}

int start_check_user(const struct server_options *o)
{
    unsigned owner = start_check_data_owner(o);
    if (geteuid() != 0 || o->user || !owner) return EXIT_DONE;
    return cli_fail("the data in %s belongs to the user with id %u, who could not read the files "
                    "that root creates; start the service, or add --user NAME",
                    o->data_dir, owner);
}

/* ---- on a pool thread ---- */

#define PATHS_FOR_EACH(path, list)                                                                 \
    for (const char *path = (const char *)(list)->data;                                            \
         path && path < (const char *)(list)->data + (list)->size; path += strlen(path) + 1)

static void list_paths(const struct server_options *o, struct buf *out)
{
    const char *const named[] = {o->secret_file, o->other_secret_file, o->users_file,
                                 o->keys.file,   o->tls.cert_file,     o->tls.key_file,
                                 o->tls.ca_file, o->tls.crl_file};
    buf_clear(out);
    buf_append_bytes(out, buf_bytes(&o->text->config_files));
    for (size_t i = 0; i < COUNT_OF(named); i++)
        if (named[i]) buf_append(out, named[i], strlen(named[i]) + 1);
}

/* Returns 0 if a file is a pipe or the like, which cannot be read twice. */
static uint64_t fingerprint_of(const struct buf *paths)
{
    uint64_t sum = 0;
    PATHS_FOR_EACH (path, paths) {
        struct stat st = {0};
        if (stat(path, &st) == 0 && !S_ISREG(st.st_mode) && !S_ISDIR(st.st_mode)) return 0;
        const int64_t facts[] = {(int64_t)st.st_ino, st.st_size, st.st_ctim.tv_sec,
                                 st.st_ctim.tv_nsec};
        sum = hash64(bytes_of(facts, sizeof facts), sum);
    }
    return sum | 1;
}

/* The server reads its config files before it switches to the user of --user. */
static bool may_read_config(const struct server_options *o)
{
    PATHS_FOR_EACH (path, &o->text->config_files)
        if (o->user && access(path, R_OK) != 0 && errno == EACCES) return false;
    return o->text->config_files.size;
}

static void encode_agreed(const struct server_options *o, struct buf *out)
{
    char *target = o->backup_target ? target_absolute(o->backup_target) : NULL;
    struct node_config c = {.backup_target = target,
                            .databases = o->databases,
                            .timing.lease_ms = (uint32_t)o->slow_timers * NODE_LEASE_MS,
                            .password = o->password,
                            .scripting_disabled = o->scripting_disabled,
                            .tls_only = o->tls_only,
                            .tls_port_offset = security_tls_port_offset(o)};
    buf_clear(out);
    agreed_options_encode(&c, o->keys.file || o->keys.command, out);
    mem_free(target);
}

static void check_next_start(struct start_watch *w)
{
    const struct server_options *now = w->options;
    struct server_options *next = mem_dup(now, sizeof *now);
    struct options_text text = {0};
    char host[OPTION_ADDRESS_MAX] = "";
    bool parses = may_read_config(now);
    w->has_agreed = parses && server_options_check(next, &text, now->argc, now->argv) == EXIT_DONE;
    if (w->has_agreed) {
        encode_agreed(next, &w->agreed);
        strcpy(w->peer, next->peer);
        list_paths(next, &w->paths);
    }
    (void)address_split(next->listen, host, sizeof host, &(uint16_t){0});
    if (strcmp(host, w->certified_name) == 0) next->tls.required_name = host;
    if (parses == w->has_agreed && fingerprint_of(&w->paths) && addresses_check(next) == EXIT_DONE)
        (void)start_check_files(next, false);
    options_text_free(&text);
    mem_free(next);
}

static void watch_run(void *ctx)
{
    struct start_watch *w = ctx;
    uint64_t fingerprint = fingerprint_of(&w->paths);
    bool is_due = ++w->rounds >= (w->error[0] ? ROUNDS_AFTER_FAILURE : ROUNDS_AFTER_SUCCESS);
    if (!fingerprint || (fingerprint == w->fingerprint && !is_due)) return;
    w->fingerprint = fingerprint;
    w->rounds = 0;
    w->error[0] = 0;
    cli_capture_errors(w->error, sizeof w->error);
    check_next_start(w);
    cli_capture_errors(NULL, 0);
}

/* ---- on the event loop ---- */

/* A node may change its address, but not to one at which its peers cannot find it. */
static bool check_peer_address(const struct node *n, const char *next, struct buf *why)
{
    bool turns_local = io_is_loopback(next) && !io_is_loopback(n->advertised.peer);
    NODE_FOR_EACH (n, id) {
        const struct peer *p = node_peer(n, id);
        if (!p || !p->out_ready || hosts_is_own(n, id) ||
            !(turns_local || !strcmp(p->address, next)))
            continue;
        buf_printf(why,
                   "node %u could not reach this node at its new address %s; correct --listen or "
                   "--announce",
                   id, next);
        return false;
    }
    return true;
}

static void watch_done(void *ctx)
{
    struct start_watch *w = ctx;
    SCOPED_BUF why = buf_copy(bytes_str(w->error));
    char line[sizeof w->problem + 64];
    w->is_running = false;
    if (!why.size && w->has_agreed && check_peer_address(w->node, w->peer, &why))
        (void)agreed_options_permit_start(w->node, buf_bytes(&w->agreed), &why);
    if (why.size >= sizeof w->problem) why.size = sizeof w->problem - 1;
    for (size_t i = 0; i < why.size; i++)
        if (why.data[i] < ' ' || why.data[i] > '~') why.data[i] = '?';
    if (bytes_equal(buf_bytes(&why), bytes_str(w->problem))) return;
    buf_u8(&why, 0);
    memcpy(w->problem, why.data, why.size);
    snprintf(line, sizeof line, "this node's files would fail at its next start: %s", w->problem);
    if (w->problem[0])
        w->log(NULL, LOG_LEVEL_WARN, line);
    else
        w->log(NULL, LOG_LEVEL_INFO, "this node's files are fit for its next start again");
}

uint64_t start_watch_tick(struct start_watch *w, struct io *io, struct node *n, uint64_t now)
{
    if (!w->node) list_paths(w->options, &w->paths);
    w->node = n;
    if (w->is_running || !w->paths.size) return UINT64_MAX;
    if (now < w->due_at) return w->due_at;
    w->due_at = now + ROUND_NS;
    w->is_running = true;
    w->work = (struct io_work){.run = watch_run, .done = watch_done, .ctx = w};
    io_work(io, &w->work);
    return w->due_at;
}
