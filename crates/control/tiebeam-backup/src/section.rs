//! The section `[backup]` of a node's configuration.

use std::fmt;
use std::path::Path;

use http::Uri;
use serde::{Deserialize, Serialize};
use tiebeam_subsystem::{InvalidValue, Section};

use crate::keys::Keys;
use crate::store::MemoryStore;

/// The shortest time between scheduled backups.
const INTERVAL_MS_MIN: u64 = 1_000;
/// The largest number of backups that can be kept by count. A higher number is refused.
const KEEP_MAX: u32 = 10_000;
/// What errors show in the place of a value that may contain a secret.
const HIDDEN: &str = "(secret)";
const NOT_BUILT: &str = "this program was built without backups; hint: enable the feature `backup` of `tiebeam`";

/// Where backups go, how often they are made, and how many are kept.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct BackupSection {
    /// The repository: the absolute path of an existing directory, or `s3://BUCKET/PREFIX`. Without it, this node makes
    /// no backups. An edge uses it only to list backups.
    pub location: String,
    /// Time from the start of one backup to the next, at least 1,000. With 0, backups are made only on request.
    pub interval_ms: u64,
    /// How many of the cluster's newest backups are kept, from 1 to 10,000.
    pub keep: u32,
    /// Backups that are younger than this are kept as well.
    pub keep_ms: u64,
    /// URL of the S3 server, such as `https://s3.example.com`. Without it, the node uses AWS.
    pub endpoint: String,
    /// Region of the bucket. Without it, the region is `us-east-1`.
    pub region: String,
    /// Id of the access key for S3.
    pub access_key_id: String,
    /// Secret of the access key for S3.
    pub secret_access_key: String,
    /// Token of a temporary access key.
    pub session_token: String,
    /// Whether the `AWS_` variables provide the credentials instead of an access key, as on EKS and ECS.
    pub aws_environment: bool,
    /// URL of an instance metadata service that provides credentials instead of an access key. Without it, the node
    /// never asks such a service.
    pub metadata_endpoint: String,
    /// The buckets for which bindings may use the credentials of the `AWS_` variables, each as `https://HOST/BUCKET`.
    /// Other buckets are refused, because these credentials may reach the backups. This key needs no `backup.location`.
    pub binding_buckets: Vec<String>,
    /// The key that encrypts new backups, from `tiebeam backup keygen`. Without it, backups aren't encrypted. An
    /// empty key is refused.
    pub encryption_key: String,
    /// Earlier keys, which only decrypt existing backups.
    pub encryption_keys_previous: Vec<String>,
    /// Whether a new cluster serves no clients until a backup is restored into it, or `tiebeam backup open` is run. Set
    /// it on each core. This key needs no `backup.location`.
    pub closed_until_restored: bool,
    /// Takes the place of the location in a simulation. No file or variable can set it.
    #[doc(hidden)]
    #[serde(skip)]
    pub simulated: Option<MemoryStore>,
}

impl Default for BackupSection {
    fn default() -> Self {
        Self {
            location: String::new(),
            interval_ms: 0,
            keep: 7,
            keep_ms: 0,
            endpoint: String::new(),
            region: String::new(),
            access_key_id: String::new(),
            secret_access_key: String::new(),
            session_token: String::new(),
            aws_environment: false,
            metadata_endpoint: String::new(),
            binding_buckets: Vec::new(),
            encryption_key: String::new(),
            encryption_keys_previous: Vec::new(),
            closed_until_restored: false,
            simulated: None,
        }
    }
}

/// Hides all keys.
impl fmt::Debug for BackupSection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut debug = f.debug_struct("BackupSection");
        debug.field("location", &self.location).field("interval_ms", &self.interval_ms).field("keep", &self.keep);
        debug.field("keep_ms", &self.keep_ms).field("endpoint", &self.endpoint).field("region", &self.region);
        debug.field("metadata_endpoint", &self.metadata_endpoint).finish_non_exhaustive()
    }
}

impl Section for BackupSection {
    fn check(&self) -> Result<(), InvalidValue> {
        self.check_binding_buckets()?;
        let without_backups = Self {
            binding_buckets: self.binding_buckets.clone(),
            closed_until_restored: self.closed_until_restored,
            ..Self::default()
        };
        if *self == without_backups {
            return Ok(());
        }

        if (1..INTERVAL_MS_MIN).contains(&self.interval_ms) {
            let expected = format!("expected 0, or at least {INTERVAL_MS_MIN}");
            return Err(InvalidValue::new("backup.interval_ms", self.interval_ms.to_string(), expected));
        }
        if !(1..=KEEP_MAX).contains(&self.keep) {
            return Err(InvalidValue::new("backup.keep", self.keep.to_string(), format!("expected 1 to {KEEP_MAX}")));
        }

        match self.bucket_and_prefix() {
            Some((bucket, prefix)) => self.check_s3(bucket, prefix)?,
            None => self.check_directory()?,
        }
        if cfg!(not(feature = "object-store")) {
            return Err(self.invalid_location(NOT_BUILT));
        }
        self.keys().map(drop)
    }
}

impl BackupSection {
    /// Returns the parts of a location in S3; none for a directory.
    pub(crate) fn bucket_and_prefix(&self) -> Option<(&str, &str)> {
        let rest = self.location.strip_prefix("s3://")?.trim_end_matches('/');
        Some(rest.split_once('/').unwrap_or((rest, "")))
    }

    pub(crate) fn keys(&self) -> Result<Keys, InvalidValue> {
        Keys::parse(&self.encryption_key, &self.encryption_keys_previous)
    }

    fn check_binding_buckets(&self) -> Result<(), InvalidValue> {
        for url in &self.binding_buckets {
            if !url.rsplit_once('/').is_some_and(|(server, bucket)| is_plain_url(server) && is_plain_name(bucket)) {
                return Err(InvalidValue::new("backup.binding_buckets", HIDDEN, "expected https://HOST/BUCKET"));
            }
            if cfg!(not(feature = "object-store")) {
                return Err(InvalidValue::new("backup.binding_buckets", url, NOT_BUILT));
            }
        }
        Ok(())
    }

    fn check_directory(&self) -> Result<(), InvalidValue> {
        if !Path::new(&self.location).is_absolute() {
            return Err(self.invalid_location("expected the absolute path of a directory, or s3://BUCKET/PREFIX"));
        }

        let for_s3 = [
            ("backup.endpoint", &self.endpoint),
            ("backup.region", &self.region),
            ("backup.access_key_id", &self.access_key_id),
            ("backup.secret_access_key", &self.secret_access_key),
            ("backup.session_token", &self.session_token),
            ("backup.metadata_endpoint", &self.metadata_endpoint),
        ];
        let reason = "it is for S3, but backup.location is a directory";
        if self.aws_environment {
            return Err(InvalidValue::new("backup.aws_environment", "true", reason));
        }
        match for_s3.into_iter().find(|(_, value)| !value.is_empty()) {
            Some((key, _)) => Err(InvalidValue::new(key, HIDDEN, reason)),
            None => Ok(()),
        }
    }

    fn check_s3(&self, bucket: &str, prefix: &str) -> Result<(), InvalidValue> {
        if !is_plain_name(bucket) || !prefix.is_empty() && !prefix.split('/').all(is_plain_name) {
            return Err(self.invalid_location("expected s3://BUCKET/PREFIX, with letters, digits, '.', '_' and '-'"));
        }
        if !self.region.is_empty() && !is_plain_name(&self.region) {
            return Err(InvalidValue::new("backup.region", &self.region, "expected a name such as eu-west-1"));
        }
        for (key, url) in [("backup.endpoint", &self.endpoint), ("backup.metadata_endpoint", &self.metadata_endpoint)] {
            if !url.is_empty() && !is_plain_url(url) {
                let expected = "expected http://HOST:PORT or https://HOST:PORT, without a user, path or query";
                return Err(InvalidValue::new(key, HIDDEN, expected));
            }
        }
        self.check_credentials()
    }

    fn check_credentials(&self) -> Result<(), InvalidValue> {
        if self.aws_environment && !self.metadata_endpoint.is_empty() {
            let reason = "it can't be used together with backup.metadata_endpoint";
            return Err(InvalidValue::new("backup.aws_environment", "true", reason));
        }

        let needs_key = !self.aws_environment && self.metadata_endpoint.is_empty();
        let mut keys =
            vec![("backup.access_key_id", &self.access_key_id), ("backup.secret_access_key", &self.secret_access_key)];
        if !self.session_token.is_empty() {
            keys.push(("backup.session_token", &self.session_token));
        }
        for (key, value) in keys {
            let reason = match (value.is_empty(), needs_key) {
                (true, true) => {
                    "S3 needs backup.access_key_id and backup.secret_access_key, or backup.metadata_endpoint, or \
                     backup.aws_environment"
                }
                (false, false) => "it can't be used together with backup.metadata_endpoint or backup.aws_environment",
                _ if !value.bytes().all(|byte| byte.is_ascii_graphic()) => "expected ASCII without white space",
                _ => continue,
            };
            return Err(InvalidValue::new(key, if value.is_empty() { "" } else { HIDDEN }, reason));
        }
        Ok(())
    }

    fn invalid_location(&self, reason: &str) -> InvalidValue {
        // Some tools take credentials in such a URL.
        let shown = if self.location.contains(['@', '?']) { HIDDEN } else { &self.location };
        InvalidValue::new("backup.location", shown, reason)
    }
}

fn is_plain_name(name: &str) -> bool {
    !["", ".", ".."].contains(&name) && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

fn is_plain_url(url: &str) -> bool {
    let Ok(uri) = url.parse::<Uri>() else { return false };
    let (Some(scheme @ ("http" | "https")), Some(host)) = (uri.scheme_str(), uri.host()) else { return false };
    let port = uri.port_u16().map(|port| format!(":{port}")).unwrap_or_default();
    (is_plain_name(host) || host.starts_with('[')) && url.trim_end_matches('/') == format!("{scheme}://{host}{port}")
}

#[cfg(all(test, feature = "object-store"))]
mod tests {
    use super::*;

    fn s3() -> BackupSection {
        let access_key_id = "hunter-id".to_owned();
        let secret_access_key = "hunter2".to_owned();
        BackupSection { location: "s3://b/a/b/".into(), access_key_id, secret_access_key, ..BackupSection::default() }
    }

    #[test]
    fn values_that_cannot_take_effect_are_refused_without_showing_secrets() {
        assert_eq!(s3().check(), Ok(()));
        assert_eq!(BackupSection { endpoint: "http://[::1]:8333/".into(), ..s3() }.check(), Ok(()));
        assert!(!format!("{:?}", s3()).contains("hunter"));

        for (key, section) in [
            ("backup.location", BackupSection { interval_ms: 5_000, ..BackupSection::default() }),
            ("backup.location", BackupSection { location: "backups".into(), ..BackupSection::default() }),
            ("backup.location", BackupSection { location: "s3://a:hunter2@b/c".into(), ..s3() }),
            ("backup.location", BackupSection { location: "s3://b/../c".into(), ..s3() }),
            ("backup.access_key_id", BackupSection { location: "/backups".into(), ..s3() }),
            ("backup.secret_access_key", BackupSection { secret_access_key: String::new(), ..s3() }),
            ("backup.access_key_id", BackupSection { location: "s3://b".into(), ..BackupSection::default() }),
            ("backup.access_key_id", BackupSection { metadata_endpoint: "http://localhost".into(), ..s3() }),
            ("backup.endpoint", BackupSection { endpoint: "https://a:hunter2@localhost".into(), ..s3() }),
            ("backup.endpoint", BackupSection { endpoint: "localhost:8333".into(), ..s3() }),
            ("backup.endpoint", BackupSection { endpoint: "http://localhost:99999".into(), ..s3() }),
            ("backup.access_key_id", BackupSection { aws_environment: true, ..s3() }),
            ("backup.session_token", BackupSection { session_token: "hunter 2".into(), ..s3() }),
            ("backup.encryption_key", BackupSection { encryption_key: "hunter2".into(), ..s3() }),
            ("backup.binding_buckets", BackupSection { binding_buckets: vec!["s3://b".into()], ..s3() }),
            ("backup.keep", BackupSection { keep: 0, ..s3() }),
            ("backup.interval_ms", BackupSection { interval_ms: 24, ..s3() }),
        ] {
            let error = section.check().unwrap_err();
            assert_eq!(error.key, key, "{error}");
            assert!(!error.to_string().contains("hunter"), "{error}");
        }
    }
}
