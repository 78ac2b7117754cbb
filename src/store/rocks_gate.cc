#include "store/rocks_gate.h"
#include "store/rocks_calls.h"

#include <rocksdb/version.h>

#include <algorithm>
#include <climits>
#include <cstring>
#include <pthread.h>

using rocksdb::LiveFileMetaData;
using rocksdb::Slice;

namespace
{

const char NAME[] = "synod.gate";
/* A background job that lacks disk space sleeps for 1 s before it ends, with the gate closed. */
const long WAIT_NS_MAX = 100 * 1000 * 1000, SECOND_NS = 1000 * 1000 * 1000;

thread_local pthread_rwlock_t *thread_gate = nullptr; /* The gate that this thread holds. */

class GateEnv : public rocksdb::EnvWrapper
{
  public:
    explicit GateEnv(std::unique_ptr<rocksdb::Env> below) : EnvWrapper(std::move(below))
    {
        /* By default, a wrapper reaches these through the older, narrower interface of Env. */
        file_system_ = target()->GetFileSystem();
        system_clock_ = target()->GetSystemClock();
    }
    ~GateEnv() override
    {
        pthread_rwlock_destroy(&gate);
    }
    const char *Name() const override
    {
        return NAME;
    }
    /* The pool with high priority only flushes and deletes obsolete files. */
    void Schedule(void (*run)(void *), void *arg, Priority pool, void *tag,
                  void (*cancel)(void *)) override
    {
        if (pool == HIGH) return target()->Schedule(run, arg, pool, tag, cancel);
        target()->Schedule(run_job, new Job{this, run, cancel, arg}, pool, tag, cancel_job);
    }
    void close()
    {
        pthread_rwlock_wrlock(thread_gate = &gate);
    }
    bool try_enter()
    {
        timespec until;
        clock_gettime(CLOCK_REALTIME, &until);
        until.tv_sec += (until.tv_nsec + WAIT_NS_MAX) / SECOND_NS;
        until.tv_nsec = (until.tv_nsec + WAIT_NS_MAX) % SECOND_NS;
        if (pthread_rwlock_timedrdlock(&gate, &until) != 0) return false;
        thread_gate = &gate;
        return true;
    }

  private:
    struct Job {
        GateEnv *env;
        void (*run)(void *), (*cancel)(void *);
        void *arg;
    };

    pthread_rwlock_t gate = PTHREAD_RWLOCK_WRITER_NONRECURSIVE_INITIALIZER_NP;

    static void run_job(void *arg)
    {
        std::unique_ptr<Job> job(static_cast<Job *>(arg));
        job->env->close();
        job->run(job->arg);
        rocks_gate_leave();
    }
    static void cancel_job(void *arg)
    {
        std::unique_ptr<Job> job(static_cast<Job *>(arg));
        if (job->cancel) job->cancel(job->arg);
    }
};

GateEnv *gate_of(rocksdb_t *db)
{
    rocksdb::Env *env = db->rep->GetEnv();
    return strcmp(env->Name(), NAME) == 0 ? static_cast<GateEnv *>(env) : nullptr;
}

struct NewFile {
    Slice first, last;
    int blocked_level = INT_MAX; /* The file lands above this level, or in level 0. */

    bool contains(const Slice &key) const
    {
        return first.compare(key) <= 0 && key.compare(last) <= 0;
    }
};

/* A stored file blocks a new one only with a key in its range; an overlap of the two ranges is not
 * enough. A file that is being compacted may be gone before the ingestion. */
NewFile new_file(const rocks_extent &extent, const std::vector<LiveFileMetaData> &stored)
{
    NewFile file;
    file.first = Slice(extent.first.data, extent.first.size);
    file.last = Slice(extent.last.data, extent.last.size);
    for (const LiveFileMetaData &s : stored)
        if (!s.being_compacted && (file.contains(s.smallestkey) || file.contains(s.largestkey)))
            file.blocked_level = std::min(file.blocked_level, s.level);
    return file;
}

/* Returns true if files on both sides of a compaction's input could land in its output level. That
 * level is at least the input's own, and level 0 has no conflicts. */
bool may_enclose(const std::vector<NewFile> &files, const LiveFileMetaData &input)
{
    bool before = false, after = false;
    for (const NewFile &file : files) {
        if (file.blocked_level <= std::max(input.level, 1)) continue;
        before |= file.last.compare(input.smallestkey) < 0;
        after |= file.first.compare(input.largestkey) > 0;
    }
    return before && after;
}

bool may_enclose_any(rocksdb_t *db, const rocks_extent *extents, size_t count)
{
    std::vector<LiveFileMetaData> stored;
    std::vector<NewFile> files;
    db->rep->GetLiveFilesMetaData(&stored);
    for (const LiveFileMetaData &input : stored) {
        if (!input.being_compacted) continue;
        while (files.size() < count) files.push_back(new_file(extents[files.size()], stored));
        if (may_enclose(files, input)) return true;
    }
    return false;
}

} /* namespace */

bool rocks_gate_is_needed(void)
{
    return ROCKSDB_MAJOR * 100 + ROCKSDB_MINOR >= 710;
}

std::unique_ptr<rocksdb::Env> rocks_gate_env(std::unique_ptr<rocksdb::Env> below)
{
    if (!rocks_gate_is_needed()) return below;
    return std::make_unique<GateEnv>(std::move(below));
}

bool rocks_gate_enter(rocksdb_t *db, const struct rocks_extent *files, size_t count)
{
    GateEnv *env = gate_of(db);
    if (!env || count < 2) return true;
    if (env->try_enter() && !may_enclose_any(db, files, count)) return true;
    rocks_gate_leave();
    return false;
}

void rocks_gate_close(rocksdb_t *db)
{
    if (GateEnv *env = gate_of(db)) env->close();
}

void rocks_gate_leave(void)
{
    if (thread_gate) pthread_rwlock_unlock(thread_gate);
    thread_gate = nullptr;
}
