#include "store/rocks_salvage.h"
#include "store/rocks_classes.h"

#include <rocksdb/listener.h>
#include <rocksdb/metadata.h>
#include <rocksdb/snapshot.h>
#include <rocksdb/sst_file_reader.h>

#include <algorithm>
#include <array>
#include <functional>
#include <list>
#include <set>

using rocksdb::Slice;
using std::string;

namespace
{

/* The search for the end of an unreadable range tries prefixes of up to this size. */
const size_t PREFIX_BYTES_MAX = 24;
const uint64_t ISLAND_PROBES = 32;
const uint64_t ROW_COST_BYTES = 64;
const size_t SEPARATOR_BYTES_MAX = 1024; /* The same for the end of a block. */

using SlotSet = std::array<uint8_t, 65536 / 8>;

using Identity = std::pair<string, uint64_t>;

Identity identity_of(const rocksdb::TableProperties &file)
{
    return {file.db_session_id, file.orig_file_number};
}

void skip_files(const std::set<Identity> &files, rocksdb::ReadOptions &read)
{
    read.table_filter = [&files](const rocksdb::TableProperties &file) {
        return !files.count(identity_of(file));
    };
}

struct Range {
    string lo, hi;
    bool is_lost; /* The file cannot even be opened. */
};

rocks_slice slice_of(const Slice &key)
{
    return {key.data(), key.size()};
}

string next_prefix(string key)
{
    for (size_t i = key.size(); i-- && !++key[i];) continue;
    return key;
}

/* Reads the keys below `hi` in the intact blocks of one file. */
class FileKeys
{
  public:
    using Open = std::function<rocksdb::Iterator *(rocksdb::ReadOptions)>;

    FileKeys(Open open_file, const string &from, const string &end)
        : open(std::move(open_file)), hi(end), after_hi(end + '\0'), bound(after_hi)
    {
        read.ignore_range_deletions = true; /* INV-ROCKS-1 */
        read.fill_cache = false;
        read.iterate_upper_bound = &bound;
        resume(from);
    }
    /* Returns the current key, or `hi` at the end. */
    string key() const
    {
        return it && it->Valid() ? std::min(it->key().ToString(), hi) : hi;
    }
    void next()
    {
        string after = key() + '\0';
        it->Next();
        if (!it->status().ok()) resume(after);
    }

  private:
    const Open open;
    const string hi, after_hi;
    const Slice bound;
    rocksdb::ReadOptions read;
    std::unique_ptr<rocksdb::Iterator> it;

    /* Returns an empty string after a success, and otherwise one that identifies the bad block.
     * RocksDB and rocks_crypt.cc report its position only in the text of the error. */
    string seek(const string &key)
    {
        it.reset(open(read));
        it->Seek(key);
        if (it->status().ok()) return "";
        string error = it->status().ToString();
        for (const string word : {" offset ", " byte "})
            if (size_t at = error.find(word); at != string::npos)
                return std::to_string(strtoull(error.c_str() + at + word.size(), nullptr, 10));
        return "unknown";
    }

    /* Returns the lowest key above `from` whose seek does not fail in this block. A seek finds a
     * block up to its key in the file's index, which this function determines byte by byte. */
    string end_of(const string &block, const string &from)
    {
        auto fails = [&](const string &k) { return k <= from || (k < hi && seek(k) == block); };
        string key;
        if (seek(hi) == block) return hi;
        while (fails(key + '\0')) {
            if (key.size() >= SEPARATOR_BYTES_MAX) return next_prefix(key);
            unsigned byte = 0;
            for (unsigned bit = 0x80; bit; bit >>= 1)
                if (fails(key + static_cast<char>(byte | bit))) byte |= bit;
            key += static_cast<char>(byte);
        }
        return key + '\0';
    }

    void resume(string from)
    {
        for (string block; from < hi && !(block = seek(from)).empty();) from = end_of(block, from);
        if (from >= hi) it.reset();
    }
};

FileKeys::Open through_store(rocksdb::DB *db, const Identity &file)
{
    return [db, file](rocksdb::ReadOptions read) {
        read.table_filter = [file](const rocksdb::TableProperties &other) {
            return identity_of(other) == file;
        };
        return db->NewIterator(read);
    };
}

/* Returns nullptr if the file's properties are unreadable. */
std::shared_ptr<const rocksdb::TableProperties> properties_of(rocksdb::DB *db,
                                                              const rocksdb::LiveFileMetaData &file)
{
    string first_end = file.smallestkey + '\0';
    rocksdb::Range first(file.smallestkey, first_end);
    rocksdb::TablePropertiesCollection near;
    db->GetPropertiesOfTablesInRange(db->DefaultColumnFamily(), &first, 1, &near)
        .PermitUncheckedError();
    return near[file.db_path + file.name];
}

/* Reads one state of the store up to `hi`, with and without some files. */
class Readers
{
  public:
    std::unique_ptr<rocksdb::Iterator> with, without;

    Readers(rocksdb::DB *db, const std::set<Identity> &files, const string &hi)
        : store(db), snapshot(db), bound(hi)
    {
        read.ignore_range_deletions = true; /* INV-ROCKS-1 */
        read.fill_cache = false;
        read.snapshot = snapshot.snapshot();
        read.iterate_upper_bound = &bound;
        with.reset(db->NewIterator(read));
        rocksdb::ReadOptions skipping = read;
        skip_files(files, skipping);
        without.reset(db->NewIterator(skipping));
    }
    ~Readers()
    {
        with.reset();
        without.reset();
    }
    bool ok() const
    {
        return with->status().ok() && without->status().ok();
    }
    bool seek(const string &key)
    {
        /* An iterator that has failed can repeat its error after a seek to an intact block
         * (tests/assumptions/rocksdb-iterator-repeats-error.sh). */
        if (!with->status().ok()) with.reset(store->NewIterator(read));
        with->Seek(key);
        without->Seek(key);
        return ok();
    }
    rocksdb::Status get(const string &key, string &value)
    {
        rocksdb::ReadOptions point = read;
        point.iterate_upper_bound = nullptr;
        return store->Get(point, key, &value);
    }
    /* Returns a key above `from` at which reading can continue, or the upper bound. It skips the
     * damage, and then steps back to it. */
    string find_readable(const string &from)
    {
        string found = step_back(from, skip(from)), tried;
        /* The skip may have passed readable blocks between two bad ones. */
        uint64_t bytes = bytes_between(from, found);
        for (uint64_t i = 1; bytes && i < ISLAND_PROBES; i++) {
            uint64_t distance = bytes * i / ISLAND_PROBES;
            string key = next_prefix(
                highest_key([&](const string &k) { return bytes_between(from, k) <= distance; }));
            if (key != tried && key > from && key < found && seek(key)) return step_back(from, key);
            tried = key;
        }
        return found;
    }

  private:
    rocksdb::DB *store;
    rocksdb::ManagedSnapshot snapshot;
    const Slice bound;
    rocksdb::ReadOptions read;

    string step_back(const string &from, string found)
    {
        for (with->SeekForPrev(found); with->Valid() && with->key().compare(from) > 0; with->Prev())
            found = with->key().ToString();
        /* A reverse iterator reads one key ahead, so it misses the first one after the damage. */
        for (string inside = found, before;; inside = before) {
            before = highest_key([&](const string &k) { return bytes_between(k, inside) > 0; });
            string block = next_prefix(before); /* The first in the block of `inside`. */
            if (block <= from || block >= found || !seek(block)) return found;
            found = block;
        }
    }

    /* Reads only the files' indexes. */
    uint64_t bytes_between(const string &lo, const string &hi)
    {
        rocksdb::Range range(lo, hi);
        uint64_t bytes = 0;
        if (lo < hi) store->GetApproximateSizes(&range, 1, &bytes).PermitUncheckedError();
        return bytes;
    }

    /* Returns the highest prefix that passes a test, which all lower ones must pass too. */
    template <class Test> static string highest_key(Test passes)
    {
        string key(PREFIX_BYTES_MAX, '\0');
        for (size_t bit = 0; bit < 8 * key.size(); bit++) {
            string higher = key;
            higher[bit / 8] = static_cast<char>(key[bit / 8] | 0x80 >> bit % 8);
            if (passes(higher)) key = higher;
        }
        return key;
    }

    /* Doubles the distance from `from` until a seek succeeds. */
    string skip(const string &from)
    {
        for (size_t size = std::min(from.size(), PREFIX_BYTES_MAX); size; size--) {
            string next = from.substr(0, size);
            uint8_t last = static_cast<uint8_t>(next.back());
            for (unsigned step = 1; last + step <= UINT8_MAX; step *= 2) {
                next.back() = static_cast<char>(last + step);
                if (bound.compare(next) <= 0) return bound.ToString();
                if (seek(next)) return next;
            }
        }
        return bound.ToString();
    }
};

class DamageListener : public rocksdb::EventListener
{
  public:
    DamageListener(void (*on_failure)(void *ctx, const char *text), void *on_failure_ctx)
        : failed(on_failure), ctx(on_failure_ctx)
    {
    }
    /* A failed write has already stopped the store (INV-FS-1), unless the disk is full. */
    void OnBackgroundError(rocksdb::BackgroundErrorReason reason, rocksdb::Status *error) override
    {
        bool is_damage = error->IsCorruption() || (error->IsIOError() && !error->IsNoSpace());
        if (reason != rocksdb::BackgroundErrorReason::kCompaction || !is_damage) return;
        failed(ctx, error->ToString().c_str());
        *error = rocksdb::Status::OK();
    }

  private:
    void (*const failed)(void *ctx, const char *text);
    void *const ctx;
};

} /* namespace */

struct rocks_salvage {
    rocksdb::DB *db;
    std::set<Identity> files;
    SlotSet class_slots{};
    std::set<uint64_t> lost_files;
    std::vector<Range> ranges; /* Those that remain, the lowest last. */
    string from;               /* The keys below it are done. */
    string unreadable_end;     /* Of the last unreadable range. */

    /* RocksDB reads the properties of a closed file without opening the rest of it. An iterator's
     * filter sees only the files that did open. */
    bool opens(const rocksdb::Range &first_key, const Identity &file)
    {
        bool seen = false;
        rocksdb::ReadOptions read;
        read.ignore_range_deletions = true;
        read.iterate_upper_bound = &first_key.limit;
        read.table_filter = [&](const rocksdb::TableProperties &opened) {
            seen |= identity_of(opened) == file;
            return false;
        };
        std::unique_ptr<rocksdb::Iterator>(db->NewIterator(read))->Seek(first_key.start);
        return seen;
    }

    void add(const rocksdb::LiveFileMetaData &file)
    {
        string first_end = file.smallestkey + '\0';
        rocksdb::Range first(file.smallestkey, first_end);
        auto known = properties_of(db, file);
        if (known) files.insert(identity_of(*known));
        if (!known || !opens(first, identity_of(*known))) lost_files.insert(file.file_number);
        if (!known || !rocks_classes_of_file(*known, class_slots.data()))
            class_slots.fill(UINT8_MAX);
        ranges.push_back({file.smallestkey, file.largestkey + '\0', !known});
    }

    /* Moves `from` forward, to `hi` at most. */
    void compare(const string &hi, uint64_t bytes, const rocks_salvage_sink *sink)
    {
        Readers r(db, files, hi);
        rocksdb::Iterator &a = *r.with, &b = *r.without;
        r.seek(from);
        for (uint64_t read = 0; r.ok() && (a.Valid() || b.Valid());) {
            if (read >= bytes) return;
            int order = !b.Valid() ? -1 : !a.Valid() ? 1 : a.key().compare(b.key());
            rocksdb::Iterator &lower = order <= 0 ? a : b;
            if (order || a.value() != b.value()) sink->differs(sink->ctx, slice_of(lower.key()));
            read += ROW_COST_BYTES + lower.value().size();
            from.assign(lower.key().data(), lower.key().size()).push_back('\0');
            if (order <= 0) a.Next();
            if (order >= 0) b.Next();
        }
        if (r.ok()) {
            from = hi;
            return;
        }
        unreadable_end = r.find_readable(from);
        sink->unreadable(sink->ctx, slice_of(from), slice_of(unreadable_end));
    }

    /* Moves `from` forward, to unreadable_end at most. If another file fails too, the next salvage
     * includes it. */
    void compare_by_point_reads(uint64_t bytes, const rocks_salvage_sink *sink)
    {
        Readers r(db, files, unreadable_end);
        rocksdb::Iterator &intact = *r.without;
        std::list<FileKeys> damaged;
        for (const Identity &file : files)
            damaged.emplace_back(through_store(db, file), from, unreadable_end);
        intact.Seek(from);
        for (uint64_t read = 0; intact.status().ok();) {
            string key = intact.Valid() ? intact.key().ToString() : unreadable_end, value;
            for (const FileKeys &keys : damaged) key = std::min(key, keys.key());
            if (key == unreadable_end) break;
            if (read >= bytes) return;
            rocksdb::Status got = r.get(key, value);
            bool is_kept = intact.Valid() && intact.key() == key;
            if (got.ok() ? !is_kept || intact.value() != value : is_kept && got.IsNotFound())
                sink->differs(sink->ctx, slice_of(key));
            read += ROW_COST_BYTES + value.size();
            from = key + '\0';
            if (is_kept) intact.Next();
            for (FileKeys &keys : damaged)
                if (keys.key() == key) keys.next();
        }
        from = unreadable_end;
    }
};

struct rocks_salvage *rocks_salvage_new(rocksdb_t *db, const uint64_t *file, uint32_t count)
{
    auto *s = new rocks_salvage;
    std::vector<rocksdb::LiveFileMetaData> live;
    s->db = db->rep;
    s->db->GetLiveFilesMetaData(&live);
    for (const rocksdb::LiveFileMetaData &f : live)
        if (std::count(file, file + count, f.file_number)) s->add(f);
    std::sort(s->ranges.begin(), s->ranges.end(),
              [](const Range &a, const Range &b) { return a.lo > b.lo; });
    return s;
}

void rocks_salvage_free(struct rocks_salvage *s)
{
    delete s;
}

bool rocks_salvage_can_open(const struct rocks_salvage *s, uint64_t file)
{
    return !s->lost_files.count(file);
}

bool rocks_salvage_step(struct rocks_salvage *s, uint64_t bytes,
                        const struct rocks_salvage_sink *sink)
{
    if (s->ranges.empty()) return false;
    const Range &range = s->ranges.back();
    s->from = std::max(s->from, range.lo);
    if (range.is_lost)
        sink->unreadable(sink->ctx, slice_of(range.lo), slice_of(range.hi));
    else if (s->from < s->unreadable_end)
        s->compare_by_point_reads(bytes, sink);
    else if (s->from < range.hi)
        s->compare(range.hi, bytes, sink);
    if (range.is_lost || s->from >= range.hi) s->ranges.pop_back();
    return !s->ranges.empty();
}

/* Each file has its own reader, because one that does not open fails the store's iterators. Such a
 * reader rejects a file with one bad partition of its index or filter, which the store may accept.
 * If the store cannot open the file either, no point read finds a row in it. */
void rocks_salvage_each_key(rocksdb_t *db, struct rocks_slice lo, struct rocks_slice hi,
                            void (*each)(void *ctx, struct rocks_slice key), void *ctx)
{
    std::vector<rocksdb::LiveFileMetaData> live;
    db->rep->GetLiveFilesMetaData(&live);
    for (const rocksdb::LiveFileMetaData &f : live) {
        for (unsigned plane = static_cast<uint8_t>(f.smallestkey[0]);
             plane <= static_cast<uint8_t>(f.largestkey[0]); plane++) {
            const string head(1, static_cast<char>(plane));
            const string from = std::max(f.smallestkey, head + string(lo.data, lo.size));
            const string end = std::min(f.largestkey + '\0', head + string(hi.data, hi.size));
            if (from >= end) continue;
            rocksdb::SstFileReader file(db->rep->GetOptions());
            FileKeys::Open open = [&](const auto &read) { return file.NewIterator(read); };
            if (!file.Open(f.db_path + f.name).ok()) {
                auto known = properties_of(db->rep, f);
                if (!known) break;
                open = through_store(db->rep, identity_of(*known));
            }
            FileKeys keys(open, from, end);
            for (string key; (key = keys.key()) != end; keys.next()) each(ctx, slice_of(key));
        }
    }
}

struct rocks_files {
    std::set<Identity> identities;
    SlotSet class_slots;
};

struct rocks_files *rocks_salvage_files(const struct rocks_salvage *s)
{
    return new rocks_files{s->files, s->class_slots};
}

void rocks_files_free(struct rocks_files *files)
{
    delete files;
}

bool rocks_files_have_class_rows(const struct rocks_files *files, uint16_t slot)
{
    return files->class_slots[slot / 8] >> slot % 8 & 1;
}

/* RocksDB's C API has no table filter. Its struct starts with the C++ options. */
void rocks_files_skip(const struct rocks_files *files, rocksdb_readoptions_t *options)
{
    skip_files(files->identities, *reinterpret_cast<rocksdb::ReadOptions *>(options));
}

void rocks_survive_damage(rocksdb_options_t *options, void (*failed)(void *ctx, const char *text),
                          void *ctx)
{
    options->rep.listeners.push_back(std::make_shared<DamageListener>(failed, ctx));
}
