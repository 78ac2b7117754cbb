#!/bin/sh
# RocksDB 7.8.3 (Debian 12): IngestExternalFile reads data blocks of the stored files, to find the level for the new one. If the new file's
# first key lies in a block with a wrong checksum, the call returns that error each time, although the new file is intact. A file that begins
# at another key is accepted. So is the same file together with an overlapping one while a snapshot exists, because both then go to level 0.
#
# Output seen on 2027-01-04:
#   a key in an intact block: OK
#   a key in the changed block: Corruption
#   the same key twice, with a snapshot: OK
#
# Needs a C compiler and Debian 12's package archive; changes nothing outside a temporary folder.
. "$(dirname "$0")/harness.sh"
get_rocksdb

cat >main.c <<'CODE'
#include <rocksdb/c.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static char *error;
static rocksdb_options_t *options;

static void check(void)
{
    if (error) fprintf(stderr, "%s\n", error), exit(2);
}

// Ingests `files` files that each have the keys [first, end). Returns the kind of the result.
static const char *ingest(rocksdb_t *db, int files, int first, int end)
{
    const char *names[] = {"a.sst", "b.sst"};
    char key[16], *result = NULL;
    for (int i = 0; i < files; i++) {
        rocksdb_sstfilewriter_t *writer = rocksdb_sstfilewriter_create(rocksdb_envoptions_create(), options);
        rocksdb_sstfilewriter_open(writer, names[i], &error), check();
        for (int k = first; k < end; k++)
            rocksdb_sstfilewriter_put(writer, key, sprintf(key, "%08d", k), "value", 5, &error), check();
        rocksdb_sstfilewriter_finish(writer, &error), check();
        rocksdb_sstfilewriter_destroy(writer);
    }
    rocksdb_ingest_external_file(db, names, files, rocksdb_ingestexternalfileoptions_create(), &result);
    return result ? strtok(result, ":") : "OK";
}

int main(void)
{
    options = rocksdb_options_create();
    rocksdb_options_set_create_if_missing(options, 1);
    rocksdb_options_set_compression(options, rocksdb_no_compression);
    rocksdb_t *db = rocksdb_open(options, "db", &error);
    check();
    ingest(db, 1, 0, 10000);
    rocksdb_close(db);
    if (system("printf X | dd of=$(ls db/*.sst) bs=1 seek=100 conv=notrunc 2>/dev/null")) return 2;
    db = rocksdb_open(options, "db", &error);
    check();
    printf("a key in an intact block: %s\n", ingest(db, 1, 5000, 5001));
    printf("a key in the changed block: %s\n", ingest(db, 1, 5, 6));
    rocksdb_create_snapshot(db);
    printf("the same key twice, with a snapshot: %s\n", ingest(db, 2, 5, 6));
}
CODE
cc -I "$here/root/usr/include" main.c -o main -L "$lib" -l:librocksdb.so.7.8 -Wl,-rpath,"$lib" -Wl,--allow-shlib-undefined
LD_LIBRARY_PATH=$lib ./main | tee said
[ "$(sed 's/.*: //' said | xargs)" = "OK Corruption OK" ] || { echo "the behaviour has changed"; exit 1; }
