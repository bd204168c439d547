#!/usr/bin/env bash
# Packs the two wheels of a release: tiebeam, the pure Python package, and tiebeam-cli, which installs a program as `tiebeam`.
#
#   scripts/wheels.sh BINARY DIRECTORY
#   scripts/wheels.sh --check             only installs the tools, so that no build is in vain
#
# The program may need only the libraries that every manylinux system has, so build it without the feature kafka-bridge.
set -euo pipefail
umask 022
root=$(cd "$(dirname "$0")/.." && pwd)
readonly REQUIREMENTS="auditwheel==6.8.2 flit_core==4.2.0 wheel==0.48.0"
readonly TOOLS=$root/target/tools/wheels

fail() { echo "error: $*" >&2; exit 1; }

install_tools() {
    python3 -m venv --clear "$TOOLS" >/dev/null || fail "python3 can't make a virtual environment; hint: install python3-venv"
    # shellcheck disable=SC2086 # several words
    "$TOOLS/bin/pip" install -q --disable-pip-version-check $REQUIREMENTS
    echo "$REQUIREMENTS" >"$TOOLS/complete"
}

build_package() {
    "$TOOLS/bin/pip" wheel -q --disable-pip-version-check --no-build-isolation --no-deps --wheel-dir "$work/out" "$root/crates/python"
}

# Packs the program for this machine alone. Installers copy the folder `scripts` of a wheel to the environment's `bin`.
build_command() {
    local tree=$work/command name=tiebeam_cli-$wheel_version
    mkdir -p "$tree/$name.data/scripts"
    strip -o "$tree/$name.data/scripts/tiebeam" "$binary"
    install -D -m 644 -t "$tree/$name.dist-info/licenses" "$root"/LICENSE-*

    cat >"$tree/$name.dist-info/METADATA" <<TEXT
Metadata-Version: 2.4
Name: tiebeam-cli
Version: $wheel_version
Summary: The command tiebeam, which runs a node or a local cluster, and operates clusters
Author: the Tiebeam authors
License-Expression: MIT OR Apache-2.0
License-File: LICENSE-APACHE
License-File: LICENSE-MIT
Description-Content-Type: text/markdown

The command \`tiebeam\`, without bridges to other Kafka brokers. The package \`tiebeam[dev]\` installs it.
TEXT
    cat >"$tree/$name.dist-info/WHEEL" <<TEXT
Wheel-Version: 1.0
Generator: scripts/wheels.sh
Root-Is-Purelib: false
Tag: py3-none-linux_$(uname -m)
TEXT
    "$TOOLS/bin/wheel" pack --dest-dir "$work/out" "$tree" >/dev/null
}

# Gives that wheel the tag of the oldest systems that have all libraries and symbols of the program.
tag_command() {
    local wheel=("$work"/out/tiebeam_cli-*.whl) tag
    "$TOOLS/bin/auditwheel" show --json "${wheel[0]}" >"$work/audit.json" || fail "auditwheel can't read $binary: $(cat "$work/audit.json")"
    tag=$(audit_field overall_tag)
    [[ $tag == manylinux_* ]] ||
        fail "$binary fits no manylinux system; it needs $(audit_field external_libs); hint: build it without the feature kafka-bridge"
    "$TOOLS/bin/wheel" tags --remove --platform-tag "$tag" "${wheel[0]}" >/dev/null
}

audit_field() {
    python3 -c 'import json, sys; print(json.load(sys.stdin)[sys.argv[1]])' "$1" <"$work/audit.json"
}

[ "$*" = --check ] || [ $# = 2 ] || fail "usage: scripts/wheels.sh BINARY DIRECTORY"
grep -qsxF "$REQUIREMENTS" "$TOOLS/complete" || install_tools
[ "$1" != --check ] || exit 0

[ -x "$1" ] || fail "there is no program $1; hint: make wheels builds it"
binary=$(realpath "$1")
version=$("$binary" --version | awk 'NR == 1 { print $2 }')
grep -qxF "version = \"$version\"" "$root/crates/python/pyproject.toml" || fail "$1 has version $version, and the Python package has another"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$work/out" "$2"

build_package
# Python spells a version such as 1.0.0-rc.1 as 1.0.0rc1.
wheel_version=$(basename "$work"/out/*.whl | cut -d- -f2)
build_command
tag_command
ls "$work/out"
mv "$work"/out/* "$2"
