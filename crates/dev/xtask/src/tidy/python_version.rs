//! The Python package has the version of the workspace, and installs the command of that version.

use toml::{Table, Value};

use super::manifest::value_at;
use crate::{Finding, Tree};

const PROJECT: &str = "crates/python/pyproject.toml";
const MODULE: &str = "crates/python/src/tiebeam/_version.py";

/// Reports each place that `scripts/set-version.sh` should have changed.
pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let workspace = tree.text("Cargo.toml").and_then(|text| text.parse::<Table>().ok()).unwrap_or_default();
    let version = value_at(&workspace, &["workspace", "package", "version"]).and_then(Value::as_str);
    let Some(version) = version else { return Vec::new() };

    let places = [
        (PROJECT, format!("version = \"{version}\"")),
        (PROJECT, format!("\"tiebeam-cli =={version}\"")),
        (MODULE, format!("__version__ = \"{version}\"")),
    ];

    let mut findings = Vec::new();
    for (path, expected) in places {
        if !tree.text(path).is_some_and(|text| text.contains(&expected)) {
            findings.push(Finding::file(path, format!("lacks {expected}: run scripts/set-version.sh {version}")));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::assert_found;

    #[test]
    fn version_that_differs_from_the_workspace_is_reported() {
        assert_found(
            check,
            &[
                ("Cargo.toml", "[workspace.package]\nversion = \"1.2.0\"\n"),
                (PROJECT, "version = \"1.2.0\"\ndev = [\"tiebeam-cli ==1.1.0\"]\n"),
                (MODULE, "__version__ = \"1.2.0\"\n"),
            ],
            &["crates/python/pyproject.toml: lacks \"tiebeam-cli ==1.2.0\": run scripts/set-version.sh 1.2.0"],
        );
    }
}
