/* A module for Redis and Valkey that stands in for the JSON and search modules of a migration's
 * source, which Debian does not package. It has their names and formats, but none of their logic.
 *
 *   JSON.SET key $ text       stores the text, which dumps have in the format of version 3
 *   STAND-IN.STORE key text   does the same without replicating it
 *   FT._LIST, FT.INFO name    reply with the result of the Lua function `ft`, which the test loads
 *   other commands below      are only replicated
 *
 * Each dump also has an empty record of valkey-search. */
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#define KEY_WRITE  2
#define BEFORE_RDB 1

/* The module API has no header in Debian. Each function is looked up by its name. */
static int (*look_up)(const char *name, void *function);
#define API(result, name, ...) ((result(*)(__VA_ARGS__))function_named("RedisModule_" #name))
typedef void function(void);
typedef int command(void *ctx, void **argv, int argc);

static function *function_named(const char *name)
{
    function *found;
    if (look_up(name, &found) != 0) abort();
    return found;
}

/* Version 2 of RedisModuleTypeMethods. */
struct type_methods {
    uint64_t version;
    void *load;
    void (*save)(void *io, void *value);
    void *rewrite, *memory, *digest;
    void (*free)(void *value);
    void *aux_load;
    void (*aux_save)(void *io, int when);
    int aux_when;
};

static void *json_type;

static void save_text(void *io, void *text)
{
    API(void, SaveStringBuffer, void *, const char *, size_t)(io, text, strlen(text));
}

static void save_nothing(void *io, int when)
{
    (void)io, (void)when;
}

static int reply_ok(void *ctx)
{
    return API(int, ReplyWithSimpleString, void *, const char *)(ctx, "OK");
}

static int store(void *ctx, void **argv, int argc)
{
    char *text = strdup(API(const char *, StringPtrLen, void *, size_t *)(argv[argc - 1], NULL));
    void *key = API(void *, OpenKey, void *, void *, int)(ctx, argv[1], KEY_WRITE);
    API(int, ModuleTypeSetValue, void *, void *, void *)(key, json_type, text);
    API(void, CloseKey, void *)(key);
    return reply_ok(ctx);
}

static int replicate(void *ctx, void **argv, int argc)
{
    (void)argv, (void)argc;
    API(int, ReplicateVerbatim, void *)(ctx);
    return reply_ok(ctx);
}

static int json_set(void *ctx, void **argv, int argc)
{
    API(int, ReplicateVerbatim, void *)(ctx);
    return store(ctx, argv, argc);
}

static int call_function(void *ctx, void **argv, int argc)
{
    void *reply = API(void *, Call, void *, const char *, const char *,
                      ...)(ctx, "FCALL_RO", "ccv", "ft", "0", argv + 1, (size_t)argc - 1);
    API(int, ReplyWithCallReply, void *, void *)(ctx, reply);
    API(void, FreeCallReply, void *)(reply);
    return 0;
}

int RedisModule_OnLoad(void *ctx);
int RedisModule_OnLoad(void *ctx)
{
    static const struct {
        const char *name;
        command *run;
    } commands[] = {{"JSON.SET", json_set},          {"STAND-IN.STORE", store},
                    {"JSON.DEL", replicate},         {"FT._CREATEIFNX", replicate},
                    {"FT._ALTERIFNX", replicate},    {"FT._ALIASADDIFNX", replicate},
                    {"FT.ALIASUPDATE", replicate},   {"FT._ALIASDELIFX", replicate},
                    {"FT._DROPINDEXIFX", replicate}, {"FT._LIST", call_function},
                    {"FT.INFO", call_function}};
    memcpy(&look_up, ctx, sizeof look_up);
    API(void, SetModuleAttribs, void *, const char *, int, int)(ctx, "stand-in", 1, 1);
    void *(*create_type)(void *, const char *, int, struct type_methods *) =
        API(void *, CreateDataType, void *, const char *, int, struct type_methods *);
    json_type = create_type(ctx, "ReJSON-RL", 3,
                            &(struct type_methods){2, .save = save_text, .free = free});
    create_type(ctx, "Vk-Search", 1,
                &(struct type_methods){2, .aux_save = save_nothing, .aux_when = BEFORE_RDB});
    for (size_t i = 0; i < sizeof commands / sizeof *commands; i++)
        API(int, CreateCommand, void *, const char *, command *, const char *, int, int, int)
    (ctx, commands[i].name, commands[i].run, "", 0, 0, 0);
    return 0;
}
