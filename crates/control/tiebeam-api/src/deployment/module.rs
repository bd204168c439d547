//! The table `[module]` of a deployment.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::check::{InvalidSpec, require};
use super::quantity::{Memory, TimeSpan};
use crate::{RESERVED_PREFIXES, reserves};

/// The size of a module.
pub const MODULE_BYTES_MAX: usize = 15 * 1024 * 1024;

/// The highest `module.memory`.
pub const ACTOR_MEMORY_BYTES_MAX: u64 = 1024 * 1024 * 1024;

/// The smallest memory of an actor: one page.
const MEMORY_MIN: Memory = Memory { bytes: 64 * 1024 };
/// The largest memory of an actor: the address space that a node reserves for it.
const MEMORY_MAX: Memory = Memory { bytes: ACTOR_MEMORY_BYTES_MAX };

/// The keys of the cluster beside the reserved ones. The tables have the settings, and so the secrets.
const INTERNAL_PREFIXES: [&str; 3] = ["tiebeam/", "tables/", "step-functions/"];

/// A WebAssembly module. Each instance runs its first actor, which may start others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ModuleSpec {
    /// The SHA-256 of the module, in hexadecimal digits. The module must have been stored for this deployment.
    pub sha256: String,
    /// The arguments of the first actor.
    #[serde(skip_serializing_if = "Value::is_null")]
    pub args: Value,
    /// The memory that each actor may have. Default: 64MiB.
    pub memory: Memory,
    /// The memory that the actors of one instance may have together. Default: 1GiB.
    pub total_memory: Memory,
    /// How long a handler may compute. Default: 1s.
    pub timeout: TimeSpan,
    /// The percentage of the actors that try a new version first. Default: 10.
    pub canary: u32,
    /// What it may reach outside its instance. Default: nothing.
    pub allow: Grants,
}

impl Default for ModuleSpec {
    fn default() -> Self {
        Self {
            sha256: String::new(),
            args: Value::Null,
            memory: Memory { bytes: 64 << 20 },
            total_memory: Memory { bytes: 1 << 30 },
            timeout: TimeSpan::from_secs(1),
            canary: 10,
            allow: Grants::default(),
        }
    }
}

/// What a module may reach.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Grants {
    /// The prefixes of the keys that it may read and change.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<String>,
    /// The prefixes of the keys that it may only read.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub read_keys: Vec<String>,
    /// The topics to which it may write.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub topics: Vec<String>,
    /// The services that it may call, and whose actors it may message, link to and monitor.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<String>,
    /// The kinds of durable actors that it may run, call and send to.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub durable: Vec<String>,
    /// The workflows that its durable actors may start.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub workflows: Vec<String>,
    /// Whether it may message, link to and monitor every actor of the cluster, also those of the nodes themselves.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub any_actor: bool,
}

/// A module that the cluster has stored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct ModuleView {
    /// The value for `module.sha256`.
    pub sha256: String,
}

/// Checks the size and the first bytes of a module. The nodes that run it check the rest.
///
/// # Errors
/// Says what it is instead.
pub fn check_module(bytes: &[u8]) -> Result<(), String> {
    match bytes {
        _ if bytes.len() > MODULE_BYTES_MAX => Err(format!(
            "it has {} bytes, and the limit is {MODULE_BYTES_MAX}; hint: build it with --release",
            bytes.len()
        )),
        [0, b'a', b's', b'm', 1, 0, 0, 0, ..] => Ok(()),
        [0, b'a', b's', b'm', _, _, 1, 0, ..] => {
            Err("it is a component, not a module; hint: build it for wasm32-unknown-unknown".to_owned())
        }
        _ => Err("it isn't a WebAssembly module in the binary format".to_owned()),
    }
}

impl ModuleSpec {
    pub(super) fn check(&self) -> Result<(), InvalidSpec> {
        let Self { sha256, memory, total_memory, timeout, canary, allow, .. } = self;
        require!(
            sha256.len() == 64 && sha256.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f')),
            "module.sha256",
            "expected 64 lower-case hexadecimal digits; in a file for tiebeam deploy apply, write module.file instead"
        );

        let is_memory = (MEMORY_MIN..=MEMORY_MAX).contains(memory);
        require!(is_memory, "module.memory", "{memory} is not between {MEMORY_MIN} and {MEMORY_MAX}");
        require!(total_memory >= memory, "module.total_memory", "{total_memory} is below module.memory, {memory}");
        require!((10..=3_600_000).contains(&timeout.ms), "module.timeout", "{timeout} is not between 10ms and 1h");
        require!((1..=100).contains(canary), "module.canary", "{canary} is not a percentage from 1 to 100");

        for (key, prefixes) in [("keys", &allow.keys), ("read_keys", &allow.read_keys)] {
            for prefix in prefixes {
                let mut internal = RESERVED_PREFIXES.iter().chain(&INTERNAL_PREFIXES);
                let overlap = internal.find(|other| other.starts_with(prefix) || reserves(other, prefix));
                let key = format!("module.allow.{key}");
                let other = overlap.unwrap_or(&"");
                require!(overlap.is_none(), key, "{prefix:?} includes the cluster's own keys below {other:?}");
            }
        }

        let Grants { topics, services, durable, workflows, .. } = allow;
        for (key, names) in [("topics", topics), ("services", services), ("durable", durable), ("workflows", workflows)]
        {
            let are_names = names.iter().all(|name| !name.is_empty() && !name.contains('*'));
            require!(are_names, format!("module.allow.{key}"), "expected whole names, without *");
        }

        let has_star = allow.keys.iter().chain(&allow.read_keys).any(|prefix| prefix.ends_with('*'));
        require!(!has_star, "module.allow", "the entries of keys and read_keys are prefixes; remove the *");
        Ok(())
    }
}
