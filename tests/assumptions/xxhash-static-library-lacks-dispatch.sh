#!/bin/sh
# xxHash 0.8.1 (Debian 12, x86-64): the package ships xxh_x86dispatch.h, but only the shared library
# defines the functions that it declares. A program that links with libxxhash.so therefore fails to
# link with libxxhash.a of the same package.
#
# Output seen on 2026-12-26:
#   shared: links
#   static: undefined reference to `XXH3_64bits_dispatch'
#
# Needs Debian 12's package archive and a C compiler; changes nothing outside a temporary folder.
. "$(dirname "$0")/harness.sh"
unpack libxxhash0=0.8.1-1 libxxhash-dev=0.8.1-1

cat >main.c <<'END'
#include <xxh_x86dispatch.h>
int main(void) { return XXH3_64bits("a", 1) == 0; }
END
cc -c -Iroot/usr/include main.c
cc main.o "$(find root -name libxxhash.so.0)"
echo "shared: links"
LC_ALL=C cc main.o "$(find root -name libxxhash.a)" 2>errors && exit 1
reason=$(grep -o "undefined reference to .XXH3_64bits_dispatch'" errors)
echo "static: $reason"
