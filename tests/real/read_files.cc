/* Prints all that a node's data directory holds, decrypted and decompressed, so that a test can
 * search it for deleted data. That includes deletions and overwritten rows in the SSTs.
 *
 * Usage: read-files DIRECTORY [KEY-FILE] */
#include <rocksdb/sst_dump_tool.h>

#include <filesystem>
#include <fstream>
#include <iostream>
#include <sstream>

#include "store/rocks_fs.h"

struct rocksdb_env_t { /* Copied from RocksDB's C API (db/c.cc). */
    rocksdb::Env *rep;
};

extern "C" { /* read_files_keys.c */
struct keyring *read_files_load_keys(const char *directory, const char *key_text);
void read_files_print_wal(struct keyring *keyring, const char *data, size_t size);
}

static std::string contents_of(const std::string &path)
{
    std::stringstream text;
    text << std::ifstream(path, std::ios::binary).rdbuf();
    return text.str();
}

static void print_engine_file(rocks_fs *fs, const std::string &path, size_t size)
{
    std::string plain(size, 0), option = "--file=" + path;
    if (rocks_fs_read_file(fs, path.c_str(), plain.data(), &size) == 0)
        fwrite(plain.data(), 1, size, stdout);
    if (std::filesystem::path(path).extension() != ".sst") return;
    rocksdb::Options options;
    options.env = rocks_fs_env(fs)->rep;
    const char *arguments[] = {"sst_dump", option.c_str(), "--command=scan", "--output_hex"};
    rocksdb::SSTDumpTool().Run(4, arguments, options);
}

int main(int argc, char **argv)
{
    if (argc < 2) return 2;
    std::string top = argv[1], engine = top + "/engine";
    keyring *keys =
        argc > 2 ? read_files_load_keys(argv[1], contents_of(argv[2]).c_str()) : nullptr;
    rocks_fs *fs = rocks_fs_new(engine.c_str(), keys, nullptr, nullptr, nullptr);
    for (const auto &entry : std::filesystem::recursive_directory_iterator(top)) {
        if (!entry.is_regular_file() || entry.path().filename() == "reserve") continue;
        std::string path = entry.path(), raw = contents_of(path);
        printf("\n=== file %s\n", path.c_str() + top.size() + 1);
        fwrite(raw.data(), 1, raw.find_last_not_of('\0') + 1, stdout);
        read_files_print_wal(keys, raw.data(), raw.size());
        if (entry.path().parent_path() == engine) print_engine_file(fs, path, raw.size());
    }
    return 0;
}
