/* The one reader for the text that people give to synod in files and environment variables.
 *
 * Editors and secret stores add bytes that their users do not see: a byte order mark, a carriage
 * return at each line end, or a final newline. These functions remove them, so that every parser
 * gets the same text as from a clean file. Any thread may call them, unless noted. */
#ifndef SYNOD_BASE_INPUT_H
#define SYNOD_BASE_INPUT_H

#include "base/buf.h"

#define INPUT_BYTE_ORDER_MARK "\xef\xbb\xbf"

/* Returns a single value, such as a password, without a leading byte order mark and without final
 * line breaks. The value may be binary. */
[[nodiscard]] struct bytes input_trim(struct bytes value);

/* Removes all byte order marks from the *size bytes at `data`, turns each line end into one
 * newline, and lowers *size. Returns 0, or -EILSEQ without a change if the bytes are UTF-16 or
 * contain a NUL. */
[[nodiscard]] int input_clean(uint8_t *data, size_t *size);

/* Appends a file of at most `bytes_max` bytes to `out` as it is. Blocks. Returns 0 or a negative
 * errno, which is -EFBIG for a larger file. After an error, `out` has its former size. */
[[nodiscard]] int input_read_raw(const char *path, size_t bytes_max, struct buf *out);
/* The same, followed by input_clean. A NUL follows the text, and does not count in out->size. */
[[nodiscard]] int input_read(const char *path, size_t bytes_max, struct buf *out);
/* Like strerror, for a result of the functions above. */
[[nodiscard]] const char *input_error(int result);

/* Applies input_trim in place to each environment variable whose name matches the glob `names`,
 * except the one named `kept`. Call it before the process starts a thread. */
void input_trim_variables(const char *names, const char *kept);
/* Returns true for a whole word like $NAME, ${NAME} or $(NAME), also in quotes, which a shell or a
 * container runtime has failed to expand. A generated password may contain a dollar sign, so no
 * other form counts. */
[[nodiscard]] bool input_is_variable(struct bytes word);

#endif
