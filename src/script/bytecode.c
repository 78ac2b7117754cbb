/* Finds the Lua functions that cannot change older objects, from the output of lua_dump. The format
 * is that of Lua 5.1 on a little-endian machine with 64 bits (Kein-Hong Man, "A No-Frills
 * Introduction to Lua 5.1 VM Instructions"). Anything unexpected counts as a write.
 *
 * A data-flow analysis computes the *fresh* registers before each instruction: those that hold a
 * table from one of the function's own constructors on every path. */
#include "base/mem.h"
#include "script/internal.h"

#define HEADER     "\033Lua\x51\0\1\4\10\4\10\0"
#define PASSES_MAX 8
#define JUMP_BIAS  131071

enum opcode {
    OP_LOADBOOL = 2,
    OP_LOADNIL = 3,
    OP_SETUPVAL = 8,
    OP_SETTABLE = 9,
    OP_NEWTABLE = 10,
    OP_SELF = 11,
    OP_CONCAT = 21,
    OP_JMP = 22,
    OP_EQ = 23,
    OP_TEST = 26,
    OP_TESTSET = 27,
    OP_CALL = 28,
    OP_FORLOOP = 31,
    OP_FORPREP = 32,
    OP_TFORLOOP = 33,
    OP_SETLIST = 34,
};

struct instruction {
    unsigned op, a, b, c;
    int64_t jump;
};

static struct instruction next_instruction(struct reader *code)
{
    uint32_t i = reader_u32(code);
    return (struct instruction){i & 63, i >> 6 & 255, i >> 23, i >> 14 & 511,
                                (int64_t)(i >> 14) - JUMP_BIAS};
}

/* Only the first 64 registers can be fresh. */
static uint64_t bit_of(unsigned reg)
{
    return reg < 64 ? 1ull << reg : 0;
}

static uint64_t fresh_after(struct instruction i, uint64_t fresh)
{
    if (i.op == OP_NEWTABLE) return fresh | bit_of(i.a);
    if (i.op == OP_SETTABLE || i.op == OP_SETLIST || (i.op >= OP_JMP && i.op <= OP_TEST))
        return fresh;
    if (i.op == OP_CONCAT) fresh &= bit_of(i.b) - 1;
    bool sets_several = i.op == OP_LOADNIL || i.op == OP_SELF || i.op >= OP_CALL;
    return fresh & (sets_several ? bit_of(i.a) - 1 : ~bit_of(i.a));
}

/* Returns the distance to the instruction that may follow instead of the next one, or else 1. */
static int64_t branch_of(struct instruction i)
{
    if (i.op == OP_JMP || i.op == OP_FORLOOP || i.op == OP_FORPREP) return 1 + i.jump;
    return 1 +
           (i.op == OP_LOADBOOL || (i.op >= OP_EQ && i.op <= OP_TESTSET) || i.op == OP_TFORLOOP);
}

enum pass_result { PASS_STABLE, PASS_REPEAT, PASS_WRITES };

/* `fresh` has one element more than there are instructions. */
static enum pass_result run_pass(struct bytes code, uint64_t *fresh)
{
    enum pass_result result = PASS_STABLE;
    struct reader r = reader_of(code);
    for (int64_t at = 0, count = (int64_t)code.size / 4; at < count; at++) {
        struct instruction i = next_instruction(&r);
        int64_t to = at + branch_of(i);
        bool precedes_data = i.op == OP_SETLIST && !i.c;
        if (i.op == OP_SETUPVAL || (i.op == OP_SETTABLE && !(fresh[at] & bit_of(i.a))) ||
            precedes_data || to < 0 || to > count)
            return PASS_WRITES;
        uint64_t after = fresh_after(i, fresh[at]);
        if (to <= at && fresh[to] & ~after) result = PASS_REPEAT;
        fresh[to] &= after;
        fresh[at + 1] &= after;
    }
    return result;
}

static bool code_may_write(struct bytes code)
{
    enum pass_result result = PASS_REPEAT;
    size_t size = (code.size / 4 + 1) * sizeof(uint64_t);
    uint64_t *fresh = memset(mem_alloc(size), 0xff, size);
    fresh[0] = 0;
    for (int i = 0; i < PASSES_MAX && result == PASS_REPEAT; i++) result = run_pass(code, fresh);
    mem_free(fresh);
    return result != PASS_STABLE;
}

/* Skips a string and `more` bytes after it. */
static void skip_string(struct reader *r, size_t more)
{
    (void)reader_take(r, reader_u64(r) + more);
}

/* Lua's parser limits the nesting of functions to 200. */
static bool function_may_write(struct reader *r)
{
    skip_string(r, 12); /* the source's name, two line numbers and four sizes */
    if (code_may_write(reader_take(r, (size_t)reader_u32(r) * 4))) return true;
    for (uint32_t n = reader_u32(r); n && !r->bad; n--) { /* constants */
        uint8_t type = reader_u8(r);
        if (type == LUA_TSTRING) skip_string(r, 0);
        (void)reader_take(r, type == LUA_TNUMBER ? 8 : type == LUA_TBOOLEAN);
    }
    for (uint32_t n = reader_u32(r); n; n--)
        if (function_may_write(r)) return true;
    (void)reader_take(r, (size_t)reader_u32(r) * 4);                       /* line numbers */
    for (uint32_t n = reader_u32(r); n && !r->bad; n--) skip_string(r, 8); /* locals */
    for (uint32_t n = reader_u32(r); n && !r->bad; n--) skip_string(r, 0); /* upvalues */
    return r->bad;
}

static int append(lua_State *L, const void *data, size_t size, void *dump)
{
    (void)L;
    buf_append(dump, data, size);
    return 0;
}

bool bytecode_may_write(lua_State *L, struct buf *dump)
{
    buf_clear(dump);
    (void)lua_dump(L, append, dump);
    struct reader r = reader_of(buf_bytes(dump));
    return !bytes_equal(reader_take(&r, sizeof HEADER - 1), BYTES(HEADER)) ||
           function_may_write(&r) || reader_remaining(&r);
}
