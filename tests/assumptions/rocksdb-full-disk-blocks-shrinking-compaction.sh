#!/bin/sh
# RocksDB 7.8.3 (Debian 12): once one compaction has failed on a full disk, the default SstFileManager rejects every compaction whose INPUT is larger
# than the free space, also in CompactFiles(). That includes a compaction of files whose keys are all deleted, which writes nothing and is the only
# way to free the disk. With the same free space but without the earlier failure, the same call succeeds.
#
# Output seen on 2026-12-28:
#   without an earlier failure: OK, 0 files remain
#   after a failure: Compaction too large: , 2 files remain
#
# Needs a C++ compiler and Debian 12's package archive; changes nothing outside a temporary folder.
. "$(dirname "$0")/harness.sh"

build_with_rocksdb -fno-rtti <<'CODE'
#include <rocksdb/file_system.h>

#include <atomic>
#include <cstdio>

// A disk with 1,000 free bytes. While `full` is set, it has no space for another SST.
struct Disk : FileSystemWrapper {
    std::atomic<bool> full{false};
    Disk() : FileSystemWrapper(FileSystem::Default()) {}
    const char *Name() const override { return "disk"; }
    IOStatus GetFreeSpace(const std::string &, const IOOptions &, uint64_t *bytes, IODebugContext *) override
    {
        *bytes = 1000;
        return IOStatus::OK();
    }
    IOStatus NewWritableFile(const std::string &name, const FileOptions &o, std::unique_ptr<FSWritableFile> *out, IODebugContext *d) override
    {
        if (full && name.find(".sst") != std::string::npos) return IOStatus::NoSpace(name);
        return target()->NewWritableFile(name, o, out, d);
    }
};

static void run(const char *name, bool fails_first)
{
    auto disk = std::make_shared<Disk>();
    auto env = NewCompositeEnv(disk);
    Options options;
    options.create_if_missing = options.disable_auto_compactions = true;
    options.env = env.get();
    DB *db;
    if (!DB::Open(options, name, &db).ok()) exit(2);
    std::vector<LiveFileMetaData> files;
    for (int i = 0; i < 10000; i++) db->Put(WriteOptions(), std::to_string(i), "value");
    db->Flush(FlushOptions());
    db->GetLiveFilesMetaData(&files);
    std::string values = files.at(0).name;
    for (int i = 0; i < 10000; i++) db->Delete(WriteOptions(), std::to_string(i));
    db->Flush(FlushOptions());

    disk->full = fails_first;
    if (fails_first && !db->CompactFiles(CompactionOptions(), {values}, 1).IsNoSpace()) exit(3);
    disk->full = false;

    files.clear();
    db->GetLiveFilesMetaData(&files);
    Status status = db->CompactFiles(CompactionOptions(), {files.at(0).name, files.at(1).name}, 6);
    files.clear();
    db->GetLiveFilesMetaData(&files);
    printf("%s: %s, %zu files remain\n", name, status.ToString().c_str(), files.size());
    delete db;
}

int main()
{
    run("without an earlier failure", false);
    run("after a failure", true);
}
CODE
LD_LIBRARY_PATH=$lib ./main | tee said
grep -q "^without an earlier failure: OK, 0 files" said && grep -q "^after a failure: Compaction too large.*2 files" said ||
    { echo "the behaviour has changed"; exit 1; }
