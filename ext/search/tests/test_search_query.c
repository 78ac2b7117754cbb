/* Tests of FT.SEARCH: its query language, scores, order and view of a transaction's writes. Each
 * command runs on a cluster with one group and on one with 16, whose replies must be identical. */
#include "node/cluster.h"

#include "base/mem.h"
#include "base/prng.h"
#include "node/core/core.h"
#include "ext/search/search_run.h"

#include <math.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#define LAYOUTS 2

struct pair {
    struct cluster cluster[LAYOUTS];
    struct client *client[LAYOUTS];
    struct buf line, reply, text[LAYOUTS];
};

static struct pair *pair_open(void)
{
    struct pair *p = mem_zalloc(sizeof *p);
    for (int i = 0; i < LAYOUTS; i++) {
        cluster_init_large(&p->cluster[i], 1, i ? 16 : 1, 1);
        p->client[i] = client_open(&p->cluster[i], 0);
    }
    return p;
}

static void pair_close(struct pair *p)
{
    for (int i = 0; i < LAYOUTS; i++) cluster_deinit(&p->cluster[i]), buf_deinit(&p->text[i]);
    buf_deinit(&p->line), buf_deinit(&p->reply);
    mem_free(p);
}

/* Writes the scalars of a reply, separated by spaces. No value in these tests has a line end. */
static void flatten(struct bytes reply, struct buf *out)
{
    buf_clear(out);
    for (const uint8_t *at = reply.data, *end = at + reply.size, *cr; at < end; at = cr + 2) {
        if (*at == '$' && at[1] != '-') at = memchr(at, '\n', (size_t)(end - at));
        cr = memchr(at, '\r', (size_t)(end - at));
        if (*at == '*' || *at == '%') continue;
        if (out->size) buf_u8(out, ' ');
        buf_append(out, at + 1, (size_t)(cr - at - 1));
    }
    buf_u8(out, 0);
}

static const char *send_line(struct pair *p, struct bytes line)
{
    for (int i = 0; i < LAYOUTS; i++) {
        client_send(p->client[i], line), client_send(p->client[i], BYTES("\r\n"));
        flatten(client_reply(p->client[i], &p->reply), &p->text[i]);
    }
    assert_string_equal((char *)p->text[0].data, (char *)p->text[1].data);
    return (char *)p->text[0].data;
}

__attribute__((format(printf, 2, 3))) static const char *run(struct pair *p, const char *format,
                                                             ...)
{
    char line[1024];
    va_list args;
    va_start(args, format);
    (void)vsnprintf(line, sizeof line, format, args);
    va_end(args);
    return send_line(p, bytes_str(line));
}

#define EXPECT(line, reply) assert_string_equal(run(p, "%s", line), reply)
/* Expects the total and the keys of a query, in the order of the field n. */
#define FINDS(dialect, query, reply)                                                               \
    assert_string_equal(run(p, "FT.SEARCH ix '%s' NOCONTENT SORTBY n DIALECT %d", query, dialect), \
                        reply)
#define FAILS(line, part) expect_error(run(p, "%s", line), part)

static void expect_error(const char *reply, const char *part)
{
    if (!strstr(reply, part)) fail_msg("'%s' lacks '%s'", reply, part);
}

static void pass_time(struct pair *p, uint64_t ms)
{
    for (int i = 0; i < LAYOUTS; i++) cluster_run(&p->cluster[i], ms);
}

static void add_trees(struct pair *p)
{
    EXPECT("FT.CREATE ix SCHEMA title TEXT WEIGHT 2 body TEXT t TAG n NUMERIC g GEO "
           "v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2",
           "OK");
    /* The vectors are 2, 3 and 8. */
    EXPECT("HSET a title 'red oak' body 'tall trees of the north' t x,big-cat n 1 g 10,50 "
           "v \"\\x00\\x00\\x00\\x40\"",
           "6");
    EXPECT("HSET b title oak body 'oak oak walking slowly' t y n 2.5 g 10.1,50 "
           "v \"\\x00\\x00\\x40\\x40\"",
           "6");
    EXPECT("HSET c title pine body 'red walk' t 'x, Big Cat' n 3 v \"\\x00\\x00\\x00\\x41\"", "5");
}

#define ORIGIN "PARAMS 2 q \"\\x00\\x00\\x00\\x00\" DIALECT 2"

TEST(the_dialects_bind_operators_differently)
{
    struct pair *p = pair_open();
    add_trees(p);
    FINDS(1, "-oak red", "2 b c");
    FINDS(2, "-oak red", "1 c");
    FINDS(1, "-oak -north", "1 c");
    FINDS(1, "@title:oak tall", "0");
    FINDS(2, "@title:oak tall", "1 a");
    FINDS(1, "@t:{y} @n:[2 3] | pine", "1 b");
    FINDS(2, "@t:{y} @n:[2 3] | pine", "2 b c");
    FINDS(1, "@absent:{x}", "0");
    FAILS("FT.SEARCH ix @absent:{x} DIALECT 2", "Unknown field 'absent'");
    FAILS("FT.SEARCH ix @a.b.c:{x} DIALECT 2", "Unknown field 'a.b.c'");
    pair_close(p);
}

TEST(each_kind_of_clause_finds_its_documents)
{
    struct pair *p = pair_open();
    add_trees(p);
    FINDS(2, "@t:{big\\-cat | big cat}", "2 a c");
    FINDS(2, "@t:{BI*} -@t:{\"big-cat\"}", "1 c");
    FINDS(2, "@n:[(1 +inf] @n!=3", "1 b");
    FINDS(2, "@n<=1 | @n==3", "2 a c");
    FINDS(2, "@g:[10 50 7 km]", "1 a");
    FINDS(2, "@g:[10 50 7.2 km]", "2 a b");
    FINDS(2, "walks", "2 b c");
    FINDS(2, "\"walk\"", "1 c");
    FINDS(2, "walki*", "1 b");
    FINDS(2, "*alk", "1 c");
    FINDS(2, "*alk* @t:{*cat | *y*}", "2 b c");
    FINDS(2, "@title|body:red ~pine", "2 a c");
    FINDS(2, "\"trees north\"", "1 a");
    FINDS(2, "the", "0");
    FINDS(2, "(slowly walks)=>{$slop: 0}", "1 b");
    FINDS(2, "(slowly walks)=>{$slop: 0; $inorder: true}", "0");
    EXPECT("FT.SEARCH ix 'tall north' NOCONTENT SLOP 0", "0");
    EXPECT("FT.SEARCH ix 'tall north' NOCONTENT SLOP 1 INORDER", "1 a");
    EXPECT("FT.SEARCH ix walk NOCONTENT VERBATIM", "1 c");
    EXPECT("FT.SEARCH ix red NOCONTENT INFIELDS 1 body", "1 c");
    EXPECT("FT.SEARCH ix red NOCONTENT INKEYS 3 a b a", "1 a");
    EXPECT("FT.SEARCH ix * NOCONTENT FILTER n (1 9 GEOFILTER g 10 50 100 km", "1 b");
    pair_close(p);
}

TEST(the_nearest_neighbours_are_chosen_after_the_filter)
{
    struct pair *p = pair_open();
    add_trees(p);
    EXPECT("FT.SEARCH ix '*=>[KNN 2 @v $q]' RETURN 1 __v_score " ORIGIN,
           "2 a __v_score 4 b __v_score 9");
    EXPECT("FT.SEARCH ix '@t:{x}=>[KNN 2 @v $q AS d]' RETURN 1 d SORTBY d DESC " ORIGIN,
           "2 c d 64 a d 4");
    EXPECT("FT.SEARCH ix '-@n:[1 1]=>[KNN 1 @v $q EF_RUNTIME 5]' NOCONTENT " ORIGIN, "1 b");
    EXPECT("FT.SEARCH ix 'pine | @v:[VECTOR_RANGE 4 $q]=>{$YIELD_DISTANCE_AS: d}' RETURN 1 d "
           "SORTBY d " ORIGIN,
           "2 a d 4 c");
    pair_close(p);
}

TEST(the_faults_of_redisearch_are_not_copied)
{
    struct pair *p = pair_open();
    add_trees(p);
    FINDS(2, "\"oak tall\"", "0");
    FINDS(2, "\"pine walk\"", "0"); /* positions 1 and 2, but of different fields */
    FINDS(2, "\"oak oak\"", "1 b");
    FINDS(1, "@t:{x} | @t:{y}", "3 a b c");
    EXPECT("RENAME a b", "OK");
    FINDS(2, "oak", "1 b");

    EXPECT("FT.CREATE js ON JSON SCHEMA $.n AS n NUMERIC", "OK");
    EXPECT("JSON.SET j1 $ '{\"n\":null}'", "OK");
    EXPECT("JSON.SET j2 $ '{\"n\":-5}'", "OK");
    EXPECT("FT.SEARCH js * NOCONTENT SORTBY n", "2 j2 j1");
    EXPECT("FT.SEARCH js * NOCONTENT SORTBY n DESC", "2 j2 j1");
    pair_close(p);
}

TEST(fields_are_returned_in_the_form_of_the_dialect)
{
    struct pair *p = pair_open();
    EXPECT("FT.CREATE js ON JSON SCHEMA $.n AS n NUMERIC $.t[*] AS t TAG", "OK");
    EXPECT("JSON.SET j $ '{\"n\":0.1234567890123456,\"t\":[\"a\",\"b\"],\"ok\":true}'", "OK");
    EXPECT("FT.SEARCH js * RETURN 7 n t $.ok AS ok $.t $.absent",
           "1 j n 0.123456789012 t a ok 1 $.t [\"a\",\"b\"]");
    EXPECT("FT.SEARCH js * RETURN 2 t $.ok DIALECT 3", "1 j t [\"a\",\"b\"] $.ok [true]");
    EXPECT("FT.SEARCH js * NOCONTENT SORTBY t WITHSORTKEYS", "1 j $a");
    for (int i = 0; i < LAYOUTS; i++) {
        client_sendf(p->client[i], "HELLO 3");
        (void)client_reply(p->client[i], &p->reply);
    }
    EXPECT("FT.SEARCH js * RETURN 1 t WITHSCORES",
           "attributes format STRING results id j score 0 extra_attributes t a values "
           "total_results 1 warning");
    pair_close(p);
}

TEST(a_query_in_another_language_finds_the_word_itself)
{
    struct pair *p = pair_open();
    add_trees(p);
    EXPECT("FT.SEARCH ix pine NOCONTENT LANGUAGE spanish", "1 c");
    pair_close(p);
}

TEST(a_vector_may_follow_a_null_among_the_matches_of_its_path)
{
    struct pair *p = pair_open();
    EXPECT("FT.CREATE ix ON JSON SCHEMA $[*] AS v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 "
           "DISTANCE_METRIC L2",
           "OK");
    EXPECT("JSON.SET a $ [null,[2]]", "OK");
    EXPECT("FT.SEARCH ix '*=>[KNN 1 @v $q]' NOCONTENT " ORIGIN, "1 a");
    pair_close(p);
}

TEST(a_document_with_several_vectors_has_the_distance_of_the_nearest)
{
    struct pair *p = pair_open();
    EXPECT("FT.CREATE ix ON JSON SCHEMA $[*] AS v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 "
           "DISTANCE_METRIC L2",
           "OK");
    EXPECT("JSON.MSET a $ [[9],[1],[2]] b $ [[3]] c $ [[5],[4]]", "OK");
    for (int cached = 0; cached < 2; cached++, pass_time(p, 100))
        EXPECT("FT.SEARCH ix '*=>[KNN 2 @v $q AS d]' RETURN 1 d " ORIGIN, "2 a d 1 b d 9");
    EXPECT("JSON.SET a $ [[9]]", "OK");
    EXPECT("FT.SEARCH ix '*=>[KNN 2 @v $q AS d]' RETURN 1 d " ORIGIN, "2 b d 9 c d 16");
    EXPECT("FT.SEARCH ix '@v:[VECTOR_RANGE 30 $q]' NOCONTENT " ORIGIN, "2 b c");
    pair_close(p);
}

TEST(fuzzy_words_match_within_their_distance)
{
    struct pair *p = pair_open();
    add_trees(p);
    FINDS(2, "%oaks%", "2 a b");
    FINDS(2, "%pane% | %nort%", "2 a c");
    FINDS(2, "%wulks%", "0");
    FINDS(2, "%%wulks%%", "1 c");
    FINDS(2, "@title:%rad%", "1 a");
    FINDS(2, "-%rad%", "1 b");
    pair_close(p);
}

TEST(highlight_and_summarize_mark_the_words_of_the_query)
{
    struct pair *p = pair_open();
    add_trees(p);
    EXPECT("FT.SEARCH ix walk RETURN 1 body HIGHLIGHT SORTBY n",
           "2 b body oak oak <b>walking</b> slowly c body red <b>walk</b>");
    EXPECT("FT.SEARCH ix 'oak -pine slow*' RETURN 2 title body HIGHLIGHT FIELDS 1 body TAGS [ ] "
           "DIALECT 2",
           "1 b title oak body [oak] [oak] walking [slowly]");
    EXPECT("HSET c body 'one two three four five six seven eight nine ten'", "0");
    EXPECT("FT.SEARCH ix six RETURN 1 body SUMMARIZE FRAGS 1 LEN 3 SEPARATOR | HIGHLIGHT",
           "1 c body five <b>six</b> seven|");
    FAILS("FT.SEARCH ix oak HIGHLIGHT FIELDS 1 absent", "absent");
    pair_close(p);
}

TEST(the_score_field_multiplies_the_score)
{
    struct pair *p = pair_open();
    EXPECT("FT.CREATE ix SCORE 0.5 SCORE_FIELD rank SCHEMA x TEXT", "OK");
    run(p, "HSET a x oak rank 0.25"), run(p, "HSET b x oak"), run(p, "HSET c x oak rank 1");
    EXPECT("FT.SEARCH ix oak NOCONTENT", "3 c b a");
    EXPECT("HSET a rank 0.75", "0");
    EXPECT("FT.SEARCH ix oak NOCONTENT WITHSCORES SCORER DOCSCORE", "3 c 1 a 0.75 b 0.5");
    pair_close(p);
}

TEST(errors_name_the_unsupported_syntax_or_the_limit)
{
    struct pair *p = pair_open();
    add_trees(p);
    FAILS("FT.SEARCH ix \"w'o?k'\" DIALECT 2", "wildcards");
    run(p, "HSET long t %0128d", 7);
    FAILS("FT.SEARCH ix @t:{*7}", "128 bytes or more");
    FAILS("FT.SEARCH ix -@t:{*7}", "128 bytes or more");
    FINDS(2, "@t:{*cat} -@n:[3 3] -(-@n:[0 9])", "1 a"); /* a scan, in which `long` cannot match */
    FAILS("FT.SEARCH ix oak WITHSCORES SORTBY n SCORER BM25STD.NORM", "order of the scores");
    FAILS("FT.AGGREGATE ix oak ADDSCORES SCORER BM25STD.NORM", "order of the scores");
    FAILS("FT.SEARCH ix oak WITHPAYLOADS", "'WITHPAYLOADS'");
    FAILS("FT.SEARCH ix oak SCORER HAMMING", "SCORER HAMMING is not supported");
    FAILS("FT.SEARCH ix @t:{a-b}", "put a backslash");
    FAILS("FT.SEARCH ix '*=>[KNN 1 @v $q]' PARAMS 2 q abcd", "needs DIALECT 2");
    FAILS("FT.SEARCH ix '*=>[KNN 1 @v $q]' PARAMS 2 q abc DIALECT 2", "has 3 bytes");
    FAILS("FT.SEARCH ix * LIMIT 0 1000001", "1000000");
    FAILS("EVAL \"return redis.call('FT.SEARCH', 'ix', '$p $p', 'PARAMS', 2, 'p', "
          "string.rep('a', 600000), 'DIALECT', 2)\" 0",
          "exceed 1 MiB");
    FAILS(
        "EVAL \"return redis.call('FT.SEARCH', 'ix', '*', 'INKEYS', 1, string.rep('a', 2^21))\" 0",
        "exceed 2 MiB");
    FAILS("FT.SEARCH ix * SORTBY v", "not a vector");
    const char *const parts[][2] = {
        {"(", "levels deep"}, {"-", "levels deep"}, {"b ", "32768 terms"}};
    for (size_t i = 0; i < sizeof parts / sizeof *parts; i++) {
        buf_clear(&p->line);
        buf_printf(&p->line, "FT.SEARCH ix '");
        for (int n = 0; n < 12000; n++) buf_printf(&p->line, "%s", parts[i][0]);
        buf_u8(&p->line, '\'');
        expect_error(send_line(p, buf_bytes(&p->line)), parts[i][1]);
    }
    pair_close(p);
}

static void expect_scores(const char *reply, const char *keys, const double *scores)
{
    char *at = strchr(reply, ' ');
    for (; *keys; keys++, scores++) {
        assert_int_equal(at[1], *keys);
        assert_true(fabs(strtod(at + 2, &at) - *scores) < 1e-6);
    }
    assert_int_equal(*at, 0);
}

/* The documents have 5, 5 and 3 words, so k1 * (1 - b + b * length / mean) is 1.338462 for a and b,
 * and 0.923077 for c. The idf is ln(1.6) for a word in two documents, and ln(8/3) for one in one.
 */
TEST(scores_equal_bm25_computed_by_hand)
{
    struct pair *p = pair_open();
    add_trees(p);
    /* oak: 0.470004 * f * 2.2 / (f + 1.338462), with f = 2 + 2 in b and f = 2 in a. */
    expect_scores(run(p, "FT.SEARCH ix oak NOCONTENT WITHSCORES"), "ba",
                  (double[]){0.7747610, 0.6194518});
    /* red: f = 2 in a and 1 in c. pine: 0.980829 * 2 * 2.2 / 2.923077, and then halved. */
    expect_scores(run(p, "FT.SEARCH ix 'red ~pine=>{$weight: 0.5}' NOCONTENT WITHSCORES DIALECT 2"),
                  "ca", (double[]){0.5376842 + 0.7382031, 0.6194518});
    EXPECT("FT.SEARCH ix @t:{x} NOCONTENT WITHSCORES", "2 a 0 c 0");
    pair_close(p);
}

/* The documents a and b have 5 words each. */
TEST(the_other_scorers_follow_their_formulas)
{
    struct pair *p = pair_open();
    const char *search = "FT.SEARCH ix %s NOCONTENT WITHSCORES SCORER %s";
    add_trees(p);
    expect_scores(run(p, search, "oak", "BM25"), "ba", (double[]){0.7747610, 0.6194518});
    expect_scores(run(p, search, "oak", "BM25STD.TANH"), "ba",
                  (double[]){tanh(0.7747610 / 4), tanh(0.6194518 / 4)});
    expect_scores(run(p, search, "oak", "BM25STD.NORM"), "ba",
                  (double[]){1, 0.6194518 / 0.7747610});
    expect_scores(run(p, search, "oak LIMIT 1 1", "BM25STD.NORM"), "a",
                  (double[]){0.6194518 / 0.7747610});
    expect_scores(run(p, search, "oak", "TFIDF"), "ba",
                  (double[]){0.470004 * 4 / 5, 0.470004 * 2 / 5});
    EXPECT("FT.SEARCH ix oak|red|tall NOCONTENT WITHSCORES SCORER DISMAX", "3 b 4 a 2 c 1");
    EXPECT("FT.SEARCH ix 'oak red' NOCONTENT WITHSCORES SCORER DISMAX", "1 a 4");
    pair_close(p);
}

TEST(vectors_of_integers_have_one_byte_for_each_dimension)
{
    struct pair *p = pair_open();
    EXPECT("FT.CREATE ix SCHEMA v AS s VECTOR FLAT 6 TYPE INT8 DIM 2 DISTANCE_METRIC L2 "
           "v AS u VECTOR HNSW 6 TYPE UINT8 DIM 2 DISTANCE_METRIC L2",
           "OK");
    EXPECT("HSET a v \"\\xff\\x02\"", "1");
    EXPECT("FT.SEARCH ix '*=>[KNN 1 @s $q AS d]' RETURN 1 d PARAMS 2 q \"\\x01\\x00\" DIALECT 2",
           "1 a d 8");
    EXPECT("FT.SEARCH ix '*=>[KNN 1 @u $q AS d]' RETURN 1 d PARAMS 2 q \"\\x01\\x00\" DIALECT 2",
           "1 a d 64520");
    pair_close(p);
}

TEST(tagvals_lists_each_tag_of_the_live_documents_once)
{
    struct pair *p = pair_open();
    struct buf many = buf_copy(BYTES("HSET many t 0"));
    add_trees(p);
    run(p, "HSET gone t old"), run(p, "PEXPIRE gone 1"), pass_time(p, 3);
    run(p, "HSET odd t \"\\x01Z\"");
    EXPECT("FT.TAGVALS ix t", "x y \1z big cat big-cat");
    FAILS("FT.TAGVALS ix n", "Not a tag field");
    FAILS("FT.TAGVALS ix nope", "No such field");
    for (int i = 1; i < 3000; i++) buf_printf(&many, ",%d", i); /* a record with detached terms */
    send_line(p, buf_bytes(&many)), pass_time(p, 300);
    assert_non_null(strstr(run(p, "FT.TAGVALS ix t"), " 2998 2999 "));
    run(p, "HSET long t %0128d", 7);
    FAILS("FT.TAGVALS ix t", "128 bytes or more");
    buf_deinit(&many);
    pair_close(p);
}

/* Compares the last reply of a transaction with that of the same search afterwards. */
static void expect_same_after_exec(struct pair *p, const char *search, const char *start)
{
    EXPECT(search, "QUEUED");
    char *inside = mem_strdup(run(p, "EXEC"));
    const char *after = run(p, "%s", search);
    assert_true(strlen(inside) > strlen(after));
    assert_string_equal(inside + strlen(inside) - strlen(after), after);
    assert_memory_equal(after, start, strlen(start));
    assert_int_equal(inside[strlen(inside) - strlen(after) - 1], ' ');
    mem_free(inside);
}

TEST(a_search_sees_the_writes_of_its_transaction)
{
    struct pair *p = pair_open();
    add_trees(p);
    run(p, "MULTI"), run(p, "HSET a title birch"), run(p, "HSET d body 'oak leaves' n 4");
    expect_same_after_exec(p, "FT.SEARCH ix oak WITHSCORES RETURN 1 n", "2 b");
    run(p, "MULTI"), run(p, "DEL a"), run(p, "HSET e n 5"), run(p, "HSET c n 9");
    expect_same_after_exec(p, "FT.SEARCH ix * RETURN 1 n LIMIT 0 2", "4 b n 2.5 c n 9");
    run(p, "MULTI"), run(p, "HSET c v \"\\x00\\x00\\x80\\x3f\"");
    expect_same_after_exec(p, "FT.SEARCH ix '*=>[KNN 1 @v $q AS d]' RETURN 1 d " ORIGIN, "1 c d 1");
    run(p, "MULTI"), run(p, "FT.CREATE other SCHEMA n NUMERIC"), run(p, "DEL d");
    expect_same_after_exec(p, "FT.SEARCH other '@n:[3 9]' NOCONTENT", "2 c e");
    run(p, "MULTI"), run(p, "FLUSHALL"), run(p, "FT.CREATE ix SCHEMA n NUMERIC");
    run(p, "HSET f n 1");
    expect_same_after_exec(p, "FT.SEARCH ix *", "1 f n 1");
    pair_close(p);
}

TEST(expired_keys_and_fields_are_left_out)
{
    struct pair *p = pair_open();
    add_trees(p);
    run(p, "MULTI"), run(p, "PEXPIRE a 1"), run(p, "HPEXPIRE b 1 FIELDS 2 t v");
    EXPECT("FT.SEARCH ix @t:{x|y} NOCONTENT", "QUEUED");
    EXPECT("EXEC", "1 1 1 3 a b c");
    pass_time(p, 2);
    FINDS(2, "@t:{x|y}", "1 c");
    FINDS(2, "-@t:{y}", "2 b c");
    EXPECT("FT.SEARCH ix * RETURN 2 t n LIMIT 0 1", "2 b n 2.5");
    EXPECT("FT.SEARCH ix '*=>[KNN 1 @v $q]' NOCONTENT " ORIGIN, "1 c");
    /* A leader soon deletes expired data, except in follow mode. */
    run(p, "HSET d t x"), run(p, "HSET e t x n 1");
    run(p, "PEXPIRE d 5000"), run(p, "HPEXPIRE e 5000 FIELDS 1 t");
    run(p, "SYNOD FOLLOW START");
    FINDS(2, "@t:{x|y}", "3 e c d");
    pass_time(p, 6000);
    FINDS(2, "@t:{x|y}", "1 c");
    pair_close(p);
}

TEST(a_total_from_the_postings_leaves_out_expired_keys)
{
    struct pair *p = pair_open();
    EXPECT("FT.CREATE ix SCHEMA t TAG", "OK");
    EXPECT("EVAL \"for i = 1, 200 do redis.call('HSET', i, 't', 'x') "
           "redis.call('PEXPIRE', i, i % 2 == 0 and 100 or 100000) end return 1\" 0",
           "1");
    for (int i = 0; i < 40; i++, pass_time(p, 3)) {
        client_sendf(p->client[0], "MULTI\r\nFT.SEARCH ix @t:{x} LIMIT 0 0\r\nEXISTS 2\r\nEXEC");
        client_expect(p->client[0], "+OK\r\n" QUEUED QUEUED);
        flatten(client_reply(p->client[0], &p->reply), &p->text[0]);
        if (strcmp((char *)p->text[0].data, "200 1") != 0) break;
    }
    assert_string_equal((char *)p->text[0].data, "100 0");
    pair_close(p);
}

/* A search of several groups aborts the reader instead. */
TEST(a_hit_has_the_field_that_a_lock_keeps_visible)
{
    struct pair *p = pair_open();
    add_trees(p);
    EXPECT("HPEXPIRE b 100 FIELDS 1 t", "1");
    struct client *reader[LAYOUTS];
    for (int i = 0; i < LAYOUTS; i++) {
        reader[i] = client_open(&p->cluster[i], 0);
        client_check(reader[i], "BEGIN\r\nHGET b t", "+OK\r\n$1\r\ny\r\n");
    }
    pass_time(p, 200);
    const char *cases[][1 + LAYOUTS] = {
        {"FT.SEARCH ix @t:{y} RETURN 1 t", "1 b t y", "0"},
        {"FT.AGGREGATE ix @t:{y} APPLY upper(@t) AS u", "1 t y u Y", "0"}};
    for (int i = 0; i < LAYOUTS; i++) {
        for (size_t k = 0; k < sizeof cases / sizeof *cases; k++) {
            client_sendf(p->client[i], "%s", cases[k][0]);
            flatten(client_reply(p->client[i], &p->reply), &p->text[i]);
            assert_string_equal((char *)p->text[i].data, cases[k][1 + i]);
        }
        client_check(reader[i], "COMMIT", i ? "-TXNABORT " : "+OK\r\n");
    }
    pair_close(p);
}

TEST(an_aggregation_does_not_keep_its_documents_in_memory, CI)
{
    struct pair *p = pair_open();
    EXPECT("FT.CREATE ix SCHEMA t TAG", "OK");
    for (int i = 0; i < 400; i++)
        run(p, "EVAL \"redis.call('HSET', %d, 't', %d, 'x', ('x'):rep(100000))\" 0", i, i % 2);
    for (int i = 0; i < LAYOUTS; i++) p->cluster[i].member[0].node->config.budget_bytes = 128 << 20;
    EXPECT("FT.AGGREGATE ix * LOAD 1 x APPLY strlen(@x) AS n GROUPBY 1 @t REDUCE SUM 1 @n AS s",
           "2 t 0 s 20000000 t 1 s 20000000");
    pair_close(p);
}

TEST(a_search_needs_permission_for_every_prefix)
{
    struct pair *p = pair_open();
    EXPECT("FT.CREATE one PREFIX 1 a: SCHEMA n NUMERIC", "OK");
    EXPECT("FT.CREATE two PREFIX 2 a: b: SCHEMA n NUMERIC", "OK");
    EXPECT("ACL SETUSER u on nopass +@all ~a:*", "OK");
    EXPECT("AUTH u x", "OK");
    EXPECT("FT.SEARCH one *", "0");
    FAILS("FT.SEARCH two *", "NOPERM");
    EXPECT("SELECT 1", "OK");
    EXPECT("FT.SEARCH one *", "one: no such index");
    pair_close(p);
}

/* ---- many documents ---- */

#define DOCUMENTS 3000

/* Document i has the number i * 7 % DOCUMENTS, and the tags m<i % 300>, p<i % 2> and all. */
static void add_many(struct pair *p)
{
    EXPECT("FT.CREATE ix SCHEMA t TAG n NUMERIC body TEXT", "OK");
    assert_string_equal(
        run(p,
            "EVAL \"for i = 0, %d do redis.call('HSET', string.format('k%%04d', i), 'n', "
            "i * 7 %% %d, 't', 'all,m' .. i %% 300 .. ',p' .. i %% 2, 'body', "
            "string.rep('w' .. i %% 11 .. ' ', 1 + i %% 3) .. 'w' .. i %% 7) end return 1\" 0",
            DOCUMENTS - 1, DOCUMENTS),
        "1");
}

static void expect_pages_of_a_scan(struct pair *p)
{
    struct prng random;
    prng_init(&random, 1);
    for (int round = 0; round < 12; round++) {
        int lo = (int)prng_below(&random, DOCUMENTS), hi = lo + (int)prng_below(&random, 500);
        int tag = (int)prng_below(&random, 300), total = 0, offset = round % 3;
        buf_clear(&p->line);
        for (int n = 0; n < DOCUMENTS; n++) {
            int i = n * 2143 % DOCUMENTS; /* 2143 is the inverse of 7 */
            bool matches = (n >= lo && n <= hi && i % 2) || i % 300 == tag;
            if (matches && total >= offset && total < offset + 20)
                buf_printf(&p->line, " k%04d", i);
            total += matches;
        }
        buf_u8(&p->line, 0);
        char *keys;
        const char *reply = run(p,
                                "FT.SEARCH ix '@n:[%d %d] -@t:{p0} | @t:{m%d} @t:{all} | @t:{m%d}' "
                                "NOCONTENT SORTBY n LIMIT %d 20 DIALECT 2",
                                lo, hi, tag, tag, offset);
        assert_int_equal(strtol(reply, &keys, 10), total);
        assert_string_equal(keys, (char *)p->line.data);
    }
}

/* TIMEOUT limits the estimated CPU time, so the costs below do not depend on the machine. */
TEST(large_indexes_give_exact_pages_at_the_cost_of_the_rarest_clause, CI)
{
    struct pair *p = pair_open();
    add_many(p);
    expect_pages_of_a_scan(p);
    /* w8 is rarer than w1, so it ranks first, although each group alone needs no scores. */
    EXPECT("FT.SEARCH ix '(w1 | w8) (@n:[399 399] | @n:[672 672])' NOCONTENT", "2 k0096 k0057");
    EXPECT("FT.SEARCH ix * RETURN 1 n SORTBY n DESC LIMIT 2997 2", "3000 k1286 n 2 k2143 n 1");
    EXPECT("FT.SEARCH ix * RETURN 1 n LIMIT 2999 5", "3000 k2999 n 2993");
    EXPECT("FT.SEARCH ix * LIMIT 3000 5", "3000");
    assert_memory_equal(run(p, "FT.SEARCH ix 'w1 | w2* | w10' WITHSCORES LIMIT 500 40"), "1442 ",
                        5);

    EXPECT("FT.SEARCH ix '@t:{all} @n:[0 inf] @t:{m7}' NOCONTENT LIMIT 0 2 TIMEOUT 1",
           "10 k0007 k0307");
    EXPECT("FT.SEARCH ix 'w1 w5 w* @n:[84 84]' NOCONTENT TIMEOUT 1", "1 k0012");
    buf_clear(&p->line);
    buf_printf(&p->line, "FT.SEARCH ix @t:{none");
    for (int i = 299; i > 0; i--) buf_printf(&p->line, "|m%d", i);
    buf_printf(&p->line, "} LIMIT 0 0 TIMEOUT 30");
    assert_string_equal(send_line(p, buf_bytes(&p->line)), "2990");
    EXPECT("FT.SEARCH ix * NOCONTENT LIMIT 1 1 TIMEOUT 1", "3000 k0001");
    client_sendf(p->client[0], "FT.SEARCH ix -@t:{m7} TIMEOUT 1");
    flatten(client_reply(p->client[0], &p->reply), &p->text[0]);
    expect_error((char *)p->text[0].data, "Timeout limit was reached");
    pair_close(p);
}

#define IN_MULTI(line, reply) (EXPECT("MULTI", "OK"), EXPECT(line, "QUEUED"), EXPECT("EXEC", reply))

TEST(a_search_inside_multi_does_not_read_the_documents_that_it_only_counts, CI)
{
    struct pair *p = pair_open();
    EXPECT("FT.CREATE ix SCHEMA t TAG n NUMERIC", "OK");
    EXPECT("EVAL \"for i = 1, 3000 do redis.call('HSET', i, 't', i % 3, 'n', i) end return 1\" 0",
           "1");
    for (int expiring = 0; expiring < 2; expiring++) {
        if (expiring)
            (void)run(p, "EVAL \"for i = 1, 3000, 7 do redis.call('EXPIRE', i, 1000) end\" 0");
        pass_time(p, 3000);
        IN_MULTI("FT.SEARCH ix * NOCONTENT SORTBY n LIMIT 1 1 TIMEOUT 1", "3000 2");
        IN_MULTI("FT.SEARCH ix @t:{1} LIMIT 0 0 TIMEOUT 1", "1000");
    }
    pair_close(p);
}

TEST(a_sorted_page_of_json_documents_starts_at_its_range, CI)
{
    struct pair *p = pair_open();
    EXPECT("FT.CREATE ix ON JSON SCHEMA $.n AS n NUMERIC $.a AS a NUMERIC", "OK");
    for (int first = 0; first < 8000; first += 500)
        (void)run(p,
                  "EVAL \"for i = %d, %d do redis.call('JSON.SET', 'k' .. i, '$', "
                  "cjson.encode{n = i, a = {1, 2}}) end\" 0",
                  first, first + 499);
    pass_time(p, 3000);
#define PAGE(query, order) "FT.SEARCH ix '" query "' NOCONTENT LIMIT 0 2 DIALECT 2 SORTBY n " order
    EXPECT(PAGE("@n:[7600 inf]", "ASC TIMEOUT 1"), "400 k7600 k7601");
    EXPECT(PAGE("@n:[0 399]", "DESC TIMEOUT 1"), "400 k399 k398");
    EXPECT(PAGE("@n:[7700 inf] | @n:[7600 7600]", "ASC TIMEOUT 1"), "301 k7600 k7700");
    /* These documents match with their second number, and sort by their first. */
    EXPECT("JSON.MSET k5 $.n [5,7990] k7000 $.n [7000,3]", "OK");
    EXPECT(PAGE("@n:[7600 inf]", "ASC"), "401 k5 k7600");
    EXPECT(PAGE("@n:[0 399]", "DESC"), "401 k7000 k399");
    pair_close(p);
}

/* ---- messages from peers ---- */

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

static uint8_t status_of_answer(struct view *v, struct bytes request)
{
    struct buf answer = {0};
    view_begin(v, &(struct view_source){get_nothing, range_of_nothing, NULL}, 1, 0, 0, 0, 1024);
    search_answer_search(v, request, &answer);
    uint8_t status = answer.data[0];
    buf_deinit(&answer);
    return status;
}

static void put_random_clause(struct buf *out, struct prng *r, int depth)
{
    unsigned a = (unsigned)prng_below(r, 12), b = (unsigned)prng_below(r, 40);
    switch (prng_below(r, depth ? 10 : 6)) {
    case 0: return buf_printf(out, "w%u", a);
    case 1: return buf_printf(out, "@title:w%u", b);
    case 2: return buf_printf(out, "w%u*", a);
    case 3: return buf_printf(out, "@t:{m%u|m%u}", a, b);
    case 4: return buf_printf(out, "@n:[%u %u]", a, a + b);
    case 5: return buf_printf(out, b % 2 ? "\"w%u w%u\"" : "%%w%u%u%%", a % 3, b % 4);
    default:
        buf_printf(out, "(");
        put_random_clause(out, r, depth - 1);
        buf_printf(out, "%s", (const char *[]){" ", " | ", " -", " ~"}[a % 4]);
        put_random_clause(out, r, depth - 1);
        buf_printf(out, ")");
    }
}

/* INKEYS makes a search judge each document by its record. Sort keys have many ties, and some
 * are missing. */
TEST(pages_from_the_postings_equal_those_from_the_records, CI)
{
    static const char *const orders[] = {"WITHSCORES",
                                         "",
                                         "WITHSCORES SCORER TFIDF",
                                         "SCORER DISMAX",
                                         "WITHSCORES SCORER BM25STD.TANH",
                                         "SORTBY n",
                                         "SORTBY n DESC",
                                         "SORTBY title"};
    struct pair *p = pair_open();
    struct prng random = {0};
    prng_init(&random, 2);
    EXPECT("FT.CREATE ix SCHEMA title TEXT WEIGHT 3 body TEXT t TAG n NUMERIC", "OK");
    EXPECT(
        "EVAL \"math.randomseed(1) local function text(n) local w = {} for i = 1, math.random(n) "
        "do w[i] = 'w' .. math.floor(40 * math.random() ^ 3) end return table.concat(w, ' ') end "
        "for i = 1, 1200 do redis.call('HSET', 'k' .. i, 'title', text(3), 'body', text(90), "
        "'t', 'm' .. math.random(20), i % 9 == 0 and 'other' or 'n', math.random(40)) end return "
        "1\" 0",
        "1");
    for (int round = 0; round < 250; round++) {
        if (round == 20) pass_time(p, 3000); /* the first rounds find deferred documents */
        buf_clear(&p->line);
        buf_printf(&p->line, "FT.SEARCH ix '");
        round % 10 ? put_random_clause(&p->line, &random, round % 3) : buf_printf(&p->line, "*");
        buf_printf(&p->line, "' NOCONTENT %s LIMIT %d 5 DIALECT 2", orders[prng_below(&random, 8)],
                   round % 4);
        char *reply = mem_strdup(send_line(p, buf_bytes(&p->line)));
        buf_printf(&p->line, " INKEYS 1200");
        for (int i = 1; i <= 1200; i++) buf_printf(&p->line, " k%d", i);
        if (strcmp(reply, send_line(p, buf_bytes(&p->line))) != 0 || *reply == 'E')
            fail_msg("%.120s gives %s instead of %s", (char *)p->line.data, reply,
                     (char *)p->text[0].data);
        mem_free(reply);
    }
    pair_close(p);
}

TEST(a_group_rejects_malformed_requests)
{
    struct buf request = {0};
    struct view v;
    view_init(&v);
    search_request_encode(&(struct search_request){.definition = BYTES("\1i\6SCHEMA\1t\4TEXT"),
                                                   .args = BYTES("\1s\1i\3oak"),
                                                   .statistics = BYTES("0123456789abcdef")},
                          &request);
    assert_int_equal(status_of_answer(&v, buf_bytes(&request)), 0);
    for (size_t i = 0; i < request.size; i++) {
        assert_int_equal(status_of_answer(&v, bytes_of(request.data, i)), 1);
        for (int bit = 0; bit < 8; bit++) {
            request.data[i] ^= (uint8_t)(1 << bit);
            assert_true(status_of_answer(&v, buf_bytes(&request)) <= 1);
            request.data[i] ^= (uint8_t)(1 << bit);
        }
    }
    view_deinit(&v);
    buf_deinit(&request);
}

TEST(a_summary_has_the_fragments_with_the_most_matches_in_their_order)
{
    struct pair *p = pair_open();
    add_trees(p);
    EXPECT("HSET c body 'w1 elm w2 w3 w4 w5 w6 elm w7 w8 w9 w10 w11 elm elm w12 w13'", "0");
    EXPECT("FT.SEARCH ix elm RETURN 1 body SUMMARIZE FRAGS 2 LEN 3 SEPARATOR |",
           "1 c body w1 elm w2|elm elm|");
    pair_close(p);
}

TEST(ismissing_finds_the_documents_that_lack_a_field)
{
    struct pair *p = pair_open();
    EXPECT("FT.CREATE ix SCHEMA t TAG INDEXMISSING n NUMERIC", "OK");
    EXPECT("HSET a t x n 1", "2");
    EXPECT("HSET b n 2", "1");
    FINDS(2, "ismissing(@t)", "1 b");
    FINDS(2, "-ismissing(@t)", "1 a");
    EXPECT("HDEL a t", "1");
    FINDS(2, "ismissing(@t)", "2 a b");
    FAILS("FT.SEARCH ix ismissing(@n) DIALECT 2", "INDEXMISSING");
    pair_close(p);
}

TEST(the_score_field_of_a_json_document_is_its_first_value_that_is_not_null)
{
    struct pair *p = pair_open();
    EXPECT("FT.CREATE ix ON JSON SCORE_FIELD $.s[*] SCHEMA $.t AS t TEXT", "OK");
    EXPECT("JSON.SET a $ '{\"t\":\"oak\",\"s\":[null,0.5,0.25]}'", "OK");
    EXPECT("FT.SEARCH ix oak NOCONTENT WITHSCORES SCORER DOCSCORE", "1 a 0.5");
    pair_close(p);
}

/* 1700000000 is Tuesday, 14 November 2023, 22:13:20 UTC. */
TEST(expressions_take_times_apart_and_change_case)
{
    static const char *const cases[][2] = {
        {"year(1700000000)", "2023"},       {"monthofyear(1700000000)", "10"},
        {"dayofyear(1700000000)", "317"},   {"dayofweek(1700000000)", "2"},
        {"hour(1700000000)", "1699999200"}, {"minute(1700000000)", "1699999980"},
        {"lower(\"Oak-Z\")", "oak-z"},      {"lower(1)", "-1"}};
    struct pair *p = pair_open();
    add_trees(p);
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++)
        assert_string_equal(run(p, "FT.AGGREGATE ix pine APPLY '%s' AS x", cases[i][0]) +
                                strlen("1 x "),
                            cases[i][1]);
    pair_close(p);
}

/* ---- FT.HYBRID ---- */

/* By text, the order is b, a. The squared distances from the origin are 4 (a), 9 (b) and 64 (c). */
#define HYBRID(options) "FT.HYBRID ix SEARCH oak " options " " ORIGIN
#define RANKS(options, total, rows)                                                                \
    EXPECT(HYBRID(options), "total_results " #total " results " rows "warnings execution_time 0")

TEST(a_hybrid_search_combines_ranks_or_scores)
{
    struct pair *p = pair_open();
    add_trees(p);
    RANKS("VSIM @v $q COMBINE RRF 2 CONSTANT 1", 3,
          "__key a __score 0.833333333333 __key b __score 0.833333333333 __key c __score 0.25 ");
    RANKS("VSIM @v $q LIMIT 2 5", 3, "__key c __score 0.015873015873 "); /* 1 / 63 */
    RANKS("VSIM @v $q COMBINE RRF 4 WINDOW 1 CONSTANT 0", 2,
          "__key a __score 1 __key b __score 1 ");
    RANKS("VSIM @v $q KNN 2 K 1 FILTER @n:[3] COMBINE RRF 2 CONSTANT 0 YIELD_SCORE_AS s LOAD 1 @n",
          3, "n 2.5 s 1 n 3 s 1 n 1 s 0.5 ");
    RANKS("SCORER DOCSCORE YIELD_SCORE_AS t VSIM @v $q RANGE 2 RADIUS 4 YIELD_SCORE_AS d "
          "COMBINE LINEAR 4 ALPHA 2 BETA 10",
          2, "__key a t 1 d 0.2 __score 4 __key b t 1 __score 2 ");
    RANKS("VSIM @v \"\\x00\\x00\\x00\\x41\" FILTER 3 @t:{x} POLICY ADHOC "
          "COMBINE LINEAR 4 ALPHA 0 BETA 1 NOSORT LIMIT 0 1",
          3, "__key c __score 1 ");
    pair_close(p);
}

TEST(the_name_of_the_combined_score_replaces_its_default)
{
    struct pair *p = pair_open();
    add_trees(p);
    RANKS(
        "SCORER BM25STD.NORM VSIM @v $q COMBINE LINEAR 6 ALPHA 1 BETA 0 YIELD_SCORE_AS s LIMIT 0 1",
        3, "__key b s 1 ");
    pair_close(p);
}

TEST(the_text_score_of_a_hybrid_search_is_that_of_ft_search)
{
    struct pair *p = pair_open();
    double expected, score, combined;
    add_trees(p);
    assert_int_equal(sscanf(run(p, "FT.SEARCH ix oak WITHSCORES"), "2 b %lf", &expected), 1);
    const char *reply =
        run(p, "%s", HYBRID("YIELD_SCORE_AS t VSIM @v $q COMBINE LINEAR 0 SORTBY 2 @t DESC"));
    assert_int_equal(
        sscanf(reply, "total_results 3 results t %lf __key b __score %lf", &score, &combined), 2);
    assert_true(fabs(score - expected) < 1e-11 && fabs(combined - 0.3 * score - 0.07) < 1e-11);
    pair_close(p);
}

/* The word w0 is in most documents, and w39 in fewer than the window. */
TEST(an_optional_text_ranks_as_in_ft_search_and_needs_no_scan_if_it_fills_the_window, CI)
{
    static const char *const filters[] = {"", "@n:[0 5]", "-@n:[0 5]", "w3", "-w1"};
    const char *options = "VSIM @v aaaa COMBINE RRF 2 WINDOW 30 LOAD 1 @__key LIMIT 0 30";
    struct pair *p = pair_open();
    EXPECT("FT.CREATE ix SCHEMA t TEXT n NUMERIC v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 "
           "DISTANCE_METRIC L2",
           "OK");
    EXPECT("EVAL \"math.randomseed(1) for i = 1, 3000 do local w = {} for k = 1, 2 do "
           "w[k] = 'w' .. math.floor(40 * math.random() ^ 12) end "
           "redis.call('HSET', 'k' .. i, 't', table.concat(w, ' '), 'n', i % 20) end return 1\" 0",
           "1");
    pass_time(p, 3000);
    for (int i = 0; i < 40; i++) {
        const char *filter = filters[i % 5];
        const char *keys = strchr(
            run(p, "FT.SEARCH ix '~(w%d|w39) %s' NOCONTENT LIMIT 0 30 DIALECT 2", i, filter), ' ');
        buf_clear(&p->line);
        for (const char *at = keys; *at; at++)
            *at == ' ' ? buf_printf(&p->line, " __key ") : buf_u8(&p->line, (uint8_t)*at);
        buf_u8(&p->line, 0);
        expect_error(run(p, "FT.HYBRID ix SEARCH '~(w%d|w39) %s' %s", i, filter, options),
                     (char *)p->line.data);
    }
    const char *lines[] = {"FT.HYBRID ix SEARCH ~w9 VSIM @v aaaa TIMEOUT 1",
                           "FT.SEARCH ix ~w9 TIMEOUT 1"};
    for (int i = 0; i < 2; i++) {
        client_sendf(p->client[0], "%s", lines[i]);
        assert_int_equal(client_reply(p->client[0], &p->reply).data[0], i ? '-' : '*');
    }
    pair_close(p);
}

TEST(the_steps_of_a_hybrid_search_see_all_documents_of_both_rankings)
{
    struct pair *p = pair_open();
    add_trees(p);
    RANKS("VSIM @v $q GROUPBY 0 REDUCE SUM 1 @n AS sum", 1, "sum 6.5 ");
    RANKS("VSIM @v $q LOAD 1 @n APPLY @n*2 AS m FILTER @m>2 SORTBY 2 @m DESC", 2,
          "n 3 m 6 n 2.5 m 5 ");
    for (int i = 0; i < 30; i++) run(p, "HSET k%d title oak", i);
    RANKS("VSIM @v $q LIMIT 0 0", 23, "");
    const char *reply = run(p, "%s", HYBRID("VSIM @v $q"));
    int rows = 0;
    for (; (reply = strstr(reply + 1, "__key")); rows++) continue;
    assert_int_equal(rows, 10);
    EXPECT("FT.HYBRID ix SEARCH elm VSIM @v $q FILTER @n:[7] " ORIGIN,
           "total_results 0 results warnings execution_time 0");
    pair_close(p);
}

TEST(a_hybrid_search_sees_its_transaction_and_needs_permission)
{
    struct pair *p = pair_open();
    add_trees(p);
    run(p, "MULTI"), run(p, "DEL a"), run(p, "HSET d title oak n 4 v \"\\x00\\x00\\x00\\x00\"");
    expect_same_after_exec(p, HYBRID("VSIM @v $q KNN 2 K 1 LOAD 1 @n"),
                           "total_results 2 results n 4 n 2.5");
    EXPECT("ACL SETUSER u on nopass +@all ~a*", "OK");
    EXPECT("AUTH u x", "OK");
    FAILS(HYBRID("VSIM @v $q"), "NOPERM");
    pair_close(p);
}

TEST(errors_of_a_hybrid_search_name_the_clause)
{
    struct pair *p = pair_open();
    add_trees(p);
    FAILS(HYBRID("LIMIT 0 1"), "needs VSIM");
    FAILS(HYBRID("VSIM @n $q"), "needs a vector field");
    FAILS(HYBRID("VSIM @v $other"), "No such parameter 'other'");
    FAILS(HYBRID("VSIM @v abc"), "has 3 bytes");
    FAILS(HYBRID("VSIM @v $q KNN 1 K 3"), "count after KNN");
    FAILS(HYBRID("VSIM @v $q KNN 2 K 0"), "K must be positive");
    FAILS(HYBRID("VSIM @v $q RANGE 2 EPSILON 1"), "needs RADIUS");
    FAILS(HYBRID("VSIM @v $q FILTER ''"), "needs a query");
    FAILS(HYBRID("VSIM @v $q FILTER @nope:{x}"), "Unknown field 'nope'");
    FAILS(HYBRID("VSIM @v $q COMBINE LINEAR 2 ALPHA 1"), "both ALPHA and BETA");
    FAILS(HYBRID("VSIM @v $q COMBINE RRF 2 ALPHA 1"), "'ALPHA' of RRF");
    FAILS(HYBRID("YIELD_SCORE_AS s VSIM @v $q YIELD_SCORE_AS s"), "distinct name");
    FAILS(HYBRID("VSIM @v $q WITHCURSOR"), "'WITHCURSOR'");
    FAILS(HYBRID("VSIM @v $q INKEYS 1 a"), "'INKEYS'");
    FAILS("FT.HYBRID ix SEARCH '*=>[KNN 1 @v $q]' VSIM @v $q " ORIGIN, "use VSIM");
    FAILS("FT.HYBRID none SEARCH oak VSIM @v $q", "no such index");
    pair_close(p);
}
