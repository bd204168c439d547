//! Decides which linters check which files: Python, shell scripts, and crates outside the workspace.
//!
//! Every such file is checked unless `unlinted.txt` lists it.

use std::collections::BTreeSet;
use std::path::Path;

use crate::{Finding, Tree};

/// One path in each line; `#` begins a comment.
const UNLINTED: &str = "crates/dev/xtask/unlinted.txt";

/// The sources of the Python package.
const PACKAGE_SOURCES: &str = "crates/python/src/";
/// The configuration of mypy for these sources, which has none of the exceptions that scripts get.
pub const PACKAGE_CONFIG: &str = "crates/python/pyproject.toml";

/// The paths that each linter checks.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Files<'a> {
    /// All Python.
    pub ruff: Vec<&'a str>,
    /// Python scripts without their tests, which need no annotations.
    pub mypy: Vec<&'a str>,
    /// The modules of the Python package, which mypy checks together.
    pub mypy_package: Vec<&'a str>,
    /// Shell scripts.
    pub shellcheck: Vec<&'a str>,
    /// The manifests of the crates that are a workspace of their own. `make verify` checks the members of the main one.
    pub clippy: Vec<&'a str>,
}

/// Assigns the files of `tree` to linters, by their extension or their `#!` line.
#[must_use]
pub fn files(tree: &Tree) -> Files<'_> {
    let unlinted: BTreeSet<&str> = unlinted(tree).map(|(_, path)| path).collect();
    let mut files = Files::default();
    for (path, text) in tree.texts().filter(|(path, _)| !unlinted.contains(path)) {
        let extension = Path::new(path).extension().unwrap_or_default();
        let interpreter = interpreter(text).unwrap_or_default();
        if extension == "py" || interpreter.starts_with("python") {
            files.ruff.push(path);
            if path.starts_with(PACKAGE_SOURCES) {
                files.mypy_package.push(path);
            } else if !is_test(path) {
                files.mypy.push(path);
            }
        } else if extension == "sh" || matches!(interpreter, "sh" | "bash") {
            files.shellcheck.push(path);
        } else if path.starts_with("testbed/") && path.ends_with("/Cargo.toml") && text.contains("[workspace]") {
            files.clippy.push(path);
        }
    }
    files
}

/// Reports the exempt files that no longer exist, so that a new file can't inherit an exemption with its name.
pub(crate) fn check_exemptions(tree: &Tree) -> Vec<Finding> {
    let missing = unlinted(tree).filter(|(_, path)| !tree.contains(path));
    missing.map(|(line, path)| Finding::line(UNLINTED, line, format!("{path} is gone: remove this line"))).collect()
}

fn unlinted(tree: &Tree) -> impl Iterator<Item = (usize, &str)> {
    (1..).zip(tree.text(UNLINTED).unwrap_or_default().lines()).filter(|(_, line)| !line.starts_with('#'))
}

/// Returns the name of the program in a script's `#!` line.
fn interpreter(text: &str) -> Option<&str> {
    let words = text.lines().next()?.strip_prefix("#!")?.split_whitespace();
    words.filter_map(|word| word.rsplit('/').next()).find(|word| *word != "env" && !word.starts_with('-'))
}

fn is_test(path: &str) -> bool {
    path.split('/').any(|part| part == "tests" || part.starts_with("test_"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_script_and_testbed_crate_is_checked_unless_it_is_exempt() {
        let tree = Tree::of(&[
            (UNLINTED, "# Old.\nscripts/old.py\nscripts/old.sh\ntestbed/old/Cargo.toml\n"),
            ("crates/a/Cargo.toml", "[package]"),
            ("crates/a/src/lib.rs", "#![deny(unsafe_code)]"),
            ("crates/a/tests/client.py", ""),
            ("crates/python/src/a.py", ""),
            ("hooks/push", "#!/bin/sh -e\n"),
            ("hooks/report", "#!/usr/bin/env python3\n"),
            ("scripts/new.py", ""),
            ("scripts/new.sh", ""),
            ("scripts/old.py", ""),
            ("scripts/old.sh", ""),
            ("scripts/test_new.py", ""),
            ("testbed/apart/Cargo.toml", "[workspace]\n[package]\nname = 'apart'"),
            ("testbed/member/Cargo.toml", "[package]\nname = 'member'"),
            ("testbed/old/Cargo.toml", "[workspace]\n[package]\nname = 'old'"),
        ]);
        let expected = Files {
            ruff: vec![
                "crates/a/tests/client.py",
                "crates/python/src/a.py",
                "hooks/report",
                "scripts/new.py",
                "scripts/test_new.py",
            ],
            mypy: vec!["hooks/report", "scripts/new.py"],
            mypy_package: vec!["crates/python/src/a.py"],
            shellcheck: vec!["hooks/push", "scripts/new.sh"],
            clippy: vec!["testbed/apart/Cargo.toml"],
        };
        assert_eq!(files(&tree), expected);
    }

    #[test]
    fn exemption_of_a_missing_file_is_reported() {
        let tree = Tree::of(&[(UNLINTED, "# Old.\na.py\nb.py\n"), ("a.py", "")]);
        assert_eq!(check_exemptions(&tree), [Finding::line(UNLINTED, 3, "b.py is gone: remove this line")]);
    }
}
