#!/usr/bin/env bash
# Runs the parts of `make test-integrations`, JOBS at once and also after a failure, and prints the time and the result of each.
# Their output is in target/integrations.
#
#   testbed/suites/run-integrations.sh JOBS TARGET..
set -euo pipefail
cd "$(dirname "$0")/../.."
mkdir -p target/integrations

# shellcheck disable=SC2317 # xargs calls it
run() {
    local log=target/integrations/$1.log status=0 result=passed
    # The caller has made what the parts have in common.
    make --assume-old={packages,program,test-tools} "$1" >"$log" 2>&1 || { status=1; result="FAILED, see $log"; }
    printf '%-24s %5d s  %s\n' "$1" "$SECONDS" "$result"
    return "$status"
}
export -f run

xargs -r -n 1 -P "$1" bash -c 'run "$@"' run <<<"${*:2}"
