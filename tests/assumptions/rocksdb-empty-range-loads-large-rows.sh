#!/bin/sh
# RocksDB 7.8.3 (Debian 12): a seek in a range without any key loads the next row of every file that spans the range, although
# that row lies beyond iterate_upper_bound. A row is never divided among blocks, and the iterator pins all of them, so the block
# cache exceeds its capacity many times. An index that has each block's first key avoids this, but cannot be partitioned.
#
# Output seen on 2027-01-03, with eight files that each have a row of 10 MiB, and a cache of 8 MiB:
#   MiB pinned with a partitioned index: 80
#   MiB pinned with the first keys in the index: 0
#
# Needs a C++ compiler and Debian 12's package archive; changes nothing outside a temporary folder.
. "$(dirname "$0")/harness.sh"

build_with_rocksdb -fno-rtti <<'CODE'
#include <rocksdb/table.h>

int main(int, char **argv)
{
    DB *db;
    Options options;
    BlockBasedTableOptions table;
    table.block_cache = NewLRUCache(8 << 20);
    table.index_type = argv[1] == std::string("partitioned") ? table.kTwoLevelIndexSearch : table.kBinarySearchWithFirstKey;
    options.table_factory.reset(NewBlockBasedTableFactory(table));
    options.create_if_missing = options.disable_auto_compactions = true;
    check(DB::Open(options, argv[1], &db));
    for (char file = '0'; file < '8'; file++) {
        check(db->Put(WriteOptions(), "a", std::string(5000, 'a'))); /* fills a block of its own */
        check(db->Put(WriteOptions(), std::string("z") + file, std::string(10 << 20, 'z')));
        check(db->Flush(FlushOptions()));
    }
    Slice end("n");
    ReadOptions read;
    read.iterate_upper_bound = &end;
    Iterator *it = db->NewIterator(read);
    it->Seek("m");
    check(it->Valid() ? Status::Corruption("the range has a key") : it->status());
    printf("%zu\n", table.block_cache->GetPinnedUsage() >> 20);
    delete it;
    delete db;
}
CODE
partitioned=$(LD_LIBRARY_PATH=$lib ./main partitioned)
first_keys=$(LD_LIBRARY_PATH=$lib ./main first-keys)
echo "MiB pinned with a partitioned index: $partitioned"
echo "MiB pinned with the first keys in the index: $first_keys"
[ "$partitioned $first_keys" = "80 0" ] || { echo "the behaviour has changed"; exit 1; }
