//! The API models of AWS services, against which a test of a state checks a mocked result.
//!
//! The models change every week, so they aren't part of this crate. They are read from the folder `botocore/data` of
//! the Python SDK or the command line of AWS, which has `SERVICE/VERSION/service-2.json`, with or without `.gz`.

mod shape;

use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

use flate2::read::GzDecoder;

pub(crate) use self::shape::Reply;

/// A model names its service within this many bytes from its beginning.
const HEAD_BYTES: u64 = 4_096;

/// A folder of API models. Each check reads the model that it needs, so it blocks.
#[derive(Clone, Debug)]
pub struct ServiceModels {
    folder: PathBuf,
}

impl ServiceModels {
    /// Names a folder that has the layout of `botocore/data`.
    pub fn new(folder: impl Into<PathBuf>) -> Self {
        Self { folder: folder.into() }
    }

    /// Checks that the folder has models.
    ///
    /// # Errors
    /// If it can't be read, or has none.
    pub fn check(&self) -> io::Result<()> {
        if entries(&self.folder)?.iter().any(|service| newest_model(service).is_some()) {
            return Ok(());
        }
        Err(io::Error::new(io::ErrorKind::NotFound, "it has no file SERVICE/VERSION/service-2.json"))
    }

    /// Returns the model of the result of `arn:aws:states:::SERVICE:ACTION`, or `None` if the folder has none.
    pub(crate) fn reply(&self, service: &str, action: &str) -> io::Result<Option<Reply>> {
        let sdk_name = service.strip_prefix("aws-sdk:");
        let (name, operation) = sdk_name.map_or_else(|| optimized_operation(service, action), |name| (name, action));
        let found = self.find(&normalized(name)).map_err(|error| with_path(&self.folder, &error));
        let Some(file) = found? else { return Ok(None) };
        let read = || {
            let mut reply = Reply::read(BufReader::new(open(&file)?), operation)?;
            if let Some(reply) = reply.as_mut().filter(|_| sdk_name.is_none()) {
                reply.allow_json(if action.ends_with(".sync:2") { &["input", "output"] } else { &[] });
            }
            Ok(reply)
        };
        read().map_err(|error| with_path(&file, &error))
    }

    /// Step Functions names a service by its id, from which the name of its folder may differ: `sfn` is
    /// `stepfunctions`.
    fn find(&self, name: &str) -> io::Result<Option<PathBuf>> {
        let services = entries(&self.folder)?;
        let has_name =
            |service: &&PathBuf| normalized(&service.file_name().unwrap_or_default().to_string_lossy()) == name;
        let has_id = |file: &PathBuf| {
            let id = normalized(&service_id(file).unwrap_or_default());
            !name.is_empty() && (id == name || id.strip_suffix("service") == Some(name))
        };
        let named = services.iter().filter(has_name).find_map(|service| newest_model(service));
        Ok(named.or_else(|| services.iter().filter_map(|service| newest_model(service)).find(has_id)))
    }
}

/// Returns the service and the operation whose response an optimized integration returns.
fn optimized_operation<'a>(service: &'a str, action: &'a str) -> (&'a str, &'a str) {
    match (service, action) {
        ("states", "startExecution.sync" | "startExecution.sync:2") => ("stepfunctions", "describeExecution"),
        ("states", _) => ("stepfunctions", action),
        ("bedrock", "invokeModel") => ("bedrock-runtime", action),
        ("elasticmapreduce", "createCluster") => ("emr", "runJobFlow"),
        ("elasticmapreduce", "terminateCluster") => ("emr", "terminateJobFlows"),
        ("elasticmapreduce", "addStep") => ("emr", "addJobFlowSteps"),
        ("elasticmapreduce", "cancelStep") => ("emr", "cancelSteps"),
        ("elasticmapreduce", "setClusterTerminationProtection") => ("emr", "setTerminationProtection"),
        ("elasticmapreduce", _) => ("emr", action),
        _ => (service, action),
    }
}

/// Returns the paths in a folder, in order.
fn entries(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.sort();
    Ok(paths)
}

/// Versions are dates, so the newest is the last.
fn newest_model(service: &Path) -> Option<PathBuf> {
    let versions = entries(service).ok()?.into_iter().rev();
    let mut files = versions.flat_map(|version| ["service-2.json", "service-2.json.gz"].map(|name| version.join(name)));
    files.find(|file| file.is_file())
}

fn open(path: &Path) -> io::Result<Box<dyn Read>> {
    let file = File::open(path)?;
    Ok(if path.extension().is_some_and(|end| end == "gz") { Box::new(GzDecoder::new(file)) } else { Box::new(file) })
}

/// Reads only the beginning of the file, since all models together have more than 100 MB.
fn service_id(file: &Path) -> Option<String> {
    let mut head = Vec::new();
    open(file).ok()?.take(HEAD_BYTES).read_to_end(&mut head).ok()?;
    let head = String::from_utf8_lossy(&head);
    head.split_once("\"serviceId\"")?.1.split('"').nth(1).map(str::to_owned)
}

fn with_path(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

fn normalized(name: &str) -> String {
    name.chars().filter(char::is_ascii_alphanumeric).map(|next| next.to_ascii_lowercase()).collect()
}
