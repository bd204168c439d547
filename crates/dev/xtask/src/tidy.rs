//! The rules of the project, each in a module that states it.

mod adr;
mod coined_words;
mod cycles;
mod examples;
mod exhaustive;
mod hidden_methods;
mod indexes;
mod layers;
mod leftovers;
mod lengths;
mod links;
mod machine;
mod manifest;
mod names;
mod packages;
mod plainness;
mod python_version;

use crate::{Finding, Tree};

/// Checks all rules and returns what breaks them, by path and line.
#[must_use]
pub fn check(tree: &Tree) -> Vec<Finding> {
    let rules: [fn(&Tree) -> Vec<Finding>; _] = [
        manifest::check,
        layers::check,
        cycles::check,
        names::check,
        coined_words::check,
        packages::check,
        python_version::check,
        exhaustive::check,
        crate::released_paths::check,
        hidden_methods::check,
        leftovers::check,
        lengths::check,
        plainness::check,
        links::check,
        examples::check,
        adr::check,
        indexes::check,
        crate::lint::check_exemptions,
        machine::check,
    ];

    // Several rules parse all sources, so each gets a thread.
    let mut findings: Vec<Finding> = std::thread::scope(|scope| {
        let running = rules.map(|rule| scope.spawn(move || rule(tree)));
        running.into_iter().flat_map(|rule| rule.join().expect("a rule has panicked")).collect()
    });

    findings.sort();
    findings.dedup();
    findings
}

/// Asserts which findings a rule reports on a tree of `(path, text)`, as `path:line: message` in order.
#[cfg(test)]
fn assert_found(rule: fn(&Tree) -> Vec<Finding>, files: &[(&str, &str)], expected: &[&str]) {
    let found: Vec<String> = rule(&Tree::of(files)).iter().map(ToString::to_string).collect();
    assert_eq!(found, expected);
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    /// Checks the project itself. Findings are printed as `path:line: message`; `cargo xtask tidy` prints the same.
    #[test]
    fn project_follows_its_rules() {
        let tree = Tree::read(Path::new(env!("CARGO_WORKSPACE_DIR"))).unwrap();
        assert!(tree.sources().count() > 20, "the sources were not found");
        let findings: Vec<String> = check(&tree).iter().map(ToString::to_string).collect();
        assert!(findings.is_empty(), "\n{}\n", findings.join("\n"));
    }
}
