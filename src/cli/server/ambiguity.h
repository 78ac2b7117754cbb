/* Finds the values in config files that their authors probably meant otherwise, such as one that a
 * comment follows. Taking such a value literally would open another directory or set another
 * password. The functions are pure. */
#ifndef SYNOD_CLI_SERVER_AMBIGUITY_H
#define SYNOD_CLI_SERVER_AMBIGUITY_H

#include "base/bytes.h"

/* `value` is the rest of a line after the name, with its quotes but without surrounding blanks.
 * Both functions return nullptr, or a static text with the cause and the remedy that continues a
 * sentence about the line. The text never quotes the value, because that may be a password. */
[[nodiscard]] const char *ambiguity_in_synod_file(struct bytes value);
[[nodiscard]] const char *ambiguity_in_redis_file(struct bytes value);

/* Returns true if the text has a blank that is not ASCII, or a character without a width. */
[[nodiscard]] bool ambiguity_has_invisible(struct bytes text);

#endif
