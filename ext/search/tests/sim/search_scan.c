#include "ext/search/tests/sim/search_scan.h"

#include "redis/command/follow.h"
#include "redis/encoding/fields.h"
#include "ext/search/catalog_access.h"
#include "redis/types/json.h"
#include "sim/workloads/grammar.h"
#include "sim/workloads/reply.h"

#include <math.h>
#include <stdio.h>
#include <stdlib.h>

#define ROUNDING       1e-4 /* of a distance */
#define TEXT_BYTES_MAX 200
#define WORD_BYTES     "abcdefghijklmnopqrstuvwxyz0123456789"

struct document {
    bool has[SCAN_FIELDS], invalid, uncertain, expired;
    char text[SCAN_VECTOR][TEXT_BYTES_MAX]; /* in lower case */
    float vector[SCAN_DIMENSIONS];
    double number, longitude, distance;
    bool matches;
    uint32_t listed; /* how often the reply has the key */
};

/* ---- reading documents ---- */

const char *scan_field_name(enum scan_field f, bool json)
{
    static const char *const names[2][SCAN_FIELDS] = {{"m0", "m1", "m2", "g", "v"},
                                                      {"n", "t", "s", "g", "v"}};
    return names[json][f];
}

static bool is_live(struct scan *s, struct document *d, int64_t expire_ms)
{
    if (expire_ms < 0 || expire_ms >= s->view->now_ms) return true;
    if (expire_ms >= s->locked_since_ms) d->uncertain = s->sees_expired = true;
    d->uncertain |= s->query->kind == SCAN_INFO; /* like DBSIZE, it counts stored keys */
    return false;
}

static void set_field(struct document *d, enum scan_field f, struct bytes value)
{
    d->has[f] = true;
    if (f == SCAN_VECTOR) {
        d->invalid |= value.size != sizeof d->vector;
        if (!d->invalid) memcpy(d->vector, value.data, value.size);
        return;
    }
    char *text = d->text[f], *end = text;
    d->uncertain |= value.size >= TEXT_BYTES_MAX;
    for (size_t i = 0; i < value.size && i < TEXT_BYTES_MAX - 1; i++)
        text[i] = (char)bytes_lower(value.data[i]);
    d->uncertain |= strspn(text, WORD_BYTES " ,.+-") != value.size;
    if (f == SCAN_NUMBER) {
        d->number = strtod(text, &end);
        d->invalid |= end == text || *end;
    }
    if (f == SCAN_PLACE) {
        d->longitude = strtod(text, &end);
        d->invalid |= strcmp(end, ",0") != 0;
    }
}

static void set_json_field(struct document *d, enum scan_field f, struct bytes value)
{
    enum jv_type type = jv_type_of(value);
    SCOPED_BUF text = {0};
    if (type == JV_NULL) return;
    for (uint32_t i = 0; type == JV_ARRAY && i < jv_count(value); i++) {
        struct bytes item = jv_at(value, i);
        if (f == SCAN_VECTOR && jv_is_number(item))
            buf_append(&text, &(float){(float)jv_number(item)}, sizeof(float));
        else if (f == SCAN_TAGS && jv_type_of(item) == JV_STRING) {
            buf_append_bytes(&text, jv_string(item));
            buf_u8(&text, ',');
        } else
            d->uncertain = true;
    }
    if (jv_is_number(value) || (f == SCAN_TAGS && type <= JV_TRUE)) jv_print(value, &text);
    if (type == JV_STRING) buf_append_bytes(&text, jv_string(value));
    d->uncertain |= type != JV_STRING && !text.size;
    d->invalid |= jv_is_number(value) != (f == SCAN_NUMBER);
    set_field(d, f, buf_bytes(&text));
}

/* Returns false if the key is no document of the index. */
static bool read_document(struct scan *s, const struct schema *index, struct bytes key,
                          struct document *d)
{
    struct object o;
    struct buf scratch = {0};
    struct bytes root = {0}, value;
    int64_t expire_ms;
    uint64_t fields;
    (void)object_get_stored(s->view, 0, key, &o);
    if (o.type != (index->on_json ? OBJECT_JSON : OBJECT_HASH) || !schema_covers(index, key))
        return false;
    if (index->on_json) (void)json_document_get(s->view, &o, &scratch, &root);
    for (enum scan_field f = 0; f < SCAN_FIELDS; f++) {
        struct bytes name = bytes_str(scan_field_name(f, index->on_json));
        if (index->on_json && jv_type_of(root) == JV_OBJECT && jv_member(root, name, &value))
            set_json_field(d, f, value);
        if (index->on_json ||
            fields_get_stored(s->view, &o, name, &value, &expire_ms) != VIEW_FOUND)
            continue;
        /* An invalid field keeps its document out of the index until the field is deleted. */
        struct document expired = {0};
        set_field(is_live(s, d, expire_ms) ? d : &expired, f, value);
        d->uncertain |= expired.invalid || expired.uncertain;
    }
    buf_deinit(&scratch);
    /* As in Redis, a hash whose fields have all expired exists until it is deleted. */
    d->uncertain |= !index->on_json && fields_count(s->view, &o, &fields) && !fields;
    d->expired = !is_live(s, d, o.expire_ms);
    return true;
}

/* ---- matching ---- */

static bool has_tag(const char *tags, const char *tag)
{
    for (size_t size; *tags; tags += size + (tags[size] == ',')) {
        tags += strspn(tags, " ");
        size_t trimmed = size = strcspn(tags, ",");
        while (trimmed && tags[trimmed - 1] == ' ') trimmed--;
        if (bytes_equal(bytes_of(tags, trimmed), bytes_str(tag))) return true;
    }
    return false;
}

static struct bytes next_word(const char **text)
{
    *text += strcspn(*text, WORD_BYTES);
    struct bytes word = bytes_of(*text, strspn(*text, WORD_BYTES));
    *text += word.size;
    return word;
}

/* The workload's words have no other ending than that of a plural. */
static struct bytes stem(struct bytes word)
{
    return bytes_of(word.data, word.size - (word.data[word.size - 1] == 's'));
}

static bool has_words(const char *text, const struct scan_term *t)
{
    struct bytes first = bytes_str(t->word[0]), previous = {0}, word;
    for (; (word = next_word(&text)).size; previous = word)
        if (t->kind == TERM_WORD ? bytes_equal(stem(word), stem(first))
            : t->kind == TERM_PREFIX
                ? bytes_starts_with(word, t->word[0])
                : bytes_equal(previous, first) && bytes_equal(word, bytes_str(t->word[1])))
            return true;
    return false;
}

static bool term_matches(struct document *d, const struct scan_term *t)
{
    const char *tags = d->text[SCAN_TAGS];
    switch (t->kind) {
    case TERM_RANGE: return d->has[SCAN_NUMBER] && d->number > t->lo && d->number <= t->hi;
    case TERM_TAG: return has_tag(tags, t->word[0]) || has_tag(tags, t->word[1]);
    case TERM_AREA: return d->has[SCAN_PLACE] && d->longitude >= t->lo && d->longitude <= t->hi;
    case TERM_NEAR:
        d->uncertain |= d->has[SCAN_VECTOR] && !(fabs(d->distance - t->hi) > ROUNDING);
        return d->has[SCAN_VECTOR] && d->distance <= t->hi;
    default: return has_words(d->text[SCAN_TEXT], t);
    }
}

static double distance(enum vector_metric metric, const float *a, const float *b)
{
    double aa = 0, ab = 0, bb = 0;
    for (int i = 0; i < SCAN_DIMENSIONS; i++) {
        aa += (double)a[i] * a[i];
        ab += (double)a[i] * b[i];
        bb += (double)b[i] * b[i];
    }
    return metric == VECTOR_L2 ? aa - 2 * ab + bb
                               : 1 - ab / (metric == VECTOR_IP ? 1 : sqrt(aa * bb));
}

static bool query_matches(const struct scan_query *q, struct document *d)
{
    bool any = !q->clauses;
    for (uint32_t c = 0; c < q->clauses; c++) {
        bool all = true;
        for (uint32_t t = 0; t < q->terms; t++)
            all &= term_matches(d, &q->term[c][t]) != q->term[c][t].negated;
        any |= all;
    }
    d->uncertain |= q->neighbours && d->has[SCAN_VECTOR] && !isfinite(d->distance);
    return any && !d->invalid && (!q->neighbours || d->has[SCAN_VECTOR]);
}

/* ---- comparing ---- */

static uint32_t count_strings(struct bytes reply, struct bytes text)
{
    uint32_t count = 0;
    struct parsed_reply e;
    for (int64_t size; (size = reply_parse_element(reply, &e)) > 0;) {
        count += reply_is_text(e) && bytes_equal(e.bytes, text);
        reply = bytes_of(reply.data + size, reply.size - (size_t)size);
    }
    return count;
}

/* Returns the number after a name in the reply of FT.INFO, whether it is an integer or a string. */
static int64_t info_number(struct bytes reply, const char *name)
{
    struct parsed_reply value = reply_parse(reply_find(reply, name));
    return value.type == REPLY_TYPE_INTEGER || bytes_to_i64(value.bytes, &value.number)
               ? value.number
               : -1;
}

static const char *compare(struct scan *s, const struct document *all, struct bytes reply)
{
    const struct scan_query *q = s->query;
    int64_t listed = 0, possible = 0, total = 0;
    double farthest = -INFINITY, nearest_omitted = INFINITY;
    for (const struct document *d = all; d < all + GRAMMAR_KEYS_MAX; d++) {
        if (d->listed > 1) return "a search returns a document twice";
        if (d->listed && !d->matches && !d->uncertain) return "a search returns a wrong document";
        listed += d->listed;
        possible += d->matches || d->uncertain;
        if (!d->matches || d->uncertain) continue;
        s->matches++;
        if (d->listed) farthest = fmax(farthest, d->distance);
        if (!d->listed) nearest_omitted = fmin(nearest_omitted, q->neighbours ? d->distance : 0);
    }
    if (q->kind == SCAN_GROUPS) return NULL;
    if (q->kind == SCAN_INFO) {
        total = info_number(reply, "num_docs\r\n");
        if (total > possible + s->undeleted) return "FT.INFO counts too many documents";
        return total < s->matches && !info_number(reply, "\nindexing\r\n")
                   ? "FT.INFO counts too few documents"
                   : NULL;
    }
    total = q->kind == SCAN_SEARCH ? reply_parse(reply_parse(reply).bytes).number : listed;
    if (listed != (total < q->limit ? total : q->limit))
        return "a search omits a part of its total";
    if (q->neighbours && total > q->neighbours) return "a search returns too many neighbours";
    if (q->neighbours && total == q->neighbours)
        return nearest_omitted < farthest - ROUNDING ? "a search misses a nearer document" : NULL;
    if (total < s->matches || (listed == total && nearest_omitted < INFINITY))
        return "a search misses a document";
    return total > possible ? "a search counts too many documents" : NULL;
}

const char *search_scan_check(struct scan *s, struct bytes reply)
{
    struct document all[GRAMMAR_KEYS_MAX] = {0};
    SCOPED_BUF key = {0};
    uint32_t id;
    struct schema *index = catalog_open(s->view, bytes_str(s->query->index), &id);
    s->matches = 0;
    if (!index) return reply_is_error(reply) ? NULL : "a search has used a missing index";
    s->altered = index->field_count > SCAN_FIELDS;
    for (uint32_t i = 0; i < GRAMMAR_KEYS_MAX; i++) {
        struct document *d = &all[i];
        buf_clear(&key);
        grammar_key(i, &key);
        d->listed = s->query->kind == SCAN_INFO ? 0 : count_strings(reply, buf_bytes(&key));
        if (!read_document(s, index, buf_bytes(&key), d)) continue;
        d->distance =
            distance(index->field[SCAN_VECTOR].vector.metric, d->vector, s->query->vector);
        bool matches = query_matches(s->query, d);
        d->matches = matches && !d->expired;
        if (matches && d->expired && !d->uncertain && !s->query->neighbours)
            s->expired |= 1ull << i;
        if (s->traces)
            printf("replay: %.*s (%s; %s; %s; %s; distance %g)%s%s%s\n", (int)key.size,
                   (char *)key.data, d->text[0], d->text[1], d->text[2], d->text[3], d->distance,
                   d->matches ? " matches" : "", d->uncertain ? " uncertainly" : "",
                   d->listed ? " and is listed" : "");
    }
    schema_free(index);
    return reply_is_error(reply) ? "a valid search fails" : compare(s, all, reply);
}
