#!/bin/sh
# Runs a real-process scenario for tools/canary, which starts it in the build directory.
# Usage: scenario FILE_STEM SCENARIO
PATH=/usr/bin:$PATH # python3-redis is installed for Debian's python3
exec "$SOURCE_ROOT/tests/real/$1.py" ./synod --io epoll --only "$2"
