#include "sim/workloads/grammar.h"
#include "base/array.h"
#include "base/assert.h"
#include "base/mem.h"

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>

#define REQUEST_BYTES (256u << 10) /* Repetition stops beyond this request size. */
#define MANY          3000         /* Repetitions in requests that test amplification. */

/* ---- kinds of arguments ----
 * A pool is a space-separated list of values with these abbreviations: "_" is the empty string,
 * "#N" a number below N, "m#N" such a number after a letter, "@N" a string of N bytes, and "+N" and
 * "+Ns" the time N milliseconds or seconds from now. */

#define INTEGERS                                                                                   \
    "0 -1 -2 65535 65536 -65536 2147483647 2147483648 -2147483648 -2147483649 4294967295 "         \
    "4294967296 9007199254740993 4611686018427387904 -4611686018427387904 9223372036854775 "       \
    "9223372036854775806 9223372036854775807 -9223372036854775807 -9223372036854775808 "           \
    "9223372036854775808 18446744073709551615 1.5 x _"
#define FLOATS                                                                                     \
    "inf -inf nan -0 1e308 -1e308 1.7976931348623157e308 4.9e-324 1e400 1e4932 -1e4932 1e-4940 "   \
    "0x10 9223372036854775808 -9223372036854775809 1e19 -1 181 -90 x _"
#define RANGES "( (inf (-inf [ (nan [@700 - + " FLOATS
#define IDS                                                                                        \
    "0 0-0 0-* - + $ > * (0-0 (- 1- -1 18446744073709551615 18446744073709551615-* "               \
    "18446744073709551615-18446744073709551615 (18446744073709551615-18446744073709551615 "        \
    "18446744073709551615-18446744073709551614 18446744073709551616 9223372036854775808-1 x _"
#define STRINGS "_ @60 @500 @600 @1100 @5000 @70000 9223372036854775807 -9223372036854775808 1e308"

/* The members a, n, s, t and o usually hold an array, a number, a string, a boolean and an object.
 */
#define DOCUMENT "{\"a\":[#9,[#9]],\"n\":#9,\"s\":\"m#9\",\"t\":true,\"o\":{\"n\":0.5,\"a\":[]}}"
#define JSON_VALUES                                                                                \
    DOCUMENT " " DOCUMENT " " DOCUMENT " #9 \"m#9\" [#9] {\"n\":#9} {\"s\":null} false"
#define JSON_EXTREMES                                                                              \
    "\"@70000\" [\"@5000\",{}] null {} [] {\"a\":1,\"a\":[2]} \"\\ud800\" \"\\u0000\" [1, 1e999 "  \
    "[[[[[[[[[[[[[[[[[[[[[[[[[[[[[[1]]]]]]]]]]]]]]]]]]]]]]]]]]]]]] " INTEGERS
#define JSON_PATHS "$ $ $ . $.a $.a .a $.n $.s $.t $.o $.o.n $..a $..n $.* $.a[0] $.a[?(@>#9)] m#3"

#define SCRIPT_CALL  "return(redis.call(unpack(ARGV)))"
#define SCRIPT_PCALL "redis.pcall(unpack(ARGV))return{redis.pcall(unpack(ARGV))}"
#define SCRIPT_UNDO  "redis.pcall(unpack(ARGV))error('undone')"
/* Uses the same key names in the simulator's second database, so that their locks meet. */
#define SCRIPT_OTHER "redis.call('select',7)return(redis.call(unpack(ARGV)))"
#define LIBRARY      "#!lua\tname=lib\nredis.register_function('f',function(k,a)return{k,a}end)"

static const struct kind {
    const char *placeholders;
    const char *group; /* Restricts the kind to one command group; NULL for all groups. */
    const char *usual, *extreme;
} kinds[] = {
    {"start end", "stream", "- + - + #9 #9-#3 (#9", IDS},
    {"id last-id lastid max-deleted-id", "stream",
     "#9-#3 #9-1 #9-1 #9-1 #200-1 #200-1 #200-1 0 > $", IDS},
    {"group consumer", "stream", "m0 m0 m0 m1", STRINGS},
    {"reader", NULL, "m0 m1", STRINGS},
    {"threshold", "stream", "#5 #200", IDS},
    {"min max", "sorted-set", "-inf +inf #9 (#200 - + [m#9 (m#200", RANGES},
    {"start stop", "sorted-set", "0 -1 #9 -#9 #200 -inf +inf - +", INTEGERS " " RANGES},
    {"increment", "sorted-set", "#9 -#9 0.5", FLOATS},
    {"offset", "bitmap", "#9 #200 ##9 #60000", "268435455 268435456 #_ " INTEGERS},
    {"value bit", "bitmap", "0 1", INTEGERS},
    {"path", "json", JSON_PATHS, "$..* $..*..* ..* $[0,0,-1] $.a[::-1] $.x.y $[ $.@5000 _"},
    {"json", "json", JSON_VALUES, JSON_EXTREMES},
    {"json-string", "json", "\"m#9\"", JSON_EXTREMES},
    {"number", "json", "#9 -#9 0.5", INTEGERS " " FLOATS},
    {"index start stop", "json", "0 0 1 -1 #9", INTEGERS},
    {"indent newline space", "json", "_ \t", STRINGS},
    {"item", "bf", "m#9 m#200", STRINGS},
    {"error-rate", "bf", "0.01 0.2 0.0001", FLOATS},
    {"capacity expansion", "bf", "1 2 #9 #200", INTEGERS},
    {"iterator", "bf", "0 1 #200 #2000", INTEGERS},
    {"chunk", "bf", "m#9 @8 @100", STRINGS},
    {"index alias word property argument", "search", "m#2", STRINGS},
    {"query expression", "search", "* m#2 @m#2:{m1}", STRINGS},
    {"type", "search", "TAG NUMERIC TEXT", STRINGS},
    {"language", "search", "english", STRINGS},
    {"scorer", "search", "BM25STD DOCSCORE", STRINGS},
    {"vector-field", "search", "@v", "@m0 @ v " STRINGS},
    {"vector", "search", "aaaa aaab $m#2", "$ $aaa " STRINGS},
    {"nargs k", "search", "2", INTEGERS},
    {"dialect", "search", "1 2", INTEGERS},
    {"column", NULL, "@key @value .m#2 $.a", STRINGS},
    {"source", "jobs", "return(1)", STRINGS},
    {"increment decrement lowerbound upperbound", NULL, "#9 -#9 #200", INTEGERS " " FLOATS},
    {"score weight longitude latitude", NULL, "#9 #80 -#9 0.5 1", FLOATS},
    {"radius width height", NULL, "#9 #200 #60000", FLOATS},
    {"timeout", NULL, "0.001 0.01 1", FLOATS},
    {"start stop end index offset rank", NULL, "0 -1 #9 -#9 #200 -#200", INTEGERS},
    {"num-vertices", NULL, "3", INTEGERS},
    {"count bytes", NULL, "1 2 #9 #200 -#9 -3000", INTEGERS},
    {"cursor db destination-db index1 index2 min-idle-time split from numlocal numreplicas", NULL,
     "0 0 0 1", INTEGERS},
    {"len length limit size bits entries-added entries-read frequency n number id to node slot "
     "start-slot end-slot client-id port cluster-bus-port config-epoch version after-id",
     NULL, "1 #9 #9 #200", INTEGERS},
    {"revision last-ms first-ms time-ms objid", NULL, "0 0 1 #9", INTEGERS},
    {"target endpoint", "cluster", "m#3", STRINGS},
    {"ratio", NULL, "1 #9", INTEGERS},
    {"protover", NULL, "2 3", INTEGERS},
    {"report", NULL, "LOAD HOT SLOW SLOWLOG TXNS BACKUP", STRINGS},
    {"seconds", NULL, "1 #200", INTEGERS},
    {"milliseconds ms ttl", NULL, "0 #200 #60000", INTEGERS},
    {"unix-time-seconds", NULL, "+1s +100s 1", INTEGERS},
    {"unix-time-milliseconds", NULL, "+0 +100 +100000 1", INTEGERS},
    {"field member member1 member2 element pivot", NULL, "m#3 m#9 m#200 #9", STRINGS},
    {"value compare-value message text arg", NULL, "m#3 #9 #200 1.5", STRINGS},
    {"group producer-id idempotent-id token name savepoint channel shardchannel prefix "
     "username password clientname connection-name libname libver capability node-id module-name "
     "event option old new replicationid",
     NULL, "m#2", STRINGS},
    {"pattern library-name-pattern", NULL, "* m* # nosort {a}string* {a}hash*->m1 *[1-3] m?",
     "[ [^ [a- \\ *\\ *-> ->* " STRINGS},
    {"type", NULL, "string list hash set zset stream ReJSON-RL MBbloom-- map", STRINGS},
    {"encoding", NULL, "u1 u8 i8 i#64 u#64 i64 u63", "u64 i65 i0 u-1 i4294967297 x _"},
    {"digest", NULL, "0123456789abcdef", STRINGS},
    {"script", NULL, "return(1) return{KEYS,ARGV} return(redis.call('type',KEYS[1]))", STRINGS},
    {"sha1", NULL, "930269f31393d0be681588b6ab08dccee7d6bb67", STRINGS},
    {"function-code", NULL, LIBRARY, STRINGS},
    {"function library-name", NULL, "f lib", STRINGS},
    {"command command-name", NULL, "get del ping cluster client|list", STRINGS},
    {"category", NULL, "read write", STRINGS},
    {"rule", NULL, "on off ~* +@all -get nopass reset", STRINGS},
    {"section", NULL, "all server keyspace", STRINGS},
    {"parameter", NULL, "* slowlog-max-len notify-keyspace-events", STRINGS},
    {"master-name primary-name", NULL, "mymaster mymaster other", STRINGS},
    {"quorum run overridden-id accepts-loss", NULL, "1 2", INTEGERS},
    {"query how", NULL, "count sum", STRINGS},
    {"host ip ip:port", NULL, "10.0.0.9 10.0.0.9:1", STRINGS},
    {"yes/no", NULL, "yes no", STRINGS},
    {"redis redis-7.0 valkey", NULL, "redis redis-7.0 valkey", STRINGS},
    {"seen-ms active-ms delivered-ms deliveries max-size added duplicates", NULL, "0 #9 #200",
     INTEGERS},
    {"producer", NULL, "m#2", STRINGS},
    {"replicas dead-node-timeout-ms moves-max groups "
     "layout-period-ms split-bytes split-busy-percent survive leader-zones",
     NULL, "m#2", STRINGS},
};

/* In tame mode, these kinds take precedence. Data expires within a simulated run. The databases
 * must be the first kind. */
static const struct kind tame_kinds[] = {
    {"db destination-db index1 index2", NULL, "6 7"},
    {"seconds", NULL, "1 1 2 #200"},
    {"milliseconds ttl", NULL, "#50 #200 #200 #2000 #60000"},
    {"unix-time-seconds", NULL, "+1s +2s +100s 1"},
    {"unix-time-milliseconds", NULL, "+0 +30 +100 +400 +2000 +100000 1"},
    {"cursor", NULL, "0"},
};

static const struct kind narrow_kinds[] = {
    {"field", NULL, "m#2"},
    {"milliseconds", NULL, "#50 #200 #200"},
};

#define KEY_PLACEHOLDERS   "key key1 key2 newkey source sourcekey destination destkey"
#define COUNT_PLACEHOLDERS "numkeys numfields numids"
#define DUMP_PLACEHOLDER   "serialized-value"

/* Each type has its own keys and a script that creates a large value at KEYS[1]. */
#define FILL(call) "for i=0,ARGV[1] do redis.call(" call ") end"
static const struct type {
    const char *group, *key, *fill;
} types[] = {
    {"string", "string", "redis.call('set',KEYS[1],('ab'):rep(ARGV[1]*40))"},
    {"bitmap", "bits", FILL("'setbit',KEYS[1],i*900,1")},
    {"hyperloglog", "hll",
     "local t={} for i=0,ARGV[1]*9 do t[i+1]=i end redis.call('pfadd',KEYS[1],unpack(t))"},
    {"hash", "hash", FILL("'hset',KEYS[1],'m'..i,i")},
    {"list", "list", FILL("'rpush',KEYS[1],i%2==0 and i or 'm'..i%9")},
    {"set", "set", FILL("'sadd',KEYS[1],'m'..i")},
    {"sorted-set", "zset", FILL("'zadd',KEYS[1],i%7,'m'..i")},
    {"geo", "geo", FILL("'geoadd',KEYS[1],i%9,i/9,'m'..i")},
    {"stream", "stream",
     FILL("'xadd',KEYS[1],i..'-1','m1',i") " redis.pcall('xgroup','create',KEYS[1],'m0',0) "
                                           "redis.call('xreadgroup','group','m0','m0','count',"
                                           "ARGV[1],'streams',KEYS[1],'>')"},
    {"json", "json",
     "redis.call('json.set',KEYS[1],'$','{\"a\":['..('1,'):rep(ARGV[1])..'[2]],\"n\":1,\"t\":true,"
     "\"o\":{\"n\":2},\"s\":\"'..('ab'):rep(ARGV[1]*200)..'\"}')"},
    {"bf", "bloom", FILL("'bf.insert',KEYS[1],'capacity',ARGV[1]*9+1,'items','m'..i")},
};
#define TYPES (COUNT_OF(types))

/* ---- space-separated lists ---- */

static struct bytes next_word(const char **list)
{
    struct bytes word = bytes_of(*list, strcspn(*list, " "));
    *list += word.size + ((*list)[word.size] == ' ');
    return word;
}

static bool has_word(const char *list, struct bytes word)
{
    while (*list)
        if (bytes_equal(next_word(&list), word)) return true;
    return false;
}

static const struct kind *kind_of(const struct command *c, struct bytes placeholder)
{
    for (const struct kind *k = kinds; k < kinds + COUNT_OF(kinds); k++)
        if ((!k->group || strcmp(k->group, c->group) == 0) &&
            has_word(k->placeholders, placeholder))
            return k;
    return NULL;
}

uint32_t grammar_choose(struct grammar *g, uint32_t bound)
{
    return (bound <= 32 ? reader_u8(&g->choices) : reader_u16(&g->choices)) % bound;
}

static struct bytes any_word(struct grammar *g, const char *list)
{
    uint32_t count = 1;
    for (const char *p = list; *p; p++) count += *p == ' ';
    for (uint32_t skip = grammar_choose(g, count); skip; skip--) (void)next_word(&list);
    return next_word(&list);
}

/* ---- arguments of the request ---- */

/* Appends an empty argument. The pointer is valid until the next one is added. */
static struct buf *add_word(struct grammar *g)
{
    ARRAY_RESERVE(g->word, g->capacity, g->words + 1);
    g->word[g->words] = (struct buf){0};
    (void)buf_reserve(&g->word[g->words], 1); /* As in a parsed request, the data is never NULL. */
    return &g->word[g->words++];
}

static void add_text(struct grammar *g, struct bytes text)
{
    buf_append_bytes(add_word(g), text);
}

static void drop_words(struct grammar *g, uint32_t from)
{
    while (g->words > from) buf_deinit(&g->word[--g->words]);
}

/* Appends a value of a pool, and expands its abbreviations. */
static void add_expanded(struct grammar *g, struct bytes text)
{
    struct buf *word = add_word(g);
    for (const char *p = (const char *)text.data, *end = p + text.size; p < end;) {
        char sign = *p++, *rest;
        if (!strchr("#@+", sign) || !isdigit((uint8_t)*p)) {
            if (sign != '_' || p < end) buf_u8(word, sign == '\t' ? ' ' : (uint8_t)sign);
            continue;
        }
        long n = strtol(p, &rest, 10);
        bool seconds = *rest == 's';
        p = rest + seconds;
        if (sign == '#') buf_printf(word, "%u", grammar_choose(g, (uint32_t)n));
        if (sign == '+') buf_printf(word, "%lld", (long long)g->now_ms / (seconds ? 1000 : 1) + n);
        if (sign == '@') buf_printf(word, "%0*u", (int)n, grammar_choose(g, 9));
    }
}

static void add_from_pool(struct grammar *g, const char *pool)
{
    add_expanded(g, any_word(g, pool));
}

static const struct type *type_of(struct grammar *g, const char *group)
{
    for (const struct type *t = types; t < types + TYPES; t++)
        if (strcmp(t->group, group) == 0) return t;
    return &types[grammar_choose(g, TYPES)];
}

/* Each type has three keys. Two share a slot, and the third is in another slot. */
static void put_key(const char *name, uint32_t index, struct buf *out)
{
    buf_printf(out, "%s%s%u", index < 2 ? "{a}" : "", name, index < 3 ? index : index + 3);
}

void grammar_document_key(bool json, uint32_t index, struct buf *out)
{
    put_key(json ? "json" : "hash", index, out);
}

void grammar_key(uint32_t index, struct buf *out)
{
    _Static_assert(GRAMMAR_KEYS == 3 * TYPES, "three keys per type");
    if (index < GRAMMAR_KEYS) return put_key(types[index / 3].key, index % 3, out);
    grammar_document_key(index % 2, 3 + (index - GRAMMAR_KEYS) / 2, out);
}

static void add_key(struct grammar *g, const struct type *t)
{
    bool many = g->documents && has_word("hash json", bytes_str(t->key));
    uint32_t index = many ? grammar_choose(g, GRAMMAR_DOCUMENTS) : grammar_choose(g, 5) / 2;
    put_key(t->key, index, add_word(g));
}

static void add_argument(struct grammar *g, struct bytes placeholder)
{
    const struct kind *kind = kind_of(g->command, placeholder);
    for (size_t i = 0; g->tame && i < COUNT_OF(tame_kinds); i++)
        if (has_word(tame_kinds[i].placeholders, placeholder)) kind = &tame_kinds[i];
    for (size_t i = 0; g->narrow && i < COUNT_OF(narrow_kinds); i++)
        if (has_word(narrow_kinds[i].placeholders, placeholder)) kind = &narrow_kinds[i];
    g->counted += has_word("key field id", placeholder);
    if (g->large_values && has_word("value element", placeholder) && grammar_one_in(g, 2)) {
        add_from_pool(g, "@5000 @20000 @30000");
    } else if (g->documents && kind == tame_kinds) {
        add_from_pool(g, "0 7");
    } else if (kind) {
        add_from_pool(g, !g->tame && grammar_one_in(g, 8) ? kind->extreme : kind->usual);
    } else if (has_word(KEY_PLACEHOLDERS, placeholder)) {
        bool generic = g->tame && strcmp(g->command->group, "generic") == 0;
        add_key(g, type_of(g, grammar_one_in(g, 24) ? "" : generic ? g->group : g->command->group));
    } else if (has_word(COUNT_PLACEHOLDERS, placeholder)) {
        g->count_at = g->words;
        g->counted = 0;
        (void)add_word(g);
    } else {
        ASSERT(has_word(DUMP_PLACEHOLDER, placeholder)); /* See grammar_unknown_placeholder. */
        add_text(g, buf_bytes(&g->dump));
    }
}

/* ---- the syntax: word, [optional | other], <one | other>, [repeated ...] ---- */

#define PUNCTUATION " []<>|"

/* Returns the `|`, `]` or `>` that ends the alternative at `p`, or the end of the syntax. */
static const char *alternative_end(const char *p)
{
    for (int depth = 0; *p && (depth || !strchr("|]>", *p)); p++)
        depth += (*p == '[' || *p == '<') - (*p == ']' || *p == '>');
    return p;
}

static void add_sequence(struct grammar *g, const char *p);

/* Repeats the arguments from index `from` onward, so that one key or field occurs thousands of
 * times. */
static void add_copies(struct grammar *g, uint32_t from, uint32_t counted)
{
    uint32_t to = g->words;
    size_t size = 0;
    for (uint32_t n = 1; n < MANY && size < REQUEST_BYTES; n++) {
        for (uint32_t i = from; i < to; i++) {
            add_text(g, buf_bytes(&g->word[i]));
            size += g->word[i].size;
        }
        g->counted += counted;
    }
}

/* Expands the bracketed group that opens at `p`. Returns the position after its closing bracket. */
static const char *add_group(struct grammar *g, const char *p)
{
    uint32_t alternatives = 1, times = 1, from = g->words, counted = g->counted;
    const char *end = alternative_end(p + 1);
    for (; *end == '|'; alternatives++) end = alternative_end(end + 1);
    bool repeated = end - p > 3 && memcmp(end - 3, "...", 3) == 0;
    if (repeated)
        times = g->repeats == MANY ? 1 : g->repeats;
    else if (*p == '[' && g->narrow)
        times = grammar_one_in(g, 8);
    else if (*p == '[')
        times = grammar_one_in(g, 16) ? 2 : grammar_one_in(g, 3);
    for (uint32_t n = 0; n < times; n++) {
        const char *at = p + 1;
        for (uint32_t i = grammar_choose(g, alternatives); i; i--) at = alternative_end(at) + 1;
        add_sequence(g, at);
    }
    /* SORT's GET and BITFIELD's operations repeat although their syntax has no dots. */
    if (g->repeats == MANY && (repeated || (g->words < MANY && grammar_one_in(g, 2))))
        add_copies(g, from, g->counted > counted ? g->counted - counted : 0);
    return end + 1;
}

static void add_sequence(struct grammar *g, const char *p)
{
    for (const char *end = alternative_end(p); p < end;) {
        struct bytes word = bytes_of(p, strcspn(p, PUNCTUATION));
        if (!word.size) {
            p = *p == ' ' ? p + 1 : add_group(g, p);
            continue;
        }
        if (islower((uint8_t)*p))
            add_argument(g, word);
        else if (*p != '.')
            add_text(g, word);
        p += word.size;
    }
}

struct bytes grammar_unknown_placeholder(const struct command *c)
{
    for (const char *p = c->syntax; *p;) {
        struct bytes word = bytes_of(p, strcspn(p, PUNCTUATION));
        if (islower((uint8_t)*p) && !kind_of(c, word) &&
            !has_word(KEY_PLACEHOLDERS " " COUNT_PLACEHOLDERS " " DUMP_PLACEHOLDER, word))
            return word;
        p += word.size ? word.size : 1;
    }
    return (struct bytes){0};
}

/* ---- requests ---- */

/* Truncates the request, or swaps, replaces or adds an argument after index `name`. */
static void damage(struct grammar *g, uint32_t name)
{
    if (g->words == name + 1 || grammar_one_in(g, 2)) add_from_pool(g, INTEGERS " " STRINGS);
    uint32_t span = g->words - name - 1 < 16 ? g->words - name - 1 : 16;
    uint32_t at = name + 1 + grammar_choose(g, span);
    struct buf word = g->word[at];
    g->word[at] = g->word[g->words - 1];
    g->word[g->words - 1] = word;
    if (grammar_one_in(g, 2)) drop_words(g, grammar_one_in(g, 2) ? at : g->words - 1);
}

static const struct command *choose_command(struct grammar *g)
{
    const struct command *c = g->row[grammar_choose(g, g->rows)];
    if (g->next) return g->next;
    if (!g->group || grammar_one_in(g, 48)) g->group = c->group;
    if (grammar_one_in(g, 4)) return c;
    if (g->tame && grammar_one_in(g, 10)) return command_named("pexpire");
    uint32_t count = 0;
    for (uint32_t i = 0; i < g->rows; i++) count += strcmp(g->row[i]->group, g->group) == 0;
    for (uint32_t i = 0, skip = grammar_choose(g, count);; i++)
        if (strcmp(g->row[i]->group, g->group) == 0 && skip-- == 0) return g->row[i];
}

static void add_script(struct grammar *g, struct bytes script, const char *keys)
{
    add_text(g, BYTES("eval"));
    add_text(g, script);
    add_text(g, bytes_str(keys));
}

static void add_command(struct grammar *g)
{
    if (grammar_one_in(g, g->tame ? 4 : 10)) {
        bool declares = g->tame && grammar_choose(g, 4); /* a key that it may not use */
        bool selects = g->tame && grammar_one_in(g, 3);
        add_script(g,
                   selects ? BYTES(SCRIPT_OTHER)
                           : any_word(g, SCRIPT_CALL " " SCRIPT_PCALL " " SCRIPT_UNDO),
                   declares ? "1" : "0");
        if (declares) add_key(g, type_of(g, ""));
    }
    if (g->command->parent) add_text(g, bytes_str(g->command->parent));
    uint32_t name = g->words;
    add_text(g, bytes_str(g->command->name));
    g->repeats = !g->tame && grammar_one_in(g, 100) ? MANY : grammar_choose(g, 4);
    g->count_at = 0;
    add_sequence(g, g->command->syntax);
    if (g->count_at) buf_printf(&g->word[g->count_at], "%u", g->counted);
    if (!g->tame && grammar_one_in(g, 12)) damage(g, name);
}

static void add_fill(struct grammar *g)
{
    const struct type *t = type_of(g, g->group);
    add_script(g, bytes_str(t->fill), "1");
    add_key(g, t);
    add_from_pool(g, "#9 #200");
}

static struct cmd_args args_of(struct grammar *g)
{
    buf_clear(&g->slices);
    struct bytes *v = (void *)buf_reserve(&g->slices, g->words * sizeof *v);
    for (uint32_t i = 0; i < g->words; i++) v[i] = buf_bytes(&g->word[i]);
    return (struct cmd_args){v, g->words};
}

struct cmd_args grammar_request(struct grammar *g)
{
    drop_words(g, 0);
    g->command = choose_command(g);
    !g->next &&grammar_one_in(g, 12) ? add_fill(g) : add_command(g);
    return args_of(g);
}

/* ---- large collections ---- */

#define WIDE_ENTRIES FILL("'xadd',KEYS[1],'*','m1',('w'):rep(600)")
#define PENDING_ENTRIES                                                                            \
    FILL("'xadd',KEYS[1],'*','m1',i")                                                              \
    " redis.pcall('xgroup','create',KEYS[1],'m0',0) "                                              \
    "redis.call('xreadgroup','group','m0','m0','streams',KEYS[1],'>')"
/* Passes some pending ids to the command in ARGV. */
#define WITH_PENDING                                                                               \
    "for _,p in ipairs(redis.call('xpending',KEYS[1],'m0','-','+',9)) do "                         \
    "redis.call(ARGV[1],KEYS[1],'m0',ARGV[2],'ids',1,p[1]) end"
/* The second stream is often in another replication group. */
#define TRIM_BOTH                                                                                  \
    "return {redis.call('xtrim',KEYS[1],'maxlen',2),redis.call('xtrim',KEYS[2],'maxlen',0)}"
#define LONG_NAME "('n'):rep(40)..(i*37+ARGV[2])%120"

/* Each argument is "key" or a pool with one value. With a script, `command` is its main command. */
static const struct {
    const char *command, *script, *args;
} large_requests[] = {
    /* XREADGROUP CLAIM indexes more than 128 pending entries by time. */
    {"xadd", PENDING_ENTRIES, "1 key 130"},
    {"xreadgroup", NULL, "GROUP m0 m#2 COUNT 1#9 CLAIM #200 STREAMS key >"},
    {"xreadgroup", NULL, "GROUP m0 m#2 COUNT 3 CLAIM 0 STREAMS key key > >"},
    {"xreadgroup", SCRIPT_PCALL, "0 xreadgroup GROUP m0 m1 COUNT 5 CLAIM #9 STREAMS key >"},
    {"xnack", WITH_PENDING, "1 key xnack fail"},
    {"xackdel", WITH_PENDING, "1 key xackdel delref"},
    /* A trim of 64 leaves or more copies the rest into a new object. */
    {"xadd", WIDE_ENTRIES, "1 key 90"},
    {"xadd", WIDE_ENTRIES " " TRIM_BOTH, "2 key key 90"},
    {"xtrim", TRIM_BOTH, "2 key key"},
    {"xtrim", NULL, "key MAXLEN #4"},
    {"xadd", NULL, "key MAXLEN 1 * m1 @600"},
    /* These are stored in trees, and keep their order. */
    {"hset", FILL("'hset',KEYS[1]," LONG_NAME ",i"), "1 key 40 #120"},
    {"sadd", FILL("'sadd',KEYS[1]," LONG_NAME), "1 key 40 #120"},
    {"hgetall", NULL, "key"},
    {"smembers", NULL, "key"},
    {"hscan", NULL, "key 0 COUNT 1000000"},
    {"sscan", NULL, "key 0 COUNT 1000000"},
    {"zscan", NULL, "key 0 COUNT 9223372036854775807"},
    {"scan", NULL, "0 COUNT 1000000"},
};

struct cmd_args grammar_large_request(struct grammar *g)
{
    uint32_t i = grammar_choose(g, COUNT_OF(large_requests));
    const char *script = large_requests[i].script;
    drop_words(g, 0);
    g->command = command_named(large_requests[i].command);
    add_text(g, bytes_str(script ? "eval" : g->command->name));
    if (script) add_text(g, bytes_str(script));
    for (const char *args = large_requests[i].args; *args;) {
        struct bytes word = next_word(&args);
        if (bytes_equal(word, BYTES("key")))
            add_key(g, type_of(g, g->command->group));
        else
            add_expanded(g, word);
    }
    return args_of(g);
}

void grammar_print(const struct cmd_args *a)
{
    for (uint32_t i = 0; i < a->count && i < 24; i++) {
        fprintf(stderr, "'%.*s'", (int)(a->v[i].size < 64 ? a->v[i].size : 64), a->v[i].data);
        a->v[i].size > 64 ? fprintf(stderr, "(%zu bytes) ", a->v[i].size) : fprintf(stderr, " ");
    }
    fprintf(stderr, "(%u arguments)\n", a->count);
}

void grammar_note_reply(struct grammar *g, struct bytes reply)
{
    bool dumped = g->command && strcmp(g->command->name, "dump") == 0;
    if (!dumped || reply.size < 16 || reply.data[0] != '$') return;
    const uint8_t *payload = (const uint8_t *)memchr(reply.data, '\n', reply.size) + 1;
    buf_clear(&g->dump);
    buf_append(&g->dump, payload, (size_t)(reply.data + reply.size - 2 - payload));
}

void grammar_init(struct grammar *g, struct bytes choices, bool (*takes)(const struct command *c))
{
    *g = (struct grammar){.choices = reader_of(choices)};
    /* A dump of "10". */
    buf_append_bytes(&g->dump, BYTES("\x00\xc0\n\n\x00n\x9fWE\x0e\xae\x63\xbb"));
    ASSERT(command_rows() <= GRAMMAR_ROWS_MAX);
    for (size_t i = 0; i < command_rows(); i++) {
        const struct command *c = command_at(i);
        if (!(c->flags & CMD_INTERNAL) && takes(c)) g->row[g->rows++] = c;
    }
}

void grammar_deinit(struct grammar *g)
{
    drop_words(g, 0);
    mem_free(g->word);
    buf_deinit(&g->dump);
    buf_deinit(&g->slices);
}
