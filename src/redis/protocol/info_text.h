/* Reads text that consists of "name:value" lines, as the reply of INFO does. It accepts any input
 * and keeps no state. */
#ifndef SYNOD_REDIS_PROTOCOL_INFO_TEXT_H
#define SYNOD_REDIS_PROTOCOL_INFO_TEXT_H

#include "base/bytes.h"

#include <stdio.h>

/* Returns the value of a field, which is empty if there is no such line. */
static inline struct bytes info_text_field(struct bytes text, const char *name)
{
    size_t size = strlen(name);
    while (text.size) {
        const uint8_t *end = memchr(text.data, '\n', text.size);
        struct bytes line = bytes_of(text.data, end ? (size_t)(end - text.data) + 1 : text.size);
        text = bytes_of(text.data + line.size, text.size - line.size);
        while (line.size && line.data[line.size - 1] < ' ') line.size--;
        if (line.size > size && bytes_starts_with(line, name) && line.data[size] == ':')
            return bytes_of(line.data + size + 1, line.size - size - 1);
    }
    return BYTES("");
}

/* Returns 0 if the field is missing or is not an integer. */
static inline int64_t info_text_number(struct bytes text, const char *name)
{
    int64_t number;
    return bytes_to_i64(info_text_field(text, name), &number) ? number : 0;
}

/* Copies the value as a string, and truncates it if necessary. */
static inline void info_text_copy(struct bytes text, const char *name, char *out, size_t size)
{
    struct bytes value = info_text_field(text, name);
    snprintf(out, size, "%.*s", (int)value.size, (const char *)value.data);
}

#endif
