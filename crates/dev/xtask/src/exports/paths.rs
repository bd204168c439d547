//! Lists every path that users of a crate can write: those of functions, constants and other projects' items too.

use std::collections::{BTreeMap, BTreeSet};

use super::modules::{Item, ModuleId};
use super::{Exports, PRIVATE, Pending, Resolved};

/// The features without which a path doesn't exist.
type Features = BTreeSet<String>;

impl Exports {
    /// Returns all public paths of a crate, each with its features.
    pub(crate) fn public_paths(&self, crate_name: &str) -> BTreeMap<String, Features> {
        let mut paths = BTreeMap::new();
        let Some(root) = self.0.root(crate_name) else { return paths };

        let mut pending = vec![(root, Vec::new(), crate_name.to_owned(), Features::new())];
        while let Some((module, mut ancestors, module_path, module_features)) = pending.pop() {
            ancestors.push(module);
            for (name, mut features) in self.public_names(module, &mut BTreeSet::new()) {
                let path = format!("{module_path}::{name}");
                features.extend(module_features.iter().cloned());

                if let Some(Resolved { item: Item::Module(inner), is_public: true, .. }) =
                    self.lookup(module, name, &mut Pending::new())
                    && !ancestors.contains(&inner)
                {
                    pending.push((inner, ancestors.clone(), path.clone(), features.clone()));
                }
                paths.insert(path, features);
            }
        }
        paths
    }

    /// Returns the names that a module defines or imports with `pub`.
    fn public_names(&self, id: ModuleId, visited: &mut BTreeSet<ModuleId>) -> BTreeMap<&str, Features> {
        let mut names = BTreeMap::new();
        if !visited.insert(id) {
            return names;
        }
        let module = self.0.get(id);

        for glob in module.globs.iter().filter(|glob| glob.is_public) {
            let Some(Resolved { item: Item::Module(source), .. }) = self.follow(id, glob, &mut Pending::new()) else {
                continue;
            };
            for (name, mut features) in self.public_names(source, visited) {
                features.extend(glob.conditions.features.iter().cloned());
                names.insert(name, features);
            }
        }

        for (name, bindings) in &module.names {
            match bindings.iter().find(|binding| binding.is_public) {
                Some(binding) => names.insert(name, binding.conditions.features.clone()),
                // A private name hides the one of a glob.
                None if !bindings.is_empty() => names.remove(name.as_str()),
                None => None,
            };
        }

        names.extend(module.values.iter().map(|(name, conditions)| (name.as_str(), conditions.features.clone())));
        names.remove(PRIVATE);
        names
    }
}
