/* Finds the user at the other end of a local TCP connection. SO_PEERCRED works only for Unix
 * sockets, so this looks up the other socket by its addresses (sock_diag(7)). */
#include "host/internal.h"

#include <errno.h>
#include <linux/inet_diag.h>
#include <linux/netlink.h>
#include <linux/sock_diag.h>
#include <netinet/tcp.h>
#include <unistd.h>

static void put_end(const union host_address *a, __be16 *port, __be32 address[4])
{
    bool is_v6 = a->any.sa_family == AF_INET6;
    *port = is_v6 ? a->v6.sin6_port : a->v4.sin_port;
    if (is_v6)
        memcpy(address, &a->v6.sin6_addr, sizeof a->v6.sin6_addr);
    else
        address[0] = a->v4.sin_addr.s_addr;
}

/* Returns 0 or a negative errno. The kernel has replied by the time send returns. */
static int look_up(const struct inet_diag_req_v2 *wanted, struct inet_diag_msg *found)
{
    struct {
        struct nlmsghdr head;
        struct inet_diag_req_v2 body;
    } request = {{sizeof request, SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST}, *wanted};
    struct {
        struct nlmsghdr head;
        union {
            struct inet_diag_msg socket;
            struct nlmsgerr failure;
        };
    } reply = {};
    int fd = socket(AF_NETLINK, SOCK_DGRAM | SOCK_CLOEXEC | SOCK_NONBLOCK, NETLINK_SOCK_DIAG);
    if (fd < 0) return -errno;
    bool failed =
        send(fd, &request, sizeof request, 0) < 0 || recv(fd, &reply, sizeof reply, 0) < 0;
    int error = failed ? -errno : 0;
    close(fd);
    if (error) return error;
    if (reply.head.nlmsg_type != SOCK_DIAG_BY_FAMILY)
        return reply.failure.error < 0 ? reply.failure.error : -EPROTO;
    *found = reply.socket;
    return 0;
}

int conn_check_user(struct io *, struct io_conn *ic)
{
    int fd = ((struct conn *)ic)->fd;
    union host_address own = {}, other = {};
    struct inet_diag_msg found = {};
    if (getsockname(fd, &own.any, &(socklen_t){sizeof own}) ||
        getpeername(fd, &other.any, &(socklen_t){sizeof other}))
        return -ENOTCONN;
    struct inet_diag_req_v2 wanted = {.sdiag_family = (uint8_t)own.any.sa_family,
                                      .sdiag_protocol = IPPROTO_TCP,
                                      .id.idiag_cookie = {INET_DIAG_NOCOOKIE, INET_DIAG_NOCOOKIE}};
    put_end(&other, &wanted.id.idiag_sport, wanted.id.idiag_src);
    put_end(&own, &wanted.id.idiag_dport, wanted.id.idiag_dst);
    int error = look_up(&wanted, &found);
    if (error) return error == -ENOENT ? -ENOTCONN : error;
    /* A closed socket appears to be root's, and the lookup may find a listener in its place. */
    if (found.idiag_state != TCP_ESTABLISHED || !found.idiag_inode) return -ENOTCONN;
    return found.idiag_uid == geteuid() ? 0 : -EACCES;
}
