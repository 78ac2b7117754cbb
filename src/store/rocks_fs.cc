#include "store/rocks_fs.h"
#include "store/rocks_gate.h"
#include "store/rocks_calls.h"
#include "store/rocks_crypt.hh"
#include "store/rocks_manifest.hh"
#include "store/rocks_stand_in.hh"

#include <fcntl.h>
#include <rocksdb/env.h>
#include <rocksdb/file_system.h>
#include <rocksdb/filter_policy.h>
#include <rocksdb/options.h>
#include <rocksdb/sst_file_reader.h>
#include <rocksdb/table.h>
#include <rocksdb/utilities/ldb_cmd.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>

#include <atomic>
#include <cstdio>
#include <cstring>
#include <ctime>
#include <memory>
#include <string>

using rocksdb::FileOptions;
using rocksdb::IODebugContext;
using rocksdb::IOOptions;
using rocksdb::IOStatus;
using rocksdb::Slice;

/* Copied from RocksDB's C API (db/c.cc), which offers no way to wrap a custom Env. */
struct rocksdb_env_t {
    rocksdb::Env *rep;
    bool is_default;
};

namespace
{

IOStatus status_of(const std::string &file, int error)
{
    return error == ENOSPC ? IOStatus::NoSpace(file, strerror(error))
                           : IOStatus::IOError(file, strerror(error));
}

/* RocksDB keeps an errno only as a part of the status's text. */
bool has_errno(const rocksdb::Status &s, int error)
{
    return s.getState() && strstr(s.getState(), strerror(error));
}

/* A full quota is a full disk, but RocksDB takes only ENOSPC for one. */
IOStatus with_quota_as_space(const IOStatus &s)
{
    if (s.ok() || !has_errno(s, EDQUOT)) return s;
    IOStatus full = IOStatus::NoSpace(s.getState());
    full.SetRetryable(true);
    return full;
}

/* Returns the errno if the process or the machine lacks descriptors or memory, and otherwise 0. */
int shortage_of(const IOStatus &s)
{
    for (int error : {ENFILE, EMFILE, ENOMEM})
        if (has_errno(s, error)) return error;
    return 0;
}

/* Returns true if a failed read shows that the file's data is lost (INV-FS-3). File systems report
 * their own failed checksums as EBADMSG or EUCLEAN, and the block layer reports bad media as
 * ENODATA or EILSEQ. */
bool is_damage(const rocksdb::Status &s)
{
    for (int error : {EIO, EBADMSG, EUCLEAN, ENODATA, EILSEQ, ENOENT})
        if (has_errno(s, error)) return true;
    return s.IsCorruption();
}

const unsigned SHORTAGE_RETRIES = 100;
const useconds_t SHORTAGE_PAUSE_US = 50000;
const char RESERVE_FILE[] = "/reserve";
const uint64_t RESERVE_STEP_BYTES = 16u << 10;

const size_t NOWAIT_BYTES_MAX = 64u << 10; /* A larger block takes too long to decompress. */

/* RocksDB passes no context from a lookup to the file system. */
thread_local struct {
    bool is_on;
    enum rocks_nowait result;
} nowait;

IOStatus refuse_to_wait(enum rocks_nowait why)
{
    if (nowait.result < why) nowait.result = why;
    return IOStatus::IOError("the read would wait for the disk");
}

uint64_t file_bytes(const std::string &file)
{
    struct stat st;
    return stat(file.c_str(), &st) == 0 ? (uint64_t)st.st_size : 0;
}

/* Writes RocksDB's LOG file, and drops the lines that do not fit on the disk. RocksDB's own logger
 * fails an assertion at the first line after a failed write. */
class LossyLogger : public rocksdb::Logger
{
  public:
    explicit LossyLogger(const std::string &file)
        : fd(open(file.c_str(), O_WRONLY | O_CREAT | O_TRUNC | O_APPEND | O_CLOEXEC, 0644))
    {
    }
    ~LossyLogger() override
    {
        if (fd >= 0) (void)close(fd);
    }
    using Logger::Logv;
    void Logv(const char *format, va_list args) override
    {
        char line[2048];
        struct tm utc;
        time_t now = time(nullptr);
        size_t size = strftime(line, sizeof line, "%FT%TZ ", gmtime_r(&now, &utc));
        (void)vsnprintf(line + size, sizeof line - size, format, args);
        size = strlen(line);
        line[size++] = '\n';
        ssize_t written = write(fd, line, size);
        if (written > 0) bytes += (size_t)written;
    }
    size_t GetLogFileSize() const override
    {
        return bytes;
    }

  private:
    const int fd;
    std::atomic<size_t> bytes{0};
};

class Guard : public rocksdb::FileSystemWrapper
{
  public:
    uint64_t rate = 0; /* Read limit in bytes per second; 0 for none. */
    /* A read has failed for another reason than damage. */
    std::atomic<bool> unreadable{false};
    std::atomic<int> shortage{0}; /* The errno of a shortage that outlasted all retries. */
    bool is_read_only = false;
    std::atomic<int64_t> nowait_files{0}; /* How many more files may get a second descriptor. */

    Guard(const char *path, void (*on_fatal)(void *ctx, const char *why), void *on_fatal_ctx,
          struct rocks_fs_plan *tests,
          const std::shared_ptr<rocksdb::FileSystem> &below = rocksdb::FileSystem::Default())
        : FileSystemWrapper(below), path_size(strlen(path)),
          ingest(std::string(path) + "/" INGEST_DIR "/"), reserve(std::string(path) + RESERVE_FILE),
          fatal(on_fatal), ctx(on_fatal_ctx), plan(tests)
    {
    }

    const char *Name() const override
    {
        return "synod";
    }

    /* Repeats a call that has no effect if it fails, until a shortage ends (INV-FS-3). */
    template <class Call> IOStatus patiently(unsigned kind, const std::string &file, Call call)
    {
        for (unsigned retries = 0;; retries++) {
            IOStatus s = injected_fault(kind, file);
            if (s.ok()) s = call();
            int error = s.ok() ? 0 : shortage_of(s);
            if (!error) return s;
            if (retries == SHORTAGE_RETRIES || stopped) {
                shortage = error;
                return s;
            }
            usleep(SHORTAGE_PAUSE_US);
        }
    }

    /* Every operation that modifies a file goes through this function, which enforces INV-FS-1. */
    template <class Call> IOStatus change(unsigned kind, const std::string &file, Call call)
    {
        if (is_read_only) return status_of(file, EROFS);
        if (stopped)
            return IOStatus::IOError(file,
                                     "the storage engine has stopped after an earlier I/O error");
        IOStatus s =
            kind == ROCKS_FS_CREATE ? patiently(kind, file, call) : injected_fault(kind, file);
        if (s.ok() && kind != ROCKS_FS_CREATE) s = call();
        s = with_quota_as_space(s);
        return s.ok() || s.IsNotSupported() || is_harmless(file, s) ? s : stop(file, s);
    }

    /* Repeats a call that needs about `bytes` of disk space for an essential file, and frees that
     * much of the reserve each time that it finds the disk full. */
    template <class Call> IOStatus with_reserve(uint64_t bytes, Call call)
    {
        for (;;) {
            IOStatus s = with_quota_as_space(call());
            uint64_t left = s.IsNoSpace() ? file_bytes(reserve) : 0;
            uint64_t step = bytes + RESERVE_STEP_BYTES;
            if (!left || truncate(reserve.c_str(), (off_t)(left > step ? left - step : 0)) != 0)
                return s;
        }
    }

    bool may_use_reserve(const std::string &file) const
    {
        return !is_harmless(file, IOStatus::NoSpace());
    }

    template <class Call> IOStatus read(const std::string &file, size_t size, Call call)
    {
        IOStatus s = patiently(ROCKS_FS_READ, file, call);
        if (rate) usleep((useconds_t)(size * 1000000 / rate));
        if (s.ok()) return s;
        bool damage = is_damage(s);
        if (!damage) unreadable = true;
        return fatal && (is_ingested(file) || !damage) ? stop(file, s) : s; /* INV-FS-2 and -3 */
    }

    IOStatus NewWritableFile(const std::string &f, const FileOptions &o,
                             std::unique_ptr<rocksdb::FSWritableFile> *r,
                             IODebugContext *d) override;
    IOStatus ReopenWritableFile(const std::string &f, const FileOptions &o,
                                std::unique_ptr<rocksdb::FSWritableFile> *r,
                                IODebugContext *d) override;
    IOStatus NewRandomAccessFile(const std::string &f, const FileOptions &o,
                                 std::unique_ptr<rocksdb::FSRandomAccessFile> *r,
                                 IODebugContext *d) override;
    IOStatus NewDirectory(const std::string &f, const IOOptions &o,
                          std::unique_ptr<rocksdb::FSDirectory> *r, IODebugContext *d) override;

    IOStatus NewSequentialFile(const std::string &f, const FileOptions &o,
                               std::unique_ptr<rocksdb::FSSequentialFile> *r,
                               IODebugContext *d) override
    {
        return patiently(ROCKS_FS_READ, f, [&] { return target()->NewSequentialFile(f, o, r, d); });
    }

    /* RocksDB would write an ingested file's sequence number into the file, and sync it while it
     * holds a mutex that the event loop needs. It accepts this refusal, because it reads the number
     * from its manifest. */
    IOStatus NewRandomRWFile(const std::string &f, const FileOptions &,
                             std::unique_ptr<rocksdb::FSRandomRWFile> *, IODebugContext *) override
    {
        return IOStatus::NotSupported(f, "files are never changed in place");
    }

    IOStatus NewLogger(const std::string &f, const IOOptions &, std::shared_ptr<rocksdb::Logger> *r,
                       IODebugContext *) override
    {
        *r = std::make_shared<LossyLogger>(f);
        return IOStatus::OK();
    }

    IOStatus RenameFile(const std::string &from, const std::string &to, const IOOptions &o,
                        IODebugContext *d) override
    {
        return change(ROCKS_FS_MOVE, to, [&] { return target()->RenameFile(from, to, o, d); });
    }

    IOStatus LinkFile(const std::string &from, const std::string &to, const IOOptions &o,
                      IODebugContext *d) override
    {
        return change(ROCKS_FS_MOVE, from, [&] { return target()->LinkFile(from, to, o, d); });
    }

    IOStatus Truncate(const std::string &f, size_t size, const IOOptions &o,
                      IODebugContext *d) override
    {
        return change(ROCKS_FS_WRITE, f, [&] { return target()->Truncate(f, size, o, d); });
    }

    /* Once a compaction has met a full disk, RocksDB rejects all that have more input than there is
     * free space (tests/assumptions/rocksdb-full-disk-blocks-shrinking-compaction.sh). A merge
     * knows better how much it will write. */
    static inline thread_local bool thread_merges = false;
    IOStatus GetFreeSpace(const std::string &path, const IOOptions &o, uint64_t *bytes,
                          IODebugContext *d) override
    {
        if (!thread_merges) return target()->GetFreeSpace(path, o, bytes, d);
        *bytes = INT64_MAX;
        return IOStatus::OK();
    }

    /* A failed deletion only wastes space, so it does not stop the store. Once the store has
     * stopped, deletions are skipped silently. */
    IOStatus DeleteFile(const std::string &f, const IOOptions &o, IODebugContext *d) override
    {
        if (stopped || is_read_only) return IOStatus::OK();
        IOStatus s = injected_fault(ROCKS_FS_DELETE, f);
        return s.ok() ? target()->DeleteFile(f, o, d) : s;
    }

  private:
    const size_t path_size; /* Length of the store's directory path. */
    const std::string ingest, reserve;
    void (*const fatal)(void *ctx, const char *why);
    void *const ctx;
    struct rocks_fs_plan *const plan;
    std::atomic<bool> stopped{false};

    bool is_ingested(const std::string &f) const
    {
        return f.compare(0, ingest.size(), ingest) == 0;
    }

    /* Returns true if the failure need not stop the store. RocksDB's LOG files are only
     * diagnostics. */
    bool is_harmless(const std::string &f, const IOStatus &s) const
    {
        size_t slash = f.rfind('/'), size = f.size();
        std::string name = f.substr(slash == std::string::npos ? 0 : slash + 1);
        bool sorted = size > 4 && f.compare(size - 4, 4, ".sst") == 0;
        return is_ingested(f) || name.compare(0, 3, "LOG") == 0 || (s.IsNoSpace() && sorted);
    }

    IOStatus injected_fault(unsigned kind, const std::string &file) const
    {
        if (!plan || !(plan->calls & kind) || file.find(plan->part, path_size) == std::string::npos)
            return IOStatus::OK();
        uint64_t n = __atomic_add_fetch(&plan->count, 1, __ATOMIC_RELAXED);
        bool fails = plan->nth && n >= plan->nth && n <= plan->nth + plan->more;
        return fails ? status_of(file, plan->error) : IOStatus::OK();
    }

    /* Stops the store. Returns a generic I/O error, so that RocksDB does not try to recover as it
     * would from a full disk. */
    IOStatus stop(const std::string &file, const IOStatus &s)
    {
        std::string why = s.ToString();
        if (!stopped.exchange(true) && fatal) fatal(ctx, why.c_str());
        return IOStatus::IOError(file, why);
    }
};

class GuardedWritableFile : public rocksdb::FSWritableFileOwnerWrapper
{
  public:
    GuardedWritableFile(Guard *g, const std::string &f,
                        std::unique_ptr<rocksdb::FSWritableFile> &&file)
        : FSWritableFileOwnerWrapper(std::move(file)), guard(g), name(f),
          may_use_reserve(g->may_use_reserve(f))
    {
    }
    IOStatus Append(const Slice &data, const IOOptions &o, IODebugContext *d) override
    {
        return guard->change(ROCKS_FS_WRITE, name, [&] {
            allocate(data.size(), o, d);
            return target()->Append(data, o, d);
        });
    }
    IOStatus Append(const Slice &data, const IOOptions &o, const rocksdb::DataVerificationInfo &v,
                    IODebugContext *d) override
    {
        return guard->change(ROCKS_FS_WRITE, name, [&] {
            allocate(data.size(), o, d);
            return target()->Append(data, o, v, d);
        });
    }
    IOStatus PositionedAppend(const Slice &data, uint64_t at, const IOOptions &o,
                              IODebugContext *d) override
    {
        return guard->change(ROCKS_FS_WRITE, name,
                             [&] { return target()->PositionedAppend(data, at, o, d); });
    }
    IOStatus PositionedAppend(const Slice &data, uint64_t at, const IOOptions &o,
                              const rocksdb::DataVerificationInfo &v, IODebugContext *d) override
    {
        return guard->change(ROCKS_FS_WRITE, name,
                             [&] { return target()->PositionedAppend(data, at, o, v, d); });
    }
    IOStatus Truncate(uint64_t size, const IOOptions &o, IODebugContext *d) override
    {
        return guard->change(ROCKS_FS_WRITE, name, [&] { return target()->Truncate(size, o, d); });
    }
    IOStatus Flush(const IOOptions &o, IODebugContext *d) override
    {
        return guard->change(ROCKS_FS_WRITE, name, [&] { return target()->Flush(o, d); });
    }
    IOStatus Sync(const IOOptions &o, IODebugContext *d) override
    {
        return guard->change(ROCKS_FS_SYNC, name, [&] { return target()->Sync(o, d); });
    }
    IOStatus Fsync(const IOOptions &o, IODebugContext *d) override
    {
        return guard->change(ROCKS_FS_SYNC, name, [&] { return target()->Fsync(o, d); });
    }
    IOStatus RangeSync(uint64_t at, uint64_t size, const IOOptions &o, IODebugContext *d) override
    {
        return guard->change(ROCKS_FS_SYNC, name,
                             [&] { return target()->RangeSync(at, size, o, d); });
    }
    IOStatus Close(const IOOptions &o, IODebugContext *d) override
    {
        /* Close the file even if the store has stopped. */
        IOStatus closed = target()->Close(o, d);
        return guard->change(ROCKS_FS_CLOSE, name, [&] { return closed; });
    }

  private:
    Guard *guard;
    std::string name;
    bool may_use_reserve;

    /* An append cannot be repeated, because it may have written a part. If the allocation fails or
     * is not supported, the append reports the full disk. */
    void allocate(size_t bytes, const IOOptions &o, IODebugContext *d)
    {
        if (!may_use_reserve || !bytes) return;
        uint64_t at = target()->GetFileSize(o, d);
        guard->with_reserve(bytes, [&] { return target()->Allocate(at, bytes, o, d); })
            .PermitUncheckedError();
    }
};

class GuardedDirectory : public rocksdb::FSDirectoryWrapper
{
  public:
    GuardedDirectory(Guard *g, const std::string &f,
                     std::unique_ptr<rocksdb::FSDirectory> &&directory)
        : FSDirectoryWrapper(std::move(directory)), guard(g), name(f)
    {
    }
    IOStatus Fsync(const IOOptions &o, IODebugContext *d) override
    {
        return guard->change(ROCKS_FS_SYNC, name, [&] { return FSDirectoryWrapper::Fsync(o, d); });
    }
    IOStatus FsyncWithDirOptions(const IOOptions &o, IODebugContext *d,
                                 const rocksdb::DirFsyncOptions &how) override
    {
        return guard->change(ROCKS_FS_SYNC, name,
                             [&] { return FSDirectoryWrapper::FsyncWithDirOptions(o, d, how); });
    }

  private:
    Guard *guard;
    std::string name;
};

class GuardedRandomAccessFile : public rocksdb::FSRandomAccessFileOwnerWrapper
{
  public:
    GuardedRandomAccessFile(Guard *g, const std::string &f,
                            std::unique_ptr<rocksdb::FSRandomAccessFile> &&file)
        : FSRandomAccessFileOwnerWrapper(std::move(file)), guard(g), name(f)
    {
        if (guard->nowait_files-- > 0) nowait_fd = open(f.c_str(), O_RDONLY | O_CLOEXEC);
        if (nowait_fd < 0) guard->nowait_files++;
        if (nowait_fd >= 0) (void)posix_fadvise(nowait_fd, 0, 0, POSIX_FADV_RANDOM);
    }
    ~GuardedRandomAccessFile() override
    {
        if (nowait_fd >= 0) (void)close(nowait_fd), guard->nowait_files++;
    }
    IOStatus Read(uint64_t at, size_t size, const IOOptions &o, Slice *result, char *scratch,
                  IODebugContext *d) const override
    {
        if (nowait.is_on) return read_page_cache(at, size, result, scratch);
        return guard->read(name, size,
                           [&] { return target()->Read(at, size, o, result, scratch, d); });
    }

  private:
    Guard *guard;
    std::string name;
    int nowait_fd = -1; /* RocksDB does not reveal its own descriptor. */

    /* Any failure counts as a miss, so that a blocking read classifies it (INV-FS-3). */
    IOStatus read_page_cache(uint64_t at, size_t size, Slice *result, char *scratch) const
    {
        struct iovec to = {scratch, size};
        if (nowait_fd < 0 || size > NOWAIT_BYTES_MAX ||
            preadv2(nowait_fd, &to, 1, (off_t)at, RWF_NOWAIT) != (ssize_t)size)
            return refuse_to_wait(ROCKS_NOWAIT_UNCACHED);
        *result = Slice(scratch, size);
        return IOStatus::OK();
    }
};

IOStatus Guard::NewWritableFile(const std::string &f, const FileOptions &o,
                                std::unique_ptr<rocksdb::FSWritableFile> *r, IODebugContext *d)
{
    std::unique_ptr<rocksdb::FSWritableFile> file;
    auto create = [&] { return target()->NewWritableFile(f, o, &file, d); };
    IOStatus s = change(ROCKS_FS_CREATE, f,
                        [&] { return may_use_reserve(f) ? with_reserve(0, create) : create(); });
    if (s.ok()) r->reset(new GuardedWritableFile(this, f, std::move(file)));
    return s;
}

IOStatus Guard::ReopenWritableFile(const std::string &f, const FileOptions &o,
                                   std::unique_ptr<rocksdb::FSWritableFile> *r, IODebugContext *d)
{
    std::unique_ptr<rocksdb::FSWritableFile> file;
    IOStatus s =
        change(ROCKS_FS_CREATE, f, [&] { return target()->ReopenWritableFile(f, o, &file, d); });
    if (s.ok()) r->reset(new GuardedWritableFile(this, f, std::move(file)));
    return s;
}

IOStatus Guard::NewRandomAccessFile(const std::string &f, const FileOptions &o,
                                    std::unique_ptr<rocksdb::FSRandomAccessFile> *r,
                                    IODebugContext *d)
{
    std::unique_ptr<rocksdb::FSRandomAccessFile> file;
    if (nowait.is_on) return refuse_to_wait(ROCKS_NOWAIT_CLOSED);
    IOStatus s = read(f, 0, [&] { return target()->NewRandomAccessFile(f, o, &file, d); });
    if (s.ok()) r->reset(new GuardedRandomAccessFile(this, f, std::move(file)));
    return s;
}

IOStatus Guard::NewDirectory(const std::string &f, const IOOptions &o,
                             std::unique_ptr<rocksdb::FSDirectory> *r, IODebugContext *d)
{
    std::unique_ptr<rocksdb::FSDirectory> directory;
    IOStatus s = patiently(0, f, [&] { return target()->NewDirectory(f, o, &directory, d); });
    if (s.ok()) r->reset(new GuardedDirectory(this, f, std::move(directory)));
    return s;
}

} /* namespace */

struct rocks_fs {
    std::atomic<uint64_t> lent_bytes{0};
    std::string path;
    struct keyring *keyring;
    struct rocks_fs_plan *plan;
    /* `guard` serves the open store, and `outside` the work on its files while it is closed. */
    std::shared_ptr<Guard> guard, outside;
    std::shared_ptr<ManifestFileSystem> manifests;
    std::shared_ptr<EncryptedFileSystem> encrypted; /* Null without a keyring. */
    std::shared_ptr<StandInFileSystem> stand_ins;
    std::unique_ptr<rocksdb::Env> env;
    rocksdb_env_t c;

    std::string sst_path(uint64_t file) const
    {
        char name[32];
        snprintf(name, sizeof name, "/%06llu.sst", (unsigned long long)file);
        return path + name;
    }

    /* Returns an environment for work outside the open store. */
    std::unique_ptr<rocksdb::Env> env_over(std::shared_ptr<rocksdb::FileSystem> below) const
    {
        if (keyring) below = std::make_shared<EncryptedFileSystem>(below, keyring);
        return rocksdb::NewCompositeEnv(below);
    }
};

/* Encryption lies above the guard, so that INV-FS-1 also covers the pages that it buffers. */
struct rocks_fs *rocks_fs_new(const char *path, struct keyring *keyring,
                              void (*fatal)(void *ctx, const char *why), void *ctx,
                              struct rocks_fs_plan *plan)
{
    auto *fs = new rocks_fs;
    fs->path = path;
    fs->keyring = keyring;
    fs->plan = plan;
    fs->manifests = std::make_shared<ManifestFileSystem>(path);
    fs->guard = std::make_shared<Guard>(path, fatal, ctx, plan, fs->manifests);
    fs->outside = std::make_shared<Guard>(path, nullptr, nullptr, nullptr, fs->manifests);
    std::shared_ptr<rocksdb::FileSystem> top = fs->guard;
    if (keyring) top = fs->encrypted = std::make_shared<EncryptedFileSystem>(top, keyring);
    fs->stand_ins = std::make_shared<StandInFileSystem>(top);
    fs->env = rocks_gate_env(rocksdb::NewCompositeEnv(fs->stand_ins));
    fs->c = {fs->env.get(), false};
    return fs;
}

void rocks_fs_free(struct rocks_fs *fs)
{
    delete fs;
}

void rocks_fs_make_read_only(struct rocks_fs *fs, const char *manifest)
{
    fs->guard->is_read_only = fs->outside->is_read_only = true;
    if (manifest) fs->manifests->substitute(manifest);
}

enum rocks_manifest_state rocks_fs_manifest_state(struct rocks_fs *fs)
{
    return fs->manifests->state();
}

rocksdb_env_t *rocks_fs_env(struct rocks_fs *fs)
{
    return &fs->c;
}

void rocks_fs_allow_nowait(struct rocks_fs *fs, uint32_t descriptors)
{
    fs->guard->nowait_files = descriptors;
}

void rocks_fs_nowait_begin(void)
{
    nowait = {true, ROCKS_NOWAIT_READ};
}

enum rocks_nowait rocks_fs_nowait_end(void)
{
    nowait.is_on = false;
    return nowait.result;
}

int rocks_fs_shortage(struct rocks_fs *fs)
{
    return fs->guard->shortage ? fs->guard->shortage : fs->outside->shortage;
}

/* Detects an SST that was replaced by another valid one. If the store has the original open, it has
 * its properties in memory. Otherwise a read of `first_key` opens the file, and RocksDB then
 * compares it with the manifest. */
static rocksdb::Status check_identity(rocksdb_t *db, const std::string &file,
                                      const Slice &first_key, const rocksdb::TableProperties &found)
{
    std::string end = first_key.ToString() + '\0';
    rocksdb::Range range(first_key, end);
    rocksdb::ReadOptions read;
    read.ignore_range_deletions = true;
    read.fill_cache = false;
    read.iterate_upper_bound = &range.limit;
    std::unique_ptr<rocksdb::Iterator> it(db->rep->NewIterator(read));
    it->Seek(first_key);
    rocksdb::Status s = it->status();
    if (s.IsCorruption() && s.ToString().find(file) != std::string::npos) return s;

    rocksdb::TablePropertiesCollection near;
    s = db->rep->GetPropertiesOfTablesInRange(db->rep->DefaultColumnFamily(), &range, 1, &near);
    auto known = near.find(file);
    if (!s.ok() || known == near.end() ||
        (known->second->db_session_id == found.db_session_id &&
         known->second->orig_file_number == found.orig_file_number))
        return rocksdb::Status::OK();
    return rocksdb::Status::Corruption(file, "the file was replaced by another SST");
}

/* A reader checks the partitions of a file's filter when it opens the file, if it has a policy. */
static rocksdb::Options reader_options(bool with_filter)
{
    rocksdb::Options options;
    auto *table = options.table_factory->GetOptions<rocksdb::BlockBasedTableOptions>();
    if (with_filter) table->filter_policy.reset(rocksdb::NewBloomFilterPolicy(10));
    return options;
}

/* Returns the sequence number that the manifest has for an SST, or 0 if the store lacks the file.
 */
static uint64_t sequence_number_in(rocksdb_t *db, const std::string &file)
{
    std::vector<rocksdb::LiveFileMetaData> live;
    db->rep->GetLiveFilesMetaData(&live);
    for (const rocksdb::LiveFileMetaData &f : live)
        if (f.relative_filename == file.substr(file.rfind('/') + 1)) return f.largest_seqno;
    return 0;
}

/* No checksum covers the 8 bytes of a file's sequence number. They are zero (see NewRandomRWFile),
 * or, in a file from before 0.13, the number in the manifest of `db`, which may be NULL. A reader
 * accepts other values, but a store cannot open such a file. */
static rocksdb::Status check_sequence_number(rocksdb_t *db, const std::string &file,
                                             const rocksdb::TableProperties &found)
{
    auto field = found.user_collected_properties.find("rocksdb.external_sst_file.global_seqno");
    if (field == found.user_collected_properties.end()) return rocksdb::Status::OK();
    uint64_t number = 0;
    for (auto byte = field->second.rbegin(); byte != field->second.rend(); ++byte)
        number = number << 8 | static_cast<uint8_t>(*byte);
    if (!number || (db && number == sequence_number_in(db, file))) return rocksdb::Status::OK();
    return rocksdb::Status::Corruption("the file's sequence number has changed");
}

enum rocks_verdict rocks_fs_verify(struct rocks_fs *fs, const struct rocks_check *check, char *why,
                                   size_t why_size)
{
    auto guard = std::make_shared<Guard>(fs->path.c_str(), nullptr, nullptr, fs->plan);
    std::unique_ptr<rocksdb::Env> env = fs->env_over(guard);
    Slice first_key(check->first_key, check->first_key_size);
    rocksdb::Options options = reader_options(check->db);
    rocksdb::Status s;
    guard->rate = check->rate;
    options.env = env.get();
    for (options.use_direct_reads = check->direct;; options.use_direct_reads = false) {
        rocksdb::SstFileReader reader(options);
        guard->unreadable = false;
        s = reader.Open(check->file);
        if (s.ok()) s = reader.VerifyChecksum();
        if (s.ok() && check->db)
            s = check_sequence_number(check->db, check->file, *reader.GetTableProperties());
        if (s.ok() && check->db)
            s = check_identity(check->db, check->file, first_key, *reader.GetTableProperties());
        /* Otherwise retry without direct I/O, which some file systems lack. */
        if (s.ok() || !options.use_direct_reads) break;
    }
    if (s.ok()) return ROCKS_FILE_INTACT;
    snprintf(why, why_size, "%s", s.ToString().c_str());
    bool unknown = guard->unreadable || (has_errno(s, ENOMEM) && !is_damage(s));
    return unknown ? ROCKS_FILE_UNKNOWN : ROCKS_FILE_DAMAGED;
}

/* If the file opens, sets *number_offset to the place of its sequence number, or to 0 for none. */
static bool cannot_open(struct rocks_fs *fs, rocksdb_t *db, uint64_t file, bool strictly,
                        uint64_t *number_offset)
{
    auto guard = std::make_shared<Guard>(fs->path.c_str(), nullptr, nullptr, nullptr);
    std::unique_ptr<rocksdb::Env> env = fs->env_over(guard);
    rocksdb::Options options = reader_options(strictly);
    options.env = env.get();
    rocksdb::SstFileReader reader(options);
    rocksdb::Status s = reader.Open(fs->sst_path(file));
    if (s.ok()) *number_offset = reader.GetTableProperties()->external_sst_file_global_seqno_offset;
    if (s.ok() && strictly)
        s = check_sequence_number(db, fs->sst_path(file), *reader.GetTableProperties());
    return is_damage(s) && !guard->unreadable;
}

bool rocks_fs_cannot_open(struct rocks_fs *fs, rocksdb_t *db, uint64_t file, bool strictly)
{
    uint64_t unused;
    return cannot_open(fs, db, file, strictly, &unused);
}

void rocks_fs_tolerate(struct rocks_fs *fs, rocksdb_options_t *options, uint64_t file)
{
    auto *table = options->rep.table_factory->GetOptions<rocksdb::BlockBasedTableOptions>();
    uint64_t number_offset = 0;
    if (!cannot_open(fs, nullptr, file, false, &number_offset)) {
        if (number_offset) fs->stand_ins->mask(fs->sst_path(file), number_offset);
        return table->filter_policy.reset();
    }
    options->rep.verify_sst_unique_id_in_manifest = false;
    options->rep.skip_checking_sst_file_sizes_on_db_open = true;
    fs->stand_ins->replace(fs->sst_path(file));
}

bool rocks_fs_has_stand_in(struct rocks_fs *fs, uint64_t file)
{
    return fs->stand_ins->replaces(fs->sst_path(file));
}

uint64_t rocks_fs_sst_bytes(struct rocks_fs *fs, uint64_t file)
{
    uint64_t bytes = 0;
    return fs->env_over(fs->outside)->GetFileSize(fs->sst_path(file), &bytes).ok() ? bytes : 0;
}

void rocks_fs_remove_sst(struct rocks_fs *fs, uint64_t file)
{
    std::string db = "--db=" + fs->path, number = std::to_string(file);
    const char *arguments[] = {"ldb", db.c_str(), "unsafe_remove_sst_file", number.c_str()};
    std::unique_ptr<rocksdb::Env> env = fs->env_over(fs->outside);
    rocksdb::Options options;
    options.env = env.get();
    options.max_open_files = 32;
    (void)rocksdb::LDBCommandRunner::RunCommand(4, arguments, options, rocksdb::LDBOptions(),
                                                nullptr);
}

static int errno_of(const rocksdb::Status &s)
{
    if (s.ok()) return 0;
    return s.IsNoSpace() || has_errno(s, EDQUOT) ? -ENOSPC : s.IsCorruption() ? -EBADMSG : -EIO;
}

int rocks_fs_write_file(struct rocks_fs *fs, const char *file, const void *data, size_t size)
{
    std::unique_ptr<rocksdb::Env> env = fs->env_over(rocksdb::FileSystem::Default());
    Slice contents(static_cast<const char *>(data), size);
    rocksdb::Status s = rocksdb::WriteStringToFile(env.get(), contents, file, true);
    for (int error : {ENFILE, EMFILE, ENOMEM})
        if (has_errno(s, error)) return -error;
    return errno_of(s);
}

int rocks_fs_read_file(struct rocks_fs *fs, const char *file, void *out, size_t *size)
{
    std::unique_ptr<rocksdb::Env> env = fs->env_over(fs->outside);
    std::string contents;
    int error = errno_of(rocksdb::ReadFileToString(env.get(), file, &contents));
    *size = contents.copy(static_cast<char *>(out), *size);
    return error;
}

bool rocks_fs_can_decrypt(struct rocks_fs *fs)
{
    return EncryptedFileSystem(fs->outside, fs->keyring).can_decrypt(fs->path);
}

bool rocks_fs_find_plain_files(struct rocks_fs *fs, char *why, size_t why_size)
{
    IOStatus s = fs->encrypted ? fs->encrypted->find_plain_files(fs->path) : IOStatus::OK();
    if (!s.ok()) snprintf(why, why_size, "%s", s.ToString().c_str());
    return s.ok();
}

void rocks_fs_grow_reserve(struct rocks_fs *fs, uint64_t bytes)
{
    std::string file = fs->path + RESERVE_FILE;
    uint64_t had = file_bytes(file);
    int fd = had < bytes ? open(file.c_str(), O_RDWR | O_CREAT | O_CLOEXEC, 0600) : -1;
    if (fd < 0) return;
    uint64_t lent = fs->lent_bytes;
    if (fallocate(fd, 0, 0, (off_t)bytes) == 0)
        fs->lent_bytes = lent > bytes - had ? lent - (bytes - had) : 0;
    else
        (void)!ftruncate(fd, (off_t)had);
    (void)close(fd);
}

void rocks_fs_shrink_reserve(struct rocks_fs *fs, uint64_t bytes)
{
    std::string file = fs->path + RESERVE_FILE;
    uint64_t had = file_bytes(file);
    if (had > bytes && truncate(file.c_str(), (off_t)bytes) == 0) fs->lent_bytes = had - bytes;
}

uint64_t rocks_fs_reserve_bytes(struct rocks_fs *fs)
{
    return file_bytes(fs->path + RESERVE_FILE);
}

uint64_t rocks_fs_lent_bytes(struct rocks_fs *fs)
{
    return fs->lent_bytes;
}

uint64_t rocks_fs_plain_bytes(struct rocks_fs *fs)
{
    return fs->encrypted ? fs->encrypted->plain_bytes() : 0;
}

bool rocks_fs_is_plain(struct rocks_fs *fs, const char *file)
{
    return fs->encrypted && fs->encrypted->is_plain(file);
}

void rocks_fs_hide_free_space(bool hidden)
{
    Guard::thread_merges = hidden;
}
