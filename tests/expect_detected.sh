# A helper for the mutants.sh scripts, which set `survivors=0` and then source this file.
#
# expect_detected MUTANT COMMAND...
# The command must detect the mutant and exit with status 1. Status 2 is a usage error.
expect_detected() {
    # A test program (started through env) detects the bug by failing with any status.
    mutant=$1
    shift
    SYNOD_MUTANT=$mutant "$@" >/dev/null 2>&1
    status=$?
    test "$1" = env && test $status -ne 0 && status=1
    if test $status -eq 1; then
        echo "mutant $mutant killed"
    else
        echo "mutant $mutant SURVIVED ($status)"
        survivors=$((survivors + 1))
    fi
}
