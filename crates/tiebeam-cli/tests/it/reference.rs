//! Checks what the generator of `docs/reference` can't know: the compiled defaults, and the routes that are served.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use tiebeam_node::{Config, Node};

fn repository() -> PathBuf {
    PathBuf::from(env!("CARGO_WORKSPACE_DIR"))
}

fn read_page(name: &str) -> String {
    std::fs::read_to_string(repository().join("docs/reference").join(name)).unwrap()
}

/// Returns the first two cells, without back quotes, of each table row that begins with code.
fn first_cells(page: &str) -> Vec<(&str, &str)> {
    let mut rows = Vec::new();
    for row in page.lines().filter(|line| line.starts_with("| `")) {
        let cells: Vec<&str> = row.split('|').map(|cell| cell.trim().trim_matches('`')).collect();
        rows.push((cells[1], cells[2]));
    }
    rows
}

/// Fails if the generator, which reads the sources, missed a key of the configuration or misread its default.
#[test]
fn configuration_has_every_key_and_its_default() {
    let toml::Value::Table(sections) = toml::Value::try_from(Config::default()).unwrap() else { panic!("no table") };
    let mut keys = BTreeMap::new();
    for (section, values) in &sections {
        for (key, value) in values.as_table().unwrap() {
            keys.insert(format!("{section}.{key}"), format_default(value));
        }
    }

    let page = read_page("configuration.md");
    let mut documented = BTreeMap::new();
    for (key, default) in first_cells(&page) {
        let default = match default {
            "none" | "required" | "0" => String::new(),
            number if number.starts_with(|first: char| first.is_ascii_digit()) => number.replace('_', ""),
            other => other.to_owned(),
        };
        documented.insert(key.to_owned(), default);
    }
    assert_eq!(documented, keys);
}

/// Writes a default in TOML; nothing if it is empty or 0.
fn format_default(value: &toml::Value) -> String {
    match value {
        toml::Value::String(text) if text.is_empty() => String::new(),
        toml::Value::Array(values) if values.is_empty() => String::new(),
        toml::Value::Table(values) if values.is_empty() => String::new(),
        toml::Value::Integer(0) => String::new(),
        other => other.to_string(),
    }
}

/// Returns the methods of each path in `http.md`. Operations are headings, and other routes are rows of tables.
pub(crate) fn documented_routes() -> BTreeMap<String, BTreeSet<String>> {
    let page = read_page("http.md");
    let mut routes: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();

    let headings = page.lines().filter_map(|line| line.strip_prefix("### ")?.split_once(' '));
    for (method, path) in headings.filter(|(_, path)| path.starts_with('/')) {
        routes.entry(path.to_owned()).or_default().insert(method.to_owned());
    }
    for (path, methods) in first_cells(&page).into_iter().filter(|(path, _)| path.starts_with('/')) {
        routes.entry(path.to_owned()).or_default().extend(methods.split(", ").map(str::to_owned));
    }
    routes
}

/// Fails if a route of the HTTP server were missing in `http.md`, or had other methods there.
/// Describe a new page of the dashboard in the doc comment of `tiebeam-dashboard/src/dashboard.rs`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn http_has_every_route_with_its_methods() {
    let folders = ["crates/control/tiebeam-admin/src", "crates/workflows/tiebeam-step-functions/src"];
    let source = folders.map(|folder| read_sources(&repository().join(folder))).concat();
    let routes = source.split(".route(").skip(1).filter_map(|route| {
        let path = route.trim_start().strip_prefix('"')?.split('"').next()?.to_owned();
        // A route ends where the parentheses that it began with are closed.
        let mut depth = 1;
        let end = route.find(|letter| {
            depth += i32::from(letter == '(') - i32::from(letter == ')');
            depth == 0
        })?;
        let words =
            route[..end].split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_' && letter != '(');
        let methods = words.filter_map(|word| word.split_once('(')).map(|(method, _)| method.to_uppercase());
        Some((path, methods.filter(|method| ["GET", "PUT", "PATCH", "POST", "DELETE"].contains(&&**method)).collect()))
    });
    let mut routes: BTreeMap<String, BTreeSet<String>> = routes.collect();
    let node = Node::builder().in_memory().start().await.unwrap();
    for (method, path) in node.declared_routes() {
        // OpenAPI doesn't mark a parameter that takes the rest of the path.
        routes.entry(path.replace("{*", "{")).or_default().insert(method);
    }
    node.stop().await;
    assert_eq!(documented_routes(), routes);
}

/// Returns all Rust source below a folder, without its tests.
fn read_sources(folder: &Path) -> String {
    let mut text = String::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            text += &read_sources(&path);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            text += std::fs::read_to_string(path).unwrap().split("#[cfg(test)]").next().unwrap_or_default();
        }
    }
    text
}
