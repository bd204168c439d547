//! `tiebeam new`: writes a small application from the templates of this crate.

mod library;
mod vendor;

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use clap::{Args, ValueEnum};

use self::library::Library;
use crate::context::{self, LOCAL};
use crate::output::{stdout, warn};

/// The longest name. The names of the application's resources add a suffix to it.
const NAME_BYTES_MAX: usize = 40;

const PYTHON: &[(&str, &str)] = &[
    (".gitignore", include_str!("../templates/python/gitignore")),
    ("README.md", include_str!("../templates/python/README.md.in")),
    ("app.py", include_str!("../templates/python/app.py")),
    ("test_app.py", include_str!("../templates/python/test_app.py.in")),
    ("tiebeam.toml", include_str!("../templates/python/tiebeam.toml.in")),
];

const YAML: &[(&str, &str)] = &[
    (".gitignore", include_str!("../templates/gitignore")),
    ("README.md", include_str!("../templates/yaml/README.md.in")),
    ("order.asl.yaml", include_str!("../templates/yaml/order.asl.yaml.in")),
    ("test_order.py", include_str!("../templates/yaml/test_order.py.in")),
    ("tiebeam.toml", include_str!("../templates/yaml/tiebeam.toml.in")),
    ("worker.py", include_str!("../templates/yaml/worker.py")),
];

const RUST: &[(&str, &str)] = &[
    (".gitignore", include_str!("../templates/gitignore")),
    ("Cargo.toml", include_str!("../templates/rust/Cargo.toml.in")),
    ("README.md", include_str!("../templates/rust/README.md.in")),
    ("src/main.rs", include_str!("../templates/rust/main.rs.in")),
    ("tiebeam.toml", include_str!("../templates/rust/tiebeam.toml.in")),
];

/// The arguments of `tiebeam new`.
#[derive(Debug, Args)]
pub struct NewArgs {
    /// The directory to create. Its name, of lower-case letters, digits and hyphens, is that of the application.
    #[arg(value_name = "NAME")]
    dir: PathBuf,
    /// The language of the workflow. With yaml, it is a definition that calls a worker in plain Python. Default:
    /// python if python3 has the package tiebeam, and otherwise yaml.
    #[arg(long, value_enum)]
    language: Option<Language>,
    /// For Rust, a clone of Tiebeam's repository or its Git URL. Default: the version on crates.io if this command is
    /// a published release, and otherwise a copy of its sources in the project.
    #[arg(long, value_name = "DIR_OR_URL")]
    source: Option<String>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Language {
    Python,
    Rust,
    Yaml,
}

impl Language {
    /// Chooses an application that runs on this machine as it is.
    fn installed() -> Self {
        if has_python_package() { Self::Python } else { Self::Yaml }
    }

    fn templates(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Python => PYTHON,
            Self::Rust => RUST,
            Self::Yaml => YAML,
        }
    }
}

/// An application that has been written.
#[derive(Debug)]
struct Created<'a> {
    name: &'a str,
    language: Language,
    /// Where an application in Rust gets the crate `tiebeam`.
    library: Option<Library>,
}

/// Runs `tiebeam new`.
pub fn run(args: &NewArgs) -> Result<()> {
    let Created { name, language, library } = create(args)?;
    let dir = args.dir.display();
    let test = match language {
        Language::Python => "pytest",
        Language::Rust => "cargo test && cargo build",
        Language::Yaml => "python3 -m unittest",
    };

    let mut out = stdout();
    writeln!(out, "application {name} is in {dir}. Start tiebeam dev, and run this in another terminal:\n")?;
    writeln!(out, "  cd {dir}\n  {test}\n  tiebeam apply .")?;
    writeln!(out, r#"  echo '{{"item": "pear", "count": 3}}' | tiebeam topic produce {name}-orders"#)?;
    writeln!(out, "  tiebeam workflow list")?;
    if let Some(library) = library {
        writeln!(out, "\n{}", library.describe())?;
    }
    match (language, args.language) {
        (Language::Python, _) => writeln!(out, "\nBoth terminals need a Python with the package tiebeam[dev].")?,
        (Language::Yaml, None) => {
            writeln!(out, "\nIts workflow is in YAML. For one in Python, first install the package tiebeam[dev].")?;
        }
        _ => {}
    }

    if let Ok(Some(current)) = context::current()
        && current != LOCAL
    {
        warn(&format!("these commands would ask the cluster {current}; hint: tiebeam context use {LOCAL}"));
    }
    Ok(())
}

/// Writes the application.
fn create(NewArgs { dir, language, source }: &NewArgs) -> Result<Created<'_>> {
    let name = dir.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let is_plain = name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-');
    let has_plain_ends = name.starts_with(char::is_alphabetic) && !name.ends_with('-');
    ensure!(
        is_plain && has_plain_ends && name.len() <= NAME_BYTES_MAX,
        "{dir:?} can't name an application: expected up to {NAME_BYTES_MAX} lower-case letters, digits and inner \
         hyphens, with a letter first"
    );
    ensure!(!dir.exists(), "{} exists; hint: choose another name", dir.display());

    let language = language.unwrap_or_else(Language::installed);
    let library = match language {
        Language::Rust => Some(Library::choose(source.as_deref())?),
        Language::Python | Language::Yaml => {
            ensure!(source.is_none(), "--source is only for --language rust");
            None
        }
    };

    let files = fill_templates(name, language, library.as_ref());
    write_all(dir, &files, library.as_ref()).with_context(|| format!("{} can't be written", dir.display()))?;
    Ok(Created { name, language, library })
}

/// Asks the Python beside this command, as in a virtual environment, and the one on the `PATH`.
fn has_python_package() -> bool {
    let beside = std::env::current_exe().map(|command| command.with_file_name("python3"));
    beside.into_iter().chain([PathBuf::from("python3")]).any(|python| {
        let mut command = Command::new(python);
        // `-P` keeps the files of the current directory from being imported.
        command.args(["-P", "-c", "from tiebeam import App"]);
        command.output().is_ok_and(|output| output.status.success())
    })
}

/// Returns the paths and texts of the application's own files. Only an application in Rust has a library.
fn fill_templates(name: &str, language: Language, library: Option<&Library>) -> Vec<(&'static str, String)> {
    let mut files = Vec::new();
    for (path, template) in language.templates() {
        let mut text = template.replace("{{name}}", name);
        if let Some(library) = library {
            text = text.replace("{{origin}}", &library.describe()).replace("{{source}}", &library.dependency());
        }
        files.push((*path, text));
    }
    files
}

/// Writes into a temporary directory first, so that a failure leaves no half of an application.
fn write_all(dir: &Path, files: &[(&str, String)], library: Option<&Library>) -> Result<()> {
    let dir = std::path::absolute(dir)?;
    let parent = dir.parent().unwrap_or(&dir);
    std::fs::create_dir_all(parent)?;
    let temporary = tempfile::tempdir_in(parent)?;
    let draft = temporary.path().join("application");

    for (path, text) in files {
        let path = draft.join(path);
        std::fs::create_dir_all(path.parent().unwrap_or(&draft))?;
        std::fs::write(path, text)?;
    }
    if let Some(library) = library {
        library.write_into(&draft)?;
    }

    std::fs::rename(draft, dir)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rust_application_names_its_source_and_is_never_overwritten() {
        let parent = tempfile::tempdir().unwrap();
        let source = Some("https://git.example/tiebeam".to_owned());
        let args = NewArgs { dir: parent.path().join("shop"), language: Some(Language::Rust), source };
        assert_eq!(create(&args).unwrap().name, "shop");
        let read = |file: &str| std::fs::read_to_string(args.dir.join(file)).unwrap().parse::<toml::Table>().unwrap();
        assert_eq!(read("Cargo.toml")["dependencies"]["tiebeam"]["git"].as_str(), args.source.as_deref());
        assert_eq!(read("tiebeam.toml")["application"].as_str(), Some("shop"));
        assert!(create(&args).unwrap_err().to_string().contains("exists"));
    }

    #[test]
    fn repository_behind_ssh_is_fetched_by_git_itself() {
        let parent = tempfile::tempdir().unwrap();
        let source = Some("git@git.example:a/tiebeam.git".to_owned());
        let args = NewArgs { dir: parent.path().join("shop"), language: Some(Language::Rust), source };
        create(&args).unwrap();

        let config = std::fs::read_to_string(args.dir.join(".cargo/config.toml")).unwrap();
        assert_eq!(config.parse::<toml::Table>().unwrap()["net"]["git-fetch-with-cli"].as_bool(), Some(true));
    }

    #[test]
    fn incomplete_sources_leave_nothing_behind() {
        let sources = tempfile::tempdir().unwrap();
        std::fs::write(sources.path().join("Cargo.toml"), "[workspace]").unwrap();
        let library = Library::Vendored(sources.path().to_owned());
        let files = fill_templates("shop", Language::Rust, Some(&library));

        let parent = tempfile::tempdir().unwrap();
        let error = write_all(&parent.path().join("shop"), &files, Some(&library)).unwrap_err();
        assert!(error.to_string().ends_with("crates/tiebeam/Cargo.toml can't be read"), "{error}");
        assert_eq!(parent.path().read_dir().unwrap().count(), 0);
    }

    #[test]
    fn invalid_name_writes_nothing() {
        let parent = tempfile::tempdir().unwrap();
        for name in ["Shop", "my shop", "a.b", "1st", "shop-", "ä", &"a".repeat(NAME_BYTES_MAX + 1)] {
            let args = NewArgs { dir: parent.path().join(name), language: None, source: None };
            assert!(create(&args).unwrap_err().to_string().contains("can't name an application"), "{name}");
        }
        assert_eq!(parent.path().read_dir().unwrap().count(), 0);
    }
}
