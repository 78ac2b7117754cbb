#include "features/sites/checkpoints.h"
#include "redis/command/scan.h"
#include "redis/command/tables.h"
#include "redis/encoding/fields.h"
#include "shard/key_layout.h"
#include "base/array.h"

#define KEYS_MAX       200000 /* of the slot, which any user can fill */
#define TEXT_BYTES_MAX 512
/* Any user can also write checkpoints. Beyond SITES_MAX, each database therefore still lists this
 * many sites in each condition, so that no user can hide a problem. */
#define RESERVED_SITES 32

enum condition { CONDITION_GOOD, CONDITION_GAPS, CONDITION_LATE, CONDITION_STOPPED, CONDITIONS };

struct listing {
    struct view *view;
    struct buf items;
    size_t sites;
    size_t keys, found[CONDITIONS]; /* in the current database */
};

static struct bytes shorten(struct bytes text)
{
    return bytes_of(text.data, text.size < TEXT_BYTES_MAX ? text.size : TEXT_BYTES_MAX);
}

static struct bytes text_of(struct view *v, const struct object *o, const char *field)
{
    struct bytes value;
    return fields_get(v, o, bytes_str(field), &value) == VIEW_FOUND ? shorten(value) : BYTES("");
}

/* Any client may have written the field. Sums of such numbers must not overflow. */
static int64_t number_of(struct view *v, const struct object *o, const char *field)
{
    int64_t n;
    return bytes_to_i64(text_of(v, o, field), &n) && n > 0 && n < 1ll << 48 ? n : 0;
}

/* A time from the future is as useless as a missing one. */
static int64_t age_of(struct view *v, const struct object *o, const char *field)
{
    int64_t ms = number_of(v, o, field), age_ms = view_unix_ms(v) - ms;
    return !ms || age_ms < -VIEW_TIME_AHEAD_MS_MAX ? -1 : age_ms > 0 ? age_ms : 0;
}

static enum condition condition_of(struct view *v, const struct object *o)
{
    if (text_of(v, o, "error").size) return CONDITION_STOPPED;
    if (site_is_late(age_of(v, o, "current-ms"), number_of(v, o, "delay-ms"), SITE_LAG_MS_MAX))
        return CONDITION_LATE;
    return number_of(v, o, "gaps") ? CONDITION_GAPS : CONDITION_GOOD;
}

/* The keys that were not visited count as one stopped link. */
static void add_unvisited(struct listing *l)
{
    struct reply out = {&l->items, 2};
    reply_array(&out, SITE_COLUMNS);
    reply_bulk_str(&out, "(unlisted)");
    reply_bulk_str(&out, "stopped");
    reply_bulk_str(&out, "too many keys share the slot of the checkpoints, so links may be missing "
                         "here; delete the other keys with the hash tag {synod-link}");
    for (int i = SITE_DB; i < SITE_COLUMNS; i++) reply_i64(&out, i == SITE_DB ? l->view->db : 0);
    l->sites++;
}

static bool add_site(void *ctx, uint64_t cursor, const struct object *o)
{
    struct listing *l = ctx;
    struct view *v = l->view;
    struct reply out = {&l->items, 2};
    size_t size = o->key.size - strlen(SITE_SUFFIX);
    (void)cursor;
    if (++l->keys > KEYS_MAX) return add_unvisited(l), false;
    if (o->type != OBJECT_HASH || size > o->key.size ||
        !bytes_equal(keys_suffix(o->key, size), BYTES(SITE_SUFFIX)) || !number_of(v, o, "version"))
        return true;
    if (++l->found[condition_of(v, o)] > RESERVED_SITES && l->sites >= SITES_MAX) return true;
    reply_array(&out, SITE_COLUMNS);
    reply_bulk(&out, shorten(bytes_of(o->key.data, size)));
    /* A link removes the state when it deletes keys to make room. */
    reply_bulk(&out, text_of(v, o, "error").size   ? BYTES("stopped")
                     : text_of(v, o, "state").size ? text_of(v, o, "state")
                                                   : BYTES("converging"));
    reply_bulk(&out, text_of(v, o, "error"));
    reply_i64(&out, v->db);
    reply_i64(&out, age_of(v, o, "contact-ms"));
    reply_i64(&out, age_of(v, o, "current-ms"));
    reply_i64(&out, number_of(v, o, "delay-ms"));
    reply_i64(&out, number_of(v, o, "pending"));
    reply_i64(&out, number_of(v, o, "gaps"));
    reply_i64(&out, number_of(v, o, "lost"));
    l->sites++;
    return true;
}

/* SYNOD SITES-READ key, where the key is SITE_SUFFIX. */
static void sites_read(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct listing l = {v};
    uint16_t slot = view_slot(v, a->v[2]);
    uint8_t selected = v->db;
    for (uint64_t dbs = scan_databases(v, slot, slot + 1); dbs && !v->missed; dbs &= dbs - 1) {
        v->db = (uint8_t)__builtin_ctzll(dbs);
        l = (struct listing){v, l.items, l.sites};
        (void)scan_slots(v, scan_slot_cursor(slot), slot + 1, add_site, &l);
    }
    v->db = selected;
    reply_array(out, l.sites);
    buf_append_bytes(out->out, buf_bytes(&l.items));
    buf_deinit(&l.items);
}

static const struct command commands[] = {
    {"sites-read", "synod", 3, CMD_INTERNAL | CMD_NOSCRIPT | CMD_READONLY, 2, 2, 1, CMD_FANOUT_NONE,
     sites_read, "cluster", "synod 0.12", "O(N)", "Describes the links that write to this cluster",
     "", .traits = CMD_LONG_READ}};
static const size_t command_count = COUNT_OF(commands);
static const struct command_rows sites_section = {commands, &command_count};
EXTENSION_ADD(commands, sites_section);
