#!/usr/bin/env bash
# Installs what hosted-site.py needs: PostgreSQL and Pebble from Debian, and Django's libraries into target/tools/site. Needs root.
set -euo pipefail
cd "$(dirname "$0")/../../.."

if [ ! -x /usr/lib/postgresql/15/bin/postgres ] || ! command -v pebble >/dev/null || ! command -v curl >/dev/null; then
    testbed/harness/tools/apt.sh install postgresql-15 pebble curl
fi

if [ ! -d target/tools/site ]; then
    rm -rf target/tools/site.partial
    python3 -m pip install -q --disable-pip-version-check --no-compile --target target/tools/site.partial 'django>=5,<6' gunicorn psycopg
    mv target/tools/site.partial target/tools/site
fi
