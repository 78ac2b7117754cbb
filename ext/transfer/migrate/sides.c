#include "ext/transfer/migrate/sides.h"

#include "base/array.h"
#include "base/assert.h"
#include "base/hash.h"
#include "base/mem.h"
#include "cli/clock.h"

#include <signal.h>
#include <stdarg.h>
#include <stdio.h>

#define POLL_MS_MAX 20

static bool count_databases(struct sides *s)
{
    int64_t count;
    const struct client_reply *r = sides_call(s, "CONFIG GET databases");
    if (!r) return false;
    if (r->count != 2 || !bytes_to_i64(r->items[1].text, &count))
        return source_call_failed(s->synod.client, r, "count synod's databases", s->error);
    s->databases = (unsigned)count;
    return true;
}

struct sides *sides_new(const struct source *source)
{
    struct sides *s = mem_zalloc(sizeof *s);
    s->source = source;
    return s;
}

struct sides *sides_open(const struct source *source, const char *at)
{
    struct sides *s = sides_new(source);
    s->at = at;
    bool connected = retry_client_open(&s->synod, at);
    if (connected && sides_read_status(s) && count_databases(s)) return s;
    if (connected) cli_fail("%s", s->error);
    sides_free(s);
    return NULL;
}

static void disconnect_source(struct sides *s)
{
    for (unsigned i = 0; i < s->layout.shards; i++) {
        client_free(s->master[i].client);
        s->master[i].client = NULL;
    }
}

void sides_free(struct sides *s)
{
    disconnect_source(s);
    retry_client_close(&s->synod);
    mem_free(s->checkpoint);
    mem_free(s);
}

/* ---- the source ---- */

bool sides_read_info(struct sides *s, struct source_master *m)
{
    return source_read_info(m->client, &m->info, s->error) &&
           (m->info.is_master || source_fail(s->error, "%s is no longer a master", m->address));
}

static bool connect_master(struct sides *s, struct source_master *m)
{
    m->client = source_connect(s->source, m->address, SOURCE_TIMEOUT_MS, s->error);
    /* Reading every key must not make all keys look recently used. Redis 7.0 lacks the command. */
    if (m->client) (void)client_call(m->client, "CLIENT NO-TOUCH ON");
    if (m->client && sides_read_info(s, m)) {
        client_set_timeout(m->client, SIDES_TIMEOUT_MS);
        return true;
    }
    client_free(m->client);
    m->client = NULL;
    return false;
}

uint64_t sides_identity(const struct source_info *info)
{
    return *info->run_id ? hash64(bytes_str(info->run_id), 0) : 0;
}

bool sides_has_identity(const char *fingerprint, uint64_t identity)
{
    char digits[17];
    (void)snprintf(digits, sizeof digits, "%016llx", (unsigned long long)identity);
    return identity && bytes_starts_with(bytes_str(fingerprint), digits);
}

bool sides_connect_source(struct sides *s)
{
    disconnect_source(s);
    if (!source_discover(s->source, &s->layout, s->error)) return false;
    bool all = true;
    uint64_t identity = 0, hash = hash64(bytes_of(s->layout.owner, sizeof s->layout.owner), 0);
    for (unsigned i = 0; i < s->layout.shards; i++) {
        s->master[i] = (struct source_master){.address = s->layout.shard[i].address};
        all &= connect_master(s, &s->master[i]);
        hash = hash64(bytes_str(s->master[i].info.run_id), hash);
        identity += sides_identity(&s->master[i].info);
    }
    (void)snprintf(s->fingerprint, sizeof s->fingerprint, "%016llx%024llx",
                   (unsigned long long)identity, (unsigned long long)hash);
    return all;
}

bool sides_check_layout(struct sides *s)
{
    struct source_layout *now = mem_dup(&s->layout, sizeof s->layout);
    bool same = source_discover(s->source, now, s->error) &&
                (source_layouts_equal(now, &s->layout) ||
                 source_fail(s->error, "the source has failed over or moved slots"));
    mem_free(now);
    return same;
}

bool sides_select(struct sides *s, struct client *c, unsigned db, bool *exists)
{
    const struct client_reply *r = client_call(c, "SELECT %u", db);
    /* Some services have only database 0 and no SELECT command. */
    *exists = r && (r->type == CLIENT_STATUS || db == 0);
    return *exists || client_reply_code(r) == ERROR_ERR ||
           source_call_failed(c, r, "select a database", s->error);
}

/* ---- synod ---- */

/* Returns `r`, or NULL if it is missing or an error. */
static const struct client_reply *check_reply(struct sides *s, const char *command,
                                              const struct client_reply *r)
{
    if (r && r->type != CLIENT_ERROR) return r;
    struct bytes cause = r ? r->text : BYTES("no node replies");
    source_fail(s->error, "%s failed in synod: %.*s", command, (int)cause.size,
                (const char *)cause.data);
    return NULL;
}

const struct client_reply *sides_call(struct sides *s, const char *format, ...)
{
    char line[256];
    struct bytes argv[12];
    size_t argc = 0;
    va_list args;
    va_start(args, format);
    (void)vsnprintf(line, sizeof line, format, args);
    va_end(args);
    for (const char *at = line, *end; *at; at = end + (*end != 0)) {
        ASSERT(argc < COUNT_OF(argv));
        end = strchrnul(at, ' ');
        argv[argc++] = bytes_of(at, (size_t)(end - at));
    }
    return check_reply(s, line, retry_client_call(&s->synod, SIDES_TIMEOUT_MS, argc, argv));
}

static bool attach(struct sides *s, int64_t run)
{
    if (!sides_is_following(s)) return sides_call(s, "PING");
    return check_reply(s, "SYNOD FOLLOW ATTACH",
                       retry_client_call_attached(&s->synod, run, SIDES_TIMEOUT_MS, 0, NULL));
}

struct client *sides_attach(struct sides *s, int64_t run)
{
    for (uint64_t deadline = clock_ms() + SIDES_TIMEOUT_MS;; sleep_ms(POLL_MS_MAX)) {
        if (attach(s, run ? run : s->run)) break;
        if (run || clock_ms() > deadline || !sides_read_status(s)) return NULL;
    }
    client_set_timeout(s->synod.client, SIDES_TIMEOUT_MS);
    return s->synod.client;
}

void sides_detach(struct sides *s)
{
    retry_client_close(&s->synod);
}

static bool check_limit(struct sides *s, unsigned db, struct bytes info)
{
    int64_t used, limit;
    if (!bytes_to_i64(source_info_field(info, "maxmemory"), &limit) ||
        !bytes_to_i64(source_info_field(info, "used_memory_dataset"), &used) || limit == 0 ||
        used <= limit)
        return true;
    struct bytes policy = source_info_field(info, "maxmemory_policy");
    return source_fail(s->error,
                       "the data exceeds the maxmemory of synod's database %u (%lld of %lld bytes, "
                       "policy %.*s); raise maxmemory or maxmemory-db%u with CONFIG SET",
                       db, (long long)used, (long long)limit, (int)policy.size,
                       (const char *)policy.data, db);
}

bool sides_check_maxmemory(struct sides *s)
{
    bool good = true;
    for (unsigned db = 0; good && db < s->databases;) {
        uint64_t resends = s->synod.resends;
        const struct client_reply *r =
            sides_call(s, "SELECT %u", db) ? sides_call(s, "INFO memory") : NULL;
        /* A new connection has database 0 selected. */
        good = r && (s->synod.resends != resends || check_limit(s, db++, r->text));
    }
    return sides_call(s, "SELECT 0") && good;
}

bool sides_read_status(struct sides *s)
{
    struct control_status status;
    const struct client_reply *r = sides_call(s, "SYNOD FOLLOW STATUS");
    if (!r) return false;
    bool good = control_parse_status(r, &status);
    s->checkpoints = s->has_switch_note = 0;
    if (good) {
        s->state = status.state;
        s->run = status.run;
        s->checkpoint = mem_realloc(s->checkpoint, (status.count + 1) * sizeof *s->checkpoint);
    }
    for (size_t i = 0; good && i < status.count; i++) {
        struct bytes stored = status.sources[i].items[1].text;
        s->has_switch_note |=
            bytes_equal(status.sources[i].items[0].text, BYTES(SIDES_SWITCH_NAME));
        if (stored.size) good = checkpoint_decode(&s->checkpoint[s->checkpoints++], stored);
    }
    return good || source_fail(s->error, "cannot decode SYNOD FOLLOW STATUS; use the version of "
                                         "synod that runs the migration");
}

/* ---- waiting for the migration ---- */

static bool has_pending_keys(const struct checkpoint *c)
{
    struct stale_key key;
    for (size_t at = 0; stale_keys_next(&c->position.stale, &at, &key);)
        if (!key.refused) return true;
    return false;
}

/* A checkpoint from before a failover counts only if it lies in the history that the old master and
 * the new one share. */
static const struct checkpoint *checkpoint_of(const struct sides *s, const struct source_info *info)
{
    for (size_t i = 0; i < s->checkpoints; i++) {
        const struct checkpoint *c = &s->checkpoint[i];
        if (c->phase == CHECKPOINT_FOLLOWING &&
            (strcmp(c->replication_id, info->replication_id) == 0 ||
             (strcmp(c->replication_id, info->previous_id) == 0 &&
              c->position.offset < info->previous_end)))
            return c;
    }
    return NULL;
}

static bool has_offsets(struct sides *s)
{
    for (unsigned i = 0; i < s->layout.shards; i++) {
        const struct source_master *m = &s->master[i];
        if (!m->client) continue;
        const struct checkpoint *c = checkpoint_of(s, &m->info);
        if (!c)
            return source_fail(s->error, "synod has no complete copy of the master %s", m->address);
        if (c->position.offset < m->info.offset)
            return source_fail(s->error, "synod is %lld bytes behind %s",
                               (long long)(m->info.offset - c->position.offset), m->address);
        if (has_pending_keys(c))
            return source_fail(s->error, "keys from %s are still being fetched again (%s)",
                               m->address, c->position.stale.cause);
    }
    return true;
}

/* The fallback counts its completed rounds in the offset (scan_follow.h). The round that ends next
 * may have begun before this wait, but the one after it has not. */
static bool has_next_round(struct sides *s, int64_t *goal)
{
    const struct checkpoint *c = &s->checkpoint[0];
    if (*goal < 0) *goal = c->position.offset + 2;
    if (strcmp(c->replication_id, s->fingerprint) != 0)
        return source_fail(s->error, "synod has no complete copy of the source's current masters");
    return c->position.offset >= *goal ||
           source_fail(s->error, "the migration has not confirmed the latest changes");
}

void sides_block_signals(void)
{
    sigset_t signals;
    sigemptyset(&signals);
    sigaddset(&signals, SIGINT), sigaddset(&signals, SIGTERM), sigaddset(&signals, SIGHUP);
    (void)sigprocmask(SIG_BLOCK, &signals, NULL);
    (void)signal(SIGPIPE, SIG_IGN);
}

bool sides_is_interrupted(void)
{
    sigset_t pending;
    return sigpending(&pending) == 0 &&
           (sigismember(&pending, SIGINT) || sigismember(&pending, SIGTERM) ||
            sigismember(&pending, SIGHUP));
}

bool sides_wait_caught_up(struct sides *s, uint64_t timeout_ms)
{
    char cause[SOURCE_ERROR_MAX];
    uint64_t deadline = clock_ms() + timeout_ms;
    int64_t round = -1;
    for (long pause_ms = 1;; pause_ms += pause_ms < POLL_MS_MAX) {
        if (sides_is_interrupted()) return source_fail(s->error, "interrupted by a signal");
        if (!sides_read_status(s)) return false;
        if (!sides_is_following(s)) return source_fail(s->error, "follow mode has ended");
        if (sides_is_scanning(s) ? has_next_round(s, &round) : has_offsets(s)) return true;
        if (clock_ms() >= deadline) break;
        sleep_ms(pause_ms);
    }
    strcpy(cause, s->error);
    return source_fail(s->error,
                       "%s after %llu ms; check that synod migrate is running for this source, or "
                       "raise --timeout",
                       cause, (unsigned long long)timeout_ms);
}

/* ---- lists of keys ---- */

struct bytes *key_list_array(struct key_list *l, size_t *count)
{
    buf_clear(&l->vector);
    for (struct reader r = reader_of(buf_bytes(&l->names)); reader_remaining(&r);) {
        struct bytes key = reader_blob(&r);
        buf_append(&l->vector, &key, sizeof key);
    }
    *count = l->vector.size / sizeof(struct bytes);
    return (struct bytes *)l->vector.data;
}

void key_list_deinit(struct key_list *l)
{
    buf_deinit(&l->names);
    buf_deinit(&l->vector);
}

bool sides_scan(struct sides *s, struct client *c, char cursor[SCAN_CURSOR_MAX],
                struct key_list *keys)
{
    client_append(
        c, 4, (struct bytes[]){BYTES("SCAN"), bytes_str(cursor), BYTES("COUNT"), BYTES("1000")});
    const struct client_reply *r = client_wait(c);
    if (!r || r->count != 2 || !r->items[0].text.size || r->items[0].text.size >= SCAN_CURSOR_MAX)
        return source_call_failed(c, r, "list keys with SCAN", s->error);
    memcpy(cursor, r->items[0].text.data, r->items[0].text.size);
    cursor[r->items[0].text.size] = 0;
    buf_clear(&keys->names);
    for (size_t i = 0; i < r->items[1].count; i++) key_list_add(keys, r->items[1].items[i].text);
    return true;
}

static struct bytes field_of(const struct client_reply *map, const char *name)
{
    for (size_t i = 0; i + 1 < map->count; i += 2)
        if (bytes_equal(map->items[i].text, bytes_str(name))) return map->items[i + 1].text;
    return (struct bytes){0};
}

bool sides_list_functions(struct sides *s, struct client *c, struct key_list *libraries)
{
    const struct client_reply *r = client_call(c, "FUNCTION LIST WITHCODE");
    buf_clear(&libraries->names);
    if (client_reply_failed(r, "ERR unknown command")) return true;
    if (!r || r->type != CLIENT_ARRAY) return source_call_failed(c, r, "list functions", s->error);
    for (size_t i = 0; i < r->count; i++) {
        key_list_add(libraries, field_of(&r->items[i], "library_name"));
        key_list_add(libraries, field_of(&r->items[i], "library_code"));
    }
    return true;
}
