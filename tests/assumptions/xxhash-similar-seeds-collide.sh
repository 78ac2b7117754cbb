#!/bin/sh
# xxHash 0.8.1: XXH3 gives different strings of three bytes the same 64-bit hash under different
# small seeds. The seed is therefore no place for a number that belongs to the value, such as a
# list position or a database. XXH64 has no such collisions on the same input.
#
# The program hashes the numbers 100 to 999 with the seeds 0 to 15. Output seen on 2026-12-28:
#   distinct hashes of 14400: XXH3 2700, XXH64 14400
#
# Needs Debian 12's package archive and a C compiler; changes nothing outside a temporary folder.
. "$(dirname "$0")/harness.sh"
apt-get -q download libxxhash-dev=0.8.1-1 >/dev/null 2>&1
dpkg -x ./*.deb root

cat >main.c <<'END'
#define XXH_INLINE_ALL
#include <stdio.h>
#include <xxhash.h>
int main(void)
{
    char text[4];
    for (int number = 100; number < 1000; number++)
        for (int seed = 0; seed < 16; seed++) {
            snprintf(text, sizeof text, "%d", number);
            printf("%llx %llx\n", (unsigned long long)XXH3_64bits_withSeed(text, 3, seed),
                   (unsigned long long)XXH64(text, 3, seed));
        }
}
END
cc -Iroot/usr/include main.c
./a.out >hashes
seen="distinct hashes of 14400: XXH3 $(cut -d' ' -f1 hashes | sort -u | wc -l), XXH64 $(cut -d' ' -f2 hashes | sort -u | wc -l)"
echo "$seen"
[ "$seen" = "distinct hashes of 14400: XXH3 2700, XXH64 14400" ]
