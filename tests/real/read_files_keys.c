/* The part of read_files.cc that uses synod's C headers. */
#include "crypto/keyring.h"
#include "host/host.h"
#include "sim/checkers/wal_contents.h"
#include "store/wal.h"

#include <stdio.h>
#include <stdlib.h>

struct keyring *read_files_load_keys(const char *directory, const char *key_text);
void read_files_print_wal(struct keyring *keyring, const char *data, size_t size);

static void no_random_bytes(void *ctx, void *out, size_t size)
{
    (void)ctx;
    memset(out, 0, size);
}

struct keyring *read_files_load_keys(const char *directory, const char *key_text)
{
    char error[300];
    struct keyring *keyring = NULL;
    struct host *host =
        host_new(&(struct host_options){.data_dir = directory}, error, sizeof error);
    struct master_keys *masters =
        host ? master_keys_parse(bytes_str(key_text), (struct crypto_random){no_random_bytes},
                                 error, sizeof error)
             : NULL;
    if (masters && wal_load_keyring(host_io(host), masters, &keyring, error, sizeof error))
        return keyring;
    fprintf(stderr, "read-files: %s\n", error);
    exit(1);
}

void read_files_print_wal(struct keyring *keyring, const char *data, size_t size)
{
    SCOPED_BUF plain = {0};
    wal_contents_decrypt(keyring, bytes_of(data, size), &plain);
    if (plain.size) fwrite(plain.data, 1, plain.size, stdout);
}
