#!/bin/sh
# RocksDB 7.8.3 (Debian 12): GetAllKeyVersions returns OK when a read of the disk fails, together with the versions that it had found until then.
# The result looks like a range with fewer keys. An iterator over the same keys reports the error.
# A program that concludes anything from missing versions must also read the range with an iterator.
#
# Output seen on 2026-12-30:
#   failing disk: GetAllKeyVersions OK with 468 keys; iterator IO error: this read fails
#   healthy disk: GetAllKeyVersions OK with 1000 keys; iterator OK
#
# Needs a C++ compiler and Debian 12's package archive; changes nothing outside a temporary folder.
. "$(dirname "$0")/harness.sh"

build_with_rocksdb -fno-rtti <<'CODE'
#include <rocksdb/file_system.h>
#include <rocksdb/utilities/debug.h>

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

static bool failing;

struct File : FSRandomAccessFileOwnerWrapper {
    using FSRandomAccessFileOwnerWrapper::FSRandomAccessFileOwnerWrapper;
    IOStatus Read(uint64_t at, size_t size, const IOOptions &o, Slice *out, char *scratch, IODebugContext *d) const override
    {
        if (failing && at > 50000) return IOStatus::IOError("this read fails");
        return target()->Read(at, size, o, out, scratch, d);
    }
};

struct Disk : FileSystemWrapper {
    Disk() : FileSystemWrapper(FileSystem::Default()) {}
    const char *Name() const override { return "disk"; }
    IOStatus NewRandomAccessFile(const std::string &name, const FileOptions &o, std::unique_ptr<FSRandomAccessFile> *out, IODebugContext *d) override
    {
        IOStatus s = target()->NewRandomAccessFile(name, o, out, d);
        if (s.ok()) out->reset(new File(std::move(*out)));
        return s;
    }
};

int main()
{
    DB *db;
    Options options;
    std::unique_ptr<Env> env = NewCompositeEnv(std::make_shared<Disk>());
    options.env = env.get();
    options.create_if_missing = true;
    options.compression = kNoCompression;
    check(DB::Open(options, "db", &db));
    ingest(db, 0, 1000, 1, 100);
    for (bool fails : {true, false}) {
        failing = fails;
        std::vector<KeyVersion> versions;
        Status s = GetAllKeyVersions(db, "a", "z", 10000, &versions);
        std::unique_ptr<Iterator> it(db->NewIterator(ReadOptions()));
        for (it->SeekToFirst(); it->Valid();) it->Next();
        printf("%s: GetAllKeyVersions %s with %zu keys; iterator %s\n", fails ? "failing disk" : "healthy disk", s.ToString().c_str(), versions.size(),
               it->status().ToString().c_str());
    }
    delete db;
}
CODE
LD_LIBRARY_PATH=$lib ./main | tee said
grep -q '^failing disk: GetAllKeyVersions OK with ... keys; iterator IO error' said && grep -q '^healthy.* 1000 keys' said ||
    { echo "the behaviour has changed"; exit 1; }
