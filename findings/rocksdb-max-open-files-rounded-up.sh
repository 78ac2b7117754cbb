#!/bin/sh
# RocksDB 7.8.3 (Debian 12): max_open_files is not a maximum. The table cache has 64 shards by default, and each gets a 64th of the limit, rounded
# up. An idle database with a limit of 20 therefore keeps 64 SSTs open, and one with a limit of 80 keeps 128.
# A program with few descriptors must also lower table_cache_numshardbits.
#
# Output seen on 2026-12-30:
#   max_open_files 20, 6 shard bits: 64 SSTs are open
#   max_open_files 80, 6 shard bits: 128 SSTs are open
#   max_open_files 20, 0 shard bits: 10 SSTs are open
#
# Needs a C++ compiler and Debian 12's package archive; changes nothing outside a temporary folder.
set -eu
here=$(mktemp -d)
trap 'rm -rf "$here"' EXIT
cd "$here"
apt-get -q download librocksdb-dev=7.8.3-2 librocksdb7.8=7.8.3-2 libgflags2.2=2.2.2-2 libsnappy1v5=1.1.9-3 >/dev/null
for package in *.deb; do dpkg -x "$package" root; done
lib=$(dirname "$(find "$here/root" -name 'librocksdb.so.7.8' | head -1)")

cat >main.cc <<'CODE'
#include <rocksdb/db.h>
#include <cstring>
#include <unistd.h>

using namespace rocksdb;

static void check(const Status &s)
{
    if (s.ok()) return;
    fprintf(stderr, "%s\n", s.ToString().c_str());
    exit(2);
}

static std::string key(int number)
{
    return "key" + std::to_string(100000 + number);
}

// Ingests one file with the keys first, first + step, ... below end.
static void ingest(DB *db, int first, int end, int step, size_t value_bytes)
{
    SstFileWriter writer(EnvOptions(), db->GetOptions());
    check(writer.Open("new.sst"));
    for (int i = first; i < end; i += step) check(writer.Put(key(i), std::string(value_bytes, 'v')));
    check(writer.Finish());
    check(db->IngestExternalFile({"new.sst"}, IngestExternalFileOptions()));
}

static int open_ssts()
{
    int count = 0;
    for (int fd = 0; fd < 1000; fd++) {
        char target[4096] = "";
        if (readlink(("/proc/self/fd/" + std::to_string(fd)).c_str(), target, sizeof target - 1) > 0) count += strstr(target, ".sst") != nullptr;
    }
    return count;
}

int main()
{
    DB *db;
    Options options;
    std::string value;
    options.create_if_missing = true;
    check(DB::Open(options, "db", &db));
    for (int i = 0; i < 400; i++) ingest(db, i, i + 1, 1, 10);
    delete db;
    for (auto [limit, bits] : {std::pair(20, 6), std::pair(80, 6), std::pair(20, 0)}) {
        options.max_open_files = limit;
        options.table_cache_numshardbits = bits;
        check(DB::Open(options, "db", &db));
        for (int i = 0; i < 400; i++) check(db->Get(ReadOptions(), key(i), &value));
        printf("max_open_files %d, %d shard bits: %d SSTs are open\n", limit, bits, open_ssts());
        delete db;
    }
}
CODE
c++ -std=c++17 -fno-rtti -pthread -I "$here/root/usr/include" main.cc -o main -L "$lib" -l:librocksdb.so.7.8 -Wl,-rpath,"$lib" -Wl,--allow-shlib-undefined
LD_LIBRARY_PATH=$lib ./main | tee said
grep -q '^max_open_files 20, 6 shard bits: 6[0-9] ' said && grep -q '^max_open_files 20, 0 shard bits: 10 ' said ||
    { echo "the behaviour has changed"; exit 1; }
