//! The subsystem that runs declared bridges.
