/* The limits of control groups, read from imitations of /proc/self and /sys/fs/cgroup. */
#include "test.h"
#include "cli/server/cgroup.h"

#include <ftw.h>
#include <sys/stat.h>
#include <unistd.h>

#define V2_MOUNT "30 1 0:2 / ./v2 rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n"

static char directory[32];

static void put(const char *name, const char *text)
{
    char path[128];
    for (const char *slash = name; (slash = strchr(slash, '/')); slash++) {
        snprintf(path, sizeof path, "%.*s", (int)(slash - name), name);
        (void)mkdir(path, 0700);
    }
    FILE *f = fopen(name, "w");
    assert_non_null(f);
    fputs(text, f);
    fclose(f);
}

static void begin(const char *cgroup, const char *mountinfo)
{
    strcpy(directory, "/tmp/synod-test-XXXXXX");
    assert_non_null(mkdtemp(directory));
    assert_int_equal(chdir(directory), 0);
    put("cgroup", cgroup);
    put("mountinfo", mountinfo);
}

static int remove_entry(const char *path, const struct stat *s, int type, struct FTW *at)
{
    (void)s, (void)type, (void)at;
    return remove(path);
}

static void end(void)
{
    assert_int_equal(nftw(directory, remove_entry, 8, FTW_DEPTH | FTW_PHYS), 0);
}

TEST(version_2_takes_the_smallest_limit_of_the_group_and_its_ancestors)
{
    begin("0::/system.slice/synod.service\n", V2_MOUNT);
    put("memory.max", "1\n"); /* above the mount point */
    put("v2/system.slice/other.service/memory.max", "2\n");
    put("v2/system.slice/synod.service/memory.max", "max\n");
    assert_int_equal(cgroup_memory_limit("."), UINT64_MAX);
    put("v2/system.slice/synod.service/memory.max", "9000000000\n");
    assert_int_equal(cgroup_memory_limit("."), 9000000000);
    put("v2/system.slice/memory.max", "800\n");
    assert_int_equal(cgroup_memory_limit("."), 800);
    put("v2/system.slice/synod.service/memory.high", "700\n");
    assert_int_equal(cgroup_memory_limit("."), 700);
    end();
}

TEST(a_container_with_its_own_namespace_has_its_limit_at_the_root)
{
    begin("0::/\n", V2_MOUNT);
    put("v2/memory.max", "500\n");
    assert_int_equal(cgroup_memory_limit("."), 500);
    end();
}

TEST(version_1_uses_the_hierarchy_of_the_memory_controller)
{
    begin("5:cpu:/other\n4:blkio,memory:/a/b\n0::/\n",
          V2_MOUNT "31 1 0:3 / ./cpu rw - cgroup cgroup rw,cpu\n"
                   "32 1 0:4 / ./v1 rw - cgroup cgroup rw,blkio,memory\n");
    put("cpu/a/b/memory.limit_in_bytes", "1\n");
    put("v1/other/memory.limit_in_bytes", "2\n");
    put("v1/a/b/memory.limit_in_bytes", "9223372036854771712\n");
    put("v1/a/memory.limit_in_bytes", "600\n");
    assert_int_equal(cgroup_memory_limit("."), 600);
    end();
}

TEST(a_mount_of_a_subtree_counts_if_the_group_is_inside_it)
{
    begin("4:memory:/docker/a b/app\n",
          "31 1 0:4 /docker/a ./near rw - cgroup cgroup rw,memory\n"
          "32 1 0:4 /docker/a\\040b ./v\\0401 rw - cgroup cgroup rw,memory\n");
    put("near b/app/memory.limit_in_bytes", "1\n");
    put("v 1/app/memory.limit_in_bytes", "400\n");
    assert_int_equal(cgroup_memory_limit("."), 400);
    end();
}

TEST(the_cpu_limit_is_the_smallest_quota_in_whole_cpus)
{
    begin("0::/pod/synod\n", V2_MOUNT);
    put("v2/pod/synod/cpu.max", "max 100000\n");
    assert_int_equal(cgroup_cpu_limit("."), UINT64_MAX);
    put("v2/pod/synod/cpu.max", "400000 50000\n");
    assert_int_equal(cgroup_cpu_limit("."), 8);
    put("v2/pod/cpu.max", "250000 100000\n");
    assert_int_equal(cgroup_cpu_limit("."), 2);
    end();

    begin("3:cpuset:/b\n2:cpu,cpuacct:/a\n", "31 1 0:3 / ./v1 rw - cgroup cgroup rw,cpu,cpuacct\n");
    put("v1/a/cpu.cfs_period_us", "100000\n");
    put("v1/a/cpu.cfs_quota_us", "-1\n");
    assert_int_equal(cgroup_cpu_limit("."), UINT64_MAX);
    put("v1/a/cpu.cfs_quota_us", "300000\n");
    assert_int_equal(cgroup_cpu_limit("."), 3);
    end();
}

TEST(missing_and_malformed_files_mean_no_limit)
{
    begin("nonsense\n0:\n0::/\n", "\n1 2 - \n1 2 3 4 5 - cgroup2\n");
    assert_int_equal(cgroup_memory_limit("."), UINT64_MAX);
    assert_int_equal(cgroup_memory_limit("./absent"), UINT64_MAX);
    end();
}
