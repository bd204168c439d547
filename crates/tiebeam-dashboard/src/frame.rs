//! What all pages have in common: navigation, the state of the node, style and script.

use std::sync::LazyLock;

use axum::http::{HeaderName, HeaderValue, header};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use maud::{DOCTYPE, Markup, PreEscaped, html};
use sha2::{Digest, Sha256};

use super::address::Address;
use super::elements::copy_button;
use super::view::View;

const STYLE: &str = include_str!("dashboard.css");
const SCRIPT: &str = include_str!("dashboard.js");

/// The page contains its icon, since browsers would otherwise request one.
const ICON: &str = "data:image/svg+xml,%3Csvg xmlns='http:%2F%2Fwww.w3.org%2F2000%2Fsvg' viewBox='0 0 16 16'%3E%3Crect \
                    width='16' height='16' rx='3' fill='%232563a8'%2F%3E%3Cpath d='M3 5h10M8 5v7' stroke='white' \
                    stroke-width='2'%2F%3E%3C%2Fsvg%3E";

/// The pages that begin a group in the navigation: the state of the nodes, data, workflows, and tools.
const GROUPS: [&str; 3] = ["topics", "workflows", "audit"];

/// The pages in the navigation, with the letter that opens each after `g`.
const NAVIGATION: [(&str, &str, &str); 14] = [
    ("", "Cluster", "c"),
    ("actors", "Actors", "a"),
    ("services", "Services", "v"),
    ("topics", "Topics", "t"),
    ("pipelines", "Pipelines", "p"),
    ("keys", "Keys", "k"),
    ("settings", "Settings", "s"),
    ("workflows", "Workflows", "w"),
    ("dead-letters", "Dead letters", "d"),
    ("analytics", "Analytics", "y"),
    ("audit", "Audit log", "l"),
    ("api", "HTTP API", "h"),
    ("demo", "Demo", "o"),
    ("chaos", "Chaos mode", "x"),
];

/// The version of style and script. An open page reloads itself when its node serves another version.
pub(super) static BUILD: LazyLock<String> = LazyLock::new(|| hash(&[STYLE, SCRIPT].concat())[..12].to_owned());

/// The content security policy. It allows only this style and this script, so that injected markup has no effect.
static POLICY: LazyLock<String> = LazyLock::new(|| {
    format!(
        "default-src 'none'; style-src 'sha256-{}'; script-src 'sha256-{}'; connect-src 'self'; img-src data:; \
         form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
        hash(STYLE),
        hash(SCRIPT)
    )
});

fn hash(text: &str) -> String {
    STANDARD.encode(Sha256::digest(text))
}

/// Headers of all pages. Pages have forms that change the cluster, so no other page may frame them.
pub(super) fn headers() -> [(HeaderName, HeaderValue); 6] {
    let policy = HeaderValue::from_str(&POLICY).unwrap_or(HeaderValue::from_static("default-src 'none'"));
    [
        (header::CONTENT_SECURITY_POLICY, policy),
        (header::X_FRAME_OPTIONS, HeaderValue::from_static("DENY")),
        (header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
        (header::CACHE_CONTROL, HeaderValue::from_static("no-store")),
        // A site that opens a page in a window can't access it, and links to other sites don't reveal the address of
        // the page.
        (HeaderName::from_static("cross-origin-opener-policy"), HeaderValue::from_static("same-origin")),
        (header::REFERRER_POLICY, HeaderValue::from_static("same-origin")),
    ]
}

/// Renders a whole page. `notice` describes the change before it, `visitor` the user. The style hides forms that `role`
/// can't use.
pub(super) fn document(address: &Address, view: &View, notice: Option<&str>, visitor: &Markup, role: &str) -> Markup {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (view.title) " – Tiebeam" }
                link rel="icon" href=(ICON);
                // Modules run when the page is complete.
                script type="module" { (PreEscaped(SCRIPT)) }
                style { (PreEscaped(STYLE)) }
            }
            body data-build=(*BUILD) data-role=(role) data-live=[view.is_live.then(|| address.to_string())] {
                a.skip href="#main" { "Skip to content" }
                header {
                    a.brand href="./" { "Tiebeam" }
                    (navigation(view.section))
                    div.live role="status" { span #live {} }
                    div.hints { "Times are in UTC." div.scripted { button type="button" data-open="keys" { "Keyboard shortcuts" } } }
                    (visitor)
                }
                main #main tabindex="-1" {
                    div.title { h1 { (view.title) } @if view.is_name { (copy_button()) } }
                    @if let Some(notice) = notice { p.notice role="status" { (notice) } }
                    div #error data-part role="alert" {}
                    @for part in &view.parts { div #(part.id) data-part { (PreEscaped(&part.html)) } }
                }
                (keys())
            }
        }
    }
}

fn navigation(section: &str) -> Markup {
    html! {
        nav aria-label="Pages" {
            ul {
                @for (page, name, letter) in NAVIGATION {
                    @let is_current = page == section;
                    li.group[GROUPS.contains(&page)] { a href=(if page.is_empty() { "./" } else { page }) data-go=(letter)
                           aria-current=[is_current.then_some("page")] { (name) } }
                }
            }
        }
    }
}

/// Lists the keyboard shortcuts. They need the script, so only the script shows the list.
fn keys() -> Markup {
    html! {
        dialog #keys aria-labelledby="keys-title" {
            h2 #keys-title { "Keys" }
            dl {
                dt { kbd { "/" } } dd { "search or filter" }
                dt { kbd { "n" } } dd { "next page of a list" }
                dt { kbd { "j" } " " kbd { "k" } } dd { "next and previous row" }
                dt { kbd { "Space" } " " kbd { "←" } " " kbd { "→" } } dd { "in a replay: play or pause, step" }
                @for (_, name, letter) in NAVIGATION { dt { kbd { "g" } " " kbd { (letter) } } dd { (name) } }
                dt { kbd { "?" } } dd { "this list" }
            }
            form method="dialog" { button { "Close" } }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(view: &View) -> String {
        document(&Address::default(), view, None, &html! {}, "").into_string()
    }

    /// Fails if a page needs to know where a reverse proxy serves it.
    #[test]
    fn addresses_in_a_page_are_relative() {
        let page = page(&View::new("", "Cluster"));
        assert!(page.contains("new EventSource('events'"), "{page}");
        for absolute in ["href=\"/", "action=\"/", "src=\"/", "'/events"] {
            assert!(!page.contains(absolute), "{absolute} in {page}");
        }
    }

    /// Fails if style or script contain their own closing tag, since their hashes would no longer match.
    #[test]
    fn policy_hashes_match_style_and_script() {
        let page = page(&View::new("", "Cluster"));
        for (element, tag, text) in [("style", "<style>", STYLE), ("script", "<script type=\"module\">", SCRIPT)] {
            let (_, rest) = page.split_once(tag).expect("the element is there");
            let (content, _) = rest.split_once(&format!("</{element}>")).expect("the element ends");
            assert_eq!(content, text);
            assert!(POLICY.contains(&format!("{element}-src 'sha256-{}'", hash(content))));
        }
        assert!(!page.contains(" style="), "inline styles are refused by the policy");
    }

    #[test]
    fn titles_are_escaped_and_the_current_page_is_marked() {
        let page = page(&View::new("topics", "<script>"));
        assert!(page.contains("<h1>&lt;script&gt;</h1>"), "{page}");
        assert_eq!(page.matches("aria-current=\"page\"").count(), 1);
    }
}
