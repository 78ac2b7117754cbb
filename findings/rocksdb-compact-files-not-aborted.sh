#!/bin/sh
# RocksDB 7.8.3 (Debian 12): db.h says that DisableManualCompaction() tells outstanding manual compactions to abort and waits for them, and names
# CompactFiles() as one. A running CompactFiles() is neither aborted nor waited for: the call returns at once, and the compaction goes on to its
# last key and succeeds. CancelAllBackgroundWork() does stop it. A program that joins its compaction thread at shutdown must use that instead.
#
# Output seen on 2026-12-26:
#   DisableManualCompaction returned at key 1; CompactFiles ended at key 10000: OK
#   CancelAllBackgroundWork returned at key 1; CompactFiles ended at key 1: Shutdown in progress: Database shutdown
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
#include <rocksdb/compaction_filter.h>
#include <rocksdb/convenience.h>
#include <rocksdb/db.h>

#include <atomic>
#include <cstdio>
#include <thread>

using namespace rocksdb;

// Counts the compacted keys, and holds the compaction at its first key until it is released.
struct Gate : CompactionFilter {
    mutable std::atomic<int> keys{0};
    std::atomic<bool> released{false};
    const char *Name() const override { return "gate"; }
    bool Filter(int, const Slice &, const Slice &, std::string *, bool *) const override
    {
        keys++;
        for (int i = 0; i < 1000 && !released; i++) std::this_thread::sleep_for(std::chrono::milliseconds(10));
        return false;
    }
};

static void run(const char *name, void (*stop)(DB *))
{
    Gate gate;
    Options options;
    options.create_if_missing = true;
    options.compaction_filter = &gate;
    DB *db;
    if (!DB::Open(options, name, &db).ok()) exit(2);
    for (int i = 0; i < 10000; i++) db->Put(WriteOptions(), std::to_string(i), "value");
    db->Flush(FlushOptions());
    std::vector<LiveFileMetaData> files;
    db->GetLiveFilesMetaData(&files);
    Status status;
    std::thread compaction([&] { status = db->CompactFiles(CompactionOptions(), {files.at(0).name}, 1); });
    while (!gate.keys) std::this_thread::yield();
    stop(db);
    printf("%s returned at key %d; ", name, gate.keys.load());
    gate.released = true;
    compaction.join();
    printf("CompactFiles ended at key %d: %s\n", gate.keys.load(), status.ToString().c_str());
    delete db;
}

int main()
{
    run("DisableManualCompaction", [](DB *db) { db->DisableManualCompaction(); });
    run("CancelAllBackgroundWork", [](DB *db) { CancelAllBackgroundWork(db, false); });
}
CODE
c++ -std=c++17 -fno-rtti -pthread -I "$here/root/usr/include" main.cc -o main -L "$lib" -l:librocksdb.so.7.8 -Wl,-rpath,"$lib" -Wl,--allow-shlib-undefined
LD_LIBRARY_PATH=$lib ./main | tee said
grep -q "^DisableManualCompaction returned at key 1; .* key 10000: OK" said && grep -q "^CancelAll.*Shutdown in progress" said ||
    { echo "the behaviour has changed"; exit 1; }
