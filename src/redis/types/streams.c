/* Stream commands that add, read and delete entries. redis/encoding/stream_rows.h describes the
 * storage. XREAD is in stream_read.c, and consumer groups are in stream_groups.c. */
#include "base/array.h"
#include "base/hash.h"
#include "redis/command/args.h"
#include "redis/encoding/feed_stream.h"
#include "redis/command/tables.h"
#include "redis/types/stream_dump.h"
#include "redis/types/value_type.h"

#include <stdio.h>

/* ---- trimming ---- */

/* Trimming with ~ removes whole blocks, or all entries. A block has the size of a node in Redis. */
#define BLOCK_ENTRIES 100
#define BLOCK_BYTES   4096

enum trim_by { TRIM_NOTHING, TRIM_LENGTH, TRIM_ID };

struct trim {
    enum trim_by by;
    bool approximate, limited;
    int64_t length, limit; /* a limit of 0 means unlimited */
    struct stream_id min_id;
    bool has_policy;
    enum stream_policy policy;
};

/* Parses MAXLEN or MINID and its values at argument *i. Leaves *i on the last argument consumed. */
static bool parse_threshold(const struct cmd_args *a, uint32_t *i, struct trim *t,
                            struct reply *out)
{
    bool by_length = bytes_equal_nocase(a->v[*i], "maxlen");
    uint32_t value = *i + 1;
    if (t->by) {
        reply_error(out, "ERR syntax error, MAXLEN and MINID options at the same time are not "
                         "compatible");
        return false;
    }
    t->approximate = value + 1 < a->count && bytes_equal(a->v[value], BYTES("~"));
    if (t->approximate || (value + 1 < a->count && bytes_equal(a->v[value], BYTES("=")))) value++;
    *i = value;
    t->by = by_length ? TRIM_LENGTH : TRIM_ID;
    if (!by_length) return stream_id_parse(a->v[value], 0, &t->min_id, out);
    if (!bytes_to_i64(a->v[value], &t->length)) {
        reply_error(out, ERR_NOT_INTEGER);
        return false;
    }
    if (t->length >= 0) return true;
    reply_error(out, "ERR The MAXLEN argument must be >= 0.");
    return false;
}

/* Parses a trimming option of XADD or XTRIM at argument *i. Sets *known to false if the argument is
 * not such an option. */
static bool parse_trim(const struct cmd_args *a, uint32_t *i, struct trim *t, bool *known,
                       struct reply *out)
{
    bool more = *i + 1 < a->count;
    *known = true;
    if (stream_policy_parse(a->v[*i], &t->policy)) {
        if (t->has_policy) reply_error(out, ERR_SYNTAX);
        return !t->has_policy && (t->has_policy = true);
    }
    if (more && (bytes_equal_nocase(a->v[*i], "maxlen") || bytes_equal_nocase(a->v[*i], "minid")))
        return parse_threshold(a, i, t, out);
    *known = more && bytes_equal_nocase(a->v[*i], "limit");
    if (!*known) return true;
    if (!bytes_to_i64(a->v[++*i], &t->limit)) {
        reply_error(out, ERR_NOT_INTEGER);
        return false;
    }
    t->limited = true;
    if (t->limit >= 0) return true;
    reply_error(out, "ERR The LIMIT argument must be >= 0.");
    return false;
}

static bool check_trim(struct trim *t, bool needed, struct reply *out)
{
    if (t->limit && !t->by)
        reply_error(out, "ERR syntax error, LIMIT cannot be used without specifying a trimming "
                         "strategy");
    else if (needed && !t->by)
        reply_error(out, "ERR syntax error, XTRIM must be called with a trimming strategy");
    else if (t->limited && !t->approximate)
        reply_error(out, "ERR syntax error, LIMIT cannot be used without the special ~ option");
    else
        return true;
    return false;
}

/* Returns the number of entries in a block, if all are as large as the first. */
static uint64_t block_entries(struct stream *s)
{
    struct counted_map_cursor p;
    if (!stream_entry_at(s, 0, &p) || p.value.size * BLOCK_ENTRIES <= BLOCK_BYTES)
        return BLOCK_ENTRIES;
    return (BLOCK_BYTES + p.value.size - 1) / p.value.size;
}

/* Returns the multiple in which trimming with ~ removes entries. Once a stream has lost a whole
 * block, a small MAXLEN also limits the step, which keeps the stream below twice that length. */
static uint64_t trim_step(struct stream *s, const struct trim *t)
{
    /* As in Redis, the other policies visit each entry anyway and need no blocks. */
    if (t->policy != STREAM_KEEPREF) return 1;
    uint64_t step = block_entries(s), length = (uint64_t)t->length;
    bool capped = t->by == TRIM_LENGTH && s->added >= stream_length(s) + BLOCK_ENTRIES;
    return capped && length && length < step ? length : step;
}

/* Returns the number of entries to remove. */
static uint64_t surplus(struct stream *s, const struct trim *t)
{
    uint64_t length = stream_length(s), n = 0;
    uint64_t limit = t->limited ? (uint64_t)t->limit : 100 * BLOCK_ENTRIES;
    struct stream_id last = t->min_id;
    if (t->by == TRIM_LENGTH && length > (uint64_t)t->length) n = length - (uint64_t)t->length;
    if (t->by == TRIM_ID && stream_id_decrement(&last))
        n = stream_between(s, (struct stream_id){0}, last).count;
    if (!t->approximate || !n) return n;
    uint64_t step = trim_step(s, t);
    if (n < length) n -= n % step;
    return limit && n > limit ? limit - limit % step : n;
}

/* Returns the greatest id that trimming may remove. */
static struct stream_id last_removable(struct stream *s, const struct trim *t)
{
    struct stream_group g;
    struct stream_id last = STREAM_ID_MAX;
    if (t->by == TRIM_ID) {
        last = t->min_id;
        (void)stream_id_decrement(&last);
    }
    if (t->policy != STREAM_ACKED) return last;
    struct stream_span all = stream_groups(s);
    for (uint64_t i = 0; i < all.count && stream_group_at(s, all.rank + i, &g); i++)
        if (stream_id_compare(g.last, last) < 0) last = g.last;
    return last;
}

/* Consecutive entries, which are compared with each group's pending entries in one pass. */
#define WINDOW_ENTRIES 64
struct window {
    uint64_t rank, count;
    struct stream_id id[WINDOW_ENTRIES];
    bool is_pending[WINDOW_ENTRIES];
};

/* Reads at most `max` entries from `rank` on, up to the id `last`. Returns false if there is none.
 */
static bool read_window(struct stream *s, uint64_t rank, uint64_t max, struct stream_id last,
                        struct window *w)
{
    struct counted_map_cursor p;
    *w = (struct window){rank};
    bool more = stream_entry_at(s, rank, &p);
    while (more && stream_id_compare(stream_entry_id(&p), last) <= 0) {
        w->id[w->count++] = stream_entry_id(&p);
        more = w->count < max && w->count < WINDOW_ENTRIES && counted_map_next(&s->c.map[0], &p);
    }
    return w->count && !s->c.rows.view->missed;
}

/* Marks the window's entries that are among `pending`, and returns their number. */
static uint64_t mark_pending(struct stream *s, struct stream_span pending, struct window *w)
{
    struct counted_map_cursor at = {0};
    struct stream_pending p;
    uint64_t marked = 0, i = 0;
    for (uint64_t n = 0; i < w->count && n < pending.count; n++) {
        if (!stream_pending_walk(s, pending.rank + n, &at, &p)) break;
        while (i < w->count && stream_id_compare(w->id[i], p.id) < 0) i++;
        if (i == w->count || stream_id_compare(w->id[i], p.id) != 0) continue;
        w->is_pending[i++] = true;
        marked++;
    }
    return marked;
}

/* Returns the number of consecutive entries from `rank` on that are among `pending`, by bisection:
 * if the nth ids of both lists are equal, so are all before. A pending id whose entry was deleted
 * breaks that rule, and may hide one acknowledged entry. */
static uint64_t count_pending_run(struct stream *s, uint64_t rank, struct stream_span pending)
{
    struct counted_map_cursor entry;
    struct stream_pending p;
    uint64_t lo = 0, hi = stream_length(s) - rank;
    if (hi > pending.count) hi = pending.count;
    for (uint64_t n = hi; lo < hi; n = (lo + hi + 1) / 2) {
        if (!stream_entry_at(s, rank + n - 1, &entry) ||
            !stream_pending_at(s, pending.rank + n - 1, &p))
            break;
        stream_id_compare(stream_entry_id(&entry), p.id) == 0 ? (lo = n) : (hi = n - 1);
    }
    return lo;
}

/* Marks the window's entries that any group has pending. Returns the number of entries after the
 * window that are known to be pending too. */
static uint64_t mark_window(struct stream *s, const struct trim *t, struct window *w)
{
    struct stream_group g;
    struct stream_span all = stream_groups(s);
    bool may_skip = t->approximate || stream_id_compare(w->id[0], s->max_deleted) > 0;
    for (uint64_t i = 0; i < all.count && stream_group_at(s, all.rank + i, &g); i++) {
        struct stream_span pending = stream_pending(s, g.number, w->id[0], STREAM_ID_MAX);
        if (mark_pending(s, pending, w) < w->count) continue;
        uint64_t run =
            may_skip && w->count == WINDOW_ENTRIES ? count_pending_run(s, w->rank, pending) : 0;
        return run > w->count ? run - w->count : 0;
    }
    return 0;
}

/* Removes the oldest `max` entries that the policy allows, and returns their number. ACKED
 * continues past the entries that are still pending. */
static uint64_t trim_each(struct stream *s, const struct trim *t, uint64_t max)
{
    struct window w;
    struct stream_id max_deleted = s->max_deleted, last = last_removable(s, t);
    bool acked = t->policy == STREAM_ACKED;
    uint64_t removed = 0, kept = 0;
    while (removed < max && read_window(s, kept, max - removed + kept, last, &w)) {
        if (acked) kept += mark_window(s, t, &w);
        for (uint64_t i = 0; i < w.count && removed < max && !s->c.rows.view->missed; i++) {
            if (!w.is_pending[i])
                (void)stream_erase(s, w.id[i], acked ? STREAM_KEEPREF : t->policy);
            w.is_pending[i] ? kept++ : removed++;
        }
        if (s->c.rows.view->missed) break;
    }
    s->max_deleted = max_deleted; /* every group has read these entries, so no lag is affected */
    return removed;
}

static uint64_t trim(struct stream *s, const struct trim *t)
{
    uint64_t n = surplus(s, t);
    if (t->policy == STREAM_KEEPREF)
        stream_remove(s, 0, n);
    else if (n)
        n = trim_each(s, t, n);
    if (n) notify_record(s->c.rows.view, EVENT_TRIMMED, s->c.o.key);
    return n;
}

/* XTRIM key <MAXLEN | MINID> [= | ~] threshold [LIMIT count] [KEEPREF | DELREF | ACKED] */
static void cmd_xtrim(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct stream s;
    struct trim t = {0};
    for (uint32_t i = 2; i < a->count; i++) {
        bool known;
        if (!parse_trim(a, &i, &t, &known, out)) return;
        if (!known) return reply_error(out, ERR_SYNTAX);
    }
    if (!check_trim(&t, true, out) || !stream_get(v, a->v[1], &s, out)) return;
    reply_i64(out, (int64_t)trim(&s, &t));
    stream_end(&s);
}

/* ---- adding ---- */

struct add {
    struct trim trim;
    bool must_exist; /* NOMKSTREAM */
    bool any_id, any_seq;
    struct stream_id id;
    uint32_t fields; /* argument index of the first field */
    struct stream_token idmp;
    bool has_token, makes_token;
    uint64_t token[2]; /* the token that IDMPAUTO derives from the fields */
};

/* Parses "IDMP producer-id idempotent-id" or "IDMPAUTO producer-id" at argument *i. Leaves *i on
 * the last argument consumed. */
static bool parse_idmp(const struct cmd_args *a, uint32_t *i, struct add *add, struct reply *out)
{
    const char *error = NULL;
    bool makes = bytes_equal_nocase(a->v[*i], "idmpauto");
    if (add->has_token) {
        error = "ERR IDMP/IDMPAUTO specified multiple times";
    } else if (*i + (makes ? 1 : 2) >= a->count) {
        error = ERR_SYNTAX;
    } else {
        add->has_token = true;
        add->makes_token = makes;
        add->idmp.producer = a->v[++*i];
        if (!makes) add->idmp.token = a->v[++*i];
        if (!add->idmp.producer.size)
            error = makes ? "ERR IDMPAUTO requires a non-empty producer ID"
                          : "ERR IDMP requires a non-empty producer ID";
        else if (!makes && !add->idmp.token.size)
            error = "ERR IDMP requires a non-empty idempotent ID";
    }
    if (error) reply_error(out, error);
    return !error;
}

/* Derives the IDMPAUTO token from the field-value pairs, independent of their order. */
static void make_token(const struct cmd_args *a, struct add *add)
{
    SCOPED_BUF pair = {0};
    for (uint32_t i = add->fields; i < a->count; i += 2) {
        buf_clear(&pair);
        buf_blob(&pair, a->v[i]);
        buf_blob(&pair, a->v[i + 1]);
        for (unsigned n = 0; n < 2; n++) add->token[n] += hash64(buf_bytes(&pair), n);
    }
    add->idmp.token = bytes_of(add->token, sizeof add->token);
}

static bool parse_add(const struct cmd_args *a, bool replicated, struct add *add, struct reply *out)
{
    uint32_t i = 2;
    bool known;
    *add = (struct add){0};
    for (; i < a->count; i++) {
        add->any_id = bytes_equal(a->v[i], BYTES("*"));
        if (add->any_id) break;
        if (!parse_trim(a, &i, &add->trim, &known, out)) return false;
        if (known) continue;
        if (bytes_equal_nocase(a->v[i], "nomkstream")) {
            add->must_exist = true;
            continue;
        }
        if (bytes_equal_nocase(a->v[i], "idmp") || bytes_equal_nocase(a->v[i], "idmpauto")) {
            if (!parse_idmp(a, &i, add, out)) return false;
            continue;
        }
        if (!stream_id_parse_any(a->v[i], &add->id, &add->any_seq, out)) return false;
        break;
    }
    if (add->has_token && !add->any_id && i < a->count && !replicated) {
        reply_error(out,
                    "ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs");
        return false;
    }
    if (!check_trim(&add->trim, false, out)) return false;
    add->fields = i + 1;
    if (a->count < add->fields + 2 || (a->count - add->fields) % 2) {
        reply_error(out, "ERR wrong number of arguments for 'xadd' command");
        return false;
    }
    if (add->any_id || add->any_seq || !stream_id_is_zero(add->id)) return true;
    reply_error(out, "ERR The ID specified in XADD must be greater than 0-0");
    return false;
}

/* Sets add->id to the new entry's id. Returns false after an error reply. */
static bool choose_id(const struct stream *s, struct add *add, int64_t now_ms, struct reply *out)
{
    struct stream_id next = s->last;
    if (!stream_id_increment(&next)) {
        reply_error(out, "ERR The stream has exhausted the last possible ID, unable to add more "
                         "items");
        return false;
    }
    if (add->any_id) {
        add->id = (struct stream_id){.ms = (uint64_t)now_ms};
        if (add->id.ms <= s->last.ms) add->id = next;
    } else if (add->any_seq && add->id.ms == next.ms) {
        add->id = next;
    }
    if (stream_id_compare(add->id, s->last) > 0) return true;
    reply_error(out, "ERR The ID specified in XADD is equal or smaller than the target stream top "
                     "item");
    return false;
}

/* XADD key [NOMKSTREAM] [KEEPREF | DELREF | ACKED] [IDMPAUTO producer-id | IDMP producer-id
 * idempotent-id] [<MAXLEN | MINID> [= | ~] threshold [LIMIT
 * count]] <* | id> field value [field value ...] */
static void cmd_xadd(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct stream s;
    struct add add;
    struct buf fields = {0};
    if (!parse_add(a, v->follow.attached, &add, out) || !stream_get(v, a->v[1], &s, out)) return;
    if (add.makes_token) make_token(a, &add);
    /* A migration replays IDMP with the id that the source has chosen. Such an entry is new, even
     * if its token has expired only at the source. */
    if (add.has_token && !add.any_id && stream_idmp_find(&s, &add.idmp, &(struct stream_id){0}))
        add.has_token = false;
    if (add.must_exist && !s.exists) {
        reply_nil(out);
    } else if (add.has_token && stream_idmp_find(&s, &add.idmp, &add.id)) {
        s.idmp_duplicates++;
        notify_record(v, EVENT_SILENT, a->v[1]);
        stream_reply_id(add.id, out);
    } else if (choose_id(&s, &add, view_unix_ms(v), out)) {
        for (uint32_t i = add.fields; i < a->count; i++) buf_blob(&fields, a->v[i]);
        stream_append(&s, add.id, buf_bytes(&fields));
        if (add.has_token) stream_idmp_put(&s, &add.idmp, add.id);
        (void)trim(&s, &add.trim);
        stream_reply_id(add.id, out);
        buf_deinit(&fields);
    }
    stream_end(&s);
}

/* ---- reading ---- */

static void cmd_xlen(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct stream s;
    if (!feed_stream_get(v, a->v[1], &s, out)) return;
    reply_i64(out, (int64_t)stream_length(&s));
    stream_end(&s);
}

/* key start end [COUNT count]. If `reverse` is true, end comes before start. */
static void range(struct view *v, const struct cmd_args *a, bool reverse, struct reply *out)
{
    struct stream s;
    struct stream_id from, to;
    int64_t count = INT64_MAX;
    if (!stream_id_parse_start(a->v[reverse ? 3 : 2], &from, out) ||
        !stream_id_parse_end(a->v[reverse ? 2 : 3], &to, out))
        return;
    for (uint32_t i = 4; i < a->count; i += 2) {
        if (i + 1 == a->count || !bytes_equal_nocase(a->v[i], "count"))
            return reply_error(out, ERR_SYNTAX);
        if (!bytes_to_i64(a->v[i + 1], &count)) return reply_error(out, ERR_NOT_INTEGER);
    }
    if (!feed_stream_get(v, a->v[1], &s, out)) return;
    if (s.exists && count <= 0) {
        reply_nil_array(out);
    } else if (feed_stream_check_range(&s, from, out)) {
        struct stream_span span = stream_between(&s, from, to);
        uint64_t max = (uint64_t)count;
        if (span.count > max) {
            if (reverse) span.rank += span.count - max;
            span.count = max;
        }
        stream_reply_span(&s, span, reverse, out);
    }
    stream_end(&s);
}

static void cmd_xrange(struct view *v, const struct cmd_args *a, struct reply *out)
{
    range(v, a, false, out);
}

static void cmd_xrevrange(struct view *v, const struct cmd_args *a, struct reply *out)
{
    range(v, a, true, out);
}

/* ---- removing ---- */

/* XDEL key id [id ...] */
static void cmd_xdel(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct stream s;
    struct stream_id id;
    int64_t removed = 0;
    if (!stream_get(v, a->v[1], &s, out)) return;
    bool valid = true;
    for (uint32_t i = 2; i < a->count && s.exists && valid; i++)
        valid = stream_id_parse(a->v[i], 0, &id, out);
    for (uint32_t i = 2; i < a->count && s.exists && valid; i++) {
        (void)stream_id_parse(a->v[i], 0, &id, NULL);
        removed += stream_erase(&s, id, STREAM_KEEPREF) == 1;
    }
    if (valid) reply_i64(out, removed);
    stream_end(&s);
}

/* ---- XSETID, XCFGSET and XIDMPRECORD ---- */

struct setid_args {
    struct stream_id last, max_deleted;
    int64_t added; /* -1 leaves it unchanged */
};

static bool parse_setid(const struct cmd_args *a, struct setid_args *k, struct reply *out)
{
    *k = (struct setid_args){.added = -1};
    if (!stream_id_parse(a->v[2], 0, &k->last, out)) return false;
    for (uint32_t i = 3; i < a->count; i += 2) {
        bool more = i + 1 < a->count;
        if (more && bytes_equal_nocase(a->v[i], "entriesadded")) {
            if (!bytes_to_i64(a->v[i + 1], &k->added)) {
                reply_error(out, ERR_NOT_INTEGER);
                return false;
            }
            if (k->added < 0) {
                reply_error(out, "ERR entries_added must be positive");
                return false;
            }
        } else if (more && bytes_equal_nocase(a->v[i], "maxdeletedid")) {
            if (!stream_id_parse(a->v[i + 1], 0, &k->max_deleted, out)) return false;
            if (stream_id_compare(k->last, k->max_deleted) >= 0) continue;
            reply_error(out, "ERR The ID specified in XSETID is smaller than the provided "
                             "max_deleted_entry_id");
            return false;
        } else {
            reply_error(out, ERR_SYNTAX);
            return false;
        }
    }
    return true;
}

static bool check_setid(struct stream *s, const struct setid_args *k, struct reply *out)
{
    struct counted_map_cursor p;
    uint64_t length = stream_length(s);
    if (!s->exists)
        reply_error(out, ERR_NO_KEY);
    else if (stream_id_compare(k->last, s->max_deleted) < 0)
        reply_error(out,
                    "ERR The ID specified in XSETID is smaller than current max_deleted_entry_id");
    else if (length && (!stream_entry_at(s, length - 1, &p) ||
                        stream_id_compare(k->last, stream_entry_id(&p)) < 0))
        reply_error(out, "ERR The ID specified in XSETID is smaller than the target stream top "
                         "item");
    else if (k->added >= 0 && length > (uint64_t)k->added)
        reply_error(out, "ERR The entries_added specified in XSETID is smaller than the target "
                         "stream length");
    else
        return true;
    return false;
}

/* XSETID key last-id [ENTRIESADDED entries-added] [MAXDELETEDID max-deleted-id] */
static void cmd_xsetid(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct stream s;
    struct setid_args k;
    if (!parse_setid(a, &k, out) || !stream_get(v, a->v[1], &s, out)) return;
    if (check_setid(&s, &k, out)) {
        if (stream_id_compare(k.last, s.last) < 0) stream_timed_clear(&s);
        s.last = k.last;
        if (k.added >= 0) s.added = (uint64_t)k.added;
        if (!stream_id_is_zero(k.max_deleted)) s.max_deleted = k.max_deleted;
        notify_record(v, EVENT_WROTE, a->v[1]); /* even if nothing has changed */
        reply_ok(out);
    }
    stream_end(&s);
}

/* Parses an option value between 1 and `max`. *n is 0 unless the option was given before. */
static bool parse_setting(struct bytes text, const char *name, uint64_t max, const char *unit,
                          uint64_t *n, struct reply *out)
{
    int64_t value;
    if (*n) {
        reply_errorf(out, "ERR %s specified multiple times", name);
        return false;
    }
    if (!bytes_to_i64(text, &value)) {
        reply_error(out, ERR_NOT_INTEGER);
        return false;
    }
    *n = (uint64_t)value;
    if (value >= 1 && *n <= max) return true;
    reply_errorf(out, "ERR %s must be between 1 and %u %s", name, (unsigned)max, unit);
    return false;
}

static bool parse_settings(const struct cmd_args *a, uint64_t *seconds, uint64_t *max,
                           struct reply *out)
{
    *seconds = *max = 0;
    for (uint32_t i = 2; i < a->count; i += 2) {
        bool more = i + 1 < a->count;
        if (more && bytes_equal_nocase(a->v[i], "idmp-duration")) {
            if (!parse_setting(a->v[i + 1], "IDMP-DURATION", 86400, "seconds", seconds, out))
                return false;
        } else if (more && bytes_equal_nocase(a->v[i], "idmp-maxsize")) {
            if (!parse_setting(a->v[i + 1], "IDMP-MAXSIZE", 10000, "entries", max, out))
                return false;
        } else {
            reply_error(out, ERR_SYNTAX);
            return false;
        }
    }
    if (a->count == 2) reply_error(out, "ERR At least one parameter must be specified");
    return a->count > 2;
}

/* XCFGSET key [IDMP-DURATION seconds] [IDMP-MAXSIZE count]. Changing either setting discards all
 * idempotency tokens. */
static void cmd_xcfgset(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct stream s;
    uint64_t seconds, max;
    if (!stream_get(v, a->v[1], &s, out)) return;
    if (!s.exists) {
        reply_error(out, ERR_NO_KEY);
    } else if (parse_settings(a, &seconds, &max, out)) {
        if (!seconds) seconds = s.idmp_duration_s;
        if (!max) max = s.idmp_max_size;
        if (seconds != s.idmp_duration_s || max != s.idmp_max_size) stream_idmp_clear(&s);
        s.idmp_duration_s = seconds;
        s.idmp_max_size = max;
        reply_ok(out);
    }
    stream_end(&s);
}

static void record_token(struct stream *s, const struct stream_token *t, struct stream_id id,
                         struct reply *out)
{
    struct counted_map_cursor p;
    struct stream_id known;
    if (!t->producer.size) return reply_error(out, "ERR producer ID must be non-empty");
    if (!t->token.size) return reply_error(out, "ERR idempotent ID must be non-empty");
    if (!s->exists) return reply_error(out, ERR_NO_KEY);
    if (!stream_find(s, id, &p)) return reply_error(out, "ERR No such message in stream");
    if (!stream_idmp_find(s, t, &known))
        stream_idmp_put(s, t, id);
    else if (stream_id_compare(known, id) != 0)
        return reply_error(out,
                           "ERR IID already exists for this producer with a different stream ID");
    reply_ok(out);
}

/* XIDMPRECORD key producer-id idempotent-id id. Redis writes this command when it rewrites an
 * append-only file. */
static void cmd_xidmprecord(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct stream s;
    struct stream_id id;
    if (!stream_id_parse(a->v[4], 0, &id, out) || !stream_get(v, a->v[1], &s, out)) return;
    record_token(&s, &(struct stream_token){a->v[2], a->v[3]}, id, out);
    stream_end(&s);
}

/* ---- the data type ---- */

static const char *stream_encoding(struct view *v, const struct object *o)
{
    (void)v;
    (void)o;
    return "stream";
}

static bool put_entry_items(void *to, const struct counted_map_cursor *p)
{
    char id[2 * REPLY_I64_MAX + 4];
    struct stream_id at = stream_entry_id(p);
    (void)snprintf(id, sizeof id, "%llu-%llu", (unsigned long long)at.ms,
                   (unsigned long long)at.seq);
    return value_items_put_pair(to, bytes_str(id), p->value);
}

static void stream_put_items(struct view *v, const struct object *o, struct value_items *to)
{
    collection_each(v, o, to->from, put_entry_items, to);
}

static bool begins_with_varints(struct bytes value, unsigned count)
{
    struct reader r = reader_of(value);
    while (count--) (void)reader_varint(&r);
    return !r.bad;
}

static bool stream_entry_is_valid(unsigned map, struct bytes key, struct bytes value)
{
    if (map == 0) return key.size == 2 * sizeof(uint64_t) && value_count_pairs(value) != UINT64_MAX;
    if (map == 1) return key.size || begins_with_varints(value, 8);
    switch (key.size ? key.data[0] : 0) {
    case 0: return false;
    case 'g': return begins_with_varints(value, 4) && value.data[0];
    case 'n': return begins_with_varints(value, 2);
    case 'p': return !value.size || begins_with_varints(value, 3);
    default: return true;
    }
}

const struct value_type stream_type = {.name = "stream",
                                       .shape = VALUE_ENTRIES,
                                       .record_type = RECORD_STREAM,
                                       .maps = 3,
                                       .keeps_empty = true,
                                       .encoding = stream_encoding,
                                       .dump = stream_dump,
                                       .put_items = stream_put_items,
                                       .entry_is_valid = stream_entry_is_valid};

/* ---- command table ---- */

#define KEY .first = 1, .last = 1, .step = 1, .group = "stream"

const struct command streams_commands[] = {
    {"xadd", NULL, -5, CMD_WRITE | CMD_DENYOOM | CMD_FAST, KEY, .fn = cmd_xadd, .since = "5.0.0",
     .complexity = "O(log N), and O(M) where M is the number of entries trimmed",
     .summary = "Appends an entry to a stream, and creates the stream if necessary",
     .syntax =
         "key [NOMKSTREAM] [KEEPREF | DELREF | ACKED] [IDMPAUTO producer-id | IDMP producer-id "
         "idempotent-id] [<MAXLEN | MINID> [= | ~] threshold "
         "[LIMIT count]] <* | id> field value [field value ...]",
     .specs = SPECS_UPDATES},
    {"xcfgset", NULL, -2, CMD_WRITE | CMD_FAST, KEY, .fn = cmd_xcfgset, .since = "8.6.0",
     .complexity = "O(log N)",
     .summary = "Sets how many idempotent ids a stream remembers per producer, and for how long",
     .syntax = "key [IDMP-DURATION seconds] [IDMP-MAXSIZE count]", .specs = SPECS_UPDATES,
     .event = ""},
    {"xdel", NULL, -3, CMD_WRITE | CMD_FAST, KEY, .fn = cmd_xdel, .since = "5.0.0",
     .complexity = "O(log N) for each entry",
     .summary = "Deletes entries from a stream and returns how many existed",
     .syntax = "key id [id ...]", .specs = SPECS_REMOVES_ELEMENTS, .elements = {2, 1}},
    {"xidmprecord", NULL, 5, CMD_WRITE | CMD_DENYOOM | CMD_FAST, KEY, .fn = cmd_xidmprecord,
     .since = "8.6.2", .complexity = "O(log N)",
     .summary = "Records a producer's idempotent id for an existing stream entry",
     .syntax = "key producer-id idempotent-id id", .specs = SPECS_UPDATES, .event = ""},
    {"xlen", NULL, 2, CMD_READONLY | CMD_FAST, KEY, .fn = cmd_xlen, .since = "5.0.0",
     .complexity = "O(1)", .summary = "Returns the number of entries in a stream", .syntax = "key",
     .specs = SPECS_INSPECTS},
    {"xrange", NULL, -4, CMD_READONLY, KEY, .fn = cmd_xrange, .since = "5.0.0",
     .complexity = "O(log N + M) where M is the number of entries returned",
     .summary = "Returns the stream entries in a range of ids",
     .syntax = "key start end [COUNT count]"},
    {"xrevrange", NULL, -4, CMD_READONLY, KEY, .fn = cmd_xrevrange, .since = "5.0.0",
     .complexity = "O(log N + M) where M is the number of entries returned",
     .summary = "Returns the stream entries in a range of ids, newest first",
     .syntax = "key end start [COUNT count]"},
    {"xsetid", NULL, -3, CMD_WRITE | CMD_DENYOOM | CMD_FAST, KEY, .fn = cmd_xsetid,
     .since = "5.0.0", .complexity = "O(log N)",
     .summary = "Sets a stream's last id, its count of added entries and its greatest deleted id",
     .syntax = "key last-id [ENTRIESADDED entries-added] [MAXDELETEDID max-deleted-id]",
     .specs = SPECS_UPDATES},
    {"xtrim", NULL, -4, CMD_WRITE, KEY, .fn = cmd_xtrim, .since = "5.0.0",
     .complexity = "O(log N + M) where M is the number of entries removed",
     .summary = "Deletes a stream's oldest entries, down to a length or up to an id",
     .syntax = "key <MAXLEN | MINID> [= | ~] threshold [LIMIT count] [KEEPREF | DELREF | ACKED]",
     .specs = SPECS_REMOVES_ELEMENTS, .event = ""},
};
const size_t streams_command_count = COUNT_OF(streams_commands);
