#!/usr/bin/env bash
# Runs the tests of tiebeam-actor under AddressSanitizer and ThreadSanitizer, in the folder given for build output.
# Both need a nightly compiler, and are skipped without one.
#
#   testbed/suites/code/sanitize.sh OUT [--if-changed]
#
# When all tests pass, a hash of their inputs is written to .ci/sanitized; commit that file. With --if-changed, the tests
# run only if the inputs have another hash.
#
# The pool of short-lived memory is off: the sanitizers see each block's life only if it comes from the allocator.
# ThreadSanitizer does not see into the standard library as it is delivered, so whatever tokio guards by a lock or a
# fence of it is reported as a race. Of the tests with a runtime, those reports count that begin in the folder of unsafe
# code, and in which no count of an `Arc` took part; of the tests of that folder itself, all count.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../../.."
readonly out=${1:?the folder for build output is missing}
readonly host=x86_64-unknown-linux-gnu
readonly record=.ci/sanitized
say() { echo "sanitize: $*"; }

cargo +nightly --version >/dev/null 2>&1 || { say "SKIPPED: no nightly compiler here"; exit 0; }

# Prints a hash of the compiler's version, of all dependencies with their features, and of the files that are tested.
hash_of_inputs() {
    local packages
    packages=$(cargo tree -q --locked -p tiebeam-actor --prefix none --format '{p} {f}' | sed -E 's/ \([^)]*\)//g' | LC_ALL=C sort -u)
    {
        cargo +nightly --version
        echo "$packages"
        grep -o '^tiebeam[a-z-]*' <<<"$packages" | sed 's|.*|crates/*/&/*|' |
            xargs git ls-files -z --cached --others --exclude-standard testbed/suites/code/sanitize.* | LC_ALL=C sort -z | xargs -0 sha256sum
    } | sha256sum | cut -d' ' -f1
}

inputs=$(hash_of_inputs)
if [ "${2:-}" = --if-changed ] && [ "$inputs" = "$(cat "$record" 2>/dev/null)" ]; then
    say "SKIPPED: the tests passed with the same code, dependencies and compiler ($record)"
    exit 0
fi

# The suppressions name inlined functions, and races_in_raw matches file names. Both need debug information.
export CARGO_PROFILE_DEV_DEBUG=line-tables-only

# The tests take seconds, so optimising their dependencies isn't worth the time. The installed nightly compiler may be older
# than the stable one.
run() {
    local sanitizer=$1
    shift
    say "$sanitizer: $*"
    # A backtrace is printed by code that the sanitizers don't see into, and takes seconds.
    RUST_BACKTRACE=0 RUSTFLAGS="-Zsanitizer=$sanitizer -Cunsafe-allow-abi-mismatch=sanitizer --cfg tiebeam_no_pool" \
        cargo +nightly test --ignore-rust-version --locked -q -p tiebeam-actor "$@" --target "$host" --target-dir "$out" \
        --config 'profile.dev.package."*".opt-level=0'
}

# Prints the reports whose accesses are made in the folder of unsafe code.
races_in_raw() {
    awk '
        /WARNING: ThreadSanitizer: data race/ { report = ""; in_raw = 0; counted = 0 }
        { report = report $0 "\n" }
        /^    #[0-2] .*tiebeam-actor\/src\/raw\// { in_raw = 1 }
        /^    #[0-9]+ .*Arc<.*(drop_slow|Drop>::drop)/ { counted = 1 }
        /^SUMMARY: ThreadSanitizer/ { if (in_raw && !counted) { print report; found = 1 } }
        END { exit !found }
    ' "$1"
}

run address --lib --test it
TSAN_OPTIONS="suppressions=$PWD/testbed/suites/code/sanitize.supp history_size=7" run thread --lib
log="$out/thread.log"
TSAN_OPTIONS="suppressions=$PWD/testbed/suites/code/sanitize.supp history_size=7 exitcode=0" run thread --test it >"$log" 2>&1 ||
    { tail -n 50 "$log"; exit 1; }
if races_in_raw "$log"; then exit 1; fi
echo "$inputs" >"$record"
say "no leak, no wrong access, no race"
