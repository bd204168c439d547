//! Does the tasks of S3 on a server with its API, by the crate `object_store`.

mod access;
mod pages;

use std::io::Read as _;
use std::time::Duration;

use flate2::read::MultiGzDecoder;
use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};
use object_store::list::{PaginatedListOptions, PaginatedListStore as _};
use object_store::path::Path;
use object_store::{
    Attribute, Error, GetOptions, ObjectMeta, ObjectStore as _, ObjectStoreExt as _, PutOptions, PutPayload,
    RetryConfig,
};
use tiebeam_api::binding::Storage;
use tiebeam_http::{ExactKeys, may_need_checksum};
use tiebeam_http_tasks::HttpTasks;
use tiebeam_states::ItemPage;
use tiebeam_states::definition::Resource;
use tiebeam_states::failure::names;
use tiebeam_states::value::Value;
use tiebeam_units::format_timestamp;
use tiebeam_workflow::TaskError;
use tiebeam_world::error_chain;

pub(crate) use self::access::{Access, NodeCredentials};
use self::pages::Location;
pub(crate) use self::pages::OpenObjects;
use crate::task::{BoundTask, binding_failed, plain_text};

/// Largest object or list of objects that isn't read in pages, in bytes. The journal of the instance must have room for
/// it. If exceeded: the task fails.
const OBJECT_BYTES_MAX: usize = 4 * 1024 * 1024;

/// How often a request is repeated after a transient error. Readers and writers have no `Retry` of their own.
const RETRIES: usize = 3;

/// How long the requests of a running map are repeated, so that it outlasts a restart of the storage. Their signatures
/// aren't renewed, and `object_store` advises at most five minutes.
const MAP_RETRY_TIME: Duration = Duration::from_secs(5 * 60);

const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

pub(crate) async fn run(
    task: &BoundTask,
    storage: &Storage,
    access: &Access<'_>,
    http: &HttpTasks,
    objects: &OpenObjects,
) -> Result<Value, TaskError> {
    let builder = configure(task, storage, access, http).await?;
    let bucket = builder.clone().build().map_err(binding_failed)?;

    let is_for_map = matches!(&task.call.resource, Resource::Service { service, .. } if &**service == "s3");
    match (&*task.name.action, is_for_map) {
        ("listObjectsV2", true) if task.cursor.is_some() => list_items(task, &bucket).await,
        ("listObjectsV2", true) => list_all(task, &bucket).await,
        ("listObjectsV2", false) => list_page(task, &bucket).await,
        ("getObject", true) => read_items(task, &bucket, objects).await,
        ("getObject", false) => {
            let (meta, bytes) = get(task, &bucket).await?;
            let described =
                [("ETag", meta.e_tag.clone().unwrap_or_default().into()), ("LastModified", modified(&meta))];
            let content = [("Body", text(&bytes)?.into()), ("ContentLength", meta.size.into())];
            Ok(Value::object(content.into_iter().chain(described)))
        }
        // The integration with the SDK writes a text as JSON, with its quotation marks.
        ("putObject", false) => put(task, builder, task.parameter("Body").map(Value::to_string)).await,
        ("putObject", true) => put(task, builder, task.parameter("Body").map(plain_text)).await,
        _ => bucket.delete(&path(task)?).await.map(|()| Value::empty_object()).map_err(|error| s3_error(&error)),
    }
}

async fn configure(
    task: &BoundTask,
    storage: &Storage,
    access: &Access<'_>,
    http: &HttpTasks,
) -> Result<AmazonS3Builder, TaskError> {
    let refused = |reason: String| TaskError::new(names::PERMISSIONS, reason);
    let endpoint = storage.endpoint.trim_end_matches('/');
    let name = task.fill(storage.bucket.as_deref().unwrap_or("{name}"))?;
    let bucket_url = format!("{endpoint}/{name}");
    let url = bucket_url.parse::<http::Uri>();
    let url = url.map_err(|error| refused(format!("the endpoint with the bucket is not a URL: {error}")))?;

    let connector = http.client().object_connector(&url, OBJECT_BYTES_MAX);
    let connector = connector.map_err(|error| refused(error.to_string()))?;

    let region = storage.region.as_deref().unwrap_or("us-east-1");
    let credentials = access.credentials(&bucket_url).await?;
    let mut connector = ExactKeys::new(connector, credentials.clone(), region);
    if let Some(key) = task.text("Key") {
        connector = connector.for_object(&bucket_url, key);
    }

    Ok(AmazonS3Builder::new()
        // Without credentials, the builder would ask the metadata address of AWS.
        .with_credentials(credentials)
        .with_http_connector(connector)
        .with_endpoint(endpoint)
        .with_region(region)
        .with_bucket_name(name)
        .with_retry(retries(task))
        // Not every server that speaks S3 has that request.
        .with_disable_bulk_delete(true))
}

fn retries(task: &BoundTask) -> RetryConfig {
    let mut config = RetryConfig { max_retries: RETRIES, ..RetryConfig::default() };
    if task.continues_map() {
        config.backoff.init_backoff = Duration::from_secs(1);
        config.max_retries = usize::MAX;
        config.retry_timeout = MAP_RETRY_TIME;
    }
    config
}

fn s3_error(error: &Error) -> TaskError {
    let cause = error_chain(error);
    let name = match error {
        _ if cause.contains("NoSuchBucket") => "S3.NoSuchBucketException",
        Error::NotFound { .. } => "S3.NoSuchKeyException",
        Error::PermissionDenied { .. } | Error::Unauthenticated { .. } => "S3.S3Exception",
        _ => names::TASK_FAILED,
    };
    TaskError::new(name, cause)
}

fn too_large(what: &str) -> TaskError {
    TaskError::new(names::DATA_LIMIT_EXCEEDED, format!("{what} has more than {OBJECT_BYTES_MAX} bytes"))
}

/// Checks the key, and returns the path by which errors name it. The connector addresses the exact key.
fn path(task: &BoundTask) -> Result<Path, TaskError> {
    let key = task.text("Key").filter(|key| !key.is_empty()).ok_or_else(|| binding_failed("the task needs a Key"))?;
    if key.split('/').any(|part| matches!(part, "." | "..")) {
        return Err(binding_failed(format!("the Key {key:?} has a part . or .., which a URL can't express")));
    }
    Ok(Path::parse(key).unwrap_or_else(|_| Path::from(key)))
}

fn modified(meta: &ObjectMeta) -> Value {
    format_timestamp(meta.last_modified.timestamp_millis()).into()
}

async fn get(task: &BoundTask, bucket: &AmazonS3) -> Result<(ObjectMeta, Vec<u8>), TaskError> {
    let options = GetOptions { version: task.text("VersionId").map(str::to_owned), ..GetOptions::default() };
    let object = bucket.get_opts(&path(task)?, options).await.map_err(|error| s3_error(&error))?;
    Ok((object.meta.clone(), object.bytes().await.map_err(|error| s3_error(&error))?.into()))
}

/// Returns the next page of a map's file, or the whole file for an execution that knows no pages.
async fn read_items(task: &BoundTask, bucket: &AmazonS3, objects: &OpenObjects) -> Result<Value, TaskError> {
    let Some(cursor) = &task.cursor else { return Ok(text(&unzipped(get(task, bucket).await?.1)?)?.into()) };
    let location = Location { store: bucket, path: path(task)?, version: task.text("VersionId").map(str::to_owned) };
    objects.read(&location, cursor).await.map(Value::from)
}

fn unzipped(bytes: Vec<u8>) -> Result<Vec<u8>, TaskError> {
    if !bytes.starts_with(&GZIP_MAGIC) {
        return Ok(bytes);
    }
    let mut plain = Vec::new();
    let read = MultiGzDecoder::new(&*bytes).take(OBJECT_BYTES_MAX as u64 + 1).read_to_end(&mut plain);
    match read.map_err(|error| TaskError::new(names::TASK_FAILED, format!("the object is no gzip: {error}")))? {
        0..=OBJECT_BYTES_MAX => Ok(plain),
        _ => Err(too_large("the unzipped object")),
    }
}

fn text(bytes: &[u8]) -> Result<String, TaskError> {
    tiebeam_net::input::text(bytes)
        .map_err(|error| TaskError::new(names::TASK_FAILED, format!("the object is no text: {error}")))
}

async fn put(task: &BoundTask, builder: AmazonS3Builder, body: Option<String>) -> Result<Value, TaskError> {
    let mut options = PutOptions::default();
    options
        .attributes
        .insert(Attribute::ContentType, task.text("ContentType").unwrap_or("application/json").to_owned().into());
    let path = path(task)?;
    let payload = PutPayload::from(body.unwrap_or_default());

    let bucket = builder.clone().build().map_err(binding_failed)?;
    let mut written = bucket.put_opts(&path, payload.clone(), options.clone()).await;
    if written.as_ref().is_err_and(may_need_checksum) {
        tracing::debug!(task = task.call.key, "storage refused the object, retrying with a checksum");
        let bucket = builder.with_checksum_algorithm(Checksum::SHA256).build().map_err(binding_failed)?;
        written = bucket.put_opts(&path, payload, options).await;
    }
    Ok(Value::object([("ETag", written.map_err(|error| s3_error(&error))?.e_tag.unwrap_or_default().into())]))
}

fn list_options(task: &BoundTask) -> PaginatedListOptions {
    let owned = |name: &str| task.text(name).map(str::to_owned);
    PaginatedListOptions {
        offset: owned("StartAfter"),
        delimiter: owned("Delimiter").map(Into::into),
        max_keys: task.parameter("MaxKeys").and_then(|keys| plain_text(keys).parse().ok()),
        page_token: owned("ContinuationToken"),
        ..PaginatedListOptions::default()
    }
}

/// Describes an object. An `ItemReader` and the SDK spell the field of its tag, and write its time, differently.
fn listed(meta: &ObjectMeta, tag_field: &str, modified: Value) -> Value {
    Value::object([
        (tag_field, Value::from(meta.e_tag.clone().unwrap_or_default())),
        ("Key", ExactKeys::listed_key(&meta.location).into()),
        ("LastModified", modified),
        ("Size", meta.size.into()),
        ("StorageClass", "STANDARD".into()),
    ])
}

async fn list_page(task: &BoundTask, bucket: &AmazonS3) -> Result<Value, TaskError> {
    let page =
        bucket.list_paginated(task.text("Prefix"), list_options(task)).await.map_err(|error| s3_error(&error))?;
    let objects: Vec<Value> = page.result.objects.iter().map(|meta| listed(meta, "ETag", modified(meta))).collect();
    let described = |prefix: &Path| Value::object([("Prefix", Value::from(ExactKeys::listed_key(prefix)))]);
    let prefixes: Vec<Value> = page.result.common_prefixes.iter().map(described).collect();

    let counted =
        [("IsTruncated", page.page_token.is_some().into()), ("KeyCount", (objects.len() + prefixes.len()).into())];
    let lists = [("Contents", objects), ("CommonPrefixes", prefixes)].into_iter().filter(|(_, list)| !list.is_empty());
    let next = page.page_token.map(|token| ("NextContinuationToken", token.into()));
    Ok(Value::object(lists.map(|(name, list)| (name, list.into())).chain(counted).chain(next)))
}

fn listed_item(meta: &ObjectMeta) -> Value {
    listed(meta, "Etag", meta.last_modified.timestamp().into())
}

/// Returns the next page of a map's list.
async fn list_items(task: &BoundTask, bucket: &AmazonS3) -> Result<Value, TaskError> {
    let mut options = list_options(task);
    if let Some(token) = task.cursor.as_ref().and_then(Value::as_str) {
        options.page_token = Some(token.to_owned());
    }
    let page = bucket.list_paginated(task.text("Prefix"), options).await.map_err(|error| s3_error(&error))?;
    let objects: Vec<Value> = page.result.objects.iter().map(listed_item).collect();
    Ok(ItemPage::new(objects.into(), page.page_token.map(Value::from)).into())
}

async fn list_all(task: &BoundTask, bucket: &AmazonS3) -> Result<Value, TaskError> {
    let mut objects = Vec::new();
    let mut bytes = 0;
    let mut options = list_options(task);
    loop {
        let page =
            bucket.list_paginated(task.text("Prefix"), options.clone()).await.map_err(|error| s3_error(&error))?;
        for object in page.result.objects.iter().map(listed_item) {
            bytes += object.encoded_len();
            objects.push(object);
        }

        if bytes > OBJECT_BYTES_MAX {
            return Err(too_large("the list of objects"));
        }
        options.page_token = page.page_token;
        if options.page_token.is_none() {
            return Ok(objects.into());
        }
    }
}
