#!/bin/sh
# Usage: mutants.sh EXPLORER
#
# Checks that the explorer detects each deliberate snapshot bug (mutant), and finds no violation
# without one. Prints one line per mutant, and fails if any survives. Mutants 116 (slot coverage)
# and 117 (READONLY) are omitted, because the explorer does not model those features.
explorer=$1 survivors=0

. "$(dirname "$0")/../expect_detected.sh"

few="--changes 1 --losses 0 --doubles 0 --runouts 1 --crashes 0 --attempts 1"

expect_detected 110 "a freeze does not delay replies to reads" "$explorer" --mutant 110 --actors 12 $few
expect_detected 111 "a group unfreezes at its own SNAP" "$explorer" --mutant 111 --actors 12 $few
expect_detected 112 "a leader confirms a freeze that it lacks" "$explorer" --mutant 112 --actors 12 $few
expect_detected 114 "reads omit included prepared writes" "$explorer" --mutant 114 --actors T3 $few
expect_detected 115 "only decided transactions are included" "$explorer" --mutant 115 --actors T3 $few

"$explorer" --actors 12 $few || survivors=$((survivors + 1))
"$explorer" --actors T3 $few || survivors=$((survivors + 1))
test $survivors -eq 0
