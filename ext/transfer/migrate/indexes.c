#include "ext/transfer/migrate/indexes.h"

#include "base/array.h"
#include "ext/transfer/migrate/key_copy.h"
#include "ext/transfer/migrate/migration.h"

#include <stdio.h>

static bool has_blob(struct bytes blobs, struct bytes blob)
{
    for (struct reader r = reader_of(blobs); reader_remaining(&r);)
        if (bytes_equal(reader_blob(&r), blob)) return true;
    return false;
}

static void add_names(struct buf *names, const struct client_reply *list)
{
    for (size_t i = 0; i < list->count; i++)
        if (!has_blob(buf_bytes(names), list->items[i].text)) buf_blob(names, list->items[i].text);
}

/* ---- from FT.INFO to FT.CREATE ---- */

/* Returns the value of a name in an array of names and values, or an empty reply. */
static const struct client_reply *member(const struct client_reply *map, const char *name)
{
    static const struct client_reply none = {CLIENT_NIL};
    for (size_t i = 0; i + 1 < map->count; i += 2)
        if (bytes_equal_nocase(map->items[i].text, name)) return &map->items[i + 1];
    return &none;
}

static void put_count(struct buf *out, int64_t count)
{
    char text[24];
    buf_blob(out, bytes_of(text, (size_t)snprintf(text, sizeof text, "%lld", (long long)count)));
}

/* Leaves out an option that is empty or has the value `usual`. Returns true if it was appended. */
static bool put_option(struct buf *out, const char *option, const struct client_reply *value,
                       const char *usual)
{
    bool is_number = value->type == CLIENT_INTEGER;
    if (!is_number && (!value->text.size || bytes_equal_nocase(value->text, usual))) return false;
    buf_blob(out, bytes_str(option));
    is_number ? put_count(out, value->integer) : buf_blob(out, value->text);
    return true;
}

static void put_list(struct buf *out, const char *option, const struct client_reply *list)
{
    buf_blob(out, bytes_str(option));
    put_count(out, (int64_t)list->count);
    for (size_t i = 0; i < list->count; i++) buf_blob(out, list->items[i].text);
}

/* valkey-search nests the parameters, and RediSearch omits them before 2.8. */
static bool put_vector(struct buf *out, const struct client_reply *field)
{
    const struct client_reply *nested = member(field, "index"), *v = nested->count ? nested : field;
    const struct client_reply *algorithm = member(v, "algorithm");
    if (algorithm->count) algorithm = member(algorithm, "name");
    buf_blob(out, bytes_equal_nocase(algorithm->text, "flat") ? BYTES("FLAT") : BYTES("HNSW"));
    put_count(out, 6);
    return put_option(out, "TYPE", member(v, "data_type"), "") &&
           put_option(out, "DIM", member(v, nested->count ? "dimensions" : "dim"), "") &&
           put_option(out, "DISTANCE_METRIC", member(v, "distance_metric"), "");
}

/* RediSearch appends the flags that are set, whereas valkey-search gives each flag a 0 or 1. */
static void put_flags(struct buf *out, const struct client_reply *field)
{
    enum { FIRST = 6 }; /* after the identifier, the attribute and the type */
    static const char *const flags[][2] = {{"CASESENSITIVE", "CASESENSITIVE"},
                                           {"NOSTEM", "NOSTEM"},
                                           {"NO_STEM", "NOSTEM"},
                                           {"INDEXEMPTY", "INDEXEMPTY"},
                                           {"INDEXMISSING", "INDEXMISSING"},
                                           {"SORTABLE", "SORTABLE"},
                                           {"UNF", "UNF"},
                                           {"NOINDEX", "NOINDEX"}};
    for (size_t f = 0; f < COUNT_OF(flags); f++)
        for (size_t i = FIRST; i < field->count; i++)
            if (bytes_equal_nocase(field->items[i].text, flags[f][0]) &&
                (i + 1 == field->count || !bytes_equal(field->items[i + 1].text, BYTES("0"))))
                buf_blob(out, bytes_str(flags[f][1]));
}

static bool put_field(struct buf *out, const struct client_reply *field)
{
    struct bytes source = member(field, "identifier")->text, type = member(field, "type")->text;
    buf_blob(out, source);
    (void)put_option(out, "AS", member(field, "attribute"), "");
    buf_blob(out, type);
    if (bytes_equal_nocase(type, "vector") && !put_vector(out, field)) return false;
    (void)put_option(out, "WEIGHT", member(field, "weight"), "1");
    (void)put_option(out, "SEPARATOR", member(field, "separator"), "");
    put_flags(out, field);
    return source.size && type.size;
}

static bool put_definition(struct buf *out, const struct client_reply *info)
{
    static const char *const options[][3] = {{"ON", "key_type", ""},
                                             {"FILTER", "filter", ""},
                                             {"LANGUAGE", "default_language", "english"},
                                             {"LANGUAGE_FIELD", "language_field", "__language"},
                                             {"SCORE", "default_score", "1"},
                                             {"SCORE_FIELD", "score_field", "__score"},
                                             {"PAYLOAD_FIELD", "payload_field", "__payload"}};
    const struct client_reply *rule = member(info, "index_definition");
    const struct client_reply *fields = member(info, "attributes"),
                              *stop_words = member(info, "stopwords_list");
    for (size_t i = 0; i < COUNT_OF(options); i++)
        (void)put_option(out, options[i][0], member(rule, options[i][1]), options[i][2]);
    if (member(rule, "prefixes")->count) put_list(out, "PREFIX", member(rule, "prefixes"));
    if (stop_words->type != CLIENT_ARRAY) stop_words = member(info, "stop_words");
    if (stop_words->type == CLIENT_ARRAY) put_list(out, "STOPWORDS", stop_words);
    buf_blob(out, BYTES("SCHEMA"));
    for (size_t i = 0; i < fields->count; i++)
        if (!put_field(out, &fields->items[i])) return false;
    return rule->count && fields->count;
}

bool indexes_read(struct client *source, struct buf *definitions, char error[SOURCE_ERROR_MAX])
{
    struct buf names = {0}, one = {0};
    const struct client_reply *r = client_call(source, "SELECT 0");
    if (r) r = client_call(source, "FT._LIST");
    if (r && key_copy_is_redirect(r)) return source_call_failed(source, r, "list indexes", error);
    if (r) add_names(&names, r);
    buf_clear(definitions);
    for (struct reader in = reader_of(buf_bytes(&names)); r && reader_remaining(&in);) {
        struct bytes name = reader_blob(&in);
        client_append(source, 2, (struct bytes[]){BYTES("FT.INFO"), name});
        r = client_wait(source);
        buf_clear(&one);
        buf_blob(&one, name);
        size_t name_size = one.size;
        if (!r || !put_definition(&one, r)) one.size = name_size;
        buf_blob(definitions, buf_bytes(&one));
    }
    buf_deinit(&names);
    buf_deinit(&one);
    return r || source_call_failed(source, r, "list indexes", error);
}

/* ---- changing synod ---- */

static bool create(struct bytes definition, indexes_write *write, void *ctx)
{
    char name[KEY_COPY_NAME_MAX], cause[SOURCE_ERROR_MAX] = "";
    struct key_list args = {0};
    size_t argc;
    key_list_add(&args, BYTES("FT.CREATE"));
    buf_append_bytes(&args.names, definition);
    const struct bytes *argv = key_list_array(&args, &argc);
    const struct client_reply *r = argc > 2 ? write(ctx, argc, argv) : NULL;
    if (argc == 2) strcpy(cause, "the source's FT.INFO does not describe it in full");
    if (r && r->type == CLIENT_ERROR) source_call_failed(NULL, r, "create it", cause);
    if (*cause && !strstr(cause, "already exists"))
        migrate_log("warning: the index %s is not copied from FT.INFO: %s",
                    key_copy_name(argv[1], name), cause);
    key_list_deinit(&args);
    return r || argc == 2;
}

bool indexes_apply(struct bytes before, struct bytes after, indexes_write *write, void *ctx)
{
    for (struct reader r = reader_of(before); reader_remaining(&r);) {
        struct bytes definition = reader_blob(&r);
        struct reader args = reader_of(definition);
        if (!has_blob(after, definition) &&
            !write(ctx, 2, (struct bytes[]){BYTES("FT.DROPINDEX"), reader_blob(&args)}))
            return false;
    }
    for (struct reader r = reader_of(after); reader_remaining(&r);) {
        struct bytes definition = reader_blob(&r);
        if (!has_blob(before, definition) && !create(definition, write, ctx)) return false;
    }
    return true;
}

/* ---- comparing ---- */

static uint64_t print_absent(const struct buf *names, const struct buf *from, const char *finding)
{
    char text[KEY_COPY_NAME_MAX];
    uint64_t count = 0;
    for (struct reader r = reader_of(buf_bytes(names)); reader_remaining(&r);) {
        struct bytes name = reader_blob(&r);
        if (has_blob(buf_bytes(from), name)) continue;
        printf("index %s %s\n", key_copy_name(name, text), finding);
        count++;
    }
    (void)fflush(stdout);
    return count;
}

/* Clears *is_known if the master may have indexes that it does not list. */
static bool list_master(struct sides *s, struct client *c, struct buf *names, bool *is_known)
{
    const struct client_reply *r = client_call(c, "SELECT 0");
    if (r) r = client_call(c, "FT._LIST");
    if (!r) return source_call_failed(c, r, "list the source's indexes", s->error);
    add_names(names, r);
    if (r->type != CLIENT_ERROR || client_reply_failed(r, "ERR unknown command")) return true;
    source_call_failed(c, r, "list the source's indexes, so synod may lack some", s->error);
    migrate_log("warning: %s", s->error);
    *is_known = false;
    return true;
}

bool indexes_compare(struct sides *s, uint64_t *missing, uint64_t *extra)
{
    struct buf source = {0}, synod = {0};
    bool good = true, is_known = true;
    for (struct source_master *m = s->master; good && m < s->master + s->layout.shards; m++)
        good = m->client ? list_master(s, m->client, &source, &is_known) : (is_known = false, true);
    good = good && sides_call(s, "SELECT 0");
    /* An error means that the cluster's version has no indexes yet. */
    const struct client_reply *r =
        good ? retry_client_call(&s->synod, SIDES_TIMEOUT_MS, 1, &BYTES("FT._LIST")) : NULL;
    if (r) add_names(&synod, r);
    *missing = r ? print_absent(&source, &synod, "is missing in synod") : 0;
    *extra = r && is_known ? print_absent(&synod, &source, "exists only in synod") : 0;
    buf_deinit(&source);
    buf_deinit(&synod);
    return r || (good && source_fail(s->error, "cannot list synod's indexes"));
}
