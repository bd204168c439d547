//! The documented items of the crate `tiebeam` are those of a list, and their signatures name no other types of ours.
//! Their pages mention nothing that only a clone has, because most readers are on docs.rs.
//!
//! The check reads rustdoc's HTML as a user does: it starts at the crate's page and follows the tables of items. So it
//! also finds the items of a whole crate that is exported as a module.

use std::collections::{BTreeMap, BTreeSet};

use crate::Finding;

/// The path of the list, which has one item in each line.
pub const LIST: &str = "crates/tiebeam/public-items.txt";
/// The page where a user begins, relative to `target/doc`.
pub const START: &str = "tiebeam/index.html";
/// The first of these sections ends the part of a page that the item itself declares.
const IMPLEMENTATIONS: [&str; 5] = [
    "id=\"deref-methods",
    "id=\"trait-implementations\"",
    "id=\"synthetic-implementations\"",
    "id=\"foreign-impls\"",
    "id=\"implementors\"",
];
/// The folders of the repository that comments are likely to mention.
const FOLDERS: [&str; 5] = ["crates/", "docs/", "examples/", "scripts/", "testbed/"];

/// The items that a reader reaches, each with its page.
#[derive(Debug)]
pub struct Surface(BTreeMap<String, String>);

impl Surface {
    /// Follows the modules from [`START`]. `read` returns a page by its path, if it exists.
    pub fn read(read: impl Fn(&str) -> Option<String>) -> Self {
        let mut items = BTreeMap::new();
        let mut modules = vec![(START.to_owned(), read(START).unwrap_or_default())];
        while let Some((module, html)) = modules.pop() {
            let rows = html.split("<dt").skip(1).filter_map(|rest| rest.split("</dt>").next());
            for path in rows.flat_map(|row| attributes(row, "href")).map(|link| resolve(&module, link)) {
                let Some(page) = read(&path).filter(|_| path.starts_with("tiebeam")) else { continue };
                if items.insert(item_name(&path), page.clone()).is_none() && path.ends_with("/index.html") {
                    modules.push((path, page));
                }
            }
        }
        Self(items)
    }

    /// Returns the names of the items in order, as in `tiebeam::kv::Kv struct`.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// Compares the items with the text of [`LIST`], and checks their signatures and texts.
    #[must_use]
    pub fn check(&self, list: &str) -> Vec<Finding> {
        let listed: BTreeSet<&str> = list.lines().collect();
        let found: BTreeSet<&str> = self.names().collect();
        let added = found.difference(&listed).map(|item| format!("{item} is documented, but not listed"));
        let removed = listed.difference(&found).map(|item| format!("{item} is listed, but not documented"));
        let leaks = self.0.iter().flat_map(|(item, page)| {
            let leak = move |other| format!("{item} uses {other}: export that type, or hide what uses it");
            unexported_types(page).into_iter().map(leak)
        });
        let former = self.0.iter().filter(|(_, page)| declarations(page).contains("stab deprecated"));
        let former = former.map(|(item, _)| format!("{item} shows a former name: hide it where it is defined"));
        let mentions = self.0.iter().flat_map(|(item, page)| {
            let mention = move |word| format!("{item} mentions {word}, which users lack: say the fact, or link to it");
            clone_only_words(page).into_iter().map(mention)
        });

        let messages = added.chain(removed).chain(leaks).chain(former).chain(mentions);
        messages.map(|message| Finding::file(LIST, message)).collect()
    }
}

/// Returns the part of a page that the item itself declares.
fn declarations(page: &str) -> &str {
    &page[..IMPLEMENTATIONS.iter().filter_map(|section| page.find(section)).min().unwrap_or(page.len())]
}

/// Returns the types in the signatures of a page whose links lead into another crate of ours.
fn unexported_types(page: &str) -> BTreeSet<&str> {
    // Links in signatures have a class, unlike those in the text.
    let links = declarations(page).split("<a class=").skip(1).filter_map(|rest| rest.split('>').next());
    let leaves = |link: &&str| attributes(link, "href").any(|target| target.contains("../tiebeam_"));
    links.filter(leaves).flat_map(|link| attributes(link, "title")).collect()
}

/// Returns the files of the repository and the paths of inner crates in the text of a page, and its links to such
/// files.
fn clone_only_words(page: &str) -> BTreeSet<String> {
    let html = declarations(page);
    let text: String = html.split('<').filter_map(|piece| Some(piece.split_once('>')?.1)).collect();
    let words = text.split(|c: char| !c.is_alphanumeric() && !"/_-.:#".contains(c));
    let candidates = words.map(|word| word.trim_end_matches(['.', ':'])).chain(attributes(html, "href"));
    candidates.filter(|word| is_clone_only(word)).map(str::to_owned).collect()
}

fn is_clone_only(word: &str) -> bool {
    let path = word.split('#').next().unwrap_or(word).trim_start_matches("../");
    let is_file = path.ends_with(".md") || FOLDERS.iter().any(|folder| path.starts_with(folder));
    let is_inner_path = word.starts_with("tiebeam_") && word.contains("::");
    (is_file && !word.contains("://")) || is_inner_path
}

/// Returns the values of the attribute `name` in a piece of HTML.
fn attributes<'a>(html: &'a str, name: &'a str) -> impl Iterator<Item = &'a str> {
    html.split(name).skip(1).filter_map(|rest| rest.strip_prefix("=\"")?.split('"').next())
}

/// Returns the path that `link` has on the page `from`.
fn resolve(from: &str, link: &str) -> String {
    let mut parts: Vec<&str> = from.split('/').collect();
    parts.pop();
    for part in link.split('/') {
        match part {
            ".." => drop(parts.pop()),
            _ => parts.push(part),
        }
    }
    parts.join("/")
}

/// Turns `tiebeam/kv/struct.Kv.html` into `tiebeam::kv::Kv struct`.
fn item_name(path: &str) -> String {
    let (module, file) = path.trim_end_matches(".html").rsplit_once('/').unwrap_or_default();
    let module = module.replace('/', "::");
    file.split_once('.').map_or_else(|| format!("{module} mod"), |(kind, name)| format!("{module}::{name} {kind}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(pages: &[(&str, &str)], list: &str) -> Vec<String> {
        let read = |path: &str| pages.iter().find(|(at, _)| *at == path).map(|(_, html)| (*html).to_owned());
        Surface::read(read).check(list).into_iter().map(|finding| finding.message).collect()
    }

    #[test]
    fn items_of_modules_and_of_exported_crates_must_match_the_list() {
        let pages = [
            (START, r#"<dt><a href="kv/index.html"></dt><dt id="r"><a href="../tiebeam_log/index.html"></dt>"#),
            ("tiebeam/kv/index.html", r#"<dt><a href="struct.Kv.html"></dt><dd><a href="struct.Other.html"></dd>"#),
            ("tiebeam/kv/struct.Kv.html", ""),
            ("tiebeam/kv/struct.Other.html", ""),
            ("tiebeam_log/index.html", r#"<dt><a href="fn.open.html"></dt>"#),
            ("tiebeam_log/fn.open.html", ""),
        ];
        assert_eq!(
            findings(&pages, "tiebeam::Gone enum\ntiebeam::kv mod\ntiebeam::kv::Kv struct\n"),
            [
                "tiebeam_log mod is documented, but not listed",
                "tiebeam_log::open fn is documented, but not listed",
                "tiebeam::Gone enum is listed, but not documented",
            ]
        );
    }

    #[test]
    fn deprecated_item_is_reported() {
        let pages = [(START, r#"<dt><a href="type.Old.html"></dt>"#), ("tiebeam/type.Old.html", "stab deprecated")];
        let expected = "tiebeam::Old type shows a former name: hide it where it is defined";
        assert_eq!(findings(&pages, "tiebeam::Old type\n"), [expected]);
    }

    #[test]
    fn files_of_the_clone_and_inner_crates_are_reported_but_links_to_the_manual_are_not() {
        let kv = r#"<p>See <code>docs/guides/keys.md</code>, wal.md. Or <a href="../../docs/adr/1.md#why">this</a>.</p>
            <pre><span class="kw">use </span>tiebeam_kv::Kv; <span class="kw">use </span>tiebeam::kv::Txn;</pre>
            <a href="https://example.org/blob/v1/docs/keys.md">guide</a> has <code>tiebeam_kv_keys</code>"#;
        let pages = [(START, r#"<dt><a href="struct.Kv.html"></dt>"#), ("tiebeam/struct.Kv.html", kv)];
        let expected = ["../../docs/adr/1.md#why", "docs/guides/keys.md", "tiebeam_kv::Kv", "wal.md"]
            .map(|word| format!("tiebeam::Kv struct mentions {word}, which users lack: say the fact, or link to it"));
        assert_eq!(findings(&pages, "tiebeam::Kv struct\n"), expected);
    }

    #[test]
    fn signature_with_a_type_that_is_not_exported_is_reported() {
        let kv = r#"<a class="struct" href="struct.Txn.html" title="struct tiebeam::Txn">
            <a class="struct" href="../tiebeam_log/struct.Route.html" title="struct tiebeam_log::Route">
            <a href="../tiebeam_log/struct.Prose.html" title="struct tiebeam_log::Prose">
            <h2 id="trait-implementations"><a class="trait" href="../tiebeam_log/trait.T.html" title="trait T">"#;
        let pages = [(START, r#"<dt><a href="struct.Kv.html"></dt>"#), ("tiebeam/struct.Kv.html", kv)];
        assert_eq!(
            findings(&pages, "tiebeam::Kv struct\n"),
            ["tiebeam::Kv struct uses struct tiebeam_log::Route: export that type, or hide what uses it"]
        );
    }
}
