//! The domains are layers: a crate depends on its own and on lower ones. Pure crates do no input or output. One crate
//! wraps each large library.

use std::collections::{BTreeMap, BTreeSet};

use proc_macro2::Span;
use syn::visit::{self, Visit};
use toml::{Table, Value};

use super::manifest::{Crate, Section, crates};
use crate::{Finding, Tree};

/// The folders of `crates/`, the lowest first.
const DOMAINS: [&str; 11] =
    ["foundation", "actors", "cluster", "storage", "control", "topics", "workflows", "deploy", "connect", "node", DEV];
/// Any crate may use this domain in its tests; no other domain may build on it.
const DEV: &str = "dev";
/// Dependencies within a domain that would make small programs compile what they don't use.
const FORBIDDEN: [(&str, &str); 2] =
    [("tiebeam-topic-host", "tiebeam-kafka"), ("tiebeam-workflow-host", "tiebeam-step-functions")];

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
/// clients are configured with types of rustls, and some subsystems add routes to the admin server.
const WRAPPER_EXCEPTIONS: [(&str, &str); 15] = [
    // Only in its example of a chat.
    ("axum", "tiebeam"),
    ("axum", "tiebeam-dashboard"),
    ("axum", "tiebeam-durable-host"),
    ("axum", "tiebeam-gateway"),
    ("axum", "tiebeam-model-host"),
    ("axum", "tiebeam-schema-registry"),
    ("axum", "tiebeam-sdk-host"),
    ("axum", "tiebeam-step-functions"),
    ("axum", "tiebeam-topic-host"),
    ("axum", "tiebeam-workflow-host"),
    ("rustls", "tiebeam-admin-client"),
    ("rustls", "tiebeam-kafka"),
    ("rustls", "tiebeam-http"),
    ("rustls", "tiebeam-graph"),
    ("rustls", "tiebeam-rabbitmq"),
];

/// Checks every dependency between crates, and what the pure crates use.
pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let crates = crates(tree);
    let locked = locked(tree);

    let mut findings = Vec::new();
    for (name, this) in &crates {
        for (section, dependency) in &this.dependencies {
            if let Some(message) = dependency_violation(name, this, *section, dependency, &crates) {
                findings.push(Finding::file(this.path, message));
            }
        }

        if let Some(domain) = this.domain
            && !DOMAINS.contains(&domain)
        {
            findings.push(Finding::file(this.path, format!("{domain} is none of the domains {}", DOMAINS.join(", "))));
        }

        if this.is_pure {
            findings.extend(check_pure_dependencies(this, &crates, &locked));
            findings.extend(check_pure_imports(tree, this));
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
    if dependency == name {
        // A crate's own tests may enable its feature `testkit`.
        return (section != Section::Dev).then(|| "builds on itself".to_owned());
    }

    if this.domain == Some(DEV) {
        return None;
    }
    if other.domain == Some(DEV) {
        return (section != Section::Dev).then(|| format!("builds on {dependency}, which only tests may use"));
    }

    if FORBIDDEN.contains(&(name, dependency)) {
        return Some(format!("depends on {dependency}, which small programs leave out"));
    }
    if this.is_pure && !other.is_pure && section != Section::Dev {
        return Some(format!("pure crate depends on {dependency}, which isn't pure"));
    }
    (layer(other) > layer(this)).then(|| format!("depends on {dependency}, which is in a higher layer"))
}

/// Returns the position of a crate's domain. The entry points are above all domains.
fn layer(this: &Crate<'_>) -> usize {
    DOMAINS.iter().position(|domain| Some(*domain) == this.domain).unwrap_or(DOMAINS.len())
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
            let message =
                format!("pure crate depends on {package} (through {through}), which accesses the operating system");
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

fn check_pure_imports(tree: &Tree, this: &Crate<'_>) -> Vec<Finding> {
    let folder = this.path.replace("Cargo.toml", "src/");
    let mut findings = Vec::new();
    for (path, text) in tree.sources().filter(|(path, _)| path.starts_with(&folder)) {
        // The rule `lengths` reports files that don't parse.
        let Ok(file) = syn::parse_file(text) else { continue };
        let mut paths = Paths::default();
        paths.visit_file(&file);
        for (used, span) in paths.found {
            let within = |outside: &&&str| used == **outside || used.starts_with(&format!("{outside}::"));
            if let Some(outside) = OUTSIDE_STD.iter().find(within) {
                let message = format!("pure crate uses {outside}, which accesses the operating system");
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

    const CRDT: &str = "crates/cluster/tiebeam-crdt/Cargo.toml";
    const NET: &str = "crates/cluster/tiebeam-net/Cargo.toml";
    const KV: &str = "crates/storage/tiebeam-kv/Cargo.toml";
    const LOG: &str = "crates/storage/tiebeam-log/Cargo.toml";
    const PURE: &str = "[package.metadata.tiebeam]\npure = true\n";

    fn needs(section: &str, package: &str) -> String {
        format!("[{section}]\n{package}.workspace = true\n")
    }

    #[test]
    fn dependency_on_a_higher_layer_is_reported_in_every_section() {
        for section in ["dependencies", "dev-dependencies", "build-dependencies", "target.'cfg(unix)'.dependencies"] {
            let expected = format!("{NET}: depends on tiebeam-log, which is in a higher layer");
            assert_found(check, &[(NET, &needs(section, "tiebeam-log")), (LOG, "")], &[&expected]);
        }
        let expected = format!("{NET}: depends on tiebeam, which is in a higher layer");
        assert_found(
            check,
            &[(NET, &needs("dependencies", "tiebeam")), ("crates/tiebeam/Cargo.toml", "")],
            &[&expected],
        );
    }

    #[test]
    fn dependency_within_a_domain_is_accepted_unless_it_is_forbidden() {
        assert_found(check, &[(KV, &needs("dependencies", "tiebeam-log")), (LOG, "")], &[]);
        let host = "crates/topics/tiebeam-topic-host/Cargo.toml";
        assert_found(
            check,
            &[(host, &needs("dependencies", "tiebeam-kafka")), ("crates/topics/tiebeam-kafka/Cargo.toml", "")],
            &[&format!("{host}: depends on tiebeam-kafka, which small programs leave out")],
        );
    }

    #[test]
    fn unknown_domain_is_reported() {
        let path = "crates/extras/tiebeam-a/Cargo.toml";
        assert_found(check, &[(path, "")], &[&format!("{path}: extras is none of the domains {}", DOMAINS.join(", "))]);
    }

    #[test]
    fn crate_may_test_itself_and_not_build_on_itself() {
        assert_found(check, &[(NET, &needs("dev-dependencies", "tiebeam-net"))], &[]);
        assert_found(check, &[(NET, &needs("dependencies", "tiebeam-net"))], &[&format!("{NET}: builds on itself")]);
    }

    #[test]
    fn dependency_on_a_lower_layer_is_accepted_and_an_unknown_one_is_not() {
        let down = "[dependencies]\ntiebeam-net.workspace = true\ntiebeam-gone.workspace = true\n";
        let expected = format!("{LOG}: depends on tiebeam-gone, which is not in crates/");
        assert_found(check, &[(LOG, down), (NET, "")], &[&expected]);
    }

    #[test]
    fn simulator_is_for_tests_only() {
        let simulator = ("crates/dev/tiebeam-sim/Cargo.toml", "");
        assert_found(check, &[(NET, &needs("dev-dependencies", "tiebeam-sim")), simulator], &[]);
        let expected = format!("{NET}: builds on tiebeam-sim, which only tests may use");
        assert_found(check, &[(NET, &needs("dependencies", "tiebeam-sim")), simulator], &[&expected]);
    }

    #[test]
    fn pure_layer_that_reaches_a_runtime_is_reported() {
        let lock = "[[package]]\nname = \"a\"\ndependencies = [\"b 1.0.0\"]\n[[package]]\nname = \"b\"\n\
                    dependencies = [\"tokio\"]\n";
        let dependencies = "[dependencies]\na = \"1\"\n[dev-dependencies]\nrand = \"1\"\n";
        let expected = format!("{CRDT}: pure crate depends on tokio (through a), which accesses the operating system");
        assert_found(check, &[("Cargo.lock", lock), (CRDT, &format!("{PURE}{dependencies}"))], &[&expected]);
        assert_found(check, &[("Cargo.lock", lock), (NET, dependencies)], &[]);

        let manifest = format!("{PURE}{}", needs("dependencies", "tiebeam-net"));
        let expected = format!("{CRDT}: pure crate depends on tiebeam-net, which isn't pure");
        assert_found(check, &[(CRDT, &manifest), (NET, "")], &[&expected]);
    }

    #[test]
    fn pure_layer_that_uses_io_of_std_is_reported() {
        let path = "crates/cluster/tiebeam-crdt/src/lib.rs";
        let source = "//! std::fs in prose is fine.\nuse std::{fmt, time::{Duration, Instant as Clock}};\n\
                      fn f() {\n    std::fs::read(\"a\");\n}\n";
        assert_found(
            check,
            &[(CRDT, PURE), (path, source)],
            &[
                &format!("{path}:2: pure crate uses std::time::Instant, which accesses the operating system"),
                &format!("{path}:4: pure crate uses std::fs, which accesses the operating system"),
            ],
        );
    }

    #[test]
    fn library_outside_its_wrapper_is_reported() {
        let manifest = needs("dependencies", "openraft");
        assert_found(
            check,
            &[(KV, &manifest)],
            &[&format!("{KV}: depends on openraft, which only tiebeam-log may use")],
        );
        assert_found(check, &[(LOG, &manifest)], &[]);
    }
}
