#!/bin/sh
# Usage: order_mutants.sh EXPLORER
#
# Checks that the explorer detects each planted bug in the order of a connection's commands. Prints
# one line per bug, and fails if any survives.
explorer=$1 survivors=0

. "$(dirname "$0")/../expect_detected.sh"

for mutant in pipeline_forgets_transaction pipeline_keeps_old_epoch merge_orders_past_commands \
    script_is_passed moved_script_leaves_followers resend_passes_script; do
    expect_detected $mutant "$explorer" --changes 1 --losses 0
done
expect_detected resend_follows_token "$explorer" --changes 0 --losses 1
expect_detected resend_joins_other_pipeline "$explorer" --changes 1 --losses 1
expect_detected ordered_command_passes "$explorer" --changes 0 --losses 0 --strict 1
expect_detected batch_overtakes_publish "$explorer" --changes 0 --losses 0 --strict 1
expect_detected ordered_resend_passes "$explorer" --changes 1 --losses 0 --strict 1
for mutant in write_passes_dropped_write ordered_continues_after_failure token_retries_past_unknown_write; do
    expect_detected $mutant "$explorer" --changes 0 --losses 0 --errors 1 --strict 1
done

test $survivors -eq 0
