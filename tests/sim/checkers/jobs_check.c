#include "sim/checkers/jobs_check.h"

#include "base/array.h"
#include "base/mem.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

/* ---- job definitions ---- */

#define SUMS                                                                                       \
    "local function sum(key, values, emit) local s = 0 for v in values do s = s + v end "          \
    "emit(key, s) end combine = sum reduce = sum "
#define REPEATS                                                                                    \
    "function reduce(key, values, emit) sum(key, values, emit) "                                   \
    "emit('" JOBS_REPEATED_KEY "', 1) end"
#define TABLES                                                                                     \
    "function map(key, value, emit, kind) "                                                        \
    "if kind == 'stream' and value[1] then assert(value[1].id and next(value[1].fields)) end "     \
    "if kind == 'json' then kind = 'json ' .. type(value) end "                                    \
    "local size = cmsgpack.unpack(cmsgpack.pack(#key)) * cjson.decode(ARGS.scale)[1] "             \
    "log(kind, size) emit(kind, {n = 1, size = {size}}) end "                                      \
    "function reduce(key, values, emit) local n, size = 0, 0 "                                     \
    "for v in values do n, size = n + v.n, size + v.size[1] end "                                  \
    "emit(key, {n = n, size = {size}}) end combine = reduce"
#define TABLES_SCALE 3
#define BANK_KEYS    "{acct = 1, teller = 1, last = 1, pair = 1}"

static void plan_source(struct jobs_plan *p)
{
    switch (p->kind) {
    case JOBS_BANK:
        snprintf(p->source, sizeof p->source,
                 "local bank = " BANK_KEYS " "
                 "function map(key, value, emit, type) "
                 "if bank[key:match('^(%%a+):')] then emit(key, value) end end "
                 "function reduce(key, values, emit) for v in values do emit(key, v) end end");
        break;
    case JOBS_TABLES: snprintf(p->source, sizeof p->source, "%s", TABLES); break;
    case JOBS_TASKS:
        snprintf(p->source, sizeof p->source,
                 "function task(i, n, emit) emit('rest' .. i %% 3, i) emit('n', 1) end%s",
                 p->repeats_key ? " " SUMS REPEATS : "");
        break;
    default:
        snprintf(p->source, sizeof p->source,
                 SUMS "function map(key, value, emit, type) "
                      "if type == 'stream' or type == 'json' then return end "
                      "if key:sub(1, 1) == '%c' then error('planted') end "
                      "emit(type, 1) emit(key:sub(1, 1), #key) end",
                 p->kind == JOBS_FAILING ? p->failing_letter : '*');
    }
}

uint32_t jobs_plan_args(struct jobs_plan *p, const char *word[JOBS_ARGS_MAX])
{
    static const char *const query[][7] = {
        [JOBS_COUNT] = {"MAP", "COUNT"},
        [JOBS_SUM] = {"MAP", "SUM", "MATCH", "acct:*"},
        [JOBS_GROUP] = {"MAP", "GROUP", "COUNT", "BY", "PART", "1"},
        [JOBS_PATH] = {"MAP", "COUNT", "FIELD", "$", "TYPE", "json"},
        [JOBS_TABLES] = {"MAP", "LUA"},
        [JOBS_BANK] = {"MAP", "LUA"},
        [JOBS_WORDS] = {"MAP", "LUA"},
        [JOBS_FAILING] = {"MAP", "LUA"},
        [JOBS_TASKS] = {"TASKS"},
    };
    uint32_t count = 0;
    for (; query[p->kind][count]; count++) word[count] = query[p->kind][count];
    plan_source(p);
    if (p->kind == JOBS_TASKS) {
        snprintf(p->number, sizeof p->number, "%u", p->tasks);
        word[count++] = p->number;
        word[count++] = "LUA";
    }
    if (jobs_is_lua(p)) word[count++] = p->source;
    if (p->kind == JOBS_TABLES) {
        word[count++] = "ARG";
        word[count++] = "scale";
        word[count++] = "[3]";
    }
    if (p->db) {
        snprintf(p->number, sizeof p->number, "%u", p->db);
        word[count++] = "DB";
        word[count++] = p->number;
    }
    if (p->kind == JOBS_TASKS && !p->repeats_key) {
        word[count++] = "REDUCE";
        word[count++] = "SUM";
    }
    return count;
}

/* ---- input records ---- */

struct record {
    struct bytes key, type, value;
};

static bool record_next(struct reader *r, struct record *out)
{
    if (!reader_remaining(r)) return false;
    out->key = reader_blob(r);
    out->type = reader_blob(r);
    out->value = reader_blob(r);
    return true;
}

bool jobs_records_add(struct jobs_records *r, struct bytes key, struct bytes type,
                      struct bytes value)
{
    struct reader all = reader_of(buf_bytes(&r->blobs));
    struct record known;
    while (record_next(&all, &known))
        if (bytes_equal(known.key, key)) return false;
    buf_blob(&r->blobs, key);
    buf_blob(&r->blobs, type);
    buf_blob(&r->blobs, value);
    return true;
}

/* ---- results ---- */

bool jobs_rows_add(struct jobs_rows *rows, struct bytes key, struct bytes value)
{
    if (key.size >= JOBS_TEXT_MAX || value.size >= JOBS_TEXT_MAX) return false;
    ARRAY_RESERVE(rows->row, rows->capacity, rows->count + 1);
    struct jobs_row *row = &rows->row[rows->count++];
    memset(row, 0, sizeof *row);
    memcpy(row->key, key.data, key.size);
    if (value.size) memcpy(row->value, value.data, value.size);
    return true;
}

void jobs_rows_clear(struct jobs_rows *rows)
{
    rows->count = 0;
}

void jobs_rows_deinit(struct jobs_rows *rows)
{
    mem_free(rows->row);
    *rows = (struct jobs_rows){0};
}

const struct jobs_row *jobs_rows_find(const struct jobs_rows *rows, struct bytes key)
{
    for (uint32_t i = 0; i < rows->count; i++)
        if (bytes_equal(bytes_str(rows->row[i].key), key)) return &rows->row[i];
    return NULL;
}

static void count_in(struct jobs_rows *rows, struct bytes key, int64_t by)
{
    struct jobs_row *row = (struct jobs_row *)jobs_rows_find(rows, key);
    int64_t number = 0;
    if (!row) {
        (void)jobs_rows_add(rows, key, BYTES("0"));
        row = &rows->row[rows->count - 1];
    }
    (void)bytes_to_i64(bytes_str(row->value), &number);
    snprintf(row->value, sizeof row->value, "%" PRId64, number + by);
}

static struct bytes first_part(struct bytes key)
{
    const uint8_t *colon = memchr(key.data, ':', key.size);
    return bytes_of(key.data, colon ? (size_t)(colon - key.data) : key.size);
}

static bool is_bank(struct bytes part)
{
    return bytes_equal(part, BYTES("acct")) || bytes_equal(part, BYTES("teller")) ||
           bytes_equal(part, BYTES("last")) || bytes_equal(part, BYTES("pair"));
}

static bool is_document(const struct record *r)
{
    return bytes_equal(r->type, BYTES("ReJSON-RL"));
}

/* Jobs know the types of all extensions by one name. */
static struct bytes type_in_job(const struct record *r)
{
    return bytes_equal(r->type, BYTES("MBbloom--")) ? BYTES("module") : r->type;
}

static struct bytes tables_key(const struct record *r)
{
    if (!is_document(r)) return type_in_job(r);
    switch (r->value.data[0]) {
    case '{':
    case '[': return BYTES("json table");
    case '"': return BYTES("json string");
    case 't':
    case 'f': return BYTES("json boolean");
    case 'n': return BYTES("json userdata");
    default: return BYTES("json number");
    }
}

static void add_table(const struct jobs_records *records, struct bytes key, struct jobs_rows *rows)
{
    struct reader all = reader_of(buf_bytes(&records->blobs));
    struct record r;
    char text[JOBS_TEXT_MAX];
    uint32_t n = 0, size = 0;
    while (record_next(&all, &r))
        if (bytes_equal(tables_key(&r), key)) {
            n++;
            size += TABLES_SCALE * (uint32_t)r.key.size;
        }
    snprintf(text, sizeof text, "{\"n\":%u,\"size\":[%u]}", n, size);
    (void)jobs_rows_add(rows, key, bytes_str(text));
}

/* The source of JOBS_WORDS and JOBS_FAILING skips streams and JSON documents. */
static bool is_skipped(const struct jobs_plan *p, const struct record *r)
{
    return (p->kind == JOBS_WORDS || p->kind == JOBS_FAILING) &&
           (is_document(r) || bytes_equal(r->type, BYTES("stream")));
}

static void count_record(const struct jobs_plan *p, const struct record *r, struct jobs_rows *rows)
{
    struct bytes part = first_part(r->key);
    int64_t number = 0;
    switch (p->kind) {
    case JOBS_COUNT: count_in(rows, BYTES("count"), 1); break;
    case JOBS_SUM:
        if (!bytes_equal(part, BYTES("acct"))) break;
        (void)bytes_to_i64(r->value, &number);
        count_in(rows, BYTES("sum"), number);
        break;
    case JOBS_GROUP: count_in(rows, part, 1); break;
    case JOBS_PATH:
        count_in(rows, BYTES("count"), is_document(r) && !bytes_equal(r->value, BYTES("null")));
        break;
    case JOBS_BANK:
        if (is_bank(part) && part.size < r->key.size) (void)jobs_rows_add(rows, r->key, r->value);
        break;
    default:
        count_in(rows, type_in_job(r), 1);
        count_in(rows, bytes_of(r->key.data, 1), (int64_t)r->key.size);
    }
}

bool jobs_expected(const struct jobs_plan *p, const struct jobs_records *r, struct jobs_rows *rows)
{
    struct reader all = reader_of(buf_bytes(&r->blobs));
    struct record record;
    char rest[8];
    if (p->kind == JOBS_COUNT || p->kind == JOBS_PATH) count_in(rows, BYTES("count"), 0);
    if (p->kind == JOBS_SUM) count_in(rows, BYTES("sum"), 0);
    for (uint32_t i = 0; p->kind == JOBS_TASKS && i < p->tasks; i++) {
        snprintf(rest, sizeof rest, "rest%u", i % 3);
        count_in(rows, bytes_str(rest), i);
        count_in(rows, BYTES("n"), 1);
    }
    for (uint32_t calls = p->repeats_key ? rows->count : 0; calls; calls--)
        (void)jobs_rows_add(rows, BYTES(JOBS_REPEATED_KEY), BYTES("1"));
    while (p->kind != JOBS_TASKS && record_next(&all, &record)) {
        if (is_skipped(p, &record)) continue;
        if (p->kind == JOBS_FAILING && record.key.data[0] == (uint8_t)p->failing_letter)
            return false;
        if (p->kind != JOBS_TABLES)
            count_record(p, &record, rows);
        else if (!jobs_rows_find(rows, tables_key(&record)))
            add_table(r, tables_key(&record), rows);
    }
    return true;
}

static uint32_t rows_with_key(const struct jobs_rows *rows, const char *key)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < rows->count; i++) count += strcmp(rows->row[i].key, key) == 0;
    return count;
}

bool jobs_rows_equal(const struct jobs_rows *got, const struct jobs_rows *expected, char *why,
                     size_t size)
{
    for (uint32_t i = 0; i < got->count; i++) {
        const struct jobs_row *row = &got->row[i];
        const struct jobs_row *is = jobs_rows_find(expected, bytes_str(row->key));
        uint32_t times = rows_with_key(got, row->key);
        if (is && times == rows_with_key(expected, row->key) && strcmp(row->value, is->value) == 0)
            continue;
        snprintf(why, size, "the result for %s is %s%s, but the reference model expects %s",
                 row->key, row->value, times == 1 ? "" : " (again)", is ? is->value : "nothing");
        return false;
    }
    for (uint32_t i = 0; i < expected->count; i++) {
        if (jobs_rows_find(got, bytes_str(expected->row[i].key))) continue;
        snprintf(why, size, "the result lacks %s, whose expected value is %s", expected->row[i].key,
                 expected->row[i].value);
        return false;
    }
    return true;
}

/* ---- acceptable failures ---- */

static bool has(struct bytes text, const char *word)
{
    return memmem(text.data, text.size, word, strlen(word)) != NULL;
}

bool jobs_may_fail(uint32_t conditions, struct bytes reason)
{
    static const struct {
        uint32_t conditions; /* any one of these conditions explains the error */
        const char *text;
    } may[] = {
        {JOBS_HIT_FAILING_KEY, "planted"},
        {JOBS_FAULTS | JOBS_DROPPED, "no node has the job's snapshot any more"},
        {JOBS_FAULTS | JOBS_DROPPED, "there is no snapshot with that id"},
        {JOBS_FAULTS, "the snapshot's metadata could not be read"},
        {JOBS_FAULTS, "the snapshot cannot be read"},
        {JOBS_FAULTS, "the storage engine failed to read the snapshot"},
        {JOBS_FAULTS, "cannot reach node"},
        {JOBS_FAULTS, "the output of a map task was lost too many times"},
        {JOBS_FAULTS, "ERR there are 32 snapshots"},
        {JOBS_FAULTS, "the disk of this node is nearly full"},
        {JOBS_FAULTS, "TRYAGAIN"},
        {JOBS_FAULTS, "CLUSTERDOWN"},
        {JOBS_FAULTS, "TXNABORT"},
        {JOBS_FAULTS, "OOM"},
        {JOBS_FAULTS, "group 0 kept losing its leader"},
        {JOBS_BAD_BLOCKS, "the leader failed to read from its storage engine"},
        {JOBS_TOO_MANY_KEYS, "the limit for INTO"},
        {JOBS_REPEATS_KEY, "several rows have the key '" JOBS_REPEATED_KEY "'"},
        {JOBS_FOLLOWING, "READONLY this cluster is following"},
    };
    for (size_t i = 0; i < COUNT_OF(may); i++)
        if ((may[i].conditions & conditions) && has(reason, may[i].text)) return true;
    return false;
}
