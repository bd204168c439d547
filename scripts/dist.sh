#!/usr/bin/env bash
# Packs a program as a release publishes it: an archive, a Debian package, the image tiebeam:VERSION, two wheels, and checksums.
#
#   scripts/dist.sh BINARY WHEEL_BINARY DIRECTORY
#   scripts/dist.sh --check     only says whether this machine has the tools, so that no build is in vain
#
# All need the libraries against which the program was linked, so build on the oldest system that they must run on.
# WHEEL_BINARY is the program for scripts/wheels.sh.
set -euo pipefail
umask 022
root=$(cd "$(dirname "$0")/.." && pwd)

fail() { echo "error: $*" >&2; exit 1; }

check_tools() {
    command -v dpkg-shlibdeps >/dev/null || fail "dpkg-shlibdeps is missing; hint: on Debian or Ubuntu, install dpkg-dev"
    pkg-config --exists openssl || fail "the Kafka bridge needs the headers of OpenSSL; hint: install libssl-dev and pkg-config"
    docker version >/dev/null 2>&1 || fail "no Docker Engine answers; hint: start it, or look whether you may use it"
    "$root/scripts/wheels.sh" --check
}

# Writes the files of the archive, from which the package and the image take theirs.
collect() {
    mkdir -p "$files/completions"
    strip -o "$files/tiebeam" "$binary"
    "$binary" completions bash >"$files/completions/tiebeam.bash"
    "$binary" completions fish >"$files/completions/tiebeam.fish"
    "$binary" completions zsh >"$files/completions/_tiebeam"
    install -m 644 -t "$files" "$root"/LICENSE-* "$root/README.md"
    install -D -m 644 -t "$files/systemd" "$root"/cluster/systemd/*
    install -D -m 644 -t "$files/configs" "$root"/configs/*.toml
    collect_source
}

# `tiebeam new --language rust` copies the crates that a project needs from these sources.
collect_source() {
    mkdir "$files/source"
    tar -c -C "$root" --mode=u=rwX,go=rX --anchored --no-wildcards-match-slash --exclude=crates/{dev,python,node/tiebeam-demo} \
        --exclude={'crates/tiebeam*','crates/*/tiebeam-*'}/{examples,target,tests,'LICENSE-*'} \
        Cargo.toml LICENSE-APACHE LICENSE-MIT rustfmt.toml crates | tar -x --no-same-owner -C "$files/source"
}

# Prints the packages whose libraries the program needs. The tool insists on the control file of a source package.
library_packages() {
    install -D /dev/null "$work/debian/control"
    (cd "$work" && dpkg-shlibdeps --warnings=0 -O "$files/tiebeam") | sed 's/^shlibs:Depends=//'
}

build_package() {
    local tree=$work/package libraries
    # For Debian, a tilde makes a version such as 1.0.0-rc.1 older than 1.0.0.
    local package_version=${version/-/\~}
    install -D "$files/tiebeam" "$tree/usr/bin/tiebeam"
    install -D -m 644 -t "$tree/lib/systemd/system" "$files/systemd/tiebeam.service"
    sed -i 's|/usr/local/bin/|/usr/bin/|' "$tree/lib/systemd/system/tiebeam.service"
    install -D -m 644 "$files/systemd/sysusers.conf" "$tree/usr/lib/sysusers.d/tiebeam.conf"
    install -D -m 644 "$files/systemd/sysctl.conf" "$tree/usr/lib/sysctl.d/30-tiebeam.conf"
    install -D -m 644 "$files/completions/tiebeam.bash" "$tree/usr/share/bash-completion/completions/tiebeam"
    install -D -m 644 -t "$tree/usr/share/fish/vendor_completions.d" "$files/completions/tiebeam.fish"
    install -D -m 644 -t "$tree/usr/share/zsh/vendor-completions" "$files/completions/_tiebeam"
    install -D -m 644 -t "$tree/usr/share/doc/tiebeam/examples" "$files"/configs/*
    install -d "$tree/usr/share/tiebeam"
    cp -r "$files/source" "$tree/usr/share/tiebeam/source"
    cat "$files"/LICENSE-* >"$tree/usr/share/doc/tiebeam/copyright"
    install -D -t "$tree/DEBIAN" "$root"/cluster/debian/{postinst,prerm}
    libraries=$(library_packages)
    sed "s/@VERSION@/$package_version/; s/@ARCHITECTURE@/$architecture/; s/@LIBRARIES@/$libraries/; s/@KIB@/$(du -sk "$tree" | cut -f1)/" \
        "$root/cluster/debian/control" >"$tree/DEBIAN/control"
    dpkg-deb --root-owner-group -Zzstd --build "$tree" "$work/out/tiebeam_${version}_$architecture.deb" >/dev/null
}

check_tools
[ "${1:-}" != --check ] || exit 0
[ $# = 3 ] || fail "usage: scripts/dist.sh BINARY WHEEL_BINARY DIRECTORY"
[ -x "$1" ] || fail "there is no program $1; hint: make dist builds it"
binary=$(realpath "$1")
version=$("$binary" --version | awk 'NR == 1 { print $2 }')
grep -qxF "version = \"$version\"" "$root/Cargo.toml" || fail "$1 has version $version, and the sources that are packed with it have another"
architecture=$(dpkg --print-architecture)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
files=$work/files
mkdir -p "$work/out" "$3"

"$root/scripts/wheels.sh" "$2" "$work/out" >/dev/null
collect
tar -czf "$work/out/tiebeam-v$version-linux-$architecture.tar.gz" --owner=0 --group=0 -C "$files" \
    tiebeam LICENSE-APACHE LICENSE-MIT README.md completions configs source systemd
build_package
"$root/scripts/image.sh" --with-libraries "$files/tiebeam" "tiebeam:$version"
(cd "$work/out" && sha256sum tiebeam* | tee SHA256SUMS)
mv "$work"/out/* "$3"
