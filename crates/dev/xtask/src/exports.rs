//! Finds the types that users can name, by following `pub mod` and `pub use` through the sources.
//!
//! Rustdoc can't tell: it leaves out hidden paths such as `tiebeam::node`, which released programs use.

mod definition;
mod modules;
mod paths;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

pub(crate) use self::definition::Definition;
use self::modules::{Binding, Conditions, ModuleId, Modules, Target};
pub(crate) use self::modules::{Item, segments};
use crate::Tree;

/// The crate that programs are written against.
pub(crate) const LIBRARY: &str = "tiebeam";
/// The crate that modules for WebAssembly are written against.
pub(crate) const GUEST: &str = "tiebeam_guest";
/// Modules of this name are only for the code that our macros generate.
const PRIVATE: &str = "__private";

/// The names that the crates of the workspace define and import.
pub(crate) struct Exports(Modules);

/// A path by which users name an item.
pub(crate) struct Export {
    pub(crate) path: String,
    /// The features without which the path doesn't exist.
    pub(crate) features: BTreeSet<String>,
}

/// The item that a name stands for, and the conditions of all imports on the way to it.
struct Resolved {
    item: Item,
    is_public: bool,
    conditions: Conditions,
}

/// The lookups that are in progress. Imports may form cycles.
type Pending = Vec<(ModuleId, String)>;

impl Exports {
    /// Parses the libraries below `crates/`.
    pub(crate) fn read(tree: &Tree) -> Self {
        Self(Modules::read(tree))
    }

    /// Returns the struct or enum that an item is.
    pub(crate) fn definition(&self, item: Item) -> Option<&Definition> {
        self.0.definition(item)
    }

    /// Returns one path for each item that users of a crate can name: a documented one if there is one, and the shortest.
    pub(crate) fn of_crate(&self, name: &str) -> BTreeMap<Item, Export> {
        let mut exports = BTreeMap::new();
        let Some(root) = self.0.root(name) else { return exports };

        let mut documented = VecDeque::from([(Item::Module(root), name.to_owned(), Conditions::default())]);
        let mut hidden = VecDeque::new();
        while let Some((item, path, conditions)) = documented.pop_front().or_else(|| hidden.pop_front()) {
            if exports.contains_key(&item) {
                continue;
            }

            if let Item::Module(module) = item {
                for (name, mut child) in self.children(module) {
                    child.conditions.add(&conditions);
                    let queue = if child.conditions.is_hidden { &mut hidden } else { &mut documented };
                    queue.push_back((child.item, format!("{path}::{name}"), child.conditions));
                }
            }
            exports.insert(item, Export { path, features: conditions.features });
        }
        exports
    }

    /// Returns each path of a crate's modules, types and traits that rustdoc leaves out.
    pub(crate) fn hidden_paths(&self, name: &str) -> Vec<Export> {
        let mut paths = Vec::new();
        let Some(root) = self.0.root(name) else { return paths };

        let mut pending = vec![(root, Vec::new(), name.to_owned(), Conditions::default())];
        while let Some((module, mut ancestors, path, conditions)) = pending.pop() {
            ancestors.push(module);
            for (name, mut child) in self.children(module) {
                let path = format!("{path}::{name}");
                child.conditions.add(&conditions);
                if child.conditions.is_hidden {
                    paths.push(Export { path: path.clone(), features: child.conditions.features.clone() });
                }

                if let Item::Module(inner) = child.item
                    && !ancestors.contains(&inner)
                {
                    pending.push((inner, ancestors.clone(), path, child.conditions));
                }
            }
        }

        paths.sort_by(|left, right| left.path.cmp(&right.path));
        paths
    }

    /// Returns the item at a path such as `tiebeam::kv::Kv`. A type alias stands for its type.
    pub(crate) fn find(&self, path: &str) -> Option<Item> {
        let segments: Vec<String> = path.split("::").map(str::to_owned).collect();
        self.find_from(self.0.root(&segments[0])?, &segments[1..])
    }

    /// Returns the item that a path means in the source of `module`.
    pub(crate) fn find_from(&self, module: ModuleId, segments: &[String]) -> Option<Item> {
        Some(self.resolve(module, segments, &mut Pending::new())?.item)
    }

    /// Returns the public names of a module, without type aliases: not every literal can be written with one.
    fn children(&self, module: ModuleId) -> Vec<(&str, Resolved)> {
        let mut names = BTreeSet::new();
        self.collect_names(module, &mut BTreeSet::new(), &mut names);
        names.remove(PRIVATE);
        let children =
            names.into_iter().filter_map(|name| Some((name, self.lookup(module, name, &mut Pending::new())?)));
        children.filter(|(_, child)| child.is_public && !child.conditions.is_alias).collect()
    }

    fn collect_names<'a>(&'a self, module: ModuleId, visited: &mut BTreeSet<ModuleId>, names: &mut BTreeSet<&'a str>) {
        if !visited.insert(module) {
            return;
        }
        names.extend(self.0.get(module).names.keys().map(String::as_str));
        for glob in self.0.get(module).globs.iter().filter(|glob| glob.is_public) {
            if let Some(Resolved { item: Item::Module(source), .. }) = self.follow(module, glob, &mut Pending::new()) {
                self.collect_names(source, visited, names);
            }
        }
    }

    /// Looks for a module, type or trait of this name in a module.
    fn lookup(&self, module: ModuleId, name: &str, pending: &mut Pending) -> Option<Resolved> {
        let key = (module, name.to_owned());
        if pending.contains(&key) {
            return None;
        }
        pending.push(key);
        let found = self.lookup_named(module, name, pending).or_else(|| self.lookup_in_globs(module, name, pending));
        pending.pop();
        found
    }

    fn lookup_named(&self, module: ModuleId, name: &str, pending: &mut Pending) -> Option<Resolved> {
        self.0.get(module).names.get(name)?.iter().find_map(|binding| {
            let found = self.follow(module, binding, pending)?;
            // Such an import exports a function or a macro that has the name of a private module.
            if binding.is_public && !found.is_public && !binding.conditions.is_alias {
                return None;
            }
            Some(Resolved { is_public: binding.is_public, ..found })
        })
    }

    fn lookup_in_globs(&self, module: ModuleId, name: &str, pending: &mut Pending) -> Option<Resolved> {
        self.0.get(module).globs.iter().find_map(|glob| {
            let source = self.follow(module, glob, pending)?;
            let Item::Module(source_id) = source.item else { return None };
            let mut found = self.lookup(source_id, name, pending).filter(|found| found.is_public || !glob.is_public)?;
            found.conditions.add(&source.conditions);
            Some(Resolved { is_public: glob.is_public, ..found })
        })
    }

    fn follow(&self, module: ModuleId, binding: &Binding, pending: &mut Pending) -> Option<Resolved> {
        let mut found = match &binding.target {
            Target::Item(item) => Resolved { item: *item, is_public: true, conditions: Conditions::default() },
            Target::Path(segments) => self.resolve(module, segments, pending)?,
        };
        found.conditions.add(&binding.conditions);
        Some(found)
    }

    /// Resolves a path in the source of `module`. Functions, constants and the items of other projects give `None`.
    fn resolve(&self, module: ModuleId, segments: &[String], pending: &mut Pending) -> Option<Resolved> {
        let start =
            |module| Resolved { item: Item::Module(module), is_public: true, conditions: Conditions::default() };
        let mut found = start(module);
        for (index, segment) in segments.iter().enumerate() {
            let Item::Module(current) = found.item else { return None };
            let mut next = match segment.as_str() {
                "self" => continue,
                "crate" => start(self.0.get(current).root),
                "super" => start(self.0.get(current).parent?),
                name if index == 0 => self.lookup(current, name, pending).or_else(|| self.0.root(name).map(start))?,
                name => self.lookup(current, name, pending)?,
            };
            // An item of a hidden module is documented where another module exports it.
            next.conditions.features.append(&mut found.conditions.features);
            found = next;
        }
        Some(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the paths of the types that `tiebeam` exports, each with its features.
    fn exported(library: &str, others: &[(&str, &str)]) -> Vec<String> {
        let exports = Exports::read(&Tree::of(&[&[("crates/tiebeam/src/lib.rs", library)], others].concat()));
        let types = exports.of_crate(LIBRARY).into_iter().filter(|(item, _)| exports.definition(*item).is_some());
        let words = types.map(|(_, export)| [vec![export.path], export.features.into_iter().collect()].concat());
        let mut paths: Vec<String> = words.map(|words| words.join(" ")).collect();
        paths.sort();
        paths
    }

    #[test]
    fn types_are_found_through_files_renames_globs_and_macros() {
        let library = "pub mod kv { pub use tiebeam_kv::{Key as Name, message::{self}}; } pub use tiebeam_kv::all::*;";
        let others = [
            (
                "crates/storage/tiebeam-kv/src/lib.rs",
                "mod key; pub mod message; pub mod all; pub use key::Key; pub struct No;",
            ),
            ("crates/storage/tiebeam-kv/src/key.rs", "pub struct Key; pub struct Unexported;"),
            (
                "crates/storage/tiebeam-kv/src/message.rs",
                "choices! { pub enum Command { Put = \"put\", } } struct Private;",
            ),
            ("crates/storage/tiebeam-kv/src/all.rs", "mod inner; pub use self::inner::*; use crate::No;"),
            (
                "crates/storage/tiebeam-kv/src/all/inner.rs",
                "pub use super::*; pub struct Deep; pub(crate) struct Limited;",
            ),
        ];
        assert_eq!(exported(library, &others), ["tiebeam::Deep", "tiebeam::kv::Name", "tiebeam::kv::message::Command"]);
    }

    #[test]
    fn documented_path_is_preferred_and_hidden_types_are_found() {
        let library = "#[doc(hidden)] pub use tiebeam_kv::*; pub mod kv { pub use tiebeam_kv::Key; } \
                       pub type Alias = kv::Key;";
        let others = [("crates/storage/tiebeam-kv/src/lib.rs", "pub struct Key; pub struct Internal;")];
        assert_eq!(exported(library, &others), ["tiebeam::Internal", "tiebeam::kv::Key"]);
    }

    #[test]
    fn features_are_collected_and_items_for_tests_or_macros_are_left_out() {
        let library = r#"#[cfg(feature = "node")] pub mod a { #[cfg(feature = "graph")] pub struct Row; }
            #[cfg(any(test, feature = "testkit"))] pub struct Mock;
            pub mod __private { pub struct Glue; }"#;
        assert_eq!(exported(library, &[]), ["tiebeam::a::Row graph node"]);
    }

    #[test]
    fn function_does_not_export_a_private_module_of_its_name() {
        let others =
            [("crates/foundation/tiebeam-macros/src/lib.rs", "mod actor { pub struct Parser; } pub fn actor() {}")];
        assert_eq!(exported("pub use tiebeam_macros::actor;", &others), [""; 0]);
    }
}
