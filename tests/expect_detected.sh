# A helper for the mutants.sh scripts, which set `survivors=0` and then source this file.
#
# expect_detected NUMBER DESCRIPTION COMMAND...
# The command must detect the mutant and exit with status 1. Status 2 is a usage error.
expect_detected() {
    # A test program (started through env) detects the bug by failing with any status.
    number=$1 description=$2
    shift 2
    "$@" >/dev/null 2>&1
    status=$?
    test "$1" = env && test $status -ne 0 && status=1
    if test $status -eq 1; then
        echo "mutant $number killed: $description"
    else
        echo "mutant $number SURVIVED ($status): $description"
        survivors=$((survivors + 1))
    fi
}
