#!/bin/sh
# RocksDB 7.8.3 (Debian 12): ingesting one file with one key takes CPU time in proportion to all files of the database, even if it overlaps none
# of them. A load that ingests its data in batches therefore has a quadratic term. With files of 64 MB, the 16,000 files below are a terabyte.
# Automatic compactions are off, and at most 500 files are open.
#
# Output seen on 2027-01-04:
#   with 1000 files: 0.8 ms
#   with 16000 files: 17.1 ms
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
#include <time.h>

enum { FILES_MAX = 16000, CALLS = 50 };

static char *error;
static rocksdb_options_t *options;
static int keys;

static void check(void)
{
    if (error) fprintf(stderr, "%s\n", error), exit(2);
}

static double cpu_ms(void)
{
    return 1000.0 * clock() / CLOCKS_PER_SEC;
}

// Ingests files that have one new key each, in one call. Returns the CPU time of that call.
static double ingest(rocksdb_t *db, int count)
{
    static char name[FILES_MAX][16];
    static const char *names[FILES_MAX];
    for (int i = 0; i < count; i++) {
        snprintf(name[i], sizeof name[i], "%08d.sst", keys++);
        rocksdb_sstfilewriter_t *writer = rocksdb_sstfilewriter_create(rocksdb_envoptions_create(), options);
        rocksdb_sstfilewriter_open(writer, names[i] = name[i], &error), check();
        rocksdb_sstfilewriter_put(writer, name[i], 8, "", 0, &error), check();
        rocksdb_sstfilewriter_finish(writer, &error), check();
        rocksdb_sstfilewriter_destroy(writer);
    }
    rocksdb_ingestexternalfileoptions_t *how = rocksdb_ingestexternalfileoptions_create();
    rocksdb_ingestexternalfileoptions_set_move_files(how, 1);
    double began = cpu_ms();
    rocksdb_ingest_external_file(db, names, count, how, &error), check();
    return cpu_ms() - began;
}

int main(void)
{
    options = rocksdb_options_create();
    rocksdb_options_set_create_if_missing(options, 1);
    rocksdb_options_set_disable_auto_compactions(options, 1);
    rocksdb_options_set_max_open_files(options, 500);
    rocksdb_t *db = rocksdb_open(options, "db", &error);
    check();
    for (int files = 1000; files <= FILES_MAX; files *= 16) {
        ingest(db, files - keys);
        double ms = 0;
        for (int i = 0; i < CALLS; i++) ms += ingest(db, 1);
        printf("with %d files: %.1f ms\n", files, ms / CALLS);
    }
}
CODE
cc -I "$here/root/usr/include" main.c -o main -L "$lib" -l:librocksdb.so.7.8 -Wl,-rpath,"$lib" -Wl,--allow-shlib-undefined
LD_LIBRARY_PATH=$lib ./main | tee said
awk '{ ms[NR] = $(NF - 1) } END { exit !(NR == 2 && ms[2] > 5 * ms[1]) }' said || { echo "the behaviour has changed"; exit 1; }
