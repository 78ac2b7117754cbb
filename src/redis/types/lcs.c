/* LCS: the longest common subsequence of two strings. Fills the standard dynamic programming table,
 * and then backtracks through it to produce the text or the matching ranges. */
#include "redis/types/lcs.h"
#include "base/assert.h"
#include "base/mem.h"
#include "redis/encoding/string_value.h"

#define LCS_CELLS_MAX (1u << 25) /* cells of 4 bytes, so the table is at most 128 MiB */
#define LCS_CELL_NS   8          /* cost per cell, including first use of the memory */

struct lcs_options {
    bool len, idx, with_match_len;
    int64_t min_match_len;
};

static bool parse(const struct cmd_args *a, struct lcs_options *opt, struct reply *out)
{
    *opt = (struct lcs_options){0};
    for (uint32_t i = 3; i < a->count; i++) {
        if (bytes_equal_nocase(a->v[i], "idx")) {
            opt->idx = true;
        } else if (bytes_equal_nocase(a->v[i], "len")) {
            opt->len = true;
        } else if (bytes_equal_nocase(a->v[i], "withmatchlen")) {
            opt->with_match_len = true;
        } else if (bytes_equal_nocase(a->v[i], "minmatchlen") && i + 1 < a->count) {
            if (!bytes_to_i64(a->v[++i], &opt->min_match_len)) {
                reply_error(out, ERR_NOT_INTEGER);
                return false;
            }
        } else {
            reply_error(out, ERR_SYNTAX);
            return false;
        }
    }
    if (!opt->idx || !opt->len) return true;
    reply_error(out, "ERR If you want both the length and indexes, please just use IDX.");
    return false;
}

struct lcs {
    struct bytes a, b;
    struct buf scratch[2]; /* buffers for assembling long strings */
    uint32_t *cell;        /* (a.size + 1) rows of (b.size + 1) */
};

static uint32_t *cell(const struct lcs *l, size_t i, size_t j)
{
    return &l->cell[i * (l->b.size + 1) + j];
}

static void fill(struct lcs *l)
{
    size_t width = l->b.size + 1;
    l->cell = mem_alloc((l->a.size + 1) * width * sizeof *l->cell);
    memset(l->cell, 0, width * sizeof *l->cell);
    for (size_t i = 1; i <= l->a.size; i++) {
        const uint32_t *above = l->cell + (i - 1) * width;
        uint32_t *row = l->cell + i * width;
        row[0] = 0;
        for (size_t j = 1; j <= l->b.size; j++) {
            uint32_t max = above[j] > row[j - 1] ? above[j] : row[j - 1];
            row[j] = l->a.data[i - 1] == l->b.data[j - 1] ? above[j - 1] + 1 : max;
        }
    }
}

/* Backtracks one step from (i, j), breaking ties as Redis does. Returns true if the step matched a
 * byte. */
static bool step_back(const struct lcs *l, size_t *i, size_t *j)
{
    if (l->a.data[*i - 1] == l->b.data[*j - 1]) {
        --*i;
        --*j;
        return true;
    }
    if (*cell(l, *i - 1, *j) > *cell(l, *i, *j - 1))
        --*i;
    else
        --*j;
    return false;
}

static void reply_text(const struct lcs *l, struct reply *out)
{
    size_t i = l->a.size, j = l->b.size, left = *cell(l, i, j);
    SCOPED_BUF text = {0};

    (void)buf_reserve(&text, left);
    text.size = left;
    while (i > 0 && j > 0)
        if (step_back(l, &i, &j)) text.data[--left] = l->a.data[i];
    ASSERT(left == 0);
    reply_bulk(out, buf_bytes(&text));
}

static void reply_range(size_t first, size_t size, struct reply *out)
{
    reply_array(out, 2);
    reply_i64(out, (int64_t)first);
    reply_i64(out, (int64_t)(first + size - 1));
}

/* Replies with the matching ranges, last first. The current range starts at (a, b). It is complete
 * when a step does not match or either string is exhausted. */
static void reply_runs(const struct lcs *l, const struct lcs_options *opt, struct reply *out)
{
    size_t i = l->a.size, j = l->b.size, a = 0, b = 0, size = 0, count = 0;
    SCOPED_BUF runs = {0};
    struct reply each = {&runs, out->version};

    while (i > 0 && j > 0) {
        bool matched = step_back(l, &i, &j);
        if (matched) {
            a = i;
            b = j;
            size++;
        }
        if (size == 0 || (matched && i > 0 && j > 0)) continue;
        if ((int64_t)size >= opt->min_match_len) {
            reply_array(&each, opt->with_match_len ? 3 : 2);
            reply_range(a, size, &each);
            reply_range(b, size, &each);
            if (opt->with_match_len) reply_i64(&each, (int64_t)size);
            count++;
        }
        size = 0;
    }
    reply_map(out, 2);
    reply_bulk_str(out, "matches");
    reply_array(out, count);
    buf_append_bytes(out->out, buf_bytes(&runs));
    reply_bulk_str(out, "len");
    reply_i64(out, *cell(l, l->a.size, l->b.size));
}

/* Reads both strings; a missing key is an empty string. The second lookup may delete an expired
 * key, and that write invalidates the data borrowed by the first. Both keys are therefore looked up
 * twice, because the second round cannot write. */
static bool both_strings(struct view *v, const struct cmd_args *args, struct lcs *l,
                         struct reply *out)
{
    struct object a, b;
    for (int round = 0; round < 2; round++)
        if (object_get(v, args->v[1], &a) == OBJECT_MISSED ||
            object_get(v, args->v[2], &b) == OBJECT_MISSED)
            return false;
    if (a.type > OBJECT_STRING || b.type > OBJECT_STRING) {
        reply_error(out, "ERR The specified keys must contain string values");
        return false;
    }
    return string_value_get(v, &a, &l->scratch[0], &l->a) &&
           string_value_get(v, &b, &l->scratch[1], &l->b);
}

static void run(struct view *v, struct lcs *l, const struct lcs_options *opt, struct reply *out)
{
    size_t cells = (l->a.size + 1) * (l->b.size + 1);
    if (cells > LCS_CELLS_MAX) {
        reply_failf(out, FAILURE_LIMIT,
                    "Insufficient memory, transient memory for LCS exceeds 128 MiB");
        return;
    }
    if (!view_work(v, LCS_CELL_NS * cells) || !view_allocates(v, cells * sizeof *l->cell)) return;
    fill(l);
    if (opt->idx)
        reply_runs(l, opt, out);
    else if (opt->len)
        reply_i64(out, *cell(l, l->a.size, l->b.size));
    else
        reply_text(l, out);
    mem_free(l->cell);
}

void lcs_command(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct lcs_options opt;
    struct lcs l = {0};
    if (both_strings(v, a, &l, out) && parse(a, &opt, out)) run(v, &l, &opt, out);
    buf_deinit(&l.scratch[0]);
    buf_deinit(&l.scratch[1]);
}
