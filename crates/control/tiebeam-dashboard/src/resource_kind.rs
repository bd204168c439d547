//! Declares how the pages of all subsystems show the resources of one kind.

use maud::{Html, html};

/// Links to the page that shows the object with this name; none if the name is malformed.
pub type LinkByName = fn(&str) -> Option<String>;

/// A kind of resource, for [`Pages::with_kinds`](crate::Pages::with_kinds). A kind that nobody declares is drawn as a
/// plain box without a link.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct ResourceKind {
    pub(crate) plural: &'static str,
    pub(crate) noun: Option<&'static str>,
    pub(crate) problem_object: Option<&'static str>,
    pub(crate) source_kind: Option<&'static str>,
    pub(crate) is_always_listed: bool,
    pub(crate) is_rounded: bool,
    link: Option<LinkByName>,
}

impl ResourceKind {
    /// Declares a kind by its name in the files of an application. Problems name it without the last `s`.
    pub const fn new(plural: &'static str) -> Self {
        Self {
            plural,
            noun: None,
            problem_object: None,
            source_kind: None,
            is_always_listed: false,
            is_rounded: false,
            link: None,
        }
    }

    /// Links its resources, and the problems about them, to their pages.
    pub const fn with_link(self, link: LinkByName) -> Self {
        Self { link: Some(link), ..self }
    }

    /// Sets the label of its boxes. Default: its name without the last `s`.
    pub const fn with_noun(self, noun: &'static str) -> Self {
        Self { noun: Some(noun), ..self }
    }

    /// Gives a resource also the problems whose object has this kind and the resource's name.
    pub const fn with_problems_of(self, object_kind: &'static str) -> Self {
        Self { problem_object: Some(object_kind), ..self }
    }

    /// Declares that its names have the form `SOURCE/NAME`, and that each reads the resource `SOURCE` of `source_kind`.
    pub const fn reading(self, source_kind: &'static str) -> Self {
        Self { source_kind: Some(source_kind), ..self }
    }

    /// Declares that a page lists all that exist, so the drawing marks any other one as not found.
    pub const fn always_listed(self) -> Self {
        Self { is_always_listed: true, ..self }
    }

    /// Draws its boxes with round corners.
    pub const fn rounded(self) -> Self {
        Self { is_rounded: true, ..self }
    }

    /// Renders the name of a resource, linked to its page if it has one.
    #[must_use]
    pub fn name_link(&self, name: &str) -> Html {
        html! { @if let Some(to) = self.link(name) { a href=(to) { (name) } } @else { (name) } }
    }

    pub(crate) fn link(&self, name: &str) -> Option<String> {
        let link = self.link?;
        link(name)
    }
}
