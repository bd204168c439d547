#!/usr/bin/env bash
# Runs `tiebeam demo` with an optimised command of these sources if there is one, and otherwise builds tiebeam-lite for it.
#
#   scripts/demo.sh                  run the demo
#   scripts/demo.sh --install DIR    copy that program to DIR/tiebeam instead
set -euo pipefail
cd "$(dirname "$0")/.."
readonly target=${CARGO_TARGET_DIR:-target}
say() { echo "demo: $*" >&2; }

# Returns whether a binary that cargo has built is newer than all its inputs. Cargo lists the sources beside it, for make.
is_newer_than_its_sources() {
    local binary=$1 sources source
    [ -f "$binary.d" ] || return 1
    # shellcheck disable=SC2162 # A backslash escapes a blank in that list.
    read -a sources <"$binary.d"
    # Another checkout may have built into the same folder.
    [[ " ${sources[*]} " == *" $(pwd -P)/crates/tiebeam-cli/src/main.rs "* ]] || return 1
    for source in "${sources[@]:1}" Cargo.lock Cargo.toml crates/*/Cargo.toml crates/*/*/Cargo.toml; do
        [ -e "$source" ] && [ "$binary" -nt "$source" ] || return 1
    done
}

# The binary of `make image` has no demo.
has_demo() {
    "$1" demo --help >/dev/null 2>&1
}

if is_newer_than_its_sources "$target/release/tiebeam" && has_demo "$target/release/tiebeam"; then
    binary=$target/release/tiebeam
    say "$binary is current, so nothing is built"
else
    binary=$target/demo/tiebeam-lite
    say "building $binary: the command without its integrations, and optimised only on its hot paths"
    say "the first build takes 5 to 10 minutes on two cores"
    cargo build --locked --profile demo -p tiebeam-lite
fi

if [ "${1:-}" != --install ]; then
    exec "$binary" demo
fi

readonly directory=${2:?usage: scripts/demo.sh --install DIR}
if [ -e "$directory/tiebeam" ] && ! cmp -s "$binary" "$directory/tiebeam"; then
    say "replacing $directory/tiebeam by $binary; the tour says how to install the whole command"
fi
install -D "$binary" "$directory/tiebeam"
say "installed $directory/tiebeam"
[ "$(command -v tiebeam)" -ef "$directory/tiebeam" ] || say "your shell doesn't find it yet; hint: export PATH=\"$directory:\$PATH\""
