//! Compares the pages of `docs/reference` with the program.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use tiebeam_node::topics::settings::{SETTINGS, Setting};
use tiebeam_node::{Config, Node};

use crate::EXE;

/// Options that the page explains once for all commands.
const COMMON_OPTIONS: [&str; 3] = ["--help", "--node", "--output"];

fn repository() -> PathBuf {
    PathBuf::from(env!("CARGO_WORKSPACE_DIR"))
}

/// Returns the cells of each table row of a reference page whose first cell begins with code.
pub(crate) fn rows(page: &str) -> Vec<Vec<String>> {
    let text = std::fs::read_to_string(repository().join("docs/reference").join(page)).unwrap();
    let rows = text.lines().filter(|line| line.starts_with("| `"));
    rows.map(|row| row.trim_matches('|').split('|').map(|cell| cell.trim().to_owned()).collect()).collect()
}

/// Returns the text between the first two back quotes.
pub(crate) fn code(cell: &str) -> String {
    cell.split('`').nth(1).unwrap_or_default().to_owned()
}

/// Fails if a key of the configuration were missing in `configuration.md`, or had another default there.
#[test]
fn configuration_has_every_key_and_its_default() {
    let toml::Value::Table(sections) = toml::Value::try_from(Config::default()).unwrap() else { panic!("no table") };
    let mut keys = BTreeMap::from([("apps.NAME".to_owned(), String::new())]);
    for (section, values) in sections.iter().filter(|(section, _)| *section != "apps") {
        let values = values.as_table().unwrap();
        keys.extend(values.iter().map(|(key, value)| (format!("{section}.{key}"), format_default(value))));
    }
    let page: BTreeMap<String, String> = rows("configuration.md")
        .iter()
        .filter(|row| code(&row[0]).contains('.'))
        .map(|row| (code(&row[0]), row[1].replace([',', '`'], "").replace("none", "").replace("required", "")))
        .collect();
    assert_eq!(page, keys);
}

/// Fails if `topic-settings.md` said something else than the list of settings.
#[test]
fn topic_settings_are_those_of_the_code() {
    let row = |of: &Setting| [&format!("`{}`", of.name), of.default, &of.values.to_string(), of.doc].map(str::to_owned);
    let page: Vec<_> = rows("topic-settings.md").into_iter().filter(|row| row.len() == 4).collect();
    assert_eq!(page, SETTINGS.iter().map(row).collect::<Vec<_>>());
}

/// Writes a default as the page does; nothing for a key that has none.
fn format_default(value: &toml::Value) -> String {
    match value {
        toml::Value::String(text) => text.clone(),
        toml::Value::Array(values) if values.is_empty() => String::new(),
        toml::Value::Table(values) if values.is_empty() => String::new(),
        toml::Value::Integer(0) => String::new(),
        other => other.to_string(),
    }
}

/// Fails if a command, an argument or an option were missing in `command-line.md`, or were no longer there.
#[test]
fn command_line_has_every_command_with_its_options() {
    let mut commands = BTreeSet::new();
    collect_commands(&mut Vec::new(), &mut commands);
    let page: BTreeSet<String> =
        rows("command-line.md").iter().map(|row| code(&row[0])).filter(|row| row.starts_with("tiebeam ")).collect();
    let missing: Vec<_> = commands.difference(&page).map(|command| format!("| `{command}` | ... |")).collect();
    let wrong: Vec<_> = page.difference(&commands).collect();
    assert!(
        missing.is_empty() && wrong.is_empty(),
        "docs/reference/command-line.md lacks these rows:\n{}\nand has these, which are not commands: {wrong:#?}",
        missing.join("\n")
    );
}

/// Adds the command at `path` as the page writes it, and all commands below it, as `--help` shows them.
fn collect_commands(path: &mut Vec<String>, commands: &mut BTreeSet<String>) {
    let output = Command::new(EXE).args(&*path).arg("--help").output().unwrap();
    let help = String::from_utf8(output.stdout).unwrap();
    let usage = help.lines().find_map(|line| line.strip_prefix("Usage: ")).unwrap();
    let section = |title: &str| -> Vec<&str> {
        let lines = help.lines().skip_while(|line| *line != title).skip(1);
        lines.take_while(|line| line.is_empty() || line.starts_with(' ')).collect()
    };
    // Usage also repeats required options, with their values behind them.
    let words: Vec<&str> = usage.split(' ').skip(1 + path.len()).collect();
    let arguments = words.iter().enumerate().filter(|(at, word)| {
        let is_value = *at > 0 && words[at - 1].trim_start_matches('[').starts_with("--");
        !word.contains("--") && !is_value && !["[OPTIONS]", "<COMMAND>", "[COMMAND]"].contains(word)
    });
    let arguments = arguments.map(|(_, word)| word.trim_matches(['[', ']', '<', '>', '.']).to_owned());
    let options = section("Options:").into_iter().filter_map(|line| {
        let option = line.split_whitespace().take(2).find(|word| word.starts_with("--"))?.trim_end_matches(',');
        (!COMMON_OPTIONS.contains(&option)).then(|| format!("[{option}]"))
    });
    if !usage.contains("<COMMAND>") {
        let words: Vec<String> =
            ["tiebeam".to_owned()].into_iter().chain(path.clone()).chain(arguments).chain(options).collect();
        commands.insert(words.join(" "));
    }
    let below = section("Commands:").into_iter().filter(|line| line.starts_with("  ") && !line.starts_with("   "));
    for command in below.filter_map(|line| line.split_whitespace().next()).filter(|command| *command != "help") {
        path.push(command.to_owned());
        collect_commands(path, commands);
        path.pop();
    }
}

/// Fails if a route of the HTTP server were missing in `http.md`, or had other methods there.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn http_has_every_route_with_its_methods() {
    let folders = source_folders();
    let source = read_sources(&folders["tiebeam_admin"]) + &read_sources(&folders["tiebeam_step_functions"]);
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
    let node = Node::in_memory().await.unwrap();
    for (method, path) in node.declared_routes() {
        routes.entry(path).or_default().insert(method);
    }
    node.stop().await;
    let page: BTreeMap<String, BTreeSet<String>> = rows("http.md")
        .iter()
        .filter(|row| code(&row[0]).starts_with('/') && row.len() == 3)
        .map(|row| (code(&row[0]), row[1].split(", ").map(str::to_owned).collect()))
        .collect();
    assert_eq!(page, routes);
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
    assert!(limits.len() > 200, "{} limits were found", limits.len());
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
fn source_folders() -> BTreeMap<String, PathBuf> {
    let mut found = BTreeMap::new();
    let mut open = vec![repository().join("crates")];
    while let Some(folder) = open.pop() {
        let name = folder.file_name().unwrap().to_str().unwrap();
        if name.starts_with("tiebeam") {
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
