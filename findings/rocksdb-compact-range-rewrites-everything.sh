#!/bin/sh
# RocksDB 7.8.3 (Debian 12): CompactRange over two keys can rewrite the whole database in one compaction, ten times as large as
# max_compaction_bytes here. One ingested file with three distant keys above the data is enough: the range grows to that file's, and the limit
# applies only between the files of the upper level. The compaction needs as much free disk space as the database has data.
# A program that must bound that space has to cut such files first, for example with CompactFiles and an SstPartitioner.
#
# Output seen on 2026-12-30:
#   upper file with two adjacent keys: largest compaction 1 MB
#   upper file with three distant keys: largest compaction 40 MB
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
#include <atomic>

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

struct Listener : EventListener {
    std::atomic<uint64_t> largest{0};
    void OnCompactionCompleted(DB *, const CompactionJobInfo &job) override
    {
        if (job.stats.total_input_bytes > largest) largest = job.stats.total_input_bytes;
    }
};

int main()
{
    for (bool wide : {false, true}) {
        DB *db;
        Options options;
        auto listener = std::make_shared<Listener>();
        options.create_if_missing = true;
        options.compression = kNoCompression;
        options.target_file_size_base = 1 << 20;
        options.max_compaction_bytes = 4 << 20;
        options.listeners.push_back(listener);
        check(DB::Open(options, wide ? "wide" : "narrow", &db));
        for (int i = 0; i < 40; i++) ingest(db, 1000 * i, 1000 * i + 1000, 1, 1000);
        wide ? ingest(db, 0, 40001, 20000, 1) : ingest(db, 20000, 20002, 1, 1);
        std::string lo = key(20000), hi = key(20001);
        Slice from = lo, to = hi;
        check(db->CompactRange(CompactRangeOptions(), &from, &to));
        delete db;
        printf("upper file with %s: largest compaction %d MB\n", wide ? "three distant keys" : "two adjacent keys", (int)(listener->largest / 1000000));
    }
}
CODE
c++ -std=c++17 -fno-rtti -pthread -I "$here/root/usr/include" main.cc -o main -L "$lib" -l:librocksdb.so.7.8 -Wl,-rpath,"$lib" -Wl,--allow-shlib-undefined
LD_LIBRARY_PATH=$lib ./main | tee said
grep -q 'adjacent keys: largest compaction 1 MB' said && grep -q 'distant keys: largest compaction 4[01] MB' said ||
    { echo "the behaviour has changed"; exit 1; }
