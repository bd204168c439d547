//! The rules that a deployment's file must follow.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::quantity::{Count, Cpu, Memory, TimeSpan};
use super::spec::{ContainerSpec, DeploymentSpec, ResourcesSpec, ScaleBy, ScaleSpec, Workload};
use crate::setting::SECRETS_PREFIX;

/// The length of a deployment's name.
pub const NAME_BYTES_MAX: usize = 63;

/// The number of instances of one deployment. A higher number is refused.
pub const INSTANCES_MAX: u32 = 10_000;

/// The size of a spec in JSON.
pub const SPEC_BYTES_MAX: usize = 32 * 1024;

/// The longest duration in a spec.
pub(super) const SPAN_MAX: TimeSpan = TimeSpan::from_secs(3_600);

/// The smallest limit of CPU that Docker accepts for a container.
const CONTAINER_CPU_MIN: Cpu = Cpu { millicores: 10 };
/// The smallest limit of memory that Docker accepts for a container.
const CONTAINER_MEMORY_MIN: Memory = Memory { bytes: 6 * 1024 * 1024 };

/// Says which key of the file of a deployment, a route or a schedule is wrong, and why.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key}: {reason}")]
#[non_exhaustive]
pub struct InvalidSpec {
    /// The key with its table, such as `scale.max`.
    pub key: String,
    /// What is wrong with the value. The message shows it after the key and a colon.
    pub reason: String,
}

pub(super) type Checked = Result<(), InvalidSpec>;

/// Returns an error for `key`, with a formatted reason, unless the condition holds.
macro_rules! require {
    ($condition:expr, $key:expr, $($reason:tt)+) => {
        if !$condition {
            return Err(InvalidSpec { key: $key.to_string(), reason: format!($($reason)+) });
        }
    };
}
pub(crate) use require;

impl DeploymentSpec {
    /// Reads and [checks](Self::check) a spec.
    ///
    /// # Errors
    /// Names the first key that is unknown, missing or invalid; for an unknown one, also the most similar known one.
    pub fn from_json(json: &Value) -> Result<Self, InvalidSpec> {
        let spec: Self = read(json)?;
        spec.check().map(|()| spec)
    }

    /// Checks that each key is within its limits, and takes effect together with the others.
    ///
    /// # Errors
    /// Names the first key that doesn't.
    pub fn check(&self) -> Result<(), InvalidSpec> {
        check_size(self)?;
        check_name(&self.name)?;
        self.check_workload()?;
        self.check_count()?;
        self.check_variables()?;
        self.check_health()
    }

    fn check_workload(&self) -> Checked {
        let workload = self.workload();
        require!(
            workload.is_some(),
            "the file",
            "it needs exactly one of the tables [program], [container], [actor] and [module]"
        );

        match workload {
            Some(Workload::Program(program)) => {
                let has_program = program.command.first().is_some_and(|first| !first.is_empty());
                require!(
                    has_program,
                    "program.command",
                    "it is empty; write it like [\"python3\", \"/opt/worker.py\"]"
                );
                require!(!program.command.concat().contains('\0'), "program.command", "it contains a NUL character");
            }
            Some(Workload::Container(container)) => {
                require!(!self.exclusive, "exclusive", "a container outlives its node, so it could run twice");
                check_container(container)?;
                check_container_limits(self.resources)?;
            }
            Some(Workload::Actor(actor)) => {
                require!(!actor.offer.is_empty(), "actor.offer", "it is empty");
                self.check_variables_are_used("actor.args", &actor.args)?;
            }
            Some(Workload::Module(module)) => {
                module.check()?;
                self.check_variables_are_used("module.args", &module.args)?;
            }
            None => {}
        }

        require!(self.resources.memory.is_none_or(|memory| memory.bytes > 0), "resources.memory", "it is 0");
        require!(!self.placement.zones.contains(&String::new()), "placement.zones", "a zone is empty");
        Ok(())
    }

    /// An actor gets variables only through its arguments.
    fn check_variables_are_used(&self, key: &str, args: &Value) -> Checked {
        let args = args.to_string();
        for (table, variables) in [("env", &self.env), ("secrets", &self.secrets)] {
            for name in variables.keys() {
                let used = format!("\"${{{name}}}\"");
                require!(args.contains(&used), format!("{table}.{name}"), "{key} doesn't contain {used}");
            }
        }
        Ok(())
    }

    fn check_count(&self) -> Checked {
        if let Some(Count::Fixed(count)) = self.count {
            require!(count <= INSTANCES_MAX, "count", "{count} is above the limit of {INSTANCES_MAX}");
        }
        let is_on_each_node = self.count == Some(Count::EachNode);
        require!(!(self.exclusive && is_on_each_node), "exclusive", "it needs numbered instances, not \"each-node\"");

        let Some(ScaleSpec { min, max, by, target, topic, group }) = &self.scale else { return Ok(()) };
        require!(self.count.is_none(), "count", "[scale] sets the count; remove one of them");
        require!((1..=INSTANCES_MAX).contains(max), "scale.max", "{max} is not between 1 and {INSTANCES_MAX}");
        require!(min <= max, "scale.min", "{min} is above scale.max, which is {max}");
        require!(*target > 0, "scale.target", "it is 0");
        require!(*by != ScaleBy::Busyness || *target < 100, "scale.target", "{target} is not a percentage below 100");

        for (key, value) in [("scale.topic", topic), ("scale.group", group)] {
            let is_set = value.as_ref().is_some_and(|value| !value.is_empty());
            require!(is_set || *by != ScaleBy::Lag, key, "scaling by lag needs it");
            require!(value.is_none() || *by == ScaleBy::Lag, key, "only scaling by lag uses it");
        }

        let takes_calls = self.serves_http() || self.serves_messages();
        let counts_calls = matches!(by, ScaleBy::Mailbox | ScaleBy::Busyness);
        require!(takes_calls || !counts_calls, "scale.by", "the instances take no calls; scale by lag or cpu");
        let can_wake = takes_calls || *by == ScaleBy::Lag;
        require!(
            *min > 0 || can_wake,
            "scale.min",
            "the instances take no calls, so nothing would start the first one"
        );

        let is_measured = *by != ScaleBy::Cpu || !self.runs_actors();
        require!(is_measured, "scale.by", "an actor has no process of its own; scale by busyness");
        Ok(())
    }

    fn check_variables(&self) -> Checked {
        for (table, variables) in [("env", &self.env), ("secrets", &self.secrets)] {
            for (name, value) in variables {
                let key = format!("{table}.{name}");
                check_variable_name(&key, name)?;
                let is_own = ["DEPLOYMENT", "INSTANCE", "VERSION", "NODE", "FENCE"]
                    .iter()
                    .any(|own| name.strip_prefix("TIEBEAM_") == Some(*own));
                require!(!(is_own || name == "PORT" && self.serves_http()), key, "the node sets this variable");
                require!(!value.contains('\0'), key, "it contains a NUL character");
            }
        }
        for (name, path) in &self.secrets {
            let key = format!("secrets.{name}");
            require!(!self.env.contains_key(name), key, "[env] has this variable too");
            check_secret_path(name, path)?;
        }
        Ok(())
    }

    fn check_health(&self) -> Checked {
        let health = &self.health;
        let update = &self.update;
        if let Some(path) = &health.http {
            require!(self.serves_http(), "health.http", "it needs program.protocol = \"http\" or a container.port");
            let is_path = path.starts_with('/') && path.parse::<http::uri::PathAndQuery>().is_ok();
            require!(is_path, "health.http", "{path:?} is not a path such as \"/health\"");
        }
        let can_call = health.call.is_none() || self.serves_messages();
        require!(can_call, "health.call", "it needs an actor, or a program that is called over its standard streams");

        for (key, span, ms) in [
            ("health.interval", health.interval, 100),
            ("update.healthy_after", update.healthy_after, 0),
            ("update.timeout", update.timeout, 1_000),
            ("update.stop_timeout", update.stop_timeout, 0),
        ] {
            let min = TimeSpan { ms };
            require!((min..=SPAN_MAX).contains(&span), key, "{span} is not between {min} and {SPAN_MAX}");
        }

        let timeout = update.timeout;
        let healthy_after = update.healthy_after;
        require!(timeout > healthy_after, "update.timeout", "{timeout} must exceed healthy_after, {healthy_after}");
        let has_time = self.module.is_none() || timeout.ms > 2 * healthy_after.ms;
        require!(has_time, "update.timeout", "{timeout} must exceed twice healthy_after: an upgrade has two steps");
        Ok(())
    }
}

/// Reads a spec. An error names the key, and for an unknown one the most similar known one.
pub fn read<T: DeserializeOwned>(json: &Value) -> Result<T, InvalidSpec> {
    serde_path_to_error::deserialize(json).map_err(|error| {
        let key = Some(error.path().to_string()).filter(|path| path != ".");
        InvalidSpec { key: key.unwrap_or_else(|| "the file".to_owned()), reason: explain(&error.inner().to_string()) }
    })
}

pub(crate) fn check_size(spec: &impl Serialize) -> Checked {
    let bytes = serde_json::to_vec(spec).map_or(usize::MAX, |json| json.len());
    require!(bytes <= SPEC_BYTES_MAX, "the file", "it has {bytes} bytes in JSON, and the limit is {SPEC_BYTES_MAX}");
    Ok(())
}

/// Checks the name of a deployment, a route or a schedule.
///
/// # Errors
/// Says what a name may contain.
pub fn check_name(name: &str) -> Result<(), InvalidSpec> {
    require!(
        is_name(name, "-_") && name.len() <= NAME_BYTES_MAX && !name.contains(char::is_uppercase),
        "name",
        "{name:?} is not a name; use 1 to {NAME_BYTES_MAX} lower-case letters, digits, - and _, \
         and begin with a letter or a digit"
    );
    Ok(())
}

pub(super) fn check_variable_name(key: &str, name: &str) -> Checked {
    let is_variable = name.starts_with(|first: char| !first.is_ascii_digit())
        && name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_');
    require!(is_variable, key, "the name of a variable has letters, digits and _, and no digit first");
    Ok(())
}

/// Checks the entry `name` of the table `secrets`.
pub(crate) fn check_secret_path(name: &str, path: &str) -> Checked {
    require!(
        path.starts_with(SECRETS_PREFIX) && !path.split('/').any(str::is_empty),
        format!("secrets.{name}"),
        "expected the path of a setting below {SECRETS_PREFIX}, such as \"{SECRETS_PREFIX}shop/key\"; \
         viewers can read all other settings"
    );
    Ok(())
}

fn check_container(container: &ContainerSpec) -> Checked {
    let image = &container.image;
    require!(is_name(image, "-_.:/@"), "container.image", "{image:?} is not an image such as \"nginx:1.27\"");
    require!(container.port != Some(0), "container.port", "it is 0");
    require!(!container.command.concat().contains('\0'), "container.command", "it contains a NUL character");

    for network in &container.networks {
        require!(is_name(network, "-_."), "container.networks", "{network:?} is not the name of a network");
        require!(network != "host", "container.networks", "a container can't share the network of its node");
        if network == "none" {
            require!(container.port.is_none(), "container.port", "a port can't be published from the network \"none\"");
            let is_alone = container.networks.iter().all(|other| other == network);
            require!(is_alone, "container.networks", "the network \"none\" can't be combined with others");
        }
    }

    for (volume, path) in &container.volumes {
        let key = format!("container.volumes.{volume}");
        require!(is_name(volume, "-_."), key, "expected the name of a volume; paths of the node can't be mounted");
        require!(path.starts_with('/') && !path.contains([':', '\0']), key, "{path:?} is not an absolute path");
    }
    Ok(())
}

fn check_container_limits(ResourcesSpec { cpu, memory }: ResourcesSpec) -> Checked {
    let has_cpu = cpu.is_none_or(|cpu| cpu.millicores >= CONTAINER_CPU_MIN.millicores);
    require!(has_cpu, "resources.cpu", "a container needs at least {CONTAINER_CPU_MIN}");
    let has_memory = memory.is_none_or(|memory| memory >= CONTAINER_MEMORY_MIN);
    require!(has_memory, "resources.memory", "a container needs at least {CONTAINER_MEMORY_MIN}");
    Ok(())
}

/// Returns whether `text` begins with a letter or a digit, and has only those and `signs`.
pub(crate) fn is_name(text: &str, signs: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.chars().all(|letter| letter.is_ascii_alphanumeric() || signs.contains(letter))
}

/// Rewrites serde's message, which has an unknown name and then the known ones in backticks.
fn explain(message: &str) -> String {
    let mut names = message.split('`').skip(1).step_by(2);
    match (message.split(" `").next(), names.next()) {
        (Some("missing field"), Some(key)) => format!("the key {key} is missing"),
        (Some("unknown field"), Some(typed)) => {
            let known: Vec<_> = names.collect();
            let typed: String = typed.chars().take(NAME_BYTES_MAX).collect();
            let similarity = |name: &&&str| strsim::jaro_winkler(&typed, name);
            let nearest = known.iter().max_by(|a, b| similarity(a).total_cmp(&similarity(b))).unwrap_or(&"");
            format!("unknown key; did you mean {nearest}? The keys here are {}", known.join(", "))
        }
        _ => message.replace("unknown variant", "unknown value"),
    }
}
