//! Finds the login for a registry. The engine keeps none, so each pull must bring its own.

use std::fmt;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::process::{Output, Stdio};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bollard::auth::DockerCredentials;
use serde_json::Value;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use super::reference::{DOCKER_HUB, Reference, canonical_registry};
use crate::error::DockerError;

/// The name under which `docker login` stores the login of Docker Hub.
const DOCKER_HUB_KEY: &str = "https://index.docker.io/v1/";

/// The user by which credential helpers mark a password as an identity token.
const TOKEN_USER: &str = "<token>";

/// How long a credential helper may take.
const HELPER_TIMEOUT: Duration = Duration::from_secs(15);

/// A user and a password for a registry of images.
#[derive(Clone, PartialEq, Eq)]
pub struct RegistryLogin {
    user: String,
    password: String,
}

/// What Docker's configuration has for a registry.
#[derive(Debug, PartialEq, Eq)]
enum Stored {
    Nothing,
    Login(RegistryLogin),
    /// The name of the program that knows the login.
    Helper(String),
}

impl RegistryLogin {
    /// Makes a login. Registries also take their access tokens as passwords.
    pub fn new(user: impl Into<String>, password: impl Into<String>) -> Self {
        Self { user: user.into(), password: password.into() }
    }

    /// Returns what `docker login` has stored for the registry of `image`, in `config.json` in `$DOCKER_CONFIG` or
    /// `~/.docker`. Runs the credential helper if that file names one.
    ///
    /// # Errors
    /// If the file exists and can't be read, or its helper fails.
    pub async fn from_docker_config(image: &str) -> Result<Option<Self>, DockerError> {
        let Some(path) = config_path() else { return Ok(None) };
        let registry = Reference::parse(image).registry;
        let failed = |reason: String| DockerError::UnreadableLogin { config: path.clone(), reason };
        let file = path.clone();
        let bytes = match tiebeam_world::blocking_io(move || std::fs::read(file)).await {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(failed(error.to_string())),
        };
        match find(&bytes, registry).map_err(|error| failed(error.to_string()))? {
            Stored::Nothing => Ok(None),
            Stored::Login(login) => Ok(Some(login)),
            Stored::Helper(program) => {
                let answer = ask_helper(Command::new(&program), registry).await;
                answer.map_err(|error| failed(format!("{program}: {error}")))
            }
        }
    }

    pub(super) fn credentials(&self) -> DockerCredentials {
        let password = Some(self.password.clone());
        if self.user == TOKEN_USER {
            return DockerCredentials { identitytoken: password, ..Default::default() };
        }
        DockerCredentials { username: Some(self.user.clone()), password, ..Default::default() }
    }
}

/// Leaves out the user too, which is a token at some registries.
impl fmt::Debug for RegistryLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RegistryLogin").finish_non_exhaustive()
    }
}

fn config_path() -> Option<PathBuf> {
    match std::env::var_os("DOCKER_CONFIG").filter(|directory| !directory.is_empty()) {
        Some(directory) => Some(PathBuf::from(directory).join("config.json")),
        None => Some(std::env::home_dir()?.join(".docker/config.json")),
    }
}

/// Reads untyped JSON, because the errors of typed JSON quote its values.
fn find(config: &[u8], registry: &str) -> io::Result<Stored> {
    let config: Value = serde_json::from_slice(config)?;
    let helper = entry(&config["credHelpers"], registry).as_str().or_else(|| config["credsStore"].as_str());
    if let Some(helper) = helper.filter(|helper| !helper.is_empty()) {
        return Ok(Stored::Helper(format!("docker-credential-{helper}")));
    }

    let stored = entry(&config["auths"], registry);
    let field = |name: &str| stored[name].as_str().filter(|text| !text.is_empty());
    if let Some(token) = field("identitytoken") {
        return Ok(Stored::Login(RegistryLogin::new(TOKEN_USER, token)));
    }

    if let Some(encoded) = field("auth") {
        let pair = String::from_utf8(STANDARD.decode(encoded).unwrap_or_default()).unwrap_or_default();
        let Some((user, password)) = pair.split_once(':') else {
            return Err(io::Error::other(format!("the `auth` of {registry} isn't USER:PASSWORD in base64")));
        };
        return Ok(Stored::Login(RegistryLogin::new(user, password)));
    }

    match field("username").zip(field("password")) {
        Some((user, password)) => Ok(Stored::Login(RegistryLogin::new(user, password))),
        None => Ok(Stored::Nothing),
    }
}

/// Returns what a table of the configuration has for `registry`, or null.
fn entry<'a>(table: &'a Value, registry: &str) -> &'a Value {
    let mut keys = table.as_object().into_iter().flat_map(|entries| entries.keys());
    let exact = stored_key(registry);
    match keys.find(|key| canonical_registry(key) == registry) {
        Some(key) if table.get(exact).is_none() => &table[key],
        _ => &table[exact],
    }
}

fn stored_key(registry: &str) -> &str {
    if registry == DOCKER_HUB { DOCKER_HUB_KEY } else { registry }
}

/// Speaks the protocol of `docker/docker-credential-helpers`. Errors don't quote the output, which may hold a password.
async fn ask_helper(mut helper: Command, registry: &str) -> io::Result<Option<RegistryLogin>> {
    helper.arg("get").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).kill_on_drop(true);
    let mut child = helper.spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        // A helper that has ended without reading is judged by its answer.
        let _ = stdin.write_all(stored_key(registry).as_bytes()).await;
    }
    let answer = tiebeam_world::timeout(HELPER_TIMEOUT, Box::pin(child.wait_with_output())).await;
    let Output { status, stdout, .. } =
        answer.map_err(|_| io::Error::other(format!("no answer within {HELPER_TIMEOUT:?}")))??;
    if stdout.starts_with(b"credentials not found") {
        return Ok(None);
    }
    let answer: Value = serde_json::from_slice(&stdout).unwrap_or_default();
    match answer["Username"].as_str().zip(answer["Secret"].as_str()) {
        Some((user, password)) if status.success() => Ok(Some(RegistryLogin::new(user, password))),
        _ => Err(io::Error::other(format!("it gave no login for {registry} ({status})"))),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_registry_gets_only_its_own_login() {
        let config = json!({
            "auths": {
                "https://index.docker.io/v1/": { "auth": STANDARD.encode("hub:a:b") },
                "https://r.example:5000": { "username": "shop", "password": "c" },
                "token.example": { "auth": STANDARD.encode("0:"), "identitytoken": "d" },
                "bad.example": { "auth": "plain password" },
            },
            "credHelpers": { "cloud.example": "cloud" },
        });
        let stored = |registry: &str| find(config.to_string().as_bytes(), registry);
        assert_eq!(stored("docker.io").unwrap(), Stored::Login(RegistryLogin::new("hub", "a:b")));
        assert_eq!(stored("r.example:5000").unwrap(), Stored::Login(RegistryLogin::new("shop", "c")));
        assert_eq!(stored("r.example").unwrap(), Stored::Nothing);
        assert_eq!(stored("token.example").unwrap(), Stored::Login(RegistryLogin::new(TOKEN_USER, "d")));
        assert_eq!(stored("cloud.example").unwrap(), Stored::Helper("docker-credential-cloud".to_owned()));
        let error = stored("bad.example").unwrap_err();
        assert_eq!(error.to_string(), "the `auth` of bad.example isn't USER:PASSWORD in base64");
    }

    #[tokio::test]
    async fn helper_is_asked_for_the_registry_and_its_output_reaches_no_error() {
        let ask = |script: &str| {
            let mut helper = Command::new("sh");
            helper.args(["-c", script]);
            ask_helper(helper, "r.example")
        };
        let login = ask(r#"printf '{"Username":"%s","Secret":"%s"}' "$0" "$(cat)""#).await;
        assert_eq!(login.unwrap(), Some(RegistryLogin::new("get", "r.example")));
        assert_eq!(ask("echo credentials not found in native keychain; exit 1").await.unwrap(), None);
        let error = ask("echo password; exit 1").await.unwrap_err();
        assert_eq!(error.to_string(), "it gave no login for r.example (exit status: 1)");
    }
}
