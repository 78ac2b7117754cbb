#!/bin/sh
# Usage: mutants.sh EXPLORER HUNT TRACE EXPLORER-RECONFIG RECONFIG
#
# Checks that each mutant (planted bug) of src/paxos is detected by the program in its row, and that
# the randomized and trace tests pass without a mutant. Prints one line per mutant, and fails if any
# survives.
explorer=$1 hunt=$2 trace=$3 members=$4 reconfig=$5 survivors=0

. "$(dirname "$0")/../expect_detected.sh"

search="--crashes 1 --dups 0 --fetches 0"
wide="--ballots 3 --data 2 --crashes 0 --dups 0 --fetches 0 --walks 400000"
changes="--ballots 3 --configs 2 --data 1 --crashes 1 --dups 0 --walks 1000000"
leases="--leases --dups 0 --fetches 0 --walks 1000000"

expect_detected 1 "promise before sync"            "$explorer" --mutant 1 $search
expect_detected 2 "reused ballot"                  "$explorer" --mutant 2 $search
expect_detected 3 "base ignored"                   "$explorer" --mutant 3 $wide
expect_detected 4 "accepted suffix dropped"        env SYNOD_MUTANT=4 "$trace"
expect_detected 5 "own value on a commit notice"   "$explorer" --mutant 5 $search
expect_detected 6 "majority minus one"             "$explorer" --mutant 6 $search
expect_detected 7 "promise forgotten"              "$explorer" --mutant 7 $search
expect_detected 8 "accept over a gap"              "$explorer" --mutant 8 $search
expect_detected 9 "no-op over accepted"            "$explorer" --mutant 9 $search
expect_detected 10 "serving before the barrier"    "$explorer" --mutant 10 $search
expect_detected 11 "own vote before sync"          "$explorer" --mutant 11 $search
expect_detected 12 "lowest ballot wins"            "$explorer" --mutant 12 $wide
expect_detected 13 "accept below the promise"      "$explorer" --mutant 13 $search
expect_detected 14 "stale confirmation"            env SYNOD_MUTANT=14 "$trace"
expect_detected 20 "no wait after a restart"       "$hunt" --mutant 20
expect_detected 21 "drift not counted"             "$hunt" --mutant 21
expect_detected 22 "lease from receipt"            "$explorer" --mutant 22 $leases
expect_detected 23 "grant ignored"                 "$explorer" --mutant 23 $leases
expect_detected 24 "lease mark ignored"            "$explorer" --mutant 24 $leases
expect_detected 25 "lease of a minority"           "$explorer" --mutant 25 $leases
expect_detected 26 "lease kept on transfer"        "$explorer" --mutant 26 $leases
expect_detected 27 "configuration when accepted"   "$members" --mutant 27 $changes
expect_detected 28 "learner votes"                 "$members" --mutant 28 $changes
expect_detected 29 "no barrier"                    "$members" --mutant 29 $changes
expect_detected 30 "no phase 1 after adopting"     "$members" --mutant 30 $changes
expect_detected 31 "configuration's base ignored"  env SYNOD_MUTANT=31 "$reconfig"
expect_detected 32 "peers by index"                "$members" --mutant 32 $changes
expect_detected 33 "lease over a configuration"    env SYNOD_MUTANT=33 "$reconfig"
expect_detected 34 "ballot below the configuration" env SYNOD_MUTANT=34 "$reconfig"
expect_detected 35 "support for a non-member"      env SYNOD_MUTANT=35 "$reconfig"
expect_detected 36 "support before a reply"        "$members" --mutant 36 --leases --ballots 3 --beats 4 --walks 300000
expect_detected 37 "follower RESIGNED with chosen" "$explorer" --mutant 37 $search --data 0 --handovers 1

"$hunt" --seeds 500 || survivors=$((survivors + 1))
"$hunt" --reconfigure 1 --seeds 500 || survivors=$((survivors + 1))
"$reconfig" >/dev/null 2>&1 || { echo "the reconfiguration tests fail without a bug"; survivors=$((survivors + 1)); }
"$trace" >/dev/null 2>&1 || { echo "the trace tests fail without a bug"; survivors=$((survivors + 1)); }
test $survivors -eq 0
