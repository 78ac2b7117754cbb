#!/bin/sh
# Usage: mutants.sh EXPLORER
#
# Checks that the explorer detects each deliberate bug (mutant) in cross-group transactions, and
# finds no violation without one. Prints one line per mutant, and fails if any survives. Mutants 99
# (splits), 102 and 103 (locks) are outside the explorer's model; the simulator detects them.
explorer=$1 survivors=0

. "$(dirname "$0")/../expect_detected.sh"

one="--access ww --crashes 1 --changes 1 --losses 1"

expect_detected 42 "a reply is sent before its writes are chosen" "$explorer" --mutant 42 $one
expect_detected 91 "a previous leader's token is accepted" "$explorer" --mutant 91 $one
expect_detected 92 "a participant prepares after denying it" "$explorer" --mutant 92 $one
expect_detected 93 "a forgotten transaction is reported as aborted" "$explorer" --mutant 93 --access ww --crashes 0 --changes 1 --losses 1 --recoveries 3
expect_detected 94 "a participant commits without the primary" "$explorer" --mutant 94 $one
expect_detected 95 "a decision is reported before it is chosen" "$explorer" --mutant 95 $one
expect_detected 96 "read-only groups are not validated" "$explorer" --mutant 96 --access rw,wr --crashes 0 --changes 0 --losses 0
expect_detected 96 "a read-only transaction is not validated" "$explorer" --mutant 96 --access ww,rr --crashes 0 --changes 0 --losses 0
expect_detected 97 "a new leader does not restore prepared locks" "$explorer" --mutant 97 $one
expect_detected 98 "single-group commands ignore locks" "$explorer" --mutant 98 --access ww,a. --crashes 0 --changes 0 --losses 0
expect_detected 113 "a read ignores prepared transactions" "$explorer" --mutant 113 --access ww,a.,.g --crashes 0 --changes 0 --losses 0
expect_detected 100 "the primary forgets a decision too early" "$explorer" --mutant 100 $one
expect_detected 101 "a writer does not validate its read locks" "$explorer" --mutant 101 --access rw,wr --crashes 0 --changes 0 --losses 0
expect_detected 107 "a read is validated before it is chosen" "$explorer" --mutant 107 --access rw,a.,g. --crashes 0 --changes 1 --losses 0
expect_detected 210 "a read bypasses a validated transaction" "$explorer" --mutant 210 --access rw,a.,.g --crashes 0 --changes 0 --losses 0
expect_detected 210 "the same after a leader change, without release" "$explorer" --mutant 210 --release 0 --access rw,a.,.g --crashes 0 --changes 1 --losses 0
expect_detected 326 "read locks are released before writers block readers" "$explorer" --mutant 326 --access rw,a.,.g --crashes 0 --changes 0 --losses 0
expect_detected 325 "a release succeeds without locks" "$explorer" --mutant 325 --access rw,wr --crashes 0 --changes 0 --losses 0
expect_detected 106 "an in-doubt participant aborts without querying all others" "$explorer" --mutant 106 $one
expect_detected 271 "locks are released after PREPARE was sent" "$explorer" --mutant 271 --access ww --crashes 0 --changes 0 --losses 0 --impatience 1

"$explorer" $one || survivors=$((survivors + 1))
test $survivors -eq 0
