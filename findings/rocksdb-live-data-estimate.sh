#!/bin/sh
# RocksDB 7.8.3 (Debian 12): the property rocksdb.estimate-live-data-size leaves out every file whose key range overlaps a file in a lower level,
# even if the files share no key. Ingested files go to the lowest level that they fit, so a store that is filled by ingestion with hashed keys
# reports only its first file. Here five files hold 10 MB of distinct keys, none overwritten or deleted, and the estimate is 2 MB.
#
# Output seen on 2026-12-26:
#   files 10 MB, estimated live data 2 MB; after a full compaction: files 10 MB, estimated live data 10 MB
#
# Needs a C compiler and Debian 12's package archive; changes nothing outside a temporary folder.
set -eu
here=$(mktemp -d)
trap 'rm -rf "$here"' EXIT
cd "$here"
apt-get -q download librocksdb-dev=7.8.3-2 librocksdb7.8=7.8.3-2 libgflags2.2=2.2.2-2 libsnappy1v5=1.1.9-3 >/dev/null
for package in *.deb; do dpkg -x "$package" root; done
lib=$(dirname "$(find "$here/root" -name 'librocksdb.so.7.8' | head -1)")

cat >main.c <<'CODE'
#include <rocksdb/c.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

static char *error;

static void check(void)
{
    if (error) fprintf(stderr, "%s\n", error), exit(2);
}

static unsigned long megabytes(rocksdb_t *db, const char *property)
{
    uint64_t bytes = 0;
    rocksdb_property_int(db, property, &bytes);
    return bytes / 1000000;
}

// Ingests the keys first, first + step, ... below 10000, with 1000 random bytes each or as deletions.
static void ingest(rocksdb_t *db, rocksdb_options_t *options, int first, int step, int deletions)
{
    const char *file = "new.sst";
    char key[16], value[1000];
    rocksdb_sstfilewriter_t *writer = rocksdb_sstfilewriter_create(rocksdb_envoptions_create(), options);
    rocksdb_sstfilewriter_open(writer, file, &error), check();
    for (int i = first; i < 10000; i += step) {
        snprintf(key, sizeof key, "key%05d", i);
        for (size_t j = 0; j < sizeof value; j++) value[j] = (char)rand();
        if (deletions)
            rocksdb_sstfilewriter_delete(writer, key, 8, &error), check();
        else
            rocksdb_sstfilewriter_put(writer, key, 8, value, sizeof value, &error), check();
    }
    rocksdb_sstfilewriter_finish(writer, &error), check();
    rocksdb_ingest_external_file(db, &file, 1, rocksdb_ingestexternalfileoptions_create(), &error), check();
}

int main(void)
{
    const char *files = "rocksdb.live-sst-files-size", *live = "rocksdb.estimate-live-data-size";
    rocksdb_options_t *options = rocksdb_options_create();
    rocksdb_options_set_create_if_missing(options, 1);
    rocksdb_t *db = rocksdb_open(options, "db", &error);
    check();
    for (int i = 0; i < 5; i++) ingest(db, options, i, 5, 0);
    printf("files %lu MB, estimated live data %lu MB; ", megabytes(db, files), megabytes(db, live));
    rocksdb_compact_range(db, NULL, 0, NULL, 0);
    printf("after a full compaction: files %lu MB, estimated live data %lu MB\n", megabytes(db, files), megabytes(db, live));
    rocksdb_close(db);
}
CODE
cc -I "$here/root/usr/include" main.c -o main -L "$lib" -l:librocksdb.so.7.8 -Wl,-rpath,"$lib" -Wl,--allow-shlib-undefined
LD_LIBRARY_PATH=$lib ./main | tee said
grep -q "^files 10 MB, estimated live data 2 MB; .* files 10 MB, estimated live data 10 MB" said || { echo "the estimate has changed"; exit 1; }
