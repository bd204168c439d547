#!/usr/bin/env bash
# Runs the tests of the Python package on the oldest and the newest Python, both at once.
#
#   scripts/test-python.sh BINARY [OPTIONS OF pytest]
#
# `scripts/setup-tests.sh python` installs them. A Python that is missing is skipped, and the status is 3 if both are.
set -euo pipefail
TIEBEAM_BINARY=$(realpath "${1:?usage: scripts/test-python.sh BINARY [OPTIONS OF pytest]}")
export TIEBEAM_BINARY
shift
root=$(cd "$(dirname "$0")/.." && pwd)
readonly LIMIT=20m

logs=$(mktemp -d)
trap 'rm -rf "$logs"' EXIT
# Background jobs don't get Ctrl-C.
trap 'jobs -p | xargs -r kill; exit 130' HUP INT TERM
cd "$root/crates/python"

declare -A runs=()
for name in oldest newest; do
    environment=$root/target/tools/python-$name
    if [ -e "$environment/complete" ]; then
        "$root/testbed/harness/tools/time-limit.sh" "$LIMIT" "$environment/bin/python" -m pytest -q "$@" >"$logs/$name" 2>&1 &
        runs[$name]=$!
    else
        echo "test-python: SKIPPED: the $name Python isn't installed; scripts/setup-tests.sh python says why"
    fi
done
[ ${#runs[@]} != 0 ] || exit 3

status=0
for name in "${!runs[@]}"; do
    result=passed
    wait "${runs[$name]}" || { result=FAILED; status=1; }
    cat "$logs/$name"
    echo "test-python: $("$root/target/tools/python-$name/bin/python" --version) $result"
done
exit "$status"
