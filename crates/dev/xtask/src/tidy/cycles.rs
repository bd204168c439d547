//! Few source files of a crate import each other in a circle.
//!
//! A reader of one file of a cycle needs all the others to understand it. A module and its parts may refer to each
//! other, so small cycles are allowed.

use std::collections::{BTreeMap, BTreeSet};

use proc_macro2::{TokenStream, TokenTree};
use syn::visit::{self, Visit};
use syn::{Attribute, Item, ItemMod, ItemUse, Macro, UseTree};

use crate::{Finding, Tree};

/// How many files may import each other.
const CYCLE_FILES_MAX: usize = 5;
/// How many re-exports are followed to the file that defines a name.
const REEXPORTS_MAX: usize = 8;

/// A path inside a crate, from its root.
type ModulePath = Vec<String>;

/// Reports each cycle with more than five files, at the first of them.
pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let mut crates: BTreeMap<&str, Vec<(&str, &str)>> = BTreeMap::new();
    for (path, text) in tree.sources() {
        if let Some((name, file)) = path.strip_prefix("crates/").and_then(|rest| rest.split_once("/src/")) {
            crates.entry(name).or_default().push((file, text));
        }
    }
    crates.into_iter().flat_map(|(name, files)| check_crate(name, &files)).collect()
}

fn check_crate(name: &str, files: &[(&str, &str)]) -> Vec<Finding> {
    let parsed = files.iter().filter_map(|(file, text)| Some((module_path(file), Module::read(file, text)?)));
    let mut modules: BTreeMap<ModulePath, Module> = parsed.collect();

    let tests: Vec<ModulePath> = modules
        .iter()
        .flat_map(|(path, module)| module.test_children.iter().map(|child| joined(path, child)))
        .collect();
    modules.retain(|path, _| !tests.iter().any(|test| path.starts_with(test)));

    let paths: Vec<&ModulePath> = modules.keys().collect();
    let imports: Vec<BTreeSet<usize>> = modules
        .iter()
        .map(|(path, module)| {
            let named = module.names.iter().filter_map(|name| resolve(&modules, path, name, REEXPORTS_MAX));
            let targets = named.filter(|target| *target != path);
            targets.map(|target| paths.binary_search(&target).expect("it was resolved to a module")).collect()
        })
        .collect();

    let large = cycles(&imports).into_iter().filter(|cycle| cycle.len() > CYCLE_FILES_MAX);
    let report = |cycle: Vec<usize>| {
        let file = |index: &usize| modules[paths[*index]].file.as_str();
        let names: Vec<&str> = cycle.iter().map(file).collect();
        let message =
            format!("{} files import each other, the limit is {CYCLE_FILES_MAX}: {}", names.len(), names.join(", "));
        Finding::file(&format!("crates/{name}/src/{}", names[0]), message)
    };
    large.map(report).collect()
}

/// One source file.
struct Module {
    file: String,
    /// The names that the file defines.
    defined: BTreeSet<String>,
    /// The modules that are written in the file, with the names that each defines.
    inline: BTreeMap<String, BTreeSet<String>>,
    /// The names that it imports, with the path of each.
    imported: BTreeMap<String, ModulePath>,
    /// The modules from which it imports everything.
    globs: Vec<ModulePath>,
    /// Every path that its code names, imports included.
    names: BTreeSet<ModulePath>,
    /// The child modules that only tests have.
    test_children: Vec<String>,
}

impl Module {
    /// Reads a source; returns nothing if it doesn't parse, which `lengths` reports.
    fn read(file: &str, text: &str) -> Option<Self> {
        let mut module = Self {
            file: file.to_owned(),
            defined: BTreeSet::new(),
            inline: BTreeMap::new(),
            imported: BTreeMap::new(),
            globs: Vec::new(),
            names: BTreeSet::new(),
            test_children: Vec::new(),
        };

        let source = syn::parse_file(text).ok()?;
        for item in &source.items {
            module.defined.extend(defined_name(item));
            if let Item::Mod(ItemMod { ident, content: Some((_, items)), .. }) = item {
                module.inline.insert(ident.to_string(), items.iter().filter_map(defined_name).collect());
            }
        }

        module.visit_file(&source);
        Some(module)
    }

    fn import(&mut self, tree: &UseTree, mut path: ModulePath, is_public: bool) {
        match tree {
            UseTree::Path(part) => {
                path.push(part.ident.to_string());
                self.import(&part.tree, path, is_public);
            }
            UseTree::Name(name) if name.ident == "self" => self.import_name(path.last().cloned(), path, is_public),
            UseTree::Name(name) => {
                path.push(name.ident.to_string());
                self.import_name(path.last().cloned(), path, is_public);
            }
            UseTree::Rename(rename) => {
                path.push(rename.ident.to_string());
                self.import_name(Some(rename.rename.to_string()), path, is_public);
            }
            UseTree::Glob(_) => self.globs.push(path),
            UseTree::Group(group) => {
                for tree in &group.items {
                    self.import(tree, path.clone(), is_public);
                }
            }
        }
    }

    fn import_name(&mut self, name: Option<String>, path: ModulePath, is_public: bool) {
        // A re-export offers a name to others; this file's own code needs it only if it names it again.
        if !is_public {
            self.names.insert(path.clone());
        }
        self.imported.extend(name.map(|name| (name, path)));
    }
}

impl<'ast> Visit<'ast> for Module {
    fn visit_item(&mut self, item: &'ast Item) {
        match item {
            Item::Mod(module) if is_for_tests(&module.attrs) => self.test_children.push(module.ident.to_string()),
            item => visit::visit_item(self, item),
        }
    }

    fn visit_item_use(&mut self, import: &'ast ItemUse) {
        let is_public = !matches!(import.vis, syn::Visibility::Inherited);
        self.import(&import.tree, Vec::new(), is_public);
    }

    fn visit_path(&mut self, path: &'ast syn::Path) {
        self.names.insert(path.segments.iter().map(|segment| segment.ident.to_string()).collect());
        visit::visit_path(self, path);
    }

    fn visit_macro(&mut self, call: &'ast Macro) {
        visit::visit_macro(self, call);
        collect_paths(&call.tokens, &mut self.names);
    }
}

/// Collects the paths in the arguments of a macro.
fn collect_paths(tokens: &TokenStream, names: &mut BTreeSet<ModulePath>) {
    let mut path = ModulePath::new();
    let mut colons = 0;
    for token in tokens.clone() {
        match token {
            TokenTree::Ident(name) => {
                if colons != 2 {
                    names.insert(std::mem::take(&mut path));
                }
                path.push(name.to_string());
                colons = 0;
            }
            TokenTree::Punct(mark) if mark.as_char() == ':' => colons += 1,
            other => {
                names.insert(std::mem::take(&mut path));
                colons = 0;
                if let TokenTree::Group(group) = other {
                    collect_paths(&group.stream(), names);
                }
            }
        }
    }

    names.insert(path);
}

/// Returns the module that defines what `name` means in the file of `from`; nothing for a module itself, for names of
/// other crates, and for local ones.
fn resolve<'a>(
    modules: &'a BTreeMap<ModulePath, Module>,
    from: &'a ModulePath,
    name: &[String],
    reexports: usize,
) -> Option<&'a ModulePath> {
    let (first, rest) = name.split_first()?;
    let (start, rest) = match first.as_str() {
        "crate" => (Vec::new(), rest),
        "self" => (from.clone(), rest),
        "super" => {
            let supers = name.iter().take_while(|part| *part == "super").count();
            (from[..from.len().checked_sub(supers)?].to_vec(), &name[supers..])
        }
        _ => (from.clone(), name),
    };

    let mut module = modules.get_key_value(&start)?.0;
    for (index, part) in rest.iter().enumerate() {
        if let Some((child, _)) = modules.get_key_value(&joined(module, part)) {
            module = child;
            continue;
        }

        let known = &modules[module];
        if let Some((within, name)) = known.inline.get(part).zip(rest.get(index + 1)) {
            return within.contains(name).then_some(module);
        }
        if known.defined.contains(part) {
            return Some(module);
        }

        let reexports = reexports.checked_sub(1)?;
        if let Some(path) = known.imported.get(part) {
            let path: ModulePath = path.iter().chain(&rest[index + 1..]).cloned().collect();
            return resolve(modules, module, &path, reexports);
        }
        let within = |glob: &ModulePath| {
            let path: ModulePath = glob.iter().chain(&rest[index..]).cloned().collect();
            resolve(modules, module, &path, reexports)
        };
        return known.globs.iter().find_map(within);
    }
    None
}

/// Returns the groups of files that import each other, directly or through others.
fn cycles(arrows: &[BTreeSet<usize>]) -> Vec<Vec<usize>> {
    let reached: Vec<BTreeSet<usize>> = (0..arrows.len()).map(|start| reachable(arrows, start)).collect();
    let mut found = BTreeSet::new();
    for start in 0..arrows.len() {
        let cycle: Vec<usize> =
            reached[start].iter().copied().filter(|other| reached[*other].contains(&start)).collect();
        if cycle.contains(&start) {
            found.insert(cycle);
        }
    }
    found.into_iter().collect()
}

fn reachable(arrows: &[BTreeSet<usize>], start: usize) -> BTreeSet<usize> {
    let mut reached = BTreeSet::new();
    let mut next: Vec<usize> = arrows[start].iter().copied().collect();
    while let Some(node) = next.pop() {
        if reached.insert(node) {
            next.extend(&arrows[node]);
        }
    }
    reached
}

fn defined_name(item: &Item) -> Option<String> {
    let name = match item {
        Item::Const(item) => &item.ident,
        Item::Enum(item) => &item.ident,
        Item::Fn(item) => &item.sig.ident,
        Item::Macro(item) => item.ident.as_ref()?,
        Item::Mod(item) if item.content.is_some() => &item.ident,
        Item::Static(item) => &item.ident,
        Item::Struct(item) => &item.ident,
        Item::Trait(item) => &item.ident,
        Item::Type(item) => &item.ident,
        Item::Union(item) => &item.ident,
        _ => return None,
    };
    Some(name.to_string())
}

fn module_path(file: &str) -> ModulePath {
    let mut path: ModulePath = file.trim_end_matches(".rs").split('/').map(str::to_owned).collect();
    if path.last().is_some_and(|last| matches!(last.as_str(), "lib" | "main" | "mod")) {
        path.pop();
    }
    path
}

fn joined(path: &[String], child: &str) -> ModulePath {
    path.iter().cloned().chain([child.to_owned()]).collect()
}

fn is_for_tests(attributes: &[Attribute]) -> bool {
    let is_test = |attribute: &Attribute| {
        attribute.path().is_ident("cfg") && attribute.parse_args::<syn::Path>().is_ok_and(|flag| flag.is_ident("test"))
    };
    attributes.iter().any(is_test)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::assert_found;

    /// Returns files that import each other in a ring.
    fn ring(names: &[&'static str]) -> Vec<(String, String)> {
        let next = names.iter().cycle().skip(1);
        let file = |(name, next): (&&str, &&str)| {
            (format!("crates/a/src/{name}.rs"), format!("use crate::{next}::Of{next};\npub struct Of{name};\n"))
        };
        let root = ("crates/a/src/lib.rs".to_owned(), String::new());
        names.iter().zip(next).map(file).chain([root]).collect()
    }

    fn found(files: &[(String, String)], expected: &[&str]) {
        let files: Vec<(&str, &str)> = files.iter().map(|(path, text)| (&**path, &**text)).collect();
        assert_found(check, &files, expected);
    }

    #[test]
    fn six_files_that_import_each_other_are_reported() {
        found(&ring(&["a", "b", "c", "d", "e"]), &[]);
        found(
            &ring(&["a", "b", "c", "d", "e", "f"]),
            &["crates/a/src/a.rs: 6 files import each other, the limit is 5: a.rs, b.rs, c.rs, d.rs, e.rs, f.rs"],
        );
    }

    /// A name counts for the file that defines it, however it is reached.
    #[test]
    fn reexports_paths_and_macros_lead_to_the_definition() {
        let mut files = ring(&["a", "b", "c", "d", "e", "f"]);
        files[0].1 = "pub struct Ofa;\nfn print() { println!(\"{}\", crate::Ofb::NAME) }\n".to_owned();
        files[1].1 = "use super::all::*;\npub struct Ofb;\nfn make() -> Ofc { Ofc }\n".to_owned();
        files.push(("crates/a/src/lib.rs".to_owned(), "pub use b::Ofb;\npub mod all;\n".to_owned()));
        files.push(("crates/a/src/all.rs".to_owned(), "pub use crate::c::Ofc;\n".to_owned()));
        found(
            &files,
            &["crates/a/src/a.rs: 6 files import each other, the limit is 5: a.rs, b.rs, c.rs, d.rs, e.rs, f.rs"],
        );
    }

    /// Files of former names are re-exported as a whole. A name that they don't define isn't theirs.
    #[test]
    fn name_is_looked_up_within_inline_modules() {
        let mut files = ring(&["a", "b", "c", "d", "e", "f"]);
        files[0].1 = "pub use crate::old::names::*;\npub struct Ofa;\n".to_owned();
        files[5].1 = "use crate::a::Unknown;\npub struct Off;\n".to_owned();
        files.push(("crates/a/src/old.rs".to_owned(), "pub mod names { pub type Old = crate::b::Ofb; }\n".to_owned()));
        found(&files, &[]);
        files[5].1 = "use crate::a::Old;\npub struct Off;\n".to_owned();
        found(
            &files,
            &["crates/a/src/b.rs: 6 files import each other, the limit is 5: b.rs, c.rs, d.rs, e.rs, f.rs, old.rs"],
        );
    }

    #[test]
    fn imports_of_tests_dont_count() {
        let mut files = ring(&["a", "b", "c", "d", "e", "f"]);
        files[0].1 = "pub struct Ofa;\n#[cfg(test)]\nmod tests { use crate::b::Ofb; }\n".to_owned();
        found(&files, &[]);
    }
}
