//! Builds the Markdown of a page from blocks, and turns plain texts into Markdown.

/// The blocks of a page, in order.
#[derive(Debug, Default)]
pub(super) struct Markdown {
    blocks: Vec<String>,
}

impl Markdown {
    /// Adds a block of Markdown, unless it is empty.
    pub(super) fn add(&mut self, markdown: impl Into<String>) {
        let markdown = markdown.into();
        if !markdown.is_empty() {
            self.blocks.push(markdown);
        }
    }

    pub(super) fn add_code(&mut self, language: &str, code: &str) {
        self.add(format!("```{language}\n{code}\n```"));
    }

    /// Adds a table whose cells are Markdown, unless it has no rows.
    pub(super) fn add_table<const COLUMNS: usize>(&mut self, titles: [&str; COLUMNS], rows: &[[String; COLUMNS]]) {
        if rows.is_empty() {
            return;
        }

        let mut lines = vec![format!("| {} |", titles.join(" | ")), format!("|{}", "---|".repeat(COLUMNS))];
        for row in rows {
            let cells = row.each_ref().map(|cell| one_line(cell).replace('|', "\\|"));
            lines.push(format!("| {} |", cells.join(" | ")));
        }
        self.add(lines.join("\n"));
    }

    pub(super) fn finish(self) -> String {
        self.blocks.join("\n\n")
    }
}

/// Returns a link to a heading of the same page, with the anchor that GitHub gives the heading.
pub(super) fn link_to_heading(label: &str, heading: &str) -> String {
    let mut anchor = heading.to_lowercase();
    anchor.retain(|character| character.is_alphanumeric() || " -_".contains(character));
    format!("[{label}](#{})", anchor.replace(' ', "-"))
}

/// Turns a plain text into Markdown. What stands in back quotes stays code.
pub(super) fn escape(text: &str) -> String {
    change_prose(text, |prose| {
        let mut escaped = String::new();
        for character in prose.chars() {
            // GitHub takes the text between two dollar signs for a formula.
            if "\\*<$".contains(character) {
                escaped.push('\\');
            }
            escaped.push(character);
        }
        escaped
    })
}

/// Applies `change` to the parts of `text` outside back quotes.
pub(super) fn change_prose(text: &str, change: impl Fn(&str) -> String) -> String {
    let mut parts = Vec::new();
    for (index, part) in text.split('`').enumerate() {
        let is_code = index % 2 == 1;
        parts.push(if is_code { part.to_owned() } else { change(part) });
    }
    parts.join("`")
}

/// Begins a text with a capital letter, and ends it with a full stop.
pub(super) fn sentence(text: &str) -> String {
    let mut sentence = capitalised(text.trim());
    if !sentence.is_empty() && !sentence.ends_with(['.', '?', '!']) {
        sentence.push('.');
    }
    sentence
}

pub(super) fn capitalised(text: &str) -> String {
    let mut characters = text.chars();
    let first = characters.next().map(|first| first.to_ascii_uppercase());
    first.into_iter().chain(characters).collect()
}

pub(super) fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cell_with_a_bar_or_several_lines_stays_in_its_column() {
        let mut page = Markdown::default();
        page.add_table(["Empty"], &[]);
        page.add_table(["A", "B"], &[["a | b".to_owned(), "c\n\nd".to_owned()]]);
        assert_eq!(page.finish(), "| A | B |\n|---|---|\n| a \\| b | c d |");
    }

    #[test]
    fn only_prose_is_escaped() {
        assert_eq!(escape("* or <a>, `*` and ${B}"), "\\* or \\<a>, `*` and \\${B}");
    }

    #[test]
    fn anchor_drops_punctuation() {
        assert_eq!(link_to_heading("it", "GET /api/a-b/{c_d}"), "[it](#get-apia-bc_d)");
    }
}
