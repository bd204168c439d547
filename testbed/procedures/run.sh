#!/usr/bin/env bash
# Runs every command of docs/operations/procedures.md on the testbed, in the page's order and as they are written there.
#
#   make testbed-up && testbed/procedures/run.sh
set -euo pipefail

cd "$(dirname "$0")/../.."
command -v jq >/dev/null || { echo "error: the procedures need jq; hint: apt-get install jq" >&2; exit 1; }
page=docs/operations/procedures.md
# The page upgrades to an image of this name; without another one it is the same program again.
docker image inspect tiebeam:next >/dev/null 2>&1 || docker tag "${TIEBEAM_IMAGE:-tiebeam:latest}" tiebeam:next

# All commands run in one shell, with a heading before each section's. The first that fails ends it.
commands=$(awk '
    /^## /                { printf "printf \"\\n== %s\\n\" >&2\n", substr($0, 4) }
    /^```$/               { inside = 0 }
    inside                { print }
    /^```sh$/             { inside = 1 }
' "$page")
bash -euo pipefail -c "set -x"$'\n'"$commands"
echo "every command of $page succeeded"
