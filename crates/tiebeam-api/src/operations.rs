//! The declarations of all operations that a node serves.

mod actors;
mod analytics;
mod backups;
mod cluster;
mod deployments;
mod health;
mod keys;
mod node;
mod rebalance;
mod recovery;
mod services;
mod settings;
mod topics;
mod workflows;

pub use self::actors::*;
pub use self::analytics::*;
pub use self::backups::*;
pub use self::cluster::*;
pub use self::deployments::*;
pub use self::health::*;
pub use self::keys::*;
pub use self::node::*;
pub use self::rebalance::*;
pub use self::recovery::*;
pub use self::services::*;
pub use self::settings::*;
pub use self::topics::*;
pub use self::workflows::*;
