#!/bin/sh
# Usage: mutants.sh EXPLORER
#
# Checks that the explorer detects each deliberate bug (mutant) in cross-group transactions, and
# finds no violation without one. Prints one line per mutant, and fails if any survives. The mutants
# txn_split_ignores_prepared, txn_shared_lock_ignored and txn_prepare_drops_locks are outside the
# explorer's model; tests/mutants names their tests.
explorer=$1 survivors=0

. "$(dirname "$0")/../expect_detected.sh"

one="--access ww --crashes 1 --changes 1 --losses 1"

expect_detected reply_before_chosen "$explorer" $one
expect_detected txn_token_unchecked "$explorer" $one
expect_detected txn_prepare_after_denial "$explorer" $one
expect_detected txn_unknown_as_aborted "$explorer" --access ww --crashes 0 --changes 1 --losses 1 --recoveries 3
expect_detected txn_commit_without_primary "$explorer" $one
expect_detected txn_decision_before_chosen "$explorer" $one
expect_detected txn_skip_validation "$explorer" --access rw,wr --crashes 0 --changes 0 --losses 0
expect_detected txn_skip_validation "$explorer" --access ww,rr --crashes 0 --changes 0 --losses 0
expect_detected txn_locks_not_restored "$explorer" $one
expect_detected txn_command_ignores_locks "$explorer" --access ww,a. --crashes 0 --changes 0 --losses 0
expect_detected txn_read_ignores_prepared "$explorer" --access ww,a.,.g --crashes 0 --changes 0 --losses 0
expect_detected txn_forget_early "$explorer" $one
expect_detected txn_write_skew "$explorer" --access rw,wr --crashes 0 --changes 0 --losses 0
expect_detected txn_dirty_read "$explorer" --access rw,a.,g. --crashes 0 --changes 1 --losses 0
expect_detected txn_readers_not_blocked "$explorer" --access rw,a.,.g --crashes 0 --changes 0 --losses 0
expect_detected txn_release_in_parallel "$explorer" --access rw,a.,.g --crashes 0 --changes 0 --losses 0
expect_detected txn_release_unchecked "$explorer" --access rw,wr --crashes 0 --changes 0 --losses 0
expect_detected txn_unilateral_abort "$explorer" $one
expect_detected txn_late_release "$explorer" --access ww --crashes 0 --changes 0 --losses 0 --impatience 1

calm="--crashes 0 --changes 0 --losses 0"
expect_detected batch_runs_skipped_member "$explorer" --access wo,ow $calm
expect_detected lock_hides_failed_watch "$explorer" --access wc,.a $calm
expect_detected passer_not_aborted "$explorer" --access bb,pp $calm
expect_detected search_phantom_by_txn "$explorer" --access ww,ss $calm
expect_detected search_ignores_prepared "$explorer" --access ww,ss $calm
expect_detected search_phantom_by_command "$explorer" --access ss,a.,.a $calm
expect_detected search_bypass_unchecked "$explorer" --access bb,ss $calm
expect_detected search_after_release "$explorer" --access ss,a.,.a --crashes 0 --changes 0 --losses 1
expect_detected txn_dirty_read "$explorer" --access ss,a.,g. --crashes 0 --changes 1 --losses 0

"$explorer" $one || survivors=$((survivors + 1))
test $survivors -eq 0
