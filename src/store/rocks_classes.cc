#include "store/rocks_classes.h"
#include "store/rocks_calls.h"

#include <rocksdb/table_properties.h>

#include <array>

using rocksdb::Slice;
using rocksdb::Status;

namespace
{

const char PROPERTY[] = "synod.classes";
const size_t CLASSES = 64, SLOT_SET_BYTES = 65536 / 8;
const size_t HEAD_BYTES = 5; /* class:1 offset:2 size:2, followed by that part of a slot set */

size_t be16_at(const char *data)
{
    return size_t{uint8_t(data[0])} << 8 | uint8_t(data[1]);
}

class Collector : public rocksdb::TablePropertiesCollector
{
  public:
    Collector(rocks_classes_fn *function, void *context) : classes_of(function), ctx(context)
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
        size_t slot = be16_at(key.data() + 1);
        const auto *bytes = reinterpret_cast<const uint8_t *>(key.data());
        for (uint64_t rest = classes_of(ctx, bytes + 1, key.size() - 1); rest; rest &= rest - 1) {
            std::string &set = slots[size_t(__builtin_ctzll(rest))];
            if (set.size() <= slot / 8) set.resize(slot / 8 + 1);
            set[slot / 8] = char(set[slot / 8] | 1 << slot % 8);
        }
        return Status::OK();
    }
    Status Finish(rocksdb::UserCollectedProperties *properties) override
    {
        std::string record;
        for (size_t i = 0; i < CLASSES; i++) {
            if (slots[i].empty()) continue;
            size_t offset = slots[i].find_first_not_of('\0'), size = slots[i].size() - offset;
            record += {char(i), char(offset >> 8), char(offset), char(size >> 8), char(size)};
            record.append(slots[i], offset, size);
        }
        (*properties)[PROPERTY] = record;
        return Status::OK();
    }
    rocksdb::UserCollectedProperties GetReadableProperties() const override
    {
        return {};
    }

  private:
    rocks_classes_fn *const classes_of;
    void *const ctx;
    std::array<std::string, CLASSES> slots;
};

class CollectorFactory : public rocksdb::TablePropertiesCollectorFactory
{
  public:
    CollectorFactory(rocks_classes_fn *function, void *context) : classes_of(function), ctx(context)
    {
    }
    const char *Name() const override
    {
        return PROPERTY;
    }
    rocksdb::TablePropertiesCollector *CreateTablePropertiesCollector(Context) override
    {
        return new Collector(classes_of, ctx);
    }

  private:
    rocks_classes_fn *const classes_of;
    void *const ctx;
};

/* Returns false if the record is malformed. */
bool add_slots(Slice record, uint64_t classes, uint8_t *slots)
{
    while (record.size() >= HEAD_BYTES) {
        size_t number = uint8_t(record[0]);
        size_t offset = be16_at(record.data() + 1), size = be16_at(record.data() + 3);
        record.remove_prefix(HEAD_BYTES);
        if (number >= CLASSES || size > record.size() || offset + size > SLOT_SET_BYTES)
            return false;
        if (classes >> number & 1)
            for (size_t i = 0; i < size; i++) slots[offset + i] |= uint8_t(record[i]);
        record.remove_prefix(size);
    }
    return record.empty();
}

} /* namespace */

void rocks_classes_record(rocksdb_options_t *options, rocks_classes_fn *classes_of, void *ctx)
{
    options->rep.table_properties_collector_factories.push_back(
        std::make_shared<CollectorFactory>(classes_of, ctx));
}

bool rocks_classes_find(rocksdb_t *db, const uint8_t *lo, size_t lo_size, const uint8_t *hi,
                        size_t hi_size, uint64_t classes, uint8_t *slots)
{
    return rocks_each_property(
        db, lo, lo_size, hi, hi_size, PROPERTY,
        [&](const std::string &record) { return add_slots(record, classes, slots); });
}

bool rocks_classes_of_file(const rocksdb::TableProperties &file, uint8_t *slots)
{
    auto record = file.user_collected_properties.find(PROPERTY);
    return record != file.user_collected_properties.end() &&
           add_slots(record->second, UINT64_MAX, slots);
}
