//! Decides whether a schema is registered for the topic of a key or a value.
//!
//! An id alone proves nothing: a restored or bridged record has the ids of another registry, and another schema would
//! show its numbers under the wrong names.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::Deserialize;
use tiebeam_api::route::{ROUTES_PREFIX, RouteSource, RouteSpec, RouteTarget};
use tiebeam_kv::Kv;
use tiebeam_topics::schema::RecordPart;

use crate::error::Error;
use crate::stored::{Key, Version, check_subject};

/// The use of a schema for the keys or the values of a topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SchemaUse {
    /// The topic, and those from which the record came as a dead letter.
    pub(crate) topics: Vec<Arc<str>>,
    pub(crate) part: RecordPart,
    pub(crate) id: u32,
    /// The full name of the record's type, if it has one.
    pub(crate) record_name: Option<String>,
}

/// Reads each subject, and the routes, at most once.
pub(crate) struct Registrations<'a> {
    kv: &'a Kv,
    subjects: BTreeMap<String, Vec<Version>>,
    routes: Option<Vec<RouteSpec>>,
}

#[derive(Deserialize)]
struct StoredRoute {
    spec: RouteSpec,
}

impl<'a> Registrations<'a> {
    pub(crate) const fn new(kv: &'a Kv) -> Self {
        Self { kv, subjects: BTreeMap::new(), routes: None }
    }

    /// Returns whether a subject has the schema that belongs to the topic, or to one that routes copy into it.
    /// The routes matter for the copies of release 0.1.4, which don't name their source.
    pub(crate) async fn allow(&mut self, used: &SchemaUse) -> Result<bool, Error> {
        let mut seen: BTreeSet<String> = used.topics.iter().map(|topic| (**topic).to_owned()).collect();
        let mut unvisited = seen.clone();
        while let Some(topic) = unvisited.pop_first() {
            for subject in subjects(&topic, used) {
                if self.has_version(subject, used.id).await? {
                    return Ok(true);
                }
            }

            let sources = self.routes().await?.iter().filter_map(|route| copied_topic(route, &topic, used.part));
            unvisited.extend(sources.filter(|source| seen.insert((*source).to_owned())).map(str::to_owned));
        }
        Ok(false)
    }

    /// Versions that are marked as deleted count, since their records are still stored.
    async fn has_version(&mut self, subject: String, id: u32) -> Result<bool, Error> {
        if check_subject(&subject).is_err() {
            return Ok(false);
        }
        if !self.subjects.contains_key(&subject) {
            let (versions, _) = Key::Subject(&subject).get(self.kv).await?;
            self.subjects.insert(subject.clone(), versions.unwrap_or_default());
        }
        Ok(self.subjects[&subject].iter().any(|version| version.id == id))
    }

    async fn routes(&mut self) -> Result<&[RouteSpec], Error> {
        if self.routes.is_none() {
            let pairs = self.kv.list(ROUTES_PREFIX).await?;
            // The router reports a route that is unreadable.
            let readable = pairs.iter().filter_map(|pair| serde_json::from_slice::<StoredRoute>(&pair.value).ok());
            self.routes = Some(readable.map(|route| route.spec).collect());
        }
        Ok(self.routes.as_deref().unwrap_or_default())
    }
}

/// Returns the subjects of Confluent's `TopicNameStrategy`, `TopicRecordNameStrategy` and `RecordNameStrategy`. The last
/// one registers a type for all topics.
fn subjects(topic: &str, used: &SchemaUse) -> Vec<String> {
    let mut subjects = vec![used.part.subject(topic)];
    if let Some(name) = &used.record_name {
        subjects.extend([format!("{topic}-{name}"), name.clone()]);
    }
    subjects
}

/// Returns the source of `route`, if it copies `part` of its records into `target` as it is.
fn copied_topic<'a>(route: &'a RouteSpec, target: &str, part: RecordPart) -> Option<&'a str> {
    let RouteSource::Topic(source) = &route.from else { return None };
    let keeps_values = route.transform.is_none() && matches!(route.to, RouteTarget::Topic(_));
    let is_copied = route.to.topic() == Some(target) && (part == RecordPart::Key || keeps_values);
    is_copied.then_some(source)
}
