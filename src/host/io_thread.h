/* One I/O thread. It reads and writes the sockets that the event loop lends to it, and encrypts and
 * decrypts their TLS records. It moves only bytes and knows nothing of their meaning. Each thread
 * sleeps in its own epoll instance, whichever poller the event loop uses.
 *
 * The event loop sends orders, and the thread sends reports. Both arrive in order, in batches.
 *
 * Invariants:
 * T1. From io_thread_adopt until REPORT_RELEASED, only the thread reads or writes the socket and
 *     uses its TLS session. The thread never closes a descriptor.
 * T2. After IO_THREAD_WINDOW_BYTES of input, or when the socket is paused, the thread reports
 *     REPORT_STALLED and reads no more from that socket until io_thread_resume.
 * T3. The thread reads no socket while IO_THREAD_QUEUE_BYTES of reports wait for the event loop.
 * T4. A socket's input is reported before its end or its error. REPORT_RELEASED is its last report.
 *
 * Threading: only the event loop's thread calls these functions. */
#ifndef SYNOD_HOST_IO_THREAD_H
#define SYNOD_HOST_IO_THREAD_H

#include "host/tls.h"

#define IO_THREAD_WINDOW_BYTES (64u << 10)
#define IO_THREAD_QUEUE_BYTES  (256u << 10)

struct io_thread;
struct io_thread_socket;

enum io_report_kind {
    REPORT_INPUT,      /* `size` bytes of plaintext follow the report */
    REPORT_SENT,       /* the kernel has accepted `size` more bytes of the current send */
    REPORT_STALLED,    /* see T2 */
    REPORT_END,        /* the remote end has finished sending */
    REPORT_ERROR,      /* the socket failed with the negative errno `error` */
    REPORT_TLS_FAILED, /* the session failed, and its field `error` has the reason */
    /* The socket belongs to the event loop again, and its handle is invalid. With TLS, `size` more
     * bytes of the current send are encrypted, and the session's `out` has their unsent part. */
    REPORT_RELEASED,
};

struct io_report {
    void *owner; /* as passed to io_thread_adopt */
    size_t size;
    enum io_report_kind kind;
    int error;
};

/* Creates a thread's queues and descriptors, but does not start it. The thread calls `wake` when it
 * has new reports. On failure, returns NULL and sets errno. */
struct io_thread *io_thread_new(void (*wake)(void *ctx), void *ctx);
/* Starts the thread unless it runs already. Returns 0 or a negative errno. */
int io_thread_start(struct io_thread *t);
/* Ends and frees the thread, which must have released all its sockets. */
void io_thread_free(struct io_thread *t);
uint64_t io_thread_cpu_ns(const struct io_thread *t);

/* The next four functions queue orders, and io_thread_submit passes them to the thread. */

/* Lends a connected socket to the thread. `tls` is its established session, or NULL.
 * `reset_is_end` is as in socket_error.h. */
struct io_thread_socket *io_thread_adopt(struct io_thread *t, int fd, struct tls *tls,
                                         bool reset_is_end, void *owner);
/* Sends `data`, which must not change until all of it is reported as sent or the socket is
 * released. The previous send must be complete. */
void io_thread_send(struct io_thread *t, struct io_thread_socket *s, struct bytes data);
void io_thread_resume(struct io_thread *t, struct io_thread_socket *s);
/* Recalls the socket. The caller must not use `s` afterwards. */
void io_thread_release(struct io_thread *t, struct io_thread_socket *s);
void io_thread_submit(struct io_thread *t);

/* Pauses the reading of a socket at once, except for a read that has begun (T2), or ends the pause.
 * A socket that has stalled also needs io_thread_resume. */
void io_thread_pause(struct io_thread_socket *s, bool paused);

/* Limits the size of each read from now on. It is IO_THREAD_WINDOW_BYTES at first. */
void io_thread_limit_reads(struct io_thread *t, size_t bytes_max);

/* Returns the reports since the last call, which stay valid until the next call. With `wait`,
 * blocks until there is at least one. Sets *memory to the bytes that are allocated for reports. */
struct bytes io_thread_take_reports(struct io_thread *t, bool wait, size_t *memory);
/* Frees the memory of the reports. The thread must have released all its sockets. */
void io_thread_trim(struct io_thread *t);

#endif
