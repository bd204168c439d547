//! Identifiers and file names use standard terms, not words that were coined for this project.

use proc_macro2::{Ident, TokenStream, TokenTree};

use crate::{Finding, Tree};

/// Words that no identifier may contain, in singular or plural, each with the terms to use instead.
const WORDS: [(&str, &str); 14] = [
    ("abroad", "remote"),
    ("astray", "misdirected"),
    ("desk", "server"),
    ("door", "limiter or listener"),
    ("house", "manager"),
    ("keeper", "manager or owner"),
    ("knock", "connect or admission"),
    ("parcel", "message"),
    ("roster", "members or instances"),
    ("said", "output, reported or logged"),
    ("standing", "status or state"),
    ("stranger", "unknown peer"),
    ("tenancy", "lease"),
    ("told", "notified, reported or logged"),
];

/// Ordinary words that are too vague as the whole name of a type.
const TYPE_NAMES: [(&str, &str); 3] =
    [("Life", "activation"), ("Place", "location or placement"), ("Seat", "lock or session")];

/// Released names that must stay, each with a file that may use it: public fields and variants, which can't
/// have an alias, and deprecated aliases outside `deprecated.rs`.
const RELEASED: &[(&str, &str)] = &[
    ("Astray", "crates/topics/tiebeam-topics/src/fetch.rs"),
    ("Desk", "crates/node/tiebeam-node/src/error.rs"),
    ("Desk", "crates/node/tiebeam-node/src/issuer.rs"),
    ("Keeper", "crates/actors/tiebeam-actor/src/pool.rs"),
    ("Keeper", "crates/storage/tiebeam-layout/src/lib.rs"),
    ("Place", "crates/actors/tiebeam-guard/src/lib.rs"),
    ("Place", "crates/topics/tiebeam-topics/src/partition.rs"),
    ("Seat", "crates/storage/tiebeam-kv-client/src/lib.rs"),
    ("said", "crates/cluster/tiebeam-cluster/src/member.rs"),
    ("said", "crates/topics/tiebeam-topics/src/batch.rs"),
    ("said", "crates/topics/tiebeam-topics/src/batch/record.rs"),
    ("said", "crates/topics/tiebeam-topics/src/batch/tests.rs"),
    ("standing", "crates/control/tiebeam-api/src/lib.rs"),
    ("standing", "crates/cluster/tiebeam-cluster/src/lib.rs"),
    ("standing", "crates/node/tiebeam-node/src/admin_backend.rs"),
];

/// Checks the names of all source files and the identifiers in them, tests and examples included.
pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in tree.sources().filter(|(path, _)| !keeps_released_names(path)) {
        findings.extend(violation(path).map(|message| Finding::file(path, message)));
        // The rule `lengths` reports files that don't parse.
        let Ok(tokens) = text.parse::<TokenStream>() else { continue };
        for identifier in identifiers(tokens) {
            let name = identifier.to_string();
            if let Some(message) = violation(&name).filter(|_| !RELEASED.contains(&(&name, path))) {
                findings.push(Finding::line(path, identifier.span().start().line, message));
            }
        }
    }
    findings
}

/// Returns whether the file has deprecated aliases or released paths, or is a program of a release.
fn keeps_released_names(path: &str) -> bool {
    path.ends_with("/deprecated.rs")
        || path == crate::released_paths::NODE_MODULE
        || path.starts_with("testbed/releases/")
}

/// Returns all identifiers, also those inside macros. Strings and comments aren't identifiers.
fn identifiers(tokens: TokenStream) -> Vec<Ident> {
    let within = |token| match token {
        TokenTree::Ident(identifier) => vec![identifier],
        TokenTree::Group(group) => identifiers(group.stream()),
        TokenTree::Punct(_) | TokenTree::Literal(_) => Vec::new(),
    };
    tokens.into_iter().flat_map(within).collect()
}

/// Returns the message for `name` if it contains a coined word.
fn violation(name: &str) -> Option<String> {
    let words = words(name);
    let is_in_name = |coined| words.iter().any(|word| word == coined || word.strip_suffix('s') == Some(coined));
    let as_word = WORDS.iter().find(|(coined, _)| is_in_name(coined));
    let (coined, standard) = as_word.or_else(|| TYPE_NAMES.iter().find(|(coined, _)| *coined == name))?;
    Some(format!("`{name}` contains the coined word \"{coined}\": use a standard term, such as {standard}"))
}

/// Splits a path, or a name in snake case or camel case, into lower-case words.
fn words(name: &str) -> Vec<String> {
    let mut spaced = String::new();
    for character in name.chars() {
        if character.is_uppercase() && name.contains(char::is_lowercase) {
            spaced.push(' ');
        }
        spaced.push(character.to_ascii_lowercase());
    }
    spaced.split(|character: char| !character.is_alphabetic()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::tidy::assert_found;

    #[test]
    fn coined_words_are_reported_in_all_kinds_of_names() {
        let source =
            "struct JoinDesk;\nconst DOORS_MAX: u8 = 1;\nproptest! { fn exit_is_told_once() {} }\nenum Place {}\n";
        assert_found(
            check,
            &[("a/tests/it/keeper.rs", source)],
            &[
                "a/tests/it/keeper.rs: `a/tests/it/keeper.rs` contains the coined word \"keeper\": \
                 use a standard term, such as manager or owner",
                "a/tests/it/keeper.rs:1: `JoinDesk` contains the coined word \"desk\": use a standard term, such as server",
                "a/tests/it/keeper.rs:2: `DOORS_MAX` contains the coined word \"door\": \
                 use a standard term, such as limiter or listener",
                "a/tests/it/keeper.rs:3: `exit_is_told_once` contains the coined word \"told\": \
                 use a standard term, such as notified, reported or logged",
                "a/tests/it/keeper.rs:4: `Place` contains the coined word \"Place\": \
                 use a standard term, such as location or placement",
            ],
        );
    }

    #[test]
    fn longer_words_texts_and_deprecated_aliases_are_accepted() {
        let source = "// A desk.\nstruct Placement { outstanding: u8, in_place: bool }\nconst A: &str = \"door\";\n";
        assert_found(check, &[("a/src/lib.rs", source), ("a/src/deprecated.rs", "pub type Desk = JoinServer;")], &[]);
    }

    #[test]
    fn each_exception_is_needed_and_holds_only_for_its_file() {
        let tree = Tree::read(Path::new(env!("CARGO_WORKSPACE_DIR"))).unwrap();
        for (name, path) in RELEASED {
            let used = identifiers(tree.text(path).unwrap().parse().unwrap());
            assert!(used.iter().any(|identifier| identifier == name), "{path} no longer uses {name}");
            assert_eq!(check(&Tree::of(&[(path, name)])), []);
            assert_eq!(check(&Tree::of(&[("other.rs", name)])).len(), 1);
        }
    }
}
