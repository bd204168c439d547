//! Generates the pages of `docs/reference` from the code, so that each fact is written once, beside its code.
//!
//! Each page has a module with a function `render`, and an entry in `PAGES`. `render` returns the page from its title
//! on; the comment above the title is added here.

mod command_line;
mod configuration;
mod declarations;
mod events;
mod http;
mod layout;
mod markdown;
mod metrics;
mod problems;
mod rustdoc;
mod sources;
mod temporary_node;
mod topic_settings;

use anyhow::Context;

pub use self::sources::Sources;
use crate::Finding;

/// The folder of the pages.
const FOLDER: &str = "docs/reference";
/// Every generated page begins with this text.
pub(crate) const MARK: &str = "<!-- `make reference` generates this page";

const PAGES: &[Page] = &[
    Page { name: "command-line", origin: "the help texts of the commands", render: command_line::render },
    Page { name: "configuration", origin: "the fields of `Config` and of its sections", render: configuration::render },
    Page { name: "http", origin: "the operations that tiebeam-api declares", render: http::render },
    Page {
        name: "topic-settings",
        origin: "`SETTINGS` and `Preset` in tiebeam-topics",
        render: topic_settings::render,
    },
    Page {
        name: "metrics",
        origin: "the help texts of the metrics, and xtask's metrics.md.in",
        render: metrics::render,
    },
    Page {
        name: "events",
        origin: "the doc comments of the constants `..._EVENT`, and xtask's events.md.in",
        render: events::render,
    },
    Page {
        name: "problems",
        origin: "the doc comments of each `ProblemType`, and xtask's problems.md.in",
        render: problems::render,
    },
];

/// A generated page.
#[derive(Debug)]
pub struct Page {
    /// The file's name without `.md`.
    name: &'static str,
    /// Where a contributor changes the text. It completes "generates this page from".
    origin: &'static str,
    render: fn(&Sources<'_>) -> anyhow::Result<String>,
}

impl Page {
    /// Returns the path of the page in the repository.
    #[must_use]
    pub fn path(&self) -> String {
        format!("{FOLDER}/{}.md", self.name)
    }

    /// Returns the text that the page must have.
    ///
    /// # Errors
    /// If the program fails, or the sources lack something that the page needs.
    pub fn generate(&self, sources: &Sources<'_>) -> anyhow::Result<String> {
        let body = (self.render)(sources).with_context(|| format!("cannot generate {}", self.path()))?;
        let comment = format!("{MARK} from {}. Don't edit it. -->", self.origin);
        Ok(format!("{comment}\n\n{}\n", body.trim_end()))
    }

    /// Compares the page in the tree with the generated text, and reports the first line that differs.
    ///
    /// # Errors
    /// As [`Page::generate`].
    pub fn check(&self, sources: &Sources<'_>) -> anyhow::Result<Option<Finding>> {
        let path = self.path();
        let generated = self.generate(sources)?;
        let committed = sources.tree.text(&path).unwrap_or_default();
        if committed == generated {
            return Ok(None);
        }

        let line_pairs = committed.split('\n').zip(generated.split('\n'));
        let equal_lines = line_pairs.take_while(|(committed, generated)| committed == generated).count();
        let show = |text: &str| match text.split('\n').nth(equal_lines) {
            Some(line) => format!("{line:?}"),
            None => "nothing more".to_owned(),
        };

        let message = format!("the page is stale: it has {}, but the code gives {}", show(committed), show(&generated));
        Ok(Some(Finding::line(&path, equal_lines + 1, message)))
    }
}

/// Returns the pages with these names, or all pages if there is no name.
///
/// # Errors
/// If a name isn't that of a generated page.
pub fn pages(names: &[&str]) -> anyhow::Result<Vec<&'static Page>> {
    if names.is_empty() {
        return Ok(PAGES.iter().collect());
    }

    let known: Vec<&str> = PAGES.iter().map(|page| page.name).collect();
    let find = |name: &&str| {
        let page = PAGES.iter().find(|page| page.name == *name);
        page.with_context(|| format!("there is no generated page {name}; the pages are {}", known.join(", ")))
    };
    names.iter().map(find).collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::Tree;

    const PAGE: Page = Page { name: "a", origin: "b", render: |_| Ok("# A\n\nText.".to_owned()) };
    const TEXT: &str = "<!-- `make reference` generates this page from b. Don't edit it. -->\n\n# A\n\nText.\n";

    fn finding(committed: &str) -> Option<String> {
        let tree = Tree::of(&[("docs/reference/a.md", committed)]);
        let finding = PAGE.check(&Sources { tree: &tree, program: Path::new("") }).unwrap();
        finding.map(|finding| finding.to_string())
    }

    #[test]
    fn current_page_passes() {
        assert_eq!(finding(TEXT), None);
    }

    #[test]
    fn stale_page_is_reported_with_its_first_differing_line() {
        assert_eq!(
            finding(&TEXT.replace("# A", "# B")).unwrap(),
            r##"docs/reference/a.md:3: the page is stale: it has "# B", but the code gives "# A""##
        );
        assert_eq!(
            finding(&format!("{TEXT}\nMore.\n")).unwrap(),
            r#"docs/reference/a.md:7: the page is stale: it has "More.", but the code gives nothing more"#
        );
    }

    #[test]
    fn pages_are_selected_by_name() {
        assert_eq!(pages(&[]).unwrap().len(), PAGES.len());
        assert_eq!(pages(&["http"]).unwrap()[0].path(), "docs/reference/http.md");
        assert!(pages(&["htp"]).unwrap_err().to_string().starts_with("there is no generated page htp;"));
    }
}
