//! Decides where a new Rust project gets the crate `tiebeam`.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use toml::Value;

use super::vendor;

/// The version of this command, for which its templates are written.
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The lock file with which this release was tested.
const RELEASE_LOCK: &str = include_str!("../../templates/rust/Cargo.lock.in");

/// The origin of the crate `tiebeam`.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Library {
    /// This command's version on crates.io.
    Published,
    /// A repository, by a URL that cargo accepts.
    Git(String),
    /// The crate's directory in a clone, which the project uses in place.
    Linked(PathBuf),
    /// The root of sources that are copied into the project.
    Vendored(PathBuf),
}

impl Library {
    /// Returns the origin that `--source` names, or the default of this command.
    pub(super) fn choose(source: Option<&str>) -> Result<Self> {
        if let Some(source) = source {
            return Self::named(source);
        }
        let program = std::env::current_exe().ok();
        Self::by_default(env!("CARGO_PKG_REPOSITORY"), &source_dirs(program.as_deref()))
    }

    fn named(source: &str) -> Result<Self> {
        let dir = Path::new(source);
        if let Some(url) = git_url(source)
            && !dir.exists()
        {
            return Ok(Self::Git(url));
        }

        let path = dir.join(vendor::MAIN_CRATE).canonicalize().with_context(|| {
            format!("{source} is no clone of Tiebeam; hint: name one, or a Git URL such as file:///srv/tiebeam.git")
        })?;
        Ok(Self::Linked(path))
    }

    /// Only the release workflow sets `repository`, and it publishes the crates before the command.
    fn by_default(repository: &str, source_dirs: &[PathBuf]) -> Result<Self> {
        if !repository.is_empty() {
            return Ok(Self::Published);
        }

        let found = source_dirs.iter().find(|dir| vendor::version(dir).as_deref() == Some(VERSION));
        let found = found.with_context(|| {
            let searched: Vec<_> = source_dirs.iter().map(|dir| dir.display().to_string()).collect();
            format!(
                "the sources of Tiebeam {VERSION} are in none of {}; hint: install the package, keep the archive's \
                 directory `source` beside the program, or name a clone or a Git URL with --source",
                searched.join(", ")
            )
        })?;
        Ok(Self::Vendored(found.clone()))
    }

    /// Returns the keys with which the project's manifest finds the crate.
    pub(super) fn dependency(&self) -> String {
        match self {
            Self::Published => format!("version = \"={VERSION}\""),
            Self::Git(url) => format!("version = \"{VERSION}\", git = {}", Value::from(url.as_str())),
            Self::Linked(path) => format!("path = {}", Value::from(path.display().to_string())),
            Self::Vendored(_) => format!("path = \"{}/{}\"", vendor::DIR, vendor::MAIN_CRATE),
        }
    }

    /// Returns a sentence about the origin, for the terminal and the project's README.
    pub(super) fn describe(&self) -> String {
        match self {
            Self::Published => format!("The project uses Tiebeam {VERSION} from crates.io."),
            Self::Git(_) => "The project uses Tiebeam from the Git repository that `Cargo.toml` names.".to_owned(),
            Self::Linked(_) => "The project builds only where the clone that `Cargo.toml` names exists.".to_owned(),
            Self::Vendored(_) => {
                format!("`{}` is a copy of Tiebeam {VERSION}. Commit it with the project.", vendor::DIR)
            }
        }
    }

    /// Writes the lock file, and the other files that cargo needs to get the crate.
    pub(super) fn write_into(&self, project: &Path) -> Result<()> {
        std::fs::write(project.join("Cargo.lock"), seed_lock(RELEASE_LOCK))?;

        match self {
            Self::Vendored(root) => vendor::copy(root, &project.join(vendor::DIR))?,
            Self::Git(url) if url.starts_with("ssh://") => {
                std::fs::create_dir(project.join(".cargo"))?;
                std::fs::write(project.join(".cargo/config.toml"), include_str!("../../templates/rust/ssh.toml.in"))?;
            }
            Self::Published | Self::Git(_) | Self::Linked(_) => {}
        }
        Ok(())
    }
}

/// Returns where the sources may be: in the archive, in an installed package, or in the clone that built `program`.
fn source_dirs(program: Option<&Path>) -> Vec<PathBuf> {
    let bin = program.and_then(Path::parent);
    let prefix = bin.and_then(Path::parent);
    let clone = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(3);

    let mut dirs = Vec::new();
    dirs.extend(bin.map(|bin| bin.join("source")));
    dirs.extend(prefix.map(|prefix| prefix.join("share/tiebeam/source")));
    dirs.extend(clone.map(Path::to_owned));
    dirs
}

/// Returns the URL for cargo, if git would take `source` for one.
fn git_url(source: &str) -> Option<String> {
    if let Some((scheme, rest)) = source.split_once("://") {
        let scheme = if matches!(scheme, "git+ssh" | "ssh+git") { "ssh" } else { scheme };
        return Some(format!("{scheme}://{rest}"));
    }

    // Cargo refuses the short form `[user@]host:path`. An IPv6 address has colons between its brackets.
    let after_address = source.find("]:").unwrap_or(0);
    let colon = after_address + source[after_address..].find(':')?;
    let host = &source[..colon];
    let path = &source[colon + 1..];
    if host.is_empty() || host.contains('/') || path.is_empty() {
        return None;
    }

    // A relative path begins in the user's home. Forges, whose user is `git`, have no homes.
    let needs_home = !path.starts_with(['/', '~']) && !host.starts_with("git@");
    let home = if needs_home { "~/" } else { "" };
    Some(format!("ssh://{host}/{home}{}", path.trim_start_matches('/')))
}

/// Returns a lock file without its workspace's own packages.
///
/// The first build keeps these versions, adds the project and Tiebeam, and drops the packages that it doesn't need.
fn seed_lock(lock: &str) -> String {
    const HEADING: &str = "\n[[package]]\n";

    let mut sections = lock.split(HEADING);
    let mut seed = sections.next().unwrap_or_default().to_owned();
    for package in sections.filter(|package| package.contains("\nsource = ")) {
        seed.push_str(HEADING);
        seed.push_str(package);
    }
    seed
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sources_of(version: &str) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(root.path().join(vendor::MAIN_CRATE)).unwrap();
        std::fs::write(root.path().join("Cargo.toml"), format!("workspace.package.version = \"{version}\"")).unwrap();
        root
    }

    #[test]
    fn every_form_of_git_url_becomes_one_that_cargo_accepts() {
        for (source, url) in [
            ("https://git.example/a/tiebeam", "https://git.example/a/tiebeam"),
            ("file:///srv/tiebeam.git", "file:///srv/tiebeam.git"),
            ("ssh://git@git.example:2222/tiebeam", "ssh://git@git.example:2222/tiebeam"),
            ("git+ssh://git.example/tiebeam", "ssh://git.example/tiebeam"),
            ("git@git.example:a/tiebeam.git", "ssh://git@git.example/a/tiebeam.git"),
            ("git@[2001:db8::1]:tiebeam", "ssh://git@[2001:db8::1]/tiebeam"),
            ("ada@git.example:tiebeam", "ssh://ada@git.example/~/tiebeam"),
            ("git.example:~ada/tiebeam", "ssh://git.example/~ada/tiebeam"),
            ("git.example:/srv/tiebeam", "ssh://git.example/srv/tiebeam"),
        ] {
            assert_eq!(Library::named(source).unwrap(), Library::Git(url.to_owned()));
        }
    }

    #[test]
    fn other_sources_must_be_clones() {
        for source in ["missing", "./a:b", ":a", "host:"] {
            assert!(Library::named(source).unwrap_err().to_string().contains("is no clone"), "{source}");
        }

        let clone = sources_of(VERSION);
        let path = clone.path().join("crates/tiebeam").canonicalize().unwrap();
        assert_eq!(Library::named(clone.path().to_str().unwrap()).unwrap(), Library::Linked(path));
    }

    #[test]
    fn published_command_uses_the_published_crate_even_beside_sources() {
        let sources = sources_of(VERSION);
        let library = Library::by_default("https://git.example/tiebeam", &[sources.path().to_owned()]).unwrap();
        assert_eq!(library.dependency(), format!("version = \"={VERSION}\""));
    }

    #[test]
    fn sources_of_another_version_are_not_copied() {
        let other = sources_of("0.0.1");
        let own = sources_of(VERSION);
        let dirs = [other.path().to_owned(), own.path().to_owned()];

        assert_eq!(Library::by_default("", &dirs).unwrap(), Library::Vendored(own.path().to_owned()));
        assert!(Library::by_default("", &dirs[..1]).unwrap_err().to_string().contains("--source"));
    }

    #[test]
    fn sources_of_the_archive_and_the_package_come_before_the_clone() {
        let dirs = source_dirs(Some(Path::new("/usr/bin/tiebeam")));
        assert_eq!(dirs[..2], [Path::new("/usr/bin/source"), Path::new("/usr/share/tiebeam/source")]);
    }

    #[test]
    fn seed_has_exactly_the_dependencies_of_the_release() {
        let packages = |lock: &str| lock.parse::<toml::Table>().unwrap()["package"].as_array().unwrap().clone();
        let mut expected = packages(RELEASE_LOCK);
        expected.retain(|package| package.get("source").is_some());

        assert!(expected.iter().any(|package| package["name"].as_str() == Some("openraft")));
        assert_eq!(packages(&seed_lock(RELEASE_LOCK)), expected);
    }
}
