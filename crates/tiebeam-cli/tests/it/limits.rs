//! Compares `docs/reference/limits.md` with the constants of the code.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

fn repository() -> PathBuf {
    PathBuf::from(env!("CARGO_WORKSPACE_DIR"))
}

/// Returns the figure and the constant of each row of `limits.md`: `| What | 1 KiB <!-- CONSTANT --> | Refused |`.
fn limits() -> Vec<(String, String)> {
    let text = std::fs::read_to_string(repository().join("docs/reference/limits.md")).unwrap();
    let rows = text.lines().filter(|line| line.starts_with("| ") && !line.starts_with("| What |"));
    rows.map(|row| {
        let cells: Vec<&str> = row.trim_matches('|').split('|').map(str::trim).collect();
        let [_what, limit, beyond] = *cells else { panic!("{row} has other columns") };
        assert!(!beyond.is_empty(), "{row} doesn't say what happens beyond the limit");
        let parts = limit.strip_suffix(" -->").and_then(|limit| limit.split_once(" <!-- "));
        let (figure, constant) = parts.unwrap_or_else(|| panic!("{row} doesn't name its constant in a comment"));
        (figure.to_owned(), constant.to_owned())
    })
    .collect()
}

/// Fails if a limit in `limits.md` were not the one that holds.
#[test]
fn limits_are_those_of_the_code() {
    let limits = limits();
    assert!(limits.len() > 75, "{} limits were found", limits.len());
    for (figure, constant) in limits {
        let found = value(&constant).unwrap_or_else(|| panic!("{constant} can't be found or evaluated"));
        assert_eq!(parse_limit(&figure), found, "{constant}");
    }
}

/// Fails if a constant that ends in `_MAX` or `_MIN` were explained neither in `limits.md` nor by a doc comment.
#[test]
fn every_limit_is_on_the_page_or_has_a_doc_comment() {
    let mut undocumented = BTreeSet::new();
    for (package, folder) in source_folders() {
        collect_undocumented_limits(&folder, &package, &mut undocumented);
    }
    for (_, constant) in limits() {
        undocumented.remove(&constant);
    }
    assert!(
        undocumented.is_empty(),
        "these need a doc comment, or a row in docs/reference/limits.md: {undocumented:#?}"
    );
}

/// Returns the folder `src` of each crate of the product, by the crate's name in Rust.
pub(crate) fn source_folders() -> BTreeMap<String, PathBuf> {
    let mut found = BTreeMap::new();
    let mut open = vec![repository().join("crates")];
    while let Some(folder) = open.pop() {
        let name = folder.file_name().unwrap().to_str().unwrap();
        if name.starts_with("tiebeam") && folder.join("Cargo.toml").exists() {
            found.insert(name.replace('-', "_"), folder.join("src"));
        } else if folder.is_dir() {
            open.extend(std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()));
        }
    }
    found
}

/// Adds the path of each limit without a doc comment, for all modules in `folder`, which belongs to `parent`.
fn collect_undocumented_limits(folder: &Path, parent: &str, undocumented: &mut BTreeSet<String>) {
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let module = match path.file_stem().unwrap().to_str().unwrap() {
            "lib" => parent.to_owned(),
            name => format!("{parent}::{name}"),
        };
        if path.is_dir() {
            collect_undocumented_limits(&path, &module, undocumented);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let source = std::fs::read_to_string(path).unwrap();
            let mut has_comment = false;
            for line in source.lines().filter(|line| !line.starts_with("#[")) {
                if !has_comment && let Some(name) = limit_name(line) {
                    undocumented.insert(format!("{module}::{name}"));
                }
                has_comment = line.starts_with("///");
            }
        }
    }
}

/// Returns the name of the limit that a line declares at the top level of its module.
fn limit_name(line: &str) -> Option<&str> {
    let (visibility, declaration) = line.split_once("const ")?;
    let (name, _) = declaration.split_once(": ")?;
    let is_top_level = visibility.is_empty() || visibility.starts_with("pub");
    (is_top_level && (name.ends_with("_MAX") || name.ends_with("_MIN"))).then_some(name)
}

/// Finds a constant, or the default of a setting, by the path of its module and its name.
fn value(path: &str) -> Option<u64> {
    let (module, name) = path.rsplit_once("::")?;
    let (package, module) = module.split_once("::").unwrap_or((module, "lib"));
    let file = format!("{}.rs", module.replace("::", "/"));
    let source = std::fs::read_to_string(source_folders().get(package)?.join(file)).ok()?;
    source.lines().find_map(|line| {
        let line = line.trim();
        let (before, rest) = line.split_once(&format!("{name}: "))?;
        if before.ends_with("const ") {
            evaluate(rest.split_once(" = ")?.1.trim_end_matches(';'))
        } else {
            evaluate(rest.trim_end_matches(',')).filter(|_| before.is_empty())
        }
    })
}

/// Computes an expression of integers, and durations in milliseconds.
fn evaluate(expression: &str) -> Option<u64> {
    for (constructor, milliseconds) in
        [("Duration::from_millis(", 1), ("Duration::from_secs(", 1_000), ("Duration::from_hours(", 3_600_000)]
    {
        if let Some(inner) = expression.strip_prefix(constructor) {
            return Some(evaluate(inner.strip_suffix(')')?)? * milliseconds);
        }
    }
    if let Some((number, bits)) = expression.split_once(" << ") {
        return Some(evaluate(number)? << evaluate(bits)?);
    }
    expression.split(" * ").map(|factor| factor.replace('_', "").parse::<u64>().ok()).product()
}

/// Reads a limit as the page writes it: `1,024`, `16 MiB`, `5 s`.
fn parse_limit(limit: &str) -> u64 {
    let (number, unit) = limit.split_once(' ').unwrap_or((limit, ""));
    let factor = match unit {
        "" | "bytes" | "ms" => 1,
        "KiB" => 1 << 10,
        "MiB" => 1 << 20,
        "GiB" => 1 << 30,
        "s" => 1_000,
        "min" => 60_000,
        "h" => 3_600_000,
        "days" => 86_400_000,
        other => panic!("{limit}: {other} is not a unit"),
    };
    number.replace(',', "").parse::<u64>().unwrap() * factor
}
