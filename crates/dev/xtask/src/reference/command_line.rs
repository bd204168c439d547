//! The page of commands, from their `--help`.

mod help;

use std::path::Path;

use anyhow::Context;

use self::help::{Entry, Help};
use super::markdown::{Markdown, change_prose, escape, link_to_heading, sentence};
use super::sources::Sources;
use super::temporary_node::output_of;

const INTRODUCTION: &str = "\
# Command line

This page has the text of `tiebeam COMMAND --help` for every command.
[Conventions](conventions.md) explains contexts, durations, sizes and the exit status.";

const GLOBAL_OPTIONS: &str = "\
## Global options

These options work before and after each command that asks a node.
If a command has its own option of the same name, as `tiebeam group reset --to` does, write the global one before the command.";

/// Commands repeat the global options in this section of their help.
const CONNECTION_SECTION: &str = "Connection";

/// A command with all commands below it.
struct Command {
    /// Such as `tiebeam topic create`.
    name: String,
    subject: String,
    aliases: Vec<String>,
    help: Help,
    subcommands: Vec<Self>,
}

pub(super) fn render(sources: &Sources<'_>) -> anyhow::Result<String> {
    let read_help = |path: &[&str]| output_of(sources.program, Path::new("/"), &[path, &["--help"]].concat());
    Ok(render_page(&read_command(&[], &read_help)?))
}

/// Reads the help of the command with the words `path`, and of all commands below it.
fn read_command(path: &[&str], read_help: &dyn Fn(&[&str]) -> anyhow::Result<String>) -> anyhow::Result<Command> {
    let name = [&["tiebeam"], path].concat().join(" ");
    let help = Help::parse(&read_help(path)?).with_context(|| format!("cannot read the help of `{name}`"))?;

    let mut subcommands = Vec::new();
    for entry in help.subcommands() {
        let mut subcommand = read_command(&[path, &[&entry.name]].concat(), read_help)?;
        subcommand.subject.clone_from(&entry.subject);
        let (_, notes) = entry.text_and_notes();
        subcommand.aliases = notes.into_iter().map(|(_, aliases)| as_code(&aliases)).collect();
        subcommands.push(subcommand);
    }
    Ok(Command { name, subject: String::new(), aliases: Vec::new(), help, subcommands })
}

fn render_page(root: &Command) -> String {
    let mut page = Markdown::default();
    page.add(INTRODUCTION);

    let mut index = Vec::new();
    for commands in root.subcommands.chunk_by(|one, next| one.subject == next.subject) {
        let links: Vec<String> = commands.iter().map(link).collect();
        index.push([commands[0].subject.clone(), links.join(", ")]);
    }
    page.add_table(["Subject", "Commands"], &index);

    page.add(GLOBAL_OPTIONS);
    let options = root.help.options().filter(|option| !option.name.ends_with("--version"));
    page.add_table(["Option", "Description"], &options.map(option_row).collect::<Vec<_>>());

    for command in &root.subcommands {
        add_command(&mut page, command, "##");
    }
    page.finish()
}

fn add_command(page: &mut Markdown, command: &Command, heading_mark: &str) {
    let help = &command.help;
    page.add(format!("{heading_mark} {}", command.name));
    page.add(prose(&help.about));
    if !command.aliases.is_empty() {
        page.add(format!("Alias: {}.", command.aliases.join(", ")));
    }

    // A command that only groups others shows its options with each of them.
    let only_groups = help.usage.iter().all(|usage| usage.ends_with("<COMMAND>"));
    if !only_groups {
        page.add_code("text", &help.usage.join("\n"));
        // The usage says all that is known of an argument without a description.
        let is_described = |option: &&Entry| !option.lines.is_empty() || option.name.starts_with('-');
        let options = help.options().filter(is_described).filter(|option| !is_global(option));
        page.add_table(["Argument", "Description"], &options.map(option_row).collect::<Vec<_>>());
    }
    if !help.examples.is_empty() {
        page.add("Example:");
        page.add_code("sh", &help.examples.join("\n"));
    }

    let summaries: Vec<_> = command.subcommands.iter().map(summary_row).collect();
    page.add_table(["Command", "Description"], &summaries);
    for subcommand in &command.subcommands {
        add_command(page, subcommand, "###");
    }
}

/// Returns whether a command only repeats a global option. Some give `--node` or `--output` a meaning of their own.
///
/// The top-level help words these two differently from the commands, so their defaults identify them, not their texts.
fn is_global(option: &Entry) -> bool {
    let (_, notes) = option.text_and_notes();
    let note = |wanted: &str| notes.iter().find(|(label, _)| label == wanted).map(|(_, value)| value.as_str());

    match option.name.split(' ').next() {
        Some("--node") => note("env").is_some() && note("default").is_some(),
        Some("--output") => note("default") == Some("table"),
        _ => option.section == CONNECTION_SECTION,
    }
}

fn link(command: &Command) -> String {
    let last_word = command.name.rsplit(' ').next().unwrap_or_default();
    link_to_heading(&format!("`{last_word}`"), &command.name)
}

fn summary_row(command: &Command) -> [String; 2] {
    let first_sentence = command.help.about.split(". ").next().unwrap_or_default();
    [link(command), prose(first_sentence)]
}

fn option_row(option: &Entry) -> [String; 2] {
    let (text, notes) = option.text_and_notes();
    let (text, values) = text.split_once("Possible values:").unwrap_or((&text, ""));
    let mut sentences = vec![prose(text)];

    let values: Vec<String> = values.lines().filter_map(|line| line.strip_prefix("- ")).map(possible_value).collect();
    if !values.is_empty() {
        sentences.push(format!("Values: {}.", values.join(", ")));
    }

    for (label, value) in notes {
        sentences.push(match label.as_str() {
            "possible values" => format!("Values: {}.", as_code(&value)),
            "env" => format!("Environment variable: `{}`.", value.trim_end_matches('=')),
            "default" if value == "\"\"" => continue,
            "default" => format!("Default: `{value}`."),
            _ => format!("Alias: {}.", as_code(&value)),
        });
    }
    [format!("`{}`", option.name), sentences.join(" ")]
}

/// Takes `NAME` or `NAME: DESCRIPTION`.
fn possible_value(line: &str) -> String {
    match line.split_once(':') {
        Some((name, description)) => format!("`{name}` ({})", escape(description.trim())),
        None => format!("`{line}`"),
    }
}

/// Marks each item of a list with commas as code.
fn as_code(list: &str) -> String {
    format!("`{}`", list.replace(", ", "`, `"))
}

/// Turns a help text into Markdown, with the names of options as code.
fn prose(text: &str) -> String {
    let mark_option = |word: &str| {
        if !word.starts_with("--") {
            return word.to_owned();
        }
        let end = word.find(|character: char| !character.is_alphanumeric() && character != '-');
        let (option, punctuation) = word.split_at(end.unwrap_or(word.len()));
        format!("`{option}`{punctuation}")
    };
    let marked = change_prose(text, |prose| prose.split(' ').map(mark_option).collect::<Vec<_>>().join(" "));
    sentence(&escape(&marked))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOT: &str = "\
Usage: tiebeam [OPTIONS] <COMMAND>

Commands:
 Topics:
  topic        Manage topics

Options:
      --node <NODE>  HTTP address of a node
  -h, --help         Print help
";

    const TOPIC: &str = "\
Manage topics

Usage: tiebeam topic [OPTIONS] <COMMAND>

Commands:
  describe  Print a topic [aliases: show]
  help      Print this message
";

    const DESCRIBE: &str = "\
Print a topic. With --by, sort it

Usage: tiebeam topic describe [OPTIONS] <TOPIC>

Arguments:
  <TOPIC>
          Its name, or *

Options:
      --node <NODE>
          HTTP address of a node

          [env: TIEBEAM_NODE=]
          [default: 127.0.0.1:4000]

      --by <BY>
          The order

          Possible values:
          - size: The largest first
          - name

          [default: name]

Connection:
      --context <NAME>
          Use this context

Example: tiebeam topic describe orders
";

    const PAGE: &str = "\
## tiebeam topic

Manage topics.

| Command | Description |
|---|---|
| [`describe`](#tiebeam-topic-describe) | Print a topic. |

### tiebeam topic describe

Print a topic. With `--by`, sort it.

Alias: `show`.

```text
tiebeam topic describe [OPTIONS] <TOPIC>
```

| Argument | Description |
|---|---|
| `<TOPIC>` | Its name, or \\*. |
| `--by <BY>` | The order. Values: `size` (The largest first), `name`. Default: `name`. |

Example:

```sh
tiebeam topic describe orders
```";

    #[test]
    fn page_has_each_command_with_its_own_options_and_the_global_ones_once() {
        let root = read_command(&[], &|path| Ok([ROOT, TOPIC, DESCRIBE][path.len()].to_owned())).unwrap();
        let page = render_page(&root);

        assert!(page.contains("| Topics | [`topic`](#tiebeam-topic) |"), "{page}");
        let (_, commands) = page.split_once("| `--node <NODE>` | HTTP address of a node. |\n\n").unwrap();
        assert_eq!(commands, PAGE);
    }

    #[test]
    fn global_options_are_recognised_whatever_their_words() {
        let is_global_option = |line: &str| {
            let help = Help::parse(&format!("Usage: a\n\nOptions:\n      {line}\n")).unwrap();
            is_global(&help.entries[0])
        };

        assert!(is_global_option("--node <NODE>  Any words [env: TIEBEAM_NODE=] [default: 127.0.0.1:4000]"));
        assert!(is_global_option("--output <OUTPUT>  Any words [default: table]"));
        assert!(!is_global_option("--node <NODE>  HTTP address of a node to compare with [env: TIEBEAM_NODE=]"));
        assert!(!is_global_option("--output <OUTPUT>  Without it, list prints JSON"));
    }
}
