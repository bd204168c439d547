//! Directories and S3, by the crate `object_store`.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::TryStreamExt as _;
use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{BackoffConfig, Error, GetOptions, ObjectStore, ObjectStoreExt as _, RetryConfig};
use tiebeam_http::{AwsEnvironment, HttpClient, ObjectConnector, ProxyVariables, may_need_checksum};
use tiebeam_subsystem::backup::BackupError;

use super::{OBJECT_BYTES_MAX, Object, Retries, Store};
use crate::section::BackupSection;

pub(super) struct Objects {
    store: Box<dyn ObjectStore>,
    /// The same bucket, for writes with checksums; none for a directory.
    with_checksums: Option<AmazonS3>,
    /// Whether the bucket has shown that it requires them.
    needs_checksums: AtomicBool,
    /// Empty for a directory.
    prefix: String,
    /// None for S3.
    directory: Option<PathBuf>,
    location: String,
}

impl Objects {
    /// Blocks while it looks at the directory, or reads the machine's certificate authorities.
    pub(super) fn open(section: &BackupSection, retries: Retries) -> Result<Self, BackupError> {
        let location = section.location.clone();
        let what = format!("repository {location} can't be opened");
        if let Some((bucket, prefix)) = section.bucket_and_prefix() {
            let failed = |error: Error| BackupError::failed(&what, &error);
            let builder = s3(section, bucket, retries).map_err(failed)?;
            return Ok(Self {
                store: Box::new(builder.clone().build().map_err(failed)?),
                with_checksums: Some(builder.with_checksum_algorithm(Checksum::SHA256).build().map_err(failed)?),
                needs_checksums: AtomicBool::new(false),
                prefix: prefix.to_owned(),
                directory: None,
                location,
            });
        }

        // It isn't created: if its volume isn't mounted, the backups would go to the wrong disk.
        let directory = PathBuf::from(&location);
        if !directory.is_dir() {
            return Err(BackupError::Failed(format!("{what}: there is no such directory; hint: create or mount it")));
        }
        let store = LocalFileSystem::new_with_prefix(&directory).map_err(|error| BackupError::failed(&what, &error))?;
        Ok(Self {
            store: Box::new(store.with_fsync(true)),
            with_checksums: None,
            needs_checksums: AtomicBool::new(false),
            prefix: String::new(),
            directory: Some(directory),
            location,
        })
    }

    fn path(&self, folder: &str, name: &str) -> Path {
        // Empty parts are left out.
        Path::from(format!("{}/{folder}/{name}", self.prefix))
    }

    async fn write(&self, path: &Path, data: Bytes) -> Result<(), Error> {
        let Some(with_checksums) = &self.with_checksums else {
            return self.store.put(path, data.into()).await.map(drop);
        };
        if !self.needs_checksums.load(Ordering::Relaxed) {
            match self.store.put(path, data.clone().into()).await {
                Err(error) if may_need_checksum(&error) => {
                    tracing::debug!(%path, "write was refused, repeating it with a checksum");
                }
                written => return written.map(drop),
            }
        }
        with_checksums.put(path, data.into()).await?;
        self.needs_checksums.store(true, Ordering::Relaxed);
        Ok(())
    }

    fn failed(&self, folder: &str, name: &str, verb: &str, error: &Error) -> BackupError {
        BackupError::failed(format_args!("{folder}/{name} in {} can't be {verb}", self.location), error)
    }
}

fn retry_config(retries: Retries) -> RetryConfig {
    let backoff =
        BackoffConfig { init_backoff: Duration::from_millis(200), max_backoff: Duration::from_secs(5), base: 3.0 };
    let retry_timeout = match retries {
        Retries::Brief => Duration::from_secs(3),
        Retries::Lasting => Duration::from_secs(150),
    };
    // Only the time limits them: the pauses are random, and ten of them may be over within two seconds.
    RetryConfig { backoff, max_retries: 1_000, retry_timeout }
}

fn s3(section: &BackupSection, bucket: &str, retries: Retries) -> Result<AmazonS3Builder, Error> {
    let proxies = except_metadata_service(ProxyVariables::from_environment(), section);
    let client = HttpClient::builder().proxies(proxies).build();
    let mut builder = AmazonS3Builder::new()
        .with_http_connector(ObjectConnector::new(client, OBJECT_BYTES_MAX))
        .with_bucket_name(bucket)
        .with_retry(retry_config(retries))
        // Not every server that speaks S3 has that request.
        .with_disable_bulk_delete(true);

    if !section.region.is_empty() {
        builder = builder.with_region(&section.region);
    }
    if !section.endpoint.is_empty() {
        builder = builder.with_endpoint(&section.endpoint);
    }
    if !section.session_token.is_empty() {
        builder = builder.with_token(&section.session_token);
    }

    // One of the three is always set: without any, the builder would ask the metadata address of AWS.
    if section.aws_environment {
        let environment =
            AwsEnvironment::of_process().map_err(|error| Error::Generic { store: "S3", source: error.into() })?;
        Ok(builder.with_credentials(environment.provider(retry_config(retries))?))
    } else if section.metadata_endpoint.is_empty() {
        Ok(builder.with_access_key_id(&section.access_key_id).with_secret_access_key(&section.secret_access_key))
    } else {
        Ok(builder.with_metadata_endpoint(section.metadata_endpoint.trim_end_matches('/')))
    }
}

/// A proxy would read the credentials, or answer with those of its own machine.
fn except_metadata_service(proxies: ProxyVariables, section: &BackupSection) -> ProxyVariables {
    match section.metadata_endpoint.parse::<http::Uri>() {
        Ok(url) => proxies.except(url.host().unwrap_or_default()),
        Err(_) => proxies,
    }
}

#[async_trait]
impl Store for Objects {
    async fn put(&self, folder: &str, name: &str, data: Bytes) -> Result<(), BackupError> {
        let written = self.write(&self.path(folder, name), data).await;
        written.map_err(|error| self.failed(folder, name, "written", &error))
    }

    async fn get(&self, folder: &str, name: &str, range: Option<Range<u64>>) -> Result<Option<Bytes>, BackupError> {
        let options = GetOptions { range: range.map(Into::into), ..GetOptions::default() };
        let failed = |error| self.failed(folder, name, "read", &error);
        match self.store.get_opts(&self.path(folder, name), options).await {
            Ok(found) if found.meta.size > OBJECT_BYTES_MAX as u64 => {
                Err(BackupError::Damaged(format!("{folder}/{name} has more than {OBJECT_BYTES_MAX} bytes")))
            }
            Ok(found) => found.bytes().await.map(Some).map_err(failed),
            Err(Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(failed(error)),
        }
    }

    async fn list(&self, folder: &str) -> Result<Vec<Object>, BackupError> {
        let path = self.path(folder, "");
        let mut found = self.store.list(Some(&path));
        let mut objects = Vec::new();
        while let Some(meta) = found.try_next().await.map_err(|error| self.failed(folder, "", "listed", &error))? {
            // Deeper objects belong to somebody else, such as a repository whose prefix begins with this folder.
            if let Some(name) = meta.location.filename().filter(|name| meta.location == self.path(folder, name)) {
                let modified_ms = meta.last_modified.timestamp_millis();
                objects.push(Object { name: name.to_owned(), bytes: meta.size, modified_ms });
            }
        }
        Ok(objects)
    }

    async fn delete(&self, folder: &str, name: &str) -> Result<(), BackupError> {
        match self.store.delete(&self.path(folder, name)).await {
            Ok(()) | Err(Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(self.failed(folder, name, "removed", &error)),
        }
    }

    async fn delete_partial(&self, folder: &str) -> Result<(), BackupError> {
        // S3 keeps nothing of an interrupted request.
        let Some(path) = self.directory.as_ref().map(|directory| directory.join(folder)) else { return Ok(()) };
        let what = format!("partial files in {} can't be removed", path.display());
        let removed = tiebeam_world::blocking_io(move || remove_staged_files(&path)).await;
        removed.map_err(|error| BackupError::failed(what, &error))
    }
}

/// Removes the files `NAME#NUMBER`, which `object_store` writes before it renames them and hides from its lists. Also
/// syncs the folder, so that earlier removals are durable.
fn remove_staged_files(folder: &std::path::Path) -> io::Result<()> {
    if !folder.exists() {
        return Ok(());
    }
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().split_once('#').is_some_and(|(_, rest)| rest.parse::<u32>().is_ok()) {
            std::fs::remove_file(entry.path())?;
        }
    }
    std::fs::File::open(folder)?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::TcpListener;
    use std::sync::mpsc;

    use super::*;

    /// Starts a server on loopback that gives these answers in turn. Returns its URL, and the heads of its requests.
    fn server(answers: &'static [(u16, &'static str)]) -> (String, mpsc::Receiver<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let (requests, received) = mpsc::channel();
        std::thread::spawn(move || {
            for (status, body) in answers {
                let (mut stream, _) = listener.accept().unwrap();
                let head = BufReader::new(&stream).lines().map(Result::unwrap).take_while(|line| !line.is_empty());
                requests.send(head.collect::<Vec<_>>().join("\n")).unwrap();
                let length = body.len();
                write!(
                    stream,
                    "HTTP/1.1 {status} X\r\nconnection: close\r\netag: 1\r\ncontent-length: {length}\r\n\r\n{body}"
                )
                .unwrap();
            }
        });
        (url, received)
    }

    /// S3 repeats the key's id and the signed headers in such an answer.
    #[tokio::test]
    async fn server_error_is_retried_and_a_refusal_shows_only_its_code() {
        const REFUSAL: &str =
            "<Error><Code>SignatureDoesNotMatch</Code><AWSAccessKeyId>hunter</AWSAccessKeyId></Error>";
        let (endpoint, requests) = server(&[(503, ""), (403, REFUSAL)]);
        let location = "s3://b/p".into();
        let access_key_id = "hunter".into();
        let secret_access_key = "hunter2".into();
        let section = BackupSection { location, endpoint, access_key_id, secret_access_key, ..Default::default() };
        let error =
            Objects::open(&section, Retries::Lasting).unwrap().get("packs", "a", None).await.unwrap_err().to_string();
        assert!(error.contains("SignatureDoesNotMatch") && !error.contains("hunter"), "{error}");
        assert_eq!(requests.try_iter().filter(|head| head.starts_with("GET /b/p/packs/a ")).count(), 2);
    }

    #[tokio::test]
    async fn credentials_come_from_the_metadata_service_that_is_configured() {
        const KEY: &str =
            r#"{"AccessKeyId":"of-role","SecretAccessKey":"s","Token":"t","Expiration":"2999-01-01T00:00:00Z"}"#;
        let (metadata_endpoint, _asked) = server(&[(200, "token"), (200, "role"), (200, KEY)]);
        let (endpoint, requests) = server(&[(404, "")]);
        let section = BackupSection { location: "s3://b".into(), endpoint, metadata_endpoint, ..Default::default() };
        assert_eq!(Objects::open(&section, Retries::Lasting).unwrap().get("packs", "a", None).await, Ok(None));
        assert!(requests.recv().unwrap().contains("Credential=of-role/"));
    }

    #[tokio::test]
    async fn locked_bucket_gets_checksums_and_each_request_has_the_session_token() {
        const STALLED: &str = "<Code>RequestTimeout</Code>";
        let (endpoint, requests) =
            server(&[(400, STALLED), (400, "<Code>InvalidRequest</Code>"), (200, ""), (200, "")]);
        let section = BackupSection {
            location: "s3://b".into(),
            endpoint,
            access_key_id: "a".into(),
            secret_access_key: "s".into(),
            session_token: "t".into(),
            ..Default::default()
        };
        let store = Objects::open(&section, Retries::Lasting).unwrap();
        store.put("locks", "a", Bytes::new()).await.unwrap();
        store.put("locks", "b", Bytes::new()).await.unwrap();
        let heads: Vec<String> = requests.try_iter().collect();
        let with_checksum: Vec<bool> = heads.iter().map(|head| head.contains("x-amz-checksum-sha256: ")).collect();
        assert_eq!(with_checksum, [false, false, true, true]);
        assert!(heads.iter().all(|head| head.contains("x-amz-security-token: t")));
    }

    #[test]
    fn retries_of_a_job_outlast_two_minutes_even_with_the_shortest_pauses() {
        let RetryConfig { backoff, max_retries, retry_timeout } = retry_config(Retries::Lasting);
        assert!(retry_timeout.min(backoff.init_backoff * max_retries as u32) > Duration::from_secs(120));
    }

    #[test]
    fn metadata_service_has_no_proxy() {
        let section = BackupSection { metadata_endpoint: "http://roles.invalid:81/".into(), ..Default::default() };
        let variables = ProxyVariables::new(|name| (name == "http_proxy").then(|| "proxy.invalid".to_owned()));
        let proxies = except_metadata_service(variables, &section);
        assert_eq!(proxies.for_host("http", "roles.invalid"), None);
        assert_eq!(proxies.for_host("http", "s3.invalid"), Some("proxy.invalid"));
    }

    #[tokio::test]
    async fn directory_must_exist_and_loses_only_its_partial_files() {
        let dir = tempfile::tempdir().unwrap();
        let at = |path: PathBuf| BackupSection { location: path.display().to_string(), ..Default::default() };
        assert!(Objects::open(&at(dir.path().join("unmounted")), Retries::Brief).is_err());
        let store = Objects::open(&at(dir.path().to_owned()), Retries::Brief).unwrap();
        store.put("packs", "a", "whole".into()).await.unwrap();
        store.put("packs/other", "b", "foreign".into()).await.unwrap();
        std::fs::write(dir.path().join("packs/c#1"), "ha").unwrap();
        store.delete_partial("packs").await.unwrap();
        assert!(!dir.path().join("packs/c#1").exists());
        let listed: Vec<_> = store.list("packs").await.unwrap().into_iter().map(|one| (one.name, one.bytes)).collect();
        assert_eq!(listed, [("a".to_owned(), 5)]);
        assert_eq!(store.get("packs", "a", Some(1..3)).await, Ok(Some("ho".into())));
    }
}
