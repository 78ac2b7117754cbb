/* The command fixture (redis/world.h) with a script engine. Each command is evaluated twice, with
 * and without cache misses. */
#ifndef SYNOD_TESTS_SCRIPT_FIXTURE_H
#define SYNOD_TESTS_SCRIPT_FIXTURE_H

#include "redis/world.h"
#include "base/prng.h"
#include "redis/command/script.h"
#include "script/engine.h"

struct fixture {
    struct world w;
    struct script_engine *e;
};

static inline void fixture_init(struct fixture *f)
{
    world_init(&f->w);
    f->e = script_engine_new(&(struct script_host){0});
    f->w.scripts = script_engine_runner(f->e);
}

static inline void fixture_deinit(struct fixture *f)
{
    world_deinit(&f->w);
    script_engine_free(f->e);
}

/* Runs `EVAL code 1 k v` and returns the reply in the notation of world_run. */
static inline const char *fixture_eval(struct fixture *f, const char *code)
{
    struct bytes v[] = {BYTES("EVAL"), bytes_str(code), BYTES("1"), BYTES("k"), BYTES("v")};
    return world_run_args(&f->w, v, 5);
}

#define EXPECT_EVAL(f, code, expected) assert_string_equal(fixture_eval((f), (code)), (expected))

/* Checks that the script returns an ERR reply that contains `text`. */
static inline void expect_error(struct fixture *f, const char *code, const char *text)
{
    const char *reply = fixture_eval(f, code);
    if (strncmp(reply, "ERR ", 4) != 0 || !strstr(reply, text))
        fail_msg("%s\n  returned %.300s\n  instead of an error that contains '%s'", code, reply,
                 text);
}

#endif
