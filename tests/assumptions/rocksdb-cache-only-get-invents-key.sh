#!/bin/sh
# RocksDB 7.8.3 (Debian 12): a Get with read_tier kBlockCacheTier should return Incomplete if it needs the disk. If max_open_files is limited and
# the key's file is not open, it returns OK with an empty value instead, both for a key that has a value and for one that does not exist.
# A program that limits its open files must confirm each empty value of such a read, for example with an iterator.
#
# Output seen on 2026-12-30:
#   max_open_files -1
#     existing key, cache only: Incomplete, 0 bytes
#     absent key, cache only: Incomplete, 0 bytes
#     existing key, from disk: OK, 50 bytes
#     absent key, from disk: NotFound, 0 bytes
#   max_open_files 50
#     existing key, cache only: OK, 0 bytes
#     absent key, cache only: OK, 0 bytes
#     existing key, from disk: OK, 50 bytes
#     absent key, from disk: NotFound, 0 bytes
#
# Needs a C++ compiler and Debian 12's package archive; changes nothing outside a temporary folder.
. "$(dirname "$0")/harness.sh"

build_with_rocksdb -fno-rtti <<'CODE'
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

static void get(DB *db, const char *label, const std::string &name, ReadTier tier)
{
    ReadOptions read;
    std::string value;
    read.read_tier = tier;
    Status s = db->Get(read, name, &value);
    printf("%s: %s, %zu bytes\n", label, s.IsIncomplete() ? "Incomplete" : s.IsNotFound() ? "NotFound" : s.ToString().c_str(), value.size());
}

int main()
{
    DB *db;
    Options options;
    options.create_if_missing = true;
    check(DB::Open(options, "db", &db));
    for (int i = 0; i < 100; i++) ingest(db, 10 * i, 10 * i + 10, 2, 50); // Only even keys exist.
    delete db;
    for (int files : {-1, 50}) {
        options.max_open_files = files;
        check(DB::Open(options, "db", &db));
        printf("max_open_files %d\n", files);
        get(db, "  existing key, cache only", key(502), kBlockCacheTier);
        get(db, "  absent key, cache only", key(503), kBlockCacheTier);
        get(db, "  existing key, from disk", key(502), kReadAllTier);
        get(db, "  absent key, from disk", key(503), kReadAllTier);
        delete db;
    }
}
CODE
LD_LIBRARY_PATH=$lib ./main | tee said
[ "$(grep -c 'cache only: Incomplete' said)" = 2 ] && [ "$(grep -c 'cache only: OK, 0 bytes' said)" = 2 ] ||
    { echo "the behaviour has changed"; exit 1; }
