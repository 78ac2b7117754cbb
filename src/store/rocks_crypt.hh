/* Authenticated encryption of the storage engine's files, as a RocksDB file system (C++ only).
 * RocksDB's own encrypted Env does not authenticate, and in 7.8 it damages the files that are
 * ingested by moving (tests/assumptions/rocksdb-encrypted-env-moved-files.sh).
 *
 * An encrypted file starts with magic:8 and the id of its own key (32 bytes, crypto/keyring.h). A
 * file without the magic is unencrypted and is read as it is, unless the keyring forbids plaintext.
 * A damaged magic, or one flipped bit in the id, is corrected by trial. There are two formats:
 *
 * - An SST is written once and read at random. It consists of pages of 4096 bytes, each of which
 *   ends with a tag. The header counts towards the first page. The last page is always shorter than
 *   the others, even if it then holds only a tag, so that a truncated file is never valid.
 * - Any other file is appended to and read in order. Each write adds one record: size:4, the
 *   complement of the size:4, ciphertext, tag. An incomplete last record and a tail of zeros are
 *   torn writes and end the file, as they do in RocksDB's unencrypted manifest.
 *
 * INV-CRYPT-1: no nonce is used twice. The nonce is the number of the page or record, each file has
 * a new random key, and only the handle that created a file can write to it, at its end.
 *
 * The key does not depend on the file's name, because ingestion links files under new names.
 * RocksDB itself compares each SST's size and unique id with the manifest. A failed authentication
 * is reported as corruption, like a failed checksum.
 *
 * Threading: any thread. */
#ifndef SYNOD_STORE_ROCKS_CRYPT_HH
#define SYNOD_STORE_ROCKS_CRYPT_HH

#include <rocksdb/file_system.h>

#include <atomic>
#include <map>
#include <mutex>

struct keyring;

class EncryptedFileSystem : public rocksdb::FileSystemWrapper
{
    using IOStatus = rocksdb::IOStatus;
    using IOOptions = rocksdb::IOOptions;
    using FileOptions = rocksdb::FileOptions;
    using IODebugContext = rocksdb::IODebugContext;

  public:
    /* Borrows `keys`. If it is NULL, the file system can only read, and rejects encrypted files. */
    EncryptedFileSystem(const std::shared_ptr<rocksdb::FileSystem> &below, struct keyring *keys)
        : FileSystemWrapper(below), keyring(keys)
    {
    }
    const char *Name() const override
    {
        return "synod-encrypted";
    }

    /* Returns false if the manifest in the directory `path` is encrypted, but its first record
     * cannot be decrypted. Changes nothing. */
    bool can_decrypt(const std::string &path);
    /* Finds the unencrypted SSTs and manifests of the open store in `path`, and deletes RocksDB's
     * LOG files. A file counts as unencrypted until it is deleted. */
    IOStatus find_plain_files(const std::string &path);
    bool is_plain(const std::string &file);
    uint64_t plain_bytes() const
    {
        return plain_total;
    }

    IOStatus NewWritableFile(const std::string &f, const FileOptions &o,
                             std::unique_ptr<rocksdb::FSWritableFile> *r,
                             IODebugContext *d) override;
    IOStatus ReopenWritableFile(const std::string &f, const FileOptions &o,
                                std::unique_ptr<rocksdb::FSWritableFile> *r,
                                IODebugContext *d) override;
    IOStatus ReuseWritableFile(const std::string &f, const std::string &old, const FileOptions &o,
                               std::unique_ptr<rocksdb::FSWritableFile> *r,
                               IODebugContext *d) override;
    IOStatus NewRandomAccessFile(const std::string &f, const FileOptions &o,
                                 std::unique_ptr<rocksdb::FSRandomAccessFile> *r,
                                 IODebugContext *d) override;
    IOStatus NewSequentialFile(const std::string &f, const FileOptions &o,
                               std::unique_ptr<rocksdb::FSSequentialFile> *r,
                               IODebugContext *d) override;
    IOStatus NewLogger(const std::string &f, const IOOptions &o,
                       std::shared_ptr<rocksdb::Logger> *r, IODebugContext *d) override;
    /* Returns the plaintext size of an SST or a manifest. Other files have their size on disk.
     * When RocksDB 9.10 closes, it replaces a manifest whose size is not what it has written. */
    IOStatus GetFileSize(const std::string &f, const IOOptions &o, uint64_t *size,
                         IODebugContext *d) override;
    IOStatus GetChildrenFileAttributes(const std::string &dir, const IOOptions &o,
                                       std::vector<rocksdb::FileAttributes> *r,
                                       IODebugContext *d) override;
    IOStatus DeleteFile(const std::string &f, const IOOptions &o, IODebugContext *d) override;

  private:
    struct keyring *const keyring;
    std::mutex plain_lock;
    std::map<std::string, uint64_t> plain_sizes; /* By file name, without the directory. */
    std::atomic<uint64_t> plain_total{0};
};

#endif
