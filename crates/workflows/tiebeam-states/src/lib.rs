//! Runs and checks workflows in Amazon States Language, without a clock, a network or entropy of its own.
//!
//! - [`definition::StateMachine`] is a parsed definition. An invalid definition leads to a list of
//!   [`definition::Problem`]s that name the location, the cause and the fix.
//! - [`execution::Execution`] runs it: it takes events and returns what to do. The same events give the same outputs,
//!   so a journal of events is all that is needed to continue after a crash.
//! - [`source`] reads JSON and YAML with source positions, [`audit`] finds what is likely to go wrong.
//! - [`history`] has the events of an execution as AWS Step Functions records them.
//! - [`jsonata`], [`path`] and [`intrinsic`] are the languages of expressions, [`value`] their values.
//!
//! Every size that depends on input has a named limit in [`limits`].
//!
//! ```
//! use std::sync::Arc;
//! use tiebeam_states::definition::StateMachine;
//! use tiebeam_states::execution::{Event, Execution, Identity, Outcome, Output};
//! use tiebeam_states::value::Value;
//!
//! let definition = r#"{"StartAt":"Greet","States":{"Greet":{
//!     "Type":"Pass","Parameters":{"text.$":"States.Format('Hello {}', $.name)"},"End":true}}}"#;
//! let machine = StateMachine::new(&Value::parse(definition)?).expect("the definition is valid");
//! let identity = Identity {
//!     id: "greeting-1".into(),
//!     state_machine_id: "greeting".into(),
//!     role_arn: "".into(),
//!     redrive_count: None,
//!     region: "".into(),
//!     seed: [1, 2],
//! };
//! let mut execution = Execution::new(Arc::new(machine), identity);
//! let outputs = execution.handle(0, Event::Started { input: Value::parse(r#"{"name":"Ada"}"#)? });
//! let greeting = Value::parse(r#"{"text":"Hello Ada"}"#)?;
//! assert_eq!(outputs.last(), Some(&Output::Ended(Outcome::Succeeded(greeting))));
//! # Ok::<(), serde_json::Error>(())
//! ```

pub mod audit;
pub mod aws_rules;
pub mod definition;
mod deprecated;
mod encoding;
mod evaluation;
pub mod execution;
pub mod failure;
pub mod history;
mod items;
pub mod limits;
pub mod service_models;
pub mod source;

pub use tiebeam_expressions::{SyntaxError, intrinsic, jsonata, path, random, value};
pub use tiebeam_units::{Moment, MomentError, format_timestamp, parse_timestamp};

pub use self::items::page::ItemPage;
pub use self::items::parts::split_items;
