/* The definition of a search index: the arguments of FT.CREATE, parsed and checked. Its stored form
 * is those arguments, so every reader parses them again, and an export can repeat the command.
 *
 * A schema is constant, so several threads may use it at once. */
#ifndef SYNOD_EXT_SEARCH_SCHEMA_H
#define SYNOD_EXT_SEARCH_SCHEMA_H

#include "json/path.h"
#include "redis/command/command.h"

#define SCHEMA_FIELDS_MAX     128
#define SCHEMA_PREFIXES_MAX   64
#define SCHEMA_STOP_WORDS_MAX 1024
#define SCHEMA_DIMENSIONS_MAX 32768
#define SCHEMA_NAME_MAX       1024        /* bytes in any one argument */
#define SCHEMA_BYTES_MAX      (32u << 10) /* in the whole definition */

enum field_type { FIELD_TAG, FIELD_NUMERIC, FIELD_TEXT, FIELD_GEO, FIELD_VECTOR };
enum vector_metric { VECTOR_L2, VECTOR_IP, VECTOR_COSINE };
enum vector_element {
    VECTOR_FLOAT32,
    VECTOR_FLOAT64,
    VECTOR_FLOAT16,
    VECTOR_BFLOAT16,
    VECTOR_INT8,
    VECTOR_UINT8
};

struct vector_spec {
    uint32_t dimensions;
    uint8_t metric, element; /* enum vector_metric, enum vector_element */
    bool approximate;        /* declared as HNSW */
};

struct schema_field {
    struct bytes source; /* the hash field or the JSON path */
    struct bytes name;   /* the name in queries: the alias after AS, or else `source` */
    struct jpath *path;  /* NULL in an index of hashes */
    uint8_t type;        /* enum field_type */
    uint8_t separator;   /* of tags; 0 if there is none */
    bool sortable, case_sensitive, no_stem, no_index;
    bool unnormalized; /* UNF: a SORTABLE field sorts without case folding */
    bool index_empty, index_missing, suffix_trie;
    double weight;
    struct vector_spec vector;
    struct bytes vector_options; /* all names and values after FLAT or HNSW, as blobs */
};

struct schema {
    struct bytes definition; /* the arguments after the command's name, as blobs */
    struct bytes name;
    struct bytes prefixes; /* at least one blob; an empty prefix matches every key */
    bool on_json;
    double score;
    struct bytes score_source; /* SCORE_FIELD, or empty */
    struct jpath *score_path;
    const char *language; /* from text_language */
    bool own_stop_words;  /* the definition has STOPWORDS */
    uint32_t stop_word_count;
    const struct bytes *stop_word; /* folded and sorted */
    uint32_t field_count;
    struct schema_field *field;
};

/* Parses the arguments of FT.CREATE after the command's name, given as blobs, and copies them.
 * Returns NULL after appending the text of an error reply to `error`. The caller frees the result
 * with schema_free. */
struct schema *schema_parse(struct bytes definition, struct buf *error);
void schema_free(struct schema *s);

/* Returns the number of the field with this name, or -1. */
int schema_field_named(const struct schema *s, struct bytes name);
/* Returns true if the key begins with one of the index's prefixes. */
bool schema_covers(const struct schema *s, struct bytes key);
/* Returns true if a folded word is left out of documents and queries. */
bool schema_is_stop_word(const struct schema *s, struct bytes word);
/* Returns the text_fingerprint of the libraries that this index needs. Rows that were written under
 * another fingerprint may have other terms, so a search could miss their documents. */
uint64_t schema_fingerprint(const struct schema *s);

#endif
