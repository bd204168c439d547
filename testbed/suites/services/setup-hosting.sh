#!/usr/bin/env bash
# Installs what hosting-test.py deploys into target/tools/hosting: JupyterLab from PyPI, and Redis and a registry from Debian.
set -euo pipefail
cd "$(dirname "$0")/../../.."
readonly APT=$PWD/testbed/harness/tools/apt.sh

testbed/suites/dashboard/setup-browser.sh
mkdir -p target/tools/hosting/bin
cd target/tools/hosting

# The packages redis-server and docker-registry would start their daemons, so neither is installed.
if [ ! -x bin/docker-registry ] || [ ! -x bin/redis-server ] || ! command -v htpasswd >/dev/null; then
    "$APT" install redis-tools apache2-utils
    ln -sf /usr/bin/redis-check-rdb bin/redis-server
    "$APT" download docker-registry
    dpkg-deb --fsys-tarfile docker-registry_*.deb | tar -x --strip-components 2 ./usr/bin/docker-registry
    rm docker-registry_*.deb
fi

if [ ! -d lab ]; then
    rm -rf lab.partial
    python3 -m pip install -q --disable-pip-version-check --no-compile --target lab.partial 'jupyterlab>=4,<5'
    mv lab.partial lab
fi
