/* The encoding of the key-value pairs that job tasks emit and exchange. The key and the value are
 * each a blob (a varint length, then the bytes). The first byte of a value is its kind:
 *
 *   's' bytes          a string
 *   'n' double         a number, in 8 bytes
 *   't', 'f'           true, false
 *   '{' bytes          a Lua table (lua_value.h); a reduce emits JSON text as a string instead
 *   'p' bytes          a built-in query's partial result (aggregate.h); the key is empty
 *   'r' note:1, blobs  a built-in query's result row; the key is the row's first cell
 *
 * These functions have no state, and change only the buffers passed to them. */
#ifndef SYNOD_FEATURES_JOBS_TASK_TASK_VALUE_H
#define SYNOD_FEATURES_JOBS_TASK_TASK_VALUE_H

#include "base/buf.h"

enum task_value_kind {
    TASK_STRING = 's',
    TASK_NUMBER = 'n',
    TASK_TRUE = 't',
    TASK_FALSE = 'f',
    TASK_TABLE = '{',
    TASK_PARTIAL = 'p',
    TASK_ROW = 'r'
};

struct task_value {
    uint8_t kind;
    double number;
    /* The payload of a value that a task emitted, if it is a string or a built-in query's partial
     * or final result. Excludes the leading type byte, and points into the decoded buffer. */
    struct bytes bytes;
};

/* Decodes the value of a key-value pair that a job's task emitted. Returns false if `data` is not a
 * valid encoding. */
bool task_value_get(struct bytes data, struct task_value *out);
void task_value_put_number(struct buf *out, double v);
void task_value_put_string(struct buf *out, uint8_t kind, struct bytes s);
/* Formats a value that a job's task emitted as text, as a Redis client would write it: integers
 * have no exponent. For a line of a built-in query's result, returns the second column. `text` is a
 * 40-byte buffer that the result may point into. */
struct bytes task_value_text(const struct task_value *v, char *text);

#endif
