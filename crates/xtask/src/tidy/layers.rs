//! Crates depend on lower layers only. Layers 0 and 1 do no input or output. One crate wraps each large library.

use std::collections::{BTreeMap, BTreeSet};

use proc_macro2::Span;
use syn::visit::{self, Visit};
use toml::{Table, Value};

use super::manifest::{Crate, Section, crates};
use crate::{Finding, Tree};

/// Any crate may use the simulator in its tests; none may depend on it.
const SIMULATOR: &str = "tiebeam-sim";
/// The one crate of the two lowest layers that may use the runtime (ADR 0018).
const WORLD: &str = "tiebeam-world";
/// The highest layer without input and output.
const PURE_LAYER_MAX: u64 = 1;

/// Packages that bring a runtime, a socket, a file, a clock or entropy.
const OUTSIDE: [&str; 24] = [
    "async-io",
    "async-std",
    "axum",
    "chrono",
    "fastrand",
    "getrandom",
    "hyper",
    "libc",
    "memmap2",
    "mio",
    "nix",
    "polling",
    "quanta",
    "quinn",
    "quinn-udp",
    "rand",
    "reqwest",
    "rustix",
    "smol",
    "socket2",
    "tempfile",
    "time",
    "tokio",
    "uuid",
];
/// Modules and types of std that do the same.
const OUTSIDE_STD: [&str; 9] = [
    "std::env",
    "std::fs",
    "std::hash::RandomState",
    "std::net",
    "std::os",
    "std::process",
    "std::thread",
    "std::time::Instant",
    "std::time::SystemTime",
];
/// Libraries that one crate wraps, so that replacing one changes only that crate.
const WRAPPERS: [(&str, &str); 6] = [
    ("axum", "tiebeam-admin"),
    ("bincode", "tiebeam-wire"),
    ("chitchat", "tiebeam-cluster"),
    ("openraft", "tiebeam-log"),
    ("quinn", "tiebeam-net"),
    ("rustls", "tiebeam-net"),
];
/// Crates that may use a wrapped library all the same: the clients of other systems and the listener for Kafka's
/// clients are configured with types of rustls, and four crates add routes to the admin server.
const WRAPPER_EXCEPTIONS: [(&str, &str); 9] = [
    ("axum", "tiebeam-dashboard"),
    ("axum", "tiebeam-gateway"),
    ("axum", "tiebeam-model-host"),
    ("axum", "tiebeam-schema-registry"),
    ("rustls", "tiebeam-admin-client"),
    ("rustls", "tiebeam-kafka"),
    ("rustls", "tiebeam-http"),
    ("rustls", "tiebeam-graph"),
    ("rustls", "tiebeam-rabbitmq"),
];

/// Checks every dependency between crates, and what the pure layers use.
pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let crates = crates(tree);
    let locked = locked(tree);
    let mut findings = Vec::new();
    for (name, this) in &crates {
        findings.extend(this.dependencies.iter().filter_map(|(section, dependency)| {
            let message = dependency_violation(name, this, *section, dependency, &crates)?;
            Some(Finding::file(this.path, message))
        }));
        if this.layer <= PURE_LAYER_MAX && name != WORLD {
            findings.extend(check_pure_dependencies(this, &crates, &locked));
            findings.extend(check_pure_imports(tree, name, this.layer));
        }
    }
    findings
}

/// Returns the rule that one dependency breaks, if any.
fn dependency_violation(
    name: &str,
    this: &Crate<'_>,
    section: Section,
    dependency: &str,
    crates: &BTreeMap<String, Crate<'_>>,
) -> Option<String> {
    if let Some((_, home)) = WRAPPERS.iter().find(|(library, home)| *library == dependency && *home != name)
        && !WRAPPER_EXCEPTIONS.contains(&(dependency, name))
    {
        return Some(format!("depends on {dependency}, which only {home} may use"));
    }
    let Some(other) = crates.get(dependency) else {
        return dependency.starts_with("tiebeam-").then(|| format!("depends on {dependency}, which is not in crates/"));
    };
    if dependency == SIMULATOR {
        return (section != Section::Dev).then(|| format!("builds on {SIMULATOR}, which only tests may use"));
    }
    // A crate's own tests may open its feature `testkit`; that is not a dependency on another crate.
    if dependency == name && section == Section::Dev {
        return None;
    }
    let (above, below) = (this.layer, other.layer);
    (below >= above)
        .then(|| format!("layer {above} depends on {dependency} on layer {below}; dependencies point to lower layers"))
}

/// Walks the locked dependencies of a pure crate, its tests' excepted.
fn check_pure_dependencies(
    this: &Crate<'_>,
    crates: &BTreeMap<String, Crate<'_>>,
    locked: &BTreeMap<String, Vec<String>>,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut seen = BTreeSet::new();
    let direct = this.dependencies.iter().filter(|(section, _)| *section != Section::Dev);
    let mut open: Vec<(&str, &str)> = direct.map(|(_, name)| (name.as_str(), name.as_str())).collect();
    while let Some((package, through)) = open.pop() {
        if crates.contains_key(package) || !seen.insert(package) {
            continue;
        }
        if OUTSIDE.contains(&package) {
            let layer = this.layer;
            let message =
                format!("layer {layer} depends on {package} (through {through}), which accesses the operating system");
            findings.push(Finding::file(this.path, message));
        }
        open.extend(locked.get(package).into_iter().flatten().map(|next| (next.as_str(), through)));
    }
    findings
}

/// Reads which package needs which from the lockfile. It knows no features, so this errs on the side of reporting.
fn locked(tree: &Tree) -> BTreeMap<String, Vec<String>> {
    let lock = tree.text("Cargo.lock").and_then(|text| text.parse::<Table>().ok()).unwrap_or_default();
    let mut found: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for package in lock.get("package").and_then(Value::as_array).into_iter().flatten() {
        let name = package.get("name").and_then(Value::as_str).unwrap_or_default();
        let needs = package.get("dependencies").and_then(Value::as_array).into_iter().flatten();
        // An entry is `name`, or `name version` where there are several.
        let names = needs.filter_map(|entry| entry.as_str()?.split(' ').next().map(str::to_owned));
        found.entry(name.to_owned()).or_default().extend(names);
    }
    found
}

fn check_pure_imports(tree: &Tree, name: &str, layer: u64) -> Vec<Finding> {
    let folder = format!("crates/{name}/src/");
    let mut findings = Vec::new();
    for (path, text) in tree.sources().filter(|(path, _)| path.starts_with(&folder)) {
        // The rule `lengths` reports files that don't parse.
        let Ok(file) = syn::parse_file(text) else { continue };
        let mut paths = Paths::default();
        paths.visit_file(&file);
        for (used, span) in paths.found {
            let within = |outside: &&&str| used == **outside || used.starts_with(&format!("{outside}::"));
            if let Some(outside) = OUTSIDE_STD.iter().find(within) {
                let message = format!("layer {layer} uses {outside}, which accesses the operating system");
                findings.push(Finding::line(path, span.start().line, message));
            }
        }
    }
    findings
}

/// Collects every path in a file; grouped imports are expanded.
#[derive(Default)]
struct Paths {
    found: Vec<(String, Span)>,
}

impl Paths {
    fn unfold(&mut self, prefix: &str, tree: &syn::UseTree) {
        let joined =
            |ident: &syn::Ident| if prefix.is_empty() { ident.to_string() } else { format!("{prefix}::{ident}") };
        match tree {
            syn::UseTree::Path(path) => self.unfold(&joined(&path.ident), &path.tree),
            syn::UseTree::Name(name) if name.ident == "self" => self.found.push((prefix.to_owned(), name.ident.span())),
            syn::UseTree::Name(name) => self.found.push((joined(&name.ident), name.ident.span())),
            syn::UseTree::Rename(name) => self.found.push((joined(&name.ident), name.ident.span())),
            syn::UseTree::Glob(glob) => self.found.push((prefix.to_owned(), glob.star_token.spans[0])),
            syn::UseTree::Group(group) => group.items.iter().for_each(|item| self.unfold(prefix, item)),
        }
    }
}

impl<'ast> Visit<'ast> for Paths {
    fn visit_item_use(&mut self, item: &'ast syn::ItemUse) {
        self.unfold("", &item.tree);
    }

    fn visit_path(&mut self, path: &'ast syn::Path) {
        let names: Vec<String> = path.segments.iter().map(|segment| segment.ident.to_string()).collect();
        if let Some(first) = path.segments.first() {
            self.found.push((names.join("::"), first.ident.span()));
        }
        visit::visit_path(self, path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::assert_found;

    fn manifest(layer: u64, rest: &str) -> String {
        format!("[package.metadata.tiebeam]\nlayer = {layer}\n{rest}")
    }

    #[test]
    fn dependency_on_the_same_or_a_higher_layer_is_reported_in_every_section() {
        for section in ["dependencies", "dev-dependencies", "build-dependencies", "target.'cfg(unix)'.dependencies"] {
            let along = manifest(2, &format!("[{section}]\ntiebeam-net.workspace = true\n"));
            assert_found(
                check,
                &[("crates/tiebeam-actor/Cargo.toml", &along), ("crates/tiebeam-net/Cargo.toml", &manifest(2, ""))],
                &[
                    "crates/tiebeam-actor/Cargo.toml: layer 2 depends on tiebeam-net on layer 2; dependencies point to lower layers",
                ],
            );
        }
        let up = manifest(3, "[dependencies]\ntiebeam-log.workspace = true\n");
        assert_found(
            check,
            &[("crates/tiebeam-cluster/Cargo.toml", &up), ("crates/tiebeam-log/Cargo.toml", &manifest(4, ""))],
            &[
                "crates/tiebeam-cluster/Cargo.toml: layer 3 depends on tiebeam-log on layer 4; dependencies point to lower layers",
            ],
        );
    }

    #[test]
    fn crate_may_test_itself_and_not_build_on_itself() {
        let itself = |section: &str| manifest(2, &format!("[{section}]\ntiebeam-net = {{ path = \".\" }}\n"));
        assert_found(check, &[("crates/tiebeam-net/Cargo.toml", &itself("dev-dependencies"))], &[]);
        assert_found(
            check,
            &[("crates/tiebeam-net/Cargo.toml", &itself("dependencies"))],
            &[
                "crates/tiebeam-net/Cargo.toml: layer 2 depends on tiebeam-net on layer 2; dependencies point to lower layers",
            ],
        );
    }

    #[test]
    fn dependency_on_a_lower_layer_is_accepted_and_an_unknown_one_is_not() {
        let down = manifest(3, "[dependencies]\ntiebeam-net.workspace = true\ntiebeam-gone.workspace = true\n");
        assert_found(
            check,
            &[("crates/tiebeam-cluster/Cargo.toml", &down), ("crates/tiebeam-net/Cargo.toml", &manifest(2, ""))],
            &["crates/tiebeam-cluster/Cargo.toml: depends on tiebeam-gone, which is not in crates/"],
        );
    }

    #[test]
    fn simulator_is_for_tests_only() {
        let simulator = ("crates/tiebeam-sim/Cargo.toml", &*manifest(1, ""));
        let tests = manifest(0, "[dev-dependencies]\ntiebeam-sim.workspace = true\n");
        assert_found(check, &[("crates/tiebeam-wire/Cargo.toml", &tests), simulator], &[]);
        let builds = manifest(3, "[dependencies]\ntiebeam-sim.workspace = true\n");
        assert_found(
            check,
            &[("crates/tiebeam-cluster/Cargo.toml", &builds), simulator],
            &["crates/tiebeam-cluster/Cargo.toml: builds on tiebeam-sim, which only tests may use"],
        );
    }

    #[test]
    fn pure_layer_that_reaches_a_runtime_is_reported() {
        let lock = "[[package]]\nname = \"a\"\ndependencies = [\"b 1.0.0\"]\n[[package]]\nname = \"b\"\n\
                    dependencies = [\"tokio\"]\n";
        let pure = manifest(1, "[dependencies]\na = \"1\"\n[dev-dependencies]\nrand = \"1\"\n");
        let expected =
            "crates/tiebeam-crdt/Cargo.toml: layer 1 depends on tokio (through a), which accesses the operating system";
        assert_found(check, &[("Cargo.lock", lock), ("crates/tiebeam-crdt/Cargo.toml", &pure)], &[expected]);
        assert_found(check, &[("Cargo.lock", lock), ("crates/tiebeam-world/Cargo.toml", &pure)], &[]);
    }

    #[test]
    fn pure_layer_that_uses_io_of_std_is_reported() {
        let source = "//! std::fs in prose is fine.\nuse std::{fmt, time::{Duration, Instant as Clock}};\n\
                      fn f() {\n    std::fs::read(\"a\");\n}\n";
        assert_found(
            check,
            &[("crates/tiebeam-wire/Cargo.toml", &manifest(0, "")), ("crates/tiebeam-wire/src/lib.rs", source)],
            &[
                "crates/tiebeam-wire/src/lib.rs:2: layer 0 uses std::time::Instant, which accesses the operating system",
                "crates/tiebeam-wire/src/lib.rs:4: layer 0 uses std::fs, which accesses the operating system",
            ],
        );
    }

    #[test]
    fn library_outside_its_wrapper_is_reported() {
        let beyond = manifest(5, "[dependencies]\nopenraft.workspace = true\n");
        assert_found(
            check,
            &[("crates/tiebeam-kv/Cargo.toml", &beyond)],
            &["crates/tiebeam-kv/Cargo.toml: depends on openraft, which only tiebeam-log may use"],
        );
        let home = manifest(4, "[dependencies]\nopenraft.workspace = true\n");
        assert_found(check, &[("crates/tiebeam-log/Cargo.toml", &home)], &[]);
    }
}
