//! The fields that only map states have.

use std::sync::Arc;

use super::Flow;
use super::fields::{Fields, Problems};
use super::template::{Expected, Operand, QueryLanguage, Template};
use crate::value::Value;

/// Runs a flow for each item.
#[derive(Clone, Debug, PartialEq)]
pub struct Map {
    /// `ItemsPath` or `Items`; the input itself without one.
    pub items: Option<Operand>,
    /// `Items`, if it is an array or an object with expressions in it.
    pub items_template: Option<Template>,
    /// `ItemSelector`, or `Parameters` in older definitions: the input of the flow for each item.
    pub item_selector: Option<Template>,
    /// `ItemProcessor`, or `Iterator` in older definitions.
    pub processor: Arc<Flow>,
    /// The field that has the processor.
    pub processor_field: &'static str,
    /// Whether each item is processed by a separate execution.
    pub distributed: bool,
    /// `MaxConcurrency`; 0 is no limit.
    pub max_concurrency: Option<Operand>,
    /// `ToleratedFailureCount`
    pub tolerated_failure_count: Option<Operand>,
    /// `ToleratedFailurePercentage`
    pub tolerated_failure_percentage: Option<Operand>,
    /// `Label`
    pub label: Option<Arc<str>>,
    /// `ItemReader`
    pub reader: Option<Reader>,
    /// `ItemBatcher`
    pub batcher: Option<Batcher>,
    /// `ResultWriter`
    pub writer: Option<Writer>,
}

/// Reads the items from a file.
#[derive(Clone, Debug, PartialEq)]
pub struct Reader {
    /// The resource that reads the items.
    pub resource: Arc<str>,
    /// The template of the reading task's input: `Parameters`, or `Arguments` in JSONata.
    pub parameters: Option<Template>,
    /// The format of its result.
    pub config: ReaderConfig,
}

/// The format of the result of a [`Reader`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ReaderConfig {
    /// `JSON`, `JSONL`, `CSV`, `MANIFEST` or `PARQUET`.
    pub input_type: Option<Arc<str>>,
    /// Whether the first row has the names of the columns; otherwise `csv_headers` has them.
    pub csv_first_row: bool,
    /// Names of the columns.
    pub csv_headers: Vec<Arc<str>>,
    /// The character between the columns; a comma without one.
    pub csv_delimiter: Option<u8>,
    /// The JSON Pointer (RFC 6901) to the items within a JSON file.
    pub items_pointer: Option<Arc<str>>,
    /// Whether the items are those in the listed files, instead of the files themselves.
    pub loads_listed_files: bool,
    /// Maximum number of items that are taken.
    pub max_items: Option<Operand>,
}

/// Combines items into batches.
#[derive(Clone, Debug, PartialEq)]
pub struct Batcher {
    /// Maximum number of items of a batch.
    pub max_items: Option<Operand>,
    /// Maximum number of bytes of a batch.
    pub max_bytes: Option<Operand>,
    /// Additional input for each batch.
    pub input: Option<Template>,
}

/// Writes the results to a file.
#[derive(Clone, Debug, PartialEq)]
pub struct Writer {
    /// The resource that writes the results.
    pub resource: Option<Arc<str>>,
    /// The template of the destination, such as a bucket and a prefix: `Parameters`, or `Arguments` in JSONata.
    pub parameters: Option<Template>,
    /// The entry that it writes for an iteration that succeeded.
    pub form: ResultForm,
    /// Whether it writes JSON Lines instead of an array.
    pub writes_lines: bool,
}

/// The `Transformation` of a [`Writer`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResultForm {
    /// The iteration with its input, output, status and times.
    Described,
    /// Only the iteration's output, without its input, status and times.
    Compact,
    /// Its output, or the items of an output that is an array.
    Flatten,
}

/// Checks a literal of a field that takes an integer of at least 0.
pub(super) fn check_non_negative(value: &Value) -> Result<(), Expected> {
    value.as_i64().filter(|number| *number >= 0).map(drop).ok_or(Expected::NonNegative)
}

impl Map {
    /// Reads the fields that only map states have. `processor` is the parsed flow.
    pub(super) fn parse(
        fields: &Fields<'_>,
        processor: Arc<Flow>,
        language: QueryLanguage,
        problems: &mut Problems,
    ) -> Self {
        let mut operand =
            |names, check: fn(&Value) -> Result<(), Expected>| Operand::parse(fields, names, language, problems, check);
        let items = operand(("Items", "ItemsPath"), |value| {
            let valid = value.as_array().is_some() || value.as_object().is_some();
            if valid { Ok(()) } else { Err(Expected::Items) }
        });
        let max_concurrency = operand(("MaxConcurrency", "MaxConcurrencyPath"), check_non_negative);
        let tolerated_failure_count =
            operand(("ToleratedFailureCount", "ToleratedFailureCountPath"), check_non_negative);
        let tolerated_failure_percentage =
            operand(("ToleratedFailurePercentage", "ToleratedFailurePercentagePath"), |value| {
                let valid = value.as_f64().is_some_and(|number| (0.0..=100.0).contains(&number));
                if valid { Ok(()) } else { Err(Expected::Percentage) }
            });

        fields.require_at_most_one(&["ItemProcessor", "Iterator"], problems);
        fields.require_at_most_one(&["ItemSelector", "Parameters"], problems);
        let selector = if fields.has("ItemSelector") { "ItemSelector" } else { "Parameters" };
        let is_distributed = ["ItemProcessor", "Iterator"]
            .into_iter()
            .find_map(|name| Some(fields.get(name)?.get("ProcessorConfig")?.get("Mode")?.as_str()? == "DISTRIBUTED"));

        let has_parts = fields.get("Items").is_some_and(|items| items.as_str().is_none());
        let items_template = if has_parts { Template::field(fields, "Items", language, problems) } else { None };

        Self {
            items,
            items_template: items_template.filter(|template| !matches!(template, Template::Literal(_))),
            item_selector: Template::field(fields, selector, language, problems),
            processor,
            processor_field: if fields.has("Iterator") { "Iterator" } else { "ItemProcessor" },
            distributed: is_distributed.unwrap_or(false),
            max_concurrency,
            tolerated_failure_count,
            tolerated_failure_percentage,
            label: fields.text("Label", problems),
            reader: inner(fields, "ItemReader", problems).map(|fields| Reader::parse(&fields, language, problems)),
            batcher: inner(fields, "ItemBatcher", problems).map(|fields| Batcher::parse(&fields, language, problems)),
            writer: inner(fields, "ResultWriter", problems).map(|fields| Writer::parse(&fields, language, problems)),
        }
    }
}

fn inner<'v>(fields: &Fields<'v>, name: &str, problems: &mut Problems) -> Option<Fields<'v>> {
    Fields::new(fields.get(name)?, &fields.at(name), problems)
}

const fn arguments(language: QueryLanguage) -> &'static str {
    match language {
        QueryLanguage::JsonPath => "Parameters",
        QueryLanguage::Jsonata => "Arguments",
    }
}

impl Reader {
    fn parse(fields: &Fields<'_>, language: QueryLanguage, problems: &mut Problems) -> Self {
        let arguments = arguments(language);
        fields.refuse_others(&["Resource", "ReaderConfig", arguments], "an ItemReader", problems);
        fields.require(&["Resource"], problems);
        let config = inner(fields, "ReaderConfig", problems);
        Self {
            resource: fields.text("Resource", problems).unwrap_or_else(|| "".into()),
            parameters: Template::field(fields, arguments, language, problems),
            config: config.map(|config| ReaderConfig::parse(&config, language, problems)).unwrap_or_default(),
        }
    }
}

impl ReaderConfig {
    fn parse(fields: &Fields<'_>, language: QueryLanguage, problems: &mut Problems) -> Self {
        #[rustfmt::skip]
        let known = [
            "InputType", "CSVHeaderLocation", "CSVHeaders", "CSVDelimiter", "ItemsPointer", "Transformation",
            "ManifestType", "MaxItems", "MaxItemsPath",
        ];
        fields.refuse_others(&known, "a ReaderConfig", problems);

        let delimiters = [("COMMA", b','), ("PIPE", b'|'), ("SEMICOLON", b';'), ("SPACE", b' '), ("TAB", b'\t')];
        let transformations = [("NONE", false), ("LOAD_AND_FLATTEN", true)];
        let items_pointer = fields.text("ItemsPointer", problems);
        if items_pointer.as_ref().is_some_and(|pointer| !pointer.is_empty() && !pointer.starts_with('/')) {
            problems
                .schema(&fields.at("ItemsPointer"), "The field 'ItemsPointer' must be a pointer such as /data/items");
        }

        let first_row = fields.one_of("CSVHeaderLocation", &[("FIRST_ROW", true), ("GIVEN", false)], problems);
        let headers = fields.array("CSVHeaders", problems).unwrap_or_default();
        Self {
            input_type: if fields.has("ManifestType") {
                Some("MANIFEST".into())
            } else {
                fields.text("InputType", problems)
            },
            csv_first_row: first_row.unwrap_or(false),
            csv_delimiter: fields.one_of("CSVDelimiter", &delimiters, problems),
            items_pointer,
            loads_listed_files: fields.one_of("Transformation", &transformations, problems).unwrap_or(false),
            csv_headers: headers.iter().filter_map(Value::as_str).map(Arc::from).collect(),
            max_items: Operand::parse(fields, ("MaxItems", "MaxItemsPath"), language, problems, check_non_negative),
        }
    }
}

impl Batcher {
    fn parse(fields: &Fields<'_>, language: QueryLanguage, problems: &mut Problems) -> Self {
        let mut operand = |names| Operand::parse(fields, names, language, problems, check_non_negative);
        Self {
            max_items: operand(("MaxItemsPerBatch", "MaxItemsPerBatchPath")),
            max_bytes: operand(("MaxInputBytesPerBatch", "MaxInputBytesPerBatchPath")),
            input: Template::field(fields, "BatchInput", language, problems),
        }
    }
}

impl Writer {
    fn parse(fields: &Fields<'_>, language: QueryLanguage, problems: &mut Problems) -> Self {
        fields.refuse_others(&["Resource", "WriterConfig", arguments(language)], "a ResultWriter", problems);
        let config = inner(fields, "WriterConfig", problems);
        if config.is_none() || fields.has("Resource") || fields.has(arguments(language)) {
            fields.require(&["Resource", arguments(language)], problems);
        }

        let default_form = if fields.has("Resource") { ResultForm::Described } else { ResultForm::Compact };
        let mut form = None;
        let mut writes_lines = None;
        if let Some(config) = config {
            let forms =
                [("NONE", ResultForm::Described), ("COMPACT", ResultForm::Compact), ("FLATTEN", ResultForm::Flatten)];
            config.refuse_others(&["Transformation", "OutputType"], "a WriterConfig", problems);
            form = config.one_of("Transformation", &forms, problems);
            writes_lines = config.one_of("OutputType", &[("JSON", false), ("JSONL", true)], problems);
        }

        Self {
            resource: fields.text("Resource", problems),
            parameters: Template::field(fields, arguments(language), language, problems),
            form: form.unwrap_or(default_form),
            writes_lines: writes_lines.unwrap_or(false),
        }
    }
}
