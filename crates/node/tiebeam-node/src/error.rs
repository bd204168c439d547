use std::path::PathBuf;

use tiebeam_actor::{ChildError, ExitReason};
use tiebeam_net::Identity;
use tiebeam_subsystem::ReplicaError;

use crate::config::ConfigError;
use crate::data_dir::DataDirError;
use crate::local::LocalError;

/// Why a running node can't apply all of a new configuration.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReloadError {
    /// The configuration can't be read, or is wrong.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The node is a confined edge, and the configuration has a setting that needs a trusted one.
    #[error(transparent)]
    Confined(StartError),
    /// The files can't be read, or belong to another node.
    #[error("certificate can't be used")]
    Certificate(#[from] StartError),
    /// The certificate belongs to another node, or isn't valid now.
    #[error(transparent)]
    Rotate(
        #[doc(hidden)]
        #[from]
        tiebeam_net::RotateError,
    ),
    /// The cookie is too short.
    #[error(transparent)]
    Cookie(#[from] tiebeam_net::CookieTooShort),
    /// A serial number is malformed.
    #[error(transparent)]
    Serial(
        #[doc(hidden)]
        #[from]
        tiebeam_net::ParseSerialError,
    ),
    /// Too many nodes and certificates are revoked.
    #[error(transparent)]
    Denied(
        #[doc(hidden)]
        #[from]
        tiebeam_net::DenyListFull,
    ),
    /// The newly issued certificate doesn't match this node, or its file can't be written.
    #[error("renewed certificate can't be used: {0}")]
    Issued(String),
    /// The node is stopping.
    #[error("interrupted, since the node is stopping")]
    Interrupted,
}

/// Why a node can't start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The configuration can't be read, or is wrong.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The certificates or the configuration of a node that makes its own can't be written.
    #[error(transparent)]
    Local(#[from] LocalError),
    /// There is no node to join in the directory.
    #[error("directory {} holds no node to join", dir.display())]
    #[non_exhaustive]
    NoNode {
        /// The directory that was given to `join`.
        dir: PathBuf,
    },
    /// The node that was to be joined doesn't run, or doesn't answer.
    #[error("the node in {} can't be reached; hint: start the program that runs it", dir.display())]
    #[non_exhaustive]
    Unreachable {
        /// The directory that was given to `join`.
        dir: PathBuf,
    },
    /// As many nodes as possible have joined.
    #[error("{limit} nodes have already joined the node in {}, which is the limit", dir.display())]
    #[non_exhaustive]
    TooMany {
        /// The directory that was given to `join`.
        dir: PathBuf,
        /// How many nodes can join.
        limit: usize,
    },
    /// The builder has arguments, which only `run` reads.
    #[error("`start` reads no arguments; hint: end the builder with `run`, or remove `args`")]
    UnreadArguments,
    /// Two applications have durable actors of this kind.
    #[error("two applications have durable actors of the kind {0}; hint: #[durable(kind = \"other\")]")]
    DuplicateKind(&'static str),
    /// The applications register two workflows with this name.
    #[error("two workflows have the name {0}; hint: register each once, or write #[workflow(name = \"other\")]")]
    DuplicateWorkflow(String),
    /// The disk is a copy from before the other cores joined, and they can't replace it for this reason.
    #[error("disk is a copy from before the other cores joined, and isn't replaced automatically, because {0}")]
    EarlyCopy(String),
    /// The certificate belongs to another node.
    #[error("certificate is for {named}, but the configuration is for {configured}")]
    Identity {
        /// The identity in the certificate.
        named: Box<Identity>,
        /// The identity in the configuration.
        configured: Box<Identity>,
    },
    /// The configuration has a section for an application that isn't part of this program.
    #[error("configuration has section [apps.{0}], but this program has no application {0:?}")]
    UnknownApplication(String),
    /// The node's certificate confines it, and this setting needs the rights of a trusted node.
    #[error("{0} can't take effect on a confined edge; hint: remove it, or give the node the role edge")]
    NeedsTrust(&'static str),
    /// The configuration has no `cluster.cores`, and no seed has told the node about the cluster.
    #[error("cluster can't be found through cluster.seeds: {0}")]
    NoSeed(String),
    /// The configuration of a node that has founded the cluster has no `cluster.cores`.
    #[error("this node has founded the cluster, so it needs cluster.cores")]
    FounderWithoutCores,
    /// Certificate, key or authority can't be used.
    #[error(transparent)]
    Credentials(#[from] tiebeam_net::CredentialsError),
    /// The cookie is too short.
    #[error(transparent)]
    Cookie(#[from] tiebeam_net::CookieTooShort),
    /// The list of revocations is invalid.
    #[error("list of revoked nodes can't be used")]
    Revoked(#[source] Box<ReloadError>),
    /// The authority of section `[join]` can't be used.
    #[error("authority in {} can't be used", path.display())]
    Authority {
        /// The directory of the authority.
        path: PathBuf,
        /// Why it can't be used.
        #[doc(hidden)]
        #[source]
        source: tiebeam_net::ca::AuthorityError,
    },
    /// The address of section `[join]` can't be used.
    #[error("server for joining nodes can't be started")]
    Desk(
        #[doc(hidden)]
        #[source]
        tiebeam_net::BindError,
    ),
    /// The data directory can't be used.
    #[error(transparent)]
    DataDir(
        #[doc(hidden)]
        #[from]
        DataDirError,
    ),
    /// The write-ahead log can't be opened.
    #[error(transparent)]
    Wal(
        #[doc(hidden)]
        #[from]
        tiebeam_storage::OpenError,
    ),
    /// The snapshots can't be opened.
    #[error("snapshots can't be opened")]
    Snapshots(
        #[doc(hidden)]
        #[from]
        tiebeam_storage::SnapshotError,
    ),
    /// The node can't join the cluster.
    #[error(transparent)]
    Cluster(
        #[doc(hidden)]
        #[from]
        tiebeam_cluster::StartError,
    ),
    /// A group can't be opened.
    #[error("group can't be opened")]
    Group(
        #[doc(hidden)]
        #[from]
        tiebeam_log::OpenError,
    ),
    /// The consumer of an application can't be added.
    #[error("consumer of an application can't be started")]
    Child(#[from] ChildError),
    /// The root supervisor can't be started.
    #[error("root supervisor can't be started: {0:?}")]
    Root(ExitReason),
    /// The HTTP address can't be used.
    #[error(transparent)]
    Http(
        #[doc(hidden)]
        #[from]
        tiebeam_admin::ServeError,
    ),
    /// The certificate for HTTPS can't be used.
    #[error(transparent)]
    Https(
        #[doc(hidden)]
        #[from]
        crate::https::HttpsError,
    ),
    /// A setting of the listener for services can't take effect.
    #[cfg(feature = "node")]
    #[error(transparent)]
    ServiceListener(#[doc(hidden)] tiebeam_subsystem::InvalidValue),
    /// An address of the listener for services can't be used.
    #[cfg(feature = "node")]
    #[error("address {address} of {key} can't be used")]
    ServiceAddress {
        /// The key of the configuration that names it.
        key: &'static str,
        /// The address that the node tried to bind.
        address: std::net::SocketAddr,
        /// The error of the operating system.
        #[source]
        source: std::io::Error,
    },
    /// The address for Kafka's clients can't be used.
    #[error(transparent)]
    #[cfg(feature = "node")]
    Kafka(
        #[doc(hidden)]
        #[from]
        tiebeam_kafka::ListenError,
    ),
    /// The certificate for Kafka's clients can't be used.
    #[error(transparent)]
    #[cfg(feature = "node")]
    KafkaCertificate(
        #[doc(hidden)]
        #[from]
        tiebeam_kafka::TlsError,
    ),
    /// A directory for the segments of topics can't be used.
    #[error(transparent)]
    #[cfg(feature = "durable")]
    TopicDirectory(#[from] tiebeam_topic_host::DirectoryError),
    /// The list of the hosts that tasks may call can't be read.
    #[error("tasks.hosts can't be used")]
    TaskHosts(
        #[doc(hidden)]
        #[from]
        tiebeam_http::InvalidHost,
    ),
}

#[doc(hidden)]
impl From<ReplicaError> for StartError {
    fn from(error: ReplicaError) -> Self {
        match error {
            ReplicaError::Open { source, .. } => Self::Group(source),
            error => Self::Root(ExitReason::other(error)),
        }
    }
}

impl StartError {
    /// Returns a hint for the operator, if the error doesn't already say what to do.
    #[must_use]
    pub fn hint(&self) -> Option<&'static str> {
        Some(match self {
            Self::Identity { .. } => {
                "give the node the certificate that was issued for it, or correct its section [node]"
            }
            Self::Credentials(tiebeam_net::CredentialsError::Unusable(_)) => {
                "tls.key is the key that was issued together with tls.cert, both by tls.ca"
            }
            Self::NoSeed(_) => "name a running member of the cluster in cluster.seeds, or set cluster.cores",
            Self::Http(_) => "stop what uses the address, or set listen.http",
            #[cfg(feature = "node")]
            Self::Kafka(_) => "stop what uses the address, or set kafka.listen",
            #[cfg(feature = "node")]
            Self::ServiceAddress { .. } => "stop what uses the address; a port below 1024 needs CAP_NET_BIND_SERVICE",
            #[cfg(feature = "node")]
            Self::KafkaCertificate(_) => "see kafka.cert and kafka.key",
            Self::Cluster(tiebeam_cluster::StartError::Listen(_)) => "stop what uses the address, or set listen.quic",
            Self::Cluster(tiebeam_cluster::StartError::Advertise(_)) => {
                "set listen.advertise to where the other nodes reach this one"
            }
            Self::DataDir(DataDirError::InUse { .. }) => "stop the node that runs on it, or set node.dir",
            Self::DataDir(DataDirError::Foreign { .. }) => {
                "set node.dir to this node's own directory; numbers are never reused"
            }
            Self::DataDir(DataDirError::Unclaimed { .. }) => "set node.dir to an empty directory or to the node's own",
            Self::DataDir(DataDirError::Damaged { .. }) => {
                "tiebeam storage repair sets the node's data aside, and the node gets back only what other replicas have"
            }
            Self::DataDir(DataDirError::Unwritable { .. }) => "let the node's user write there, or set node.dir",
            _ => return None,
        })
    }
}

/// Why `Client::connect` has failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The certificate isn't an administrator's, or no socket can be opened.
    #[error(transparent)]
    Connector(#[from] tiebeam_net::AdminConnectorError),
    /// No node has accepted the connection.
    #[error("no node accepts this client: {reason}")]
    #[non_exhaustive]
    Refused {
        /// What has happened at the last address.
        reason: String,
    },
}
