//! Applies transactions in JSON: compare, then, else.

use axum::body::Bytes;
use tiebeam_api::operations::RunTransaction;
use tiebeam_api::{Transaction, TransactionCondition, TransactionOperation, TransactionResult};
use tiebeam_kv_client::{Compare, Keys, LeaseId, Op, Revision, Test, Txn, TxnReply};

use super::pair_view;
use crate::call::Call;
use crate::problem::Problem;

/// Why the JSON of a transaction has no meaning, or must not be applied.
#[derive(Debug, thiserror::Error)]
enum InvalidTransaction {
    #[error("comparison of key {key:?} needs exactly one of revision, created, value and hex")]
    Comparison { key: String },
    #[error("an operation is put with value or hex, or delete, or delete_prefix")]
    Operation,
    #[error("a value is given as value or as hex, not as both")]
    ValueAndHex,
    #[error("{digits:?} is not an even number of hexadecimal digits")]
    Hex { digits: String },
    #[error("{key_or_prefix:?} is refused: keys below {reserved:?} are the cluster's own")]
    Reserved { key_or_prefix: String, reserved: String },
}

pub(super) async fn run(call: Call, request: RunTransaction) -> Result<TransactionResult, Problem> {
    let kv = call.keys();
    let reserved_prefixes = call.source().keys().reserved_prefixes;
    let txn = to_txn(request.transaction, reserved_prefixes).map_err(Problem::invalid)?;
    match kv.txn(&txn).await? {
        TxnReply::Done(revision) => Ok(TransactionResult { held: true, revision: Some(revision.0), pairs: None }),
        TxnReply::Conflict(found) => Ok(TransactionResult {
            held: false,
            revision: None,
            pairs: Some(found.into_iter().map(pair_view).collect()),
        }),
        TxnReply::Invalid(reason) => Err(Problem::invalid(reason)),
    }
}

fn to_txn(transaction: Transaction, reserved_prefixes: &[&str]) -> Result<Txn, InvalidTransaction> {
    let ops = |operations: Vec<TransactionOperation>| {
        operations.into_iter().map(|operation| to_op(operation, reserved_prefixes)).collect::<Result<_, _>>()
    };
    Ok(Txn {
        compare: transaction.compare.into_iter().map(to_compare).collect::<Result<_, _>>()?,
        then: ops(transaction.then)?,
        or_else: ops(transaction.or_else)?,
    })
}

fn to_compare(condition: TransactionCondition) -> Result<Compare, InvalidTransaction> {
    let TransactionCondition { key, revision, created, value, hex } = condition;
    let test = match (revision, created, bytes(value, hex)?) {
        (Some(revision), None, None) => Test::Changed(Revision(revision)),
        (None, Some(created), None) => Test::Created(Revision(created)),
        (None, None, Some(value)) => Test::Holds(value),
        _ => return Err(InvalidTransaction::Comparison { key }),
    };
    Ok(Compare { key, test })
}

fn to_op(operation: TransactionOperation, reserved_prefixes: &[&str]) -> Result<Op, InvalidTransaction> {
    let TransactionOperation { put, value, hex, lease, delete, delete_prefix } = operation;
    let value = bytes(value, hex)?;
    let has_more = value.is_some() || lease.is_some();
    let (key_or_prefix, op) = match (put, value, delete, delete_prefix) {
        (Some(key), Some(value), None, None) => (key.clone(), Op::Put { key, value, lease: lease.map(LeaseId) }),
        (None, _, Some(key), None) if !has_more => (key.clone(), Op::Delete(Keys::One(key))),
        (None, _, None, Some(prefix)) if !has_more => (prefix.clone(), Op::Delete(Keys::Prefix(prefix))),
        _ => return Err(InvalidTransaction::Operation),
    };

    let touches = |reserved: &&&str| {
        tiebeam_api::reserves(reserved, &key_or_prefix)
            || matches!(op, Op::Delete(Keys::Prefix(_))) && reserved.starts_with(&key_or_prefix)
    };
    let touched = reserved_prefixes.iter().find(touches);
    match touched {
        Some(reserved) => Err(InvalidTransaction::Reserved { key_or_prefix, reserved: (*reserved).to_owned() }),
        None => Ok(op),
    }
}

/// Decodes `value` or `hex`; none if both are missing.
fn bytes(value: Option<String>, hex: Option<String>) -> Result<Option<Bytes>, InvalidTransaction> {
    match (value, hex) {
        (None, None) => Ok(None),
        (Some(text), None) => Ok(Some(text.into())),
        (Some(_), Some(_)) => Err(InvalidTransaction::ValueAndHex),
        (None, Some(digits)) => match hex::decode(&digits) {
            Ok(bytes) => Ok(Some(bytes.into())),
            Err(_) => Err(InvalidTransaction::Hex { digits }),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Txn, String> {
        let transaction = serde_json::from_str(text).map_err(|error| error.to_string())?;
        to_txn(transaction, &["topics/"]).map_err(|error| error.to_string())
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
