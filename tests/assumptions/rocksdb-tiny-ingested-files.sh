#!/bin/sh
# RocksDB 7.8.3 (Debian 12): a file with a single key counts towards the level-0 trigger like any other, even if it overlaps none of the data.
# An application that ingests such a marker file with each data file (to record its progress atomically) adds 1% to the ingested bytes, but
# compactions then rewrite three times as much. That is more than the factor of two that twice as many files would suggest. Default options.
#
# Output seen on 2026-12-26:
#   data files alone: rewritten 6.4 times
#   with a marker file: rewritten 19.5 times
#
# Needs a C compiler and Debian 12's package archive; changes nothing outside a temporary folder.
. "$(dirname "$0")/harness.sh"
get_rocksdb

cat >main.c <<'CODE'
#include <rocksdb/c.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { BATCHES = 60, ROWS = 100, VALUE_BYTES = 1000 };

static char *error;

static void check(void)
{
    if (error) fprintf(stderr, "%s\n", error), exit(2);
}

// Writes the keys PREFIX + (first, first + BATCHES, ...), so that the files of all batches overlap.
static void write_file(rocksdb_options_t *options, const char *file, const char *prefix, int first, int rows)
{
    char key[32], value[VALUE_BYTES];
    rocksdb_sstfilewriter_t *writer = rocksdb_sstfilewriter_create(rocksdb_envoptions_create(), options);
    rocksdb_sstfilewriter_open(writer, file, &error), check();
    for (int i = 0; i < rows; i++) {
        snprintf(key, sizeof key, "%s%05d", prefix, first + i * BATCHES);
        for (size_t j = 0; j < sizeof value; j++) value[j] = (char)rand();
        rocksdb_sstfilewriter_put(writer, key, strlen(key), value, sizeof value, &error), check();
    }
    rocksdb_sstfilewriter_finish(writer, &error), check();
    rocksdb_sstfilewriter_destroy(writer);
}

static uint64_t property(rocksdb_t *db, const char *name)
{
    uint64_t value = 0;
    rocksdb_property_int(db, name, &value);
    return value;
}

// Returns the bytes that compactions wrote, divided by the bytes of data.
static double rewrites(const char *name, int files)
{
    const char *file[] = {"data.sst", "marker.sst"};
    rocksdb_options_t *options = rocksdb_options_create();
    rocksdb_options_set_create_if_missing(options, 1);
    rocksdb_options_enable_statistics(options);
    rocksdb_t *db = rocksdb_open(options, name, &error);
    check();
    for (int i = 0; i < BATCHES; i++) {
        write_file(options, file[0], "data", i, ROWS);
        write_file(options, file[1], "marker", 0, 1);
        rocksdb_ingest_external_file(db, file, files, rocksdb_ingestexternalfileoptions_create(), &error), check();
        while (property(db, "rocksdb.compaction-pending") || property(db, "rocksdb.num-running-compactions")) usleep(1000);
    }
    rocksdb_close(db);
    const char *counter = "rocksdb.compact.write.bytes COUNT : ";
    return atof(strstr(rocksdb_options_statistics_get_string(options), counter) + strlen(counter)) / (BATCHES * ROWS * VALUE_BYTES);
}

int main(void)
{
    printf("data files alone: rewritten %.1f times\n", rewrites("alone", 1));
    printf("with a marker file: rewritten %.1f times\n", rewrites("marked", 2));
}
CODE
cc -I "$here/root/usr/include" main.c -o main -L "$lib" -l:librocksdb.so.7.8 -Wl,-rpath,"$lib" -Wl,--allow-shlib-undefined
LD_LIBRARY_PATH=$lib ./main | tee said
awk '{ times[NR] = $(NF - 1) } END { exit !(NR == 2 && times[2] > 2.2 * times[1]) }' said || { echo "the behaviour has changed"; exit 1; }
