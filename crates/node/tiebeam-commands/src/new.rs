//! `tiebeam new`: writes a small application from the templates of this crate.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use clap::{Args, ValueEnum};

use crate::context::{self, LOCAL};
use crate::output::{stdout, warn};

/// The longest name. The names of the application's resources add a suffix to it.
const NAME_BYTES_MAX: usize = 40;

const PYTHON: &[(&str, &str)] = &[
    (".gitignore", include_str!("../templates/gitignore")),
    ("README.md", include_str!("../templates/python/README.md.in")),
    ("order.asl.yaml", include_str!("../templates/python/order.asl.yaml.in")),
    ("test_order.py", include_str!("../templates/python/test_order.py.in")),
    ("tiebeam.toml", include_str!("../templates/python/tiebeam.toml.in")),
    ("worker.py", include_str!("../templates/python/worker.py")),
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
    /// With python, the application is a workflow definition and a worker, and needs no compiler.
    #[arg(long, value_enum, default_value_t = Language::Python)]
    language: Language,
    /// For Rust, a clone of Tiebeam's repository or its Git URL. Default: the clone in which this command was built.
    #[arg(long, value_name = "DIR_OR_URL")]
    source: Option<String>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Language {
    Python,
    Rust,
}

/// Runs `tiebeam new`.
pub fn run(args: &NewArgs) -> Result<()> {
    let name = create(args)?;
    let dir = args.dir.display();
    let test = match args.language {
        Language::Python => "python3 -m unittest",
        Language::Rust => "cargo test && cargo build",
    };
    let mut out = stdout();
    writeln!(out, "application {name} is in {dir}. Start tiebeam dev, and run this in another terminal:\n")?;
    writeln!(out, "  cd {dir}\n  {test}\n  tiebeam apply .")?;
    writeln!(out, r#"  echo '{{"item": "pear", "count": 3}}' | tiebeam topic produce {name}-orders"#)?;
    writeln!(out, "  tiebeam workflow list")?;
    if let Ok(Some(current)) = context::current()
        && current != LOCAL
    {
        warn(&format!("these commands would ask the cluster {current}; hint: tiebeam context use {LOCAL}"));
    }
    Ok(())
}

/// Writes the application, and returns its name.
fn create(NewArgs { dir, language, source }: &NewArgs) -> Result<&str> {
    let name = dir.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let is_plain = name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-');
    let has_plain_ends = name.starts_with(char::is_alphabetic) && !name.ends_with('-');
    ensure!(
        is_plain && has_plain_ends && name.len() <= NAME_BYTES_MAX,
        "{dir:?} can't name an application: expected up to {NAME_BYTES_MAX} lower-case letters, digits and inner \
         hyphens, with a letter first"
    );
    ensure!(!dir.exists(), "{} exists; hint: choose another name", dir.display());

    let (templates, source) = match language {
        Language::Rust => (RUST, dependency(source.as_deref())?),
        Language::Python => {
            ensure!(source.is_none(), "--source is only for --language rust");
            (PYTHON, String::new())
        }
    };

    let fill = |template: &str| template.replace("{{name}}", name).replace("{{source}}", &source);
    let files: Vec<_> = templates.iter().map(|(path, template)| (*path, fill(template))).collect();
    write_all(dir, &files).with_context(|| format!("{} can't be written", dir.display()))?;
    Ok(name)
}

/// Returns the key and value with which a manifest finds the crate `tiebeam`.
fn dependency(source: Option<&str>) -> Result<String> {
    let repository = match source {
        Some(url) if url.contains("://") => return Ok(format!("git = {}", toml::Value::from(url))),
        Some(dir) => Path::new(dir),
        None => Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(3).context("--source is missing")?,
    };
    let path = repository.join("crates/tiebeam").canonicalize().with_context(|| {
        format!("{} is no clone of Tiebeam; hint: name one, or its URL, with --source", repository.display())
    })?;
    Ok(format!("path = {}", toml::Value::from(path.display().to_string())))
}

/// Writes into a temporary directory first, so that a failure leaves no half of an application.
fn write_all(dir: &Path, files: &[(&str, String)]) -> std::io::Result<()> {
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
    std::fs::rename(draft, dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rust_application_names_its_source_and_is_never_overwritten() {
        let parent = tempfile::tempdir().unwrap();
        let source = Some("https://git.example/tiebeam".to_owned());
        let args = NewArgs { dir: parent.path().join("shop"), language: Language::Rust, source };
        assert_eq!(create(&args).unwrap(), "shop");
        let read = |file: &str| std::fs::read_to_string(args.dir.join(file)).unwrap().parse::<toml::Table>().unwrap();
        assert_eq!(read("Cargo.toml")["dependencies"]["tiebeam"]["git"].as_str(), args.source.as_deref());
        assert_eq!(read("tiebeam.toml")["application"].as_str(), Some("shop"));
        assert!(create(&args).unwrap_err().to_string().contains("exists"));
    }

    #[test]
    fn invalid_name_writes_nothing() {
        let parent = tempfile::tempdir().unwrap();
        for name in ["Shop", "my shop", "a.b", "1st", "shop-", "ä", &"a".repeat(NAME_BYTES_MAX + 1)] {
            let args = NewArgs { dir: parent.path().join(name), language: Language::Python, source: None };
            assert!(create(&args).unwrap_err().to_string().contains("can't name an application"), "{name}");
        }
        assert_eq!(parent.path().read_dir().unwrap().count(), 0);
    }
}
