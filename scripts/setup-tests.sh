#!/usr/bin/env bash
# Installs the programs that the tests need. If one can't be installed, prints which tests are skipped and why.
#
#   scripts/setup-tests.sh [quick|python|kafka]      only what `make test` or `make test-python` needs, or only the clients of Kafka
set -euo pipefail
cd "$(dirname "$0")/.."
readonly NEXTEST=0.9.132 PYTHON_OLDEST=3.11 APT=$PWD/testbed/harness/tools/apt.sh
say() { echo "setup-tests: $*"; }

# Installs Python unless it can make virtual environments already. Debian has that part in a package of its own.
ensure_python() {
    python3 -c 'import ensurepip, venv' >/dev/null 2>&1 || "$APT" install python3 python3-venv ca-certificates
}

# Installs what the tests need to cut the network between nodes. Only root can run these tests.
ensure_network_tools() {
    [ "$(id -u)" = 0 ] || return 1
    { command -v iptables && command -v ip && command -v unshare; } >/dev/null || "$APT" install iptables iproute2 util-linux || return 1
    unshare --net true 2>/dev/null
}

# Fetches Prometheus and its tool alone: the whole package would start a server.
fetch_prometheus() {
    local dir
    dir=$(mktemp -d)
    if (cd "$dir" && "$APT" download prometheus); then
        mkdir -p target/tools
        dpkg-deb --fsys-tarfile "$dir"/prometheus_*.deb | tar -x -C target/tools --strip-components=3 ./usr/bin/promtool ./usr/bin/prometheus
    fi
    rm -r "$dir"
    [ -x target/tools/promtool ] && [ -x target/tools/prometheus ]
}

# Installs clients of Kafka from PyPI where nothing else sees them.
install_kafka_clients() {
    local dir=target/tools/kafka-clients
    ensure_python || return 1
    python3 -m venv "$dir" >/dev/null 2>&1 || { say "python3 can't make a virtual environment"; return 1; }
    "$dir/bin/pip" install -q --disable-pip-version-check \
        'confluent-kafka>=2.6,<3' 'kafka-python>=2.1,<4' 'aiokafka>=0.12,<1' \
        lz4 python-snappy zstandard >"$dir/install.log" 2>&1 || { say "pip can't install them: see $dir/install.log"; return 1; }
    touch "$dir/complete"
}

# Installs the SDK and the command line of AWS, which only the tests of the Step Functions API use, in a directory of their own.
fetch_aws_sdk() {
    ensure_python || return 1
    mkdir -p target/tools
    if python3 -m venv target/tools/aws >/dev/null 2>&1 &&
        target/tools/aws/bin/pip install -q --disable-pip-version-check boto3 awscli >/dev/null 2>&1; then
        return 0
    fi
    say "pip can't install boto3 and awscli"
    rm -rf target/tools/aws
    return 1
}

# Installs the API models of AWS from the time of the recordings of TestState. Newer ones have other limits.
fetch_aws_models() {
    target/tools/aws/bin/pip install -q --disable-pip-version-check --no-deps --no-compile \
        --target target/tools/aws-models botocore==1.41.4 >/dev/null 2>&1
}

# Installs a Python of conda-forge, the newest that fits the given requirement.
fetch_python() {
    command -v micromamba >/dev/null || { say "no micromamba here to install $2"; return 1; }
    micromamba create -q -y -p "$1" -c conda-forge "$2" pip >/dev/null 2>&1 || { say "micromamba can't install $2"; return 1; }
}

# Installs the `oldest` or the `newest` Python for the tests of the Python package, with the libraries that they use.
install_python_for_tests() {
    local dir=$PWD/target/tools/python-$1
    rm -rf "$dir"
    case $1 in
    oldest) "python$PYTHON_OLDEST" -m venv "$dir" >/dev/null 2>&1 || { rm -rf "$dir" && fetch_python "$dir" "python=$PYTHON_OLDEST"; } ;;
    newest) fetch_python "$dir" python ;;
    esac || return 1

    "$dir/bin/python" -m pip install -q --disable-pip-version-check --only-binary :all: pytest pydantic >"$dir/install.log" 2>&1 ||
        { say "pip can't install pytest and pydantic: see $dir/install.log"; return 1; }
    touch "$dir/complete"
}

ensure_pythons_for_tests() {
    local name
    for name in oldest newest; do
        if [ -e "target/tools/python-$name/complete" ] || install_python_for_tests "$name"; then
            say "$("target/tools/python-$name/bin/python" --version) is there"
        else
            say "SKIPPED: the tests of the Python package on the $name Python; the rest runs"
        fi
    done
}

if [ "${1:-}" = python ]; then
    ensure_pythons_for_tests
    exit 0
fi

if [ "${1:-}" = kafka ]; then
    [ -e target/tools/kafka-clients/complete ] || install_kafka_clients
    exit
fi

command -v cargo >/dev/null || { say "cargo is missing: install Rust 1.100 or newer" >&2; exit 1; }
command -v cc >/dev/null || { say "no C compiler: install gcc, ring and zstd are built with it" >&2; exit 1; }

ensure_python || say "Python 3 with its module venv is missing: the tests of ports and of deployed programs need python3"
# The first nextest on this path is the one that runs. It refuses the project's configuration if it is too old.
if PATH=$PATH:target/tools/nextest/bin command -v cargo-nextest >/dev/null ||
    testbed/harness/tools/install-cargo-tool.sh "$PWD/target/tools/nextest" cargo-nextest "$NEXTEST"; then
    say "cargo-nextest is there"
else
    say "cargo-nextest can't be installed, and no test runs without it" >&2
    exit 1
fi
# Otherwise an old one would be refused only after the build.
report=$(PATH=$PATH:$PWD/target/tools/nextest/bin cargo nextest show-config version 2>&1) || { say "$report" >&2; exit 1; }
[ "${1:-}" != quick ] || exit 0

ensure_pythons_for_tests
if command -v erl >/dev/null || "$APT" install erlang-base; then
    say "erl is there"
else
    say "SKIPPED: the comparison with real OTP, which needs erl (tests/oracle of tiebeam-actor); the rest runs"
fi
# After erlang, whose installation fetches the lists of packages where there are none.
if command -v prometheus >/dev/null || [ -x target/tools/prometheus ] || fetch_prometheus; then
    say "Prometheus is there"
else
    say "SKIPPED: whether Prometheus reads a node's metrics, which needs its package; the rest runs"
fi
if [ -e target/tools/kafka-clients/complete ] || install_kafka_clients; then
    say "clients of Kafka are there"
else
    say "SKIPPED: whether Kafka's own clients work with topics, which needs python3 and PyPI; the rest runs"
fi
if command -v kcat >/dev/null || "$APT" install kcat; then
    say "kcat is there"
else
    say "SKIPPED: whether kcat works with topics, which needs Debian's kcat; the rest runs"
fi
if command -v pebble >/dev/null || "$APT" install pebble; then
    say "Pebble is there"
else
    say "SKIPPED: whether the cluster obtains certificates by ACME, which needs Debian's pebble; the rest runs"
fi
if [ -x target/tools/aws/bin/python3 ] || fetch_aws_sdk; then
    say "the SDK of AWS is there"
else
    say "SKIPPED: whether the SDK and the command line of AWS work with a node, which needs boto3 and awscli; the rest runs"
fi
if [ -d target/tools/aws-models/botocore/data ] || fetch_aws_models; then
    say "the API models of AWS are there"
else
    say "SKIPPED: mocks against the API models of AWS, which need botocore; with ASL_CASES set, the cases of TestState fail"
fi
[ -n "${ASL_CASES:-}" ] || say "SKIPPED: the recorded executions of AWS Step Functions, since ASL_CASES names no folder; the rest runs"
say "SKIPPED: containers on a real Docker Engine, which make test-integrations runs; the rest runs"
if ensure_network_tools; then
    say "iptables and ip are there"
else
    say "SKIPPED: faults of the network, which need root with the right to make network namespaces, ip and iptables; the rest runs"
fi
