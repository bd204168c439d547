//! Ports: outside programs as supervised actors, in any language.
//!
//! A [`Port`] starts a program, and passes calls and messages over its standard streams in a [`Protocol`]:
//!
//! ```
//! use std::time::Duration;
//! use tiebeam::System;
//! use tiebeam::port::{Port, PortClient, PortConfig, Protocol};
//!
//! #[tokio::main]
//! async fn main() -> tiebeam::Result<()> {
//!     let script = r#"while read -r _ id name; do echo "reply $id hello, $name"; done"#;
//!     let config = PortConfig::new("sh").args(["-c", script]).protocol(Protocol::Lines);
//!     let port = System::local().spawn::<Port>(config).await?;
//!     assert_eq!(port.request("Ada", Duration::from_secs(5)).await?, "hello, Ada");
//!     Ok(())
//! }
//! ```
//!
//! The port ends with its program, and the program and its children end with the port. Standard error goes to the log.
//! The [guide] describes the protocols, pools of ports, and how programs are stopped.
//!
#![doc = concat!("[guide]: ", env!("TIEBEAM_MANUAL"), "guides/ports.md")]

#[doc(hidden)]
pub use tiebeam_ports::OUTPUT_LINES_MAX;
#[doc(inline)]
pub use tiebeam_ports::{
    CloseInput, MESSAGE_BYTES_MAX, Message, OutputLine, OutputStream, Port, PortClient, PortConfig, PortError,
    PortMessage, PortObserver, PortStatus, Protocol, Request,
};
