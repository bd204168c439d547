//! Sets up the first node of a cluster: the certificate authority, the cookie, and the permit to found.

use std::fs::File;
use std::io::Read as _;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use tiebeam_node::ca::{Authority, valid_for};
use tiebeam_node::wire::Role;
use tiebeam_node::{FIRST_ASSIGNED_ID, Identity, JoinSection};
use toml::{Table, Value};

use super::directory::{NodeDirectory, Options, set_key};

/// Checks the options before anything is written. Returns the address at which other nodes will reach this one.
pub(super) fn check(cluster: &str, options: &Options) -> Result<String> {
    identity(cluster).check()?;

    match &options.advertise {
        Some(advertise) => Ok(advertise.to_string()),
        None if !options.quic.ip().is_unspecified() => Ok(options.quic.to_string()),
        None => bail!("the first host must know at which address others reach it; hint: add --advertise ADDRESS"),
    }
}

/// Writes all files but the configuration, and returns that.
pub(super) fn found(
    dir: &NodeDirectory,
    cluster: &str,
    partitions: Option<u32>,
    address: &str,
    options: &Options,
) -> Result<Table> {
    let authority = open_authority(dir, cluster)?;
    let lifetime = Duration::from_hours(JoinSection::default().certificate_hours.into());
    let issued = authority.issue_valid(identity(cluster), valid_for(lifetime))?;
    dir.write_credentials(authority.pem(), &issued.certificate, &issued.key)?;

    let data = dir.data();
    tiebeam_node::permit_founding(&data).with_context(|| format!("directory {} can't be written", data.display()))?;

    let founders = Table::from_iter([(FIRST_ASSIGNED_ID.0.to_string(), Value::from(address))]);
    let mut config = dir.own_sections(&issued.identity, options);
    set_key(&mut config, "cluster", "name", Value::from(cluster));
    set_key(&mut config, "cluster", "cookie", Value::from(new_cookie()?));
    set_key(&mut config, "cluster", "cores", Value::from(founders));
    if let Some(count) = partitions {
        set_key(&mut config, "cluster", "workflow_partitions", Value::from(count));
    }
    Ok(config)
}

/// Creates the authority, unless an interrupted setup has left one. A key is never overwritten.
fn open_authority(dir: &NodeDirectory, cluster: &str) -> Result<Authority> {
    if let Some(path) = dir.existing_authority() {
        let authority = Authority::load(&path)?;
        let other = authority.cluster();
        ensure!(other == cluster, "{} has the authority of the cluster {other}; hint: move it away", path.display());
        return Ok(authority);
    }

    let (authority, key) = Authority::generate(cluster)?;
    dir.write_authority(authority.pem(), &key)?;
    Ok(authority)
}

fn identity(cluster: &str) -> Identity {
    let name = format!("{}-{}", Role::Core, FIRST_ASSIGNED_ID.0);
    Identity { node: FIRST_ASSIGNED_ID, name, role: Role::Core, cluster: cluster.to_owned() }
}

fn new_cookie() -> Result<String> {
    let mut secret = [0; 32];
    File::open("/dev/urandom").and_then(|mut file| file.read_exact(&mut secret)).context("no entropy")?;
    Ok(hex::encode(secret))
}
