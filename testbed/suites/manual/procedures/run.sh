#!/usr/bin/env bash
# Runs every command of the `sh` blocks of docs/operations/nodes.md on the testbed, in the page's order and as written there.
#
#   make testbed-up && testbed/suites/manual/procedures/run.sh
#
# The page is written for hosts with systemd. The programs in bin/ stand in for ssh, scp and tiebeam, and turn its commands into those
# of the testbed. scenario.sh causes the losses that the procedures repair, and checks the data afterwards.
set -euo pipefail

fail() { echo "error: $*" >&2; exit 1; }

cd "$(dirname "$0")/../../../.."
command -v jq >/dev/null || fail "the procedures need jq; hint: apt-get install jq"
page=docs/operations/nodes.md
scenario=testbed/suites/manual/procedures/scenario.sh
# The page upgrades to an image of this name; without another one it is the same program again.
docker image inspect tiebeam:next >/dev/null 2>&1 || docker tag "${TIEBEAM_IMAGE:-tiebeam:latest}" tiebeam:next

# All commands run in one shell, each section's between its parts of the scenario. The first that fails ends it.
# Sections that only explain have no `sh` block, and are left out.
commands=$(awk '
    function end_section() { if (begun) printf "after \"%s\"\n", heading; begun = 0 }
    /^## / && !inside     { end_section(); heading = substr($0, 4) }
    /^```sh$/ && !begun   { begun = 1; printf "before \"%s\"\n", heading }
    /^```$/               { inside = 0 }
    inside                { print }
    /^```sh$/             { inside = 1 }
    END                   { end_section() }
' "$page")

# After a heading was changed, its part of the scenario would silently be left out.
while read -r heading; do
    grep -qxF "before \"$heading\"" <<<"$commands" || fail "$scenario names the section \"$heading\", which has no commands in $page"
done < <(sed -n 's/^    "\(.*\)")$/\1/p' "$scenario")

export TESTBED=$PWD/scripts/testbed.sh
export PATH=$PWD/testbed/suites/manual/procedures/bin:$PATH
commands="$(cat "$scenario")"$'\nset -x\n'"$commands"
# The administrator's directory, with ca/ and nodes/.
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
# The page waits for nodes without a limit.
timeout --foreground 1h bash -euo pipefail -c "$commands"
echo "every command of $page succeeded"
