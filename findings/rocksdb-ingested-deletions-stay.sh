#!/bin/sh
# RocksDB 7.8.3 (Debian 12): the compact-on-deletion collector has no effect on ingested files, although SstFileWriter is given the same options.
# 10,000 deletions that are written and flushed free their 10 MB at once. The same deletions in an ingested file free nothing, also after the
# database is reopened. A store that is fed by ingestion must request its compactions itself.
#
# Output seen on 2026-12-26:
#   flushed deletions: 0 MB remain
#   ingested deletions: 10 MB remain, 10 MB after reopening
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

// Waits up to five seconds for the files to shrink.
static unsigned long remaining(rocksdb_t *db)
{
    for (int i = 0; i < 50 && megabytes(db, "rocksdb.live-sst-files-size"); i++) usleep(100000);
    return megabytes(db, "rocksdb.live-sst-files-size");
}

static rocksdb_t *open_db(rocksdb_options_t *options, const char *name)
{
    rocksdb_t *db = rocksdb_open(options, name, &error);
    check();
    return db;
}

int main(void)
{
    char key[16];
    rocksdb_options_t *options = rocksdb_options_create();
    rocksdb_writeoptions_t *write = rocksdb_writeoptions_create();
    rocksdb_options_set_create_if_missing(options, 1);
    rocksdb_options_add_compact_on_deletion_collector_factory(options, 128, 64);

    rocksdb_t *db = open_db(options, "flushed");
    ingest(db, options, 0, 1, 0);
    for (int i = 0; i < 10000; i++) {
        snprintf(key, sizeof key, "key%05d", i);
        rocksdb_delete(db, write, key, 8, &error), check();
    }
    rocksdb_flush(db, rocksdb_flushoptions_create(), &error), check();
    printf("flushed deletions: %lu MB remain\n", remaining(db));
    rocksdb_close(db);

    db = open_db(options, "ingested");
    ingest(db, options, 0, 1, 0);
    ingest(db, options, 0, 1, 1);
    printf("ingested deletions: %lu MB remain, ", remaining(db));
    rocksdb_close(db);
    db = open_db(options, "ingested");
    printf("%lu MB after reopening\n", remaining(db));
    rocksdb_close(db);
}
CODE
cc -I "$here/root/usr/include" main.c -o main -L "$lib" -l:librocksdb.so.7.8 -Wl,-rpath,"$lib" -Wl,--allow-shlib-undefined
LD_LIBRARY_PATH=$lib ./main | tee said
grep -q "^flushed deletions: 0 MB" said && grep -q "^ingested deletions: 10 MB remain, 10 MB after" said || { echo "the behaviour has changed"; exit 1; }
