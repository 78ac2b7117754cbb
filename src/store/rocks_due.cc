#include "store/rocks_due.h"
#include "store/rocks_calls.h"

#include <rocksdb/table_properties.h>

#include <algorithm>
#include <map>

using rocksdb::Slice;
using rocksdb::Status;

namespace
{

const char PROPERTY[] = "synod.due";
const size_t ENTRY_BYTES = 8; /* slot:2 time:6, big-endian */
const uint64_t TIME_MAX = (uint64_t{1} << 48) - 1;

uint64_t big_endian(const char *data, size_t size)
{
    uint64_t value = 0;
    for (size_t i = 0; i < size; i++) value = value << 8 | uint8_t(data[i]);
    return value;
}

class Collector : public rocksdb::TablePropertiesCollector
{
  public:
    explicit Collector(rocks_due_source from) : source(from)
    {
    }
    const char *Name() const override
    {
        return PROPERTY;
    }
    Status AddUserKey(const Slice &key, const Slice &, rocksdb::EntryType type,
                      rocksdb::SequenceNumber, uint64_t) override
    {
        if (type != rocksdb::kEntryPut || key.size() < 3) return Status::OK();
        const auto *bytes = reinterpret_cast<const uint8_t *>(key.data());
        uint64_t due = source.due_of(source.ctx, bytes + 1, key.size() - 1);
        if (due == UINT64_MAX) return Status::OK();
        uint64_t &time =
            earliest.try_emplace(big_endian(key.data() + 1, 2), TIME_MAX).first->second;
        time = std::min(time, due);
        return Status::OK();
    }
    Status Finish(rocksdb::UserCollectedProperties *properties) override
    {
        std::string record;
        for (const auto &[slot, time] : earliest)
            for (int shift = 56; shift >= 0; shift -= 8)
                record += char((slot << 48 | time) >> shift);
        (*properties)[PROPERTY] = record;
        return Status::OK();
    }
    rocksdb::UserCollectedProperties GetReadableProperties() const override
    {
        return {};
    }

  private:
    const rocks_due_source source;
    std::map<uint64_t, uint64_t> earliest; /* by slot */
};

class CollectorFactory : public rocksdb::TablePropertiesCollectorFactory
{
  public:
    explicit CollectorFactory(rocks_due_source from) : source(from)
    {
    }
    const char *Name() const override
    {
        return PROPERTY;
    }
    rocksdb::TablePropertiesCollector *CreateTablePropertiesCollector(Context) override
    {
        return new Collector(source);
    }

  private:
    const rocks_due_source source;
};

} /* namespace */

void rocks_due_record(rocksdb_options_t *options, rocks_due_source source)
{
    options->rep.table_properties_collector_factories.push_back(
        std::make_shared<CollectorFactory>(source));
}

bool rocks_due_find(rocksdb_t *db, const uint8_t *lo, size_t lo_size, const uint8_t *hi,
                    size_t hi_size, uint16_t slot_lo, uint16_t slot_hi, uint64_t *due)
{
    return rocks_each_property(db, lo, lo_size, hi, hi_size, PROPERTY, [&](Slice rest) {
        if (rest.size() % ENTRY_BYTES) return false;
        for (; !rest.empty(); rest.remove_prefix(ENTRY_BYTES)) {
            uint64_t slot = big_endian(rest.data(), 2), time = big_endian(rest.data() + 2, 6);
            if (slot >= slot_lo && slot < slot_hi)
                due[slot - slot_lo] = std::min(due[slot - slot_lo], time);
        }
        return true;
    });
}
