#!/bin/sh
# LuaJIT 2.1.0-beta3 (Debian 12, arm64): lua_newstate returns NULL if its allocator is plain realloc
# and the block comes from mmap, as with jemalloc. LuaJIT needs addresses below 2^47, and Debian's
# arm64 kernel maps memory just below 2^48. That allocator works on x86-64. luaL_newstate works,
# because LuaJIT's own allocator searches for low addresses.
#
# Output seen on 2026-12-29:
#   realloc returns 48-bit addresses; lua_newstate: NULL; luaL_newstate: works
#
# Needs Debian 12's package archive, gcc-aarch64-linux-gnu, qemu-system-arm and cpio; changes nothing
# outside a temporary folder.
. "$(dirname "$0")/harness.sh"
mkdir -p lists/partial
touch status
apt="apt-get -q -o APT::Architecture=arm64 -o APT::Architectures=arm64 -o Dir::State=$here
    -o Dir::State::status=$here/status -o Dir::Cache=$here"
$apt update >/dev/null 2>&1
$apt download libluajit-5.1-dev=2.1.0~beta3+git20220320+dfsg-4.1+deb12u1 libjemalloc-dev=5.3.0-1 \
    linux-image-6.1.0-59-cloud-arm64 >/dev/null 2>&1
for package in *.deb; do dpkg -x "$package" root; done

cat >init.c <<'END'
#include <lauxlib.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/reboot.h>
#include <termios.h>
static void *allocate(void *ctx, void *old, size_t old_size, size_t size)
{
    return size ? realloc(old, size) : (free(old), NULL);
}
int main(void)
{
    printf("realloc returns %d-bit addresses; lua_newstate: %s; luaL_newstate: %s\n",
           64 - __builtin_clzl((unsigned long)allocate(NULL, NULL, 0, 100)),
           lua_newstate(allocate, NULL) ? "works" : "NULL", luaL_newstate() ? "works" : "NULL");
    tcdrain(1);
    reboot(RB_POWER_OFF);
}
END
aarch64-linux-gnu-gcc -static -Iroot/usr/include/luajit-2.1 init.c -o init \
    -Lroot/usr/lib/aarch64-linux-gnu -lluajit-5.1 -ljemalloc -lstdc++ -lm 2>/dev/null
echo init | cpio -o -H newc --quiet >initrd
qemu-system-aarch64 -machine virt -cpu cortex-a72 -m 512 -nodefaults -no-reboot -display none \
    -serial stdio -kernel root/boot/vmlinuz-* -initrd initrd -append 'console=ttyAMA0 quiet panic=-1' \
    </dev/null | grep 'realloc returns 48-bit addresses; lua_newstate: NULL; luaL_newstate: works'
