//! The command `replay` of a program: checks its workflow code against the unfinished instances of a cluster.

use std::ffi::OsString;
use std::fmt::Write as _;
use std::path::PathBuf;
use std::sync::Arc;

use tiebeam_cluster::NODE_PORT;
use tiebeam_net::input::{self, HostPort, HostPortError};
use tiebeam_net::{Cookie, Credentials};
use tiebeam_workflow::{Registry, ReplayMismatch, ReplayReport};
use tiebeam_world::error_chain;

use crate::app::{AppError, Application};
use crate::client::Client;
use crate::config::Config;
use crate::local::{self, Ports};
use crate::node::start_with_config;
use crate::temporary_dir::TemporaryDir;

const COOKIE_VARIABLE: &str = "TIEBEAM_CLUSTER_COOKIE";

/// The cluster to read. The options are those of `tiebeam proxy`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Replay {
    to: HostPort,
    dir: PathBuf,
    name: String,
}

/// A mistake in the options of `replay`.
#[derive(Debug, thiserror::Error)]
pub(super) enum OptionError {
    #[error("unexpected argument {argument:?}")]
    Unexpected { argument: OsString },
    #[error("{option} needs a value")]
    NoValue { option: String },
    #[error("{option} is given twice")]
    Repeated { option: String },
    #[error("replay needs --to with the address of a node")]
    NoAddress,
    #[error(transparent)]
    Address(#[from] HostPortError),
}

impl Replay {
    pub(super) fn parse(mut arguments: impl Iterator<Item = OsString>) -> Result<Self, OptionError> {
        let [mut to, mut dir, mut name] = [None, None, None];
        while let Some(argument) = arguments.next() {
            let text = argument.to_str().unwrap_or_default();
            let (option, value) =
                text.split_once('=').map_or((text, None), |(option, value)| (option, Some(value.into())));
            let slot = match option {
                "--to" => &mut to,
                "--dir" => &mut dir,
                "--name" => &mut name,
                _ => return Err(OptionError::Unexpected { argument }),
            };

            let value = value.or_else(|| arguments.next()).filter(|value| !value.is_empty());
            let value = value.ok_or_else(|| OptionError::NoValue { option: option.to_owned() })?;
            if slot.replace(value).is_some() {
                return Err(OptionError::Repeated { option: option.to_owned() });
            }
        }

        let to = to.ok_or(OptionError::NoAddress)?;
        Ok(Self {
            to: HostPort::parse(&to.to_string_lossy(), Some(NODE_PORT))?,
            dir: dir.map_or_else(|| "ca".into(), PathBuf::from),
            name: name.map_or_else(|| "admin".to_owned(), |name| name.to_string_lossy().into_owned()),
        })
    }

    /// Replays the cluster's instances with the workflows of `apps`, without starting those.
    pub(super) async fn run(&self, apps: &[Arc<dyn Application>]) -> Result<ReplayReport, AppError> {
        let client = self.connect().await?;

        // Applications need a handle to register their code. It belongs to an empty node, so that code with an effect
        // outside its steps can't change the cluster. The environment is ignored, since it may configure a real node.
        let dir = TemporaryDir::new()?;
        let nodes = local::lay_out(dir.path(), 1, 0, Ports::Free, |_| String::new())?;
        let node = start_with_config(Config::load(&nodes[0].config, [])?, Vec::new()).await?;

        let mut registry = Registry::new();
        for app in apps {
            app.workflows(node.handle(), &mut registry);
        }
        let report = registry.replay(client.workflows()).await;
        node.stop().await;
        Ok(report?)
    }

    async fn connect(&self) -> Result<Client, AppError> {
        let file = |ending: &str| self.dir.join(format!("{}.{ending}", self.name));
        let credentials = Credentials::load(&self.dir.join("ca.pem"), &file("pem"), &file("key")).map_err(|error| {
            format!("{}; hint: name an administrator's certificate with --dir and --name", error_chain(&error))
        })?;

        let cookie = match std::env::var(COOKIE_VARIABLE) {
            Ok(cookie) if !cookie.trim().is_empty() => cookie,
            _ => input::read_file(&self.dir.join("cookie"))
                .map_err(|error| format!("{}; hint: or set {COOKIE_VARIABLE}", error_chain(&error)))?,
        };
        let cookie = Cookie::new(input::value(&cookie))?;

        let unreachable = |why: String| format!("node {} can't be reached: {why}", self.to);
        let mut addresses = self.to.resolve().await.map_err(|error| unreachable(error.to_string()))?;
        // Nodes listen on IPv4 by default.
        addresses.sort_by_key(std::net::SocketAddr::is_ipv6);

        match Client::connect(credentials, cookie, addresses).await {
            Err(crate::ConnectError::Refused { reason }) => Err(unreachable(reason).into()),
            connected => Ok(connected?),
        }
    }
}

/// Returns one line for each instance that doesn't match and each workflow without code, and a summary.
pub(super) fn describe(report: &ReplayReport) -> String {
    let mut text = String::new();
    // Writing to a string can't fail. Ids and reasons are escaped, since they may contain control characters.
    for (what, list) in [("is stuck already", &report.stuck_already), ("would get stuck", &report.would_get_stuck)] {
        for ReplayMismatch { id, workflow, reason, .. } in list {
            let reason = reason.replace(char::is_control, " ");
            let _ = writeln!(text, "{workflow} {id:?} {what}: {reason}");
        }
    }
    for (workflow, count) in &report.without_code {
        let _ = writeln!(text, "not replayed: {count} of {workflow:?}, whose code this program lacks");
    }
    let _ = writeln!(text, "{} replayed, {} would get stuck", report.replayed, report.would_get_stuck.len());
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_is_required_and_the_rest_has_defaults() {
        let parsed =
            |line: &str| Replay::parse(line.split_whitespace().map(OsString::from)).map_err(|error| error.to_string());
        assert_eq!(parsed("--to core-1"), parsed("--name=admin --to=core-1:4400 --dir ca"));
        assert_eq!(parsed("--to a --name ci").unwrap().name, "ci");
        assert_eq!(parsed("").unwrap_err(), "replay needs --to with the address of a node");
        assert_eq!(parsed("--to a --dir").unwrap_err(), "--dir needs a value");
        assert_eq!(parsed("--to a --to b").unwrap_err(), "--to is given twice");
        assert_eq!(parsed("--config a").unwrap_err(), "unexpected argument \"--config\"");
    }
}
