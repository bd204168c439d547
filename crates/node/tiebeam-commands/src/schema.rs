//! `tiebeam schema`: registers, shows, checks, imports and deletes the schemas of records.

mod import;
pub(crate) mod registry;
mod source;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, Result, ensure};
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand, ValueEnum};
use http::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tiebeam_net::input;

use self::import::ImportArgs;
use self::registry::{Registry, segment, version_path, versions_path};
use crate::application::{apply_file, declares};
use crate::arguments::parse_json;
use crate::dependents::warn_of_dependents;
use crate::http::{Address, Node, exit_code};
use crate::output::{Output, report, show};
use crate::spec_file;

/// The arguments of `tiebeam schema`.
#[derive(Debug, Args)]
pub struct SchemaArgs {
    #[command(flatten)]
    node: Address,
    /// A table for people, or JSON, one object a line.
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(subcommand)]
    command: SchemaCommand,
}

#[derive(Debug, Subcommand)]
enum SchemaCommand {
    /// Print the latest version of each subject, or all versions of one.
    #[command(after_help = "Example: tiebeam schema list orders-value")]
    List {
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        subject: Option<String>,
    },
    /// Print the text of a schema.
    #[command(after_help = "Example: tiebeam schema show orders-value --version 2")]
    Show {
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        subject: String,
        /// Its version. Default: the latest.
        #[arg(long)]
        version: Option<u32>,
    },
    /// Register a schema as the next version of a subject, unless the subject has it already.
    #[command(after_help = "Example: tiebeam schema apply order.proto --subject orders-value")]
    Apply(Draft),
    /// Exit with 1 if a subject would refuse a schema, and name the conflicts.
    #[command(after_help = "Example: tiebeam schema check order.proto --subject orders-value")]
    Check(Draft),
    /// Print or set the level of compatibility that new versions must meet.
    #[command(after_help = "Example: tiebeam schema compatibility orders-value --set full")]
    Compatibility {
        /// The subject. Default: all subjects without a level of their own.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        subject: Option<String>,
        /// The new level: backward, forward or full, each also with -transitive, or none.
        #[arg(long, value_name = "LEVEL")]
        set: Option<String>,
    },
    /// Copy all subjects of another registry, with their ids, versions and levels of compatibility.
    #[command(after_help = "Example: tiebeam schema import http://schemas.example:8081")]
    Import(ImportArgs),
    /// Print or set the mode, which says whether versions are registered, imported or refused.
    #[command(after_help = "Example: tiebeam schema mode --set readonly")]
    Mode {
        /// The subject. Default: all subjects without a mode of their own.
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        subject: Option<String>,
        /// The new mode: readwrite, readonly or import.
        #[arg(long, value_name = "MODE")]
        set: Option<String>,
    },
    /// Mark the versions of a subject as deleted. Their records stay readable.
    #[command(after_help = "Example: tiebeam schema delete orders-value --version 1")]
    Delete {
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        subject: String,
        /// Only this version.
        #[arg(long)]
        version: Option<u32>,
        /// Remove versions that are already marked as deleted.
        #[arg(long)]
        permanent: bool,
    },
}

#[derive(Debug, Args)]
struct Draft {
    /// An .avsc file, a .proto file or a JSON Schema; - for standard input.
    file: PathBuf,
    /// The subject: TOPIC-value for the values of a topic, and TOPIC-key for its keys. A file of tiebeam apply needs none.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    subject: Option<String>,
    /// A file that the schema imports, and where it is registered; may be repeated.
    #[arg(long, value_name = "NAME=SUBJECT:VERSION", value_parser = parse_reference)]
    reference: Vec<Value>,
    /// The language of the schema. Default: what the file's name and content show.
    #[arg(long, value_enum)]
    format: Option<Format>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "UPPERCASE")]
enum Format {
    Avro,
    Json,
    Protobuf,
}

/// A version of a subject, without its text.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Version {
    subject: String,
    version: u32,
    id: u32,
    schema_type: String,
}

/// Runs `tiebeam schema`.
pub fn run(args: SchemaArgs) -> Result<ExitCode> {
    exit_code(execute(&args.node.node()?, args.command, args.output))
}

fn execute(node: &Node, command: SchemaCommand, output: Output) -> Result<()> {
    let registry = Registry(node);
    match command {
        SchemaCommand::List { subject } => print(output, &list(&registry, subject.as_deref())?),
        SchemaCommand::Show { subject, version } => {
            let schema: Value = registry.get(&version_path(&subject, version))?;
            report(output, &schema, schema["schema"].as_str().unwrap_or_default().trim_end())
        }
        SchemaCommand::Apply(Draft { file, subject: None, reference, format: None })
            if reference.is_empty() && declares(&file, "schemas") =>
        {
            apply_file(node, "schemas", file, output)
        }
        SchemaCommand::Apply(draft) => {
            let registered = registry.call(Method::POST, &versions_path(draft.subject()?), Some(&draft.read()?))?;
            print(output, &[serde_json::from_value(registered)?])
        }
        SchemaCommand::Check(draft) => {
            let subject = draft.subject()?;
            let path = format!("/compatibility{}", versions_path(subject));
            let verdict = registry.call(Method::POST, &path, Some(&draft.read()?))?;
            let conflicts = Vec::<String>::deserialize(&verdict["messages"])?;
            ensure!(conflicts.is_empty(), "the schema conflicts with {subject}:\n  {}", conflicts.join("\n  "));
            report(output, &verdict, &format!("the schema is compatible with {subject}"))
        }
        SchemaCommand::Compatibility { subject, set } => {
            let path = subject.map_or_else(|| "/config".to_owned(), |subject| format!("/config/{}", segment(&subject)));
            if let Some(level) = set {
                let level = level.to_uppercase().replace('-', "_");
                registry.call(Method::PUT, &path, Some(&json!({ "compatibility": level })))?;
            }

            let config: Value = registry.get(&format!("{path}?defaultToGlobal=true"))?;
            report(output, &config, config["compatibilityLevel"].as_str().unwrap_or_default())
        }
        SchemaCommand::Import(args) => {
            let imported = import::run(&registry, &args)?;
            let text = format!("imported subjects: {}, versions: {}", imported.subjects, imported.versions);
            report(output, &json!(imported), &text)
        }
        SchemaCommand::Mode { subject, set } => {
            let path = subject.map_or_else(|| "/mode".to_owned(), |subject| format!("/mode/{}", segment(&subject)));
            let answer = match set {
                Some(mode) => {
                    registry.call(Method::PUT, &format!("{path}?force=true"), Some(&json!({ "mode": mode })))?
                }
                None => registry.get::<Value>(&format!("{path}?defaultToGlobal=true"))?,
            };
            report(output, &answer, answer["mode"].as_str().unwrap_or_default())
        }
        SchemaCommand::Delete { subject, version, permanent } => {
            let (path, text) = match version {
                Some(number) => (version_path(&subject, version), format!("version {number} of {subject} is deleted")),
                None => (format!("/subjects/{}", segment(&subject)), format!("subject {subject} is deleted")),
            };
            registry.call(Method::DELETE, &format!("{path}?permanent={permanent}"), None)?;

            if version.is_none() {
                warn_of_dependents(node, "schemas", &subject);
            }
            report(output, &json!({ "deleted": subject, "version": version }), &text)
        }
    }
}

impl Draft {
    fn subject(&self) -> Result<&str> {
        self.subject.as_deref().context("the schema needs a subject; hint: --subject TOPIC-value")
    }

    /// Returns the body of a request for this schema.
    fn read(&self) -> Result<Value> {
        spec_file::read(&self.file, "schema", |bytes| {
            let text = input::text(bytes)?;
            ensure!(!input::value(&text).is_empty(), "it is empty");
            let format = self.format.unwrap_or_else(|| Format::detect(&self.file, &text));
            if format != Format::Protobuf {
                parse_json::<Value>(&text)?;
            }
            Ok(json!({ "schemaType": format, "schema": text, "references": self.reference }))
        })
    }
}

impl Format {
    fn detect(file: &Path, text: &str) -> Self {
        let extension = file.extension().unwrap_or_default().to_ascii_lowercase();
        let text = input::value(text);
        let json = serde_json::from_str::<Value>(text).unwrap_or_default();
        // No JSON Schema is a string or a list, or has one of these types.
        let is_named = matches!(json["type"].as_str(), Some("record" | "enum" | "fixed"));
        if extension == "avsc" || is_named || json.is_string() || json.is_array() {
            Self::Avro
        } else if extension == "json" || text.starts_with('{') {
            Self::Json
        } else {
            Self::Protobuf
        }
    }
}

fn parse_reference(text: &str) -> Result<Value> {
    let expected = "expected NAME=SUBJECT:VERSION, such as money.proto=money:1";
    let (name, registered) = text.split_once('=').context(expected)?;
    let (subject, version) = registered.rsplit_once(':').context(expected)?;
    let version = version.parse::<u32>().context(expected)?;
    Ok(json!({ "name": name, "subject": subject, "version": version }))
}

fn list(registry: &Registry<'_>, subject: Option<&str>) -> Result<Vec<Version>> {
    if let Some(subject) = subject {
        let numbers: Vec<u32> = registry.get(&versions_path(subject))?;
        return numbers.into_iter().map(|number| registry.get(&version_path(subject, Some(number)))).collect();
    }
    let subjects: Vec<String> = registry.get("/subjects")?;
    subjects.iter().map(|subject| registry.get(&version_path(subject, None))).collect()
}

fn print(output: Output, versions: &[Version]) -> Result<()> {
    show(output, &["subject", "version", "id", "type"], versions, |Version { subject, version, id, schema_type }| {
        [subject.clone(), version.to_string(), id.to_string(), schema_type.clone()]
    })
}
