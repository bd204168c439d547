//! The page of configuration keys, from the struct `Config` and the structs of its sections.
//!
//! The first paragraph of a field's doc comment goes into the table of its section, and any others follow the table.
//! A first paragraph that ends with `Required.` marks a key without a default.

mod defaults;

use anyhow::{Context, bail, ensure};
use syn::{Attribute, Field, File, Item, ItemStruct};
use toml::Value;

use self::defaults::{default_of, type_name};
use super::markdown::{Markdown, link_to_heading};
use super::rustdoc;
use super::sources::Sources;
use crate::Tree;

const CONFIG: &str = "crates/node/tiebeam-node/src/config.rs";

const INTRODUCTION: &str = "\
# Configuration

A node reads one TOML file, as in `tiebeam node run --config core.toml`. [`configs/`](../../configs) has examples.
A variable such as `TIEBEAM_NODE_ID` overrides the key `node.id`. [Conventions](conventions.md) explains these variables, and which keys change without a restart.";

struct Section {
    /// Such as `[node]`.
    heading: String,
    description: String,
    keys: Vec<Key>,
}

struct Key {
    /// Such as `node.id`.
    name: String,
    description: String,
    default: Option<Value>,
}

pub(super) fn render(sources: &Sources<'_>) -> anyhow::Result<String> {
    let file = syn::parse_file(sources.tree.text(CONFIG).with_context(|| format!("{CONFIG} is missing"))?)?;
    let config = find_struct(&file, "Config")?;
    let sections = config.fields.iter().map(|field| read_section(sources.tree, field));
    let sections = sections.collect::<anyhow::Result<Vec<_>>>()?;

    let mut page = Markdown::default();
    page.add(INTRODUCTION);
    let link = |section: &Section| link_to_heading(&format!("`{}`", section.heading), &section.heading);
    page.add(format!("Sections: {}.", sections.iter().map(link).collect::<Vec<_>>().join(", ")));

    for section in &sections {
        add_section(&mut page, section);
    }
    Ok(page.finish())
}

/// Reads the section that a field of `Config` holds.
fn read_section(tree: &Tree, section: &Field) -> anyhow::Result<Section> {
    let name = field_name(section);
    let struct_name = type_name(&section.ty);
    if struct_name == "BTreeMap" {
        let description = rustdoc::comment(&section.attrs);
        return Ok(Section { heading: format!("[{name}.NAME]"), description, keys: Vec::new() });
    }

    let file = file_with_struct(tree, &struct_name)?;
    let definition = find_struct(&file, &struct_name)?;
    let mut keys = Vec::new();
    for field in key_fields(&file, definition)? {
        let name = format!("{name}.{}", field_name(field));
        let description = rustdoc::comment(&field.attrs);
        ensure!(!description.is_empty(), "the field of {name} needs a doc comment");
        let default = default_of(&file, &struct_name, field);
        let default = default.with_context(|| format!("cannot read the default of {name}"))?;
        keys.push(Key { name, description, default });
    }
    Ok(Section { heading: format!("[{name}]"), description: rustdoc::comment(&definition.attrs), keys })
}

/// Returns the fields that a file can set. With `#[serde(from = "Keys")]`, those that only `Keys` has count too.
fn key_fields<'a>(file: &'a File, definition: &'a ItemStruct) -> anyhow::Result<Vec<&'a Field>> {
    let mut fields: Vec<&Field> = definition.fields.iter().collect();
    if let Some(keys) = serde_option(&definition.attrs, "from") {
        let is_extra = |key: &&Field| definition.fields.iter().all(|field| field.ident != key.ident);
        fields.extend(find_struct(file, &keys)?.fields.iter().filter(is_extra));
    }
    fields.retain(|field| serde_option(&field.attrs, "skip").is_none());
    Ok(fields)
}

/// Returns the value of an option in `#[serde(..)]`, which is empty for a flag.
fn serde_option(attributes: &[Attribute], wanted: &str) -> Option<String> {
    let mut serde = attributes.iter().filter(|attribute| attribute.path().is_ident("serde"));
    serde.find_map(|attribute| {
        let options = attribute.meta.require_list().ok()?.tokens.to_string();
        let mut options = options.split(',').map(|option| option.split_once('=').unwrap_or((option, "")));
        let (_, value) = options.find(|(name, _)| name.trim() == wanted)?;
        Some(value.trim().trim_matches('"').to_owned())
    })
}

fn file_with_struct(tree: &Tree, name: &str) -> anyhow::Result<File> {
    let start = format!("\npub struct {name} {{");
    // A frozen copy of a section lacks its later keys.
    let is_current = |path: &str| path.starts_with("crates/") && !path.contains("/deprecated/");
    let files = tree.sources().filter(|(path, text)| is_current(path) && text.contains(&start));
    match files.collect::<Vec<_>>()[..] {
        [(path, text)] => syn::parse_file(text).with_context(|| format!("cannot parse {path}")),
        ref files => bail!("expected one public struct {name}, found {}", files.len()),
    }
}

fn find_struct<'a>(file: &'a File, name: &str) -> anyhow::Result<&'a ItemStruct> {
    let found = file.items.iter().find_map(|item| match item {
        Item::Struct(definition) if definition.ident == name => Some(definition),
        _ => None,
    });
    found.with_context(|| format!("cannot find the struct {name}"))
}

fn field_name(field: &Field) -> String {
    field.ident.as_ref().map(ToString::to_string).unwrap_or_default()
}

fn add_section(page: &mut Markdown, section: &Section) {
    page.add(format!("## `{}`", section.heading));
    page.add(&section.description);
    page.add_table(["Key", "Default", "Description"], &section.keys.iter().map(key_row).collect::<Vec<_>>());

    for key in &section.keys {
        if let Some((_, details)) = key.description.split_once("\n\n") {
            page.add(format!("### `{}`", key.name));
            page.add(details);
        }
    }
}

fn key_row(key: &Key) -> [String; 3] {
    let (summary, details) = key.description.split_once("\n\n").unwrap_or((&key.description, ""));
    let default = match &key.default {
        _ if summary.ends_with("Required.") => "required".to_owned(),
        Some(Value::Integer(number)) => format!("`{}`", with_separators(*number)),
        Some(value) => format!("`{value}`"),
        None => "none".to_owned(),
    };

    let mut description = summary.trim_end_matches("Required.").to_owned();
    if !details.is_empty() {
        description = format!("{description} See {}.", link_to_heading("below", &key.name));
    }
    [format!("`{}`", key.name), default, description]
}

/// Groups the digits of a large number as TOML allows.
fn with_separators(number: i64) -> String {
    if number < 1_000 {
        number.to_string()
    } else {
        format!("{}_{:03}", with_separators(number / 1_000), number % 1_000)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn render_section(source: &str) -> anyhow::Result<String> {
        let tree = Tree::of(&[(CONFIG, "struct Config { a: A }"), ("crates/a/src/lib.rs", source)]);
        let page = render(&Sources { tree: &tree, program: Path::new("") })?;
        Ok(page.split_once("## `[a]`\n\n").unwrap().1.to_owned())
    }

    #[test]
    fn keys_have_their_doc_comments_and_the_defaults_of_the_code() {
        let source = r#"
/// The section.
pub struct A {
    /// The id.
    /// Required.
    id: u64,
    /// The [size](Self::size).
    ///
    /// More about it.
    bytes: u64,
    /// The address.
    http: SocketAddr,
    /// The name.
    name: String,
    #[serde(skip)]
    internal: u8,
}
impl Default for A {
    fn default() -> Self {
        let http = (Ipv4Addr::LOCALHOST, 4000).into();
        Self { id: 0, bytes: 2 * 4 << 20, http, name: String::new(), internal: 1 }
    }
}"#;
        let expected = r#"The section.

| Key | Default | Description |
|---|---|---|
| `a.id` | required | The id. |
| `a.bytes` | `8_388_608` | The size. See [below](#abytes). |
| `a.http` | `"127.0.0.1:4000"` | The address. |
| `a.name` | none | The name. |

### `a.bytes`

More about it."#;
        assert_eq!(render_section(source).unwrap(), expected);
    }

    #[test]
    fn derived_defaults_and_keys_without_a_field_are_found() {
        let source = r#"
#[serde(from = "Keys", into = "Keys")]
pub struct A {
    /// The format.
    format: Format,
}
struct Keys {
    format: Format,
    /// A flag.
    flag: bool,
}
enum Format { Json, #[default] Text }"#;
        let rows = "| `a.format` | `\"text\"` | The format. |\n| `a.flag` | `false` | A flag. |";
        assert!(render_section(source).unwrap().ends_with(rows));
    }

    #[test]
    fn key_without_a_comment_or_a_readable_default_is_an_error() {
        let error = |source| format!("{:#}", render_section(source).unwrap_err());
        assert_eq!(error("\npub struct A { b: u8 }"), "the field of a.b needs a doc comment");
        assert_eq!(
            error("\npub struct A { /** B. */ b: u8 } impl Default for A { fn default() -> Self { Self { b: C } } }"),
            "cannot read the default of a.b: C is no variable of the function; write its value"
        );
    }
}
