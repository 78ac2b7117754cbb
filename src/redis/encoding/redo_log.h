/* A redo log lists commands that repeat a change of one key on a Redis server. Feeds with the
 * option COMMANDS report them (features/feeds/redo.h).
 *
 * Each command is its name (blob), the number of its arguments (varint), and those as blobs. The
 * key is left out. It belongs after the name, which may be two words, such as "XGROUP CREATE".
 *
 * The functions have no state, so any thread may call them. */
#ifndef SYNOD_REDIS_ENCODING_REDO_LOG_H
#define SYNOD_REDIS_ENCODING_REDO_LOG_H

#include "base/buf.h"
#include "redis/protocol/reply.h"

/* Starts a command. The caller then appends `count` blobs. */
static inline void redo_begin(struct buf *log, const char *name, size_t count)
{
    buf_blob(log, bytes_str(name));
    buf_varint(log, count);
}

static inline void redo_add(struct buf *log, const char *name, size_t count,
                            const struct bytes *args)
{
    redo_begin(log, name, count);
    for (size_t i = 0; i < count; i++) buf_blob(log, args[i]);
}

/* Appends a command whose arguments are struct bytes. If `log` is NULL, does not evaluate them. */
#define REDO(log, name, ...)                                                                       \
    ((log) ? redo_add(log, name, sizeof((struct bytes[]){__VA_ARGS__}) / sizeof(struct bytes),     \
                      (struct bytes[]){__VA_ARGS__})                                               \
           : (void)0)

static inline struct bytes redo_format_number(char text[REPLY_I64_MAX], int64_t n)
{
    return bytes_of(text, reply_format_i64(text, n));
}

static inline struct bytes redo_format_score(char text[BYTES_DOUBLE_MAX], double score)
{
    return bytes_of(text, bytes_put_double(text, score));
}

/* Arguments for REDO. They are valid until the end of the enclosing block. */
#define REDO_NUMBER(n)    redo_format_number((char[REPLY_I64_MAX]){0}, (int64_t)(n))
#define REDO_SCORE(score) redo_format_score((char[BYTES_DOUBLE_MAX]){0}, score)

#endif
