/* Obtains master keys, other secrets and random bytes from the operating system. The simulator does
 * not use this file. The functions block, and any thread may call them. */
#ifndef SYNOD_CRYPTO_KEY_SOURCE_H
#define SYNOD_CRYPTO_KEY_SOURCE_H

#include "crypto/master_keys.h"

#include <stdatomic.h>

/* A buffer that is never reallocated, so that it leaves no copies of a secret in memory. */
struct secret_text {
    size_t size;
    uint8_t data[64u << 10];
};

struct secret_command {
    const char *name; /* for messages, which omit `line` because it may contain credentials */
    const char *line; /* run by /bin/sh */
    uint32_t timeout_ms;
    bool discards_stderr;
    const atomic_bool *cancelled; /* kills the command when it becomes true; may be NULL */
};

/* Appends the file to *text, and stores its permissions unless `mode` is NULL. Returns 0 or a
 * negative errno. This function and the next one apply input_clean (base/input.h). */
int secret_file_read(const char *path, struct secret_text *text, uint32_t *mode);
/* Appends the command's standard output to *text. Returns false with a message if the command
 * fails, takes too long or prints too much. */
bool secret_command_run(const struct secret_command *command, struct secret_text *text, char *error,
                        size_t error_size);

/* The values of --encryption-key-file and --encryption-key-command; NULL if not given. */
struct key_source {
    const char *file;
    const char *command; /* run by /bin/sh; prints the keys to standard output */
    bool allows_core_dumps;
};

/* Keeps this process and the key command from writing a core dump. Call it before a key is in
 * memory, and after any change of the user id. A debugger then needs CAP_SYS_PTRACE. */
void key_source_forbid_core_dumps(void);

/* Reads the master keys, after forbidding core dumps unless the source allows them. Sets *out to
 * NULL if the source has neither a file nor a command. Returns false with a message if it has both,
 * if other users can access the file, if the command fails or takes more than 30 s, or if the text
 * is not a list of keys. */
bool key_source_load(const struct key_source *source, struct master_keys **out, char *error,
                     size_t error_size);

/* Returns the kernel's cryptographic random source. */
struct crypto_random crypto_system_random(void);

#endif
