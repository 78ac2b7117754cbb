/* An LRU cache of script and library sources, with their compiled functions once they have run.
 * Entries are indexed by a hash of the source (for EVAL) and by SHA1 (for EVALSHA and FCALL). */
#include "base/hash.h"
#include "base/mem.h"
#include "script/internal.h"

#define ERR_COMPILING "ERR Error compiling %s: %s"

void chunks_init(struct script_engine *e)
{
    list_init(&e->chunks);
}

static uint64_t sha_hash(enum chunk_kind kind, const void *sha)
{
    return hash64(bytes_of(sha, SHA1_HEX), kind);
}

static void chunk_drop(struct script_engine *e, struct chunk *c)
{
    if (map_get(&e->by_hash, c->hash) == c) (void)map_remove(&e->by_hash, c->hash);
    if (map_get(&e->by_sha, sha_hash(c->kind, c->sha)) == c)
        (void)map_remove(&e->by_sha, sha_hash(c->kind, c->sha));
    if (e->lua && c->ref != LUA_NOREF) luaL_unref(e->lua, LUA_REGISTRYINDEX, c->ref);
    library_state_drop(e, &c->library);
    list_remove(&c->used);
    e->chunk_count--;
    e->chunk_bytes -= c->code.size;
    mem_free((void *)c->code.data);
    mem_free(c);
}

void chunks_clear(struct script_engine *e)
{
    while (!list_empty(&e->chunks)) chunk_drop(e, LIST_OF(e->chunks.next, struct chunk, used));
}

static void evict_for(struct script_engine *e, size_t size)
{
    while (e->chunk_count && (e->chunk_count >= e->limits.cache_count ||
                              e->chunk_bytes + size > e->limits.cache_bytes)) {
        struct chunk *oldest = LIST_OF(e->chunks.prev, struct chunk, used);
        e->evicted_scripts += oldest->kind == CHUNK_SCRIPT;
        chunk_drop(e, oldest);
    }
}

static struct chunk *chunk_add(struct script_engine *e, enum chunk_kind kind, struct bytes code,
                               uint64_t hash)
{
    struct chunk *c = mem_zalloc(sizeof *c);
    evict_for(e, code.size);
    c->hash = hash;
    c->kind = (uint8_t)kind;
    c->ref = c->library.ref = LUA_NOREF;
    c->code = bytes_of(mem_dup(code.data, code.size), code.size);
    script_sha1_hex(code, c->sha);
    list_push_front(&e->chunks, &c->used);
    e->chunk_count++;
    e->chunk_bytes += code.size;
    map_put(&e->by_hash, hash, c);
    map_put(&e->by_sha, sha_hash(c->kind, c->sha), c);
    return c;
}

struct chunk *chunk_of(struct script_engine *e, enum chunk_kind kind, struct bytes code)
{
    uint64_t hash = hash64(code, kind + 1u);
    struct chunk *c = map_get(&e->by_hash, hash);
    if (c && c->kind == kind && bytes_equal(c->code, code)) {
        list_remove(&c->used);
        list_push_front(&e->chunks, &c->used);
        return c;
    }
    if (c) chunk_drop(e, c);
    return chunk_add(e, kind, code, hash);
}

struct chunk *chunk_find(struct script_engine *e, enum chunk_kind kind, const void *sha)
{
    struct chunk *c = map_get(&e->by_sha, sha_hash(kind, sha));
    if (!c || c->kind != kind || memcmp(c->sha, sha, SHA1_HEX) != 0) return NULL;
    list_remove(&c->used);
    list_push_front(&e->chunks, &c->used);
    return c;
}

static bool push_text(lua_State *L, struct buf *text)
{
    lua_pushlstring(L, (const char *)text->data, text->size);
    buf_clear(text);
    return false;
}

/* Separates the `#!lua` line, which is not Lua code, from the body. Line numbers in errors still
 * refer to the whole source. */
static bool split_head(struct script_engine *e, lua_State *L, struct chunk *c, struct shebang *head)
{
    buf_clear(&e->text);
    bool ok = c->kind == CHUNK_SCRIPT ? shebang_parse_script(c->code, head, &e->text)
                                      : shebang_parse_library(c->code, head, &e->text);
    return ok || push_text(L, &e->text);
}

bool chunk_push(struct script_engine *e, lua_State *L, struct chunk *c)
{
    static const char *const name[] = {"@user_script", "@user_function"};
    static const char *const kind_name[] = {"script (new function)", "function"};
    struct shebang head;
    if (c->ref != LUA_NOREF) {
        lua_rawgeti(L, LUA_REGISTRYINDEX, c->ref);
        return true;
    }
    if (!split_head(e, L, c, &head)) {
        chunk_drop(e, c);
        return false;
    }
    if (!engine_compile(e, L, head.body, name[c->kind])) {
        lua_pushfstring(L, ERR_COMPILING, kind_name[c->kind], lua_tostring(L, -1));
        lua_remove(L, -2);
        chunk_drop(e, c); /* Do not cache code that fails to compile. */
        return false;
    }
    c->flags = head.flags;
    c->declared = head.present;
    lua_pushvalue(L, -1);
    /* Suspend the memory limit, because a Lua table that fails to grow can lose its contents. */
    e->unbounded = true;
    c->ref = luaL_ref(L, LUA_REGISTRYINDEX);
    e->unbounded = false;
    return true;
}

void script_engine_cache_add(struct script_engine *e, struct bytes body)
{
    if (body.size <= SCRIPT_CODE_MAX) (void)chunk_of(e, CHUNK_SCRIPT, body);
}

void script_engine_set_cross_group(struct script_engine *e, struct bytes body, bool cross_group)
{
    if (body.size <= SCRIPT_CODE_MAX) chunk_of(e, CHUNK_SCRIPT, body)->cross_group = cross_group;
}

bool script_engine_is_cross_group(struct script_engine *e, struct bytes body)
{
    const struct chunk *c = map_get(&e->by_hash, hash64(body, CHUNK_SCRIPT + 1u));
    return c && c->cross_group && bytes_equal(c->code, body);
}

static bool lower_sha(struct bytes sha, char out[SHA1_HEX])
{
    for (size_t i = 0; i < sha.size && sha.size == SHA1_HEX; i++) {
        uint8_t c = sha.data[i];
        out[i] = (char)(c >= 'A' && c <= 'F' ? c + 32 : c);
    }
    return sha.size == SHA1_HEX;
}

bool script_engine_body(struct script_engine *e, struct bytes sha, struct bytes *body)
{
    char name[SHA1_HEX];
    if (!lower_sha(sha, name)) return false;
    const struct chunk *c = chunk_find(e, CHUNK_SCRIPT, name);
    if (!c) return false;
    *body = c->code;
    return true;
}

void script_engine_cache_clear(struct script_engine *e)
{
    chunks_clear(e);
}

uint64_t script_engine_evicted(const struct script_engine *e)
{
    return e->evicted_scripts;
}

uint32_t script_engine_count(const struct script_engine *e)
{
    return e->chunk_count;
}
