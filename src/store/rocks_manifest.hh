/* Keeps a second copy of RocksDB's manifest, as a RocksDB file system (C++ only).
 *
 * Only the manifest knows the order of the SSTs, so its loss would cost all rows. RocksDB also
 * takes a manifest that has lost its end for a torn write, and deletes the files that it no longer
 * lists. The copy reveals such a loss, and a read-only store can use it instead.
 *
 * INV-MANIFEST-1: the copy receives only bytes that the manifest has synced. Unless a file is
 * damaged, the copy is therefore a prefix of the manifest.
 *
 * The copy is optional. It is deleted if it cannot be written, and the next manifest has one again.
 * It lies in INGEST_DIR, which releases without copies empty, so that none becomes stale. This
 * layer lies below the encryption, and compares and copies the bytes on disk.
 *
 * Threading: call `substitute` while the store is closed. Any thread may call the rest. */
#ifndef SYNOD_STORE_ROCKS_MANIFEST_HH
#define SYNOD_STORE_ROCKS_MANIFEST_HH

#include "store/rocks_fs.h"

#include <rocksdb/env.h>
#include <rocksdb/file_system.h>

#include <memory>
#include <string>

class ManifestFileSystem : public rocksdb::FileSystemWrapper
{
    using IOStatus = rocksdb::IOStatus;
    using IOOptions = rocksdb::IOOptions;
    using FileOptions = rocksdb::FileOptions;
    using IODebugContext = rocksdb::IODebugContext;

  public:
    /* `store` is the store's directory. */
    explicit ManifestFileSystem(std::string store);
    [[nodiscard]] const char *Name() const override
    {
        return "synod-manifest";
    }

    /* Makes readers see `file`, a path, as the manifest that CURRENT names. */
    void substitute(const std::string &file);
    /* Compares the manifest that readers see with the newest copy. */
    [[nodiscard]] enum rocks_manifest_state state();

    IOStatus NewWritableFile(const std::string &f, const FileOptions &o,
                             std::unique_ptr<rocksdb::FSWritableFile> *r,
                             IODebugContext *d) override;
    IOStatus DeleteFile(const std::string &f, const IOOptions &o, IODebugContext *d) override;
    IOStatus NewSequentialFile(const std::string &f, const FileOptions &o,
                               std::unique_ptr<rocksdb::FSSequentialFile> *r,
                               IODebugContext *d) override;
    IOStatus NewRandomAccessFile(const std::string &f, const FileOptions &o,
                                 std::unique_ptr<rocksdb::FSRandomAccessFile> *r,
                                 IODebugContext *d) override;
    IOStatus GetFileSize(const std::string &f, const IOOptions &o, uint64_t *size,
                         IODebugContext *d) override;

  private:
    const std::string path, copies;
    std::string substitute_name, substitute_file; /* The path that RocksDB opens, and the file. */
    std::unique_ptr<rocksdb::Env> memory;         /* Holds CURRENT for a substitute. */

    /* Returns the path of the file's copy, or "" if it is no manifest. */
    [[nodiscard]] std::string copy_of(const std::string &f) const;
    [[nodiscard]] rocksdb::FileSystem *source_of(const std::string &f) const;
    [[nodiscard]] std::string file_of(const std::string &f) const;
};

#endif
