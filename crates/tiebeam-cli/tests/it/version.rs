//! What `tiebeam --version` and `tiebeam completions` print.

use std::process::Command;

use crate::EXE;

/// Fails if two builds of one version can't be distinguished. Without git or its history, only the version is printed.
#[test]
fn version_names_the_commit_where_it_is_known() {
    let output = Command::new(EXE).arg("--version").output().unwrap();
    let version = format!("tiebeam {}", env!("CARGO_PKG_VERSION"));
    let git = Command::new("git").args(["rev-parse", "HEAD"]).current_dir(env!("CARGO_MANIFEST_DIR")).output();
    let expected = match git {
        Ok(git) if git.status.success() => format!("{version} ({})\n", &String::from_utf8(git.stdout).unwrap()[..9]),
        _ => format!("{version}\n"),
    };
    assert_eq!(String::from_utf8(output.stdout).unwrap(), expected);
}

/// Fails if a command is missing in the completions.
#[test]
fn completions_know_the_commands() {
    let output = Command::new(EXE).args(["completions", "bash"]).output().unwrap();
    let script = String::from_utf8(output.stdout).unwrap();
    assert!(script.contains("complete -F _tiebeam") && script.contains("dead-letter"), "{script}");
}

#[test]
fn version_is_also_a_command() {
    let printed = |arguments: &[&str]| Command::new(EXE).args(arguments).output().unwrap().stdout;
    assert_eq!(printed(&["version"]), printed(&["--version"]));
    let json: serde_json::Value = serde_json::from_slice(&printed(&["version", "-o", "json"])).unwrap();
    assert_eq!(json["version"], env!("CARGO_PKG_VERSION"));
}
