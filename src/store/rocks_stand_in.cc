#include "store/rocks_stand_in.hh"

#include <rocksdb/env.h>
#include <rocksdb/sst_file_writer.h>
#include <rocksdb/table.h>

#include <algorithm>
#include <cstring>

using rocksdb::IOStatus;

namespace
{

const size_t FOOTER_BYTES = 53;

/* RocksDB reads the footer at the size that the manifest records. Every read that reaches the end
 * of the contents therefore ends with the footer. */
class StandIn : public rocksdb::FSRandomAccessFile
{
  public:
    explicit StandIn(const std::string &sst) : contents(sst)
    {
    }
    IOStatus Read(uint64_t at, size_t size, const rocksdb::IOOptions &, rocksdb::Slice *result,
                  char *scratch, rocksdb::IODebugContext *) const override
    {
        memset(scratch, 0, size);
        if (at < contents.size()) contents.copy(scratch, size, at);
        if (at + size > contents.size() && size >= FOOTER_BYTES)
            contents.copy(scratch + size - FOOTER_BYTES, FOOTER_BYTES,
                          contents.size() - FOOTER_BYTES);
        *result = rocksdb::Slice(scratch, size);
        return IOStatus::OK();
    }
    /* RocksDB would otherwise read ahead itself, beyond the end of the file. */
    IOStatus Prefetch(uint64_t, size_t, const rocksdb::IOOptions &,
                      rocksdb::IODebugContext *) override
    {
        return IOStatus::OK();
    }

  private:
    const std::string &contents;
};

class Masked : public rocksdb::FSRandomAccessFileOwnerWrapper
{
  public:
    Masked(std::unique_ptr<rocksdb::FSRandomAccessFile> &&file, uint64_t offset)
        : FSRandomAccessFileOwnerWrapper(std::move(file)), first(offset)
    {
    }
    IOStatus Read(uint64_t at, size_t size, const rocksdb::IOOptions &o, rocksdb::Slice *result,
                  char *scratch, rocksdb::IODebugContext *d) const override
    {
        IOStatus s = target()->Read(at, size, o, result, scratch, d);
        for (uint64_t i = first; s.ok() && i < first + sizeof(uint64_t); i++)
            if (i >= at && i - at < result->size()) scratch[i - at] = 0;
        return s;
    }

  private:
    const uint64_t first;
};

} /* namespace */

/* Each stand-in is written anew, because RocksDB identifies a file by its writer's random id. */
void StandInFileSystem::replace(const std::string &file)
{
    std::unique_ptr<rocksdb::Env> memory(rocksdb::NewMemEnv(rocksdb::Env::Default()));
    rocksdb::Options options;
    options.env = memory.get();
    rocksdb::BlockBasedTableOptions table;
    table.format_version = 5; /* From 6 on, the footer's checksum depends on its offset. */
    options.table_factory.reset(rocksdb::NewBlockBasedTableFactory(table));
    rocksdb::SstFileWriter writer(rocksdb::EnvOptions(), options);
    std::string sst;
    if (!writer.Open("/sst").ok() || !writer.Put(std::string(8, '\xff'), "").ok() ||
        !writer.Finish().ok() || !rocksdb::ReadFileToString(options.env, "/sst", &sst).ok())
        return;
    sst[0] ^= 1;
    contents[file] = sst;
}

IOStatus StandInFileSystem::NewRandomAccessFile(const std::string &f, const rocksdb::FileOptions &o,
                                                std::unique_ptr<rocksdb::FSRandomAccessFile> *r,
                                                rocksdb::IODebugContext *d)
{
    auto found = contents.find(f);
    if (found != contents.end()) {
        r->reset(new StandIn(found->second));
        return IOStatus::OK();
    }
    IOStatus s = target()->NewRandomAccessFile(f, o, r, d);
    if (s.ok() && masks.count(f)) r->reset(new Masked(std::move(*r), masks.at(f)));
    return s;
}

IOStatus StandInFileSystem::GetChildren(const std::string &dir, const rocksdb::IOOptions &o,
                                        std::vector<std::string> *r, rocksdb::IODebugContext *d)
{
    IOStatus s = target()->GetChildren(dir, o, r, d);
    for (const auto &[file, sst] : contents) {
        std::string name = file.substr(file.rfind('/') + 1);
        bool is_inside = file == dir + name || file == dir + "/" + name;
        if (is_inside && std::find(r->begin(), r->end(), name) == r->end()) r->push_back(name);
    }
    return s;
}
