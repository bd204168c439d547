use maud::{Html, html};
use tiebeam_api::{Operation, Role};

use crate::context::Context;

/// The actions of a page that its user's role allows. Each is a folded form, so it takes a second click to confirm.
#[derive(Debug)]
pub struct Actions<'a> {
    context: &'a Context,
    to: String,
    forms: Vec<Html>,
}

impl<'a> Actions<'a> {
    /// Begins a list of forms that are posted to the link `to`, with their action in the parameter `do`.
    pub fn new(context: &'a Context, to: impl Into<String>) -> Self {
        Self { context, to: to.into(), forms: Vec::new() }
    }

    /// Offers an action that runs the operation `O`. `content` has its explanation, its fields and its button.
    pub fn offer<O: Operation>(&mut self, action: &str, title: &str, content: Html) {
        self.offer_to(O::DECLARATION.role, action, title, content);
    }

    /// Offers an action to users with `role`. The handler of the form must check that role too.
    pub fn offer_to(&mut self, role: Role, action: &str, title: &str, content: Html) {
        if self.context.has_role(role) {
            let separator = if self.to.contains('?') { '&' } else { '?' };
            let to = format!("{}{separator}do={action}", self.to);
            self.forms.push(html! {
                details data-key=(action) { summary { (title) "…" } form method="post" action=(to) { (content) } }
            });
        }
    }

    /// Renders the forms.
    pub fn render(&self) -> Html {
        html! { @if !self.forms.is_empty() { div.actions { @for form in &self.forms { (form) } } } }
    }
}
