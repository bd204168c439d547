//! Describes and changes quotas (KIP-546).

use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::describe_client_quotas_response::{EntityData, EntryData, ValueData};
use kafka_protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, DescribeClientQuotasRequest, DescribeClientQuotasResponse,
    alter_client_quotas_request, alter_client_quotas_response,
};
use kafka_protocol::protocol::StrBytes;
use tiebeam_rights::{Quota, QuotaSubject, WILDCARD, check_quota};

use super::failure::{Failure, code_and_message};
use crate::broker::Broker;

/// The types of entities.
const USER: &str = "user";
const CLIENT: &str = "client-id";

/// The type of entity for limits of connections. There are none, but tools ask for them along with the others.
const ADDRESS: &str = "ip";

/// The keys of the limits.
const PRODUCE: &str = "producer_byte_rate";
const FETCH: &str = "consumer_byte_rate";

/// How a component of a filter compares names: with its own, with the default, or not at all.
const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const ANY: i8 = 2;

/// Reads the types and names of an entity. No name means the default, which is the wildcard here.
pub(crate) fn quota_subject<'a>(
    parts: impl Iterator<Item = (&'a StrBytes, &'a Option<StrBytes>)>,
) -> Result<QuotaSubject, Failure> {
    let mut subject = QuotaSubject::default();
    for (kind, name) in parts {
        let part = match kind.as_str() {
            USER => &mut subject.user,
            CLIENT => &mut subject.client,
            _ => return Err(unknown_entity(kind)),
        };
        if name.as_deref() == Some(WILDCARD) {
            return Err(Failure::invalid(format!("{kind} can't be named {WILDCARD}; hint: set the default quota")));
        }
        if part.replace(name.as_deref().unwrap_or(WILDCARD).to_owned()).is_some() {
            return Err(Failure::invalid(format!("entity type {kind} is named twice")));
        }
    }
    Ok(subject)
}

fn unknown_entity(kind: &str) -> Failure {
    Failure::invalid(format!("entity type {kind:?} is not supported, expected {USER} or {CLIENT}"))
}

/// Returns the answer to a change of a quota, without an error.
pub(crate) fn quota_result(entry: &alter_client_quotas_request::EntryData) -> alter_client_quotas_response::EntryData {
    let entity = entry.entity.iter().map(|part| {
        let answer = alter_client_quotas_response::EntityData::default().with_entity_type(part.entity_type.clone());
        answer.with_entity_name(part.entity_name.clone())
    });
    alter_client_quotas_response::EntryData::default().with_error_message(None).with_entity(entity.collect())
}

fn parts(subject: &QuotaSubject) -> impl Iterator<Item = (&'static str, &str)> {
    [(USER, &subject.user), (CLIENT, &subject.client)]
        .into_iter()
        .filter_map(|(kind, name)| Some((kind, name.as_deref()?)))
}

fn check_filter(components: &[ComponentData]) -> Result<(), Failure> {
    for (at, ComponentData { entity_type: kind, match_type, _match: name, .. }) in components.iter().enumerate() {
        if ![USER, CLIENT, ADDRESS].contains(&kind.as_str()) {
            return Err(unknown_entity(kind));
        }
        if components[..at].iter().any(|before| before.entity_type == *kind) {
            return Err(Failure::invalid(format!("entity type {kind} is named twice")));
        }
        if !matches!((*match_type, name), (EXACT, Some(_)) | (DEFAULT | ANY, None)) {
            return Err(Failure::invalid(format!("match type {match_type} of {kind} doesn't fit its name")));
        }
    }
    Ok(())
}

fn selects(filter: &DescribeClientQuotasRequest, subject: &QuotaSubject) -> bool {
    let has = |component: &ComponentData| {
        parts(subject).any(|(kind, name)| {
            kind == component.entity_type.as_str()
                && match component.match_type {
                    EXACT => name != WILDCARD && component._match.as_deref() == Some(name),
                    DEFAULT => name == WILDCARD,
                    _ => true,
                }
        })
    };
    filter.components.iter().all(has) && (!filter.strict || parts(subject).count() == filter.components.len())
}

fn describe(quota: &Quota) -> EntryData {
    let entity = parts(&quota.subject).map(|(kind, name)| {
        let name = (name != WILDCARD).then(|| name.to_owned().into());
        EntityData::default().with_entity_type(kind.into()).with_entity_name(name)
    });
    let values = [(PRODUCE, quota.produce_bytes_per_second), (FETCH, quota.fetch_bytes_per_second)];
    let value = |(key, rate): (&'static str, Option<u64>)| {
        Some(ValueData::default().with_key(key.into()).with_value(rate? as f64))
    };
    EntryData::default().with_entity(entity.collect()).with_values(values.into_iter().filter_map(value).collect())
}

impl Broker {
    pub(crate) async fn describe_quotas(&self, request: &DescribeClientQuotasRequest) -> DescribeClientQuotasResponse {
        let entries = async {
            check_filter(&request.components)?;
            let policy = self.rights.latest_policy().await?;
            Ok(policy.quotas().filter(|quota| selects(request, &quota.subject)).map(describe).collect())
        };
        let entries = entries.await;
        let (code, message) = code_and_message(&entries);
        DescribeClientQuotasResponse::default()
            .with_error_code(code)
            .with_error_message(message)
            .with_entries(entries.ok())
    }

    pub(crate) async fn alter_quotas(&self, request: &AlterClientQuotasRequest) -> AlterClientQuotasResponse {
        let mut results = Vec::new();
        for entry in &request.entries {
            let outcome = match read_change(entry) {
                Ok(_) if request.validate_only => Ok(()),
                Ok((subject, change)) => {
                    self.rights.change_quota(&subject, change).await.map(drop).map_err(Failure::from)
                }
                Err(failure) => Err(failure),
            };
            let (code, message) = code_and_message(&outcome);
            results.push(quota_result(entry).with_error_code(code).with_error_message(message));
        }
        AlterClientQuotasResponse::default().with_entries(results)
    }
}

/// Checks a change. Returns whom it concerns, and a function that makes it.
fn read_change(entry: &alter_client_quotas_request::EntryData) -> Result<(QuotaSubject, impl Fn(&mut Quota)), Failure> {
    let subject = quota_subject(entry.entity.iter().map(|part| (&part.entity_type, &part.entity_name)))?;
    check_quota(&Quota { subject: subject.clone(), ..Quota::default() })?;

    let mut produce = None;
    let mut fetch = None;
    for op in &entry.ops {
        let key = op.key.as_str();
        let value = op.value;
        let limit = match key {
            PRODUCE => &mut produce,
            FETCH => &mut fetch,
            _ => {
                return Err(Failure::invalid(format!("quota {key:?} is not supported, expected {PRODUCE} or {FETCH}")));
            }
        };

        if !(op.remove || (value >= 1.0 && value.fract() == 0.0)) {
            return Err(Failure::invalid(format!("{key} is {value}, expected a whole number of at least 1")));
        }
        if limit.replace((!op.remove).then_some(value as u64)).is_some() {
            return Err(Failure::invalid(format!("{key} is changed twice")));
        }
    }

    Ok((subject, move |quota: &mut Quota| {
        quota.produce_bytes_per_second = produce.unwrap_or(quota.produce_bytes_per_second);
        quota.fetch_bytes_per_second = fetch.unwrap_or(quota.fetch_bytes_per_second);
    }))
}
