//! The programs, images, actors and modules that a node may run.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tiebeam_api::deployment::{ServiceSpec, Workload};

/// Variables with which a deployment could make an allowed program run other code.
const LOADER_VARIABLES: &str = "PATH HOME IFS ENV BASH_* SHELLOPTS PS4 ZDOTDIR LD_* DYLD_* GCONV_PATH GLIBC_TUNABLES \
    OPENSSL_CONF OPENSSL_ENGINES OPENSSL_MODULES PYTHON* NODE_OPTIONS NODE_PATH PERL* RUBY* GEM_* BUNDLE_* CLASSPATH \
    JAVA_TOOL_OPTIONS JDK_JAVA_OPTIONS _JAVA_OPTIONS DOTNET_STARTUP_HOOKS CORECLR_* PHPRC PHP_INI_SCAN_DIR LUA_* ERL_* \
    SHELL CDPATH LOCPATH XDG_* OPENSSL_CONF_INCLUDE __PYVENV_LAUNCHER__ VIRTUAL_ENV GUNICORN_CMD_ARGS UV_* PIP_* \
    npm_config_* NPM_CONFIG_* BUN_* JAVA_HOME JAVA_OPTS DOTNET_ROOT* DOTNET_ADDITIONAL_DEPS ELIXIR_ERL_OPTIONS \
    GOFLAGS GIT_CONFIG* GIT_SSH* GIT_EXEC_PATH GIT_ASKPASS";

/// Variables that match [`LOADER_VARIABLES`], but are common and load nothing.
const HARMLESS_VARIABLES: [&str; 3] = ["PYTHONUNBUFFERED", "PYTHONDONTWRITEBYTECODE", "PYTHONHASHSEED"];

/// Stands for the working directory in a pattern. Interpreters load code from there.
const DIRECTORY_VARIABLE: &str = "PWD";

/// The allow lists of a node. The default allows nothing.
///
/// A word of a pattern matches an equal word. If it ends in `*`, it matches all words that begin with the rest and
/// don't continue with a `..` between slashes. In an image, it matches a `/` only if the pattern has one or is `*`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Allowed {
    /// The first words of commands, such as `python3 /opt/services/*`. Variables that load code are refused, unless the
    /// pattern begins with them, as in `PYTHONPATH=/opt/* python3 /opt/services/*`, or is `*`. Each variable that the
    /// pattern names is limited to its value.
    pub programs: Vec<String>,
    /// Images, such as `nginx:*`.
    pub images: Vec<String>,
    /// The names of the actors that the node offers.
    pub offers: BTreeSet<String>,
    /// Those of them that hand their state to their successors.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub handovers: BTreeSet<String>,
    /// Whether the node runs WebAssembly modules.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub modules: bool,
    /// Whether deployments may bring their own files. Those run any command.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub files: bool,
    /// Whether programs may get an identity as a node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub nodes: bool,
    /// The users as which programs may run, besides that of the node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub users: Vec<String>,
}

/// Says why a node doesn't run a spec.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NotAllowed {
    /// No pattern matches the command of this program.
    #[error("the node doesn't allow this command of {0}; see services.allow_programs")]
    Program(String),
    /// This variable could load other code, or the pattern has another value for it.
    #[error("the node doesn't allow this value of the variable {0}; see services.allow_programs")]
    Variable(String),
    /// No pattern matches this image.
    #[error("the node doesn't allow the image {0}; see services.allow_images")]
    Image(String),
    /// The node doesn't offer this actor.
    #[error("the node doesn't offer the actor {0}")]
    Actor(String),
    /// The node runs no modules.
    #[error("the node doesn't run modules; see services.allow_modules")]
    Module,
    /// No pattern for the command has this working directory as its `PWD`.
    #[error("the node doesn't allow the working directory {0}; see PWD in services.allow_programs")]
    Directory(String),
    /// The node runs no delivered programs.
    #[error("the node doesn't run delivered programs; see services.allow_files")]
    Files,
    /// The node gives no program an identity.
    #[error("the node doesn't run programs that are nodes; see services.allow_nodes")]
    Node,
    /// No pattern matches this user.
    #[error("the node doesn't allow the user {0}; see services.allow_users")]
    User(String),
}

impl NotAllowed {
    /// Returns the part of a node's configuration that would allow it.
    pub(crate) const fn setting(&self) -> Option<&'static str> {
        match self {
            Self::Program(_) | Self::Variable(_) => Some("services.allow_programs"),
            Self::Directory(_) => Some("PWD in services.allow_programs"),
            Self::Image(_) => Some("services.allow_images"),
            Self::Module => Some("services.allow_modules"),
            Self::Files => Some("services.allow_files"),
            Self::Node => Some("services.allow_nodes"),
            Self::User(_) => Some("services.allow_users"),
            Self::Actor(_) => None,
        }
    }
}

/// Says which pattern of an allow list can't work as it is written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{pattern:?} is not a pattern: {reason}")]
#[non_exhaustive]
pub struct InvalidPattern {
    /// The entry of the allow list, as the configuration has it.
    pub pattern: String,
    /// Why the entry is refused, for the error about the node's configuration.
    pub reason: &'static str,
}

impl Allowed {
    /// Checks a pattern of `programs` or `images`.
    ///
    /// # Errors
    /// If it names nothing, or has a `*` inside a word.
    pub fn check_pattern(pattern: &str) -> Result<(), InvalidPattern> {
        let has_inner_star = |word: &str| word.strip_suffix('*').unwrap_or(word).contains('*');
        let reason = match pattern.split_whitespace() {
            mut words if words.clone().all(|word| word.contains('=')) => match words.next() {
                Some(_) => "it has only variables",
                None => "it is empty",
            },
            words if words.clone().any(has_inner_star) => "only the end of a word may be *",
            _ => return Ok(()),
        };
        Err(InvalidPattern { pattern: pattern.to_owned(), reason })
    }

    /// Checks that the node may run `spec`.
    ///
    /// # Errors
    /// Names the part of `spec` that isn't allowed.
    pub fn permit(&self, spec: &ServiceSpec) -> Result<(), NotAllowed> {
        match spec.workload() {
            Some(Workload::Program(program)) => self.permit_program(&program.command, spec),
            Some(Workload::Container(container)) => {
                let is_allowed = self.images.iter().any(|pattern| matches_image(pattern, &container.image));
                is_allowed.then_some(()).ok_or_else(|| NotAllowed::Image(container.image.clone()))
            }
            Some(Workload::Actor(actor)) if self.offers.contains(&actor.offer) => Ok(()),
            Some(Workload::Actor(actor)) => Err(NotAllowed::Actor(actor.offer.clone())),
            Some(Workload::Module(_)) => self.modules.then_some(()).ok_or(NotAllowed::Module),
            None => Err(NotAllowed::Program(spec.name.clone())),
        }
    }

    /// Checks that the node may run `command` with the variables `env`.
    ///
    /// # Errors
    /// Names the program or the variable.
    pub fn permit_command(&self, command: &[String], env: &BTreeMap<String, String>) -> Result<(), NotAllowed> {
        let mut spec = ServiceSpec::default();
        spec.env.clone_from(env);
        self.permit_program(command, &spec)
    }

    fn permit_program(&self, command: &[String], spec: &ServiceSpec) -> Result<(), NotAllowed> {
        if let Some(user) = &spec.process.user
            && !self.users.iter().any(|pattern| matches(pattern, user))
        {
            return Err(NotAllowed::User(user.clone()));
        }
        if spec.process.node && !self.nodes {
            return Err(NotAllowed::Node);
        }
        if spec.files.is_some() {
            return if self.files { Ok(()) } else { Err(NotAllowed::Files) };
        }

        let mut refusal = NotAllowed::Program(command.first().cloned().unwrap_or_default());
        for pattern in self.programs.iter().filter(|pattern| matches_command(pattern, command)) {
            match permit_environment(pattern, spec) {
                Ok(()) => return Ok(()),
                Err(error) => refusal = error,
            }
        }
        Err(refusal)
    }
}

/// Checks the variables and the working directory of `spec` against the variables with which `pattern` begins.
fn permit_environment(pattern: &str, spec: &ServiceSpec) -> Result<(), NotAllowed> {
    if pattern.trim() == "*" {
        return Ok(());
    }

    let variables = pattern.split_whitespace().map_while(|word| word.split_once('='));
    // The value of a secret or of the data directory is unknown here, so it needs `NAME=*`.
    let is_allowed = |name: &str, value: Option<&String>| {
        let matches = if loads_code(name) { matches_list } else { matches };
        let accepts = |word| value.is_some_and(|value| matches(word, value));
        variables.clone().any(|(known, word)| known == name && (word == "*" || accepts(word)))
    };
    let is_limited = |name: &str| loads_code(name) || variables.clone().any(|(known, _)| known == name);

    for name in spec.env.keys().chain(spec.secrets.keys()).chain(spec.data.iter().map(|data| &data.variable)) {
        if is_limited(name) && !is_allowed(name, spec.env.get(name)) {
            return Err(NotAllowed::Variable(name.clone()));
        }
    }

    match &spec.process.directory {
        Some(path) if !is_allowed(DIRECTORY_VARIABLE, Some(path)) => Err(NotAllowed::Directory(path.clone())),
        _ => Ok(()),
    }
}

/// Returns whether the words of `pattern` that follow its variables match the first words of `command`.
fn matches_command(pattern: &str, command: &[String]) -> bool {
    let mut words = pattern.split_whitespace().skip_while(|word| word.contains('=')).peekable();
    let mut given = command.iter();
    words.peek().is_some() && words.all(|word| given.next().is_some_and(|given| matches(word, given)))
}

fn loads_code(variable: &str) -> bool {
    LOADER_VARIABLES.split_whitespace().any(|pattern| matches(pattern, variable))
        && !HARMLESS_VARIABLES.contains(&variable)
}

/// Each part of a list must match. The dynamic linker also splits at `;`, and interpreters at any white space.
fn matches_list(pattern: &str, value: &str) -> bool {
    let is_separator = |letter: char| letter == ':' || letter == ';' || letter.is_whitespace();
    let matches_part = |part| pattern.split(is_separator).any(|allowed| matches(allowed, part));
    value.split(is_separator).all(matches_part)
}

/// The part of an image before its first `/` may name a registry, as in `nginx:5000/other`. A `*` must not choose that.
fn matches_image(pattern: &str, image: &str) -> bool {
    matches(pattern, image) && (pattern == "*" || pattern.contains('/') || !image.contains('/'))
}

fn matches(pattern: &str, word: &str) -> bool {
    match pattern.strip_suffix('*') {
        None => pattern == word,
        Some("") => true,
        Some(prefix) => {
            // The `*` may complete a `..` that the prefix begins.
            let fixed = prefix.rfind('/').map_or(0, |slash| slash + 1);
            word.starts_with(prefix) && !word[fixed..].split('/').any(|part| part == "..")
        }
    }
}
