/* For tests that send the requests of sim/workloads/grammar.h to a cluster. */
#ifndef SYNOD_TESTS_NODE_SAMPLE_REQUESTS_H
#define SYNOD_TESTS_NODE_SAMPLE_REQUESTS_H

#include "sim/workloads/grammar.h"

#include <string.h>

/* Appends the words of `prefix` and then the arguments, as one command in RESP. */
static inline void put_request(struct buf *out, const char *prefix, const struct cmd_args *a)
{
    SCOPED_BUF body = {0};
    uint32_t count = a->count;
    for (const char *p = prefix; *p; count++) {
        int size = (int)strcspn(p, " ");
        buf_printf(&body, "$%d\r\n%.*s\r\n", size, size, p);
        p += size + (p[size] == ' ');
    }
    for (uint32_t i = 0; i < a->count; i++) {
        buf_printf(&body, "$%zu\r\n", a->v[i].size);
        buf_append_bytes(&body, a->v[i]);
        buf_printf(&body, "\r\n");
    }
    buf_printf(out, "*%u\r\n", count);
    buf_append_bytes(out, buf_bytes(&body));
}

/* Stores a small and a large value of each type, under the names that the grammar gives its keys.
 * A coordinator must fetch a large one in several rounds. */
static const char store_templates[] =
    "EVAL \"for _,n in ipairs{8,200} do local function call(c,k,...) "
    "redis.call(c,'{a}'..k..n,...) end "
    "call('set','string',n) call('setbit','bits',n*9,1) "
    "call('json.set','json','$','{\\\"a\\\":[1,[2]],\\\"n\\\":1,\\\"t\\\":true,"
    "\\\"o\\\":{\\\"n\\\":2,\\\"a\\\":[]},\\\"s\\\":\\\"ab\\\"}') "
    "for i=0,n do local m='m'..i "
    "call('pfadd','hll',i) call('hset','hash',m,i) call('rpush','list',i%2==0 and i or 'm'..i%9) "
    "call('sadd','set',m) call('zadd','zset',i%7,m) call('geoadd','geo',i%9,i/9,m) "
    "redis.pcall('bf.add','{a}bloom'..n,m) call('xadd','stream',i..'-1','m1',i) end "
    "redis.call('xgroup','create','{a}stream'..n,'m0',0) "
    "redis.call('xreadgroup','group','m0','m0','count',n/2,'streams','{a}stream'..n,'>') end\" "
    "1 {a}";

#endif
