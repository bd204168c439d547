//! The HTTP API: each request with a form that sends it.

use maud::{Markup, html};

use super::view::View;
use crate::openapi::{self, Operation};

pub(super) fn view() -> View {
    let mut groups: Vec<(&str, Vec<&Operation>)> = Vec::new();
    for operation in openapi::OPERATIONS {
        match groups.last_mut().filter(|(tag, _)| *tag == operation.0) {
            Some((_, operations)) => operations.push(operation),
            None => groups.push((operation.0, vec![operation])),
        }
    }
    let operations = html! {
        p { "Open a request to try it on this cluster. Tools read the same description from " a href="api/openapi.json" { "openapi.json" } "." }
        @for (tag, operations) in groups {
            h2 #(tag) { (capitalized(tag)) }
            @for operation in operations { (request(operation)) }
        }
    };
    View::new("api", "HTTP API").part("operations", operations).without_live_updates()
}

fn request(operation: &Operation) -> Markup {
    let (_, path, method, summary, query, body, _) = operation;
    let in_path = path.split('{').skip(1).filter_map(|rest| rest.split('}').next());
    html! {
        details.request {
            summary { b.(method) { (method.to_uppercase()) } " " code { (path) } " " span.soft { (summary) } }
            form.scripted data-method=(method.to_uppercase()) data-path=(path) {
                div.filter {
                    @for name in in_path { label { (name) input name=(name) required; } }
                    @for (name, kind) in *query { label { (name) input name=(name) inputmode=[kind.is_number().then_some("numeric")]; } }
                    button.main[*method == "get"].danger[*method == "delete"] { "Send" }
                }
                @if body.is_some() { label { "Body" textarea {} } }
                pre hidden tabindex="0" role="status" {}
            }
        }
    }
}

fn capitalized(word: &str) -> String {
    let mut letters = word.chars();
    letters.next().map_or_else(String::new, |first| first.to_uppercase().chain(letters).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_request_has_its_fields() {
        let html = view().parts[0].html.to_string();
        assert_eq!(html.matches("<form").count(), openapi::OPERATIONS.len());
        assert!(html.contains("data-path=\"/api/kv/{key}\"") && html.contains("name=\"key\" required"), "{html}");
    }
}
