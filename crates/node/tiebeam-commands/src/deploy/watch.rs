//! `tiebeam dev --watch`: builds and applies a module whenever one of its files is saved.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result, ensure};
use serde::Deserialize as _;
use serde_json::Value;

use super::wait::pause;
use super::{apply, file};
use crate::http::{Address, Node};
use crate::output::printable;

/// The name of the deployment's file within a directory.
const FILE_NAME: &str = "deployment.toml";

/// The target for which Rust compiles modules.
const TARGET: &str = "wasm32-unknown-unknown";

/// How often the files are polled. An editor that saves in several steps is done by the next poll.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The most files and directories that are looked at.
const FILES_MAX: usize = 20_000;

/// The time and the size of each file.
type Files = BTreeMap<PathBuf, (Option<SystemTime>, u64)>;

/// The deployment of a module, whose directory is watched.
#[derive(Debug)]
pub struct Watch {
    file: PathBuf,
    dir: PathBuf,
}

impl Watch {
    /// Takes the file of a deployment, or a directory with a `deployment.toml`.
    ///
    /// # Errors
    /// If that file can't be read or names no module, or if its directory is too large to watch.
    pub fn new(path: &Path) -> Result<Self> {
        let file = std::path::absolute(if path.is_dir() { path.join(FILE_NAME) } else { path.to_owned() })?;
        file::module_of(&file)?;
        let watch = Self { dir: file.parent().unwrap_or(&file).to_owned(), file };
        let is_small = watch.files().len() < FILES_MAX;
        ensure!(is_small, "{} has more than {FILES_MAX} files; give the module its own directory", watch.dir.display());
        Ok(watch)
    }

    /// Builds and applies the module now and after each change, through the node at `address`. Prints what happens.
    ///
    /// # Errors
    /// If there can be no client for the node. Otherwise it never returns.
    pub fn run(&self, address: SocketAddr) -> Result<()> {
        let node = Address::new(address.to_string().parse()?).node()?;
        loop {
            let built = self.files();
            if let Err(error) = self.build().and_then(|()| self.apply(&node)) {
                note(&format!("{error:#}"));
            }
            let mut seen = built.clone();
            loop {
                pause(POLL_INTERVAL);
                let before = std::mem::replace(&mut seen, self.files());
                if seen != built && seen == before {
                    break;
                }
            }
        }
    }

    fn is_rust(&self) -> bool {
        self.dir.join("Cargo.toml").exists()
    }

    fn build(&self) -> Result<()> {
        if !self.is_rust() {
            return Ok(());
        }
        let mut cargo = Command::new("cargo");
        cargo.args(["build", "--release", "--target", TARGET, "--message-format", "json-render-diagnostics"]);
        cargo.current_dir(&self.dir).stdin(Stdio::null()).stderr(Stdio::inherit());
        let output = cargo.output().context("cargo can't be started")?;
        ensure!(output.status.success(), "the module doesn't build, so the deployment stays as it is");
        check_built(&file::module_of(&self.file)?, &String::from_utf8_lossy(&output.stdout))
    }

    fn apply(&self, node: &Node) -> Result<()> {
        let (applied, name) = apply(node, &self.file)?;
        let node = node.clone();
        // The next save must not wait for this.
        std::thread::spawn(move || match node.wait_for_version(&name, applied.version, Some(Duration::MAX)) {
            Ok(_) if applied.changed => note(&format!("{name}: version {} runs", applied.version)),
            Ok(_) => note(&format!("{name} is unchanged: version {} runs", applied.version)),
            Err(error) => note(&format!("{error:#}")),
        });
        Ok(())
    }

    /// Lists the sources, without hidden files and the output of cargo. Without cargo, the module counts too.
    fn files(&self) -> Files {
        let module = file::module_of(&self.file).ok().filter(|_| !self.is_rust());
        let mut files = Files::new();
        let mut open = Vec::from_iter(module.into_iter().chain([self.dir.clone()]));

        while let Some(path) = open.pop().filter(|_| files.len() < FILES_MAX) {
            let Ok(metadata) = path.metadata() else { continue };
            if metadata.is_file() {
                files.insert(path, (metadata.modified().ok(), metadata.len()));
            } else if path == self.dir || !path.is_symlink() && !path.join("CACHEDIR.TAG").exists() {
                let is_source = |name: &str| {
                    !name.starts_with('.')
                        && !name.ends_with('~')
                        && !name.ends_with(".log")
                        && !matches!(name, "target" | "Cargo.lock")
                };

                let entries = std::fs::read_dir(&path).into_iter().flatten().flatten();
                open.extend(
                    entries.filter(|entry| is_source(&entry.file_name().to_string_lossy())).map(|entry| entry.path()),
                );
                files.insert(path, (None, 0));
            }
        }
        files
    }
}

/// Checks that `module` is among the files in cargo's messages. Otherwise it is left from an earlier build.
fn check_built(module: &Path, messages: &str) -> Result<()> {
    let files_in = |line| Vec::<PathBuf>::deserialize(&serde_json::from_str::<Value>(line).ok()?["filenames"]).ok();
    let is_module = |file: &PathBuf| file.extension().is_some_and(|extension| extension == "wasm");
    let built: Vec<_> = messages.lines().filter_map(files_in).flatten().filter(is_module).collect();
    let last = built.last().context("cargo has built no module; hint: set crate-type = [\"cdylib\"] under [lib]")?;
    let is_built = |module: PathBuf| built.iter().any(|file| file.canonicalize().is_ok_and(|file| file == module));
    let named = module.display();
    let last = last.display();
    ensure!(module.canonicalize().is_ok_and(is_built), "module.file is {named}, but cargo has built {last}");
    Ok(())
}

/// Ignores errors, since the terminal may be closed.
fn note(text: &str) {
    let _ = writeln!(std::io::stderr(), "{}", printable(text));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_that_cargo_has_not_built_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let [old, new] = ["old.wasm", "new.wasm"].map(|name| dir.path().join(name));
        [&old, &new].into_iter().try_for_each(|file| std::fs::write(file, "")).unwrap();
        let messages = format!("{}\n{{}}\n", serde_json::json!({ "filenames": [new, "libnew.rlib"] }));
        check_built(&dir.path().join("./new.wasm"), &messages).unwrap();
        assert!(check_built(&old, &messages).unwrap_err().to_string().ends_with("new.wasm"));
        assert!(check_built(&new, "{}").unwrap_err().to_string().contains("cdylib"));
    }
}
