//! Checks of the project that are longer than one line of make; `cargo xtask help` lists them.
#![expect(clippy::print_stdout, clippy::print_stderr, reason = "a command prints its results")]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use anyhow::{Context, ensure};
use xtask::reference::{self, Sources};
use xtask::surface::{self, Surface};
use xtask::{Finding, Tree, lint, release, released_paths, tidy};

const USAGE: &str = "usage: cargo xtask tidy | lint | policy | surface [--write] | release COMMIT | released-paths
       cargo xtask reference [--check] --program PATH [PAGE..]

  tidy     layers, import cycles, names, leftovers, lengths, plain code, links, examples, indexes: all in crates/dev/xtask/src/tidy
  lint     ruff, mypy, shellcheck, and clippy outside the workspace, on all files but those in crates/dev/xtask/unlinted.txt
  policy   licences, bans, sources and duplicates of the dependencies, as deny.toml states them
  surface  after `make verify`: the crate tiebeam documents what its public-items.txt lists; --write updates that list
  release  writes the lists and the generated programs of testbed/releases/COMMIT from the sources as they are now

  released-paths  generates crates/tiebeam/src/node.rs from the list of the paths that releases have exposed
  reference  writes the generated pages of docs/reference, from the sources and the program `tiebeam` at PATH;
             with --check it writes nothing, and fails if a page is stale";

/// Where `scripts/setup-lints.sh` installs the linters.
const LINTERS: &str = "target/tools/lints";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let root = PathBuf::from(env!("CARGO_WORKSPACE_DIR"));

    let done = match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["tidy"] => Tree::read(&root).map(|tree| report("tidy", &tidy::check(&tree))),
        ["lint"] => run_linters(&root),
        ["policy"] => check_policy(&root),
        ["surface"] => check_surface(&root),
        ["surface", "--write"] => write_surface(&root).and_then(|()| check_surface(&root)),
        ["release", commit] => write_release(&root, commit).map(|()| true),
        ["released-paths"] => write_released_paths(&root).map(|()| true),
        ["reference", "--program", program, ref names @ ..] => write_reference(&root, program, names).map(|()| true),
        ["reference", "--check", "--program", program, ref names @ ..] => check_reference(&root, program, names),
        ["help" | "--help" | "-h"] => {
            println!("{USAGE}");
            return ExitCode::SUCCESS;
        }
        _ => {
            eprintln!("{USAGE}");
            return ExitCode::from(2);
        }
    };

    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Prints the findings and returns whether there were none.
fn report(check: &str, findings: &[Finding]) -> bool {
    for finding in findings {
        eprintln!("{finding}");
    }
    match findings.len() {
        0 => println!("{check}: all in order"),
        found => eprintln!("{check}: {found} findings"),
    }
    findings.is_empty()
}

/// Runs all linters, also after one has failed, and returns whether all passed.
fn run_linters(root: &Path) -> anyhow::Result<bool> {
    install_linters(root)?;
    let tree = Tree::read(root)?;
    let files = lint::files(&tree);

    let mut commands = Vec::new();
    let mut add = |program: PathBuf, options: &[&str], paths: &[&str]| {
        if !paths.is_empty() {
            let mut command = Command::new(program);
            command.args(options).args(paths).env("CARGO_TARGET_DIR", target_dir(root));
            commands.push(command);
        }
    };

    let linter = |name| root.join(LINTERS).join(name);
    add(linter("ruff"), &["check", "--no-cache", "--quiet"], &files.ruff);
    add(linter("shellcheck"), &["--external-sources"], &files.shellcheck);
    let cache = format!("{LINTERS}/mypy-package-cache");
    let options = ["--config-file", lint::PACKAGE_CONFIG, "--cache-dir", &cache, "--no-error-summary"];
    add(linter("mypy"), &options, &files.mypy_package);
    // One file at a time, because scripts in different folders may have the same name.
    for path in files.mypy {
        add(linter("mypy"), &["--cache-dir", &format!("{LINTERS}/mypy-cache"), "--no-error-summary"], &[path]);
    }
    for manifest in files.clippy {
        let options = ["clippy", "--all-targets", "--no-deps", "--locked", "--manifest-path", manifest];
        add("cargo".into(), &options, &["--", "-D", "warnings"]);
    }

    let mut failed = Vec::new();
    for mut command in commands {
        if !succeeds(&mut command, root)? {
            let program = Path::new(command.get_program()).file_name().unwrap_or_default();
            failed.push(program.to_string_lossy().into_owned());
        }
    }

    ensure!(failed.is_empty(), "lint: findings of {}", failed.join(", "));
    Ok(report("lint", &[]))
}

/// Checks everything in `deny.toml` but the advisories, which need the internet and change without a commit.
fn check_policy(root: &Path) -> anyhow::Result<bool> {
    install_linters(root)?;
    let mut deny = Command::new(root.join(LINTERS).join("cargo-deny"));
    deny.args(["--locked", "check", "--deny", "unmatched-skip", "--deny", "unnecessary-skip"]);
    succeeds(deny.args(["bans", "licenses", "sources"]), root)
}

fn install_linters(root: &Path) -> anyhow::Result<()> {
    ensure!(succeeds(&mut Command::new(root.join("scripts/setup-lints.sh")), root)?, "cannot install the linters");
    Ok(())
}

fn succeeds(command: &mut Command, root: &Path) -> anyhow::Result<bool> {
    let status = command.current_dir(root).status();
    Ok(status.with_context(|| format!("cannot run {}", command.get_program().display()))?.success())
}

fn check_surface(root: &Path) -> anyhow::Result<bool> {
    let surface = read_surface(root)?;
    println!("surface: {} documented items", surface.names().count());
    let list =
        fs::read_to_string(root.join(surface::LIST)).with_context(|| format!("cannot read {}", surface::LIST))?;
    let passed = report("surface", &surface.check(&list));
    if !passed {
        eprintln!("hint: after an intended change, run `cargo xtask surface --write`");
    }
    Ok(passed)
}

fn write_surface(root: &Path) -> anyhow::Result<()> {
    let list: String = read_surface(root)?.names().flat_map(|name| [name, "\n"]).collect();
    fs::write(root.join(surface::LIST), list).with_context(|| format!("cannot write {}", surface::LIST))
}

fn read_surface(root: &Path) -> anyhow::Result<Surface> {
    let docs = target_dir(root).join("doc");
    // Rustdoc links only to crates that have a folder, and without links no unexported type would be found.
    let is_complete = docs.join(surface::START).exists() && docs.join("tiebeam_node").exists();
    ensure!(is_complete, "{} lacks the workspace's documentation: run `make doc`", docs.display());
    Ok(Surface::read(|page| fs::read_to_string(docs.join(page)).ok()))
}

fn write_release(root: &Path, commit: &str) -> anyhow::Result<()> {
    let folder = root.join(release::FOLDER).join(commit);
    ensure!(!folder.join(release::ITEMS).exists(), "{commit} has its files already, and they are never changed");
    fs::create_dir_all(folder.join("programs")).with_context(|| format!("cannot create {}", folder.display()))?;

    let tree = Tree::read(root)?;
    for (name, text) in release::files(&tree) {
        fs::write(folder.join(name), text).with_context(|| format!("cannot write {name} in {}", folder.display()))?;
    }

    let list = released_paths::extended_list(&tree);
    fs::write(root.join(released_paths::LIST), list).with_context(|| format!("cannot write {}", released_paths::LIST))
}

fn write_released_paths(root: &Path) -> anyhow::Result<()> {
    let text = released_paths::node_module(&Tree::read(root)?);
    let path = released_paths::NODE_MODULE;
    fs::write(root.join(path), text).with_context(|| format!("cannot write {path}"))
}

fn write_reference(root: &Path, program: &str, names: &[&str]) -> anyhow::Result<()> {
    let tree = Tree::read(root)?;
    let program = find_program(program)?;
    let sources = Sources { tree: &tree, program: &program };

    for page in reference::pages(names)? {
        let path = page.path();
        let text = page.generate(&sources)?;
        // Some pages are compiled into tests, which cargo would build again after any write.
        if tree.text(&path) != Some(&text) {
            fs::write(root.join(&path), text).with_context(|| format!("cannot write {path}"))?;
            println!("reference: wrote {path}");
        }
    }
    Ok(())
}

fn check_reference(root: &Path, program: &str, names: &[&str]) -> anyhow::Result<bool> {
    let tree = Tree::read(root)?;
    let program = find_program(program)?;
    let sources = Sources { tree: &tree, program: &program };

    let mut findings = Vec::new();
    for page in reference::pages(names)? {
        findings.extend(page.check(&sources)?);
    }

    let passed = report("reference", &findings);
    if !passed {
        eprintln!("hint: run `make reference`; to change a page, change the code that its first line names");
    }
    Ok(passed)
}

/// Returns an absolute path, because the program runs in other folders.
fn find_program(path: &str) -> anyhow::Result<PathBuf> {
    std::path::absolute(path).with_context(|| format!("cannot find the program {path}"))
}

fn target_dir(root: &Path) -> PathBuf {
    root.join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
}
