/* Runs SETs on a simulated cluster, so that bench/instructions can count the instructions of all
 * its nodes. Real nodes are too slow under callgrind to keep their leaders.
 *
 * Usage: bench_simulated_load NODES GROUPS REPLICAS DEPTH ORDERED COMMANDS [NODE]
 *
 * Each client sends DEPTH commands, and waits for their replies. With one replica the clients are
 * spread over the nodes, and otherwise they use NODE. Its default is 0, which leads group 0.
 * ORDERED is yes or no. */
#include "cluster.h"

#include "base/prng.h"

enum { CLIENTS = 48, KEYS = 100000, VALUE_BYTES = 100 };

static void send_pipeline(struct client *k, struct prng *random, uint32_t depth)
{
    static const char value[VALUE_BYTES] = {0};
    struct buf lines = {0};
    for (uint32_t i = 0; i < depth; i++) {
        buf_printf(&lines, "*3\r\n$3\r\nSET\r\n$8\r\nk:%06u\r\n$%d\r\n",
                   (unsigned)prng_below(random, KEYS), VALUE_BYTES);
        buf_append(&lines, value, sizeof value);
        buf_append(&lines, "\r\n", 2);
    }
    buf_clear(&k->got);
    client_send(k, buf_bytes(&lines));
    buf_deinit(&lines);
}

/* Callgrind finds this function by its name. */
void run_load(struct cluster *c, struct client **k, uint32_t depth, uint32_t commands);

__attribute__((noinline)) void run_load(struct cluster *c, struct client **k, uint32_t depth,
                                        uint32_t commands)
{
    struct prng random;
    bool waits[CLIENTS] = {false};
    prng_init(&random, commands);
    for (uint32_t sent = 0, answered = 0; answered < commands;) {
        for (uint32_t i = 0; i < CLIENTS; i++) {
            assert_non_null(k[i]->conn);
            if (waits[i] && k[i]->got.size < depth * strlen("+OK\r\n")) continue;
            if (waits[i]) assert_null(memchr(k[i]->got.data, '-', k[i]->got.size));
            answered += waits[i] ? depth : 0;
            waits[i] = sent < commands;
            sent += waits[i] ? depth : 0;
            if (waits[i]) send_pipeline(k[i], &random, depth);
        }
        world_run(c->w, world_now(c->w) + MILLISECOND / 10, NULL);
    }
}

int main(int argc, char **argv)
{
    static struct cluster c;
    struct client *k[CLIENTS];
    if (argc != 7 && argc != 8) return 2;
    uint32_t node = argc == 8 ? (uint32_t)atoi(argv[7]) : 0;
    uint32_t nodes = (uint32_t)atoi(argv[1]);
    uint32_t replicas = (uint32_t)atoi(argv[3]);
    uint32_t depth = (uint32_t)atoi(argv[4]);
    cluster_init_large(&c, nodes, (uint32_t)atoi(argv[2]), replicas);
    for (uint32_t i = 0; i < CLIENTS; i++) k[i] = client_open(&c, replicas == 1 ? i % nodes : node);
    client_sendf(k[0], "CONFIG SET ordered-pipelines %s", argv[5]);
    client_expect(k[0], "+OK\r\n");
    cluster_run(&c, 5000);
    run_load(&c, k, depth, (uint32_t)atoi(argv[6]));
    cluster_deinit(&c);
    return 0;
}
