#!/bin/sh
# RocksDB 7.8.3 (Debian 12): SuggestCompactRange ignores the files of the deepest level that has any, even if that is level 0, and returns OK. With
# the data and its deletions in two files of level 0, it frees nothing. It works once an unrelated key lies in a deeper level.
#
# Output seen on 2027-01-04:
#   only level 0: 10 MB remain
#   with one other key in level 1: 0 MB remain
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

static unsigned long megabytes(rocksdb_t *db)
{
    uint64_t bytes = 0;
    rocksdb_property_int(db, "rocksdb.live-sst-files-size", &bytes);
    return bytes / 1000000;
}

static void run(const char *name, int has_deeper_key)
{
    char key[16], value[1000];
    rocksdb_options_t *options = rocksdb_options_create();
    rocksdb_writeoptions_t *write = rocksdb_writeoptions_create();
    rocksdb_options_set_create_if_missing(options, 1);
    rocksdb_t *db = rocksdb_open(options, name, &error);
    check();
    if (has_deeper_key) {
        rocksdb_put(db, write, "other", 5, "", 0, &error), check();
        rocksdb_compact_range(db, NULL, 0, NULL, 0);
    }
    for (int deletes = 0; deletes < 2; deletes++) {
        for (int i = 0; i < 10000; i++) {
            snprintf(key, sizeof key, "key%05d", i);
            for (size_t j = 0; j < sizeof value; j++) value[j] = (char)rand();
            if (deletes)
                rocksdb_delete(db, write, key, 8, &error), check();
            else
                rocksdb_put(db, write, key, 8, value, sizeof value, &error), check();
        }
        rocksdb_flush(db, rocksdb_flushoptions_create(), &error), check();
    }
    if (megabytes(db) != 10) exit(3);
    rocksdb_suggest_compact_range(db, "key", 3, "kez", 3, &error), check();
    for (int i = 0; i < 50 && megabytes(db); i++) usleep(100000);
    printf("%s: %lu MB remain\n", name, megabytes(db));
    rocksdb_close(db);
}

int main(void)
{
    run("only level 0", 0);
    run("with one other key in level 1", 1);
}
CODE
cc -I "$here/root/usr/include" main.c -o main -L "$lib" -l:librocksdb.so.7.8 -Wl,-rpath,"$lib" -Wl,--allow-shlib-undefined
LD_LIBRARY_PATH=$lib ./main | tee said
grep -q "^only level 0: 10 MB" said && grep -q "level 1: 0 MB" said || { echo "the behaviour has changed"; exit 1; }
