//! Parses the libraries of the workspace into modules, each with the names that it defines and imports.

use std::collections::{BTreeMap, BTreeSet};

use proc_macro2::TokenTree;
use syn::{Attribute, DeriveInput, Ident, UseTree, Visibility};

use super::definition::Definition;
use crate::Tree;

/// Macros with a syntax of their own, whose structs are `#[non_exhaustive]` or have private fields.
const MACROS_OF_OPEN_STRUCTS: [&str; 2] = ["operations", "transforms"];
/// The macro that declares one `#[non_exhaustive]` enum, in a syntax of its own.
const MACRO_OF_OPEN_ENUM: &str = "area_error";
/// The beginning of the tests of a file. Clippy allows no item after them, so they need not be parsed.
const TESTS: &str = "\n#[cfg(test)]\nmod tests {";

/// The index of a module in [`Modules`].
pub(crate) type ModuleId = usize;

/// The identity of a module, type or trait, whatever its names are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Item {
    Module(ModuleId),
    Type(usize),
    /// A trait, or a struct of [`MACROS_OF_OPEN_STRUCTS`].
    Other(usize),
}

/// All modules of all libraries, without those that only tests have.
#[derive(Default)]
pub(super) struct Modules {
    modules: Vec<Module>,
    roots: BTreeMap<String, ModuleId>,
    types: Vec<Definition>,
    other_count: usize,
}

pub(super) struct Module {
    pub(super) root: ModuleId,
    pub(super) parent: Option<ModuleId>,
    /// A name has several bindings if it also stands for a function or a macro.
    pub(super) names: BTreeMap<String, Vec<Binding>>,
    pub(super) globs: Vec<Binding>,
    /// The public functions, constants, macros and type aliases, which no path leads through.
    pub(super) values: BTreeMap<String, Conditions>,
}

/// A definition, an import or a type alias.
pub(super) struct Binding {
    pub(super) target: Target,
    pub(super) is_public: bool,
    pub(super) conditions: Conditions,
}

pub(super) enum Target {
    Item(Item),
    Path(Vec<String>),
}

/// The properties that a name passes on to the names that import it.
#[derive(Clone, Default)]
pub(super) struct Conditions {
    pub(super) features: BTreeSet<String>,
    pub(super) is_hidden: bool,
    pub(super) is_alias: bool,
}

/// The place in the sources that is being read.
struct Source<'a> {
    tree: &'a Tree,
    module: ModuleId,
    file: &'a str,
    /// The folder with the files of the module's children.
    folder: &'a str,
}

impl Modules {
    pub(super) fn read(tree: &Tree) -> Self {
        let mut modules = Self::default();
        for file in tree.paths() {
            let ["crates", .., name, "src", "lib.rs"] = file.split('/').collect::<Vec<_>>()[..] else { continue };
            let module = modules.add_module(None);
            modules.roots.insert(name.replace('-', "_"), module);
            modules.read_file(&Source { tree, module, file, folder: file.trim_end_matches("/lib.rs") });
        }
        modules
    }

    pub(super) fn get(&self, module: ModuleId) -> &Module {
        &self.modules[module]
    }

    pub(super) fn root(&self, crate_name: &str) -> Option<ModuleId> {
        self.roots.get(crate_name).copied()
    }

    pub(super) fn definition(&self, item: Item) -> Option<&Definition> {
        let Item::Type(index) = item else { return None };
        Some(&self.types[index])
    }

    fn add_module(&mut self, parent: Option<ModuleId>) -> ModuleId {
        let id = self.modules.len();
        let root = parent.map_or(id, |parent| self.modules[parent].root);
        self.modules.push(Module { root, parent, names: BTreeMap::new(), globs: Vec::new(), values: BTreeMap::new() });
        id
    }

    fn read_file(&mut self, source: &Source<'_>) {
        let text = source.tree.text(source.file).unwrap_or_default();
        let code = text.split_once(TESTS).map_or(text, |(code, _)| code);
        // The rule `lengths` reports files that don't parse.
        if let Ok(file) = syn::parse_file(code) {
            self.read_items(source, file.items);
        }
    }

    fn read_items(&mut self, source: &Source<'_>, items: Vec<syn::Item>) {
        for item in items {
            match item {
                syn::Item::Mod(item) => self.read_module(source, item),
                syn::Item::Struct(item) => self.read_type(source, item.into()),
                syn::Item::Enum(item) => self.read_type(source, item.into()),
                syn::Item::Use(item) => self.read_import(source.module, &item, &item.tree, Vec::new()),
                syn::Item::Type(item) => self.read_alias(source.module, &item),
                syn::Item::Trait(item) => self.bind_other(source.module, &item.ident, &item.vis, &item.attrs),
                syn::Item::Macro(item) => self.read_macro(source, &item),
                syn::Item::Fn(item) => self.bind_value(source.module, &item.sig.ident, &item.vis, &item.attrs),
                syn::Item::Const(item) => self.bind_value(source.module, &item.ident, &item.vis, &item.attrs),
                syn::Item::Static(item) => self.bind_value(source.module, &item.ident, &item.vis, &item.attrs),
                _ => {}
            }
        }
    }

    fn read_macro(&mut self, source: &Source<'_>, item: &syn::ItemMacro) {
        if let Some(name) = &item.ident {
            if item.attrs.iter().any(|attribute| attribute.path().is_ident("macro_export")) {
                let root = self.modules[source.module].root;
                self.bind_value(root, name, &Visibility::Public(Default::default()), &item.attrs);
            }
        } else if segments(&item.mac.path).last().is_some_and(|name| MACROS_OF_OPEN_STRUCTS.contains(&name.as_str())) {
            let tokens: Vec<TokenTree> = item.mac.tokens.clone().into_iter().collect();

            // Each name follows its documentation.
            for window in tokens.windows(3) {
                if let [TokenTree::Punct(mark), TokenTree::Group(_), TokenTree::Ident(name)] = window
                    && mark.as_char() == '#'
                {
                    self.bind_other(source.module, name, &Visibility::Public(Default::default()), &item.attrs);
                }
            }
        } else if item.mac.path.is_ident(MACRO_OF_OPEN_ENUM) {
            let tokens = item.mac.tokens.clone().into_iter();
            let mut after_keyword = tokens.skip_while(|token| token.to_string() != "enum").skip(1);
            if let Some(TokenTree::Ident(name)) = after_keyword.next() {
                self.bind_other(source.module, &name, &Visibility::Public(Default::default()), &item.attrs);
            }
        } else if let Ok(body) = item.mac.parse_body::<syn::File>() {
            // Macros such as `pin_project!` declare the items that they are given.
            self.read_items(source, body.items);
        }
    }

    fn read_module(&mut self, source: &Source<'_>, item: syn::ItemMod) {
        let module = self.add_module(Some(source.module));
        let Some(binding) = Binding::new(Target::Item(Item::Module(module)), &item.vis, &item.attrs) else { return };
        self.bind(source.module, &item.ident, Some(binding));
        let folder = &format!("{}/{}", source.folder, item.ident);
        match item.content {
            Some((_, items)) => self.read_items(&Source { module, folder, ..*source }, items),
            None => self.read_file(&Source { module, folder, file: &format!("{folder}.rs"), ..*source }),
        }
    }

    fn read_type(&mut self, source: &Source<'_>, syntax: DeriveInput) {
        let target = Target::Item(Item::Type(self.types.len()));
        self.bind(source.module, &syntax.ident, Binding::new(target, &syntax.vis, &syntax.attrs));
        self.types.push(Definition { file: source.file.to_owned(), module: source.module, syntax });
    }

    fn read_alias(&mut self, module: ModuleId, item: &syn::ItemType) {
        self.bind_value(module, &item.ident, &item.vis, &item.attrs);

        let syn::Type::Path(aliased) = &*item.ty else { return };
        let Some(mut binding) = Binding::new(Target::Path(segments(&aliased.path)), &item.vis, &item.attrs) else {
            return;
        };
        binding.conditions.is_alias = true;
        self.bind(module, &item.ident, Some(binding));
    }

    fn read_import(&mut self, module: ModuleId, item: &syn::ItemUse, tree: &UseTree, mut path: Vec<String>) {
        let binding = |path| Binding::new(Target::Path(path), &item.vis, &item.attrs);

        match tree {
            UseTree::Path(step) => {
                path.push(step.ident.to_string());
                self.read_import(module, item, &step.tree, path);
            }
            UseTree::Name(last) => {
                if last.ident != "self" {
                    path.push(last.ident.to_string());
                }
                let name = path.last().cloned().unwrap_or_default();
                self.modules[module].names.entry(name).or_default().extend(binding(path));
            }
            UseTree::Rename(last) if last.rename == "_" => {}
            UseTree::Rename(last) => {
                path.push(last.ident.to_string());
                self.bind(module, &last.rename, binding(path));
            }
            UseTree::Glob(_) => self.modules[module].globs.extend(binding(path)),
            UseTree::Group(group) => {
                for tree in &group.items {
                    self.read_import(module, item, tree, path.clone());
                }
            }
        }
    }

    fn bind_other(&mut self, module: ModuleId, name: &Ident, visibility: &Visibility, attributes: &[Attribute]) {
        self.other_count += 1;
        self.bind(module, name, Binding::new(Target::Item(Item::Other(self.other_count)), visibility, attributes));
    }

    fn bind_value(&mut self, module: ModuleId, name: &Ident, visibility: &Visibility, attributes: &[Attribute]) {
        if let (Visibility::Public(_), Some(conditions)) = (visibility, Conditions::of(attributes)) {
            self.modules[module].values.insert(name.to_string(), conditions);
        }
    }

    fn bind(&mut self, module: ModuleId, name: &Ident, binding: Option<Binding>) {
        self.modules[module].names.entry(name.to_string()).or_default().extend(binding);
    }
}

impl Binding {
    /// Returns `None` for an item that only tests have.
    fn new(target: Target, visibility: &Visibility, attributes: &[Attribute]) -> Option<Self> {
        let conditions = Conditions::of(attributes)?;
        Some(Self { target, is_public: matches!(visibility, Visibility::Public(_)), conditions })
    }
}

impl Conditions {
    /// Returns `None` for an item that only tests have.
    fn of(attributes: &[Attribute]) -> Option<Self> {
        let mut conditions = Self::default();
        for list in attributes.iter().filter_map(|attribute| attribute.meta.require_list().ok()) {
            let arguments = list.tokens.to_string();
            if list.path.is_ident("doc") {
                conditions.is_hidden |= arguments == "hidden";
            } else if list.path.is_ident("cfg") {
                // This also matches `doctest` and the feature `testkit`.
                if arguments.contains("test") {
                    return None;
                }
                let feature = arguments.strip_prefix("feature = ").map(|name| name.trim_matches('"').to_owned());
                conditions.features.extend(feature);
            }
        }
        Some(conditions)
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.features.extend(other.features.iter().cloned());
        self.is_hidden |= other.is_hidden;
        self.is_alias |= other.is_alias;
    }
}

/// Returns the names in a path, without generic arguments.
pub(crate) fn segments(path: &syn::Path) -> Vec<String> {
    path.segments.iter().map(|segment| segment.ident.to_string()).collect()
}
