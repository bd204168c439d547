//! Keeps the parsed schemas in memory, and checks and converts records with them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use tiebeam_api::SCHEMAS_PREFIX;
use tiebeam_kv::{Epoch, Keys, Kv};
use tiebeam_schemas::{InvalidSchema, Mismatch, Schema, Source, schema_id};
use tiebeam_topics::schema::{EncodedPart, SchemaError, SchemaSource};
use tiebeam_wire::Instant;
use tiebeam_world::{error_chain, lock, now};

use crate::error::Error;
use crate::registrations::{Registrations, SchemaUse};
use crate::stored::{Key, StoredSchema, Version};

/// The most schemas, the most subjects, and the most uses of schemas in a node's memory.
const CACHED_MAX: usize = 10_000;

/// How long a node relies on the versions of a subject that it has read.
const CACHED_FOR: Duration = Duration::from_secs(5);

/// How long a writer or a reader waits for the key store if it knows the version from before.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(1);

/// The most schemas that one schema refers to, also indirectly. More are refused.
pub(crate) const REFERENCES_MAX: usize = 100;

/// The size of converted records at which a conversion stops. One record has at most half of it.
const CONVERTED_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Larger data is checked on a thread of its own, so that it doesn't hold up other connections.
const INLINE_BYTES_MAX: usize = 16 * 1024;

/// The schemas of a cluster, for a node or for a program outside it. Cheap to clone; clones share their memory.
#[derive(Clone)]
pub struct SchemaCache {
    pub(crate) kv: Kv,
    known: Arc<Mutex<Known>>,
}

#[derive(Default)]
struct Known {
    /// The epoch in which the rest was read. Another cluster has other schemas under the same ids.
    epoch: Option<Epoch>,
    schemas: BTreeMap<u32, Arc<Parsed>>,
    subjects: BTreeMap<String, Versions>,
    /// When each was last found to be registered.
    uses: BTreeMap<SchemaUse, Instant>,
}

/// The ids of a subject's versions that aren't deleted.
struct Versions {
    ids: BTreeSet<u32>,
    latest: Option<u32>,
    read_at: Instant,
}

#[derive(Clone, Copy)]
enum Wanted {
    Id(u32),
    Latest,
    /// The latest version, unless it has this id.
    LatestUnless(u32),
}

impl Versions {
    fn find(&self, wanted: Wanted) -> Option<u32> {
        match wanted {
            Wanted::Id(id) => self.ids.get(&id).copied(),
            Wanted::Latest => self.latest,
            Wanted::LatestUnless(id) => self.latest.filter(|latest| *latest != id),
        }
    }
}

pub(crate) struct Parsed {
    pub(crate) stored: StoredSchema,
    pub(crate) schema: Schema,
}

impl SchemaCache {
    /// Makes an empty cache of the schemas in `kv`.
    #[must_use]
    pub fn new(kv: Kv) -> Self {
        Self { kv, known: Arc::default() }
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        let mut known = lock(&self.known);
        let epoch = self.kv.known_epoch();
        if known.epoch.is_some() && known.epoch != epoch {
            *known = Known::default();
        }
        known.epoch = epoch;
        known
    }

    pub(crate) async fn get(&self, id: u32) -> Result<Arc<Parsed>, Error> {
        if let Some(parsed) = self.known().schemas.get(&id) {
            return Ok(Arc::clone(parsed));
        }
        let parsed = Arc::new(self.parse(self.read(id).await?).await?);
        insert(&mut self.known().schemas, id, Arc::clone(&parsed));
        Ok(parsed)
    }

    async fn read(&self, id: u32) -> Result<StoredSchema, Error> {
        Key::Id(id).get(&self.kv).await?.0.ok_or(Error::NoSchema)
    }

    /// Parses a schema with all that it refers to.
    pub(crate) async fn parse(&self, stored: StoredSchema) -> Result<Parsed, Error> {
        let mut sources = Vec::<Source>::new();
        let mut wanted = stored.references.clone();
        wanted.reverse();
        while let Some(reference) = wanted.pop() {
            if sources.len() >= REFERENCES_MAX {
                return Err(Error::InvalidSchema(format!("it refers to more than {REFERENCES_MAX} schemas")));
            }
            // Of two schemas with one name, the one that is nearer wins.
            if sources.iter().all(|source| source.name != reference.name) {
                let StoredSchema { text, references, .. } = self.read(reference.id).await?;
                sources.push(Source { name: reference.name, text });
                wanted.splice(..0, references);
            }
        }

        let parse = move || {
            let schema = Schema::parse(stored.format.parse()?, &stored.text, &sources)?;
            Ok(Parsed { stored, schema })
        };
        blocking(parse).await?.map_err(|error: InvalidSchema| Error::InvalidSchema(error.to_string()))
    }

    /// Returns whether `id` is a version of `subject` that isn't deleted.
    async fn has_version(&self, subject: &str, id: u32) -> Result<bool, Error> {
        Ok(self.find_version(subject, Wanted::Id(id)).await?.is_some())
    }

    /// Returns the id of a version. Only the key store can tell that there is none.
    async fn find_version(&self, subject: &str, wanted: Wanted) -> Result<Option<u32>, Error> {
        let cached = self.known().subjects.get(subject).and_then(|known| Some((known.find(wanted)?, known.read_at)));
        let asked = now();
        let read = Key::Subject(subject).get::<Vec<Version>>(&self.kv);
        let stored = match cached {
            Some((id, read_at)) if asked.since(read_at) < CACHED_FOR => return Ok(Some(id)),
            None => read.await?.0,
            Some((id, _)) => match tiebeam_world::timeout(RENEWAL_TIMEOUT, read).await {
                Ok(Ok((stored, _))) => stored,
                // Producers must continue while the key store has no majority.
                _ => {
                    tracing::debug!(subject, id, "key store doesn't answer, so the cached versions stay in use");
                    if let Some(known) = self.known().subjects.get_mut(subject) {
                        known.read_at = now();
                    }
                    return Ok(Some(id));
                }
            },
        };

        let live = stored.iter().flatten().filter(|version| !version.deleted);
        let latest = live.clone().max_by_key(|version| version.version).map(|version| version.id);
        let versions = Versions { ids: live.map(|version| version.id).collect(), latest, read_at: asked };
        let found = versions.find(wanted);
        insert(&mut self.known().subjects, subject.to_owned(), versions);
        Ok(found)
    }

    /// The inner error says why `json` doesn't match the latest version.
    async fn encode_latest(&self, subject: &str, json: Bytes) -> Result<Result<Bytes, Rejection>, Error> {
        let Some(id) = self.find_version(subject, Wanted::Latest).await? else {
            return Ok(Err(Rejection::NoVersion));
        };
        let encoded = self.encode_with(id, json.clone()).await?;
        // The JSON may be meant for a version that was registered a moment ago.
        if encoded.is_err()
            && let Some(newer) = self.find_version(subject, Wanted::LatestUnless(id)).await?
        {
            return self.encode_with(newer, json).await;
        }
        Ok(encoded)
    }

    async fn encode_with(&self, id: u32, json: Bytes) -> Result<Result<Bytes, Rejection>, Error> {
        let parsed = self.get(id).await?;
        let is_small = json.len() <= INLINE_BYTES_MAX;
        let encode = move || parsed.schema.encode(id, &json);
        let encoded = if is_small { encode() } else { blocking(encode).await? };
        Ok(encoded.map(Bytes::from).map_err(|cause| Rejection::Mismatch { id, cause }))
    }

    /// The inner error says why `data` doesn't match.
    async fn validate(&self, subject: &str, data: &[u8]) -> Result<Result<(), Rejection>, Error> {
        let id = match schema_id(data) {
            Ok(id) if self.has_version(subject, id).await? => id,
            Ok(id) => return Ok(Err(Rejection::OtherSchema { id })),
            Err(mismatch) => return Ok(Err(Rejection::NoSchemaId(mismatch))),
        };

        let parsed = self.get(id).await?;
        let validated = if data.len() <= INLINE_BYTES_MAX {
            parsed.schema.validate(data)
        } else {
            let data = data.to_vec();
            blocking(move || parsed.schema.validate(&data)).await?
        };
        Ok(validated.map_err(|cause| Rejection::Mismatch { id, cause }))
    }

    /// Returns the keys from that of the missing `id` to the next one that exists. The key of the last id follows all
    /// ids.
    async fn gap_from(&self, id: u32) -> Result<Range<String>, Error> {
        let start = Key::Id(id).path();
        let page = self.kv.range(&Keys::Prefix(SCHEMAS_PREFIX.to_owned()), &start, 1).await?;
        let end = page.pairs.into_iter().next().map(|pair| pair.key).unwrap_or_default();
        Ok(start..end)
    }

    /// Converts each of `data` to JSON; `None` if it has no known schema or doesn't fit it. The result ends early once
    /// it has [`CONVERTED_BYTES_MAX`].
    async fn convert(&self, data: Vec<Option<Bytes>>) -> Result<Vec<Option<Bytes>>, Error> {
        let ids: BTreeSet<_> = data.iter().flatten().filter_map(|data| schema_id(data).ok()).collect();

        let mut schemas = BTreeMap::new();
        let mut last_id = None;
        let mut gap = Range::<String>::default();
        for id in ids {
            // Other binary data may name thousands of ids, which one read rules out.
            if last_id.is_none() && !self.known().schemas.contains_key(&id) {
                last_id = Some(Key::LastId.get(&self.kv).await?.0.unwrap_or(0));
            }
            if (1..=last_id.unwrap_or(u32::MAX)).contains(&id) && !gap.contains(&Key::Id(id).path()) {
                let parsed = match self.get(id).await {
                    // A recovery or a restore has lost or skipped this id, and perhaps millions after it.
                    Err(Error::NoSchema) => {
                        tracing::debug!(id, "schema is missing, so its records stay unconverted");
                        gap = self.gap_from(id).await?;
                        continue;
                    }
                    found => found?,
                };
                schemas.insert(id, parsed);
            }
        }

        let convert = move |data: Bytes| schemas.get(&schema_id(&data).ok()?)?.schema.to_json(&data).ok();
        let mut bytes = 0;
        let within_limit = move |data: Option<Bytes>| {
            let json = (bytes < CONVERTED_BYTES_MAX).then(|| data.and_then(&convert))?;
            bytes += json.as_ref().map_or(0, Vec::len);
            Some(json.map(Bytes::from))
        };
        blocking(move || data.into_iter().map_while(within_limit).collect()).await
    }

    /// As [`SchemaCache::convert`], with `None` also if the schema isn't registered for the part's topic.
    async fn convert_registered(&self, parts: Vec<EncodedPart>) -> Result<Vec<Option<Bytes>>, Error> {
        // Converting comes first, because it rules out other binary data without a read for each subject.
        let mut converted = self.convert(parts.iter().map(|part| part.data.clone()).collect()).await?;

        let mut registrations = Registrations::new(&self.kv);
        let mut verdicts = BTreeMap::new();
        for (EncodedPart { topics, part, data, .. }, json) in parts.into_iter().zip(&mut converted) {
            let Some(data) = data.filter(|_| json.is_some()) else { continue };
            let Ok(id) = schema_id(&data) else { continue };
            let used = SchemaUse { topics, part, id, record_name: self.get(id).await?.schema.record_name(&data) };

            if !verdicts.contains_key(&used) {
                verdicts.insert(used.clone(), self.is_registered(&used, &mut registrations).await?);
            }
            if !verdicts[&used] {
                *json = None;
            }
        }
        Ok(converted)
    }

    /// Only the key store can tell that a schema isn't registered, since that may have changed a moment ago.
    async fn is_registered(&self, used: &SchemaUse, registrations: &mut Registrations<'_>) -> Result<bool, Error> {
        let found_at = self.known().uses.get(used).copied();
        let is_registered = match found_at {
            Some(found_at) if now().since(found_at) < CACHED_FOR => return Ok(true),
            // Routes must continue while the key store has no majority.
            Some(_) => {
                !matches!(tiebeam_world::timeout(RENEWAL_TIMEOUT, registrations.allow(used)).await, Ok(Ok(false)))
            }
            None => registrations.allow(used).await?,
        };

        if is_registered {
            insert(&mut self.known().uses, used.clone(), now());
        } else {
            tracing::debug!(?used, "schema isn't registered for the topic, so its records stay unconverted");
            self.known().uses.remove(used);
        }
        Ok(is_registered)
    }
}

/// Why a subject doesn't take a record.
#[derive(Debug, thiserror::Error)]
enum Rejection {
    #[error("the subject has no version; hint: register one with tiebeam schema apply")]
    NoVersion,
    /// The record doesn't begin with the id of a schema.
    #[error(transparent)]
    NoSchemaId(Mismatch),
    #[error("schema {id} is not one of its versions")]
    OtherSchema { id: u32 },
    #[error("schema {id}: {cause}")]
    Mismatch { id: u32, cause: Mismatch },
}

impl SchemaSource for SchemaCache {
    fn check<'a>(&'a self, subject: &'a str, data: &'a [u8]) -> BoxFuture<'a, Result<(), SchemaError>> {
        Box::pin(async move {
            let validated = self.validate(subject, data).await.map_err(|why| SchemaError::Unavailable(why.to_string()));
            validated?.map_err(|why| SchemaError::Mismatch { subject: subject.to_owned(), reason: why.to_string() })
        })
    }

    fn encode<'a>(&'a self, subject: &'a str, json: Bytes) -> BoxFuture<'a, Result<Bytes, SchemaError>> {
        Box::pin(async move {
            let encoded =
                self.encode_latest(subject, json).await.map_err(|why| SchemaError::Unavailable(why.to_string()));
            encoded?.map_err(|why| SchemaError::Mismatch { subject: subject.to_owned(), reason: why.to_string() })
        })
    }

    fn to_json(&self, data: Vec<Option<Bytes>>) -> BoxFuture<'_, Result<Vec<Option<Bytes>>, SchemaError>> {
        Box::pin(async move { self.convert(data).await.map_err(|why| SchemaError::Unavailable(why.to_string())) })
    }

    fn decode(&self, parts: Vec<EncodedPart>) -> BoxFuture<'_, Result<Vec<Option<Bytes>>, SchemaError>> {
        Box::pin(async move {
            self.convert_registered(parts).await.map_err(|why| SchemaError::Unavailable(why.to_string()))
        })
    }
}

impl fmt::Debug for SchemaCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SchemaCache").finish_non_exhaustive()
    }
}

fn insert<K: Ord, V>(cache: &mut BTreeMap<K, V>, key: K, value: V) {
    if cache.len() >= CACHED_MAX {
        cache.pop_first();
    }
    cache.insert(key, value);
}

pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
    tiebeam_world::blocking(work).await.map_err(|error| Error::Unavailable(error_chain(&error)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tiebeam_api::route::ROUTES_PREFIX;
    use tiebeam_kv::{KvState, Op, Txn};
    use tiebeam_log::testkit::{Cluster, quick};
    use tiebeam_topics::batch::{Header, Record};
    use tiebeam_topics::group::ORIGIN_TOPIC_HEADER;
    use tiebeam_topics::schema::RecordPart;

    use super::*;

    #[tokio::test]
    async fn one_read_rules_out_the_skipped_ids_up_to_the_next_schema() {
        let cluster = Cluster::<KvState>::start(quick()).await;
        let (client, route) = cluster.client();
        let kv = Kv::new(client, route);
        kv.txn(&Txn::of(vec![Key::Id(75_000_000).put(&true)])).await.unwrap();
        let gap = SchemaCache::new(kv).gap_from(20_000_000).await.unwrap();
        assert_eq!([74_999_999, 75_000_000].map(|id| gap.contains(&Key::Id(id).path())), [true, false]);
    }

    /// Stores the record type `shop.Order` as schema 1, and as a deleted version of `subject`.
    async fn register_order(kv: &Kv, subject: &str) {
        let text = r#"{"type":"record","name":"shop.Order","fields":[{"name":"cents","type":"int"}]}"#.to_owned();
        let schema = StoredSchema { format: "AVRO".to_owned(), text, references: Vec::new() };
        let version = Key::Subject(subject).put(&[Version { version: 1, id: 1, deleted: true }]);
        kv.txn(&Txn::of(vec![Key::Id(1).put(&schema), Key::LastId.put(&1), version])).await.unwrap();
    }

    async fn is_decoded(cache: &SchemaCache, topic: &str, origin: Option<&'static str>) -> bool {
        let mut record = Record::new(vec![0, 0, 0, 0, 1, 14]);
        let header = |origin: &'static str| Header { key: ORIGIN_TOPIC_HEADER.to_owned(), value: Some(origin.into()) };
        record.headers.extend(origin.map(header));
        let decoded = cache.decode(vec![EncodedPart::of(topic, &record, RecordPart::Value)]).await.unwrap();
        decoded == [Some(Bytes::from(r#"{"cents":7}"#))]
    }

    #[tokio::test]
    async fn value_is_decoded_only_by_the_subjects_of_its_topic() {
        let cluster = Cluster::<KvState>::start(quick()).await;
        let (client, route) = cluster.client();
        let kv = Kv::new(client, route);
        let cache = SchemaCache::new(kv.clone());
        for (subject, topic, expected) in [
            ("refunds-value", "payments", false),
            ("payments-key", "payments", false),
            ("payments-eu-shop.Order", "payments", false),
            ("payments-value", "payments", true),
            ("orders-shop.Order", "orders", true),
            ("shop.Order", "any", true),
        ] {
            register_order(&kv, subject).await;
            assert_eq!(is_decoded(&cache, topic, None).await, expected, "{subject}");
        }
    }

    #[tokio::test]
    async fn copies_are_decoded_by_the_subjects_of_their_source() {
        let cluster = Cluster::<KvState>::start(quick()).await;
        let (client, route) = cluster.client();
        let kv = Kv::new(client, route);
        register_order(&kv, "orders-value").await;
        for (from, to, transform) in
            [("orders", "a", None), ("a", "b", None), ("orders", "c", Some("$")), ("c", "d", None), ("d", "c", None)]
        {
            let spec = json!({ "name": to, "from": { "topic": from }, "to": { "topic": to }, "transform": transform });
            let put = Op::put(format!("{ROUTES_PREFIX}{from}-{to}"), json!({ "spec": spec }).to_string());
            kv.txn(&Txn::of(vec![put])).await.unwrap();
        }

        let cache = SchemaCache::new(kv);
        for (topic, origin, expected) in
            [("b", None, true), ("d", None, false), ("letters", Some("b"), true), ("letters", Some("c"), false)]
        {
            assert_eq!(is_decoded(&cache, topic, origin).await, expected, "{topic} from {origin:?}");
        }
    }

    #[tokio::test]
    async fn record_with_a_skipped_id_is_left_unconverted() {
        let cluster = Cluster::<KvState>::start(quick()).await;
        let (client, route) = cluster.client();
        let kv = Kv::new(client, route);
        kv.txn(&Txn::of(vec![Key::LastId.put(&100_008_u32)])).await.unwrap();
        let record = Bytes::from_static(&[0, 0, 0, 0, 8, 0]);
        assert_eq!(SchemaCache::new(kv).convert(vec![Some(record)]).await.unwrap(), [None::<Bytes>]);
    }
}
