use std::sync::Arc;

use maud::Html;

use crate::live::Part;

/// What a page shows at one moment.
#[derive(Debug)]
pub struct View {
    /// The page in the navigation to which this one belongs.
    pub(crate) section: &'static str,
    pub(crate) title: String,
    pub(crate) parts: Vec<Part>,
    /// Whether the title is the name of an object, which gets a copy button.
    pub(crate) is_name: bool,
    /// Whether browsers follow its changes.
    pub(crate) is_live: bool,
}

impl View {
    /// Makes an empty page. `section` names the page whose entry in the navigation is marked.
    pub fn new(section: &'static str, title: impl Into<String>) -> Self {
        Self { section, title: title.into(), parts: Vec::new(), is_name: false, is_live: true }
    }

    /// Makes a page about one thing, whose name is the title.
    pub fn of(section: &'static str, name: impl Into<String>) -> Self {
        Self { is_name: true, ..Self::new(section, name) }
    }

    /// Adds a part, which is sent again whenever it changes.
    pub fn part(mut self, id: &'static str, content: Html) -> Self {
        self.parts.push(Part { id, html: Arc::from(content.into_string()) });
        self
    }

    /// Returns the heading of the page.
    pub fn title(&self) -> &str {
        &self.title
    }

    /// Returns all parts in their order, without the frame.
    pub fn html(&self) -> String {
        self.parts.iter().map(|part| &*part.html).collect()
    }

    /// Returns the part `id`; none if the page lacks it.
    pub fn part_html(&self, id: &str) -> Option<&str> {
        self.parts.iter().find(|part| part.id == id).map(|part| &*part.html)
    }

    /// Marks a page whose content doesn't change, so browsers don't follow it.
    pub fn without_live_updates(self) -> Self {
        Self { is_live: false, ..self }
    }
}
