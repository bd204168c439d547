//! Runs the YAML application of `tiebeam new` on `tiebeam dev`, and has cargo read the one in Rust, whose code the
//! crate `tiebeam` compiles and tests. `crates/python/tests/test_new.py` runs the one in Python.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use tiebeam_testkit::Process;

use crate::EXE;

fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.success(), "{command:?}: {printed}");
    printed
}

#[test]
fn yaml_application_passes_its_own_tests() {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("shop");
    run(Command::new(EXE).args(["new", "--language", "yaml"]).arg(&dir));
    let dev =
        Process::run(Command::new(EXE).args(["dev", "--free-ports", "--cores", "1", "--edges", "0"]).current_dir(&dir));
    dev.until("Ctrl-C stops all nodes");
    let status = run(Command::new(EXE).args(["dev", "status"]).current_dir(&dir));
    let node = status.split_whitespace().find(|word| word.starts_with("http://")).unwrap();
    let path = format!("{}:{}", Path::new(EXE).parent().unwrap().display(), std::env::var("PATH").unwrap());

    let environment = [("TIEBEAM_NODE", node), ("PATH", path.as_str())];
    let printed = run(Command::new("python3").args(["-m", "unittest"]).envs(environment).current_dir(&dir));
    assert!(printed.contains("Ran 2 tests"), "{printed}");
    run(Command::new(EXE).args(["diff", "."]).envs(environment).current_dir(&dir));
}

/// Fails if the project names a path outside itself, lacks a crate, or leaves the versions of the release.
#[test]
fn rust_application_resolves_after_a_move_with_the_versions_of_the_release() {
    let parent = tempfile::tempdir().unwrap();
    run(Command::new(EXE).args(["new", "shop", "--language", "rust"]).current_dir(&parent));
    let dir = parent.path().canonicalize().unwrap().join("moved");
    std::fs::rename(parent.path().join("shop"), &dir).unwrap();
    let seed = locked_dependencies(&dir);

    let cargo = |arguments: &[&str]| run(Command::new(env!("CARGO")).args(arguments).current_dir(&dir));
    cargo(&["update", "--workspace", "--offline"]);
    let resolved = locked_dependencies(&dir);
    assert!(resolved.iter().any(|package| package.starts_with("openraft ")), "{resolved:?}");
    assert_eq!(resolved.difference(&seed).next(), None);

    // This loads the crates of all features.
    let vendored = ["metadata", "--format-version=1", "--no-deps", "--manifest-path=vendor/tiebeam/Cargo.toml"];
    for metadata in [cargo(&vendored), cargo(&vendored[..3])] {
        let metadata: serde_json::Value = serde_json::from_str(&metadata).unwrap();
        let packages = metadata["packages"].as_array().unwrap();
        let dependencies = packages.iter().flat_map(|package| package["dependencies"].as_array().unwrap());
        let paths: Vec<_> = dependencies.filter_map(|dependency| dependency["path"].as_str()).collect();
        assert!(!paths.is_empty());
        assert_eq!(paths.iter().find(|path| !Path::new(path).starts_with(&dir)), None);
    }
}

/// Returns the name and version of each package from a registry in the project's lock file.
fn locked_dependencies(project: &Path) -> BTreeSet<String> {
    let lock: toml::Table = std::fs::read_to_string(project.join("Cargo.lock")).unwrap().parse().unwrap();
    let packages = lock["package"].as_array().unwrap().iter().filter(|package| package.get("source").is_some());
    packages.map(|package| format!("{} {}", package["name"].as_str().unwrap(), package["version"])).collect()
}
