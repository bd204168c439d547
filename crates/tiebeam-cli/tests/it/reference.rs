//! Compares the pages of `docs/reference` with the program.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use tiebeam_node::topics::settings::{SETTINGS, Setting};
use tiebeam_node::{Config, Node};

use crate::EXE;
use crate::limits::source_folders;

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
