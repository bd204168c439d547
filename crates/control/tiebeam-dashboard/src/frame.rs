//! What all pages have in common: navigation, the state of the node, style and script.

use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use maud::{DOCTYPE, Html, html};

use crate::address::{Address, link};
use crate::assets::STYLE;
use crate::elements::copy_button;
use crate::page::{Entry, Pages};
use crate::view::View;

/// The part with the warnings of operations. Each page has room for it, since it may come with an update.
pub(crate) const WARNINGS: &str = "api-warnings";

/// The page contains its icon, since browsers would otherwise request one.
const ICON: &str = "data:image/svg+xml,%3Csvg xmlns='http:%2F%2Fwww.w3.org%2F2000%2Fsvg' viewBox='0 0 16 16'%3E%3Crect \
                    width='16' height='16' rx='3' fill='%232563a8'%2F%3E%3Cpath d='M3 5h10M8 5v7' stroke='white' \
                    stroke-width='2'%2F%3E%3C%2Fsvg%3E";

/// Headers of all pages. Pages have forms that change the cluster, so no other page may frame them.
pub(crate) fn headers(pages: &Pages) -> [(HeaderName, HeaderValue); 6] {
    let policy =
        HeaderValue::from_str(&pages.assets().policy).unwrap_or(HeaderValue::from_static("default-src 'none'"));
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
pub(crate) fn document(
    pages: &Pages,
    address: &Address,
    view: &View,
    notice: Option<&str>,
    visitor: &Html,
    role: &str,
) -> Html {
    let entries = pages.navigation();
    let assets = pages.assets();

    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (view.title) " – Tiebeam" }
                link rel="icon" href=(ICON);
                // Modules run when the page is complete.
                script type="module" { (Html::from_already_escaped(assets.script.clone())) }
                style { (Html::from_already_escaped_const(STYLE)) }
            }
            body data-build=(assets.build) data-role=(role) data-live=[view.is_live.then(|| address.to_string())] {
                a.skip href="#main" { "Skip to content" }
                header {
                    a.brand href="./" { "Tiebeam" }
                    (navigation(&entries, view.section))
                    div.live role="status" { span #live {} }
                    div.hints { "Times are in UTC." div.scripted { button type="button" data-open="keys" { "Keyboard shortcuts" } } }
                    (visitor)
                }
                main #main tabindex="-1" {
                    div.title { h1 { (view.title) } @if view.is_name { (copy_button()) } }
                    @if let Some(notice) = notice { p.notice role="status" { (notice) } }
                    p #stale .problem {}
                    div #error data-part role="alert" {}
                    @if view.part_html(WARNINGS).is_none() { div #(WARNINGS) data-part {} }
                    @for part in &view.parts { div #(part.id) data-part { (Html::from_already_escaped(part.html.to_string())) } }
                }
                (keys(&entries))
            }
        }
    }
}

/// Answers a request that can't be served with a page that doesn't know the user.
pub(crate) fn refusal(pages: &Pages, status: StatusCode, address: &Address, view: &View) -> Response {
    (status, headers(pages), document(pages, address, view, None, &html! {}, "")).into_response()
}

fn navigation(entries: &[Entry], section: &str) -> Html {
    html! {
        nav aria-label="Pages" {
            @for group in entries.chunk_by(|a, b| a.group == b.group) {
                @let heading = group[0].group.heading();
                div.group aria-hidden="true" { (heading) }
                ul aria-label=(heading) { @for Entry { page, title, shortcut, .. } in group {
                    li { a href=(link(page, &[])) data-go=[shortcut] aria-current=[(*page == section).then_some("page")] { (title) } }
                } }
            }
        }
    }
}

/// Lists the keyboard shortcuts. They need the script, so only the script shows the list.
fn keys(entries: &[Entry]) -> Html {
    html! {
        dialog #keys aria-labelledby="keys-title" {
            h2 #keys-title { "Keyboard shortcuts" }
            dl {
                dt { kbd { "/" } } dd { "search or filter" }
                dt { kbd { "n" } } dd { "next page of a list" }
                dt { kbd { "j" } " " kbd { "k" } } dd { "next and previous row" }
                dt { kbd { "Space" } " " kbd { "←" } " " kbd { "→" } } dd { "in a replay: play or pause, step" }
                @for entry in entries {
                    @if let Some(letter) = entry.shortcut { dt { kbd { "g" } " " kbd { (letter) } } dd { (entry.title) } }
                }
                dt { kbd { "?" } } dd { "this list" }
            }
            form method="dialog" { button { "Close" } }
        }
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_admin::Access;

    use super::*;
    use crate::assets::hash;
    use crate::page::{Group, Page};
    use crate::pages;

    fn listed(group: Group, shortcut: char) -> Page {
        let page = Page::new("kites", Access::VIEWER, |_, _| Box::pin(async { Ok(View::new("kites", "Kites")) }));
        page.in_navigation(group, "Kites", Some(shortcut))
    }

    fn page(view: &View) -> String {
        document(&pages::base().merge(pages::keys()), &Address::default(), view, None, &html! {}, "").into_string()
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
        let pages = pages::base().merge(Pages::default().with_script("flyKites();"));
        let page = document(&pages, &Address::default(), &View::new("", "Cluster"), None, &html! {}, "").into_string();
        let assets = pages.assets();
        let script = assets.script.as_str();
        assert!(script.ends_with("flyKites();"), "{script}");
        for (element, tag, text) in [("style", "<style>", STYLE), ("script", "<script type=\"module\">", script)] {
            let (_, rest) = page.split_once(tag).expect("the element is there");
            let (content, _) = rest.split_once(&format!("</{element}>")).expect("the element ends");
            assert_eq!(content, text);
            assert!(assets.policy.contains(&format!("{element}-src 'sha256-{}'", hash(content))));
        }
        assert!(!page.contains(" style="), "inline styles are refused by the policy");
    }

    /// Fails if the order of the groups depends on the order in which pages are added.
    #[test]
    fn navigation_is_grouped() {
        let added = Pages::from_iter([
            listed(Group::Workflows, 'w'),
            listed(Group::Workflows, 'd'),
            listed(Group::Workflows, 'y'),
            listed(Group::Tools, 'o'),
        ]);
        let entries = pages::base().merge(added).merge(pages::keys()).navigation();
        let html = navigation(&entries, "").into_string();
        let groups = html.split("<ul aria-label=\"").skip(1).map(|group| {
            let (heading, items) = group.split_once('"').unwrap();
            let letters: String = items.split("data-go=\"").skip(1).filter_map(|rest| rest.chars().next()).collect();
            format!("{heading} {letters}")
        });
        let expected = ["Nodes cav", "Applications ", "Monitoring l", "Data ks", "Workflows wdy", "Administration hxo"];
        assert_eq!(groups.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn titles_are_escaped_and_the_current_page_is_marked() {
        let page = page(&View::new("keys", "<script>"));
        assert!(page.contains("<h1>&lt;script&gt;</h1>"), "{page}");
        assert_eq!(page.matches("aria-current=\"page\"").count(), 1);
    }
}
