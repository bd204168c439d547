//! Carries frames between two nodes over QUIC with mutual TLS.
//!
//! - [`ca::Authority`] issues certificates that name a node: id, name, role and cluster.
//! - [`Endpoint`] is a node's UDP socket. [`Endpoint::dial`] and [`Endpoint::accept`] check certificates, hellos and
//!   cookies, and return a [`Candidate`]. The one candidate that two nodes keep becomes a [`Peer`].
//! - A [`Peer`] carries requests, each on its own stream or as a short message, and frames on ordered lanes, in both
//!   directions. Each [`Service`] admits certain roles only.
//! - A refusal has a [`Reason`], which both sides learn and log once.
//! - [`Endpoint::rotate`] and [`Endpoint::set_cookies`] replace certificate and cookie without closing connections.
//!   [`Endpoint::revoke`] excludes a node.
//! - [`Endpoint::dial_relayed`] reaches a node to which there is no direct network path. A relay carries the encrypted
//!   datagrams that [`Endpoint::next_relayed`] returns to [`Endpoint::receive_relayed`] of the other node.
//! - [`AdminConnector`] connects programs that are not nodes.
//! - [`join`] issues a certificate to a new node that has only a token.
//! - [`input`] reads text files, values and addresses that people save and type.
//!
//! Guarantees: A request is delivered at most once. Frames of one lane arrive in order and without gaps until the
//! connection ends. Nothing is sent again on another connection. Of an unauthenticated client, only the hello is
//! decoded.
//!
//! This crate has no notion of membership or actors. Except for [`AdminConnector`], nothing redials automatically.
//!
//! Further reading: RFC 9000 and 9001 (QUIC), RFC 9266 (channel binding).
#![doc = include_str!("protocol.md")]

mod admin_connector;
pub mod ca;
mod certificate;
mod certificate_watcher;
mod close;
mod config;
mod datagrams;
mod deny;
mod deprecated;
mod endpoint;
mod frames;
mod handshake;
mod hello;
pub mod hosted;
mod identity;
pub mod input;
pub mod join;
mod lane;
mod local_node;
mod partition_count;
mod path;
mod peer;
mod pem;
mod probe;
mod quic;
mod refusal;
mod refusal_log;
mod relay;
mod removal_notice;
mod server_certificate;
mod service;
#[cfg(feature = "testkit")]
pub mod testkit;
mod tier;
mod tls;
mod transport;
mod trust;
mod version;

pub use admin_connector::{AdminConnector, AdminConnectorError};
pub use certificate::{CertificateRole, ChainCertificate, ParseSerialError, Serial, Validity};
#[doc(hidden)]
pub use config::trust_of;
pub use config::{
    AUTHORITIES_MAX, COOKIE_BYTES_MIN, Config, Cookie, CookieTooShort, Credentials, CredentialsError, INTERMEDIATES_MAX,
};
pub use datagrams::Datagrams;
pub use deny::{DENIED_MAX, DenyList, DenyListEntry, DenyListFull};
#[doc(hidden)]
pub use deprecated::root::*;
pub use endpoint::{BindError, Endpoint, Incoming, RotateError};
pub use frames::FRAME_BYTES_MAX;
pub use handshake::Candidate;
pub use identity::{Identity, IdentityError, NAME_BYTES_MAX};
pub use lane::{LANES, Lane, SendError};
pub use partition_count::{OtherPartitions, PartitionCount};
pub use path::NetworkPath;
pub use peer::{Declined, Handler, LaneSender, Patience, Peer, RequestError};
pub use pem::PemError;
pub use probe::{PathProbe, PathProbes};
pub use quic::Polled;
pub use refusal::{Reason, Refusal, Side};
#[doc(hidden)]
pub use removal_notice::RemovalNotice;
pub use server_certificate::{ServerCertificate, ServerCertificateError};
pub use service::Service;
#[doc(hidden)]
pub use service::declared_services;
pub use tier::Tier;
pub use tls::crypto_provider;
pub use trust::Trust;
pub use version::{AgreedProtocol, Features};
