#include "store/rocks_manifest.hh"

#include <cstdlib>
#include <utility>
#include <vector>

using rocksdb::FileOptions;
using rocksdb::FSWritableFile;
using rocksdb::IODebugContext;
using rocksdb::IOOptions;
using rocksdb::IOStatus;
using rocksdb::Slice;

namespace
{

constexpr size_t PREFIX_BYTES = sizeof MANIFEST_PREFIX - 1;

/* Returns 0 if the name is not that of a manifest. */
uint64_t number_of(const std::string &name)
{
    return Slice(name).starts_with(MANIFEST_PREFIX) ? strtoull(&name[PREFIX_BYTES], nullptr, 10)
                                                    : 0;
}

class CopiedFile : public rocksdb::FSWritableFileOwnerWrapper
{
  public:
    CopiedFile(std::unique_ptr<FSWritableFile> &&file, rocksdb::FileSystem *below,
               const std::string &directory, std::string name)
        : FSWritableFileOwnerWrapper(std::move(file)), fs(below), copy_name(std::move(name))
    {
        std::unique_ptr<rocksdb::FSDirectory> parent;
        IOStatus s = fs->NewWritableFile(copy_name, FileOptions(), &copy, nullptr);
        if (s.ok()) s = fs->NewDirectory(directory, IOOptions(), &parent, nullptr);
        if (s.ok()) s = parent->Fsync(IOOptions(), nullptr);
        if (!s.ok()) drop_copy();
    }
    IOStatus Append(const Slice &data, const IOOptions &o, IODebugContext *d) override
    {
        if (copy) unsynced.append(data.data(), data.size());
        return target()->Append(data, o, d);
    }
    IOStatus Append(const Slice &data, const IOOptions &o, const rocksdb::DataVerificationInfo &,
                    IODebugContext *d) override
    {
        return Append(data, o, d);
    }
    IOStatus Sync(const IOOptions &o, IODebugContext *d) override
    {
        return extend_copy(target()->Sync(o, d));
    }
    IOStatus Fsync(const IOOptions &o, IODebugContext *d) override
    {
        return extend_copy(target()->Fsync(o, d));
    }

  private:
    rocksdb::FileSystem *const fs;
    const std::string copy_name;
    std::unique_ptr<FSWritableFile> copy; /* Null once it is dropped. */
    std::string unsynced;

    void drop_copy()
    {
        copy.reset();
        fs->DeleteFile(copy_name, IOOptions(), nullptr).PermitUncheckedError();
    }

    /* Returns `synced`, which is the result for the manifest itself. */
    IOStatus extend_copy(IOStatus synced)
    {
        if (!synced.ok() || !copy || unsynced.empty()) return synced;
        IOStatus s = copy->Append(unsynced, IOOptions(), nullptr);
        if (s.ok()) s = copy->Sync(IOOptions(), nullptr);
        if (!s.ok()) drop_copy();
        unsynced = std::string();
        return synced;
    }
};

} /* namespace */

ManifestFileSystem::ManifestFileSystem(std::string store)
    : FileSystemWrapper(rocksdb::FileSystem::Default()), path(std::move(store)),
      copies(path + "/" INGEST_DIR)
{
}

std::string ManifestFileSystem::copy_of(const std::string &f) const
{
    std::string name = f.substr(f.rfind('/') + 1);
    return number_of(name) ? copies + "/" + name : "";
}

IOStatus ManifestFileSystem::NewWritableFile(const std::string &f, const FileOptions &o,
                                             std::unique_ptr<FSWritableFile> *r, IODebugContext *d)
{
    IOStatus s = target()->NewWritableFile(f, o, r, d);
    if (s.ok() && !copy_of(f).empty())
        *r = std::make_unique<CopiedFile>(std::move(*r), target(), copies, copy_of(f));
    return s;
}

/* The copy goes first, because an erasure waits only for the manifest to disappear. */
IOStatus ManifestFileSystem::DeleteFile(const std::string &f, const IOOptions &o, IODebugContext *d)
{
    std::string copy = copy_of(f);
    IOStatus s = copy.empty() ? IOStatus::OK() : target()->DeleteFile(copy, o, d);
    return s.ok() || target()->FileExists(copy, o, d).IsNotFound() ? target()->DeleteFile(f, o, d)
                                                                   : s;
}

/* ---- reading ---- */

void ManifestFileSystem::substitute(const std::string &file)
{
    std::string name = file.substr(file.rfind('/') + 1);
    substitute_name = path + "/" + name;
    substitute_file = file;
    memory.reset(rocksdb::NewMemEnv(rocksdb::Env::Default()));
    rocksdb::WriteStringToFile(memory.get(), name + "\n", path + "/CURRENT").PermitUncheckedError();
}

rocksdb::FileSystem *ManifestFileSystem::source_of(const std::string &f) const
{
    return memory && f == path + "/CURRENT" ? memory->GetFileSystem().get() : target();
}

std::string ManifestFileSystem::file_of(const std::string &f) const
{
    return f == substitute_name ? substitute_file : f;
}

IOStatus ManifestFileSystem::NewSequentialFile(const std::string &f, const FileOptions &o,
                                               std::unique_ptr<rocksdb::FSSequentialFile> *r,
                                               IODebugContext *d)
{
    return source_of(f)->NewSequentialFile(file_of(f), o, r, d);
}

IOStatus ManifestFileSystem::NewRandomAccessFile(const std::string &f, const FileOptions &o,
                                                 std::unique_ptr<rocksdb::FSRandomAccessFile> *r,
                                                 IODebugContext *d)
{
    return source_of(f)->NewRandomAccessFile(file_of(f), o, r, d);
}

IOStatus ManifestFileSystem::GetFileSize(const std::string &f, const IOOptions &o, uint64_t *size,
                                         IODebugContext *d)
{
    return source_of(f)->GetFileSize(file_of(f), o, size, d);
}

/* A copy is empty until the first sync of its manifest, and proves nothing then. */
enum rocks_manifest_state ManifestFileSystem::state()
{
    std::vector<std::string> names;
    std::string newest, current, manifest, copy;
    target()->GetChildren(copies, IOOptions(), &names, nullptr).PermitUncheckedError();
    for (const std::string &name : names) {
        std::string contents;
        if (number_of(name) <= number_of(newest) ||
            !ReadFileToString(target(), copies + "/" + name, &contents).ok() || contents.empty())
            continue;
        newest = name;
        copy = std::move(contents);
    }
    if (!ReadFileToString(this, path + "/CURRENT", &current).ok()) return ROCKS_MANIFEST_DIFFERS;
    if (number_of(newest) < number_of(current)) return ROCKS_MANIFEST_ALONE;
    bool is_prefix = current == newest + "\n" &&
                     ReadFileToString(this, path + "/" + newest, &manifest).ok() &&
                     Slice(manifest).starts_with(copy);
    return is_prefix ? ROCKS_MANIFEST_CONFIRMED : ROCKS_MANIFEST_DIFFERS;
}
