//! Writes descriptors as the text of a `.proto` file. Services, extensions and the options that change no record are
//! left out.

use prost_reflect::{Cardinality, EnumDescriptor, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, Syntax};

pub(super) fn file(file: &FileDescriptor) -> String {
    let mut lines = vec![format!("syntax = \"proto{}\";", if file.syntax() == Syntax::Proto3 { 3 } else { 2 })];
    if !file.package_name().is_empty() {
        lines.push(format!("package {};", file.package_name()));
    }
    lines.extend(file.dependencies().map(|import| format!("import {:?};", import.name())));
    lines.extend(file.messages().flat_map(|descriptor| message(&descriptor)));
    lines.extend(file.enums().flat_map(|descriptor| enumeration(&descriptor)));
    lines.join("\n")
}

fn block(head: &str, lines: impl IntoIterator<Item = String>) -> Vec<String> {
    let lines = lines.into_iter().map(|line| format!("  {line}"));
    [format!("{head} {{")].into_iter().chain(lines).chain(["}".to_owned()]).collect()
}

fn message(descriptor: &MessageDescriptor) -> Vec<String> {
    let mut lines: Vec<_> =
        descriptor.fields().filter(|field| oneof(field).is_none()).map(|member| field(&member)).collect();
    for group in descriptor.oneofs().filter(|group| group.fields().any(|field| oneof(&field).is_some())) {
        lines.extend(block(&format!("oneof {}", group.name()), group.fields().map(|member| field(&member))));
    }
    lines.extend(descriptor.child_messages().filter(|child| !child.is_map_entry()).flat_map(|child| message(&child)));
    lines.extend(descriptor.child_enums().flat_map(|child| enumeration(&child)));
    block(&format!("message {}", descriptor.name()), lines)
}

fn enumeration(descriptor: &EnumDescriptor) -> Vec<String> {
    let has_aliases = descriptor.enum_descriptor_proto().options.as_ref().is_some_and(|options| options.allow_alias());
    let values =
        descriptor.enum_descriptor_proto().value.iter().map(|value| format!("{} = {};", value.name(), value.number()));
    let option = has_aliases.then(|| "option allow_alias = true;".to_owned());
    block(&format!("enum {}", descriptor.name()), option.into_iter().chain(values))
}

fn field(field: &FieldDescriptor) -> String {
    let is_proto2 = field.parent_file().syntax() == Syntax::Proto2;
    let label = match field.cardinality() {
        Cardinality::Required => "required ",
        Cardinality::Optional if oneof(field).is_none() && (is_proto2 || field.containing_oneof().is_some()) => {
            "optional "
        }
        _ => "",
    };

    let declared = field.field_descriptor_proto();
    let option = match (&declared.default_value, declared.options.as_ref().and_then(|options| options.packed)) {
        // A descriptor has the default of bytes escaped, and that of a string as it is.
        (Some(default), _) if field.kind() == Kind::String => {
            format!(" [default = \"{}\"]", default.as_bytes().escape_ascii())
        }
        (Some(default), _) if field.kind() == Kind::Bytes => format!(" [default = \"{default}\"]"),
        (Some(default), _) => format!(" [default = {default}]"),
        (None, Some(packed)) => format!(" [packed = {packed}]"),
        (None, None) => String::new(),
    };

    format!("{label}{} {} = {}{option};", type_of(field), field.name(), field.number())
}

/// Returns the name of a field's oneof, unless the compiler has made that for an `optional` field.
pub(super) fn oneof(field: &FieldDescriptor) -> Option<String> {
    let declared = field.containing_oneof().filter(|_| !field.field_descriptor_proto().proto3_optional());
    declared.map(|oneof| oneof.name().to_owned())
}

/// Returns the type of a field as it is declared.
pub(super) fn type_of(field: &FieldDescriptor) -> String {
    match field.kind() {
        Kind::Message(entry) if field.is_map() => {
            format!("map<{}>", entry.fields().map(|part| name_of(&part.kind())).collect::<Vec<_>>().join(", "))
        }
        kind if field.is_list() => format!("repeated {}", name_of(&kind)),
        kind => name_of(&kind),
    }
}

fn name_of(kind: &Kind) -> String {
    match kind {
        Kind::Message(message) => message.full_name().to_owned(),
        Kind::Enum(enumeration) => enumeration.full_name().to_owned(),
        scalar => format!("{scalar:?}"),
    }
}
