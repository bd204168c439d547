//! A new enum, or struct with only public fields, that users can name is `#[non_exhaustive]`.
//!
//! Otherwise its first release freezes it: a new field or variant breaks users, and so does adding the attribute. A type
//! that will never grow says why, with `#[expect(clippy::exhaustive_structs, reason = "..")]` or `exhaustive_enums`.

use std::collections::{BTreeMap, BTreeSet};

use crate::exports::{self, Exports, Item};
use crate::{Finding, Tree, release, surface};

/// Checks the types that `tiebeam` and `tiebeam-guest` export, on hidden paths too.
pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let exports = Exports::read(tree);
    let released = released_types(tree, &exports);
    let mut exported = BTreeMap::new();
    for name in [exports::GUEST, exports::LIBRARY] {
        exported.extend(exports.of_crate(name));
    }

    let mut findings = check_documented_types_are_found(tree, &exports);
    for (item, export) in exported.iter().filter(|(item, _)| !released.contains(item)) {
        let Some(definition) = exports.definition(*item) else { continue };
        if definition.is_exhaustive() && !definition.is_declared_closed() {
            let message = format!(
                "{} could not grow after a release: add #[non_exhaustive], or #[expect(clippy::{}, reason = \"..\")] \
                 with the reason why it never will",
                export.path,
                definition.lint()
            );
            findings.push(Finding::line(&definition.file, definition.syntax.ident.span().start().line, message));
        }
    }
    findings
}

/// Returns the types that a release has frozen. They are found by their released paths, so they may move.
fn released_types(tree: &Tree, exports: &Exports) -> BTreeSet<Item> {
    let is_list = |path: &str| path.starts_with(release::FOLDER) && path.ends_with(release::EXHAUSTIVE_TYPES);
    let lists = tree.texts().filter(|(path, _)| is_list(path));
    lists.flat_map(|(_, list)| list.lines()).filter_map(|path| exports.find(path)).collect()
}

/// Compares with rustdoc's view, because this rule would pass a type that it doesn't see.
fn check_documented_types_are_found(tree: &Tree, exports: &Exports) -> Vec<Finding> {
    let items = tree.text(surface::LIST).unwrap_or_default().lines();
    let types = items.filter_map(|line| line.strip_suffix(" struct").or_else(|| line.strip_suffix(" enum")));
    let message = |path| format!("cannot find the definition of {path}, to check that it may grow");
    types.filter(|path| exports.find(path).is_none()).map(|path| Finding::file(surface::LIST, message(path))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::assert_found;

    const LIBRARY: &str = "crates/tiebeam/src/lib.rs";

    fn finding(location: &str, path: &str, kind: &str) -> String {
        format!(
            "{location}: {path} could not grow after a release: add #[non_exhaustive], or \
             #[expect(clippy::exhaustive_{kind}, reason = \"..\")] with the reason why it never will"
        )
    }

    #[test]
    fn new_exhaustive_types_are_reported_where_they_are_defined() {
        assert_found(
            check,
            &[
                (LIBRARY, "#[doc(hidden)] pub use tiebeam_kv as kv;"),
                ("crates/tiebeam-guest/src/lib.rs", "pub struct Pid(pub u64);"),
                ("crates/storage/tiebeam-kv/src/lib.rs", "pub struct Pair { pub key: u8 }\npub enum Command { Put }"),
            ],
            &[
                &finding("crates/storage/tiebeam-kv/src/lib.rs:1", "tiebeam::kv::Pair", "structs"),
                &finding("crates/storage/tiebeam-kv/src/lib.rs:2", "tiebeam::kv::Command", "enums"),
                &finding("crates/tiebeam-guest/src/lib.rs:1", "tiebeam_guest::Pid", "structs"),
            ],
        );
    }

    #[test]
    fn types_that_can_grow_or_that_users_cannot_name_are_accepted() {
        let library = "#[non_exhaustive] pub enum A { X } #[non_exhaustive] pub struct B { pub x: u8 }
            pub struct C { pub x: u8, y: u8 } mod private { pub enum D { X } }";
        assert_found(check, &[(LIBRARY, library), ("crates/storage/tiebeam-kv/src/lib.rs", "pub enum E { X }")], &[]);
    }

    #[test]
    fn released_type_is_accepted_after_a_move_or_a_rename() {
        let library = "pub mod new { pub struct Moved; pub struct Renamed; } pub use new::Moved;
            pub type Old = new::Renamed;";
        let list = ("testbed/releases/1234567/exhaustive-types.txt", "tiebeam::Moved\ntiebeam::Old\n");
        assert_found(check, &[(LIBRARY, library), list], &[]);
    }

    #[test]
    fn closed_type_needs_its_lint_and_a_reason() {
        let library = r#"#[expect(clippy::exhaustive_enums, reason = "there are two sides")] pub enum A { Left, Right }
            #[expect(clippy::exhaustive_enums)] pub enum B {}
            #[expect(clippy::exhaustive_enums, reason = " ")] pub enum C {}
            #[expect(clippy::exhaustive_enums, reason = "it is a marker")] pub struct D;"#;
        assert_found(
            check,
            &[(LIBRARY, library)],
            &[
                &finding("crates/tiebeam/src/lib.rs:2", "tiebeam::B", "enums"),
                &finding("crates/tiebeam/src/lib.rs:3", "tiebeam::C", "enums"),
                &finding("crates/tiebeam/src/lib.rs:4", "tiebeam::D", "structs"),
            ],
        );
    }

    #[test]
    fn documented_type_without_a_readable_definition_is_reported() {
        assert_found(
            check,
            &[
                (LIBRARY, "declare!(Made); operations! { #[doc = \"Lists.\"] List: GET {} }"),
                (surface::LIST, "tiebeam::List struct\ntiebeam::Made enum\ntiebeam::run fn\n"),
            ],
            &[
                "crates/tiebeam/public-items.txt: cannot find the definition of tiebeam::Made, to check that it may grow",
            ],
        );
    }
}
