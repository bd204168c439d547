//! Applies transactions in JSON: compare, then, else.

use axum::Json;
use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use tiebeam_kv_client::{Compare, Keys, LeaseId, Op, Revision, Test, Txn, TxnReply};

use super::{PairView, bytes, error_response, pair_view};
use crate::problem::refused;
use crate::server_state::ServerState;
use crate::source::KeyAccess;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TxnRequest {
    #[serde(default)]
    compare: Vec<Condition>,
    #[serde(default)]
    then: Vec<Operation>,
    #[serde(default, rename = "else")]
    or_else: Vec<Operation>,
}

/// Exactly one of `revision`, `created`, `value` and `hex`. For the first two, 0 requires that the key doesn't exist.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Condition {
    key: String,
    revision: Option<u64>,
    created: Option<u64>,
    value: Option<String>,
    hex: Option<String>,
}

/// Exactly one of `put`, `delete` and `delete_prefix`. The other fields belong to `put`.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Operation {
    put: Option<String>,
    value: Option<String>,
    hex: Option<String>,
    lease: Option<u64>,
    delete: Option<String>,
    delete_prefix: Option<String>,
}

impl Condition {
    fn into_compare(self) -> Result<Compare, String> {
        let Self { key, revision, created, value, hex } = self;
        let test = match (revision, created, bytes(value, hex)?) {
            (Some(revision), None, None) => Test::Changed(Revision(revision)),
            (None, Some(created), None) => Test::Created(Revision(created)),
            (None, None, Some(value)) => Test::Holds(value),
            _ => {
                return Err(format!("comparison of key {key:?} needs exactly one of revision, created, value and hex"));
            }
        };
        Ok(Compare { key, test })
    }
}

impl Operation {
    fn into_op(self, reserved_prefixes: &[&str]) -> Result<Op, String> {
        let Self { put, value, hex, lease, delete, delete_prefix } = self;
        let value = bytes(value, hex)?;
        let has_more = value.is_some() || lease.is_some();
        let (key_or_prefix, op) = match (put, value, delete, delete_prefix) {
            (Some(key), Some(value), None, None) => (key.clone(), Op::Put { key, value, lease: lease.map(LeaseId) }),
            (None, _, Some(key), None) if !has_more => (key.clone(), Op::Delete(Keys::One(key))),
            (None, _, None, Some(prefix)) if !has_more => (prefix.clone(), Op::Delete(Keys::Prefix(prefix))),
            _ => return Err("an operation is put with value or hex, or delete, or delete_prefix".to_owned()),
        };
        let touches = |reserved: &&&str| {
            key_or_prefix.starts_with(**reserved)
                || matches!(op, Op::Delete(Keys::Prefix(_))) && reserved.starts_with(&key_or_prefix)
        };
        match reserved_prefixes.iter().find(touches) {
            Some(reserved) => {
                Err(format!("{key_or_prefix:?} is refused: keys that begin with {reserved:?} are the cluster's own"))
            }
            None => Ok(op),
        }
    }
}

impl TxnRequest {
    fn into_txn(self, reserved_prefixes: &[&str]) -> Result<Txn, String> {
        let ops = |operations: Vec<Operation>| {
            operations.into_iter().map(|operation| operation.into_op(reserved_prefixes)).collect::<Result<_, _>>()
        };
        Ok(Txn {
            compare: self.compare.into_iter().map(Condition::into_compare).collect::<Result<_, _>>()?,
            then: ops(self.then)?,
            or_else: ops(self.or_else)?,
        })
    }
}

pub(crate) async fn txn(
    State(shared): State<ServerState>,
    request: Result<Json<TxnRequest>, JsonRejection>,
) -> Response {
    let KeyAccess { kv, reserved_prefixes } = shared.source.keys();
    let txn = request.map_err(|error| error.body_text()).and_then(|Json(request)| request.into_txn(reserved_prefixes));
    let txn = match txn {
        Ok(txn) => txn,
        Err(reason) => return refused(StatusCode::BAD_REQUEST, &reason),
    };
    match kv.txn(&txn).await {
        Ok(TxnReply::Done(revision)) => {
            Json(serde_json::json!({ "held": true, "revision": revision.0 })).into_response()
        }
        Ok(TxnReply::Conflict(found)) => {
            let found: Vec<PairView> = found.into_iter().map(pair_view).collect();
            Json(serde_json::json!({ "held": false, "pairs": found })).into_response()
        }
        Ok(TxnReply::Invalid(reason)) => refused(StatusCode::BAD_REQUEST, &reason),
        Err(error) => error_response(&error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Txn, String> {
        serde_json::from_str::<TxnRequest>(text).map_err(|error| error.to_string())?.into_txn(&["topics/"])
    }

    #[test]
    fn transaction_is_read() {
        let text = r#"{"compare":[{"key":"a","revision":3},{"key":"b","hex":"ff"}],
            "then":[{"put":"a","value":"1","lease":7},{"delete_prefix":"c/"}],"else":[{"delete":"a"}]}"#;
        let put = Op::Put { key: "a".to_owned(), value: "1".into(), lease: Some(LeaseId(7)) };
        let holds = Compare { key: "b".to_owned(), test: Test::Holds(vec![255].into()) };
        let expected = Txn {
            compare: vec![Compare::changed("a", Revision(3)), holds],
            then: vec![put, Op::Delete(Keys::Prefix("c/".to_owned()))],
            or_else: vec![Op::Delete(Keys::One("a".to_owned()))],
        };
        assert_eq!(read(text), Ok(expected));
    }

    /// Fails if a misspelt field changes the meaning of a transaction, or if it can delete the cluster's own keys.
    #[test]
    fn invalid_transactions_are_refused() {
        let refused = [
            (r#"{"than":[]}"#, "unknown field `than`"),
            (r#"{"compare":[{"key":"a"}]}"#, "needs exactly one of"),
            (r#"{"compare":[{"key":"a","revision":1,"value":""}]}"#, "needs exactly one of"),
            (r#"{"then":[{"put":"a"}]}"#, "an operation is put with value"),
            (r#"{"then":[{"delete":"a","value":"b"}]}"#, "an operation is put with value"),
            (r#"{"then":[{"put":"a","hex":"f"}]}"#, "hexadecimal"),
            (r#"{"then":[{"put":"topics/a","value":""}]}"#, "cluster's own"),
            (r#"{"else":[{"delete_prefix":""}]}"#, "cluster's own"),
            (r#"{"else":[{"delete_prefix":"top"}]}"#, "cluster's own"),
        ];
        for (text, reason) in refused {
            let error = read(text).unwrap_err();
            assert!(error.contains(reason), "{text}: {error}");
        }
        assert!(read(r#"{"then":[{"delete":"top"}]}"#).is_ok());
    }
}
