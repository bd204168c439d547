//! Finds the credentials for a bucket.

use std::sync::{Arc, OnceLock};

use object_store::aws::{AwsCredential, AwsCredentialProvider};
use object_store::{RetryConfig, StaticCredentialProvider};
use tiebeam_api::binding::{Connection, ConnectionAuth};
use tiebeam_http::AwsEnvironment;
use tiebeam_states::failure::names;
use tiebeam_workflow::TaskError;

use crate::credentials::{CredentialSource, until_available};
use crate::task::binding_failed;

/// The credentials that the `AWS_` variables of the node describe. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct NodeCredentials(Arc<OnceLock<AwsCredentialProvider>>);

/// The sources of a task's credentials.
pub(crate) struct Access<'a> {
    pub(crate) connection: Option<&'a Connection>,
    pub(crate) secrets: &'a CredentialSource,
    pub(crate) node: &'a NodeCredentials,
    /// The URLs of the buckets for which tasks may use the node's credentials.
    pub(crate) node_buckets: &'a [String],
}

impl NodeCredentials {
    /// Refuses other buckets than `allowed`: whoever may bind a task must not gain all that the node can reach.
    fn provider(&self, bucket_url: &str, allowed: &[String]) -> Result<AwsCredentialProvider, TaskError> {
        if !allowed.iter().any(|url| url == bucket_url) {
            let reason = "the node's credentials aren't for this bucket; hint: list it in backup.binding_buckets";
            return Err(TaskError::new(names::PERMISSIONS, reason));
        }

        if let Some(provider) = self.0.get() {
            return Ok(Arc::clone(provider));
        }
        let environment = AwsEnvironment::of_process().map_err(binding_failed)?;
        let provider = environment.provider(RetryConfig::default()).map_err(binding_failed)?;
        Ok(Arc::clone(self.0.get_or_init(|| provider)))
    }
}

impl Access<'_> {
    pub(super) async fn credentials(&self, bucket_url: &str) -> Result<AwsCredentialProvider, TaskError> {
        let (id, secret, token) = match self.connection.and_then(|connection| connection.auth.as_ref()) {
            Some(ConnectionAuth::AccessKey { id, secret }) => (id, secret, None),
            Some(ConnectionAuth::SessionKey { id, secret, token }) => (id, secret, Some(self.secret(token).await?)),
            Some(ConnectionAuth::AwsEnvironment) => return self.node.provider(bucket_url, self.node_buckets),
            _ => return Err(binding_failed("the storage has no connection with an access key")),
        };

        // They become headers, and `object_store` panics if it can't make one.
        if id.contains(char::is_control) || token.as_ref().is_some_and(|token| token.contains(char::is_control)) {
            return Err(binding_failed("the id or the token of the access key has a control character"));
        }

        let credential = AwsCredential { key_id: id.clone(), secret_key: self.secret(secret).await?, token };
        Ok(Arc::new(StaticCredentialProvider::new(credential)))
    }

    async fn secret(&self, path: &str) -> Result<String, TaskError> {
        until_available(|| self.secrets.secret(path)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_of_the_node_are_only_for_listed_buckets() {
        let allowed = ["https://s3.invalid/files".to_owned()];
        for url in ["https://s3.invalid/files-2", "https://s3.invalid/files/../backups", "https://b.invalid/files"] {
            assert!(NodeCredentials::default().provider(url, &allowed).unwrap_err().cause.contains("binding_buckets"));
        }
    }
}
