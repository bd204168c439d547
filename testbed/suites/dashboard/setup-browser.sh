#!/usr/bin/env bash
# Installs what `make dashboard` needs beside the rest: Debian's headless browser and its driver.
set -euo pipefail
is_there() { command -v chromedriver >/dev/null && /usr/bin/python3 -c 'import selenium' 2>/dev/null; }
is_there && exit
packages=(chromium chromium-driver python3-selenium)
"$(dirname "$0")/../../harness/tools/apt.sh" install "${packages[@]}"
is_there || { echo "setup-browser: these packages can't be installed: ${packages[*]}" >&2; exit 1; }
