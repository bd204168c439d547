#!/usr/bin/env bash
# Checks what `make dist` wrote. Installs the package on a minimal Debian without Rust, and runs its service's command and the demo.
#
#   testbed/suites/release/package-test.sh DIRECTORY [OPTIONS OF tiebeam demo]
#
# It needs root, Docker, and a Debian machine, from whose sources it takes the system and the package's dependencies.
set -euo pipefail
dist=$(realpath "${1:?usage: package-test.sh DIRECTORY [OPTIONS OF tiebeam demo]}")
shift
system=$(mktemp -d)
trap 'rm -rf --one-file-system "$system"' EXIT

# Runs a shell script in the new system. Its processes end with it, and it has loopback alone.
inside() {
    # shellcheck disable=SC2016 # the inner shell expands them
    unshare --net --pid --fork --kill-child --mount-proc="$system/proc" sh -ec \
        'ip link set lo up; exec chroot "$0" env -i HOME=/root PATH=/usr/sbin:/usr/bin bash -ec "$1"' "$system" "$1"
}

create_system() {
    local mirror release
    command -v debootstrap >/dev/null || "$(dirname "$0")/../../harness/tools/apt.sh" install debootstrap
    release=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
    # shellcheck disable=SC2016 # apt expands it
    mirror=$(apt-get indextargets --format '$(REPO_URI)' "Codename: $release" "Origin: Debian" | sed -n 1p)
    chmod 755 "$system"
    debootstrap --variant=minbase "$release" "$system" "$mirror"
    # A mirror or its proxy may need this machine's settings and authorities.
    cp -r /etc/apt/apt.conf.d "$system/etc/apt/"
    install -D -m 644 -t "$system/etc/ssl/certs" /etc/ssl/certs/ca-certificates.crt
    echo "127.0.0.1 localhost" >"$system/etc/hosts"
}

cd "$dist"
sha256sum --check --quiet SHA256SUMS
package=$(grep -o '[^ ]*\.deb$' SHA256SUMS)
archive=$(grep -o '[^ ]*\.tar\.gz$' SHA256SUMS)
create_system >/dev/null
cp "$package" "$system/tmp/tiebeam.deb"
chroot "$system" sh -ec 'apt-get update -qq; DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends /tmp/tiebeam.deb' >/dev/null
inside 'if command -v cargo cc; then exit 1; fi'
echo "right: the package installs on a system without compilers"

tar -xzOf "$archive" tiebeam | cmp - "$system/usr/bin/tiebeam"
version=$(inside 'tiebeam --version' | awk 'NR == 1 { print $2 }')
[ "$(docker run --rm --network none "tiebeam:$version" --version)" = "$(inside 'tiebeam --version')" ]
echo "right: the archive has the same program, and the image runs that version"

inside '. /usr/share/bash-completion/completions/tiebeam; complete -p tiebeam >/dev/null; systemd-analyze verify tiebeam.service'
echo "right: bash takes the completions, and systemd the unit"

start=$(sed -n 's/^ExecStart=//p' "$system/lib/systemd/system/tiebeam.service")
inside "
    cd /root
    tiebeam cluster init --name solo --mounted-at /var/lib/tiebeam --cores 1=localhost
    install -o tiebeam -g tiebeam -m 600 nodes/*/* /var/lib/tiebeam/
    cd /var/lib/tiebeam
    setpriv --reuid tiebeam --regid tiebeam --init-groups $start 2>/tmp/node.log &
    timeout 120 sh -c 'until tiebeam kv put greeting hello 2>/dev/null; do sleep 1; done' || { cat /tmp/node.log >&2; exit 1; }
" >/dev/null
echo "right: the unit's command runs a node as the user tiebeam"

inside "cd /root; DEMO_EXIT=1 tiebeam demo $*"
echo "right: the demo is exact"

inside 'dpkg --install /tmp/tiebeam.deb; dpkg --purge tiebeam; test ! -e /usr/bin/tiebeam; test -d /var/lib/tiebeam/data' >/dev/null
echo "right: the data outlasts an upgrade and a purge"
