#!/usr/bin/env bash
# Gives all crates a version, as in `scripts/set-version.sh 0.1.0`: in Cargo.toml, beside the paths of the crates there, in
# the lockfiles, in the Helm chart, and in the Python package. Everything of ours compiles anew after it.
set -euo pipefail
cd "$(dirname "$0")/.."
[[ "${1:-}" =~ ^[0-9]+\.[0-9]+\.[0-9]+(-[0-9A-Za-z.-]+)?$ ]] || { echo "usage: scripts/set-version.sh VERSION, as in 0.1.0" >&2; exit 2; }
old=$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"$/\1/p' Cargo.toml)
sed -i -E "/^\[workspace.package\]/,/^\[/s/^version = .*/version = \"$1\"/; s/^(tiebeam[a-z-]* = \{ version = )\"[^\"]*\"/\1\"=$1\"/" Cargo.toml crates/tiebeam/Cargo.toml crates/dev/tiebeam-testkit/Cargo.toml
# Entries of our own crates have no source; an entry's version follows its name.
sed -i -E "/^name = \"(tiebeam.*|xtask)\"$/{n;s/^version = \"${old//./\\.}\"$/version = \"$1\"/}" Cargo.lock testbed/fuzz/Cargo.lock
sed -i -E "s/^(version|appVersion): .*/\1: $1/" cluster/kubernetes/chart/Chart.yaml
sed -i -E "s/^version = .*/version = \"$1\"/; s/\"tiebeam-cli ==[^\"]*\"/\"tiebeam-cli ==$1\"/" crates/python/pyproject.toml
sed -i -E "s/^__version__ = .*/__version__ = \"$1\"/" crates/python/src/tiebeam/_version.py
echo "version $old is now $1"
