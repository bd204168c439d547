#!/usr/bin/env bash
# Runs one tier of the tests with cargo-nextest, or only compiles the tests. .config/nextest.toml says which tests are in which tier.
#
#   scripts/test.sh quick|slow [OPTIONS OF cargo nextest run]
#   scripts/test.sh python [OPTIONS OF pytest]
#   scripts/test.sh build [OPTIONS OF cargo build]
#
# The Makefile sets FEATURES. With TEST_BUILD=whole the quick tier uses the build of the slow one, so that both tiers need one build.
set -euo pipefail
cd "$(dirname "$0")/.."
readonly command=${1:?usage: scripts/test.sh quick|slow|python|build [OPTIONS]}
shift

# These packages need a large library, or enable features that do.
readonly INTEGRATIONS=(cli docker graph onnx operator rabbitmq schema-registry schemas wasm)
# No time limit of nextest applies to documentation tests. This one is for all of them together.
readonly DOC_TESTS_LIMIT=15m
readonly PROGRAM=${CARGO_TARGET_DIR:-target}/debug/tiebeam

fail() {
    echo "error: $*" >&2
    exit 2
}

whole=(--features "${FEATURES:?run this script through make}")
light=(--features "tiebeam/node,tiebeam/protobuf" --package xtask)
for crate in crates/tiebeam* crates/*/tiebeam-*; do
    [[ " ${INTEGRATIONS[*]} " == *" ${crate##*/tiebeam-} "* ]] || light+=(--package "${crate##*/}")
done

# Tests wait for timers much of the time, so more of them run at once than there are processors.
export NEXTEST_TEST_THREADS=${NEXTEST_TEST_THREADS:-$((3 * $(nproc)))}
# Many tests panic on purpose. On a busy machine, printing a backtrace blocks a node's worker until its connections time out.
export RUST_BACKTRACE=${TEST_BACKTRACE:-0}
# A nextest that is installed already comes first.
export PATH=$PATH:$PWD/target/tools/nextest/bin

# Builds the tests, and the two examples that they start as programs. The tests of the crate `tiebeam` contain the other examples as
# modules; as programs, each would link a whole node.
build() {
    cargo build --locked --tests --example durable_cart --example getting_started "$@"
}

# Sets `examples`, `python` and `status`. The tests in Python wait for nodes much of the time, so they run beside the examples.
test_examples_and_python() {
    local report
    report=$(mktemp)
    scripts/test-python.sh "$PROGRAM" >"$report" 2>&1 &
    local pid=$!
    # Background jobs don't get Ctrl-C.
    trap 'kill "$pid"; exit 130' HUP INT TERM

    examples=passed
    testbed/harness/tools/time-limit.sh "$DOC_TESTS_LIMIT" cargo test --locked --doc --no-fail-fast "${whole[@]}" || examples=FAILED

    python=passed
    wait "$pid" || case $? in
        3) python="were skipped, because no Python for them is installed" ;;
        *) python=FAILED ;;
    esac
    trap - HUP INT TERM
    cat "$report"
    rm "$report"

    if [ "$examples" = FAILED ] || [ "$python" = FAILED ]; then status=1; fi
}

case $command in
build)
    build "${whole[@]}" "$@"
    ;;
quick)
    case ${TEST_BUILD:-light} in
    light) packages=("${light[@]}") ;;
    whole) packages=("${whole[@]}") ;;
    *) fail "TEST_BUILD is $TEST_BUILD, and must be light or whole" ;;
    esac
    # Cargo would add that package to those of the tier.
    [[ " $* " != *" -p"* && " $* " != *" --package"* ]] || fail "the quick tier takes no package; hint: -E 'package(NAME)'"
    scripts/setup-tests.sh quick
    build "${packages[@]}"
    status=0
    cargo nextest run --locked --tests "${packages[@]}" --profile tiers "$@" || status=$?
    cat <<TEXT

Left to \`make test-slow\`:
  - the tests of these packages: ${INTEGRATIONS[*]/#/tiebeam-}
  - the tests that need one of their libraries, Erlang, Prometheus, or the clients of Kafka or AWS
  - the long tests of clusters and of the simulator, which .config/nextest.toml lists
  - the examples in the documentation
  - the tests of the Python package
TEXT
    exit "$status"
    ;;
slow)
    # Nextest would add that filter's tests to the whole tier.
    [[ " $* " != *" -E"* && " $* " != *" --filterset"* ]] || fail "the slow tier takes no filterset; hint: give a part of a test's name"
    scripts/setup-tests.sh
    build "${whole[@]}"
    status=0
    # Options select or configure tests of nextest, which runs neither documentation tests nor those in Python.
    examples="were skipped, because options were given"
    python=$examples
    [ $# != 0 ] || test_examples_and_python
    cargo nextest run --locked --tests "${whole[@]}" --profile tiers --ignore-default-filter -E 'not default()' "$@" || status=$?
    [ $# != 0 ] || PYTHONPATH=testbed python3 -m unittest --quiet harness.test_harness || status=1
    echo "The examples in the documentation $examples."
    echo "The tests of the Python package $python."
    exit "$status"
    ;;
python)
    scripts/setup-tests.sh python
    build "${whole[@]}"
    scripts/test-python.sh "$PROGRAM" "$@"
    ;;
*)
    fail "unknown command $command; hint: use quick, slow, python or build"
    ;;
esac
