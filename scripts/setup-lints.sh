#!/usr/bin/env bash
# Installs the linters of `make verify` into target/tools/lints: ruff and mypy from PyPI, shellcheck from Debian, and cargo-deny.
# Fails if one of them can't be installed, because a check that is skipped would look like one that passed.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
readonly RUFF=0.17.8 MYPY=2.5.0 CARGO_DENY=0.19.0
readonly DIR=$PWD/target/tools/lints APT=$PWD/testbed/harness/tools/apt.sh

fail() {
    echo "setup-lints: $*" >&2
    exit 1
}

install_python_linters() {
    python3 -c 'import ensurepip, venv' 2>/dev/null ||
        "$APT" install python3 python3-venv ca-certificates ||
        fail "install Python 3.11 or newer, with its module venv"
    python3 -m venv --clear "$DIR/python"
    "$DIR/python/bin/pip" install -q --disable-pip-version-check "ruff==$RUFF" "mypy==$MYPY"
    ln -sf python/bin/ruff python/bin/mypy "$DIR"
}

# The version is that of the Debian release. Other systems must bring their own.
install_shellcheck() {
    if command -v apt-get >/dev/null; then
        (cd "$DIR" && "$APT" download shellcheck) || fail "install shellcheck"
        dpkg-deb --fsys-tarfile "$DIR"/shellcheck_*.deb | tar -x -C "$DIR" --strip-components=3 ./usr/bin/shellcheck
        rm "$DIR"/shellcheck_*.deb
    else
        command -v shellcheck >/dev/null || fail "install shellcheck"
        ln -sf "$(command -v shellcheck)" "$DIR"
    fi
}

install_cargo_deny() {
    rm -rf "$DIR/deny"
    testbed/harness/tools/install-cargo-tool.sh "$DIR/deny" cargo-deny "$CARGO_DENY"
    ln -sf deny/bin/cargo-deny "$DIR"
}

# Returns whether a linter runs, and has the version, if one is given.
has() {
    local version
    version=$("$DIR/$1" --version 2>/dev/null) && [[ $version == *"${2:-}"* ]]
}

mkdir -p "$DIR"
{ has ruff "$RUFF" && has mypy "$MYPY"; } || install_python_linters
has shellcheck || install_shellcheck
has cargo-deny "$CARGO_DENY" || install_cargo_deny
