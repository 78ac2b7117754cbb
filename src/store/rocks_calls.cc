#include "store/rocks_calls.h"
#include "store/rocks_fs.h"
#include "store/rocks_gate.h"

#include <rocksdb/compaction_filter.h>
#include <rocksdb/convenience.h>
#include <rocksdb/snapshot.h>
#include <rocksdb/sst_file_reader.h>
#include <rocksdb/sst_partitioner.h>
#include <rocksdb/table.h>
#include <rocksdb/utilities/debug.h>

#include <algorithm>
#include <mutex>
#include <random>

/* GCC 16 expects this function in libstdc++, and Debian 12's is too old to have it. */
#if _GLIBCXX_RELEASE >= 13
template void std::string::_M_replace_cold(char *, size_t, const char *, size_t, size_t);
#endif

using rocksdb::KeyVersion;
using rocksdb::Slice;

namespace
{

const int TYPE_VALUE = 1; /* kTypeValue of RocksDB's file format */
const size_t VACANCY_PAGE_VERSIONS = 64;
const uint64_t PRUNE_PROBES = 512; /* The number of keys that the estimate for a file looks up. */

using Ranges = std::vector<rocks_range>;

Slice slice_of(const rocks_bound &bound)
{
    return Slice(reinterpret_cast<const char *>(bound.data), bound.size);
}

/* Returns the range that contains the key, or null. */
const rocks_range *range_of(const Ranges &ranges, const Slice &key)
{
    auto at = std::partition_point(ranges.begin(), ranges.end(), [&](const rocks_range &range) {
        return slice_of(range.hi).compare(key) <= 0;
    });
    return at != ranges.end() && slice_of(at->lo).compare(key) <= 0 ? &*at : nullptr;
}

/* Finds the keys that are deleted in a snapshot of the store. */
class Deletions
{
  public:
    explicit Deletions(rocksdb::DB *store) : db(store), snapshot(store)
    {
        read.ignore_range_deletions = true; /* INV-ROCKS-1 */
        read.fill_cache = false;
        read.snapshot = snapshot.snapshot();
    }
    bool has(const Slice &key) const
    {
        rocksdb::PinnableSlice value;
        return db->Get(read, db->DefaultColumnFamily(), key, &value).IsNotFound();
    }
    /* Returns true if no other snapshot can see a value that is deleted in this one. */
    bool is_oldest() const
    {
        uint64_t oldest;
        return read.snapshot && db->GetIntProperty("rocksdb.oldest-snapshot-sequence", &oldest) &&
               oldest >= read.snapshot->GetSequenceNumber();
    }

  private:
    rocksdb::DB *const db;
    rocksdb::ManagedSnapshot snapshot;
    rocksdb::ReadOptions read;
};

/* Set during the rocks_prune_file call that is running on this thread. */
thread_local const Deletions *thread_deletions = nullptr;

class DeadFilter : public rocksdb::CompactionFilter
{
  public:
    explicit DeadFilter(std::shared_ptr<const Ranges> ranges) : dead(std::move(ranges))
    {
    }
    const char *Name() const override
    {
        return "synod.dead";
    }
    Decision FilterV2(int, const Slice &key, ValueType, const Slice &, std::string *,
                      std::string *skip_until) const override
    {
        const rocks_range *range = range_of(*dead, key);
        if (!range) return deletions && deletions->has(key) ? Decision::kRemove : Decision::kKeep;
        *skip_until = slice_of(range->hi).ToString();
        return Decision::kRemoveAndSkipUntil;
    }

  private:
    const std::shared_ptr<const Ranges> dead;
    const Deletions *const deletions = thread_deletions;
};

class DeadFilterFactory : public rocksdb::CompactionFilterFactory
{
  public:
    const char *Name() const override
    {
        return "synod.dead";
    }
    std::unique_ptr<rocksdb::CompactionFilter>
    CreateCompactionFilter(const rocksdb::CompactionFilter::Context &) override
    {
        rocks_gate_leave(); /* The compaction is registered, and its input files are marked. */
        std::shared_ptr<const Ranges> ranges = get();
        return ranges->empty() && !thread_deletions ? nullptr
                                                    : std::make_unique<DeadFilter>(ranges);
    }
    std::shared_ptr<const Ranges> get()
    {
        std::lock_guard<std::mutex> guard(lock);
        return dead;
    }
    void set(Ranges ranges)
    {
        std::lock_guard<std::mutex> guard(lock);
        dead = std::make_shared<const Ranges>(std::move(ranges));
    }

  private:
    std::mutex lock;
    std::shared_ptr<const Ranges> dead = std::make_shared<const Ranges>();
};

/* The argument of the rocks_compact_files call that is running on this thread. */
thread_local const rocks_cut *thread_cut = nullptr;

class Partitioner : public rocksdb::SstPartitioner
{
  public:
    const char *Name() const override
    {
        return "synod.planes";
    }
    rocksdb::PartitionerResult ShouldPartition(const rocksdb::PartitionerRequest &r) override
    {
        return is_one_file(*r.prev_user_key, *r.current_user_key) ? rocksdb::kNotRequired
                                                                  : rocksdb::kRequired;
    }
    bool CanDoTrivialMove(const Slice &first, const Slice &last) override
    {
        return is_one_file(first, last);
    }

  private:
    const rocks_cut *const cut = thread_cut;

    bool is_one_file(const Slice &first, const Slice &last) const
    {
        auto crosses = [&](int i) {
            Slice key(static_cast<const char *>(cut->key[i]), cut->size[i]);
            return first.compare(key) < 0 && last.compare(key) >= 0;
        };
        if (first.empty()) return true; /* No key has been written yet. */
        return rocks_key_partition(first.data(), first.size()) ==
                   rocks_key_partition(last.data(), last.size()) &&
               !(cut && (crosses(0) || crosses(1)));
    }
};

class PartitionerFactory : public rocksdb::SstPartitionerFactory
{
  public:
    const char *Name() const override
    {
        return "synod.planes";
    }
    std::unique_ptr<rocksdb::SstPartitioner>
    CreatePartitioner(const rocksdb::SstPartitioner::Context &) const override
    {
        return std::make_unique<Partitioner>();
    }
};

/* Returns the first versions from the key `from` to the end of the range, sorted by key and then
 * newest first. RocksDB's call includes the upper bound. */
bool read_versions(rocksdb_t *db, const Slice &from, const rocks_range *range, size_t count_max,
                   std::vector<KeyVersion> *out)
{
    Slice hi = slice_of(range->hi);
    bool read = rocksdb::GetAllKeyVersions(db->rep, from, hi, count_max, out).ok();
    while (!out->empty() && Slice(out->back().user_key) == hi) out->pop_back();
    return read;
}

/* Unlike GetAllKeyVersions, an iterator reports a failed read
 * (tests/assumptions/rocksdb-key-versions-hide-read-error.sh). */
bool has_no_visible_key(rocksdb_t *db, const rocks_range *range)
{
    Slice hi = slice_of(range->hi);
    rocksdb::ReadOptions read;
    read.ignore_range_deletions = true; /* INV-ROCKS-1 */
    read.fill_cache = false;
    read.iterate_upper_bound = &hi;
    std::unique_ptr<rocksdb::Iterator> it(db->rep->NewIterator(read));
    it->Seek(slice_of(range->lo));
    return !it->Valid() && it->status().ok();
}

} /* namespace */

void rocks_pin_defaults(rocksdb_options_t *options)
{
    options->rep.fail_if_options_file_error = false;
    options->rep.write_dbid_to_manifest = false;
    auto *table = options->rep.table_factory->GetOptions<rocksdb::BlockBasedTableOptions>();
    table->optimize_filters_for_memory = false;
}

struct rocks_dead {
    std::shared_ptr<DeadFilterFactory> filters = std::make_shared<DeadFilterFactory>();
};

struct rocks_dead *rocks_dead_new(rocksdb_options_t *options)
{
    auto *dead = new rocks_dead;
    options->rep.compaction_filter_factory = dead->filters;
    options->rep.sst_partitioner_factory = std::make_shared<PartitionerFactory>();
    return dead;
}

void rocks_dead_free(struct rocks_dead *dead)
{
    delete dead;
}

/* Joins adjacent ranges, because a file may lie within both together. */
void rocks_dead_set(struct rocks_dead *dead, const struct rocks_range *ranges, size_t count)
{
    Ranges joined;
    for (size_t i = 0; i < count; i++) {
        if (i && slice_of(joined.back().hi) == slice_of(ranges[i].lo))
            joined.back().hi = ranges[i].hi;
        else
            joined.push_back(ranges[i]);
    }
    dead->filters->set(std::move(joined));
}

void rocks_dead_delete_files(struct rocks_dead *dead, rocksdb_t *db)
{
    std::shared_ptr<const Ranges> ranges = dead->filters->get();
    for (const rocks_range &range : *ranges) {
        Slice lo = slice_of(range.lo), hi = slice_of(range.hi);
        rocks_gate_close(db);
        (void)rocksdb::DeleteFilesInRange(db->rep, db->rep->DefaultColumnFamily(), &lo, &hi, false);
        rocks_gate_leave();
    }
}

bool rocks_sample_versions(rocksdb_t *db, struct rocks_dead *dead, const struct rocks_range *range,
                           size_t versions_max, struct rocks_versions *out)
{
    uint64_t snapshots = 0, oldest = UINT64_MAX;
    if (db->rep->GetIntProperty("rocksdb.num-snapshots", &snapshots) && snapshots)
        (void)db->rep->GetIntProperty("rocksdb.oldest-snapshot-sequence", &oldest);
    std::shared_ptr<const Ranges> ranges = dead ? dead->filters->get() : nullptr;
    std::vector<KeyVersion> versions;
    bool read = read_versions(db, slice_of(range->lo), range, versions_max, &versions);
    *out = {};
    for (size_t i = 0; i < versions.size(); i++) {
        const KeyVersion &v = versions[i];
        bool newest = i == 0 || versions[i - 1].user_key != v.user_key;
        uint64_t bytes = v.user_key.size() + v.value.size();
        uint64_t garbage_since = newest ? v.sequence : versions[i - 1].sequence;
        out->bytes += bytes;
        if (ranges && range_of(*ranges, v.user_key)) continue;
        if (newest && v.type == TYPE_VALUE)
            out->live_bytes += bytes;
        else if (garbage_since > oldest)
            out->pinned_bytes += bytes;
        else
            out->tombstones += v.type != TYPE_VALUE;
    }
    return read;
}

bool rocks_is_vacant(rocksdb_t *db, const struct rocks_range *range)
{
    std::vector<KeyVersion> versions;
    for (std::string from = slice_of(range->lo).ToString();; from = versions.back().user_key) {
        if (!read_versions(db, from, range, VACANCY_PAGE_VERSIONS, &versions)) return false;
        for (const KeyVersion &v : versions)
            if (v.type == TYPE_VALUE) return false;
        if (versions.size() < VACANCY_PAGE_VERSIONS) return has_no_visible_key(db, range);
        if (versions.back().user_key == from) return false; /* One key fills the page. */
    }
}

/* The property rocksdb.aggregated-table-properties has the same numbers, but reads closed files
 * while it holds the store's mutex. */
bool rocks_raw_bytes(rocksdb_t *db, uint32_t files_max, uint64_t *keys, uint64_t *values)
{
    uint64_t files = 0;
    std::string count;
    for (int level = 0; level < db->rep->NumberLevels(); level++)
        if (db->rep->GetProperty("rocksdb.num-files-at-level" + std::to_string(level), &count))
            files += std::stoull(count);
    rocksdb::TablePropertiesCollection all;
    if (files > files_max || !db->rep->GetPropertiesOfAllTables(&all).ok()) return false;
    *keys = *values = 0;
    for (const auto &file : all) {
        *keys += file.second->raw_key_size;
        *values += file.second->raw_value_size;
    }
    return true;
}

uint64_t rocks_file_bytes(rocksdb_t *db)
{
    return db->rep->GetOptions().target_file_size_base;
}

bool rocks_compact_files(rocksdb_t *db, const char *const *names, size_t count, int level,
                         uint64_t file_bytes, const struct rocks_cut *cut)
{
    rocksdb::CompactionOptions options;
    options.compression = rocksdb::kDisableCompressionOption; /* Use the store's compression. */
    options.output_file_size_limit = file_bytes;
    std::vector<std::string> files(names, names + count);
    rocks_fs_hide_free_space(true);
    thread_cut = cut;
    rocks_gate_close(db);
    bool merged = db->rep->CompactFiles(options, files, level).ok();
    rocks_gate_leave();
    thread_cut = nullptr;
    rocks_fs_hide_free_space(false);
    return merged;
}

/* Looks up each row with a probability that is proportional to its size. Above the last level, a
 * pruned value leaves its key behind as a deletion. */
double rocks_prunable_share(rocksdb_t *db, struct rocks_dead *dead, const char *name, int level)
{
    rocksdb::SstFileReader file(db->rep->GetOptions());
    if (!file.Open(db->rep->GetName() + name).ok()) return 0;
    uint64_t bytes = file.GetTableProperties()->raw_key_size;
    bytes += file.GetTableProperties()->raw_value_size;
    uint64_t stride = bytes / PRUNE_PROBES + 1;
    std::shared_ptr<const Ranges> ranges = dead->filters->get();
    Deletions deletions(db->rep);
    std::minstd_rand random;
    rocksdb::ReadOptions read;
    read.fill_cache = false;
    std::unique_ptr<rocksdb::Iterator> it(file.NewIterator(read));
    bool frees_keys = level == db->rep->NumberLevels() - 1;
    uint64_t freed = 0;
    for (it->SeekToFirst(); it->Valid(); it->Next()) {
        uint64_t size = it->value().size() + (frees_keys ? it->key().size() : 0);
        if (range_of(*ranges, it->key()))
            freed += it->key().size() + it->value().size();
        else if (random() % stride < size && deletions.has(it->key()))
            freed += std::max(size, stride);
    }
    return it->status().ok() && bytes ? double(std::min(freed, bytes)) / double(bytes) : 0;
}

/* The file is older than the snapshot. If one of its keys is absent there, a newer deletion hides
 * the file's value from that snapshot and from all later ones. */
bool rocks_prune_file(rocksdb_t *db, const char *name, int level, uint64_t file_bytes)
{
    Deletions deletions(db->rep);
    if (!deletions.is_oldest()) return false;
    thread_deletions = &deletions;
    bool pruned = rocks_compact_files(db, &name, 1, level, file_bytes, nullptr);
    thread_deletions = nullptr;
    return pruned;
}

void rocks_pause_compactions(rocksdb_t *db, bool paused)
{
    (void)(paused ? db->rep->PauseBackgroundWork() : db->rep->ContinueBackgroundWork());
}

/* RocksDB searches its directory when deletions are enabled again. */
void rocks_delete_orphans(rocksdb_t *db)
{
    if (db->rep->DisableFileDeletions().ok()) (void)db->rep->EnableFileDeletions();
}
