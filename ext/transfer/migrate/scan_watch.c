#include "ext/transfer/migrate/scan_watch.h"

#include "base/array.h"
#include "base/hash.h"
#include "base/mem.h"
#include "ring/slot.h"

#include <ctype.h>
#include <stdio.h>

#define CHANNEL_PREFIX "__keyevent@"
#define FLAGS_MAX      64
#define POLL_READS_MAX 256 /* Bounds one poll, in reads from the socket. */
#define ENTRY_OVERHEAD 64  /* Bytes for the map's slot and the allocator. */

/* ---- sets of keys ---- */

static bool is_key(const struct set_key *k, unsigned db, struct bytes key)
{
    return k->db == db && bytes_equal(bytes_of(k->name, k->size), key);
}

bool key_set_add(struct key_set *set, unsigned db, struct bytes key)
{
    uint64_t hash = hash64(key, db);
    for (const struct set_key *k; (k = map_get(&set->by_hash, hash)); hash++)
        if (is_key(k, db, key)) return true;
    if (set->bytes + key.size + ENTRY_OVERHEAD > KEY_SET_BYTES_MAX) return false;
    struct set_key *k = mem_alloc(sizeof *k + key.size);
    *k = (struct set_key){db, key.size};
    if (key.size) memcpy(k->name, key.data, key.size);
    map_put(&set->by_hash, hash, k);
    set->bytes += key.size + ENTRY_OVERHEAD;
    return true;
}

void key_set_deinit(struct key_set *set)
{
    uint64_t hash;
    void *key;
    for (size_t at = 0; map_next(&set->by_hash, &at, &hash, &key);) mem_free(key);
    map_deinit(&set->by_hash);
    *set = (struct key_set){0};
}

/* ---- notifications ---- */

static bool mark_changed(struct scan_watch *w, unsigned db, struct bytes key)
{
    return key_set_add(&w->changed, db, key) ||
           source_fail(w->sides->error, "the source changes keys faster than they can be copied");
}

/* A notification is ["pmessage", pattern, "__keyevent@DB__:EVENT", key]. */
static bool take_notification(struct scan_watch *w, const struct client_reply *r)
{
    unsigned db = 0;
    if (r->count != 4) return true;
    struct bytes channel = r->items[2].text;
    for (size_t i = strlen(CHANNEL_PREFIX); i < channel.size && isdigit(channel.data[i]); i++)
        db = db < SIDES_DATABASES ? db * 10 + (unsigned)(channel.data[i] - '0') : db;
    return mark_changed(w, db, r->items[3].text);
}

static bool lost_subscription(struct scan_watch *w, const struct client *c,
                              const struct client_reply *r)
{
    return source_call_failed(c, r, "receive keyspace notifications", w->sides->error);
}

bool scan_watch_poll(struct scan_watch *w)
{
    for (unsigned i = 0; i < w->sides->layout.shards && w->subscriber[i]; i++) {
        struct client *c = w->subscriber[i];
        int got = 1;
        for (unsigned reads = 0; got > 0 && reads < POLL_READS_MAX; reads++) {
            const struct client_reply *r;
            while ((got = client_next(c, &r)) > 0)
                if (!take_notification(w, r)) return false;
            if (got == 0) got = client_receive(c, 0);
        }
        if (got < 0) return lost_subscription(w, c, NULL);
    }
    return true;
}

/* The reply to PING follows all earlier notifications. Those about `probe`, unless it is NULL, are
 * counted in *probe_events instead of being taken. */
static bool drain(struct scan_watch *w, struct client *c, const char *probe, unsigned *probe_events)
{
    client_appendf(c, "PING");
    for (;;) {
        const struct client_reply *r = client_wait(c);
        if (!r || r->type == CLIENT_ERROR) return lost_subscription(w, c, r);
        if (r->count != 4) return true;
        if (probe && bytes_equal(r->items[3].text, bytes_str(probe)))
            ++*probe_events;
        else if (!take_notification(w, r))
            return false;
    }
}

/* ---- the source's settings ---- */

/* Returns false if the source refuses CONFIG GET, or replies with something else than flags. */
static bool read_flags(struct client *c, char flags[FLAGS_MAX])
{
    const struct client_reply *r = client_call(c, "CONFIG GET notify-keyspace-events");
    if (!r || r->count != 2 || r->items[1].text.size >= FLAGS_MAX) return false;
    (void)snprintf(flags, FLAGS_MAX, "%.*s", (int)r->items[1].text.size,
                   (const char *)r->items[1].text.data);
    for (const char *flag = flags; *flag; flag++)
        if (!isgraph((uint8_t)*flag)) return false;
    return true;
}

static bool has_all_events(const char *flags)
{
    return strchr(flags, 'E') && strchr(flags, 'A');
}

static bool needs_notifications(struct scan_watch *w, struct source_master *m)
{
    if (*client_error(m->client)) return lost_subscription(w, m->client, NULL);
    w->is_fatal = true;
    return source_fail(w->sides->error,
                       "%s does not send all keyspace notifications and refuses CONFIG SET; set "
                       "its notify-keyspace-events to EA",
                       m->address);
}

/* Where the settings are hidden, a transaction that leaves no key behind tests the notifications
 * of each type. Without this test, a wrong setting would lose writes silently. */
static bool probe_notifications(struct scan_watch *w, unsigned shard)
{
    static const char *const writes[][2] = {{"SET", "x"},    {"RPUSH", "x"},  {"SADD", "x"},
                                            {"HSET", "x x"}, {"ZADD", "0 x"}, {"XADD", "1-1 x x"}};
    enum { WRITES = COUNT_OF(writes) };
    struct source_master *m = &w->sides->master[shard];
    char key[64];
    unsigned events = 0, n = 0;
    do (void)snprintf(key, sizeof key, "__synod_migrate_probe_%u__", n++);
    while (w->sides->layout.owner[slot_of(bytes_str(key))] != shard);
    client_appendf(m->client, "MULTI");
    for (size_t i = 0; i < WRITES; i++) {
        client_appendf(m->client, "%s %s %s", writes[i][0], key, writes[i][1]);
        client_appendf(m->client, "DEL %s", key);
    }
    client_appendf(m->client, "EXEC");
    bool written = true;
    for (size_t i = 0; i < 2 * WRITES + 2; i++) {
        const struct client_reply *r = client_wait(m->client);
        if (written && (!r || r->type == CLIENT_ERROR))
            written = source_call_failed(m->client, r,
                                         "test keyspace notifications with a temporary "
                                         "key, as the source refuses CONFIG GET",
                                         w->sides->error);
    }
    return written && drain(w, w->subscriber[shard], key, &events) &&
           (events >= 2 * WRITES || needs_notifications(w, m));
}

static bool enable_notifications(struct scan_watch *w, unsigned shard)
{
    struct source_master *m = &w->sides->master[shard];
    char flags[FLAGS_MAX];
    w->has_config[shard] = read_flags(m->client, flags);
    if (!w->has_config[shard]) return probe_notifications(w, shard);
    if (has_all_events(flags)) return true;
    const struct client_reply *r =
        client_call(m->client, "CONFIG SET notify-keyspace-events %sEA", flags);
    if (!client_reply_is(r, CLIENT_STATUS, "OK")) return needs_notifications(w, m);
    printf("changed notify-keyspace-events at %s from \"%s\" to \"%sEA\"\n", m->address, flags,
           flags);
    (void)fflush(stdout);
    return true;
}

/* ---- changes without notifications ---- */

/* Sums the calls in lines such as "cmdstat_xack:calls=3,usec=9". */
static uint64_t count_calls(struct bytes stats, const char *const *names)
{
    uint64_t sum = 0;
    for (; *names; names++) {
        struct bytes value = source_info_field(stats, *names);
        uint64_t calls = 0;
        for (size_t i = strlen("calls="); i < value.size && isdigit(value.data[i]); i++)
            calls = calls * 10 + (unsigned)(value.data[i] - '0');
        sum += calls;
    }
    return sum;
}

static bool read_calls(struct scan_watch *w, uint64_t *flush_calls, uint64_t *group_calls)
{
    static const char *const flushes[] = {
        "cmdstat_flushdb", "cmdstat_flushall",          "cmdstat_swapdb",
        "cmdstat_sflush",  "cmdstat_cluster|flushslot", NULL};
    static const char *const groups[] = {"cmdstat_xreadgroup",
                                         "cmdstat_xack",
                                         "cmdstat_xackdel",
                                         "cmdstat_xclaim",
                                         "cmdstat_xautoclaim",
                                         "cmdstat_xnack",
                                         NULL};
    *flush_calls = *group_calls = 0;
    for (unsigned i = 0; i < w->sides->layout.shards; i++) {
        struct client *c = w->sides->master[i].client;
        const struct client_reply *r = client_call(c, "INFO commandstats");
        if (!r || r->type != CLIENT_BULK)
            return source_call_failed(c, r, "read the source's INFO commandstats", w->sides->error);
        *flush_calls += count_calls(r->text, flushes);
        *group_calls += count_calls(r->text, groups);
    }
    return true;
}

static bool mark_streams(struct scan_watch *w)
{
    uint64_t hash;
    void *value;
    bool good = true;
    for (size_t at = 0; good && map_next(&w->streams.by_hash, &at, &hash, &value);) {
        const struct set_key *k = value;
        good = mark_changed(w, k->db, bytes_of(k->name, k->size));
    }
    key_set_deinit(&w->streams);
    return good;
}

/* ---- the watch ---- */

bool scan_watch_start(struct scan_watch *w)
{
    struct sides *s = w->sides;
    for (unsigned i = 0; i < s->layout.shards; i++) {
        struct client *c =
            source_connect(s->source, s->master[i].address, SIDES_TIMEOUT_MS, s->error);
        if (!(w->subscriber[i] = c)) return false;
        const struct client_reply *r = client_call(c, "PSUBSCRIBE " CHANNEL_PREFIX "*__:*");
        w->is_fatal = r && r->type == CLIENT_ERROR;
        if (!r || w->is_fatal) return lost_subscription(w, c, r);
        if (!enable_notifications(w, i)) return false;
    }
    return read_calls(w, &w->flush_calls, &w->group_calls);
}

bool scan_watch_sync(struct scan_watch *w)
{
    struct sides *s = w->sides;
    uint64_t flush_calls, group_calls;
    for (unsigned i = 0; i < s->layout.shards; i++) {
        char flags[FLAGS_MAX];
        if (!drain(w, w->subscriber[i], NULL, NULL) || !sides_read_info(s, &s->master[i]))
            return false;
        if (w->has_config[i] && read_flags(s->master[i].client, flags) && !has_all_events(flags))
            return source_fail(s->error, "notify-keyspace-events was changed at %s",
                               s->master[i].address);
    }
    if (!read_calls(w, &flush_calls, &group_calls)) return false;
    if (flush_calls != w->flush_calls)
        return source_fail(s->error, "the source has flushed or swapped a database");
    if (group_calls == w->group_calls) return true;
    w->group_calls = group_calls;
    return mark_streams(w);
}

void scan_watch_deinit(struct scan_watch *w)
{
    for (unsigned i = 0; i < SOURCE_SHARDS_MAX; i++) client_free(w->subscriber[i]);
    key_set_deinit(&w->changed);
    key_set_deinit(&w->streams);
}
