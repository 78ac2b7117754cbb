/* The worker process: runs one task attempt, from the START frame to DONE or ERROR. */
#include "features/jobs/task/task_run.h"
#include "features/jobs/task/spill_file.h"
#include "features/jobs/task/worker.h"
#include "worker/worker_sandbox.h"
#include "base/mem.h"

#include <errno.h>
#include <sched.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>
#include <signal.h>

enum { READ_BYTES = 64 << 10 };

struct work {
    struct worker_task task;
    struct job_spec spec;
    /* The START payload, the received frames, and the frame being sent. */
    struct buf start, in, frame;
    size_t used; /* The bytes of `in` that have been consumed. */
    struct task_run *volatile run;
    int spill_fd;
    /* Set while a frame is being sent, so that the heartbeat does not interleave with it. */
    volatile sig_atomic_t writing;
    bool failed, ended;
};

static void write_all(const void *data, size_t size)
{
    const uint8_t *at = data;
    while (size) {
        ssize_t n = write(WORKER_FD, at, size);
        if (n < 0 && errno == EINTR) continue;
        if (n <= 0) _exit(1); /* The parent has closed the socket. */
        at += n;
        size -= (size_t)n;
    }
}

static void frame_send(struct work *w, enum worker_frame type, struct bytes payload)
{
    w->writing = 1;
    buf_clear(&w->frame);
    buf_u32(&w->frame, (uint32_t)payload.size + 1);
    buf_u8(&w->frame, (uint8_t)type);
    buf_append_bytes(&w->frame, payload);
    write_all(w->frame.data, w->frame.size);
    w->writing = 0;
}

static void frame_send_pairs(struct work *w, uint32_t partition, struct bytes pairs)
{
    w->writing = 1;
    buf_clear(&w->frame);
    buf_u32(&w->frame, 0);
    buf_u8(&w->frame, WORKER_OUT);
    buf_varint(&w->frame, partition);
    buf_append_bytes(&w->frame, pairs);
    for (int i = 0; i < 4; i++) w->frame.data[i] = (uint8_t)((w->frame.size - 4) >> 8 * i);
    write_all(w->frame.data, w->frame.size);
    w->writing = 0;
}

static bool fail(struct work *w, const char *format, ...)
{
    char text[WORKER_ERROR_MAX];
    va_list args;
    if (w->failed) return false;
    w->failed = true;
    va_start(args, format);
    (void)vsnprintf(text, sizeof text, format, args);
    va_end(args);
    frame_send(w, WORKER_ERROR, bytes_str(text));
    return false;
}

static void counts_put(uint8_t *to, uint64_t v)
{
    for (int i = 0; i < 8; i++) to[i] = (uint8_t)(v >> 8 * i);
}

/* Sends PROGRESS or DONE without allocating, because the heartbeat runs in a signal handler. */
static void send_counts(enum worker_frame type, const uint64_t *v, int count)
{
    uint8_t frame[5 + 4 * 8] = {(uint8_t)(1 + 8 * count), 0, 0, 0, (uint8_t)type};
    for (int i = 0; i < count; i++) counts_put(frame + 5 + 8 * i, v[i]);
    write_all(frame, 5 + 8 * (size_t)count);
}

/* This is a global because a signal handler receives no context pointer. */
static struct work *heartbeat_work;

/* SIGALRM handler that reports liveness and progress once per second, even while user code runs.
 * Skips the report while another frame is being sent. */
static void send_heartbeat(int signal_number)
{
    const struct work *w = heartbeat_work;
    int saved = errno;
    (void)signal_number;
    if (!w->writing && !w->failed && !w->ended) {
        static const struct task_counts none;
        const struct task_counts *c = w->run ? task_run_counts(w->run) : &none;
        send_counts(WORKER_PROGRESS,
                    (uint64_t[]){c->records, c->bytes, w->run ? task_run_spilled(w->run) : 0}, 3);
    }
    errno = saved;
}

static bool start_heartbeat(struct work *w)
{
    struct sigaction action = {.sa_handler = send_heartbeat, .sa_flags = SA_RESTART};
    struct itimerval second = {{1, 0}, {1, 0}};
    heartbeat_work = w;
    return sigaction(SIGALRM, &action, NULL) == 0 && setitimer(ITIMER_REAL, &second, NULL) == 0;
}

/* ---- output ---- */

static bool send_pairs(void *ctx, uint32_t partition, struct bytes pairs, char *error)
{
    (void)error;
    frame_send_pairs(ctx, partition, pairs);
    return true;
}

static void send_log(void *ctx, struct bytes line)
{
    frame_send(ctx, WORKER_LOG, line);
}

static bool failed(struct work *w)
{
    return fail(w, "%s", task_run_error(w->run));
}

static bool finish(struct work *w)
{
    if (!task_run_end(w->run)) return failed(w);
    const struct task_counts *c = task_run_counts(w->run);
    w->ended = true; /* No heartbeat may follow the DONE frame. */
    send_counts(WORKER_DONE, (uint64_t[]){c->records, c->bytes, c->pairs_out, c->bytes_out}, 4);
    return true;
}

/* ---- startup ---- */

static bool decode_start(struct work *w)
{
    struct reader r = reader_of(buf_bytes(&w->start));
    w->task.task = (uint32_t)reader_varint(&r);
    w->task.attempt = (uint32_t)reader_varint(&r);
    w->task.tasks = (uint32_t)reader_varint(&r);
    uint64_t partitions = reader_varint(&r);
    w->task.reduces = reader_u8(&r);
    w->task.partitions = (uint32_t)partitions;
    return !r.bad && partitions >= 1 && partitions <= JOB_PARTITIONS_MAX &&
           job_spec_decode(bytes_of(r.at, reader_remaining(&r)), &w->spec);
}

static bool begin(struct work *w, struct bytes payload)
{
    const char *step;
    /* When START arrives, the process has been reparented to the node (fork_server.h), so this
     * signal is tied to the node's exit. */
    (void)prctl(PR_SET_PDEATHSIG, SIGKILL);
    /* Only tasks run at idle priority (host/pool.h), because a client waits for a RESTORE. */
    (void)sched_setscheduler(0, SCHED_IDLE, &(struct sched_param){0});
    if (!start_heartbeat(w)) _exit(1);
    buf_append_bytes(&w->start, payload);
    if (!decode_start(w))
        return fail(w, "the worker received a corrupt task, or one from another synod version; "
                       "restart the node if its program file was replaced");
    const struct job_limits *l = &w->spec.limits;
    uint64_t file = w->spill_fd < 0 ? 0 : spill_file_disk_bytes(l->spill);
    struct worker_limits limits = {
        .memory = l->memory + (64u << 20), .cpu_ms = l->cpu_ms, .file = file};
    if (!worker_sandbox(&limits, &step))
        return fail(w,
                    "the worker cannot enter its sandbox (%s: %s) and will not run without it; "
                    "allow seccomp and setrlimit for the node",
                    step, strerror(errno));
    w->run = task_run_new(&(struct task_run_options){.spec = &w->spec,
                                                     .task = w->task,
                                                     .spill_fd = w->spill_fd,
                                                     .out = send_pairs,
                                                     .ctx = w,
                                                     .log = send_log,
                                                     .log_ctx = w});
    return !task_run_error(w->run) || failed(w);
}

static bool on_frame(struct work *w, uint8_t type, struct bytes payload)
{
    bool begun = w->run != NULL;
    if (type == WORKER_START && !begun) return begin(w, payload);
    if (type == WORKER_INPUT && begun) return task_run_feed(w->run, payload) || failed(w);
    if (type == WORKER_END && begun) return finish(w);
    return fail(w, "the worker received an unknown message from the node; submit the job again");
}

/* Handles all complete frames in the input buffer. Returns false when the task has finished or
 * failed. */
static bool frames(struct work *w)
{
    for (;;) {
        struct reader r = reader_of(bytes_of(w->in.data + w->used, w->in.size - w->used));
        uint32_t size = reader_u32(&r);
        if (!r.bad && (size == 0 || size > WORKER_FRAME_MAX))
            return fail(w, "the worker received a malformed frame; submit the job again");
        if (r.bad || reader_remaining(&r) < size) break;
        w->used += 4 + size;
        if (!on_frame(w, r.at[0], bytes_of(r.at + 1, size - 1)) || w->ended || w->failed)
            return false;
    }
    buf_drop_front(&w->in, w->used);
    w->used = 0;
    return true;
}

/* Reads more input. Returns false if the parent has closed the socket. */
static bool receive(struct work *w)
{
    ssize_t n = read(WORKER_FD, buf_reserve(&w->in, READ_BYTES), READ_BYTES);
    if (n <= 0) return n < 0 && errno == EINTR;
    w->in.size += (size_t)n;
    return true;
}

static int worker_main(void)
{
    struct work w = {.spill_fd = lseek(WORKER_SPILL_FD, 0, SEEK_CUR) < 0 ? -1 : WORKER_SPILL_FD};
    while (frames(&w) && receive(&w)) continue;
    return w.ended || w.failed ? 0 : 1;
}

const struct worker_kind task_worker = {"task", spill_file_prepare, worker_main};
EXTENSION_ADD(worker_kinds, task_worker);
