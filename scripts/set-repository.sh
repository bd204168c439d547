#!/usr/bin/env bash
# Fills in the address of the repository, as in `scripts/set-repository.sh https://github.com/OWNER/tiebeam`: in the manifests
# of the published crates, and in the README's links and dependency, which must also work on crates.io and in the archive.
#
# The release workflow runs this in its checkout. Don't commit the result: a command that is built with an address takes itself
# for a published release, and `tiebeam new` then writes projects that need its version on crates.io.
set -euo pipefail
cd "$(dirname "$0")/.."

if [ $# != 1 ] || ! [[ $1 =~ ^https://[A-Za-z0-9.:-]+/[A-Za-z0-9._~/-]+$ ]]; then
    echo "usage: scripts/set-repository.sh https://HOST/PATH" >&2
    exit 2
fi
url=${1%/}
url=${url%.git}
version=$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"$/\1/p' Cargo.toml)
old=$(sed -n 's/^repository = "\(.*\)"$/\1/p' Cargo.toml)

sed -i "/^repository = /d; /^\[workspace.package\]/a repository = \"$url\"" Cargo.toml
sed -i '/^repository.workspace = /d; /^publish.workspace = true/a repository.workspace = true' \
    crates/tiebeam*/Cargo.toml crates/*/tiebeam-*/Cargo.toml

# A relative link has no colon, and doesn't begin with `#`. Images need the file itself, and other links its page.
[ -z "$old" ] || sed -i -E "s,\]\($old/(raw|blob)/v[^/]*/,](,g" README.md
sed -i -E "s,\]\(([^#:)][^:)]*\.(gif|jpg|png|svg|webp))\),]($url/raw/v$version/\1),g
    s,\]\(([^#:)][^:)]*)\),]($url/blob/v$version/\1),g" README.md
sed -i -E "s,^tiebeam = \{ path = \"[^\"]*\"(.*\}).*,tiebeam = { version = \"$version\"\1," README.md
echo "the repository is $url"
