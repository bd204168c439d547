//! Bindings, connections and substitutions in the files of an application.

use std::sync::Arc;

use serde_json::{Value, json};
use tiebeam_admin::{Call, Problem};
use tiebeam_api::binding::{Binding, BindingTarget, Bindings, Connection};
use tiebeam_api::declared::{AppliedResource, Relation};
use tiebeam_api::operations::ApplyBindings;
use tiebeam_declared::Entry;
use tiebeam_declared::provider::{Draft, KindInfo, Outcome, Provider, Providers, Reference, Resources, Specs, parse};

use crate::check::{check, check_version};
use crate::host::BindingHost;
use crate::operations;
use crate::store::{BINDINGS, ENTRIES, change, check_no_unreadable_user, decode};

/// Presents one section of the record as a kind.
struct SectionProvider {
    host: BindingHost,
    section: Section,
}

#[derive(Clone, Copy)]
enum Section {
    Bindings,
    Connections,
    Substitutions,
}

pub(crate) fn providers(host: &BindingHost) -> Providers {
    let provider = |section| Arc::new(SectionProvider { host: host.clone(), section });
    vec![provider(Section::Bindings), provider(Section::Connections), provider(Section::Substitutions)]
}

impl Provider for SectionProvider {
    fn kind(&self) -> KindInfo {
        let key = self.section.key();
        match self.section {
            Section::Bindings => KindInfo::new::<Binding>(key).after(&["connections", "topics"]),
            Section::Connections => KindInfo::new::<Connection>(key),
            Section::Substitutions => KindInfo::new::<String>(key).read_by_viewers(),
        }
    }

    fn list(&self) -> Outcome<'_, Specs> {
        Box::pin(async move {
            let entry = self.host.context.store(&BINDINGS).read(ENTRIES).await?;
            parse(&json!(decode(&entry)?.readable)[self.section.key()])
        })
    }

    fn normalize<'a>(&'a self, draft: Draft<'a>) -> Outcome<'a, Value> {
        Box::pin(async move {
            let mut entries = self.section.with_entry(draft.name, draft.spec)?;
            for connection in entries.bindings.values().filter_map(|binding| binding.connection.clone()) {
                if let Some(Ok(planned)) = draft.planned.of("connections").get(&connection).map(parse) {
                    entries.connections.insert(connection, planned);
                }
            }

            check(&entries).map_err(Problem::invalid)?;
            check_version(&entries, self.host.context.cluster.version()).map_err(Problem::conflict)?;
            Ok(json!(entries)[self.section.key()][draft.name].clone())
        })
    }

    fn references(&self, name: &str, spec: &Value, _: &Resources) -> Vec<Reference> {
        let entries = self.section.with_entry(name, spec).unwrap_or_default();
        let secrets = entries.connections.values().flat_map(Connection::secret_paths);
        let mut references: Vec<_> = secrets.map(|path| Reference::secret("secrets", path)).collect();
        for binding in entries.bindings.values() {
            if let Some(connection) = &binding.connection {
                references.push(Reference::new("connection", Relation::Uses, "connections", connection));
            }
            references.push(target(&binding.to));
        }
        references
    }

    fn apply<'a>(&'a self, call: &'a Call, name: &'a str, spec: &'a Value) -> Outcome<'a, AppliedResource> {
        Box::pin(async move {
            let request = ApplyBindings::new(self.section.with_entry(name, spec)?);
            operations::apply(self.host.clone(), call.clone(), request).await?;
            Ok(AppliedResource::default())
        })
    }

    fn delete<'a>(&'a self, call: &'a Call, name: &'a str) -> Outcome<'a, ()> {
        Box::pin(async move {
            let store = self.host.context.store(&BINDINGS);
            let without_name = |entry: &Entry| {
                let mut record = decode(entry)?;
                check_no_unreadable_user(&record, name)?;
                self.section.remove(&mut record.readable, name);
                check(&record.usable()).map_err(Problem::conflict)?;
                Ok(Some(record))
            };
            change(&store, call.caller().name(), without_name).await?;
            Ok(())
        })
    }
}

impl Section {
    const fn key(self) -> &'static str {
        match self {
            Self::Bindings => "bindings",
            Self::Connections => "connections",
            Self::Substitutions => "substitutions",
        }
    }

    fn with_entry(self, name: &str, spec: &Value) -> Result<Bindings, Problem> {
        let mut entries = Bindings::default();
        let name = name.to_owned();
        match self {
            Self::Bindings => entries.bindings = [(name, parse::<Binding>(spec)?)].into(),
            Self::Connections => entries.connections = [(name, parse::<Connection>(spec)?)].into(),
            Self::Substitutions => entries.substitutions = [(name, parse::<String>(spec)?)].into(),
        }
        Ok(entries)
    }

    fn remove(self, entries: &mut Bindings, name: &str) {
        match self {
            Self::Bindings => drop(entries.bindings.remove(name)),
            Self::Connections => drop(entries.connections.remove(name)),
            Self::Substitutions => drop(entries.substitutions.remove(name)),
        }
    }
}

/// A target may have placeholders, so it is never required.
fn target(to: &BindingTarget) -> Reference {
    let (kind, name) = match to {
        BindingTarget::Topic(topic) => ("topics", topic.clone()),
        BindingTarget::Service(path) => ("deployments", path.split('/').next().unwrap_or_default().to_owned()),
        other => ("external", other.to_string()),
    };
    Reference::new("to", Relation::Feeds, kind, &name).optional()
}
