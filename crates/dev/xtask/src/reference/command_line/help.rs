//! Parses what `--help` prints, in both of clap's layouts: with descriptions beside the names, and below them.

use anyhow::Context;

/// Names are indented by 2 columns, and options without a short form by 6. Descriptions are indented further.
const NAME_INDENT_MAX: usize = 6;

/// The help of one command.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Help {
    pub(super) about: String,
    /// One line for each form of the command.
    pub(super) usage: Vec<String>,
    /// The subcommands, arguments and options, in order.
    pub(super) entries: Vec<Entry>,
    /// The command lines after `Example:`, and any other text at the end.
    pub(super) examples: Vec<String>,
}

/// A subcommand, an argument or an option.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Entry {
    /// The heading above it, such as `Options`.
    pub(super) section: String,
    /// The heading within `Commands`, such as `Topics`. Only the first page of the help has these.
    pub(super) subject: String,
    /// Such as `create`, `<TOPIC>` or `--partitions <PARTITIONS>`.
    pub(super) name: String,
    /// The lines of the description, with notes such as `[default: 1]`.
    pub(super) lines: Vec<String>,
}

impl Help {
    pub(super) fn parse(text: &str) -> anyhow::Result<Self> {
        let (about, rest) = text.split_once("Usage: ").context("the help has no usage")?;
        let (usage, rest) = rest.split_once("\n\n").unwrap_or((rest, ""));
        let usage = usage.lines().map(|line| line.trim().to_owned()).collect();
        let mut help = Self { about: about.trim().to_owned(), usage, ..Self::default() };

        let mut section = "";
        let mut subject = "";
        for line in rest.lines().filter(|line| !line.trim().is_empty()) {
            let text = line.trim();
            let indent = line.len() - line.trim_start().len();

            if !help.examples.is_empty() || text.starts_with("Example") && indent == 0 {
                help.examples.push(text.strip_prefix("Example: ").unwrap_or(text).to_owned());
            } else if indent == 0 {
                section = text.strip_suffix(':').with_context(|| format!("expected a heading, found {text:?}"))?;
            } else if indent == 1 {
                subject = text.trim_end_matches(':');
            } else if indent <= NAME_INDENT_MAX {
                help.entries.push(Entry::parse(section, subject, text));
            } else {
                let entry = help.entries.last_mut().with_context(|| format!("{text:?} describes nothing"))?;
                entry.lines.push(text.to_owned());
            }
        }
        Ok(help)
    }

    /// Returns the subcommands, without clap's own `help`.
    pub(super) fn subcommands(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| entry.is_subcommand() && entry.name != "help")
    }

    /// Returns the arguments and options, without clap's own `--help`.
    pub(super) fn options(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| !entry.is_subcommand() && !entry.name.ends_with("--help"))
    }
}

impl Entry {
    fn parse(section: &str, subject: &str, line: &str) -> Self {
        // The name of an option contains single spaces, and the longest name of a command is followed by only one.
        let separator = if section == "Commands" { " " } else { "  " };
        let (name, description) = line.split_once(separator).unwrap_or((line, ""));
        let lines = description.trim().lines().map(str::to_owned).collect();
        Self { section: section.to_owned(), subject: subject.to_owned(), name: name.to_owned(), lines }
    }

    fn is_subcommand(&self) -> bool {
        self.section == "Commands"
    }

    /// Splits the description into its text, and the notes at its end, each with its label: `("default", "1")`.
    pub(super) fn text_and_notes(&self) -> (String, Vec<(String, String)>) {
        let mut text = self.lines.join("\n");
        let mut notes = Vec::new();
        while let Some((before, label, value)) = split_last_note(&text) {
            notes.insert(0, (label.to_owned(), value.to_owned()));
            text = before.trim_end().to_owned();
        }
        (text, notes)
    }
}

/// Returns the text before a final note such as `[default: 1]`, and the note's label and value.
fn split_last_note(text: &str) -> Option<(&str, &str, &str)> {
    let text = text.strip_suffix(']')?;
    let labels = ["default", "possible values", "env", "alias", "aliases"];
    let starts = labels.iter().filter_map(|label| text.rfind(&format!("[{label}: ")));
    let (before, note) = text.split_at(starts.max()?);
    let (label, value) = note.strip_prefix('[')?.split_once(": ")?;
    Some((before, label, value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_layouts_give_the_same_option() {
        let beside = "Usage: a\n\nOptions:\n      --to <TO>  Where [a] [env: TO=] [default: [::]:1]\n";
        let below = "Usage: a\n\nOptions:\n      --to <TO>\n          Where [a]\n          \n          [env: TO=]\n          \
                     [default: [::]:1]\n";

        for text in [beside, below] {
            let help = Help::parse(text).unwrap();
            let (text, notes) = help.entries[0].text_and_notes();
            assert_eq!([&help.entries[0].name, &text], ["--to <TO>", "Where [a]"]);
            assert_eq!(notes, [("env".into(), "TO=".into()), ("default".into(), "[::]:1".into())]);
        }
    }

    #[test]
    fn unknown_layout_is_an_error_and_not_a_shorter_page() {
        let error = Help::parse("Usage: a\n\nSome prose\n").unwrap_err();
        assert_eq!(error.to_string(), "expected a heading, found \"Some prose\"");
    }
}
