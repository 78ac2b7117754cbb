#include "sim/workloads/column_check.h"
#include "base/assert.h"
#include "base/hash.h"
#include "redis/protocol/reply_parse.h"
#include "redis/types/value_type.h"

#include <stdio.h>

enum { KEY, VALUE, ID, COLUMNS };

void column_check_begin(struct column_check *k, uint8_t type, uint64_t random)
{
    *k = (struct column_check){type, .cursor = "0"};
    snprintf(k->count, sizeof k->count, "%u", 3u << hash_mix(random + type) % 7);
}

/* WITHVALUES has no counterpart of the other types' @id. */
static bool has_ids(const struct column_check *k)
{
    return value_type_of(k->type)->shape >= VALUE_FIELDS;
}

void column_check_words(const struct column_check *k, const char *word[COLUMN_CHECK_WORDS_MAX])
{
    const char *const head[] = {k->cursor,
                                "TYPE",
                                value_type_of(k->type)->name,
                                "COUNT",
                                k->reads_columns ? k->count : "1000",
                                "WITHVALUES",
                                NULL};
    const char *const tail[] = {"COLUMNS", has_ids(k) ? "3" : "2",    "@key",
                                "@value",  has_ids(k) ? "@id" : NULL, NULL};
    memcpy(word, head, sizeof head);
    if (!k->reads_columns) return;
    word[5] = "ELEMENTS";
    memcpy(word + 5 + (k->type == OBJECT_HASH), tail, sizeof tail);
}

/* The digest takes single bytes, because a string may arrive in parts. */
static void add(struct column_check *k, struct bytes key, struct bytes text)
{
    uint64_t *digest = &k->digest[k->reads_columns], factor = hash64(key, 0) | 1;
    for (size_t i = 0; i < text.size; i++) *digest = (*digest + text.data[i] + 1) * factor;
}

/* Consumes one element of *rest, without the items of an array. */
static struct parsed_reply take_element(struct bytes *rest)
{
    struct parsed_reply element;
    int64_t size = reply_parse_element(*rest, &element);
    ASSERT(size > 0); /* the client has validated the whole reply */
    *rest = bytes_of(rest->data + size, rest->size - (size_t)size);
    return element;
}

static bool take_values(struct column_check *k, struct parsed_reply all)
{
    struct parsed_reply list;
    if (!reply_parse_next(&all, &list) || list.number % 3) return false;
    for (int64_t keys = list.number / 3; keys; keys--) {
        struct bytes key = take_element(&list.bytes).bytes;
        (void)take_element(&list.bytes); /* the type */
        for (int64_t left = 1; left; left--) {
            struct parsed_reply item = take_element(&list.bytes);
            if (item.type == REPLY_TYPE_ARRAY)
                left += item.number;
            else
                add(k, key, item.bytes);
        }
    }
    return true;
}

struct cells {
    struct reader offsets, data;
    uint32_t at;
};

static struct bytes next_cell(struct cells *c)
{
    uint32_t start = c->at;
    c->at = reader_u32(&c->offsets);
    return reader_take(&c->data, c->at - start);
}

static bool take_columns(struct column_check *k, struct parsed_reply all)
{
    struct parsed_reply rows, unfinished, list, buffer[4];
    struct cells column[COLUMNS] = {0};
    if (!reply_parse_next(&all, &rows) || !reply_parse_next(&all, &unfinished) ||
        !reply_parse_next(&all, &list))
        return false;
    for (int i = 0; i < ID + has_ids(k); i++) {
        for (int b = 0; b < 4; b++)
            if (!reply_parse_next(&list, &buffer[b])) return false;
        column[i] = (struct cells){reader_of(buffer[1].bytes), reader_of(buffer[2].bytes)};
        (void)next_cell(&column[i]); /* the first offset */
    }
    for (; rows.number > 0; rows.number--, k->rows++) {
        struct bytes key = next_cell(&column[KEY]);
        struct reader value = reader_of(next_cell(&column[VALUE]));
        if (has_ids(k)) add(k, key, next_cell(&column[ID]));
        while (reader_remaining(&value) && !value.bad)
            add(k, key,
                reader_take(&value, k->type == OBJECT_STREAM ? reader_u32(&value)
                                                             : reader_remaining(&value)));
    }
    return !column[KEY].offsets.bad && !column[VALUE].data.bad;
}

enum column_verdict column_check_take(struct column_check *k, struct bytes raw)
{
    struct parsed_reply all = reply_parse(raw), cursor;
    if (!reply_parse_next(&all, &cursor) ||
        !(k->reads_columns ? take_columns : take_values)(k, all))
        return COLUMNS_WRONG;
    snprintf(k->cursor, sizeof k->cursor, "%.*s", (int)cursor.bytes.size,
             (const char *)cursor.bytes.data);
    if (strcmp(k->cursor, "0") != 0) return COLUMNS_PENDING;
    if (k->reads_columns) return k->digest[0] == k->digest[1] ? COLUMNS_EQUAL : COLUMNS_WRONG;
    k->reads_columns = true;
    return COLUMNS_PENDING;
}
