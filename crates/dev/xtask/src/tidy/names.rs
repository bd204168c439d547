//! Crates and modules are named for what they contain.

use syn::visit::{self, Visit};

use crate::{Finding, Tree};

/// Generic names, which attract unrelated code.
const GENERIC_NAMES: [&str; 10] =
    ["common", "utils", "util", "helpers", "helper", "types", "misc", "core", "base", "shared"];

/// Checks the names of crates, of source files and folders, and of inline modules.
pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for path in tree.paths().filter(|path| path.starts_with("crates/")) {
        let name = path.rsplit('/').nth(1).unwrap_or_default();
        if path.ends_with("/Cargo.toml") && GENERIC_NAMES.contains(&name.trim_start_matches("tiebeam-")) {
            findings
                .push(Finding::file(path, format!("crate `{name}` has a generic name: name it for what it contains")));
        }

        if !path.ends_with(".rs") {
            continue;
        }
        if path.ends_with("/mod.rs") {
            findings.push(Finding::file(path, "modules belong in `name.rs` beside their folder, never in mod.rs"));
        }
        // Folders count too: `src/utils/a.rs` is reported even if there is no `src/utils.rs`.
        let parts = path.split('/').skip(2);
        if let Some(part) = parts.map(|part| part.trim_end_matches(".rs")).find(|part| GENERIC_NAMES.contains(part)) {
            findings.push(Finding::file(path, generic_module_message(part)));
        }
    }

    for (path, text) in tree.sources() {
        // The rule `lengths` reports files that don't parse.
        let Ok(file) = syn::parse_file(text) else { continue };
        let mut modules = Modules::default();
        modules.visit_file(&file);
        findings
            .extend(modules.found.iter().map(|(name, line)| Finding::line(path, *line, generic_module_message(name))));
    }
    findings
}

fn generic_module_message(name: &str) -> String {
    format!("module `{name}` has a generic name: name it for what it contains")
}

/// Collects inline modules with a generic name.
#[derive(Default)]
struct Modules {
    found: Vec<(String, usize)>,
}

impl<'ast> Visit<'ast> for Modules {
    fn visit_item_mod(&mut self, item: &'ast syn::ItemMod) {
        let name = item.ident.to_string();
        if item.content.is_some() && GENERIC_NAMES.contains(&name.as_str()) {
            self.found.push((name, item.ident.span().start().line));
        }
        visit::visit_item_mod(self, item);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::assert_found;

    #[test]
    fn generic_names_are_reported() {
        assert_found(
            check,
            &[
                ("crates/tiebeam-common/Cargo.toml", ""),
                ("crates/storage/tiebeam-log/src/group/mod.rs", ""),
                ("crates/storage/tiebeam-log/src/lib.rs", "mod group;\nmod a {\n    mod misc {}\n}\n"),
                ("crates/storage/tiebeam-log/src/types.rs", ""),
                ("crates/storage/tiebeam-log/tests/it/helpers/disk.rs", ""),
            ],
            &[
                "crates/storage/tiebeam-log/src/group/mod.rs: modules belong in `name.rs` beside their folder, never in mod.rs",
                "crates/storage/tiebeam-log/src/types.rs: module `types` has a generic name: name it for what it contains",
                "crates/storage/tiebeam-log/tests/it/helpers/disk.rs: module `helpers` has a generic name: name it for what it contains",
                "crates/tiebeam-common/Cargo.toml: crate `tiebeam-common` has a generic name: name it for what it contains",
                "crates/storage/tiebeam-log/src/lib.rs:3: module `misc` has a generic name: name it for what it contains",
            ],
        );
    }

    #[test]
    fn specific_names_are_accepted() {
        assert_found(
            check,
            &[
                ("crates/storage/tiebeam-log/Cargo.toml", ""),
                ("crates/storage/tiebeam-log/src/type_config.rs", "mod based {}"),
            ],
            &[],
        );
    }
}
