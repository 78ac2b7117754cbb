#include "base/input.h"
#include "base/glob.h"

#include <errno.h>
#include <stdio.h>
#include <unistd.h>

constexpr size_t MARK_BYTES = sizeof INPUT_BYTE_ORDER_MARK - 1;

struct bytes input_trim(struct bytes value)
{
    if (bytes_starts_with(value, INPUT_BYTE_ORDER_MARK))
        value = bytes_of(value.data + MARK_BYTES, value.size - MARK_BYTES);
    while (value.size && (value.data[value.size - 1] == '\n' || value.data[value.size - 1] == '\r'))
        value.size--;
    return value;
}

/* A mark can be anywhere, because templates and `cat` join files. */
int input_clean(uint8_t *data, size_t *size)
{
    struct bytes all = bytes_of(data, *size);
    if (bytes_starts_with(all, "\xff\xfe") || bytes_starts_with(all, "\xfe\xff") ||
        (all.size && memchr(data, 0, all.size)))
        return -EILSEQ;
    *size = 0;
    for (size_t at = 0; at < all.size; at++) {
        struct bytes rest = bytes_of(data + at, all.size - at);
        if (bytes_starts_with(rest, INPUT_BYTE_ORDER_MARK))
            at += MARK_BYTES - 1;
        else if (!bytes_starts_with(rest, "\r\n"))
            data[(*size)++] = data[at] == '\r' ? '\n' : data[at];
    }
    return 0;
}

int input_read_raw(const char *path, size_t bytes_max, struct buf *out)
{
    FILE *file = fopen(path, "re");
    if (!file) return -errno;
    size_t size = fread(buf_reserve(out, bytes_max + 1), 1, bytes_max + 1, file);
    int result = ferror(file) ? -errno : size > bytes_max ? -EFBIG : 0;
    (void)fclose(file);
    if (!result) out->size += size;
    return result;
}

int input_read(const char *path, size_t bytes_max, struct buf *out)
{
    size_t start = out->size;
    int result = input_read_raw(path, bytes_max, out);
    size_t size = out->size - start;
    if (!result) result = input_clean(out->data + start, &size);
    out->size = result ? start : start + size;
    *buf_reserve(out, 1) = 0;
    return result;
}

const char *input_error(int result)
{
    if (result == -EILSEQ) return "it is UTF-16 or not text; check the path, or save it as UTF-8";
    return result == -EFBIG ? "it is too large; check the path" : strerror(-result);
}

void input_trim_variables(const char *names, const char *kept)
{
    for (char **entry = environ; *entry; entry++) {
        char *value = strchr(*entry, '=');
        if (!value) continue;
        struct bytes name = bytes_of(*entry, (size_t)(value++ - *entry));
        if (!bytes_glob(bytes_str(names), name, false) || bytes_equal(name, bytes_str(kept)))
            continue;
        struct bytes trimmed = input_trim(bytes_str(value));
        if (trimmed.size == strlen(value)) continue;
        memmove(value, trimmed.data, trimmed.size);
        value[trimmed.size] = 0;
    }
}

bool input_is_variable(struct bytes word)
{
    if (bytes_glob(BYTES("[\"']*[\"']"), word, false))
        word = bytes_of(word.data + 1, word.size - 2);
    if (bytes_glob(BYTES("$[{(]*[})]"), word, false)) return true;
    return bytes_glob(BYTES("$[A-Z_]*"), word, false) &&
           !bytes_glob(BYTES("$*[^A-Z0-9_]*"), word, false);
}
