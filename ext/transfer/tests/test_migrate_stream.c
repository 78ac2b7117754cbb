/* The pure parts of the applier of a live migration: the stream's parser, the translation of
 * commands, and the list of stale keys. migrate_apply.py tests the applier with real servers. */
#include "test.h"

#include "base/mem.h"
#include "ext/transfer/migrate/stream_parser.h"
#include "ext/transfer/migrate/translate.h"
#include "ring/slot.h"

#include <stdio.h>

struct line {
    struct bytes word[16];
    struct cmd_args args;
};

static struct cmd_args *split(struct line *l, const char *text)
{
    l->args = (struct cmd_args){l->word, 0};
    while (*text) {
        size_t size = strcspn(text, " ");
        l->word[l->args.count++] = bytes_of(text, size);
        text += size + (text[size] == ' ');
    }
    return &l->args;
}

static void expect_args(const struct cmd_args *a, const char *text)
{
    struct line l;
    assert_int_equal(a->count, split(&l, text)->count);
    for (uint32_t i = 0; i < a->count; i++) assert_true(bytes_equal(a->v[i], l.word[i]));
}

static enum stream_event feed(struct stream_parser *p, struct bytes in)
{
    enum stream_event event = stream_parser_next(p, &in);
    assert_true(event == STREAM_MALFORMED || in.size == 0);
    return event;
}

TEST(a_command_may_arrive_in_any_two_pieces)
{
    struct bytes in = BYTES("\n*3\r\n$3\r\nSET\r\n$0\r\n\r\n$4\r\n\r\n*1\r\n");
    struct stream_parser p = {0};
    for (size_t cut = 0; cut < in.size; cut++) {
        assert_int_equal(feed(&p, bytes_of(in.data, cut)), STREAM_NEEDS_MORE);
        assert_int_equal(feed(&p, bytes_of(in.data + cut, in.size - cut)), STREAM_COMMAND);
        expect_args(&p.args, "SET  \r\n*1");
    }
    stream_parser_deinit(&p);
}

TEST(a_malformed_stream_is_rejected_for_good)
{
    static const char *const inputs[] = {"PING\r\n",           "*0\r\n",
                                         "*1\r\n$-1\r\n",      "*1\r\n:1\r\n",
                                         "*1\r\n$1\r\nab\r\n", "*1111111111111111111111111"};
    for (size_t i = 0; i < sizeof inputs / sizeof *inputs; i++) {
        struct stream_parser p = {0};
        assert_int_equal(feed(&p, bytes_str(inputs[i])), STREAM_MALFORMED);
        assert_int_equal(feed(&p, BYTES("*1\r\n$4\r\nPING\r\n")), STREAM_MALFORMED);
        stream_parser_deinit(&p);
    }
}

TEST(a_huge_argument_is_cut_and_later_keys_are_kept)
{
    struct stream_parser p = {0};
    void *mebibyte = mem_zalloc(1 << 20);
    feed(&p, BYTES("*5\r\n$4\r\nMSET\r\n$1\r\na\r\n$536870912\r\n"));
    for (int i = 0; i < 512; i++) feed(&p, bytes_of(mebibyte, 1 << 20));
    assert_int_equal(feed(&p, BYTES("\r\n$1\r\nb\r\n$1\r\nv\r\n")), STREAM_COMMAND);
    assert_int_equal(p.size, STREAM_CUT);
    assert_true(bytes_equal(p.args.v[3], BYTES("b")) && p.data.capacity < 1 << 20);
    mem_free(mebibyte);
    stream_parser_deinit(&p);
}

TEST(arguments_beyond_the_limit_are_dropped)
{
    struct stream_parser p = {0};
    feed(&p, BYTES("*1000002\r\n$3\r\nDEL\r\n"));
    for (uint32_t i = 0; i < STREAM_ARGS_MAX; i++) feed(&p, BYTES("$0\r\n\r\n"));
    assert_int_equal(feed(&p, BYTES("$1\r\nk\r\n")), STREAM_COMMAND);
    assert_true(p.size == STREAM_PARTIAL && p.args.count == STREAM_ARGS_MAX);
    assert_false(translate_has_leading_keys(&p.args));
    stream_parser_deinit(&p);
}

TEST(commands_are_classified_and_rewritten)
{
    static const struct {
        const char *in;
        enum translation translation;
        const char *out;
    } cases[] = {
        {"XADD x MAXLEN = 9 LIMIT 5 1-1 limit *", TRANSLATE_WRITE, "XADD x MAXLEN = 9 1-1 limit *"},
        {"xtrim limit minid = 5 limit 0 acked", TRANSLATE_WRITE, "xtrim limit minid = 5 acked"},
        {"XADD x IDMP * * 1-1 f v", TRANSLATE_WRITE},
        {"XADD x NOMKSTREAM IDMPAUTO p MAXLEN ~ 5 * f v", TRANSLATE_IGNORE},
        {"SET k ifeq PXAT 5", TRANSLATE_WRITE},
        {"SET k v IFEQ old", TRANSLATE_WRITE},
        {"SET k v IFEQ", TRANSLATE_UNRELIABLE},
        {"SET k v IFEQ KEEPTTL", TRANSLATE_UNRELIABLE},
        {"SORT s BY w* ALPHA STORE d", TRANSLATE_UNRELIABLE},
        {"RESTORE-ASKING k 0 x", TRANSLATE_WRITE, "RESTORE k 0 x"},
        {"PUBLISH __sentinel__:hello x", TRANSLATE_IGNORE},
        {"CLUSTER FLUSHSLOT 7 ASYNC", TRANSLATE_FLUSH},
        {"TRIMSLOTS RANGES 1 0 5", TRANSLATE_SLOT_MOVE},
        {"FT._CREATEIFNX i SCHEMA f TAG", TRANSLATE_INDEX, "FT.CREATE i SCHEMA f TAG"},
        {"_FT._DROPINDEXIFX i _FORCEKEEPDOCS", TRANSLATE_INDEX, "FT.DROPINDEX i"},
        {"FT._ALTERIFNX i SCHEMA ADD g TAG", TRANSLATE_INDEX, "FT.ALTER i SCHEMA ADD g TAG"},
        {"_FT._ALIASADDIFNX a i", TRANSLATE_INDEX, "FT.ALIASADD a i"},
        {"FT.SYNUPDATE i g car auto", TRANSLATE_UNKNOWN},
        {"SYNOD FOLLOW STOP", TRANSLATE_UNKNOWN},
        {"CONFIG SET requirepass x", TRANSLATE_UNKNOWN},
        {"EVAL return 0", TRANSLATE_UNKNOWN},
    };
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct line l;
        assert_int_equal(translate_command(split(&l, cases[i].in), false), cases[i].translation);
        expect_args(&l.args, cases[i].out ? cases[i].out : cases[i].in);
    }
}

/* `expected` has each entry as DATABASE:NAME, followed by a space. */
static void expect_stale(const struct stale_keys *s, const char *expected)
{
    struct buf text = {0};
    struct stale_key key;
    for (size_t at = 0; stale_keys_next(s, &at, &key);)
        buf_printf(&text, "%d:%.*s ", (int)key.database, (int)key.name.size, key.name.data);
    buf_u8(&text, 0);
    assert_string_equal((char *)text.data, expected);
    buf_deinit(&text);
}

TEST(staleness_follows_the_data_through_commands)
{
    struct stale_keys s = {0};
    struct line l;
    translate_track_skipped(&s, 0, split(&l, "ARSET a 0 x"));
    assert_true(translate_track_write(&s, 1, split(&l, "INCR a")));
    assert_false(translate_track_write(&s, 0, split(&l, "SUNIONSTORE b other a")));
    assert_false(translate_track_write(&s, 0, split(&l, "MOVE b 2")));
    expect_stale(&s, "0:a 0:b 2:b ");
    assert_true(translate_track_write(&s, 0, split(&l, "DEL b other")));
    translate_track_swapdb(&s, split(&l, "SWAPDB 2 3"));
    expect_stale(&s, "0:a 3:b ");
    struct flush_scope scope = translate_flush(split(&l, "FLUSHDB"), 3, NULL);
    translate_track_flush(&s, &scope);
    expect_stale(&s, "0:a ");
    assert_int_equal(s.unlisted, 0);
    translate_track_skipped(&s, 0, split(&l, "FT.ALTER index SCHEMA ADD f TEXT"));
    assert_int_equal(s.unlisted, 1);
}

TEST(a_shard_affects_only_its_own_slots)
{
    bool slots[SLOT_COUNT] = {0};
    struct line l;
    slots[slot_of(BYTES("own"))] = true;
    struct flush_scope scope = translate_flush(split(&l, "FLUSHALL"), 0, slots);
    assert_true(flush_scope_has(&scope, 0, BYTES("own")));
    assert_false(flush_scope_has(&scope, 0, BYTES("foreign")));
    assert_false(translate_leaves_slots(split(&l, "SET own foreign"), slots));
    assert_true(translate_leaves_slots(split(&l, "SET foreign own"), slots));
}

TEST(a_full_list_counts_its_overflow_and_survives_encoding)
{
    struct stale_keys s = {.cause = "why"}, decoded;
    struct buf encoded = {0};
    char name[200];
    for (int i = 0; i < 300; i++) {
        (void)snprintf(name, sizeof name, "%0150d", i);
        stale_keys_add(&s, (struct stale_key){(uint64_t)i, i & 1, bytes_str(name)});
    }
    assert_true(s.unlisted > 0 && stale_keys_total(&s) == 300);
    stale_keys_encode(&s, &encoded);
    assert_true(stale_keys_decode(&decoded, buf_bytes(&encoded)));
    assert_memory_equal(&decoded, &s, sizeof s);
    assert_false(stale_keys_decode(&decoded, bytes_of(encoded.data, encoded.size - 1)));
    buf_deinit(&encoded);
}
