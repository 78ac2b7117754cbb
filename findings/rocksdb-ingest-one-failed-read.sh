#!/bin/sh
# RocksDB 7.8.3 (Debian 12): one read that fails while IngestExternalFile takes a sorted file in can go unreported. The call says OK; then Get
# finds none of the file's 1000 keys, while an iterator of the same database sees all of them, and nothing is logged as damaged.
# It is the fifth read of the new file here: the one for its last key. Releases 9.9.3, 10.1.3 and 10.10.1 report the error instead.
# A program that ingests files with 7.8 should compare the key range from DB::GetLiveFilesMetaData (smallestkey, largestkey) with the keys that it wrote.
#
# Output seen on 2026-12-22, seven lines like the first and one like the second:
#   read 0 failed: ingest says IO error: this read fails; Get finds 0 of 1000 keys, an iterator 0
#   read 4 failed: ingest says OK; Get finds 0 of 1000 keys, an iterator 1000
#
# Needs g++ and Debian 12's package archive; changes nothing outside a temporary folder.
set -eu
here=$(mktemp -d)
trap 'rm -rf "$here"' EXIT
cd "$here"
apt-get -q download librocksdb-dev=7.8.3-2 librocksdb7.8=7.8.3-2 libgflags2.2=2.2.2-2 libsnappy1v5=1.1.9-3 >/dev/null
for package in *.deb; do dpkg -x "$package" root; done
lib=$(dirname "$(find "$here/root" -name 'librocksdb.so.7.8' | head -1)")

cat >ingest.cc <<'CODE'
#include <atomic>
#include <cstdio>
#include <cstdlib>
#include <rocksdb/db.h>
#include <rocksdb/env.h>
#include <rocksdb/file_system.h>
#include <rocksdb/sst_file_writer.h>
using namespace rocksdb;

static const int keys = 1000;
static std::atomic<int> left{-1}; // reads until one fails; -1: none will

struct File : FSRandomAccessFileOwnerWrapper {
    using FSRandomAccessFileOwnerWrapper::FSRandomAccessFileOwnerWrapper;
    IOStatus Read(uint64_t at, size_t size, const IOOptions &o, Slice *out, char *scratch, IODebugContext *d) const override
    {
        if (left >= 0 && left-- == 0) return IOStatus::IOError("this read fails");
        return FSRandomAccessFileOwnerWrapper::Read(at, size, o, out, scratch, d);
    }
};

struct Disk : FileSystemWrapper {
    using FileSystemWrapper::FileSystemWrapper;
    const char *Name() const override { return "Disk"; }
    IOStatus NewRandomAccessFile(const std::string &name, const FileOptions &o, std::unique_ptr<FSRandomAccessFile> *file,
                                 IODebugContext *d) override
    {
        IOStatus s = FileSystemWrapper::NewRandomAccessFile(name, o, file, d);
        if (s.ok()) file->reset(new File(std::move(*file)));
        return s;
    }
};

static std::string key(int i)
{
    char text[16];
    snprintf(text, sizeof text, "key%05d", i);
    return text;
}

static void must(const Status &s)
{
    if (!s.ok()) fprintf(stderr, "%s\n", s.ToString().c_str()), exit(2);
}

int main()
{
    Options options;
    SstFileWriter writer(EnvOptions(), options);
    must(writer.Open("new.sst"));
    for (int i = 0; i < keys; i++) must(writer.Put(key(i), std::string(100, 'v')));
    must(writer.Finish());

    auto env = NewCompositeEnv(std::make_shared<Disk>(FileSystem::Default()));
    options.env = env.get();
    options.create_if_missing = true;
    for (int n = 0; n < 8; n++) {
        DB *db;
        must(DB::Open(options, "db" + std::to_string(n), &db));
        left = n;
        Status said = db->IngestExternalFile({"new.sst"}, IngestExternalFileOptions());
        bool failed = left < 0;
        left = -1;
        int got = 0, seen = 0;
        std::string value;
        for (int i = 0; i < keys; i++) got += db->Get(ReadOptions(), key(i), &value).ok();
        std::unique_ptr<Iterator> all(db->NewIterator(ReadOptions()));
        for (all->SeekToFirst(); all->Valid(); all->Next()) seen++;
        all.reset();
        if (failed)
            printf("read %d failed: ingest says %s; Get finds %d of %d keys, an iterator %d\n", n, said.ToString().c_str(), got, keys, seen);
        delete db;
    }
}
CODE
g++ -std=c++17 -I "$here/root/usr/include" ingest.cc -o ingest -L "$lib" -l:librocksdb.so.7.8 -Wl,-rpath,"$lib" -Wl,--allow-shlib-undefined
LD_LIBRARY_PATH=$lib ./ingest | tee said
grep -q "ingest says OK; Get finds 0 of 1000 keys, an iterator 1000" said || { echo "it has changed: no failed read is passed over any more"; exit 1; }
