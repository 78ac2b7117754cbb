/* libFuzzer target for the replication stream of a live migration. Parsing in pieces, whose size is
 * the first byte, must give the same commands as parsing at once. Each command is then translated
 * and tracked in a list of stale keys, which must survive its encoding. */
#include "base/assert.h"
#include "base/mem.h"
#include "ext/transfer/migrate/stream_parser.h"
#include "ext/transfer/migrate/translate.h"
#include "ring/slot.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void track(struct stale_keys *stale, struct cmd_args *a)
{
    static const bool no_slots[SLOT_COUNT];
    struct bytes storage[TRANSLATE_FUNCTION_ARGS_MAX];
    enum translation translation = translate_command(a, a->count & 1);
    (void)translate_leaves_slots(a, no_slots);
    (void)translate_has_leading_keys(a);
    if (translation == TRANSLATE_WRITE && stale->count) {
        (void)translate_track_write(stale, 0, a);
    } else if (translation == TRANSLATE_FLUSH) {
        struct flush_scope scope = translate_flush(a, 0, NULL);
        translate_track_flush(stale, &scope);
    } else if (translation == TRANSLATE_SWAPDB) {
        translate_track_swapdb(stale, a);
    } else if (translation == TRANSLATE_FUNCTION) {
        translate_function(a, storage);
    } else {
        translate_track_skipped(stale, 0, a);
    }
}

/* Appends a description of every event to `log`. */
static void parse(struct bytes in, size_t piece_max, struct stale_keys *stale, struct buf *log)
{
    struct stream_parser p = {0};
    enum stream_event event = STREAM_NEEDS_MORE;
    for (size_t at = 0; at < in.size && event != STREAM_MALFORMED;) {
        size_t size = in.size - at < piece_max ? in.size - at : piece_max;
        void *copy = mem_dup(in.data + at, size);
        struct bytes piece = bytes_of(copy, size);
        event = stream_parser_next(&p, &piece);
        mem_free(copy);
        at += size - piece.size;
        if (event == STREAM_MALFORMED) buf_u8(log, 0);
        if (event != STREAM_COMMAND) continue;
        buf_u64(log, at);
        for (uint32_t i = 0; i < p.args.count; i++) buf_blob(log, p.args.v[i]);
        struct cmd_args a = p.args;
        if (stale) track(stale, &a);
    }
    stream_parser_deinit(&p);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    if (size == 0) return 0;
    struct bytes in = bytes_of(data + 1, size - 1);
    struct stale_keys *stale = mem_zalloc(sizeof *stale);
    struct buf whole = {0}, pieces = {0}, encoded = {0};
    parse(in, SIZE_MAX, stale, &whole);
    parse(in, data[0] + 1u, NULL, &pieces);
    ASSERT(bytes_equal(buf_bytes(&whole), buf_bytes(&pieces)));
    uint64_t total = stale_keys_total(stale);
    stale_keys_encode(stale, &encoded);
    ASSERT(stale_keys_decode(stale, buf_bytes(&encoded)) && stale_keys_total(stale) == total);
    (void)stale_keys_decode(stale, in);
    buf_deinit(&whole);
    buf_deinit(&pieces);
    buf_deinit(&encoded);
    mem_free(stale);
    return 0;
}
