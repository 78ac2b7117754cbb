#!/bin/sh
# Usage: mutants.sh EXPLORER HUNT EXPLORER-RECONFIG UNIT
#
# Checks that each mutant (planted bug) of src/paxos is detected by the program in its row, and that
# the randomized and trace tests pass without a mutant. Prints one line per mutant, and fails if any
# survives.
explorer=$1 hunt=$2 members=$3 unit=$4 survivors=0

. "$(dirname "$0")/../expect_detected.sh"

search="--crashes 1 --dups 0 --fetches 0"
wide="--ballots 3 --data 2 --crashes 0 --dups 0 --fetches 0 --walks 400000"
changes="--ballots 3 --configs 2 --data 1 --crashes 1 --dups 0 --walks 1000000"
reads="--reads 1 --crashes 0 --dups 0 --fetches 0"
leases="--leases --dups 0 --fetches 0 --walks 1000000"

expect_detected skip_sync_wait "$explorer" $search
expect_detected reuse_ballot "$explorer" $search
expect_detected ignore_base "$explorer" $wide
expect_detected truncate_suffix env "$unit" trace
expect_detected commit_own_value "$explorer" $search
expect_detected majority_minus_one "$explorer" $search
expect_detected forget_promise "$explorer" $search
expect_detected gap_accept "$explorer" $search
expect_detected noop_over_accepted "$explorer" $search
expect_detected serve_before_barrier "$explorer" $search
expect_detected adopted_barrier "$explorer" $search
expect_detected own_vote_early "$explorer" $search
expect_detected lowest_ballot_wins "$explorer" $wide
expect_detected accept_below_promise "$explorer" $search
expect_detected stale_confirm env "$unit" trace
expect_detected any_promise_confirms "$explorer" $reads --data 0
expect_detected any_member_confirms "$explorer" $reads --data 0
expect_detected earlier_entry_confirms env "$unit" trace
expect_detected no_restart_wait "$hunt"
expect_detected lease_no_drift "$hunt"
expect_detected lease_from_receipt "$explorer" $leases
expect_detected grant_ignored "$explorer" $leases
expect_detected lease_mark_ignored "$explorer" $leases
expect_detected lease_minority "$explorer" $leases
expect_detected lease_kept_on_transfer "$explorer" $leases
expect_detected config_on_accept "$members" $changes
expect_detected learner_votes "$members" $changes
expect_detected no_config_barrier "$members" $changes
expect_detected skip_phase1 "$members" $changes
expect_detected config_base_ignored env "$unit" reconfig
expect_detected peers_by_index "$members" $changes
expect_detected lease_over_config env "$unit" reconfig
expect_detected low_ballot env "$unit" reconfig
expect_detected non_member_mark env "$unit" reconfig
expect_detected unmarked_support "$members" --leases --ballots 3 --beats 4 --walks 300000
expect_detected resign_with_later_chosen "$explorer" $search --data 0 --handovers 1
expect_detected doubt_ignored "$explorer" --losses 1 --crashes 0 --dups 0 --fetches 0
expect_detected doubt_trusts_leader "$explorer" --losses 1 --crashes 0 --dups 0 --fetches 0
expect_detected doubt_ends_early env "$unit" trace
expect_detected ignore_turn env "$unit" trace
expect_detected shun_for_good env "$unit" trace
expect_detected lone_leader_is_believed env "$unit" trace
expect_detected skip_foreign_entry env "$unit" trace
expect_detected count_other_history "$explorer" --losses 1 --impatient --data 2 --crashes 0 --dups 0 --fetches 0

"$hunt" --seeds 500 || survivors=$((survivors + 1))
"$hunt" --reconfigure 1 --seeds 500 || survivors=$((survivors + 1))
"$unit" reconfig >/dev/null 2>&1 || { echo "the reconfiguration tests fail without a bug"; survivors=$((survivors + 1)); }
"$unit" trace >/dev/null 2>&1 || { echo "the trace tests fail without a bug"; survivors=$((survivors + 1)); }
test $survivors -eq 0
