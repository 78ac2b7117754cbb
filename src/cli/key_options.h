/* The options that name the master keys, for every command that reads encrypted data. */
#ifndef SYNOD_CLI_KEY_OPTIONS_H
#define SYNOD_CLI_KEY_OPTIONS_H

#include "cli/options.h"
#include "crypto/key_source.h"

/* Two entries of an option table that fill in the struct key_source `source`. */
/* clang-format off */
#define KEY_OPTIONS(source)                                                                        \
    {"encryption-key-file", OPTION_TEXT, &(source).file, .value = "FILE",                          \
     .help = "A file with the master keys for encryption at rest, one per line (see `synod key "   \
             "generate`). The first key encrypts; the others only decrypt. Default: none."},       \
    {"encryption-key-command", OPTION_TEXT, &(source).command, .value = "COMMAND",                 \
     .help = "A shell command that prints the master keys, instead of --encryption-key-file. "     \
             "Default: none."}
/* clang-format on */
#define KEY_OPTION_NAMES "--encryption-key-file --encryption-key-command"

#endif
