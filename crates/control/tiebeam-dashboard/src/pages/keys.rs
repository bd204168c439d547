//! Keys by prefix, like files in folders, and one key with its value.

use maud::{Html, html};
use tiebeam_admin::{GuardedKeys, Problem};
use tiebeam_api::MASK;
use tiebeam_kv_client::{Compare, Keys, Op, Pair, Revision, Txn, TxnReply};

use crate::address::{Address, link};
use crate::context::Context;
use crate::elements::{data, empty, excerpt, pager, size, unknown};
use crate::form::{Done, Fields};
use crate::page_error::PageError;
use crate::secrets;
use crate::view::View;

/// The maximum number of folders and keys of a page.
const ROWS_MAX: usize = 100;

/// How many keys are read at a time.
const READ_MAX: u32 = 100;

/// The maximum number of reads for a page. A page that needs more is shorter; the next page continues the list.
const READS_MAX: usize = 50;

/// The separator of folders.
const SEPARATOR: char = '/';

/// An entry directly below a prefix.
#[derive(Clone, Debug, PartialEq)]
enum Row {
    /// A prefix that ends with the separator.
    Folder(String),
    Key(Pair),
}

#[derive(Debug, Default, PartialEq)]
struct Listing {
    rows: Vec<Row>,
    /// The key after which the next page begins; none after the last.
    next: Option<String>,
}

pub(super) async fn list(context: &Context, address: &Address) -> Result<View, PageError> {
    let kv = context.keys();
    let prefix = address.get("prefix").unwrap_or_default();
    let keys = Keys::Prefix(prefix.to_owned());
    let read = |after: String| {
        let kv = &kv;
        let keys = &keys;
        async move { Ok::<_, Problem>(kv.range(keys, &after, READ_MAX).await?.pairs) }
    };
    let listing = browse(prefix, address.get("after").unwrap_or_default(), read).await?;
    Ok(render(address, prefix, &listing))
}

/// Lists what is directly below `prefix`, and skips the content of folders.
async fn browse<E, F>(prefix: &str, after: &str, read: impl Fn(String) -> F) -> Result<Listing, E>
where
    F: Future<Output = Result<Vec<Pair>, E>>,
{
    let mut listing = Listing { rows: Vec::new(), next: Some(after.to_owned()) };
    for _ in 0..READS_MAX {
        let Some(after) = listing.next.clone() else { break };
        let pairs = read(after).await?;
        if pairs.is_empty() {
            listing.next = None;
        }

        for pair in pairs {
            let below = pair.key.strip_prefix(prefix).unwrap_or(&pair.key);
            let Some(end) = below.find(SEPARATOR) else {
                listing.next = Some(pair.key.clone());
                listing.rows.push(Row::Key(pair));
                if listing.rows.len() >= ROWS_MAX {
                    return Ok(listing);
                }
                continue;
            };

            let folder = format!("{prefix}{}", &below[..=end]);
            // This key sorts after all keys in the folder.
            listing.next = Some(format!("{folder}{}", char::MAX));
            listing.rows.push(Row::Folder(folder));
            break;
        }
        if listing.rows.len() >= ROWS_MAX {
            break;
        }
    }
    Ok(listing)
}

fn render(address: &Address, prefix: &str, listing: &Listing) -> View {
    let next = listing.next.as_ref().map(|next| address.with(&[("after", next)]));
    let first = address.get("after").map(|_| address.with(&[("after", "")]));
    let is_secret = |row: &Row| matches!(row, Row::Key(pair) if GuardedKeys::may_hold_secret(&pair.key));
    let content = html! {
        (path(prefix))
        @if listing.rows.iter().any(is_secret) { (secrets::toggle(address)) }
        @if listing.rows.is_empty() {
            (empty("No keys here", html! { "Write one with " code { "tiebeam kv put KEY VALUE" } ". Slashes in names make folders." }))
        } @else {
            div.scroll { table {
                thead { tr { th { "Key" } th.wide { "Value" } th.n { "Size" } th.n { "Revision" } th { "Lease" } } }
                tbody { @for row in &listing.rows { (self::row(address, prefix, row)) } }
            } }
        }
        (pager(first, next))
    };
    View::new("keys", "Keys").part("filter", filter(prefix)).part("keys", content)
}

fn filter(prefix: &str) -> Html {
    html! {
        form.filter {
            label { "Key begins with" input type="search" name="prefix" value=(prefix); }
            button { "Show" }
        }
    }
}

/// Links to the folders above a prefix.
fn path(prefix: &str) -> Html {
    let folders = prefix.match_indices(SEPARATOR).map(|(at, _)| &prefix[..=at]);
    let name =
        |folder: &str| folder.trim_end_matches(SEPARATOR).rsplit(SEPARATOR).next().unwrap_or_default().to_owned();
    html! {
        p aria-label="Folder" {
            a href="keys" { "all keys" }
            @for folder in folders { " / " a href=(link("keys", &[("prefix", folder)])) { (name(folder)) } }
        }
    }
}

fn row(address: &Address, prefix: &str, row: &Row) -> Html {
    let name = |key: &str| key.strip_prefix(prefix).unwrap_or(key).to_owned();
    html! {
        @match row {
            Row::Folder(folder) => tr data-key=(folder) {
                td.mono { a href=(link("keys", &[("prefix", folder)])) { (name(folder)) } } td colspan="4" {}
            }
            Row::Key(pair) => tr data-key=(pair.key) {
                td.mono.id { a title=(pair.key) href=(link("key", &[("name", &pair.key)])) { @if name(&pair.key).is_empty() { (pair.key) } @else { (name(&pair.key)) } } }
                td.mono { (preview(shown_value(address, pair))) }
                td.n { (size(pair.value.len() as u64)) }
                td.n { (pair.revision.0) }
                td { @if let Some(lease) = pair.lease { (lease.0) } }
            }
        }
    }
}

fn shown_value<'a>(address: &Address, pair: &'a Pair) -> &'a [u8] {
    if GuardedKeys::may_hold_secret(&pair.key) && !secrets::are_revealed(address) {
        return MASK.as_bytes();
    }
    &pair.value
}

fn preview(value: &[u8]) -> Html {
    match std::str::from_utf8(value) {
        Ok(text) => html! { (excerpt(text)) },
        Err(_) => html! { span.soft { "binary" } },
    }
}

pub(super) async fn detail(context: &Context, address: &Address) -> Result<View, PageError> {
    let kv = context.keys();
    let reserved_prefixes = context.source().keys().reserved_prefixes;
    let name = address.require("name")?;
    let pair = kv.get(name).await?;
    let pair = pair.ok_or_else(|| PageError::NotFound(format!("there is no key {name:?}")))?;
    let is_reserved = reserved_prefixes.iter().any(|prefix| tiebeam_api::reserves(prefix, name));
    Ok(render_detail(address, &pair, is_reserved))
}

fn render_detail(address: &Address, pair: &Pair, is_reserved: bool) -> View {
    let folder = pair.key.rfind(SEPARATOR).map_or("", |at| &pair.key[..=at]);
    let revision = pair.revision.0.to_string();
    let delete = link("key", &[("name", &pair.key), ("do", "delete"), ("revision", &revision)]);

    let actions = html! {
        @if is_reserved { p.soft { "This key is the cluster's own and can't be changed here." } }
        @else {
            div.actions { details data-key="delete" {
                summary { "Delete…" }
                form method="post" action=(delete) {
                    p { "Deletes the key if it is still at revision " (revision) "." }
                    button.danger { "Delete this key" }
                }
            } }
        }
    };

    let value = html! {
        dl.facts {
            dt { "Folder" } dd { a href=(link("keys", &[("prefix", folder)])) { @if folder.is_empty() { "all keys" } @else { (folder) } } }
            dt { "Revision" } dd { (revision) "; created at revision " (pair.created.0) }
            dt { "Lease" } dd { @if let Some(lease) = pair.lease { (lease.0) } @else { (unknown()) } }
            dt { "Size" } dd { (size(pair.value.len() as u64)) }
        }
        h2 { "Value" }
        @if GuardedKeys::may_hold_secret(&pair.key) { (secrets::toggle(address)) }
        (data(shown_value(address, pair)))
    };

    View::of("keys", &pair.key).part("actions", actions).part("value", value)
}

/// Deletes a key that nobody has changed since the page was shown.
pub(super) async fn change(context: &Context, address: &Address, _: &Fields) -> Result<Done, PageError> {
    let kv = context.keys();
    let reserved_prefixes = context.source().keys().reserved_prefixes;
    let name = address.require("name")?;

    if address.require("do")? != "delete" {
        return Err(PageError::Invalid("the only action on a key is delete".to_owned()));
    }
    if let Some(prefix) = reserved_prefixes.iter().find(|prefix| tiebeam_api::reserves(prefix, name)) {
        return Err(PageError::Conflict(format!("key {name:?} is the cluster's own, like all keys below {prefix:?}")));
    }

    let revision = address.number("revision")?.ok_or_else(|| PageError::Invalid("revision is missing".to_owned()))?;
    let delete = Txn {
        compare: vec![Compare::changed(name, Revision(revision))],
        ..Txn::of(vec![Op::Delete(Keys::One(name.to_owned()))])
    };
    match kv.txn(&delete).await? {
        TxnReply::Done(_) => {
            let folder = name.rfind(SEPARATOR).map_or("", |at| &name[..=at]);
            Ok(Done::new(link("keys", &[("prefix", folder)]), "deleted"))
        }
        TxnReply::Conflict(_) => Err(PageError::Conflict(format!(
            "key {name:?} was changed since revision {revision}; hint: look at it again"
        ))),
        TxnReply::Invalid(reason) => Err(PageError::Invalid(reason)),
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use axum::http::Uri;

    use super::*;

    fn pair(key: &str) -> Pair {
        Pair { key: key.to_owned(), value: "1".into(), revision: Revision(7), created: Revision(5), lease: None }
    }

    async fn listed(keys: &[String], prefix: &str, after: &str) -> Listing {
        let read = async |after: String| {
            let matching = keys.iter().filter(|key| key.starts_with(prefix) && **key > after);
            Ok::<_, Infallible>(matching.take(3).map(|key| pair(key)).collect())
        };
        let Ok(listing) = browse(prefix, after, read).await;
        listing
    }

    /// Fails if the content of a folder is read key by key, or if a key beside it is skipped.
    #[tokio::test]
    async fn each_folder_is_listed_once_and_adjacent_keys_are_not_skipped() {
        let mut keys: Vec<String> = (0..1000).map(|number| format!("b/{number}")).collect();
        keys.extend(["a", "b", "b0", "c/d/e", "c/f"].map(str::to_owned));
        keys.sort();
        let names = |listing: &Listing| -> Vec<String> {
            let name = |row: &Row| match row {
                Row::Folder(folder) => folder.clone(),
                Row::Key(pair) => pair.key.clone(),
            };
            listing.rows.iter().map(name).collect()
        };
        let all = listed(&keys, "", "").await;
        assert_eq!((names(&all), &all.next), (["a", "b", "b/", "b0", "c/"].map(str::to_owned).to_vec(), &None));
        assert_eq!(names(&listed(&keys, "c/", "").await), ["c/d/", "c/f"]);
        let first = listed(&keys, "b/", "").await;
        assert_eq!(first.rows.len(), ROWS_MAX);
        let second = listed(&keys, "b/", first.next.as_deref().expect("there is more")).await;
        assert!(names(&second)[0] > names(&first)[ROWS_MAX - 1]);
    }

    /// Fails if a key or a value can add elements to a page, or if the cluster's own keys can be deleted by a form.
    #[test]
    fn keys_are_escaped_and_reserved_ones_have_no_form() {
        let uri: Uri = "/keys".parse().expect("the address is valid");
        let listing = Listing { rows: vec![Row::Key(pair("<b>"))], next: None };
        let page = render(&Address::new("keys", &uri), "", &listing);
        assert!(page.parts[1].html.contains("&lt;b&gt;") && !page.parts[1].html.contains("<b>"));
        assert!(render_detail(&Address::default(), &pair("a"), false).parts[0].html.contains("do=delete"));
        assert!(!render_detail(&Address::default(), &pair("a"), true).parts[0].html.contains("<form"));
        let empty = render(&Address::new("keys", &uri), "", &Listing::default());
        assert!(empty.parts[1].html.contains("No keys here"));
    }
}
