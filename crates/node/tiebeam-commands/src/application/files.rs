//! Reads the resources of an application, and finds the line that an error concerns.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use serde_json::{Value, json};
use tiebeam_api::declared::{DeclaredResource, ResourceId};

use super::document::{Document, read_text};
use super::lines::join;
use super::variables::{VariableArgs, Variables};
use super::{search, single};
use crate::deploy::file::pack;
use crate::deploy::file::upload::Uploads;

/// The kinds whose key `file` names their `source`. For all others it names a file with further keys.
pub(super) const KINDS_WITH_SOURCE: [&str; 2] = ["definitions", "schemas"];

/// The keys of a file that aren't kinds.
const HEADER_KEYS: [&str; 3] = ["$schema", "application", "variables"];

#[derive(Default)]
pub(super) struct Application {
    pub(super) name: Option<String>,
    pub(super) resources: BTreeMap<ResourceId, Resource>,
}

pub(super) struct Resource {
    pub(super) spec: Value,
    pub(super) uploads: Option<Uploads>,
    document: Rc<Document>,
    /// The path of its table in the document, before variables are filled in. Empty if it is the whole document.
    table: String,
    included: Option<Included>,
}

/// The file that the key `file` names.
enum Included {
    Source(PathBuf),
    Keys(Document),
}

impl Application {
    /// Reads files and directories. An error lists all their mistakes.
    pub(super) fn read(paths: &[PathBuf], args: &VariableArgs) -> Result<Self> {
        let mut errors = Vec::new();
        let mut documents = Vec::new();
        for path in search::find(paths)? {
            match Document::read(&path) {
                Ok(document) => documents.push(Rc::new(document)),
                Err(error) => errors.push(format!("{error:#}")),
            }
        }

        let mut variables = Variables::new(defaults(&documents, &mut errors), args)?;
        let mut application = Self::default();
        for document in &documents {
            if let Some(name) = single::name(&document.keys) {
                if let Err(error) = application.read_single(document, name, &mut variables) {
                    errors.push(error.to_string());
                }
                continue;
            }
            if let Err(error) = application.read_name(document, &mut variables) {
                errors.push(format!("{}: application: {error}", document.position("application")));
            }
            application.read_resources(document, &mut variables, &mut errors);
        }

        report(errors)?;
        report(variables.unknown.iter().map(|name| format!("no file declares or uses the variable {name}")).collect())?;
        ensure!(application.name.is_some() || !application.resources.is_empty(), "the files declare no resource");
        Ok(application)
    }

    pub(super) fn declared(&self) -> Vec<DeclaredResource> {
        let declare = |(id, resource): (&ResourceId, &Resource)| {
            let mut declared = DeclaredResource::default();
            declared.id = id.clone();
            declared.spec = resource.spec.clone();
            declared.has_upload = resource.uploads.is_some();
            declared
        };
        self.resources.iter().map(declare).collect()
    }

    /// Puts the file, the line and the resource before a message. A pruned resource has no file.
    pub(super) fn locate(&self, id: &ResourceId, message: &str) -> String {
        match self.resources.get(id) {
            Some(resource) => resource.locate(id, message),
            None => format!("{id}: {message}"),
        }
    }

    fn read_name(&mut self, document: &Document, variables: &mut Variables) -> Result<()> {
        let Some(name) = document.keys.get("application") else { return Ok(()) };
        let name = variables.fill_text(name.as_str().context("expected a name")?)?;
        tiebeam_api::deployment::check_name(&name)?;
        let first = self.name.get_or_insert_with(|| name.clone());
        ensure!(*first == name, "another file names {first}; hint: apply one application at a time");
        Ok(())
    }

    fn read_resources(&mut self, document: &Rc<Document>, variables: &mut Variables, errors: &mut Vec<String>) {
        for (kind, tables) in document.keys.iter().filter(|(key, _)| !HEADER_KEYS.contains(&key.as_str())) {
            let Some(tables) = tables.as_object() else {
                let hint = "a file with a single resource needs its name, as in name = \"web\"; include a workflow \
                            or a schema with file = \"PATH\" in such a table";
                errors.push(format!("{}: {kind}: expected tables [KIND.NAME]; hint: {hint}", document.position(kind)));
                continue;
            };

            for (name, spec) in tables {
                let document = Rc::clone(document);
                let resource =
                    Resource { spec: spec.clone(), uploads: None, document, table: join(kind, name), included: None };
                if let Err(error) = self.add(ResourceId::new(kind, name), resource, variables) {
                    errors.push(error.to_string());
                }
            }
        }
    }

    fn read_single(&mut self, document: &Rc<Document>, name: &str, variables: &mut Variables) -> Result<()> {
        let kind = single::kind(&document.keys).map_err(|error| anyhow!("{}: {error}", document.position("name")))?;
        let spec = document.keys.clone().into();
        let document = Rc::clone(document);
        let resource = Resource { spec, uploads: None, document, table: String::new(), included: None };
        self.add(ResourceId::new(kind, name), resource, variables)
    }

    /// Completes a resource and adds it. An error begins with its file and line.
    fn add(&mut self, mut id: ResourceId, mut resource: Resource, variables: &mut Variables) -> Result<()> {
        if let Err(error) = resource.complete(&mut id, variables) {
            bail!(resource.locate(&id, &format!("{error:#}")));
        }
        if let Some(first) = self.resources.get(&id) {
            bail!(resource.locate(&id, &format!("{} declares it too", first.document.position(&first.table))));
        }
        self.resources.insert(id, resource);
        Ok(())
    }
}

impl Resource {
    /// Fills in the variables, and reads the files that the spec names.
    fn complete(&mut self, id: &mut ResourceId, variables: &mut Variables) -> Result<()> {
        id.name = variables.fill_text(&id.name)?;
        self.spec = variables.fill("", &self.spec)?;
        if let Some(file) = self.spec.as_object_mut().and_then(|keys| keys.remove("file")) {
            let directory = self.document.path.parent().unwrap_or_else(|| Path::new(""));
            let path = directory.join(file.as_str().context("file: expected a path")?);
            if KINDS_WITH_SOURCE.contains(&id.kind.as_str()) {
                self.include_source(path, variables)?;
            } else {
                self.include_keys(&path, variables)?;
            }
        }
        let has_upload = !self.spec["files"]["path"].is_null() || !self.spec["module"]["file"].is_null();
        if id.kind == "deployments" && has_upload {
            self.pack(&id.name)?;
        }
        Ok(())
    }

    fn include_source(&mut self, path: PathBuf, variables: &mut Variables) -> Result<()> {
        ensure!(self.spec.get("source").is_none(), "file: the table has a source too; hint: remove one of them");
        let source = read_text(&path).and_then(|text| variables.fill_text(&text)).context("file")?;
        self.spec["source"] = source.into();
        self.included = Some(Included::Source(path));
        Ok(())
    }

    fn include_keys(&mut self, path: &Path, variables: &mut Variables) -> Result<()> {
        let document = Document::read(path).context("file")?;
        let keys = document.keys.clone();
        self.included = Some(Included::Keys(document));
        for (key, value) in keys {
            ensure!(self.spec.get(&key).is_none(), "{key}: {} sets this key too", self.document.position(&self.table));
            self.spec[&key] = variables.fill(&key, &value)?;
        }
        Ok(())
    }

    fn pack(&mut self, name: &str) -> Result<()> {
        let base = match &self.included {
            Some(Included::Keys(file)) if file.keys.contains_key("files") || file.keys.contains_key("module") => {
                &file.path
            }
            _ => &self.document.path,
        };
        if self.spec.get("name").is_none() {
            self.spec["name"] = name.into();
        }
        let (spec, uploads) = pack(self.spec.clone(), base)?;
        self.spec = json!(spec);
        self.uploads = Some(uploads);
        Ok(())
    }

    /// A message about one key begins with that key and a colon.
    fn locate(&self, id: &ResourceId, message: &str) -> String {
        let (key, reason) = message.split_once(": ").unwrap_or_default();
        let position = match &self.included {
            Some(Included::Source(path)) if key == "source" => match reason.split_once(": ") {
                Some((line, reason)) if line.split(':').all(|number| number.parse::<u32>().is_ok()) => {
                    return format!("{}:{line}: {id}: {reason}", path.display());
                }
                _ => self.document.position(&join(&self.table, "file")),
            },
            Some(Included::Keys(file)) if file.lines.nearest(key).is_some() => file.position(key),
            _ => self.document.position(&join(&self.table, key)),
        };
        if reason.starts_with("unknown key") && self.spec[key].is_object() && !self.table.is_empty() {
            let table = format!("[{}.\"{}.{key}\"]", id.kind, id.name);
            return format!("{position}: {id}: {message} (a name with a dot needs quotes: {table})");
        }
        format!("{position}: {id}: {message}")
    }
}

/// Fails with all of `errors`, if there are any.
pub(super) fn report(errors: Vec<String>) -> Result<()> {
    match errors.len() {
        0 => Ok(()),
        1 => bail!("nothing is changed, because of 1 error:\n  {}", errors[0]),
        count => bail!("nothing is changed, because of {count} errors:\n  {}", errors.join("\n  ")),
    }
}

/// Collects the tables `variables` of all files.
fn defaults(documents: &[Rc<Document>], errors: &mut Vec<String>) -> BTreeMap<String, Value> {
    let mut values = BTreeMap::new();
    for document in documents {
        let Some(table) = document.keys.get("variables") else { continue };
        let Some(table) = table.as_object() else {
            errors.push(format!("{}: variables: expected a table", document.position("variables")));
            continue;
        };
        for (name, value) in table {
            if values.insert(name.clone(), value.clone()).is_some_and(|former| former != *value) {
                let position = document.position(&join("variables", name));
                errors.push(format!("{position}: variable {name} has another default in another file"));
            }
        }
    }
    values
}
