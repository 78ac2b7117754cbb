/* From a push to the pop of who waits, over the real nodes: each upset at each moment, and then
 * each other one at moments after that. A world is copied by fork().
 *
 * Three clients wait for a list, each at another node; one item is moved there, within its group or
 * by a transaction. When all is well again:
 *   W1  the item is in one place; it may be lost only with a connection that ended behind the push;
 *   W2  who waits was told nothing but the item;
 *   W3  nobody waits beside it;
 *   W4  it went to the first who was there, unless one left just then, or their leader
 *       changed or could not be reached;
 *   W5  later items go to the others in the order of their arrival, unless a link was cut: who is
 *       asked for over it seems younger by the time that this took.
 *
 * POP_STRIDE=n in the environment: the second upset comes at every n-th moment only. */
#include "cluster.h"

#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

#define WAITERS 3
#define UPSETS  2 /* in one world */
#define STRIDE  1000
#define GROUP   1                 /* of the list, before a split */
#define BEFORE  (1 * MILLISECOND) /* the moments begin so long before the push, */
#define AFTER   (8 * MILLISECOND) /* and end so long after it */
#define ITEM    "*2\r\n$1\r\nq\r\n$1\r\nx\r\n"

enum upset { HANG_UP, THIEF, NODE_DIES, LEADER_DIES, HAND_OVER, CUT, SPLIT, UPSET_KINDS };
static const char *const upset_names[] = {
    "the first hangs up", "another pops",  "the first's node dies", "the leader dies",
    "the leader resigns", "a link is cut", "the group is split"};

struct stage {
    struct cluster c;
    struct client *waiter[WAITERS], *pusher, *thief, *admin;
    const char *source;
    uint32_t leader, first; /* nodes: of the list; of the first who waits */
    uint64_t push_at;
    bool left_early;
    uint32_t done; /* bits: enum upset */
    char story[256];
    uint64_t *worlds; /* shared by all copies */
    uint64_t stride, pairs;
};

static void demand(const struct stage *s, bool good, const char *what)
{
    if (good) return;
    printf("VIOLATED %s: from %s, the leader is node %u, the first waits at node %u%s\n", what,
           s->source, s->leader + 1, s->first + 1, s->story);
    fflush(stdout);
    _exit(1);
}

static void cut(struct stage *s, bool blocked)
{
    uint32_t other = s->first == s->leader ? (s->leader + 1) % 3 : s->first;
    world_block(s->c.w, s->leader, other, blocked);
    world_block(s->c.w, other, s->leader, blocked);
}

static void upset(struct stage *s, enum upset what)
{
    uint32_t victim = what == NODE_DIES ? s->first : s->leader;
    size_t at = strlen(s->story);
    snprintf(s->story + at, sizeof s->story - at, "; %s at %+lld ns", upset_names[what],
             (long long)(world_now(s->c.w) - s->push_at));
    s->done |= 1u << what;
    if (what == HANG_UP) s->left_early = world_now(s->c.w) + BEFORE / 2 < s->push_at;
    if (what == HANG_UP) client_close(s->waiter[0]);
    if (what == THIEF && s->thief->conn) client_say(s->thief, "LPOP q");
    if (what == SPLIT && s->admin->conn) client_say(s->admin, "SYNOD GROUP SPLIT %u", GROUP);
    if (what == CUT) cut(s, true);
    if (!s->c.member[victim].node) return;
    if (what == NODE_DIES || what == LEADER_DIES) cluster_kill(&s->c, victim);
    if (what == HAND_OVER) cluster_resign(&s->c, victim);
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
    client_say(k, "LLEN %s", key);
    return bytes_equal(client_reply(k, &storage), BYTES(":1\r\n"));
}

static void judge(struct stage *s)
{
    const uint32_t calm = (uint32_t)s->left_early << HANG_UP | 1u << THIEF;
    struct client *k = client_open(&s->c, 0);
    uint32_t stays = length(k, "q"), found = stays + length(k, s->source), waiting = 0;
    bool behind[WAITERS];
    bool ended = s->done & 1u << THIEF && !has(s->thief, "$-1\r\n");
    found += has(s->thief, "$1\r\nx\r\n");
    for (int i = 0; i < WAITERS; i++) {
        const struct client *w = s->waiter[i];
        demand(s, !w->got.size || has(w, ITEM), "W2");
        demand(s, !w->got.size || !waiting || s->done & ~calm, "W4");
        found += w->got.size > 0;
        waiting += behind[i] = waits(w);
        ended |= !w->conn && !(i == 0 && s->left_early);
    }
    demand(s, found == 1 || (found == 0 && ended), "W1");
    demand(s, !stays || !waiting, "W3");
    for (int i = 0; i < WAITERS; i++) {
        if (!behind[i]) continue;
        client_says(k, "RPUSH q x", ":1\r\n");
        cluster_run(&s->c, 50);
        demand(s, has(s->waiter[i], ITEM) || s->done & 1u << CUT, "W5");
    }
    demand(s, !waiting || !length(k, "q"), "W3");
}

static void push(void *ctx)
{
    struct stage *s = ctx;
    if (s->pusher->conn) client_say(s->pusher, "LMOVE %s q LEFT LEFT", s->source);
}

static void finish(struct stage *s)
{
    cluster_run(&s->c, 1000);
    cut(s, false);
    for (uint32_t n = 0; n < 3; n++)
        if (!s->c.member[n].node) cluster_start(&s->c, n);
    cluster_run(&s->c, s->done & ~(1u << HANG_UP | 1u << THIEF) ? 2500 : 0);
    judge(s);
    ++*s->worlds;
}

/* Ends the process. A moment is the time between two events of the world. */
static void explore(struct stage *s)
{
    int depth = 0;
    while (depth < UPSETS && world_now(s->c.w) < s->push_at + AFTER) {
        int what = 0, status;
        for (; what < UPSET_KINDS; what++) {
            if (s->done & 1u << what || (depth && s->pairs++ % s->stride)) continue;
            if (fork() == 0) break;
            if (wait(&status) < 0 || status) _exit(1);
            s->pairs += !depth * 37u; /* each first upset meets other second ones */
        }
        if (what == UPSET_KINDS)
            (void)world_step(s->c.w);
        else
            upset(s, (enum upset)what), depth++;
    }
    finish(s);
    _exit(0);
}

static void nothing(void *ctx)
{
    (void)ctx;
}

static void set_up(struct stage *s, uint32_t shift)
{
    cluster_init(&s->c, 3, 2, 0);
    cluster_run(&s->c, 5000); /* leaderships are at home */
    s->leader = cluster_leader(&s->c, GROUP);
    s->first = (s->leader + shift) % 3;
    s->pusher = client_open(&s->c, (s->leader + 2) % 3);
    s->admin = client_open(&s->c, (s->leader + 2) % 3);
    s->thief = client_open(&s->c, s->leader);
    client_says(s->pusher, "CLUSTER KEYSLOT q", ":11958\r\n");
    client_say(s->pusher, "RPUSH %s x", s->source);
    client_expect(s->pusher, ":1\r\n");
    for (uint32_t i = 0; i < WAITERS; i++) {
        client_say(s->waiter[i] = client_open(&s->c, (s->first + i) % 3), "BLPOP q 0");
        cluster_run(&s->c, 100);
    }
    s->push_at = world_now(s->c.w) + BEFORE;
    world_after(s->c.w, 0, nothing, NULL);
    world_after(s->c.w, BEFORE, push, s);
}

static void explore_from(const char *source, uint32_t shift)
{
    const char *stride = getenv("POP_STRIDE");
    struct stage s = {.source = source,
                      .stride = stride && atoi(stride) > 0 ? atoi(stride) : STRIDE};
    int status;
    s.worlds = mmap(NULL, 8, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    fflush(NULL);
    if (fork() == 0) {
        setenv("CMOCKA_TEST_ABORT", "1", 1);
        set_up(&s, shift);
        explore(&s);
    }
    assert_true(wait(&status) > 0 && status == 0);
    assert_true(*s.worlds > 10 * UPSET_KINDS);
    print_message("%llu worlds\n", (unsigned long long)*s.worlds);
    munmap(s.worlds, 8);
}

TEST(an_item_of_the_same_group_and_the_first_waits_at_the_leader)
{
    explore_from("{q}source", 0);
}

TEST(an_item_of_the_same_group_and_the_first_waits_elsewhere)
{
    explore_from("{q}source", 1);
}

TEST(an_item_of_another_group_and_the_first_waits_at_the_leader)
{
    explore_from("b", 0);
}

TEST(an_item_of_another_group_and_the_first_waits_elsewhere)
{
    explore_from("b", 1);
}

TEST_MAIN
