#!/bin/sh
# RocksDB 7.8.3 (Debian 12): after an iterator over several files has met a bad block in a Prev that follows a Seek,
# a seek to an intact block can report the same error again.
# A new iterator reads that key. A program that searches for the end of the damage must therefore renew its iterator after each failure.
#
# Output seen on 2027-01-04:
#   Seek and Prev into the bad block: Corruption
#   Seek to an intact key, same iterator: Corruption
#   Seek to that key, new iterator: OK
#
# Needs a C++ compiler and Debian 12's package archive; changes nothing outside a temporary folder.
. "$(dirname "$0")/harness.sh"

build_with_rocksdb -fno-rtti <<'CODE'
static std::string key(int number)
{
    return "key" + std::to_string(100000 + number);
}

static const char *verdict(const Iterator &it)
{
    return it.status().IsCorruption() ? "Corruption" : it.Valid() ? "OK" : "other";
}

int main()
{
    DB *db;
    Options options;
    options.create_if_missing = true;
    options.compression = kNoCompression;
    check(DB::Open(options, "db", &db));
    for (int file = 0; file < 3; file++) { // three files with overlapping keys
        SstFileWriter writer(EnvOptions(), options);
        check(writer.Open("new.sst"));
        for (int i = file; i < 1000; i += file + 1) check(writer.Put(key(i), std::string(100, 'v')));
        check(writer.Finish());
        check(db->IngestExternalFile({"new.sst"}, IngestExternalFileOptions()));
    }
    std::vector<LiveFileMetaData> files;
    db->GetLiveFilesMetaData(&files);
    FILE *oldest = fopen(("db" + files.back().name).c_str(), "r+");
    fseek(oldest, 50000, SEEK_SET);
    fputs("bad", oldest);
    fclose(oldest);

    ReadOptions read;
    read.fill_cache = false;
    {
        std::unique_ptr<Iterator> used(db->NewIterator(read)), fresh(db->NewIterator(read));
        for (used->Seek(key(476)); used->Valid();) used->Prev();
        printf("Seek and Prev into the bad block: %s\n", verdict(*used));
        used->Seek(key(487));
        printf("Seek to an intact key, same iterator: %s\n", verdict(*used));
        fresh->Seek(key(487));
        printf("Seek to that key, new iterator: %s\n", verdict(*fresh));
    }
    delete db;
}
CODE
LD_LIBRARY_PATH=$lib ./main | tee said
grep -q 'same iterator: Corruption$' said && grep -q 'new iterator: OK$' said ||
    { echo "the behaviour has changed"; exit 1; }
