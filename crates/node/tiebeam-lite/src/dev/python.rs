//! Lets deployed programs use the virtual environment of Python into which pip has installed this command.

use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result};

use super::note;

/// Runs this command again with its environment first on the `PATH`, which nodes and their programs inherit. Returns
/// if there is no such environment, or if it is first already.
pub(super) fn activate_environment(program: &Path) -> Result<()> {
    let Some(bin) = program.parent() else { return Ok(()) };
    let path = std::env::var_os("PATH").unwrap_or_default();
    let is_first = std::env::split_paths(&path).next().is_some_and(|first| first == bin);
    if is_first || !bin.parent().is_some_and(is_environment_with_package) {
        return Ok(());
    }

    let mut folders = vec![bin.to_owned()];
    folders.extend(std::env::split_paths(&path).filter(|_| !path.is_empty()));
    let path = std::env::join_paths(folders).with_context(|| format!("{} can't be put on the PATH", bin.display()))?;

    note(&format!("deployed programs find their commands in {} first", bin.display()));
    // A process can't change its own variables without unsafe code.
    let error = Command::new(program).args(std::env::args_os().skip(1)).env("PATH", path).exec();
    Err(error).with_context(|| format!("{} can't be run", program.display()))
}

/// An environment with the command alone, as pipx makes it, must not hide the Python that has the package `tiebeam`.
fn is_environment_with_package(root: &Path) -> bool {
    let entries = |folder: &Path| folder.read_dir().into_iter().flatten().flatten();
    let mut installed = entries(&root.join("lib")).flat_map(|python| entries(&python.path().join("site-packages")));
    // Each installation, even an editable one, has the folder `tiebeam-VERSION.dist-info`.
    root.join("pyvenv.cfg").is_file()
        && installed.any(|entry| entry.file_name().to_string_lossy().starts_with("tiebeam-"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_virtual_environment_with_the_package_is_used() {
        let root = tempfile::tempdir().unwrap();
        let packages = root.path().join("lib/python3.11/site-packages");
        std::fs::write(root.path().join("pyvenv.cfg"), "").unwrap();
        std::fs::create_dir_all(packages.join("tiebeam_cli-1.0.0.dist-info")).unwrap();
        assert!(!is_environment_with_package(root.path()));

        std::fs::create_dir(packages.join("tiebeam-1.0.0.dist-info")).unwrap();
        assert!(is_environment_with_package(root.path()));

        std::fs::remove_file(root.path().join("pyvenv.cfg")).unwrap();
        assert!(!is_environment_with_package(root.path()));
    }
}
