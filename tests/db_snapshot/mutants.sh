#!/bin/sh
# Usage: mutants.sh EXPLORER
#
# Checks that the explorer detects each deliberate snapshot bug (mutant), and finds no violation
# without one. Prints one line per mutant, and fails if any survives. The explorer does not model
# slot coverage (db_snapshot_slots_unchecked) or READONLY (freeze_allows_follower_reads).
explorer=$1 survivors=0

. "$(dirname "$0")/../expect_detected.sh"

few="--changes 1 --losses 0 --doubles 0 --runouts 1 --crashes 0 --attempts 1"

expect_detected freeze_skips_reads "$explorer" --actors 12 $few
expect_detected freeze_ends_at_snap "$explorer" --actors 12 $few
expect_detected freeze_falsely_confirmed "$explorer" --actors 12 $few
expect_detected freeze_acknowledges_open_batch "$explorer" --actors 12 $few
expect_detected freeze_confirms_unchosen "$explorer" --actors 12 $few
expect_detected freeze_survives_leadership "$explorer" --actors 12 $few
expect_detected read_index_omits_snapshot "$explorer" --actors 67 $few
expect_detected db_snapshot_no_overlay "$explorer" --actors T3 $few
expect_detected db_snapshot_only_decided "$explorer" --actors T3 $few

"$explorer" --actors 12 $few || survivors=$((survivors + 1))
"$explorer" --actors T3 $few || survivors=$((survivors + 1))
test $survivors -eq 0
