//! Forms of pages: their fields, and the notices that pages show after a change.

use std::str::FromStr;

use super::page_error::PageError;

/// The notices that pages show after a change, by the value of the parameter `done`.
pub(super) const NOTICES: [(&str, &str); 19] = [
    ("chaos-started", "Chaos mode has started."),
    ("chaos-stopped", "Chaos mode has ended."),
    ("cancelled", "The workflow was asked to end."),
    ("cancelled-all", "The selected workflows were asked to end."),
    ("deleted", "The key was deleted."),
    ("demo-started", "The workflows are being started."),
    ("demo-stopped", "No more workflows are started. Running ones continue."),
    ("published", "The record was published again in the topic that it came from."),
    ("resolved", "The workflow is marked as resolved."),
    ("restored", "The version was restored as a new one."),
    ("resolved-all", "The selected workflows are marked as resolved."),
    ("retried", "The workflow has resumed."),
    ("retried-all", "The selected workflows have resumed."),
    ("view-deleted", "The view was deleted."),
    ("view-saved", "The view was saved for everybody."),
    ("signalled", "The signal was sent."),
    ("started", "The workflow was started."),
    ("started-before", "A workflow with this id already exists, so none was started."),
    ("stepped-down", "This node handed its groups over to other nodes."),
];

/// The fields of a form, and who sent it. A name may repeat.
#[derive(Debug, Default)]
pub(super) struct Fields {
    fields: Vec<(String, String)>,
    by: String,
}

impl Fields {
    pub(super) fn new(fields: Vec<(String, String)>, by: impl Into<String>) -> Self {
        Self { fields, by: by.into() }
    }

    pub(super) fn by(&self) -> &str {
        &self.by
    }

    /// Returns a field that is a number.
    pub(super) fn number<T: FromStr>(&self, name: &str) -> Result<T, PageError> {
        let value = self.get(name);
        value.trim().parse().map_err(|_| PageError::Invalid(format!("{name} is {value:?}, expected a number")))
    }

    /// Returns a field; a missing one is empty.
    pub(super) fn get(&self, name: &str) -> &str {
        self.fields.iter().find(|(known, _)| known == name).map_or("", |(_, value)| value)
    }

    /// Returns all fields of this name.
    pub(super) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.fields.iter().filter(move |(known, _)| known == name).map(|(_, value)| value.as_str())
    }
}

/// A change that was made: the page to show next, and the key of its notice.
#[derive(Debug)]
pub(super) struct Done {
    pub(super) to: String,
    pub(super) what: &'static str,
}

impl Done {
    pub(super) const fn new(to: String, what: &'static str) -> Self {
        Self { to, what }
    }
}
