/* Starts, takes over and abandons a migration on synod's side. */
#include "ext/transfer/migrate/migration.h"

#include <stdio.h>

#define DATABASES_MAX    64 /* of any cluster */
#define COUNT_TIMEOUT_MS 5000

/* Returns `r` if it is a reply other than an error. */
static const struct client_reply *expect(const struct client_reply *r, const char *action)
{
    if (!r || r->type != CLIENT_ERROR) return r;
    (void)cli_fail("cannot %s: %.*s", action, (int)r->text.size, r->text.data);
    return NULL;
}

/* Takes the reply of START or TAKEOVER. */
static bool take_run(struct control *c, const struct client_reply *r)
{
    if (!expect(r, "put synod into follow mode")) return false;
    c->run = r->integer;
    return true;
}

static const struct client_reply *select_database(struct control *c, unsigned database)
{
    char number[16];
    (void)snprintf(number, sizeof number, "%u", database);
    return control_call(c, 2, (struct bytes[]){BYTES("SELECT"), bytes_str(number)});
}

/* Returns the number of keys in a database, or -1. */
static int64_t count_database(struct control *c, unsigned database)
{
    for (;;) {
        uint64_t resends = c->client.resends;
        if (!expect(select_database(c, database), "count synod's keys")) return -1;
        const struct client_reply *r = control_call(c, 1, (struct bytes[]){BYTES("DBSIZE")});
        if (!expect(r, "count synod's keys")) return -1;
        /* A new connection has database 0 selected. */
        if (c->client.resends == resends) return r->integer;
    }
}

/* Requests the number of keys in a database on a new connection. Returns NULL after a failure. */
static struct client *send_count(const char *address, unsigned database)
{
    char ignored[256];
    struct client *k = client_connect(address, COUNT_TIMEOUT_MS, ignored, sizeof ignored);
    if (!k) return NULL;
    client_appendf(k, "SELECT %u", database);
    client_appendf(k, "DBSIZE");
    if (client_flush(k)) return k;
    client_free(k);
    return NULL;
}

/* Returns the reply to send_count, or -1 after a failure. */
static int64_t receive_count(struct client *k)
{
    const struct client_reply *r = k ? client_wait(k) : NULL;
    r = r && r->type == CLIENT_STATUS ? client_wait(k) : NULL;
    return r && r->type == CLIENT_INTEGER ? r->integer : -1;
}

/* Returns the number of keys in all databases, or -1. A node runs the counts of one connection in
 * turn, and each takes two round trips between the nodes, so every database gets a connection.
 * After a failure, the main connection counts the rest, with retries. */
static int64_t count_keys(struct control *c)
{
    struct client *counter[DATABASES_MAX] = {0};
    const char *address = control_live_address(c);
    unsigned count = 0;
    bool parallel = address && *address;
    for (; count < DATABASES_MAX; count++) {
        if (count && client_reply_code(select_database(c, count)) == ERROR_ERR) break;
        if (parallel) parallel = (counter[count] = send_count(address, count)) != NULL;
    }
    int64_t sum = 0;
    unsigned database = 0;
    for (int64_t keys; database < count && (keys = receive_count(counter[database])) >= 0;
         database++)
        sum += keys;
    /* The main connection may have to reconnect, and these could keep the node at maxclients. */
    for (unsigned i = 0; i < count; i++) client_free(counter[i]);
    for (; database < count && sum >= 0; database++) {
        int64_t keys = count_database(c, database);
        sum = keys < 0 ? -1 : sum + keys;
    }
    return sum >= 0 && select_database(c, 0) ? sum : -1;
}

/* Sets *keys to the number of keys and function libraries. */
static bool count_contents(struct control *c, uint64_t *keys)
{
    int64_t count = count_keys(c);
    if (count < 0) return false;
    const struct client_reply *r =
        control_call(c, 2, (struct bytes[]){BYTES("FUNCTION"), BYTES("LIST")});
    if (!expect(r, "list synod's functions")) return false;
    *keys = (uint64_t)count + r->count;
    return true;
}

static bool check_empty(struct control *c)
{
    uint64_t keys;
    if (!count_contents(c, &keys)) return false;
    if (keys == 0) return true;
    (void)cli_fail("synod already has keys or functions, and a migration deletes all of them; pass "
                   "--replace to accept that, or use an empty cluster");
    return false;
}

/* ---- discarding a copy ---- */

/* Replaces the checkpoint of one source in a status. Does nothing, and succeeds, if the checkpoint
 * has changed since the status was read. */
static bool replace_checkpoint(struct control *c, const struct client_reply *source,
                               struct bytes next)
{
    struct buf name = buf_copy(source->items[0].text), old = buf_copy(source->items[1].text);
    const struct client_reply *r = control_advance(c, buf_bytes(&name), buf_bytes(&old), next);
    buf_deinit(&name);
    buf_deinit(&old);
    return client_reply_code(r) == ERROR_CHECKPOINT || expect(r, "replace a checkpoint");
}

static bool delete_checkpoints(struct control *c)
{
    struct control_status status;
    bool good;
    while ((good = control_status(c, &status)) && status.count)
        if (!replace_checkpoint(c, &status.sources[0], BYTES(""))) return false;
    return good;
}

/* Returns the first source whose copy is complete and decodes its checkpoint, or returns NULL. */
static const struct client_reply *find_complete(const struct control_status *status,
                                                struct checkpoint *checkpoint)
{
    for (size_t i = 0; i < status->count; i++)
        if (checkpoint_decode(checkpoint, status->sources[i].items[1].text) &&
            (checkpoint->phase == CHECKPOINT_FOLLOWING || checkpoint->phase == CHECKPOINT_SCAN))
            return &status->sources[i];
    return NULL;
}

bool follow_mode_invalidate(struct control *c)
{
    struct control_status status;
    struct checkpoint checkpoint;
    for (;;) {
        if (!control_status(c, &status)) return false;
        const struct client_reply *source = find_complete(&status, &checkpoint);
        if (!source) return true;
        SCOPED_BUF next = {0};
        checkpoint.phase = CHECKPOINT_COPYING;
        checkpoint_encode(&checkpoint, &next);
        bool sent = replace_checkpoint(c, source, buf_bytes(&next));
        if (!sent) return false;
    }
}

/* Deletes all checkpoints, keys and functions. May begin a new run. */
static bool delete_everything(struct control *c)
{
    const struct bytes keys[] = {BYTES("FLUSHALL")},
                       functions[] = {BYTES("FUNCTION"), BYTES("FLUSH")};
    bool is_over = false;
    if (!follow_mode_invalidate(c)) return false;
    uint64_t resends = c->client.resends;
    if (!expect(control_write(c, 1, keys), "delete synod's keys") ||
        !expect(control_write(c, 2, functions), "delete synod's functions"))
        return false;
    /* A resent deletion may still be in flight, and must not hit the new copy. */
    if (c->client.resends == resends || follow_mode_renew(c, &is_over))
        return delete_checkpoints(c);
    if (is_over) (void)cli_fail("follow mode was turned off while the migration started");
    return false;
}

bool follow_mode_may_discard(struct control *c, const char *cause)
{
    uint64_t keys;
    if (!count_contents(c, &keys)) return false;
    if (keys == 0) return true;
    (void)cli_fail("the source may have restarted or lost data: %s. synod may hold the only copy "
                   "of the latest writes, so its %llu keys and functions were not deleted, and it "
                   "stays read-only. To keep them and open synod for writes, run `synod migrate "
                   "--abandon`; to replace them with the source's, add --recopy",
                   cause, (unsigned long long)keys);
    return false;
}

/* A master could die before its new dump has arrived. */
bool follow_mode_start_over(struct control *c)
{
    return follow_mode_may_discard(c, "all data must be copied again, because it has moved slots, "
                                      "has other masters, or needs another method") &&
           delete_everything(c);
}

/* ---- starting and ending ---- */

/* Returns true if one of the masters continues the stream that has this replication id. */
static bool has_stream(const struct source *source, const struct source_layout *layout,
                       const char *id)
{
    char ignored[SOURCE_ERROR_MAX];
    struct source_info info;
    for (unsigned i = 0; *id && i < layout->shards; i++)
        if (source_probe(source, layout->shard[i].address, &info, ignored) &&
            (strcmp(id, info.replication_id) == 0 || strcmp(id, info.previous_id) == 0))
            return true;
    return false;
}

/* A mistaken URL must neither end the running migration nor replace its data. */
static bool check_same_source(const struct control_status *status, const struct source *source,
                              const struct source_layout *layout)
{
    struct checkpoint c;
    for (size_t i = 0; i < status->count; i++)
        if (checkpoint_decode(&c, status->sources[i].items[1].text) &&
            (c.url_hash == source->url_hash || has_stream(source, layout, c.replication_id)))
            return true;
    (void)cli_fail("synod has a migration from another URL, which %s does not continue; use the "
                   "same URL, or add --recopy to replace all of synod's keys with this source's",
                   source->name);
    return false;
}

bool follow_mode_enter(struct control *c, const struct migrate_options *options,
                       const struct source *source, const struct source_layout *layout)
{
    struct control_status status;
    if (!control_status(c, &status)) return false;
    bool is_off = status.state == CONTROL_OFF || status.state == CONTROL_STOPPING;
    if (status.count && is_off) {
        (void)cli_fail("this cluster has already been promoted and may have newer data than the "
                       "source; to migrate again, first run `synod migrate --abandon`");
        return false;
    }
    if (status.count && !options->recopy && !check_same_source(&status, source, layout))
        return false;
    if (is_off &&
        !((options->replace || check_empty(c)) && take_run(c, control_follow(c, "START"))))
        return false;
    /* START gives the same run to all processes that send it together, but TAKEOVER does not. */
    if (!take_run(c, control_follow(c, "TAKEOVER"))) return false;
    /* A service manager may repeat the old command, so --replace applies only to a new start. */
    return !(options->recopy || (is_off && options->replace)) || delete_everything(c);
}

bool follow_mode_renew(struct control *c, bool *is_over)
{
    struct control_status status;
    if (!control_status(c, &status)) return false;
    *is_over = status.state == CONTROL_OFF || status.state == CONTROL_STOPPING;
    if (*is_over) return false;
    if (status.run != c->run) {
        (void)cli_fail("another `synod migrate` has taken over or abandoned this migration");
        return false;
    }
    const struct client_reply *r = control_follow(c, "TAKEOVER");
    *is_over = client_reply_code(r) == ERROR_NOTFOLLOWING;
    return !*is_over && take_run(c, r);
}

bool follow_mode_abandon(struct control *c)
{
    struct control_status status;
    return control_status(c, &status) && expect(control_follow(c, "ABANDON"), "end follow mode");
}

bool follow_mode_abandon_unused(struct control *c)
{
    struct control_status status;
    struct checkpoint checkpoint;
    uint64_t keys;
    if (!control_status(c, &status) || status.state != CONTROL_ON || status.run != c->run ||
        find_complete(&status, &checkpoint) || !count_contents(c, &keys) || keys)
        return false;
    /* Counting takes a while, and another process may have taken over meanwhile. */
    return control_status(c, &status) && status.run == c->run &&
           expect(control_follow(c, "ABANDON"), "end follow mode");
}
