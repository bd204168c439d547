#!/usr/bin/env bash
# Builds the two programs of `make dist` with link-time and profile-guided optimisation.
#
#   scripts/build-published.sh DIRECTORY      writes tiebeam, and tiebeam-for-wheel without the Kafka bridge
#
# It builds an instrumented program, lets it run the benchmarks and the demo, and builds again with the recorded profile.
# Both programs must then pass the demo.
# Without the tools for a profile, it says which are missing and builds without a profile. With REQUIRE_PROFILE=1 it fails instead.
#
# LLVM_PROFDATA names an llvm-profdata of the compiler's LLVM version. The default is that of `rustup component add llvm-tools`.
set -euo pipefail
cd "$(dirname "$0")/.."
readonly directory=${1:?usage: scripts/build-published.sh DIRECTORY}

host=$(rustc --print host-tuple)
readonly profdata=${LLVM_PROFDATA:-$(rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata}
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
readonly program=$target/$host/published/tiebeam
readonly counts=$target/profile-guided/counts
readonly profile=$target/profile-guided/tiebeam.profdata

say() { echo "build-published: $*" >&2; }

# Builds the command with one more flag for the compiler. With --target, build scripts and macros don't get the flag.
build() {
    local flag=$1
    shift
    RUSTFLAGS="${RUSTFLAGS:-} $flag" cargo build --locked --profile published --target "$host" --bin tiebeam -p tiebeam-cli "$@"
}

# Prints a line for each missing tool.
missing_tools() {
    command -v "$profdata" >/dev/null || echo "$profdata is missing; hint: rustup component add llvm-tools"
    command -v wrk >/dev/null || echo "wrk is missing; hint: install the package wrk"
    [ -x /usr/sbin/nginx ] || echo "nginx is missing; hint: install the package nginx"
    scripts/setup-tests.sh kafka >&2 || echo "the clients of Kafka can't be installed"
    testbed/suites/modules/build-modules.sh >&2 || echo "the benchmark's module can't be built"
}

run_demo() {
    "$program" demo --exit --free-ports --dir "$target/profile-guided/demo" "$@" >/dev/null
}

# The compiler optimises for size what doesn't run here, so each kind of load belongs in this function.
record_profile() {
    rm -rf "$counts"
    testbed/bench/command/bench-command.py "$program" --alone --rounds 1 --seconds 3 \
        --only keys queues durable services workflows records kafka >/dev/null
    run_demo --chaos none
    "$profdata" merge --output "$profile" "$counts"
}

missing=$(missing_tools)
if [ -z "$missing" ]; then
    build "-Cprofile-generate=$counts" --features kafka-bridge
    record_profile
    guidance=-Cprofile-use=$profile
else
    say "$missing"
    [ "${REQUIRE_PROFILE:-}" != 1 ] || exit 1
    say "building without a profile"
    guidance=
fi

build "$guidance" --features kafka-bridge
run_demo
install -D "$program" "$directory/tiebeam"

# A profile names functions with a hash of their dependencies' features. Naming the bridge keeps those, and links nothing of it.
# Only tiebeam-node and the crates above it get other names, and so no profile.
build "$guidance" -p tiebeam-kafka-mirror --features tiebeam-kafka-mirror/librdkafka
run_demo
install -D "$program" "$directory/tiebeam-for-wheel"
