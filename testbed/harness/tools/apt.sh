#!/usr/bin/env bash
# Installs packages of Debian, or downloads them to the working directory. It updates the package lists if that is needed.
#
#   testbed/harness/tools/apt.sh install|download PACKAGE..
#
# Suites install their parts at the same time, and apt-get fails while another one runs. So the calls of this script take turns.
set -euo pipefail

fail() {
    echo "error: $*" >&2
    exit 1
}

[ $# -ge 2 ] || fail "usage: apt.sh install|download PACKAGE.."
readonly verb=$1 packages=("${@:2}")
command -v apt-get >/dev/null || fail "there is no apt-get to $verb ${packages[*]}"

root=()
[ "$(id -u)" = 0 ] || root=(sudo -n)

# Programs that apt-get starts don't inherit the lock. On this run level, a package starts no service.
in_turn=(flock --close /etc/apt env DEBIAN_FRONTEND=noninteractive RUNLEVEL=1 apt-get -qq -o DPkg::Lock::Timeout=300)

case $verb in
install) get=("${root[@]}" "${in_turn[@]}" install -y --no-install-recommends) ;;
download) get=("${in_turn[@]}" download) ;;
*) fail "unknown command $verb; hint: use install or download" ;;
esac

# The lists are empty on a fresh machine, and may be outdated on another.
if "${get[@]}" "${packages[@]}" >/dev/null 2>&1; then exit 0; fi

"${root[@]}" true || fail "neither root nor sudo without a password to $verb ${packages[*]}"
# One source that doesn't answer fails the update, and the others may still have the packages.
"${root[@]}" "${in_turn[@]}" update >/dev/null || true
"${get[@]}" "${packages[@]}" >/dev/null || fail "apt-get can't $verb ${packages[*]}"
