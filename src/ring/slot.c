#include "ring/slot.h"

/* A CRC is linear, so a table for all byte values follows from the entries of the eight single
 * bits. Each macro doubles the table of the one before it. */
#define BITS_1(x, a)      (x), (x) ^ (a)
#define BITS_2(x, a, ...) BITS_1(x, __VA_ARGS__), BITS_1((x) ^ (a), __VA_ARGS__)
#define BITS_3(x, a, ...) BITS_2(x, __VA_ARGS__), BITS_2((x) ^ (a), __VA_ARGS__)
#define BITS_4(x, a, ...) BITS_3(x, __VA_ARGS__), BITS_3((x) ^ (a), __VA_ARGS__)
#define BITS_5(x, a, ...) BITS_4(x, __VA_ARGS__), BITS_4((x) ^ (a), __VA_ARGS__)
#define BITS_6(x, a, ...) BITS_5(x, __VA_ARGS__), BITS_5((x) ^ (a), __VA_ARGS__)
#define BITS_7(x, a, ...) BITS_6(x, __VA_ARGS__), BITS_6((x) ^ (a), __VA_ARGS__)
#define BITS_8(x, a, ...) BITS_7(x, __VA_ARGS__), BITS_7((x) ^ (a), __VA_ARGS__)

/* CRC-16/XMODEM: polynomial 0x1021, initial value 0, no reflection. crc_table[k][b] is the CRC of
 * the byte b followed by k zero bytes. The arguments are the entries for b = 128, 64, ... 1. */
static const uint16_t crc_table[4][256] = {
    {BITS_8(0, 0x9188, 0x48c4, 0x2462, 0x1231, 0x8108, 0x4084, 0x2042, 0x1021)},
    {BITS_8(0, 0x1b98, 0x0dcc, 0x06e6, 0x0373, 0x89a9, 0xccc4, 0x6662, 0x3331)},
    {BITS_8(0, 0x3b5a, 0x1dad, 0x86c6, 0x4363, 0xa9a1, 0xdcc0, 0x6e60, 0x3730)},
    {BITS_8(0, 0xdd38, 0x6e9c, 0x374e, 0x1ba7, 0x85c3, 0xcaf1, 0xed68, 0x76b4)},
};

/* Takes four bytes in each step, because their table reads do not depend on each other. */
uint16_t slot_crc16(struct bytes s)
{
    const uint8_t *at = s.data;
    uint32_t crc = 0;
    for (; s.size >= 4; s.size -= 4, at += 4)
        crc = crc_table[3][crc >> 8 ^ at[0]] ^ crc_table[2][(crc & 0xff) ^ at[1]] ^
              crc_table[1][at[2]] ^ crc_table[0][at[3]];
    for (; s.size; s.size--, at++) crc = (crc & 0xff) << 8 ^ crc_table[0][crc >> 8 ^ *at];
    return (uint16_t)crc;
}

struct bytes slot_hash_tag(struct bytes key)
{
    const uint8_t *open = key.size ? memchr(key.data, '{', key.size) : NULL;
    if (!open) return (struct bytes){0};
    const uint8_t *tag = open + 1, *end = key.data + key.size;
    const uint8_t *close = tag < end ? memchr(tag, '}', (size_t)(end - tag)) : NULL;
    return bytes_of(tag, close ? (size_t)(close - tag) : 0);
}

uint16_t slot_of(struct bytes key)
{
    struct bytes tag = slot_hash_tag(key);
    return slot_crc16(tag.size ? tag : key) % SLOT_COUNT;
}
