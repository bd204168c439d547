//! The error of a node's configuration and start.

use tiebeam_net::{CookieTooShort, CredentialsError, IdentityError, PemError};
use tiebeam_node::local::LocalError;
use tiebeam_node::tasks::{CancelTaskError, SpawnTaskError};
use tiebeam_node::{AdminConnectorError, ConfigError, ConnectError, ProgramError, ReloadError, StartError};

use super::advice::{Advice, without_effect};
use super::area::area_error;

area_error! {
    /// Any error of configuring, starting and running a node. `?` converts each of them into it.
    pub enum NodeError {
        /// The configuration can't be read, or has a mistake.
        Config(_: ConfigError) => Advice::REFUSED,
        /// The node didn't start.
        Start(error: StartError) => of_start(error),
        /// The directory of a cluster on this machine can't be used.
        Local(_: LocalError) => Advice::REFUSED,
        /// A program has ended with an error.
        Program(error: ProgramError) => match error {
            ProgramError::Start(start) => of_start(start),
            _ => Advice::UNKNOWN,
        },
        /// The node didn't take its new credentials.
        Reload(_: ReloadError) => Advice::UNKNOWN,
        /// A certificate or its key can't be used.
        Credentials(_: CredentialsError) => Advice::REFUSED,
        /// A certificate names no node or user.
        Identity(_: IdentityError) => Advice::REFUSED,
        /// A PEM file can't be read.
        Pem(_: PemError) => Advice::REFUSED,
        /// The cluster's cookie is too short.
        Cookie(_: CookieTooShort) => Advice::REFUSED,
        /// An external client can't connect with these credentials, or from this address.
        Connector(_: AdminConnectorError) => Advice::REFUSED,
        /// An external client has reached no node.
        Connect(error: ConnectError) => match error {
            ConnectError::Connector(_) => Advice::REFUSED,
            _ => Advice::TEMPORARY,
        },
        /// A background task didn't start.
        SpawnTask(error: SpawnTaskError) => without_effect!(error),
        /// A background task doesn't exist, or hasn't stopped yet.
        CancelTask(error: CancelTaskError) => match error {
            CancelTaskError::StillRunning(_) => Advice { is_retryable: true, may_have_been_done: true },
            _ => Advice::REFUSED,
        },
    }
}

const fn of_start(error: &StartError) -> Advice {
    match error {
        // The other node may not have started yet.
        StartError::NoNode { .. } | StartError::Unreachable { .. } | StartError::NoSeed(_) => Advice::TEMPORARY,
        _ => Advice::REFUSED,
    }
}
