//! Sets up a node that joins a cluster with a token.

use std::io::Write as _;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use tiebeam_commands::http::NotReachable;
use tiebeam_commands::{address, arguments};
use tiebeam_node::ca::Authority;
use tiebeam_node::input::{self, HostPort};
use tiebeam_node::join::{Admitted, ClusterToken, JoinError, Token, join_cluster};
use tiebeam_node::wire::Role;
use tiebeam_node::world::{self, error_chain};
use toml::Table;

use super::directory::{NodeDirectory, Options};
use super::{Args, TOKEN_VARIABLE};

/// The pause after all cores were asked in vain.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Why no core has admitted the node.
enum Failure {
    /// Asking again may help.
    Transient(anyhow::Error),
    Permanent(anyhow::Error),
}

/// Reads the token, and checks that the options suit its role. It is no argument, since all users can see those.
pub(super) fn read_token(args: &Args) -> Result<ClusterToken> {
    let text = match &args.token_file {
        Some(file) => input::text(&arguments::read_file(file)?)?,
        None => std::env::var(TOKEN_VARIABLE).unwrap_or_default(),
    };
    ensure!(
        !input::value(&text).is_empty(),
        "--join needs a token in {TOKEN_VARIABLE} or in --token-file; hint: run tiebeam cluster token create on a core"
    );
    ensure!(text.parse::<Token>().is_err(), "token is one of tiebeam ca token; hint: use it with tiebeam node join");

    let token: ClusterToken = text.parse()?;
    ensure!(
        !args.temporary || token.role() == Role::Edge,
        "only an edge can be --temporary, but the token is for cores"
    );
    Ok(token)
}

/// Gets an identity, writes all files but the configuration, and returns that.
pub(super) fn join(dir: &NodeDirectory, args: &Args, token: &ClusterToken, options: &Options) -> Result<Table> {
    let key = dir.joining_key()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let Admitted { node, authority_key, .. } = runtime.block_on(ask_until_timeout(args, token, &key))?;

    if let Some(key) = authority_key {
        if let Some(path) = dir.existing_authority() {
            let is_the_same = Authority::load(&path)?.pem() == node.authority;
            ensure!(is_the_same, "{} has the key of another authority; hint: move it away", path.display());
        }
        dir.write_authority(&node.authority, &key)?;
    }
    dir.write_credentials(&node.authority, &node.certificate, &node.key)?;

    // The parser's error may quote the cookie.
    let shared: Table = node.settings.parse().map_err(|_| anyhow!("settings that the core has sent aren't TOML"))?;
    let mut config = dir.own_sections(&node.identity, options);
    config.extend(shared);
    Ok(config)
}

async fn ask_until_timeout(args: &Args, token: &ClusterToken, key: &str) -> Result<Admitted> {
    let began = world::now();
    let mut reported = String::new();
    loop {
        let error = match ask_each(&args.join, token, key).await {
            Ok(admitted) => return Ok(admitted),
            Err(Failure::Permanent(error)) => return Err(error),
            Err(Failure::Transient(error)) => error,
        };

        let reason = error_chain(error.as_ref());
        if world::now().since(began) >= args.timeout {
            bail!(NotReachable(format!(
                "no core has admitted this host within {:?}: {reason}; hint: check that the cores run and that their \
                 UDP port for joining is open, then run the same command again",
                args.timeout
            )));
        }
        if reason != reported {
            writeln!(std::io::stderr(), "{reason}; trying again")?;
            reported = reason;
        }
        world::sleep(RETRY_PAUSE).await;
    }
}

/// Asks each address of each core once. One that belongs to something else doesn't keep the others from being asked.
async fn ask_each(cores: &[HostPort], token: &ClusterToken, key: &str) -> Result<Admitted, Failure> {
    let mut transient = None;
    let mut permanent = anyhow!("--join names no address");
    for core in cores {
        let addresses = address::resolve(core).await.with_context(|| format!("{core} can't be resolved"));
        let addresses = addresses.unwrap_or_else(|error| {
            transient = Some(error);
            Vec::new()
        });

        for address in addresses {
            match join_cluster(address, token, key).await {
                Ok(admitted) => return Ok(admitted),
                Err(error @ JoinError::Unreachable { .. }) if error.is_transient() => {
                    transient = Some(anyhow!("no core answers at {address}"));
                }
                Err(error) if error.is_transient() => transient = Some(error.into()),
                // All cores would say the same.
                Err(error @ JoinError::Denied { .. }) => return Err(Failure::Permanent(error.into())),
                Err(JoinError::Unreachable { .. }) => {
                    permanent = anyhow!(
                        "server at {address} takes no tokens of this kind; hint: name a core's port for joining, 4401 \
                         by default, in a cluster of version 5"
                    );
                }
                Err(error) => permanent = error.into(),
            }
        }
    }
    Err(transient.map_or(Failure::Permanent(permanent), Failure::Transient))
}
