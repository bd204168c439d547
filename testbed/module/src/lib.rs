//! A module for benchmarks and tests. `scripts/build-modules.sh` builds its versions.

mod account;
mod ledger;
mod probe;

tiebeam::export!(ledger::Ledger, probe::Probe, account::Account);
