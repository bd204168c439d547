//! The HTTP API: each request with a form that sends it.

use std::collections::BTreeMap;

use maud::{Html, html};
use serde_json::Value;

use crate::view::View;

pub(super) fn view(description: &Value) -> View {
    let mut groups: BTreeMap<&str, Vec<Html>> = BTreeMap::new();
    for (path, methods) in members(&description["paths"]) {
        for (method, operation) in members(methods) {
            groups.entry(text(&operation["tags"][0])).or_default().push(request(path, method, operation));
        }
    }
    let operations = html! {
        p { "Open a request to try it on this cluster. Tools read the same description from " a href="api/openapi.json" { "openapi.json" } "." }
        @for (tag, requests) in groups {
            h2 #(tag) { (capitalized(tag)) }
            @for request in requests { (request) }
        }
    };
    View::new("api", "HTTP API").part("operations", operations).without_live_updates()
}

fn request(path: &str, method: &str, operation: &Value) -> Html {
    html! {
        details.request {
            summary { b.(method) { (method.to_uppercase()) } " " code { (path) } " " span.soft { (text(&operation["summary"])) } }
            form.scripted data-method=(method.to_uppercase()) data-path=(path) {
                div.filter {
                    @for parameter in operation["parameters"].as_array().into_iter().flatten() {
                        @let (name, is_number) = (text(&parameter["name"]), parameter["schema"]["type"] == "integer");
                        label { (name) input name=(name) required[parameter["required"] == true] inputmode=[is_number.then_some("numeric")]; }
                    }
                    button.main[method == "get"].danger[method == "delete"] { "Send" }
                }
                @if operation["requestBody"].is_object() { label { "Body" textarea {} } }
                pre hidden tabindex="0" role="status" {}
            }
        }
    }
}

fn members(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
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
        let all = tiebeam_admin::operations::own().merge(tiebeam_admin::operations::data());
        let operations = all.declarations().count();
        let html = view(&tiebeam_api::openapi::describe(all.declarations())).parts[0].html.to_string();
        assert_eq!(html.matches("<form").count(), operations);
        assert!(html.contains("data-path=\"/api/kv/{key}\"") && html.contains("name=\"key\" required"), "{html}");
    }
}
