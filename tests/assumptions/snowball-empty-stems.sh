#!/bin/sh
# libstemmer 2.2.0 reduces some ordinary words to the empty string, such as the Greek words for
# "web" and "until", and two Nepali postpositions. An index that stores these stems makes unrelated
# words match each other, or match empty fields. A caller must keep the word if its stem is empty.
#
# Output seen on 2026-12-29:
#   greek: ιστός [] έως [] ιστορία [ιστορ]
#   nepali: को [] ले []
#
# Needs Debian 12's package archive and a C compiler; changes nothing outside a temporary folder.
. "$(dirname "$0")/harness.sh"
unpack libstemmer-dev=2.2.0-2 libstemmer0d=2.2.0-2

cat >main.c <<'END'
#include <libstemmer.h>
#include <stdio.h>
#include <string.h>
int main(int argc, char **argv)
{
    struct sb_stemmer *s = sb_stemmer_new(argv[1], "UTF_8");
    printf("%s:", argv[1]);
    for (int i = 2; i < argc; i++)
        printf(" %s [%s]", argv[i], sb_stemmer_stem(s, (sb_symbol *)argv[i], strlen(argv[i])));
    puts("");
}
END
library=$(find "$here/root" -name 'libstemmer.so.0d')
cc -Iroot/usr/include main.c "$library" -Wl,-rpath,"$(dirname "$library")"
seen=$(./a.out greek ιστός έως ιστορία && ./a.out nepali को ले)
echo "$seen"
[ "$seen" = "greek: ιστός [] έως [] ιστορία [ιστορ]
nepali: को [] ले []" ]
