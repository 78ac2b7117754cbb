/* The `bit` library as in Redis (the Lua BitOp API). It operates on the low 32 bits of numbers and
 * returns signed results. */
#include "script/internal.h"

#include <stdio.h>
#include <string.h>

/* Between 2^52 and 2^53, the last bit of a double is worth 1. After the addition, the low bits
 * therefore hold the rounded integer. */
static uint32_t word_at(lua_State *L, int at)
{
    uint64_t bits;
    double sum = luaL_checknumber(L, at) + 0x1.8p52;
    memcpy(&bits, &sum, sizeof bits);
    return (uint32_t)bits;
}

static int push_result(lua_State *L, uint32_t word)
{
    lua_pushnumber(L, (int32_t)word);
    return 1;
}

static int bit_tobit(lua_State *L)
{
    return push_result(L, word_at(L, 1));
}

static int bit_not(lua_State *L)
{
    return push_result(L, ~word_at(L, 1));
}

static int bit_swap(lua_State *L)
{
    return push_result(L, __builtin_bswap32(word_at(L, 1)));
}

static int bit_and(lua_State *L)
{
    uint32_t word = word_at(L, 1);
    for (int at = lua_gettop(L); at > 1; at--) word &= word_at(L, at);
    return push_result(L, word);
}

static int bit_or(lua_State *L)
{
    uint32_t word = word_at(L, 1);
    for (int at = lua_gettop(L); at > 1; at--) word |= word_at(L, at);
    return push_result(L, word);
}

static int bit_xor(lua_State *L)
{
    uint32_t word = word_at(L, 1);
    for (int at = lua_gettop(L); at > 1; at--) word ^= word_at(L, at);
    return push_result(L, word);
}

static int bit_lshift(lua_State *L)
{
    uint32_t word = word_at(L, 1), by = word_at(L, 2) % 32;
    return push_result(L, word << by);
}

static int bit_rshift(lua_State *L)
{
    uint32_t word = word_at(L, 1), by = word_at(L, 2) % 32;
    return push_result(L, word >> by);
}

static int bit_arshift(lua_State *L)
{
    uint32_t word = word_at(L, 1), by = word_at(L, 2) % 32;
    return push_result(L, (uint32_t)((int32_t)word >> by));
}

static int bit_rol(lua_State *L)
{
    uint32_t word = word_at(L, 1), by = word_at(L, 2);
    return push_result(L, word << by % 32 | word >> -by % 32);
}

static int bit_ror(lua_State *L)
{
    uint32_t word = word_at(L, 1), by = word_at(L, 2);
    return push_result(L, word >> by % 32 | word << -by % 32);
}

/* tohex(x, n) returns the last |n| hexadecimal digits, at most eight, in upper case if n is
 * negative. */
static int bit_tohex(lua_State *L)
{
    char text[9];
    uint32_t word = word_at(L, 1), digits = lua_isnone(L, 2) ? 8 : word_at(L, 2);
    bool capitals = (int32_t)digits < 0;
    if (capitals) digits = -digits;
    (void)snprintf(text, sizeof text, capitals ? "%08X" : "%08x", word);
    lua_pushstring(L, digits < 8 ? text + 8 - digits : text);
    return 1;
}

void bit_push(lua_State *L)
{
    static const luaL_Reg fns[] = {{"tobit", bit_tobit},
                                   {"bnot", bit_not},
                                   {"bswap", bit_swap},
                                   {"band", bit_and},
                                   {"bor", bit_or},
                                   {"bxor", bit_xor},
                                   {"lshift", bit_lshift},
                                   {"rshift", bit_rshift},
                                   {"arshift", bit_arshift},
                                   {"rol", bit_rol},
                                   {"ror", bit_ror},
                                   {"tohex", bit_tohex},
                                   {NULL, NULL}};
    lua_createtable(L, 0, 12);
    luaL_register(L, NULL, fns);
}
