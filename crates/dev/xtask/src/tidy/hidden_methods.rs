//! The types that the crate `tiebeam` documents get no further hidden methods.
//!
//! `#[doc(hidden)]` keeps a method off the pages, but users can still call it. A new internal operation belongs in a
//! function or an extension trait that `tiebeam` doesn't export.

use std::collections::BTreeSet;

use syn::{Attribute, ImplItem, Item, ItemImpl, Type, Visibility};

use crate::{Finding, Tree};

/// The hidden methods that exist, as `Type::method`. Lines are only removed from it.
const LIST: &str = "crates/dev/xtask/hidden-methods.txt";

/// The documented items of the crate `tiebeam`, each with its kind.
const DOCUMENTED: &str = "crates/tiebeam/public-items.txt";

/// Reports the hidden methods that aren't listed, and the listed ones that are gone.
pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let documented = tree.text(DOCUMENTED).unwrap_or_default().lines();
    let types: BTreeSet<&str> = documented.filter_map(|line| line.split(' ').next()?.rsplit("::").next()).collect();
    let listed: BTreeSet<&str> = tree.text(LIST).unwrap_or_default().lines().collect();

    let mut findings = Vec::new();
    let mut unused = listed.clone();
    for (path, text) in tree.sources().filter(|(path, _)| path.starts_with("crates/") && path.contains("/src/")) {
        for method in hidden_methods(text, &types) {
            unused.remove(method.as_str());
            if !listed.contains(method.as_str()) {
                let hint = "make it a function or a method of a trait that `tiebeam` doesn't export";
                findings.push(Finding::file(path, format!("users can call the hidden method {method}: {hint}")));
            }
        }
    }

    findings.extend(unused.iter().map(|method| Finding::file(LIST, format!("{method} is gone: remove the line"))));
    findings
}

/// Returns the hidden methods that a source gives to `types`. Deprecated ones were documented once.
fn hidden_methods(text: &str, types: &BTreeSet<&str>) -> Vec<String> {
    // The rule `lengths` reports files that don't parse.
    let items = syn::parse_file(text).map(|file| file.items).unwrap_or_default();
    let mut found = Vec::new();
    for item in &items {
        let Item::Impl(block) = item else { continue };
        let Some(owner) = owner(block).filter(|owner| types.contains(owner.as_str())) else { continue };

        for item in &block.items {
            if let ImplItem::Fn(method) = item
                && matches!(method.vis, Visibility::Public(_))
                && block.attrs.iter().chain(&method.attrs).any(is_hidden)
                && !method.attrs.iter().any(|attribute| attribute.path().is_ident("deprecated"))
            {
                found.push(format!("{owner}::{}", method.sig.ident));
            }
        }
    }
    found
}

/// Returns the name of the type to which `block` gives inherent methods.
fn owner(block: &ItemImpl) -> Option<String> {
    match &*block.self_ty {
        Type::Path(owner) if block.trait_.is_none() => Some(owner.path.segments.last()?.ident.to_string()),
        _ => None,
    }
}

fn is_hidden(attribute: &Attribute) -> bool {
    attribute.path().is_ident("doc")
        && attribute.meta.require_list().is_ok_and(|list| list.tokens.to_string() == "hidden")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::assert_found;

    #[test]
    fn only_new_hidden_methods_of_documented_types_are_reported() {
        let source = "impl Kv { #[doc(hidden)] pub fn listed() {} #[doc(hidden)] pub fn added() {} pub fn get() {} }
            impl Kv { #[doc(hidden)] #[deprecated] pub fn former() {} }
            impl Inner { #[doc(hidden)] pub fn added() {} }";
        assert_found(
            check,
            &[(DOCUMENTED, "tiebeam::kv::Kv struct"), (LIST, "Kv::listed\nKv::old"), ("crates/a/src/kv.rs", source)],
            &[
                "crates/a/src/kv.rs: users can call the hidden method Kv::added: \
                 make it a function or a method of a trait that `tiebeam` doesn't export",
                "crates/dev/xtask/hidden-methods.txt: Kv::old is gone: remove the line",
            ],
        );
    }
}
