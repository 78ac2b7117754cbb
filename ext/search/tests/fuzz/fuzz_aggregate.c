/* libFuzzer target for FT.AGGREGATE. The input has one argument on each line, and then optionally
 * a zero byte and a forged answer of a group. A failure must have an error text or a refusal, and
 * the reply must be the same whether one group or three hold the documents. */
#include "ext/search/search_run.h"
#include "ring/slot.h"

#include <stdlib.h>

#define WORDS_MAX 64

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static const char *const documents[] = {"hset a t x n 1 s 1,2", "hset b t x n -2.5e200",
                                        "hset c t y s b,,c"};

static enum view_result get_nothing(void *ctx, struct bytes key, struct bytes *value)
{
    (void)ctx, (void)key, (void)value;
    return VIEW_ABSENT;
}

static enum view_result range_of_nothing(void *ctx, struct bytes lo, struct bytes hi, bool reverse,
                                         view_each *each, void *each_ctx)
{
    (void)ctx, (void)lo, (void)hi, (void)reverse, (void)each, (void)each_ctx;
    return VIEW_ABSENT;
}

static void split(struct bytes text, int separator, struct cmd_args *a)
{
    for (size_t at = 0; at < text.size && a->count < WORDS_MAX; at++) {
        size_t start = at;
        while (at < text.size && text.data[at] != separator) at++;
        a->v[a->count++] = bytes_of(text.data + start, at - start);
    }
}

static void begin(struct view *v)
{
    static const struct view_source empty = {get_nothing, range_of_nothing, NULL};
    struct buf reply = {0};
    view_init(v);
    view_begin(v, &empty, 0, 0, 0, 0, SLOT_COUNT);
    for (size_t i = 0; i < 3; i++) {
        struct cmd_args a = {(struct bytes[WORDS_MAX]){{0}}, 0};
        split(bytes_str(documents[i]), ' ', &a);
        command_run(command_find(&a, &(bool){false}), v, &a, &(struct reply){&reply, 2});
    }
    buf_deinit(&reply);
    v->work_max = 5000000, v->memory_max = 4 << 20;
}

static bool finish(struct search_run *r, bool succeeded)
{
    if (!succeeded && !r->error.size && !r->search.view->missed) abort();
    search_run_deinit(r);
    return succeeded && !r->search.view->missed;
}

static bool answer(const struct search *s, size_t from, size_t to, struct buf *out)
{
    struct search_run r = {.search = *s, .request.command = SEARCH_FT_AGGREGATE};
    bool ok = search_run_parse(&r);
    for (size_t i = from; ok && i < to; i++)
        ok = r.ops->visit(&r.search, r.state, &(struct search_hit){bytes_of(documents[i] + 5, 1)});
    return finish(&r, ok && r.ops->flush(&r.search, r.state, out));
}

static bool run(const struct schema *schema, struct cmd_args args, size_t per_group,
                struct bytes forged, struct buf *reply)
{
    struct view v;
    begin(&v);
    struct search s = {&v, args, schema};
    struct search_run r = {.search = s, .request.command = SEARCH_FT_AGGREGATE};
    struct buf part = {0};
    bool ok = search_run_parse(&r), answered = true;
    for (size_t to = 3; ok && answered && to; to -= per_group) {
        buf_clear(&part);
        answered = answer(&s, to - per_group, to, &part);
        ok = !answered || r.ops->merge(&r.search, r.state, buf_bytes(&part));
    }
    ok = ok && (!forged.size || r.ops->merge(&r.search, r.state, forged));
    ok = finish(&r, ok && r.ops->reply(&r.search, r.state, &(struct reply){reply, 2})) && answered;
    buf_deinit(&part);
    view_deinit(&v);
    return ok;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct cmd_args words = {(struct bytes[WORDS_MAX]){{0}}, 0};
    struct buf definition = {0}, one = {0}, three = {0};
    split(BYTES("ix SCHEMA t TAG n NUMERIC s TEXT"), ' ', &words);
    for (uint32_t i = 0; i < words.count; i++) buf_blob(&definition, words.v[i]);
    struct schema *schema = schema_parse(buf_bytes(&definition), &one);

    size_t length = strnlen((const char *)data, size);
    struct bytes forged =
        length < size ? bytes_of(data + length + 1, size - length - 1) : BYTES("");
    words.count = 0;
    split(BYTES("ft.aggregate ix *"), ' ', &words);
    split(bytes_of(data, length), '\n', &words);
    if (run(schema, words, 3, forged, &one) && !forged.size &&
        run(schema, words, 1, forged, &three) && !bytes_equal(buf_bytes(&one), buf_bytes(&three)))
        abort();

    schema_free(schema);
    buf_deinit(&definition), buf_deinit(&one), buf_deinit(&three);
    return 0;
}
