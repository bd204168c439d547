//! Every crate that others install can be published: `cargo package --workspace` needs what is checked here.

use toml::{Table, Value};

use super::manifest::{Section, crates, value_at};
use crate::{Finding, Tree};

const LICENCES: [&str; 2] = ["LICENSE-MIT", "LICENSE-APACHE"];

/// Checks the manifests of the crates that aren't marked `publish = false`.
pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let read = |path: &str| tree.text(path).and_then(|text| text.parse::<Table>().ok()).unwrap_or_default();
    let workspace = read("Cargo.toml");
    let version = value_at(&workspace, &["workspace", "package", "version"]).and_then(Value::as_str);
    // With a range, a release would be built with the inner crates of a later one.
    let requirement = version.map(|version| format!("={version}"));
    let crates = crates(tree);
    let is_published =
        |path: &str| value_at(&read(path), &["package", "publish"]).and_then(Value::as_bool) != Some(false);

    let mut findings = Vec::new();
    for this in crates.values().filter(|this| is_published(this.path)) {
        if value_at(&read(this.path), &["package", "description"]).is_none() {
            findings.push(Finding::file(this.path, "has no description, which a registry asks for"));
        }

        let folder = this.path.trim_end_matches("Cargo.toml");
        for licence in LICENCES.iter().filter(|licence| !tree.contains(&format!("{folder}{licence}"))) {
            let message = format!("has no {licence} beside it: link it to that of the workspace");
            findings.push(Finding::file(this.path, message));
        }

        let needed = this.dependencies.iter().filter(|(section, _)| *section != Section::Dev);
        for (other, name) in needed.filter_map(|(_, name)| Some((crates.get(name)?, name))) {
            if !is_published(other.path) {
                findings.push(Finding::file(this.path, format!("depends on {name}, which is not published")));
            } else if value_at(&workspace, &["workspace", "dependencies", name, "version"]).and_then(Value::as_str)
                != requirement.as_deref()
            {
                let message = format!("dependency {name} needs the workspace's exact version beside its path");
                findings.push(Finding::file("Cargo.toml", message));
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::assert_found;

    const PUBLISHED: &str = "[package]\ndescription = \"A.\"\n[dependencies]\ntiebeam-b.workspace = true\n";

    fn found(dependency: &str, other: &str, expected: &[&str]) {
        let workspace = format!("[workspace.package]\nversion = \"1.2.0\"\n[workspace.dependencies]\n{dependency}\n");
        let files = [
            ("Cargo.toml", &*workspace),
            ("crates/tiebeam-a/Cargo.toml", PUBLISHED),
            ("crates/tiebeam-a/LICENSE-MIT", ""),
            ("crates/tiebeam-a/LICENSE-APACHE", ""),
            ("crates/tiebeam-b/Cargo.toml", other),
            ("crates/tiebeam-b/LICENSE-MIT", ""),
        ];
        assert_found(check, &files, expected);
    }

    #[test]
    fn crate_that_cant_be_published_is_reported() {
        found(
            "tiebeam-b = { path = \"crates/tiebeam-b\" }",
            "[package]\nname = \"tiebeam-b\"\n",
            &[
                "Cargo.toml: dependency tiebeam-b needs the workspace's exact version beside its path",
                "crates/tiebeam-b/Cargo.toml: has no description, which a registry asks for",
                "crates/tiebeam-b/Cargo.toml: has no LICENSE-APACHE beside it: link it to that of the workspace",
            ],
        );
    }

    #[test]
    fn published_crate_that_needs_a_private_one_is_reported() {
        found(
            "tiebeam-b = { version = \"=1.2.0\", path = \"crates/tiebeam-b\" }",
            "[package]\npublish = false\n",
            &["crates/tiebeam-a/Cargo.toml: depends on tiebeam-b, which is not published"],
        );
    }
}
