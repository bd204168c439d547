#!/usr/bin/env bash
# Builds the container image from a static binary, that of the operator if it is called tiebeam-operator. Needs Docker and no registry.
#
#   scripts/image.sh BINARY [IMAGE]
set -euo pipefail

fail() { echo "error: $*" >&2; exit 1; }

binary=${1:?usage: scripts/image.sh BINARY [IMAGE]}
image=${2:-tiebeam:latest}
here=$(cd "$(dirname "$0")/.." && pwd)

[ -f "$binary" ] || fail "there is no binary $binary; hint: make image builds it"
if readelf -lW "$binary" | grep -q 'program interpreter'; then
    fail "$binary needs libraries, and the image has none; hint: build it with -C target-feature=+crt-static, as make image does"
fi
"$binary" --version >/dev/null || fail "$binary doesn't run; hint: build it on a system with glibc 2.36 or newer"
docker version >/dev/null 2>&1 || fail "no Docker Engine answers; hint: start it, or look whether you may use it"

context=$(mktemp -d)
trap 'rm -rf "$context"' EXIT
mkdir "$context/data"
program=tiebeam dockerfile=Dockerfile
[ "${binary##*/}" != tiebeam-operator ] || program=tiebeam-operator dockerfile=Dockerfile.operator
strip -o "$context/$program" "$binary"
# The directory of mktemp is for its owner alone, and so would be the files in the image.
chmod 755 "$context/$program" "$context/data"
docker build --quiet --file "$here/cluster/$dockerfile" --tag "$image" "$context" >/dev/null
echo "image $image: $(($(docker image inspect --format '{{.Size}}' "$image") / 1000000)) MB"
