//! Runs the program as `cargo xtask` does.

use std::process::Command;

#[test]
fn files_of_a_release_are_not_written_again() {
    let output = Command::new(env!("CARGO_BIN_EXE_xtask")).args(["release", "1ddd6b3"]).output().unwrap();

    assert!(!output.status.success());
    assert_eq!(output.stderr, b"error: 1ddd6b3 has its files already, and they are never changed\n");
}
