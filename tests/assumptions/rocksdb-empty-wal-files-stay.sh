#!/bin/sh
# RocksDB 7.8.3 (Debian 12): each Open creates a WAL file, and empty ones are never deleted, not even by Flush or CompactRange.
# A database that only ingests files therefore gains one file per restart, and each Open reads them all. One flushed Put removes them.
#
# Output seen on 2027-01-02:
#   WAL files after 20 opens with an ingestion: 20
#   WAL files after one more with a Put: 1
#
# Needs a C++ compiler and Debian 12's package archive; changes nothing outside a temporary folder.
. "$(dirname "$0")/harness.sh"

build_with_rocksdb -fno-rtti <<'CODE'
int main(int argc, char **)
{
    DB *db;
    Options options;
    options.create_if_missing = true;
    check(DB::Open(options, "db", &db));
    SstFileWriter writer(EnvOptions(), options);
    check(writer.Open("new.sst"));
    check(writer.Put("key", "value"));
    check(writer.Finish());
    check(db->IngestExternalFile({"new.sst"}, IngestExternalFileOptions()));
    if (argc > 1) check(db->Put(WriteOptions(), "key", "value"));
    check(db->Flush(FlushOptions()));
    check(db->CompactRange(CompactRangeOptions(), nullptr, nullptr));
    delete db;
}
CODE
for _ in $(seq 20); do LD_LIBRARY_PATH=$lib ./main; done
ingested=$(find db -name '*.log' | wc -l)
LD_LIBRARY_PATH=$lib ./main put
put=$(find db -name '*.log' | wc -l)
echo "WAL files after 20 opens with an ingestion: $ingested"
echo "WAL files after one more with a Put: $put"
[ "$ingested $put" = "20 1" ] || { echo "the behaviour has changed"; exit 1; }
