#include "cli/server/file_system.h"

#include "base/array.h"
#include "store/wal_scan.h"

#include <dirent.h>
#include <fcntl.h>
#include <linux/fs.h>
#include <linux/magic.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/vfs.h>
#include <unistd.h>

/* The kernel headers of Debian 12 lack these two. */
constexpr uint32_t ZFS_MAGIC = 0x2fc12fc1;
constexpr uint32_t BCACHEFS_MAGIC = 0xca451a4e;

static const struct {
    uint32_t magic;
    struct node_overwrite_risk risk;
} risks[] = {
    {ZFS_MAGIC, {"ZFS copies on write", true}},
    {BCACHEFS_MAGIC, {"bcachefs copies on write", true}},
    {NILFS_SUPER_MAGIC, {"NILFS copies on write", true}},
    {BTRFS_SUPER_MAGIC, {"btrfs copies on write after a snapshot"}},
    {NFS_SUPER_MAGIC, {"the NFS server may copy on write"}},
    {CIFS_SUPER_MAGIC, {"the SMB server may copy on write"}},
    {SMB2_SUPER_MAGIC, {"the SMB server may copy on write"}},
    {CEPH_SUPER_MAGIC, {"CephFS may copy on write"}},
    {V9FS_MAGIC, {"the 9p server may copy on write"}},
    {FUSE_SUPER_MAGIC, {"a FUSE file system may copy on write"}},
};

/* Returns false if `name` exists and is copied on write. btrfs accepts the flag only for a
 * directory or an empty file, and new files inherit it. */
static bool is_written_in_place(int dir_fd, const char *name, bool sets)
{
    int flags = 0, fd = openat(dir_fd, name, O_RDONLY | O_CLOEXEC);
    if (fd < 0) return true;
    if (ioctl(fd, FS_IOC_GETFLAGS, &flags) == 0 && sets && !(flags & FS_NOCOW_FL) &&
        ioctl(fd, FS_IOC_SETFLAGS, &(int){flags | FS_NOCOW_FL}) == 0)
        flags |= FS_NOCOW_FL;
    close(fd);
    return flags & FS_NOCOW_FL;
}

/* The engine begins a new manifest at each start, but the identity and the log are reused. */
static bool prepare_btrfs(DIR *dir, int dir_fd)
{
    bool good = is_written_in_place(dir_fd, ".", true);
    good &= is_written_in_place(dir_fd, "engine", true);
    for (const struct dirent *e; (e = readdir(dir));)
        if (strcmp(e->d_name, "identity") == 0 || strcmp(e->d_name, WAL_END_FILE) == 0 ||
            strncmp(e->d_name, WAL_FILE_PREFIX, strlen(WAL_FILE_PREFIX)) == 0)
            good &= is_written_in_place(dir_fd, e->d_name, false);
    return good;
}

struct node_overwrite_risk file_system_prepare(const char *path)
{
    struct node_overwrite_risk risk = {0};
    struct statfs st;
    DIR *dir = opendir(path);
    if (!dir) return risk;
    int dir_fd = dirfd(dir);
    uint32_t magic = dir_fd >= 0 && fstatfs(dir_fd, &st) == 0 ? (uint32_t)st.f_type : 0;
    for (size_t i = 0; i < COUNT_OF(risks); i++)
        if (risks[i].magic == magic) risk = risks[i].risk;
    if (magic == BTRFS_SUPER_MAGIC && !prepare_btrfs(dir, dir_fd))
        risk = (struct node_overwrite_risk){"btrfs copies this node's log on write", true};
    closedir(dir);
    return risk;
}
