#include "store/rocks_crypt.hh"

#include <rocksdb/env.h>

#include <algorithm>
#include <cstring>

extern "C" {
#include "crypto/keyring.h"
}

using rocksdb::FileOptions;
using rocksdb::FSRandomAccessFile;
using rocksdb::FSSequentialFile;
using rocksdb::FSWritableFile;
using rocksdb::IODebugContext;
using rocksdb::IOOptions;
using rocksdb::IOStatus;
using rocksdb::Slice;

namespace
{

enum class Format { PLAIN, PAGES, RECORDS };

constexpr size_t MAGIC_BYTES = 8;
constexpr char MAGIC_PAGES[] = "synodEP1", MAGIC_RECORDS[] = "synodER1";
constexpr size_t HEADER_BYTES = MAGIC_BYTES + sizeof(file_key_id);
constexpr size_t PAGE_BYTES = 4096;
constexpr size_t PAGE_DATA_BYTES = PAGE_BYTES - AEAD_TAG_BYTES;
constexpr size_t BATCH_PAGES = 64; /* The most pages in one system call. */
constexpr size_t RECORD_HEAD_BYTES = 8;
constexpr size_t RECORD_DATA_BYTES_MAX = 256u << 10;

Slice name_of(const std::string &path)
{
    size_t start = path.rfind('/') + 1; /* 0 if there is no slash. */
    return Slice(path.data() + start, path.size() - start);
}

/* RocksDB writes CURRENT, IDENTITY and OPTIONS under a name that ends in .dbtmp. They hold no user
 * data. */
Format format_for(const std::string &path)
{
    if (Slice(path).ends_with(".dbtmp")) return Format::PLAIN;
    return Slice(path).ends_with(".sst") ? Format::PAGES : Format::RECORDS;
}

IOStatus not_authentic(const std::string &file, uint64_t offset)
{
    return IOStatus::Corruption(file, "authentication failed at byte " + std::to_string(offset));
}

IOStatus cannot_rewrite(const std::string &file)
{
    return IOStatus::NotSupported(file, "an encrypted file is written only once");
}

/* ---- keys ---- */

struct Header {
    Format format = Format::PLAIN;
    file_key_id id = {};

    std::string encode() const
    {
        std::string magic(format == Format::PAGES ? MAGIC_PAGES : MAGIC_RECORDS);
        return magic.append(reinterpret_cast<const char *>(id.bytes), sizeof id.bytes);
    }
    const char *purpose() const
    {
        return format == Format::PAGES ? "engine pages" : "engine records";
    }
};

/* The key of one file. Several threads may use it at once. */
class FileKey
{
  public:
    crypto_key key = {};

    ~FileKey()
    {
        aead_free(idle);
        crypto_erase(&key, sizeof key);
    }

    /* Encrypts `size` bytes in place, and writes the tag after them. */
    void seal(uint64_t number, char *data, size_t size) const
    {
        aead *a = acquire();
        aead_seal(a, {number, 0}, {}, bytes_of(data, size), reinterpret_cast<uint8_t *>(data));
        release(a);
    }

    /* Decrypts in place. `size` includes the tag. */
    bool open(uint64_t number, char *data, size_t size) const
    {
        aead *a = acquire();
        bool authentic =
            aead_open(a, {number, 0}, {}, bytes_of(data, size), reinterpret_cast<uint8_t *>(data));
        release(a);
        return authentic;
    }

  private:
    /* A cipher is kept between calls, because creating one costs more than decrypting a page. */
    mutable std::atomic<aead *> idle{nullptr};

    aead *acquire() const
    {
        aead *a = idle.exchange(nullptr);
        return a ? a : aead_new(&key);
    }
    void release(aead *a) const
    {
        aead_free(idle.exchange(a));
    }
};

/* ---- writing ---- */

/* A file that was reopened, which RocksDB does to sync a file that it has linked. It rejects writes
 * (INV-CRYPT-1). The classes in this file do not derive from RocksDB's wrappers, because those
 * would pass plaintext through in any call that is not overridden. */
class SyncOnlyFile : public FSWritableFile
{
  public:
    SyncOnlyFile(const std::string &f, std::unique_ptr<FSWritableFile> &&below)
        : name(f), file(std::move(below))
    {
    }
    using FSWritableFile::Append;
    IOStatus Append(const Slice &, const IOOptions &, IODebugContext *) override
    {
        return cannot_rewrite(name);
    }
    IOStatus Truncate(uint64_t, const IOOptions &, IODebugContext *) override
    {
        return cannot_rewrite(name);
    }
    IOStatus Flush(const IOOptions &o, IODebugContext *d) override
    {
        return file->Flush(o, d);
    }
    IOStatus Sync(const IOOptions &o, IODebugContext *d) override
    {
        IOStatus s = finish(o, d);
        return s.ok() ? file->Sync(o, d) : s;
    }
    IOStatus Fsync(const IOOptions &o, IODebugContext *d) override
    {
        IOStatus s = finish(o, d);
        return s.ok() ? file->Fsync(o, d) : s;
    }
    IOStatus Close(const IOOptions &o, IODebugContext *d) override
    {
        IOStatus s = finish(o, d), closed = file->Close(o, d);
        return s.ok() ? closed : s;
    }
    uint64_t GetFileSize(const IOOptions &, IODebugContext *) override
    {
        return appended;
    }
    /* The remaining calls are hints, so the small shift of the offsets does not matter. */
    IOStatus RangeSync(uint64_t at, uint64_t size, const IOOptions &o, IODebugContext *d) override
    {
        return file->RangeSync(at, size, o, d);
    }
    void SetPreallocationBlockSize(size_t size) override
    {
        file->SetPreallocationBlockSize(size);
    }
    void PrepareWrite(size_t at, size_t size, const IOOptions &o, IODebugContext *d) override
    {
        file->PrepareWrite(at, size, o, d);
    }
    IOStatus InvalidateCache(size_t at, size_t size) override
    {
        return file->InvalidateCache(at, size);
    }

  protected:
    const std::string name;
    const std::unique_ptr<FSWritableFile> file;
    uint64_t appended = 0; /* Bytes of plaintext. */

    /* Writes any data that is still buffered. */
    virtual IOStatus finish(const IOOptions &, IODebugContext *)
    {
        return IOStatus::OK();
    }
};

/* A new encrypted file. After a failed write, all later writes fail too. */
class Writer : public SyncOnlyFile
{
  public:
    Writer(const std::string &f, std::unique_ptr<FSWritableFile> &&below, keyring *keys,
           Format format)
        : SyncOnlyFile(f, std::move(below))
    {
        Header header = {format};
        keyring_new_file_key(keys, header.purpose(), &header.id, &key.key);
        buffer = header.encode();
    }

  protected:
    std::string buffer; /* The bytes that are not written yet. */
    IOStatus status;

    /* Encrypts the buffer from `start` to its end, and appends the tag. */
    void seal_from(size_t start)
    {
        size_t size = buffer.size() - start;
        buffer.append(AEAD_TAG_BYTES, 0);
        key.seal(sealed++, &buffer[start], size);
    }

    void write_buffer(const IOOptions &o, IODebugContext *d)
    {
        status = file->Append(buffer, o, d);
        buffer.clear();
    }

  private:
    FileKey key;
    uint64_t sealed = 0;
};

/* RocksDB syncs an SST only when it is complete, so the first sync writes the last page. */
class PageWriter : public Writer
{
  public:
    PageWriter(const std::string &f, std::unique_ptr<FSWritableFile> &&below, keyring *keys)
        : Writer(f, std::move(below), keys, Format::PAGES)
    {
    }

    using Writer::Append;
    IOStatus Append(const Slice &data, const IOOptions &o, IODebugContext *d) override
    {
        if (finished) return IOStatus::IOError(name, "an encrypted SST cannot grow after a sync");
        for (Slice rest = data; status.ok() && !rest.empty();) {
            size_t size = std::min(rest.size(), PAGE_DATA_BYTES - buffer.size() % PAGE_BYTES);
            buffer.append(rest.data(), size);
            rest.remove_prefix(size);
            if (buffer.size() % PAGE_BYTES < PAGE_DATA_BYTES) break;
            seal_from(page_start);
            if (buffer.size() == BATCH_PAGES * PAGE_BYTES) write_buffer(o, d);
            page_start = buffer.size();
        }
        appended += data.size();
        return status;
    }

  private:
    size_t page_start = HEADER_BYTES; /* Where the unencrypted end of the buffer starts. */
    bool finished = false;

    IOStatus finish(const IOOptions &o, IODebugContext *d) override
    {
        if (finished || !status.ok()) return status;
        finished = true;
        seal_from(page_start);
        write_buffer(o, d);
        return status;
    }
};

/* The header is written with the first record, so an empty file stays empty. */
class RecordWriter : public Writer
{
  public:
    RecordWriter(const std::string &f, std::unique_ptr<FSWritableFile> &&below, keyring *keys)
        : Writer(f, std::move(below), keys, Format::RECORDS)
    {
    }

    using Writer::Append;
    IOStatus Append(const Slice &data, const IOOptions &o, IODebugContext *d) override
    {
        for (Slice rest = data; status.ok() && !rest.empty();) {
            size_t size = std::min(rest.size(), RECORD_DATA_BYTES_MAX);
            const uint32_t head[] = {htole32(size), htole32(~size)};
            buffer.append(reinterpret_cast<const char *>(head), sizeof head);
            buffer.append(rest.data(), size);
            rest.remove_prefix(size);
            seal_from(buffer.size() - size);
            write_buffer(o, d);
        }
        appended += data.size();
        return status;
    }
};

/* ---- reading ---- */

/* A buffer that is aligned for direct I/O. */
struct Pages {
    char *const data;

    explicit Pages(size_t count)
        : data(static_cast<char *>(operator new(count *PAGE_BYTES, std::align_val_t(PAGE_BYTES))))
    {
    }
    Pages(const Pages &) = delete;
    ~Pages()
    {
        operator delete(data, std::align_val_t(PAGE_BYTES));
    }
};

/* Returns true if `header` has the key of the first page or record in `start`, the file's first
 * page. */
bool decrypts_start(const Header &header, keyring *keys, Slice start)
{
    FileKey key;
    uint32_t head[2];
    start.remove_prefix(HEADER_BYTES);
    if (header.format == Format::RECORDS) {
        if (start.size() < sizeof head) return false;
        memcpy(head, start.data(), sizeof head);
        size_t size = size_t{le32toh(head[0])} + AEAD_TAG_BYTES;
        if (size > start.size() - sizeof head) return false;
        start = Slice(start.data() + sizeof head, size);
    }
    std::string sealed = start.ToString();
    return sealed.size() >= AEAD_TAG_BYTES &&
           keyring_file_key(keys, header.purpose(), &header.id, &key.key) &&
           key.open(0, sealed.data(), sealed.size());
}

/* All of a file depends on its header, which has no copy. Returns the header that decrypts `start`
 * after a change of the magic or of one bit of the id, or `stored` if there is none. */
Header corrected(const Header &stored, keyring *keys, Slice start)
{
    if (stored.format != Format::PLAIN && decrypts_start(stored, keys, start)) return stored;
    for (Format format : {Format::PAGES, Format::RECORDS})
        if (Header h = {format, stored.id}; decrypts_start(h, keys, start)) return h;
    for (size_t bit = 0; stored.format != Format::PLAIN && bit < 8 * sizeof stored.id; bit++) {
        Header h = stored;
        h.id.bytes[bit / 8] ^= 1u << bit % 8;
        if (decrypts_start(h, keys, start)) return h;
    }
    return stored;
}

/* An existing file, with its header. */
struct Source {
    std::string name;
    std::unique_ptr<FSRandomAccessFile> file;
    uint64_t disk_bytes = 0;
    Header header;

    IOStatus open(rocksdb::FileSystem *fs, const std::string &f, const FileOptions &o,
                  keyring *keys)
    {
        Pages first(1);
        size_t got = 0;
        name = f;
        IOStatus s = fs->NewRandomAccessFile(f, o, &file, nullptr);
        if (s.ok()) s = fs->GetFileSize(f, o.io_options, &disk_bytes, nullptr);
        if (s.ok()) s = read(0, PAGE_BYTES, first.data, &got);
        if (!s.ok() || got < HEADER_BYTES) return s;
        if (!memcmp(first.data, MAGIC_PAGES, MAGIC_BYTES)) header.format = Format::PAGES;
        if (!memcmp(first.data, MAGIC_RECORDS, MAGIC_BYTES)) header.format = Format::RECORDS;
        memcpy(header.id.bytes, first.data + MAGIC_BYTES, sizeof header.id.bytes);
        if (keys) header = corrected(header, keys, Slice(first.data, got));
        return s;
    }

    /* Reads fewer than `size` bytes only at the end of the file. */
    IOStatus read(uint64_t at, size_t size, char *out, size_t *got) const
    {
        Slice result;
        IOStatus s = file->Read(at, size, IOOptions(), &result, out, nullptr);
        *got = s.ok() ? result.size() : 0;
        if (*got && result.data() != out) memcpy(out, result.data(), *got);
        return s;
    }

    IOStatus derive(keyring *keys, FileKey *key) const
    {
        bool known = keys && keyring_file_key(keys, header.purpose(), &header.id, &key->key);
        return known ? IOStatus::OK() : not_authentic(name, 0);
    }

    /* Computes the size of the plaintext of a file of pages. */
    IOStatus data_bytes(uint64_t *size) const
    {
        uint64_t pages = disk_bytes / PAGE_BYTES, last = disk_bytes % PAGE_BYTES;
        if (last < AEAD_TAG_BYTES + (pages ? 0 : HEADER_BYTES))
            return IOStatus::Corruption(name, "the encrypted file is truncated");
        *size = pages * PAGE_DATA_BYTES + last - AEAD_TAG_BYTES - HEADER_BYTES;
        return IOStatus::OK();
    }

    /* Adds up the plaintext sizes of a file of records, as far as they are complete. */
    IOStatus record_bytes(uint64_t *size) const
    {
        uint32_t head[2];
        size_t got;
        *size = 0;
        for (uint64_t at = HEADER_BYTES;; *size += le32toh(head[0])) {
            IOStatus s = read(at, sizeof head, reinterpret_cast<char *>(head), &got);
            if (got < sizeof head || head[1] != ~head[0]) return s;
            at += RECORD_HEAD_BYTES + le32toh(head[0]) + AEAD_TAG_BYTES;
            if (at > disk_bytes) return s;
        }
    }
};

class PageReader : public FSRandomAccessFile
{
  public:
    IOStatus open(Source &&from, keyring *keys)
    {
        source = std::move(from);
        IOStatus s = source.data_bytes(&data_bytes);
        return s.ok() ? source.derive(keys, &key) : s;
    }

    IOStatus Read(uint64_t at, size_t size, const IOOptions &, Slice *result, char *scratch,
                  IODebugContext *) const override
    {
        *result = Slice(scratch, 0);
        if (at >= data_bytes || !size) return IOStatus::OK();
        size = std::min<uint64_t>(size, data_bytes - at);
        /* These positions count the header, but not the tags. */
        uint64_t from = at + HEADER_BYTES, to = from + size;
        /* A read that reaches the end also checks the last page, which may be empty. */
        uint64_t end_page = (at + size == data_bytes ? to : to - 1) / PAGE_DATA_BYTES + 1;
        Pages buffer(std::min<uint64_t>(end_page - from / PAGE_DATA_BYTES, BATCH_PAGES));
        for (uint64_t page = from / PAGE_DATA_BYTES; page < end_page; page += BATCH_PAGES) {
            size_t count = std::min<uint64_t>(end_page - page, BATCH_PAGES);
            IOStatus s = read_pages(page, count, buffer.data);
            if (!s.ok()) return s;
            for (size_t i = 0; i < count; i++) {
                uint64_t start = (page + i) * PAGE_DATA_BYTES;
                uint64_t lo = std::max(start, from), hi = std::min(start + PAGE_DATA_BYTES, to);
                memcpy(scratch + (lo - from), buffer.data + i * PAGE_BYTES + (lo - start), hi - lo);
            }
        }
        *result = Slice(scratch, size);
        return IOStatus::OK();
    }

    /* With direct I/O the kernel cannot read ahead. RocksDB then does so itself. */
    IOStatus Prefetch(uint64_t at, size_t size, const IOOptions &o, IODebugContext *d) override
    {
        if (source.file->use_direct_io()) return IOStatus::NotSupported("Prefetch");
        return source.file->Prefetch(at / PAGE_DATA_BYTES * PAGE_BYTES,
                                     (size / PAGE_DATA_BYTES + 2) * PAGE_BYTES, o, d);
    }
    void Hint(AccessPattern pattern) override
    {
        source.file->Hint(pattern);
    }

  private:
    Source source;
    FileKey key;
    uint64_t data_bytes = 0;

    /* Reads pages and decrypts them in place. */
    IOStatus read_pages(uint64_t first, size_t count, char *out) const
    {
        size_t got;
        IOStatus s = source.read(first * PAGE_BYTES, count * PAGE_BYTES, out, &got);
        for (size_t i = 0; s.ok() && i < count; i++) {
            uint64_t page = first + i, at = page * PAGE_BYTES;
            size_t size = std::min<uint64_t>(PAGE_BYTES, source.disk_bytes - at);
            size_t skip = page ? 0 : HEADER_BYTES;
            if (got < i * PAGE_BYTES + size ||
                !key.open(page, out + i * PAGE_BYTES + skip, size - skip))
                s = not_authentic(source.name, at);
        }
        return s;
    }
};

/* Reads an SST in order. Ingestion copies its files on a file system without hard links. */
class PageScanner : public FSSequentialFile
{
  public:
    IOStatus open(Source &&from, keyring *keys)
    {
        return pages.open(std::move(from), keys);
    }
    IOStatus Read(size_t size, const IOOptions &o, Slice *result, char *scratch,
                  IODebugContext *d) override
    {
        IOStatus s = pages.Read(at, size, o, result, scratch, d);
        at += result->size();
        return s;
    }
    IOStatus Skip(uint64_t size) override
    {
        at += size;
        return IOStatus::OK();
    }

  private:
    PageReader pages;
    uint64_t at = 0;
};

class RecordReader : public FSSequentialFile
{
  public:
    IOStatus open(Source &&from, keyring *keys)
    {
        source = std::move(from);
        return source.derive(keys, &key);
    }

    IOStatus Read(size_t size, const IOOptions &, Slice *result, char *scratch,
                  IODebugContext *) override
    {
        size_t done = 0;
        *result = Slice(scratch, 0);
        while (done < size) {
            IOStatus s = unread.empty() ? next_record() : IOStatus::OK();
            if (!s.ok()) return s;
            if (unread.empty()) break;
            size_t part = std::min(size - done, unread.size());
            memcpy(scratch + done, unread.data(), part);
            unread.remove_prefix(part);
            done += part;
        }
        *result = Slice(scratch, done);
        return IOStatus::OK();
    }
    IOStatus Skip(uint64_t) override
    {
        return IOStatus::NotSupported(source.name, "cannot skip in an encrypted file");
    }

  private:
    Source source;
    FileKey key;
    uint64_t at = HEADER_BYTES, number = 0; /* The next record's offset and number. */
    std::string record;
    Slice unread; /* The rest of `record`. */

    /* Leaves `unread` empty at the end of the file. */
    IOStatus next_record()
    {
        uint32_t head[2];
        size_t got;
        IOStatus s = source.read(at, sizeof head, reinterpret_cast<char *>(head), &got);
        if (got < sizeof head) return s;
        size_t size = le32toh(head[0]);
        if (head[1] != ~head[0] || !size || size > RECORD_DATA_BYTES_MAX) return expect_zeros();
        record.resize(size + AEAD_TAG_BYTES);
        s = source.read(at + RECORD_HEAD_BYTES, record.size(), record.data(), &got);
        if (got < record.size()) return s;
        if (!key.open(number, record.data(), record.size())) return not_authentic(source.name, at);
        at += RECORD_HEAD_BYTES + record.size();
        number++;
        unread = Slice(record.data(), size);
        return s;
    }

    /* After a power loss, a file may have its new size without the new data. */
    IOStatus expect_zeros() const
    {
        char block[PAGE_BYTES];
        for (uint64_t from = at;; from += sizeof block) {
            size_t got;
            IOStatus s = source.read(from, sizeof block, block, &got);
            if (!got) return s;
            if (std::count(block, block + got, 0) != (ptrdiff_t)got)
                return not_authentic(source.name, at);
        }
    }
};

class SilentLogger : public rocksdb::Logger
{
  public:
    using Logger::Logv;
    void Logv(const char *, va_list) override
    {
    }
    size_t GetLogFileSize() const override
    {
        return 0;
    }
};

/* Rejects an unencrypted file with data once the node has encrypted all its files. */
IOStatus check_plain_is_allowed(const Source &source, keyring *keys)
{
    Slice name = name_of(source.name);
    bool holds_no_data = !source.disk_bytes || name == "CURRENT" || name == "IDENTITY" ||
                         name.starts_with("OPTIONS");
    if (holds_no_data || !keyring_forbids_plaintext(keys)) return IOStatus::OK();
    return IOStatus::Corruption(source.name, "not encrypted, although this node had encrypted it");
}

template <class Reader, class File>
IOStatus open_as(Source &&source, keyring *keys, std::unique_ptr<File> *out)
{
    auto reader = std::make_unique<Reader>();
    IOStatus s = reader->open(std::move(source), keys);
    if (s.ok()) *out = std::move(reader);
    return s;
}

} /* namespace */

/* ---- the file system ---- */

IOStatus EncryptedFileSystem::NewWritableFile(const std::string &f, const FileOptions &o,
                                              std::unique_ptr<FSWritableFile> *r, IODebugContext *d)
{
    IOStatus s = target()->NewWritableFile(f, o, r, d);
    if (s.ok() && format_for(f) == Format::PAGES)
        *r = std::make_unique<PageWriter>(f, std::move(*r), keyring);
    if (s.ok() && format_for(f) == Format::RECORDS)
        *r = std::make_unique<RecordWriter>(f, std::move(*r), keyring);
    return s;
}

IOStatus EncryptedFileSystem::ReopenWritableFile(const std::string &f, const FileOptions &o,
                                                 std::unique_ptr<FSWritableFile> *r,
                                                 IODebugContext *d)
{
    IOStatus s = target()->ReopenWritableFile(f, o, r, d);
    if (s.ok()) *r = std::make_unique<SyncOnlyFile>(f, std::move(*r));
    return s;
}

IOStatus EncryptedFileSystem::ReuseWritableFile(const std::string &f, const std::string &,
                                                const FileOptions &,
                                                std::unique_ptr<FSWritableFile> *, IODebugContext *)
{
    return cannot_rewrite(f);
}

IOStatus EncryptedFileSystem::NewRandomAccessFile(const std::string &f, const FileOptions &o,
                                                  std::unique_ptr<FSRandomAccessFile> *r,
                                                  IODebugContext *)
{
    Source source;
    IOStatus s = source.open(target(), f, o, keyring);
    if (!s.ok()) return s;
    if (source.header.format == Format::RECORDS) return not_authentic(f, 0);
    if (source.header.format == Format::PAGES)
        return open_as<PageReader>(std::move(source), keyring, r);
    s = check_plain_is_allowed(source, keyring);
    if (s.ok()) *r = std::move(source.file);
    return s;
}

IOStatus EncryptedFileSystem::NewSequentialFile(const std::string &f, const FileOptions &o,
                                                std::unique_ptr<FSSequentialFile> *r,
                                                IODebugContext *d)
{
    Source source;
    IOStatus s = source.open(target(), f, FileOptions(), keyring);
    if (!s.ok()) return s;
    if (source.header.format == Format::RECORDS)
        return open_as<RecordReader>(std::move(source), keyring, r);
    if (source.header.format == Format::PAGES)
        return open_as<PageScanner>(std::move(source), keyring, r);
    s = check_plain_is_allowed(source, keyring);
    return s.ok() ? target()->NewSequentialFile(f, o, r, d) : s;
}

/* An encrypted store has no LOG, because RocksDB's messages can quote keys. */
IOStatus EncryptedFileSystem::NewLogger(const std::string &, const IOOptions &,
                                        std::shared_ptr<rocksdb::Logger> *r, IODebugContext *)
{
    *r = std::make_shared<SilentLogger>();
    return IOStatus::OK();
}

IOStatus EncryptedFileSystem::GetFileSize(const std::string &f, const IOOptions &o, uint64_t *size,
                                          IODebugContext *d)
{
    IOStatus s = target()->GetFileSize(f, o, size, d);
    bool is_manifest = name_of(f).starts_with("MANIFEST");
    if (!s.ok() || (format_for(f) != Format::PAGES && !is_manifest)) return s;
    Source source;
    s = source.open(target(), f, FileOptions(), keyring);
    if (s.ok() && source.header.format == Format::RECORDS && is_manifest)
        return source.record_bytes(size);
    return s.ok() && source.header.format == Format::PAGES ? source.data_bytes(size) : s;
}

/* RocksDB lists the sizes to account for disk space. The list includes files that a crash left
 * incomplete, which have no plaintext size. */
IOStatus EncryptedFileSystem::GetChildrenFileAttributes(const std::string &dir, const IOOptions &o,
                                                        std::vector<rocksdb::FileAttributes> *r,
                                                        IODebugContext *d)
{
    IOStatus s = target()->GetChildrenFileAttributes(dir, o, r, d);
    for (size_t i = 0; s.ok() && i < r->size(); i++)
        if (format_for((*r)[i].name) == Format::PAGES)
            (void)GetFileSize(dir + "/" + (*r)[i].name, o, &(*r)[i].size_bytes, d);
    return s;
}

IOStatus EncryptedFileSystem::DeleteFile(const std::string &f, const IOOptions &o,
                                         IODebugContext *d)
{
    IOStatus s = target()->DeleteFile(f, o, d);
    std::lock_guard<std::mutex> lock(plain_lock);
    auto plain = plain_sizes.find(name_of(f).ToString());
    if (!s.ok() || plain == plain_sizes.end()) return s;
    plain_total -= plain->second;
    plain_sizes.erase(plain);
    return s;
}

bool EncryptedFileSystem::can_decrypt(const std::string &path)
{
    std::string current;
    std::unique_ptr<FSSequentialFile> manifest;
    char byte;
    Slice result;
    /* RocksDB reports all other problems when it opens the store. */
    if (!rocksdb::ReadFileToString(target(), path + "/CURRENT", &current).ok()) return true;
    std::string name = path + "/" + current.substr(0, current.find('\n'));
    IOStatus s = NewSequentialFile(name, FileOptions(), &manifest, nullptr);
    if (s.ok()) s = manifest->Read(1, IOOptions(), &result, &byte, nullptr);
    return !s.IsCorruption();
}

IOStatus EncryptedFileSystem::find_plain_files(const std::string &path)
{
    std::vector<std::string> names;
    std::lock_guard<std::mutex> lock(plain_lock); /* Compactions are already deleting files. */
    IOStatus s = target()->GetChildren(path, IOOptions(), &names, nullptr);
    for (size_t i = 0; s.ok() && i < names.size(); i++) {
        Slice name = names[i];
        if (name.starts_with("LOG"))
            s = target()->DeleteFile(path + "/" + names[i], IOOptions(), nullptr);
        if (!name.ends_with(".sst") && !name.starts_with("MANIFEST")) continue;
        Source source;
        s = source.open(target(), path + "/" + names[i], FileOptions(), keyring);
        if (s.ok() && source.header.format == Format::PLAIN)
            plain_total += plain_sizes[names[i]] = source.disk_bytes;
        if (!s.ok() && target()->FileExists(source.name, IOOptions(), nullptr).IsNotFound())
            s = IOStatus::OK();
    }
    return s;
}

bool EncryptedFileSystem::is_plain(const std::string &file)
{
    std::lock_guard<std::mutex> lock(plain_lock);
    return plain_sizes.count(name_of(file).ToString());
}
