#!/bin/sh
# GNU nm 2.40 with gcc 12.2 (Debian 12): an object built with -flto -ffat-lto-objects has a complete
# ELF symbol table, but nm loads gcc's plugin by itself and prints the table for link-time
# optimization instead. That table lacks static variables and calls of built-in functions such as
# printf, and nm does not warn. A check that forbids such symbols then passes. Naming a target, even
# "default", turns the plugin off.
#
# Output seen on 2026-12-29:
#   nm: count time
#   nm --target=default: calls count printf time
#
# Needs gcc and binutils; changes nothing outside a temporary folder.
. "$(dirname "$0")/harness.sh"

cat >count.c <<'END'
#include <stdio.h>
#include <time.h>
static int calls;
void count(void) { printf("%d %ld", ++calls, (long)time(0)); }
END
gcc -O2 -flto -ffat-lto-objects -c count.c
for nm in nm "nm --target=default"; do
    echo "$nm:" $($nm count.o | awk '$NF !~ /^\./ { print $NF }')
done
