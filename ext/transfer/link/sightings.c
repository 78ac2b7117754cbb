/* Remembers the streams of a pattern that have no mark yet. A stream that begins and expires
 * during an outage leaves no other trace, at either side. */
#include "cli/clock.h"
#include "ext/transfer/link/session.h"

#define SIGHTINGS_MAX   (2 * LINK_STREAMS_MAX) /* At least half of that many are gaps. */
#define PIPELINE_KEYS   100
#define DISCOVERY_MS    2000
#define DISCOVERY_SHARE 20 /* The search for new streams takes at most 1/20 of the time. */

uint64_t link_sighted_entries(const struct link_sightings *s, struct bytes key)
{
    uint32_t number = key_table_find(&s->keys, key);
    return number == KEY_TABLE_ABSENT ? 0 : ((const uint64_t *)(void *)s->entries.data)[number];
}

void link_sight(struct link *l, struct bytes key, uint64_t entries)
{
    struct link_sightings *s = &l->sightings;
    uint32_t known = s->keys.count;
    if (entries <= link_sighted_entries(s, key) || known == SIGHTINGS_MAX) return;
    if (!known) key_table_clear(&s->keys, l->first_version);
    uint32_t number = key_table_add(&s->keys, key);
    if (number == known) buf_u64(&s->entries, 0);
    ((uint64_t *)(void *)s->entries.data)[number] = entries;
}

void link_sightings_deinit(struct link_sightings *s)
{
    key_table_deinit(&s->keys);
    buf_deinit(&s->entries);
}

static bool list_streams(struct link *l, struct key_table *listed)
{
    char cursor[24] = "0";
    key_table_clear(listed, l->first_version);
    LINK_SEND(&l->from, BYTES("ROLE"));
    if (!link_receive_role(l)) return false;
    do {
        LINK_SEND(&l->from, BYTES("SCAN"), bytes_str(cursor), BYTES("MATCH"), bytes_str(l->streams),
                  BYTES("COUNT"), BYTES("10000"), BYTES("TYPE"), BYTES("stream"));
        const struct client_reply *r = link_reply(l, &l->from, "list the streams");
        if (!r) return false;
        source_copy_text(cursor, sizeof cursor, link_item(r, 0)->text);
        for (size_t i = 0; i < link_item(r, 1)->count; i++) {
            struct bytes key = r->items[1].items[i].text;
            if (!link_key_is_checkpoint(key)) (void)key_table_add(listed, key);
        }
    } while (strcmp(cursor, "0") != 0 && listed->count <= LINK_STREAMS_MAX);
    return listed->count <= LINK_STREAMS_MAX ||
           link_fail(l, LINK_STOP, "more than %d streams match; divide them among several links",
                     LINK_STREAMS_MAX);
}

static bool count_entries(struct link *l, const struct key_table *listed,
                          const struct key_table *known)
{
    for (uint32_t next = 0; next < listed->count;) {
        struct bytes keys[PIPELINE_KEYS];
        size_t count = 0;
        while (next < listed->count && count < PIPELINE_KEYS) {
            struct bytes key = key_table_at(listed, next++);
            if (key_table_find(known, key) != KEY_TABLE_ABSENT) continue;
            LINK_SEND(&l->from, BYTES("XINFO"), BYTES("STREAM"), key, BYTES("AFTER"), BYTES("0"));
            keys[count++] = key;
        }
        for (size_t i = 0; i < count; i++) {
            const struct client_reply *r = link_receive(l, &l->from, "read the stream");
            if (!r) return false;
            link_sight(l, keys[i], (uint64_t)link_field(r, "entries-added")->integer);
        }
    }
    return true;
}

bool link_discover(struct link *l, const struct key_table *known, struct key_table *listed)
{
    uint64_t began_ms = clock_ms();
    bool good = list_streams(l, listed) && count_entries(l, listed, known);
    uint64_t pause_ms = (clock_ms() - began_ms) * DISCOVERY_SHARE;
    l->discover_at_ms = clock_ms() + (good && pause_ms > DISCOVERY_MS ? pause_ms : DISCOVERY_MS);
    return good;
}

void link_sleep_until(uint64_t at_ms)
{
    uint64_t now_ms = clock_ms();
    if (at_ms > now_ms) sleep_ms((long)(at_ms - now_ms));
}

bool link_watch_until(struct link *l, const struct key_table *known, uint64_t end_ms)
{
    struct key_table listed = {0};
    bool good = true;
    while (good && l->streams && l->discover_at_ms < end_ms) {
        link_sleep_until(l->discover_at_ms);
        good = (l->from.client || link_connect(l, &l->from)) && link_discover(l, known, &listed);
    }
    key_table_deinit(&listed);
    return good;
}
