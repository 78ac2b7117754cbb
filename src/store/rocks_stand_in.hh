/* Replaces the SST files that RocksDB cannot open, because they are missing, or their footer,
 * properties or top-level index are damaged. RocksDB refuses to open a store with such a file, and fails every iterator if
 * the file is in level 0.
 *
 * A *stand-in* exists only in memory, and leaves the file on disk as it is. It is a valid SST
 * without a filter, whose only data block covers all keys and has a wrong checksum. Every read that
 * would consult the file therefore fails, and so does every compaction of it. The manifest still
 * supplies the file's key range, and the salvage (rocks_salvage.h) reports all of it as unreadable.
 *
 * Threading: add files only while the store is closed. Any thread may then read. */
#ifndef SYNOD_STORE_ROCKS_STAND_IN_HH
#define SYNOD_STORE_ROCKS_STAND_IN_HH

#include <rocksdb/file_system.h>

#include <map>
#include <string>

class StandInFileSystem : public rocksdb::FileSystemWrapper
{
  public:
    using FileSystemWrapper::FileSystemWrapper;
    const char *Name() const override
    {
        return "synod-stand-in";
    }
    /* `file` is the path by which the store opens it. */
    void replace(const std::string &file);
    /* Makes the 8 bytes at `offset` read as zeros, in a file that is otherwise kept. */
    void mask(const std::string &file, uint64_t offset)
    {
        masks[file] = offset;
    }
    bool replaces(const std::string &file) const
    {
        return contents.count(file);
    }
    rocksdb::IOStatus NewRandomAccessFile(const std::string &f, const rocksdb::FileOptions &o,
                                          std::unique_ptr<rocksdb::FSRandomAccessFile> *r,
                                          rocksdb::IODebugContext *d) override;
    /* Also lists the missing files that have a stand-in. */
    rocksdb::IOStatus GetChildren(const std::string &dir, const rocksdb::IOOptions &o,
                                  std::vector<std::string> *r, rocksdb::IODebugContext *d) override;

  private:
    std::map<std::string, std::string> contents;
    std::map<std::string, uint64_t> masks;
};

#endif
