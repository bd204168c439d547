//! Reads repositories of the Hugging Face Hub.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, Uri, header};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tiebeam_api::model::{ModelSpec, ModelTask};
use tiebeam_http::HttpClient;
use tiebeam_kv::settings::{Settings, SettingsError};
use tiebeam_models::declaration::{Snapshot, SnapshotFile};
use tiebeam_world::{error_chain, timeout};

use crate::hub_retry::{HubError, RequestFailed, Retries};

/// The setting with the token for private and gated repositories.
const TOKEN_SETTING: &str = "tiebeam/secrets/huggingface";

/// How long the hub may be silent.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(30);

/// How long requests for a list of files are repeated. The core that has asked waits a little longer.
const LIST_RETRY_TIME: Duration = Duration::from_secs(25);

/// The most redirects that a request to the hub follows.
const REDIRECTS_MAX: usize = 5;
/// The most pages that are read of a repository's list of files.
const PAGES_MAX: usize = 100;
/// The largest answer of the hub's API, such as one page of a list of files.
const PAGE_BYTES_MAX: usize = 16 * 1024 * 1024;

const SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
const PATH: &AsciiSet = &SEGMENT.remove(b'/');

pub(crate) struct Hub {
    url: String,
    settings: Settings,
    /// Making it reads the machine's certificate authorities.
    client: OnceLock<HttpClient>,
}

/// Why the files of a model can't be listed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ResolveError {
    #[error(transparent)]
    Request(#[from] RequestFailed),
    #[error("{url} can't be read: {error}")]
    Malformed { url: String, error: serde_json::Error },
    #[error("the hub names no commit for {revision}")]
    NoCommit { revision: String },
    #[error("the hub has no checksum of {path}; hint: a gated repository needs {}", TOKEN_SETTING)]
    NoChecksum { path: String },
    #[error("{repository} has no file {path}; of its kind it has {similar:?}")]
    NoFile { repository: String, path: String, similar: Vec<String> },
}

#[derive(Deserialize)]
struct Revision {
    sha: String,
}

#[derive(Deserialize)]
struct TreeEntry {
    #[serde(rename = "type")]
    kind: String,
    path: String,
    oid: String,
    #[serde(default)]
    size: u64,
    lfs: Option<LargeFile>,
}

#[derive(Deserialize)]
struct LargeFile {
    oid: String,
}

impl Hub {
    pub(crate) fn new(url: &str, settings: Settings) -> Self {
        Self { url: url.trim_end_matches('/').to_owned(), settings, client: OnceLock::new() }
    }

    /// Returns the files that a model needs, at the commit that its revision names now.
    pub(crate) async fn resolve(&self, spec: &ModelSpec) -> Result<Option<Snapshot>, ResolveError> {
        let Some((files, repository)) = spec.files.as_ref().and_then(|files| Some((files, files.repository.as_ref()?)))
        else {
            return Ok(None);
        };

        let api = format!("{}/api/models/{repository}", self.url);
        let revision = files.revision.as_deref().unwrap_or("main");
        let mut retries = Retries::within(LIST_RETRY_TIME);
        let (Revision { sha: commit }, _) =
            self.json(&format!("{api}/revision/{}", utf8_percent_encode(revision, SEGMENT)), &mut retries).await?;
        if !is_hash(&commit, 40) {
            return Err(ResolveError::NoCommit { revision: revision.to_owned() });
        }

        let mut all = BTreeMap::new();
        let mut next = Some(format!("{api}/tree/{commit}?recursive=true"));
        for _ in 0..PAGES_MAX {
            let Some(url) = next else { break };
            let (entries, next_page) = self.json::<Vec<TreeEntry>>(&url, &mut retries).await?;
            next = next_page;
            for TreeEntry { path, oid, size, lfs, .. } in entries.into_iter().filter(|entry| entry.kind == "file") {
                all.insert(
                    path.clone(),
                    SnapshotFile { path, bytes: size, checksum: lfs.map_or(oid, |large| large.oid) },
                );
            }
        }

        let needed = needed_files(spec, files.include.clone(), &all);
        let find = |path: &String| match all.get(path) {
            Some(file) if is_hash(&file.checksum, 40) || is_hash(&file.checksum, 64) => Ok(file.clone()),
            Some(_) => Err(ResolveError::NoChecksum { path: path.clone() }),
            None => {
                let extension = path.rfind('.').map_or("", |dot| &path[dot..]);
                let similar = all.keys().filter(|other| other.ends_with(extension)).take(10).cloned().collect();
                Err(ResolveError::NoFile { repository: repository.clone(), path: path.clone(), similar })
            }
        };
        Ok(Some(Snapshot { commit, files: needed.iter().map(find).collect::<Result<_, _>>()? }))
    }

    /// Asks once for a file from byte `offset` on. A status other than 206 means that the whole file comes.
    pub(crate) async fn download(
        &self,
        repository: &str,
        commit: &str,
        path: &str,
        offset: u64,
    ) -> Result<Response<Incoming>, HubError> {
        let url = format!("{}/{repository}/resolve/{commit}/{}", self.url, utf8_percent_encode(path, PATH));
        self.get(&url, offset).await
    }

    /// Returns a page, and the address of the next one.
    async fn json<T: DeserializeOwned>(
        &self,
        url: &str,
        retries: &mut Retries,
    ) -> Result<(T, Option<String>), ResolveError> {
        let (body, next) = loop {
            match self.page(url).await {
                Ok(page) => break page,
                Err(error) => retries.back_off(error).await?,
            }
        };
        let page = serde_json::from_slice(&body);
        Ok((page.map_err(|error| ResolveError::Malformed { url: url.to_owned(), error })?, next))
    }

    async fn page(&self, url: &str) -> Result<(Bytes, Option<String>), HubError> {
        let (head, body) = self.get(url, 0).await?.into_parts();
        let links = head.headers.get(header::LINK).and_then(|links| links.to_str().ok()).unwrap_or_default();
        let next = links.split(',').find(|link| link.contains("rel=\"next\""));
        let next = next.and_then(|link| Some(link.split_once('<')?.1.split_once('>')?.0.to_owned()));

        let body = timeout(SILENCE_MAX, Limited::new(body, PAGE_BYTES_MAX).collect()).await;
        let body = body.map_err(|_| silent(url))?.map_err(|error| HubError::transient(format!("{url}: {error}")))?;
        Ok((body.to_bytes(), next))
    }

    /// Follows redirects. Only the hub itself gets the token, and errors quote no address that it has signed.
    async fn get(&self, url: &str, offset: u64) -> Result<Response<Incoming>, HubError> {
        let describe = |error: &dyn std::error::Error| format!("{url} can't be read: {}", error_chain(error));
        let failed = |error: &dyn std::error::Error| HubError::Permanent(describe(error));
        let token = match self.settings.secret(TOKEN_SETTING).await {
            Ok(token) => Some(token),
            Err(SettingsError::MissingSecret(missing)) if missing.is_empty() => return Err(failed(&missing)),
            Err(SettingsError::MissingSecret(_)) => None,
            Err(error) => {
                return Err(HubError::transient(format!("{TOKEN_SETTING} can't be read: {}", error_chain(&error))));
            }
        };

        let hub: Uri = self.url.parse().map_err(|error| failed(&error))?;
        let mut at: Uri = url.parse().map_err(|error| failed(&error))?;
        for _ in 0..=REDIRECTS_MAX {
            let mut request =
                Request::get(&at).header(header::USER_AGENT, concat!("tiebeam/", env!("CARGO_PKG_VERSION")));
            if let Some(token) =
                token.as_ref().filter(|_| (at.scheme(), at.authority()) == (hub.scheme(), hub.authority()))
            {
                request = request.header(header::AUTHORIZATION, format!("Bearer {}", token.trimmed()));
            }
            if offset > 0 {
                request = request.header(header::RANGE, format!("bytes={offset}-"));
            }
            let request = request.body(Full::new(Bytes::new())).map_err(|error| failed(&error))?;

            let client = self.client.get_or_init(HttpClient::from_environment);
            let response = timeout(SILENCE_MAX, client.request(request)).await;
            let response = response.map_err(|_| silent(url))?.map_err(|error| HubError::transient(describe(&error)))?;

            let status = response.status();
            let location = response.headers().get(header::LOCATION);
            match location.and_then(|location| location.to_str().ok()).filter(|_| status.is_redirection()) {
                Some(location) => at = absolute(&at, location).parse().map_err(|error| failed(&error))?,
                None if status.is_success() => return Ok(response),
                None => return Err(refusal(url, &response)),
            }
        }
        Err(HubError::Permanent(format!("{url} redirects more than {REDIRECTS_MAX} times")))
    }
}

/// Adds the files that a model's engine reads to those that its spec has `included`, and sorts them.
fn needed_files(spec: &ModelSpec, included: Vec<String>, all: &BTreeMap<String, SnapshotFile>) -> Vec<String> {
    let mut needed = included;
    if let Some(onnx) = &spec.onnx {
        needed.extend([onnx.file.clone(), "tokenizer.json".to_owned()]);
        if spec.task == ModelTask::Classification {
            needed.push("config.json".to_owned());
        }

        // The weights of a large model are beside its graph.
        let is_weights = |path: &&String| {
            path.strip_prefix(&onnx.file).is_some_and(|rest| rest.get(1..).is_some_and(|rest| rest.starts_with("data")))
        };
        needed.extend(all.keys().filter(is_weights).cloned());

        if spec.task == ModelTask::Embedding {
            let describes_layers = |path: &&String| {
                matches!(path.as_str(), "modules.json" | "sentence_bert_config.json")
                    || path.ends_with("Pooling/config.json")
            };
            needed.extend(all.keys().filter(describes_layers).cloned());
        }
    }

    needed.sort();
    needed.dedup();
    needed
}

fn silent(url: &str) -> HubError {
    HubError::transient(format!("{url} doesn't answer"))
}

fn refusal(url: &str, response: &Response<Incoming>) -> HubError {
    let reason = format!("{url} answered {}", response.status());
    match response.status().as_u16() {
        // The hub doesn't say whether a repository is private or missing.
        401 | 403 => HubError::Permanent(format!("{reason}; hint: check its name, or set {TOKEN_SETTING} to a token")),
        408 | 429 | 500.. => HubError::Transient { reason, retry_after: tiebeam_http::retry_after(response) },
        _ => HubError::Permanent(reason),
    }
}

fn absolute(base: &Uri, location: &str) -> String {
    match (base.scheme(), base.authority()) {
        (Some(scheme), _) if location.starts_with("//") => format!("{scheme}:{location}"),
        (Some(scheme), Some(authority)) if location.starts_with('/') => format!("{scheme}://{authority}{location}"),
        _ => location.to_owned(),
    }
}

pub(crate) fn is_hash(text: &str, digits: usize) -> bool {
    text.len() == digits && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}
