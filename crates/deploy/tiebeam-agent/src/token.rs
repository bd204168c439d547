//! Gives the instances of deployments with `rights` their token, and the address at which they use it.
//!
//! The node makes the token and reports its hash. The orchestrator decides whether it is valid, and what it allows.

use std::net::SocketAddr;
use std::path::Path;
use std::pin::pin;
use std::time::Duration;
use std::{fs, io};

use bytes::Bytes;
use tiebeam_deployments::TokenReport;
use tiebeam_rights::{InstanceToken, InstanceTokenSeed};
use tiebeam_subsystem::OrchestratorClient;
use tiebeam_world::{blocking_io, lock, sleep, timeout};

use crate::disk::write_private;
use crate::error::PrepareError;
use crate::host::Host;
use crate::instance::Instance;
use crate::variables::Variables;

/// The file in the data directory from which the node derives the tokens.
pub const TOKEN_SEED_FILE: &str = "instance-tokens.key";

/// The name by which a container with a token reaches its machine.
pub(crate) const MACHINE_NAME: &str = "host.docker.internal";

const TOKEN_VARIABLE: &str = "TIEBEAM_TOKEN";

/// How long a start waits for the cores before it says so, or goes on if the node had the instance before its restart.
const CORES_WAIT: Duration = Duration::from_secs(3);

const CHECK_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Sets `TIEBEAM_TOKEN` and `TIEBEAM_NODE`, if the instance has rights. Its first start waits until the token is valid.
pub(crate) async fn add_variables(instance: &Instance, variables: &mut Variables) -> Result<(), PrepareError> {
    if instance.spec.rights.is_none() {
        return Ok(());
    }

    let seed = seed(&instance.host).await.map_err(|error| PrepareError::TokenSeed { error })?;
    let token = seed.token(&instance.assignment.id.to_string());
    if !lock(&instance.secrets).contains_key(TOKEN_VARIABLE) {
        register(instance, &token).await;
        lock(&instance.secrets).insert(TOKEN_VARIABLE.to_owned(), token.as_str().to_owned());
    }
    variables.set(TOKEN_VARIABLE, token.as_str());

    let Some(&address) = instance.host.api_address.get() else { return Ok(()) };
    if instance.spec.container.is_none() {
        variables.set("TIEBEAM_NODE", &url_for_programs(address));
    } else if let Some(url) = url_for_containers(address) {
        variables.set("TIEBEAM_NODE", &url);
    } else {
        instance.note(&format!(
            "gets no TIEBEAM_NODE, since a container can't reach {address}; hint: set the node's listen.http to 0.0.0.0"
        ));
    }
    Ok(())
}

async fn seed(host: &Host) -> io::Result<&InstanceTokenSeed> {
    let read = || {
        let path = host.node.dir.join(TOKEN_SEED_FILE);
        blocking_io(move || read_or_create_seed(&path))
    };
    host.token_seed.get_or_try_init(read).await
}

/// A new seed does no lasting harm: the instances restart with other tokens, which the cores accept instead. Blocks.
fn read_or_create_seed(path: &Path) -> io::Result<InstanceTokenSeed> {
    let stored = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        bytes => InstanceTokenSeed::from_bytes(&bytes?),
    };
    if let Some(seed) = stored {
        return Ok(seed);
    }

    tracing::debug!(file = TOKEN_SEED_FILE, "node has no seed for the tokens of instances, so it makes one");
    let seed = InstanceTokenSeed::generate();
    write_private(path, seed.as_bytes(), None)?;
    Ok(seed)
}

/// Puts the token's hash into the node's reports, and waits until the cores accept the token.
async fn register(instance: &Instance, token: &InstanceToken) {
    let report = instance.token.get_or_init(|| TokenReport::new(&instance.assignment, token.sha256()));
    instance.host.changes.send_replace(());

    let mut accepted = pin!(wait_until_valid(instance, report));
    if timeout(CORES_WAIT, &mut accepted).await.is_ok() {
        return;
    }

    if instance.is_restored() {
        tracing::debug!(%instance, "no core has answered, so the instance starts with the token that it had before");
        return;
    }
    instance.note("waits for the cores to accept its token");
    accepted.await;
}

async fn wait_until_valid(instance: &Instance, token: &TokenReport) {
    let orchestrator = OrchestratorClient::new(instance.host.context.cluster.clone());
    let body = Bytes::from(serde_json::to_vec(token).expect("a report is plain data"));

    loop {
        match orchestrator.send(body.clone(), CHECK_TIMEOUT).await {
            Ok(_) => return,
            Err(reason) => tracing::debug!(%instance, reason, "start waits for the token to be valid"),
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// Instances use plain HTTP also where the node serves HTTPS. Their requests stay on the machine, and the node's
/// certificate rarely has the name by which they reach it.
fn url_for_programs(address: SocketAddr) -> String {
    let port = address.port();
    match address {
        _ if !address.ip().is_unspecified() => format!("http://{address}/"),
        SocketAddr::V4(_) => format!("http://127.0.0.1:{port}/"),
        SocketAddr::V6(_) => format!("http://[::1]:{port}/"),
    }
}

/// Returns `None` for a loopback address, since a container has its own.
fn url_for_containers(address: SocketAddr) -> Option<String> {
    if address.ip().is_unspecified() {
        return Some(format!("http://{MACHINE_NAME}:{}/", address.port()));
    }
    (!address.ip().is_loopback()).then(|| format!("http://{address}/"))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn seed_is_private_and_stays_unless_it_is_damaged() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(TOKEN_SEED_FILE);
        let token = || read_or_create_seed(&path).unwrap().token("17-4").sha256();

        let first = token();
        assert_eq!(token(), first);
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);

        fs::write(&path, "").unwrap();
        let second = token();
        assert_ne!(second, first);
        assert_eq!(token(), second);
    }

    #[test]
    fn programs_and_containers_get_an_address_that_they_can_reach() {
        for (listen, of_programs, of_containers) in [
            ("0.0.0.0:4000", "http://127.0.0.1:4000/", Some("http://host.docker.internal:4000/")),
            ("[::]:4000", "http://[::1]:4000/", Some("http://host.docker.internal:4000/")),
            ("10.0.0.1:80", "http://10.0.0.1:80/", Some("http://10.0.0.1:80/")),
            ("127.0.0.2:4000", "http://127.0.0.2:4000/", None),
        ] {
            let address = listen.parse().unwrap();
            assert_eq!(url_for_programs(address), of_programs);
            assert_eq!(url_for_containers(address).as_deref(), of_containers);
        }
    }
}
