#!/usr/bin/env bash
# Hands arbitrary bytes to the named decoders, or to all, each for TIME seconds and with at most 1 GB of memory:
# testbed/fuzz has a target for each, and JOBS of them run at a time (one a core).
# Needs a C++ compiler, and is skipped without one. With a nightly Rust compiler the targets run under AddressSanitizer.
# The corpus and failing inputs are kept in the folder given for build output, and the next run continues from there.
#
#   testbed/fuzz/fuzz.sh OUT TIME [TARGET..]
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"
readonly out=${1:?the folder for build output is missing} seconds=${2:?the number of seconds is missing}
readonly jobs=${JOBS:-$(nproc)}
host=$(rustc -vV | sed -n 's/^host: //p')
shift 2
say() { echo "fuzz: $*"; }

command -v c++ >/dev/null || { say "SKIPPED: no C++ compiler here, which libfuzzer needs"; exit 0; }

targets=("$@")
[ ${#targets[@]} -gt 0 ] || mapfile -t targets < <(sed -n 's/^path = "src\/\(.*\)\.rs"$/\1/p' Cargo.toml)

# What cargo-fuzz passes; for a target, so that build scripts stay as they are. Only the sanitizer needs nightly.
export RUSTFLAGS="-Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 \
    -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
    -Cllvm-args=-sanitizer-coverage-trace-compares -Ccodegen-units=1 --cfg fuzzing"
cargo=(cargo)
if RUSTUP_AUTO_INSTALL=0 cargo +nightly --version >/dev/null 2>&1; then
    cargo+=(+nightly)
    RUSTFLAGS+=" -Zsanitizer=address -Cunsafe-allow-abi-mismatch=sanitizer"
else
    say "no nightly compiler here, so the targets run without AddressSanitizer"
fi
"${cargo[@]}" build --ignore-rust-version --release --locked -q --target "$host" --target-dir "$out" "${targets[@]/#/--bin=}"

fuzz_one() {
    local target=$1 log="$out/$1.log" seeds=()
    mkdir -p "$out/corpus/$target" "$out/artifacts/$target"
    [ -d "seeds/$target" ] && seeds=("seeds/$target")
    local limits=(-timeout=5 -rss_limit_mb=512)
    # A decoder that takes longer than 5 s, or 512 MiB, for some kilobytes is broken as well. Expressions and executions
    # may use all that their limits allow, which is slow with the fuzzer's counters.
    [[ $target == states_* ]] && limits=(-timeout=60 -rss_limit_mb=1000 -dict=seeds/states.dict)
    if "$out/$host/release/$target" "$out/corpus/$target" "${seeds[@]}" -max_total_time="$seconds" "${limits[@]}" \
        -max_len=4096 -print_final_stats=1 -artifact_prefix="$out/artifacts/$target/" >"$log" 2>&1; then
        say "$target: $(sed -n 's/^stat::number_of_executed_units: *//p' "$log") inputs, $(ls "$out/corpus/$target" | wc -l) kept, nothing found"
    else
        say "$target: FOUND SOMETHING; $log ends with:"
        tail -20 "$log"
        return 1
    fi
}
export -f say fuzz_one
export out seconds host
printf '%s\n' "${targets[@]}" | xargs -P "$jobs" -I{} bash -c 'fuzz_one {}' || { say "found something"; exit 1; }
