#!/bin/sh
# RocksDB 7.8.3 (Debian 12): with NewEncryptedEnv, IngestExternalFile with move_files reports success and damages the file, which grows by
# 4096 bytes, the size of the encryption prefix. The keys are readable until the database is closed, and the next DB::Open fails.
# Ingestion by copying works.
# A program that combines the two in 7.8 should copy the files, or encrypt them in a FileSystem of its own.
#
# Output seen on 2026-12-27:
#   copy: ingest OK; Get OK; reopen OK
#   move: ingest OK; Get OK; reopen Corruption: Sst file size mismatch: move/000008.sst. Size recorded in manifest 990, actual size 5086
#
# Needs g++ and Debian 12's package archive; changes nothing outside a temporary folder.
. "$(dirname "$0")/harness.sh"

build_with_rocksdb <<'CODE'
#include <cstdio>
#include <cstdlib>
#include <rocksdb/env_encryption.h>
#include <rocksdb/sst_file_writer.h>

struct Toy : BlockCipher {
    const char *Name() const override { return "Toy"; }
    size_t BlockSize() override { return 32; }
    Status Encrypt(char *block) override
    {
        for (int i = 0; i < 32; i++) block[i] ^= 0x5a;
        return Status::OK();
    }
    Status Decrypt(char *block) override { return Encrypt(block); }
};

int main()
{
    Options options;
    options.env = NewEncryptedEnv(Env::Default(), EncryptionProvider::NewCTRProvider(std::make_shared<Toy>()));
    options.create_if_missing = true;
    for (bool move : {false, true}) {
        std::string name = move ? "move" : "copy", value;
        SstFileWriter writer(EnvOptions(), options);
        check(writer.Open(name + ".sst"));
        check(writer.Put("key", "value"));
        check(writer.Finish());

        DB *db;
        IngestExternalFileOptions how;
        how.move_files = move;
        check(DB::Open(options, name, &db));
        Status ingested = db->IngestExternalFile({name + ".sst"}, how), got = db->Get(ReadOptions(), "key", &value);
        delete db;
        Status reopened = DB::Open(options, name, &db);
        printf("%s: ingest %s; Get %s; reopen %s\n", name.c_str(), ingested.ToString().c_str(), got.ToString().c_str(), reopened.ToString().c_str());
        if (reopened.ok()) delete db;
    }
}
CODE
LD_LIBRARY_PATH=$lib ./main | tee output
grep -q "copy: ingest OK; Get OK; reopen OK" output && grep -q "move: ingest OK; Get OK; reopen Corruption" output ||
    { echo "it has changed: a moved file no longer breaks the next open"; exit 1; }
