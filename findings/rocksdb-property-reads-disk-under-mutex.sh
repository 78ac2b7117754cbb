#!/bin/sh
# RocksDB 7.8.3 (Debian 12): the property rocksdb.aggregated-table-properties opens and reads every SST that is not in the table cache, and holds
# the database's mutex meanwhile. Calls that need no disk, such as GetSnapshot, then wait for it. GetPropertiesOfAllTables reads the same data
# without the mutex. A program with a limit on open files and a thread that must not block should add up that call's results itself.
#
# Output seen on 2026-12-30:
#   GetPropertiesOfAllTables: GetSnapshot returns at once
#   aggregated-table-properties: GetSnapshot waits for the disk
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
#include <rocksdb/file_system.h>
#include <future>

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

static DB *db;
static std::atomic<bool> armed;
static std::future<void> other;
static bool blocked;

// While a file is being opened, checks whether another thread can take a snapshot within 3 s.
struct Disk : FileSystemWrapper {
    Disk() : FileSystemWrapper(FileSystem::Default()) {}
    const char *Name() const override { return "disk"; }
    IOStatus NewRandomAccessFile(const std::string &name, const FileOptions &o, std::unique_ptr<FSRandomAccessFile> *out, IODebugContext *d) override
    {
        if (armed.exchange(false)) {
            other = std::async(std::launch::async, [] { db->ReleaseSnapshot(db->GetSnapshot()); });
            blocked = other.wait_for(std::chrono::seconds(3)) == std::future_status::timeout;
        }
        return target()->NewRandomAccessFile(name, o, out, d);
    }
};

static void observe(const char *label, std::function<void()> call)
{
    armed = true;
    call();
    other.get();
    printf("%s: GetSnapshot %s\n", label, blocked ? "waits for the disk" : "returns at once");
}

int main()
{
    Options options;
    std::unique_ptr<Env> env = NewCompositeEnv(std::make_shared<Disk>());
    options.env = env.get();
    options.create_if_missing = true;
    options.max_open_files = 20;
    check(DB::Open(options, "db", &db));
    for (int i = 0; i < 150; i++) ingest(db, i, i + 1, 1, 10);
    TablePropertiesCollection all;
    std::string text;
    observe("GetPropertiesOfAllTables", [&] { check(db->GetPropertiesOfAllTables(&all)); });
    observe("aggregated-table-properties", [&] { db->GetProperty("rocksdb.aggregated-table-properties", &text); });
    delete db;
}
CODE
c++ -std=c++17 -fno-rtti -pthread -I "$here/root/usr/include" main.cc -o main -L "$lib" -l:librocksdb.so.7.8 -Wl,-rpath,"$lib" -Wl,--allow-shlib-undefined
LD_LIBRARY_PATH=$lib ./main | tee said
grep -q '^GetPropertiesOfAllTables: .* at once' said && grep -q '^aggregated.* waits for the disk' said ||
    { echo "the behaviour has changed"; exit 1; }
