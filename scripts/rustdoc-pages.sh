#!/usr/bin/env bash
# Stands in for rustdoc in `make verify`: checks one crate and writes its pages, without the search index of all crates.
#
#   RUSTDOC=scripts/rustdoc-pages.sh cargo doc ..
#
# Rustdoc rewrites that index for each crate, under a lock, which takes most of its time in a large workspace.
set -euo pipefail

arguments=()
pages=
while [ $# -gt 0 ]; do
    if [ "$1" = -o ]; then
        pages=$2
        shift
    else
        arguments+=("$1")
    fi
    shift
done
# Cargo also asks for the version.
[ -n "$pages" ] || exec rustdoc "${arguments[@]}"

own=$(mktemp -d "$pages.XXXXXX")
trap 'rm -rf "$own"' EXIT

# Rustdoc links only to crates that have a folder, and `cargo xtask surface` follows those links.
crates=$(dirname "$0")/../crates
for crate in "$crates"/tiebeam-* "$crates"/*/tiebeam-*; do
    name=${crate##*/}
    mkdir "$own/${name//-/_}"
done

rustdoc "${arguments[@]}" -o "$own"
rm -rf "${pages:?}/$CARGO_CRATE_NAME"
mv "$own/$CARGO_CRATE_NAME" "$pages/"
