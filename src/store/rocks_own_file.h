/* Small files of synod's own in the directory of a RocksDB store. Such a file is replaced
 * atomically, and is encrypted if the store is. It consists of magic:8, checksum:8 (XXH3 of the
 * body), and the body.
 *
 * Threading: one thread at a time for each file. The functions block, and return 0 or a negative
 * errno. */
#ifndef SYNOD_STORE_ROCKS_OWN_FILE_H
#define SYNOD_STORE_ROCKS_OWN_FILE_H

#include "base/buf.h"
#include "store/rocks_fs.h"

struct rocks_own_file {
    struct rocks_fs *fs;      /* A removal needs neither this nor the magic. */
    const char *store, *name; /* The name is a path within the store's directory. */
    uint64_t magic;
};

/* Returns true if one of the results below means that descriptors or memory were lacking. */
bool rocks_own_file_is_shortage(int error);
/* After a failure, the file has either its old or its new contents. */
[[nodiscard]] int rocks_own_file_write(struct rocks_own_file f, struct bytes body);
/* Appends to `body`. Returns -ENOENT if the file is missing, and -EBADMSG if it is damaged. */
[[nodiscard]] int rocks_own_file_read(struct rocks_own_file f, struct buf *body);
/* Removes the file durably, if it exists. */
[[nodiscard]] int rocks_own_file_remove(struct rocks_own_file f);

#endif
