#!/usr/bin/env bash
# Publishes all crates, each after those that it depends on. A second run continues after the crates that are published.
#
#   scripts/publish.sh                              needs scripts/set-repository.sh first, and a token as `cargo publish` does
#   scripts/publish.sh --rehearse DIR [--compile]   uploads nothing, and leaves the packages in DIR; --compile also builds each
#
#   REGISTRY=crates-io   the name of the registry in cargo's configuration
#   PAUSE=600            seconds to wait when the registry limits the rate; crates.io takes one new crate in that time
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
readonly REGISTRY=${REGISTRY:-crates-io} PAUSE=${PAUSE:-600}
# The limit of crates.io.
readonly PACKAGE_BYTES_MAX=$((10 * 1024 * 1024))

fail() { echo "error: $*" >&2; exit 1; }

# Prints a key of [workspace.package].
workspace_key() { sed -n "/^\[workspace.package\]/,/^\[/s/^$1 = \"\(.*\)\"$/\1/p" "$root/Cargo.toml"; }

# Prints the crates to publish. Each is in a directory of its name.
crates() {
    grep -lx 'publish.workspace = true' "$root"/crates/tiebeam*/Cargo.toml "$root"/crates/*/tiebeam-*/Cargo.toml |
        awk -F / '{ print $(NF - 1) }'
}

# Returns whether the registry has this version of a crate. If it doesn't answer, cargo refuses a second upload anyway.
is_published() {
    local info
    # Outside the workspace, where cargo can't describe the local crate instead.
    info=$(cd "$work" && cargo info --quiet --color never --registry "$REGISTRY" "$1@$version" 2>/dev/null) || return 1
    # Skipping a stranger's crate would make ours depend on it.
    grep -qxF "repository: $repository" <<<"$info" || fail "$1 $version on $REGISTRY is not from $repository"
}

publish() {
    local crate remaining packages verify=()
    [ -n "$repository" ] || fail "the manifests name no repository; hint: run scripts/set-repository.sh URL"
    mapfile -t remaining < <(crates)

    while true; do
        packages=()
        for crate in "${remaining[@]}"; do
            is_published "$crate" || packages+=("$crate")
        done
        remaining=("${packages[@]}")
        [ ${#remaining[@]} -gt 0 ] || break
        echo "crates left to publish: ${#remaining[@]}"

        # Cargo finds the order, and waits until the registry lists each crate. The tree is dirty from set-repository.sh.
        if (cd "$root" && cargo publish --locked --allow-dirty --registry "$REGISTRY" "${verify[@]}" \
            "${remaining[@]/#/--package=}") 2>&1 | tee "$work/log"; then
            break
        fi
        grep -qE '(status|got) 429' "$work/log" || fail "cargo couldn't publish; hint: fix the cause, and run this again"

        echo "$REGISTRY limits the rate; continuing in $PAUSE s"
        sleep "$PAUSE"
        # Cargo has compiled all packages before its first upload.
        verify=(--no-verify)
    done
    echo "version $version of all crates is on $REGISTRY"
}

# Packs the crates in a copy of the tree, and resolves each against the others' packages, as the registry's users will.
rehearse() {
    local dir=$1 all crate package
    shift
    mapfile -t all < <(crates)
    mkdir -p "$dir" "$work/tree"
    dir=$(realpath "$dir")
    tar -c -C "$root" --exclude=target Cargo.toml Cargo.lock LICENSE-APACHE LICENSE-MIT README.md crates scripts testbed |
        tar -x -C "$work/tree"
    cd "$work/tree"
    scripts/set-repository.sh "${repository:-https://rehearsal.invalid/tiebeam}" >/dev/null

    cargo fetch --quiet --locked
    cargo package --quiet "${all[@]/#/--package=}" --locked --offline --target-dir "$work/target" "$@"

    rm -f "$dir"/tiebeam*.crate
    for crate in "${all[@]}"; do
        package=$work/target/package/$crate-$version.crate
        [ "$(stat -c %s "$package")" -le $PACKAGE_BYTES_MAX ] || fail "the package of $crate is larger than crates.io allows"
        tar -xzOf "$package" "$crate-$version/Cargo.toml" | grep '^repository = ' >/dev/null || fail "$crate names no repository"
        cp "$package" "$dir"
    done
    echo "${#all[@]} crates can be published; their packages are in $dir"
}

version=$(workspace_key version)
repository=$(workspace_key repository)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

case "$#:${1:-}:${3:-}" in
    0::) publish ;;
    2:--rehearse:) rehearse "$2" --no-verify ;;
    3:--rehearse:--compile) rehearse "$2" ;;
    *) fail "usage: scripts/publish.sh [--rehearse DIR [--compile]]" ;;
esac
