//! Runs operations for the dashboard, so that its pages follow the rules of the API.

use std::borrow::Cow;
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::http::Request;
use futures::future::BoxFuture;
use percent_encoding::percent_decode_str;
use tiebeam_api::Declaration;
use tiebeam_api::operation::RequestReader;

use crate::access::Caller;
use crate::call::Call;
use crate::problem::{self, Problem};
use crate::server_state::ServerState;

impl ServerState {
    /// Runs an operation for a caller whom another route has admitted, and returns the body and the warning of its
    /// answer, which must not be a stream. The caller needs the operation's role; ACLs don't replace it. A change is
    /// audited.
    pub fn dispatch<'a>(
        &'a self,
        caller: &'a Caller,
        operation: &'static Declaration,
        request: Request<Bytes>,
    ) -> BoxFuture<'a, Result<(Bytes, Option<String>), Problem>> {
        Box::pin(async move {
            if !caller.has_role(operation.role) {
                return Err(Problem::forbidden(caller.lacks_role(operation.role)));
            }
            let unserved = || Problem::not_found(format!("this node doesn't serve {}", operation.path));
            let handler = self.0.handlers.get(operation.name).ok_or_else(unserved)?;

            let call = Call::new(self.clone(), caller.clone(), None, None);
            let warning = Arc::clone(&call.warning);
            let answer = {
                let path = path_parameters(operation.path, request.uri().path());
                let path = path.iter().map(|(name, value)| (*name, &**value));
                let query = request.uri().query().unwrap_or_default();
                let reader = RequestReader::new(operation, path, query, request.body().clone());
                handler(call, &reader.map_err(Problem::invalid)?).map_err(Problem::invalid)?
            };

            // The entry of a form lacks its fields, so it doesn't say which user or ACL was added.
            let change = self.0.gate.audit.begin(caller, operation.audit, &request.map(Body::from));
            let (head, body) = answer.await.into_parts();
            if let Some(change) = change {
                change.finish(caller, head.status).await;
            }

            let body = axum::body::to_bytes(body, usize::MAX).await.map_err(Problem::internal)?;
            if !head.status.is_success() {
                let reason = problem::reason(&body).unwrap_or_else(|| head.status.to_string());
                return Err(Problem::new(head.status, reason));
            }
            Ok((body, warning.get().map(|header| String::from_utf8_lossy(header.as_bytes()).into_owned())))
        })
    }
}

/// Returns the names and values of the parameters in a path that was written from `template`.
fn path_parameters<'a>(template: &'a str, path: &'a str) -> Vec<(&'a str, Cow<'a, str>)> {
    let values = path.splitn(template.split('/').count(), '/');
    let parameters = template.split('/').zip(values).filter(|(name, _)| name.starts_with('{'));
    parameters
        .map(|(name, value)| (name.trim_matches(['{', '*', '}']), percent_decode_str(value).decode_utf8_lossy()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_may_contain_slashes() {
        let found = path_parameters("/api/{name}/keys/{*key}", "/api/a%2Fb/keys/c/d%20e");
        assert_eq!(found, [("name", Cow::from("a/b")), ("key", Cow::from("c/d e"))]);
    }
}
