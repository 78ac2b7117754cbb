/* Explores faults between a push and the blocked pop that it wakes, on real nodes. Each fault is
 * injected at each moment, and then each other fault at later moments. fork() copies the simulated
 * world at each branch.
 *
 * Three clients block on one list, each on a different node. One item is moved to the list, either
 * within its group or by a cross-group transaction. After the faults are repaired, these invariants
 * must hold:
 * - W1: The item is in exactly one place. It may be lost only with a connection that closed after
 *   the push.
 * - W2: A blocked client received no reply other than the item.
 * - W3: No client is blocked while the list has an item.
 * - W4: The item went to the client that blocked first, unless a client disconnected at that
 *   moment, or the leader changed or was unreachable.
 * - W5: Later items go to the other clients in their order of arrival, unless a link was blocked. A
 *   client whose request crosses that link seems younger by the delay.
 *
 * Set POP_STRIDE=n in the environment to inject the second fault at every n-th moment only. */
#include "cluster.h"

#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

#define WAITERS 3
#define FAULTS  2 /* per run */
#define STRIDE  1000
#define GROUP   1                 /* the list's group, before any split */
#define BEFORE  (1 * MILLISECOND) /* faults start this long before the push */
#define AFTER   (8 * MILLISECOND) /* faults end this long after the push */
#define ITEM    "*2\r\n$1\r\nq\r\n$1\r\nx\r\n"

enum fault {
    DISCONNECT,
    COMPETING_POP,
    NODE_DIES,
    LEADER_DIES,
    HAND_OVER,
    PARTITION,
    SPLIT,
    FAULT_KINDS
};
static const char *const fault_names[] = {"the first waiter disconnects",
                                          "another client pops",
                                          "the first waiter's node crashes",
                                          "the leader crashes",
                                          "the leader resigns",
                                          "a link is blocked",
                                          "the group is split"};

struct scenario {
    struct cluster c;
    struct client *waiter[WAITERS], *pusher, *competitor, *admin;
    const char *source;
    uint32_t leader, first; /* nodes: the list's leader, and the first waiter's node */
    uint64_t push_at;
    bool left_early;
    uint32_t done; /* bit set of the injected faults */
    char fault_log[256];
    uint64_t *runs; /* counter in memory that all forked processes share */
    uint64_t stride, pairs;
};

static void require(const struct scenario *s, bool good, const char *invariant)
{
    if (good) return;
    printf("VIOLATED %s: source %s, the leader is node %u, the first waiter is on node %u%s\n",
           invariant, s->source, s->leader + 1, s->first + 1, s->fault_log);
    fflush(stdout);
    _exit(1);
}

static void partition(struct scenario *s, bool blocked)
{
    uint32_t other = s->first == s->leader ? (s->leader + 1) % 3 : s->first;
    world_block(s->c.w, s->leader, other, blocked);
    world_block(s->c.w, other, s->leader, blocked);
}

static void inject_fault(struct scenario *s, enum fault kind)
{
    uint32_t victim = kind == NODE_DIES ? s->first : s->leader;
    size_t at = strlen(s->fault_log);
    snprintf(s->fault_log + at, sizeof s->fault_log - at, "; %s at %+lld ns", fault_names[kind],
             (long long)(world_now(s->c.w) - s->push_at));
    s->done |= 1u << kind;
    if (kind == DISCONNECT) s->left_early = world_now(s->c.w) + BEFORE / 2 < s->push_at;
    if (kind == DISCONNECT) client_close(s->waiter[0]);
    if (kind == COMPETING_POP && s->competitor->conn) client_sendf(s->competitor, "LPOP q");
    if (kind == SPLIT && s->admin->conn) client_sendf(s->admin, "SYNOD GROUP SPLIT %u", GROUP);
    if (kind == PARTITION) partition(s, true);
    if (!s->c.member[victim].node) return;
    if (kind == NODE_DIES || kind == LEADER_DIES) cluster_kill(&s->c, victim);
    if (kind == HAND_OVER) cluster_resign(&s->c, victim);
}

static bool has(const struct client *k, const char *text)
{
    return bytes_equal(buf_bytes(&k->got), bytes_str(text));
}

static bool waits(const struct client *k)
{
    return k->conn && !k->got.size;
}

static uint32_t length(struct client *k, const char *key)
{
    struct buf storage = {0};
    client_sendf(k, "LLEN %s", key);
    return bytes_equal(client_reply(k, &storage), BYTES(":1\r\n"));
}

static void check_invariants(struct scenario *s)
{
    const uint32_t harmless = (uint32_t)s->left_early << DISCONNECT | 1u << COMPETING_POP;
    struct client *k = client_open(&s->c, 0);
    uint32_t stays = length(k, "q"), found = stays + length(k, s->source), waiting = 0;
    bool behind[WAITERS];
    bool ended = s->done & 1u << COMPETING_POP && !has(s->competitor, "$-1\r\n");
    found += has(s->competitor, "$1\r\nx\r\n");
    for (int i = 0; i < WAITERS; i++) {
        const struct client *w = s->waiter[i];
        require(s, !w->got.size || has(w, ITEM), "W2");
        require(s, !w->got.size || !waiting || s->done & ~harmless, "W4");
        found += w->got.size > 0;
        waiting += behind[i] = waits(w);
        ended |= !w->conn && !(i == 0 && s->left_early);
    }
    require(s, found == 1 || (found == 0 && ended), "W1");
    require(s, !stays || !waiting, "W3");
    for (int i = 0; i < WAITERS; i++) {
        if (!behind[i]) continue;
        client_check(k, "RPUSH q x", ":1\r\n");
        cluster_run(&s->c, 50);
        require(s, has(s->waiter[i], ITEM) || s->done & 1u << PARTITION, "W5");
    }
    require(s, !waiting || !length(k, "q"), "W3");
}

static void push(void *ctx)
{
    struct scenario *s = ctx;
    if (s->pusher->conn) client_sendf(s->pusher, "LMOVE %s q LEFT LEFT", s->source);
}

static void finish(struct scenario *s)
{
    cluster_run(&s->c, 1000);
    partition(s, false);
    for (uint32_t n = 0; n < 3; n++)
        if (!s->c.member[n].node) cluster_start(&s->c, n);
    cluster_run(&s->c, s->done & ~(1u << DISCONNECT | 1u << COMPETING_POP) ? 2500 : 0);
    check_invariants(s);
    ++*s->runs;
}

/* Explores all branches from the current state, and then exits the process. A moment is the time
 * between two events of the simulated world. */
static void explore(struct scenario *s)
{
    int depth = 0;
    while (depth < FAULTS && world_now(s->c.w) < s->push_at + AFTER) {
        int kind = 0, status;
        for (; kind < FAULT_KINDS; kind++) {
            if (s->done & 1u << kind || (depth && s->pairs++ % s->stride)) continue;
            if (fork() == 0) break;
            if (wait(&status) < 0 || status) _exit(1);
            s->pairs += !depth * 37u; /* pairs each first fault with different second ones */
        }
        if (kind == FAULT_KINDS)
            (void)world_step(s->c.w);
        else
            inject_fault(s, (enum fault)kind), depth++;
    }
    finish(s);
    _exit(0);
}

static void nothing(void *ctx)
{
    (void)ctx;
}

static void set_up(struct scenario *s, uint32_t shift)
{
    cluster_init(&s->c, 3, 2, 0);
    cluster_run(&s->c, 5000); /* leaderships have stopped moving */
    s->leader = cluster_leader(&s->c, GROUP);
    s->first = (s->leader + shift) % 3;
    s->pusher = client_open(&s->c, (s->leader + 2) % 3);
    s->admin = client_open(&s->c, (s->leader + 2) % 3);
    s->competitor = client_open(&s->c, s->leader);
    client_check(s->pusher, "CLUSTER KEYSLOT q", ":11958\r\n");
    client_sendf(s->pusher, "RPUSH %s x", s->source);
    client_expect(s->pusher, ":1\r\n");
    for (uint32_t i = 0; i < WAITERS; i++) {
        client_sendf(s->waiter[i] = client_open(&s->c, (s->first + i) % 3), "BLPOP q 0");
        cluster_run(&s->c, 100);
    }
    s->push_at = world_now(s->c.w) + BEFORE;
    world_after(s->c.w, 0, nothing, NULL);
    world_after(s->c.w, BEFORE, push, s);
}

static void explore_from(const char *source, uint32_t shift)
{
    const char *stride = getenv("POP_STRIDE");
    struct scenario s = {.source = source,
                         .stride = stride && atoi(stride) > 0 ? atoi(stride) : STRIDE};
    int status;
    s.runs = mmap(NULL, 8, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    fflush(NULL);
    if (fork() == 0) {
        setenv("CMOCKA_TEST_ABORT", "1", 1);
        set_up(&s, shift);
        explore(&s);
    }
    assert_true(wait(&status) > 0 && status == 0);
    assert_true(*s.runs > 10 * FAULT_KINDS);
    print_message("%llu runs\n", (unsigned long long)*s.runs);
    munmap(s.runs, 8);
}

TEST(move_within_a_group_with_the_first_waiter_on_the_leader, VERIFY)
{
    explore_from("{q}source", 0);
}

TEST(move_within_a_group_with_the_first_waiter_on_a_follower, BACKGROUND)
{
    explore_from("{q}source", 1);
}

TEST(move_across_groups_with_the_first_waiter_on_the_leader, BACKGROUND)
{
    explore_from("b", 0);
}

TEST(move_across_groups_with_the_first_waiter_on_a_follower, BACKGROUND)
{
    explore_from("b", 1);
}
