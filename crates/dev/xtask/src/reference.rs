//! Generates the pages of `docs/reference` from the code, so that each fact is written once, beside its code.
//!
//! Each page has a module with a function `render`, and an entry in `PAGES`. `render` returns the page from its title
//! on; the comment above the title is added here.

mod declarations;
mod events;
mod layout;
mod metrics;
mod problems;

use std::path::Path;

use anyhow::Context;

use crate::{Finding, Tree};

/// The folder of the pages.
const FOLDER: &str = "docs/reference";

const PAGES: &[Page] = &[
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

/// What the pages are generated from.
#[derive(Clone, Copy, Debug)]
pub struct Sources<'a> {
    /// The files of the repository.
    pub tree: &'a Tree,
    /// The program `tiebeam`, built from these files.
    pub program: &'a Path,
}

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
        let comment = format!("<!-- `make reference` generates this page from {}. Don't edit it. -->", self.origin);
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
