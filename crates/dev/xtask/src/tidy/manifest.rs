//! Every crate is in a folder of its own name within a domain, and takes the lints of the workspace.

use std::collections::BTreeMap;

use toml::{Table, Value};

use crate::{Finding, Tree};

/// The crates that users name by path, which are in no domain's folder.
const ENTRY_POINTS: [&str; 3] = ["tiebeam", "tiebeam-cli", "tiebeam-guest"];

/// Checks the required keys of every manifest below `crates/`.
pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for path in tree.paths().filter(|path| folder(path).is_some()) {
        let Some(manifest) = tree.text(path).and_then(|text| text.parse::<Table>().ok()) else {
            findings.push(Finding::file(path, "is not TOML"));
            continue;
        };

        let name = value_at(&manifest, &["package", "name"]).and_then(Value::as_str).unwrap_or_default();
        if Some(name) != folder(path) {
            findings.push(Finding::file(path, format!("crate `{name}` is in a folder of another name")));
        }
        if domain(path).is_none() && !ENTRY_POINTS.contains(&name) {
            findings.push(Finding::file(path, "is in no domain: move it into one of the folders of crates/"));
        }

        if value_at(&manifest, &["lints", "workspace"]).and_then(Value::as_bool) != Some(true) {
            findings
                .push(Finding::file(path, "does not take the lints of the workspace: add `[lints] workspace = true`"));
        }
    }
    findings
}

/// A crate as its manifest states it.
pub(super) struct Crate<'a> {
    /// The path of the manifest.
    pub(super) path: &'a str,
    /// The folder of `crates/` that contains it; `None` for the entry points.
    pub(super) domain: Option<&'a str>,
    /// Whether it promises to do no input or output.
    pub(super) is_pure: bool,
    /// Its dependencies with the section that names them, target-specific ones included.
    pub(super) dependencies: Vec<(Section, String)>,
}

/// Where a dependency is named.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Section {
    Normal,
    Build,
    Dev,
}

const SECTIONS: [(&str, Section); 3] =
    [("dependencies", Section::Normal), ("build-dependencies", Section::Build), ("dev-dependencies", Section::Dev)];

/// Reads the manifests below `crates/`, by crate name; skips what [`check`] reports as broken.
pub(super) fn crates(tree: &Tree) -> BTreeMap<String, Crate<'_>> {
    let renamed = tree.text("Cargo.toml").and_then(|text| text.parse::<Table>().ok()).unwrap_or_default();
    let manifests = tree.paths().filter_map(|path| Some((path, folder(path)?)));
    let read = manifests.filter_map(|(path, name)| {
        let manifest = tree.text(path)?.parse::<Table>().ok()?;
        let is_pure = value_at(&manifest, &["package", "metadata", "tiebeam", "pure"]) == Some(&Value::Boolean(true));
        let dependencies = dependencies(&manifest, &renamed);
        Some((name.to_owned(), Crate { path, domain: domain(path), is_pure, dependencies }))
    });
    read.collect()
}

/// Returns the crate's folder if `path` is the manifest of one.
fn folder(path: &str) -> Option<&str> {
    let folder = path.strip_prefix("crates/")?.strip_suffix("/Cargo.toml")?;
    let name = folder.split_once('/').map_or(folder, |(_, name)| name);
    (!name.contains('/')).then_some(name)
}

fn domain(manifest_path: &str) -> Option<&str> {
    let folder = manifest_path.strip_prefix("crates/")?.strip_suffix("/Cargo.toml")?;
    let (domain, _) = folder.split_once('/')?;
    Some(domain)
}

fn dependencies(manifest: &Table, workspace: &Table) -> Vec<(Section, String)> {
    let targets = manifest.get("target").and_then(Value::as_table).into_iter().flat_map(Table::values);
    let tables = std::iter::once(manifest).chain(targets.filter_map(Value::as_table));
    let mut found = Vec::new();
    for table in tables {
        for (key, section) in SECTIONS {
            let entries = table.get(key).and_then(Value::as_table).into_iter().flatten();
            found.extend(entries.map(|(name, entry)| (section, package(name, entry, workspace))));
        }
    }
    found
}

/// Returns the package behind a dependency, which may go by another name here or in the workspace.
fn package(name: &str, entry: &Value, workspace: &Table) -> String {
    let inherited = value_at(workspace, &["workspace", "dependencies", name]);
    let renamed = |value: &Value| value.get("package").and_then(Value::as_str).map(str::to_owned);
    renamed(entry).or_else(|| inherited.and_then(renamed)).unwrap_or_else(|| name.to_owned())
}

/// Returns the value at a path of keys.
pub(super) fn value_at<'a>(table: &'a Table, path: &[&str]) -> Option<&'a Value> {
    let (last, parents) = path.split_last()?;
    parents.iter().try_fold(table, |table, key| table.get(*key)?.as_table())?.get(*last)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::assert_found;

    #[test]
    fn manifest_without_layer_or_lints_is_reported() {
        let manifest = "[package]\nname = \"tiebeam-b\"\n[lints]\nworkspace = false\n";
        assert_found(
            check,
            &[("crates/tiebeam-a/Cargo.toml", manifest)],
            &[
                "crates/tiebeam-a/Cargo.toml: crate `tiebeam-b` is in a folder of another name",
                "crates/tiebeam-a/Cargo.toml: is in no domain: move it into one of the folders of crates/",
                "crates/tiebeam-a/Cargo.toml: does not take the lints of the workspace: add `[lints] workspace = true`",
            ],
        );
    }

    #[test]
    fn manifest_with_all_is_accepted() {
        let manifest = "[package]\nname = \"a\"\n[lints]\nworkspace = true\n[dependencies]\nb = \"1\"\n";
        assert_found(check, &[("crates/storage/a/Cargo.toml", manifest)], &[]);
    }

    /// Catches a dependency that is hidden by a rename or a target table.
    #[test]
    fn dependencies_are_found_in_every_table_and_under_any_name() {
        let tree = Tree::of(&[
            ("Cargo.toml", "[workspace.dependencies]\nroof = { package = \"c\", path = \"crates/c\" }\n"),
            (
                "crates/a/Cargo.toml",
                "[dependencies]\nroof.workspace = true\n[dev-dependencies]\nx = { package = \"d\" }\n\
                 [build-dependencies]\ne = \"1\"\n[target.'cfg(unix)'.dependencies]\nf = \"1\"\n",
            ),
        ]);
        let named = |section, name: &str| (section, name.to_owned());
        let expected = [
            named(Section::Normal, "c"),
            named(Section::Build, "e"),
            named(Section::Dev, "d"),
            named(Section::Normal, "f"),
        ];
        assert_eq!(crates(&tree)["a"].dependencies, expected);
    }
}
