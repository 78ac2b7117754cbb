/* Starts, takes over and abandons a migration on synod's side. */
#include "cli/migrate/migration.h"

#include <stdio.h>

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

/* Returns the number of keys in all databases, or -1. */
static int64_t count_keys(struct control *c)
{
    int64_t keys = 0;
    for (unsigned database = 0;;) {
        uint64_t resends = c->client.resends;
        const struct client_reply *r = select_database(c, database);
        if (database && client_reply_failed(r, "ERR")) return select_database(c, 0) ? keys : -1;
        if (!expect(r, "count synod's keys")) return -1;
        r = expect(control_call(c, 1, (struct bytes[]){BYTES("DBSIZE")}), "count synod's keys");
        if (!r) return -1;
        /* A new connection has database 0 selected. */
        if (c->client.resends == resends) keys += r->integer, database++;
    }
}

static bool check_empty(struct control *c)
{
    int64_t keys = count_keys(c);
    if (keys < 0) return false;
    const struct client_reply *r =
        control_call(c, 2, (struct bytes[]){BYTES("FUNCTION"), BYTES("LIST")});
    if (!expect(r, "list synod's functions")) return false;
    if (keys == 0 && r->count == 0) return true;
    (void)cli_fail("synod already has keys or functions, and a migration deletes all of them; pass "
                   "--replace to accept that, or use an empty cluster");
    return false;
}

bool follow_mode_may_discard(struct control *c, uint64_t new_keys, uint64_t other_keys)
{
    int64_t keys = count_keys(c);
    if (keys < 0) return false;
    if ((uint64_t)keys <= other_keys + 2 * new_keys) return true;
    (void)cli_fail("the source may have restarted or lost data: a new copy would replace %llu keys "
                   "in synod with %llu. Nothing was deleted, and synod stays read-only. To keep "
                   "synod's keys and open it for writes, run `synod migrate --abandon`; to copy "
                   "the source anyway, add --recopy",
                   (unsigned long long)((uint64_t)keys - other_keys), (unsigned long long)new_keys);
    return false;
}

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
    return !(options->recopy || (is_off && options->replace)) ||
           (follow_mode_forget(c) && follow_mode_empty(c));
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
    *is_over = client_reply_failed(r, "NOTFOLLOWING");
    return !*is_over && take_run(c, r);
}

bool follow_mode_forget(struct control *c)
{
    struct control_status status;
    bool good;
    while ((good = control_status(c, &status)) && status.count) {
        struct buf name = buf_copy(status.sources[0].items[0].text);
        struct buf old = buf_copy(status.sources[0].items[1].text);
        const struct bytes argv[] = {BYTES("SYNOD"),   BYTES("FOLLOW"), BYTES("ADVANCE"),
                                     buf_bytes(&name), buf_bytes(&old), BYTES("")};
        const struct client_reply *r = control_write(c, 6, argv);
        buf_deinit(&name), buf_deinit(&old);
        if (!client_reply_failed(r, "CHECKPOINT") && !expect(r, "delete a checkpoint"))
            return false;
    }
    return good;
}

bool follow_mode_empty(struct control *c)
{
    const struct bytes keys[] = {BYTES("FLUSHALL")},
                       functions[] = {BYTES("FUNCTION"), BYTES("FLUSH")};
    uint64_t resends = c->client.resends;
    bool is_over = false;
    if (!expect(control_write(c, 1, keys), "delete synod's keys") ||
        !expect(control_write(c, 2, functions), "delete synod's functions"))
        return false;
    /* A resent deletion may still be in flight, and must not hit the new copy. */
    if (c->client.resends == resends || follow_mode_renew(c, &is_over)) return true;
    if (is_over) (void)cli_fail("follow mode was turned off while the migration started");
    return false;
}

bool follow_mode_abandon(struct control *c)
{
    struct control_status status;
    return control_status(c, &status) && expect(control_follow(c, "ABANDON"), "end follow mode");
}
