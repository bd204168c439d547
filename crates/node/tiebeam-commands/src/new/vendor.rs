//! Copies the crate `tiebeam` and the crates that it needs into a project, as a workspace of their own.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context as _, Result};
use toml::{Table, Value};

/// Where a project keeps the copy.
pub(super) const DIR: &str = "vendor/tiebeam";

/// The directory of the crate `tiebeam`, below the root of the sources.
pub(super) const MAIN_CRATE: &str = "crates/tiebeam";

/// The files of the root that are copied as they are. With the last, `cargo fmt --all` leaves the copy unchanged.
const ROOT_FILES: [&str; 3] = ["LICENSE-APACHE", "LICENSE-MIT", "rustfmt.toml"];

/// The entries of a crate's directory that no dependent needs. The licences are links to those of the root.
const SKIPPED: [&str; 6] = ["LICENSE-APACHE", "LICENSE-MIT", "benches", "examples", "target", "tests"];

/// Returns the version of the sources in `root`; none if it has no sources of Tiebeam.
pub(super) fn version(root: &Path) -> Option<String> {
    if !root.join(MAIN_CRATE).is_dir() {
        return None;
    }
    let manifest = read_manifest(root).ok()?;
    let version = manifest.get("workspace")?.get("package")?.get("version")?;
    version.as_str().map(str::to_owned)
}

/// Copies the crates of all features, so that the project can enable more of them later.
pub(super) fn copy(root: &Path, to: &Path) -> Result<()> {
    let Some(Value::Table(workspace)) = read_manifest(root)?.remove("workspace") else {
        anyhow::bail!("{} is no workspace", root.display());
    };

    let mut members = BTreeSet::new();
    let mut pending = vec![MAIN_CRATE.to_owned()];
    while let Some(member) = pending.pop() {
        if members.contains(&member) {
            continue;
        }
        let dependencies = copy_crate(&root.join(&member), &to.join(&member))?;
        pending.extend(dependencies.iter().filter_map(|name| member_dir(&workspace, name)));
        members.insert(member);
    }

    for file in ROOT_FILES {
        copy_tree(&root.join(file), &to.join(file))?;
    }
    write_manifest(to, &root_manifest(workspace, members))
}

/// Copies one crate without its tests and examples, and returns the names of its dependencies.
fn copy_crate(from: &Path, to: &Path) -> Result<BTreeSet<String>> {
    let mut manifest = read_manifest(from)?;
    let dependencies = dependency_names(&manifest);
    remove_tests(&mut manifest, &dependencies);

    std::fs::create_dir_all(to)?;
    for entry in from.read_dir()? {
        let name = entry?.file_name();
        let is_hidden = name.as_encoded_bytes().starts_with(b".");
        let is_skipped = SKIPPED.iter().any(|skipped| name == *skipped);
        if !is_hidden && !is_skipped && name != "Cargo.toml" {
            copy_tree(&from.join(&name), &to.join(&name))?;
        }
    }

    write_manifest(to, &manifest)?;
    Ok(dependencies)
}

/// Returns the dependencies of the library and its build script, on all platforms.
fn dependency_names(manifest: &Table) -> BTreeSet<String> {
    let mut tables = vec![manifest];
    if let Some(Value::Table(platforms)) = manifest.get("target") {
        tables.extend(platforms.values().filter_map(Value::as_table));
    }

    let mut names = BTreeSet::new();
    for table in tables {
        for section in ["dependencies", "build-dependencies"] {
            if let Some(Value::Table(dependencies)) = table.get(section) {
                names.extend(dependencies.keys().cloned());
            }
        }
    }
    names
}

/// Removes all that refers to tests, examples or their dependencies, which aren't copied.
fn remove_tests(manifest: &mut Table, dependencies: &BTreeSet<String>) {
    for key in ["bench", "dev-dependencies", "example", "test"] {
        manifest.remove(key);
    }

    // A feature may enable one of a dev-dependency, as in `tiebeam-testkit/node`.
    let is_kept = |enabled: &Value| match enabled.as_str().and_then(|enabled| enabled.split_once('/')) {
        Some((dependency, _)) => dependencies.contains(dependency.trim_end_matches('?')),
        None => true,
    };
    if let Some(Value::Table(features)) = manifest.get_mut("features") {
        for enabled in features.iter_mut().filter_map(|(_, enabled)| enabled.as_array_mut()) {
            enabled.retain(is_kept);
        }
    }
}

/// Returns the directory of a dependency, if it is one of Tiebeam's crates.
fn member_dir(workspace: &Table, name: &str) -> Option<String> {
    let path = workspace.get("dependencies")?.get(name)?.get("path")?;
    path.as_str().map(str::to_owned)
}

fn root_manifest(mut workspace: Table, members: BTreeSet<String>) -> Table {
    workspace.remove("default-members");
    workspace.remove("exclude");
    workspace.insert("members".to_owned(), Value::from(Vec::from_iter(members)));

    // Cargo hides the warnings of crates from a registry, but not of those with a path.
    let lints = toml::toml! { rust.warnings = "allow" };
    workspace.insert("lints".to_owned(), Value::Table(lints));

    Table::from_iter([("workspace".to_owned(), Value::Table(workspace))])
}

fn copy_tree(from: &Path, to: &Path) -> Result<()> {
    if !from.is_dir() {
        std::fs::copy(from, to).with_context(|| format!("{} can't be copied", from.display()))?;
        return Ok(());
    }

    std::fs::create_dir(to)?;
    for entry in from.read_dir().with_context(|| format!("{} can't be read", from.display()))? {
        let name = entry?.file_name();
        copy_tree(&from.join(&name), &to.join(&name))?;
    }
    Ok(())
}

fn read_manifest(dir: &Path) -> Result<Table> {
    let path = dir.join("Cargo.toml");
    let text = std::fs::read_to_string(&path).with_context(|| format!("{} can't be read", path.display()))?;
    text.parse().with_context(|| format!("{} is not TOML", path.display()))
}

fn write_manifest(dir: &Path, manifest: &Table) -> Result<()> {
    std::fs::write(dir.join("Cargo.toml"), toml::to_string(manifest)?)?;
    Ok(())
}
