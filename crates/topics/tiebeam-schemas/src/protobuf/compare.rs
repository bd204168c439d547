//! Finds the changes after which a reader can't decode a writer's messages, or loses a part of them.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::{Cardinality, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor};

use super::outline::{oneof, type_of};

/// Returns the reasons why `reader` can't read the messages of `writer`; none if it can.
pub(super) fn files(reader: &FileDescriptor, writer: &FileDescriptor) -> Vec<String> {
    let read = reader.package_name();
    let written = writer.package_name();
    if read != written {
        return vec![format!("the package is written as {written:?} and read as {read:?}")];
    }

    let mut reasons = Vec::new();
    let mut pairs = Vec::new();
    let mut declared: Vec<_> = writer.messages().collect();
    while let Some(written) = declared.pop() {
        declared.extend(written.child_messages().filter(|child| !child.is_map_entry()));
        match reader.parent_pool().get_message_by_name(written.full_name()) {
            Some(read) => pairs.push((read, written)),
            None => reasons.push(format!("the reader lacks the message {}", written.full_name())),
        }
    }

    // Fields lead to imported messages too, and may lead in circles.
    let mut compared = BTreeSet::new();
    while let Some((read, written)) = pairs.pop() {
        if compared.insert((read.full_name().to_owned(), written.full_name().to_owned())) {
            reasons.extend(read.fields().filter_map(|read| field(&read, written.get_field(read.number()), &mut pairs)));
            let removed =
                written.fields().filter(|field| is_required(field) && read.get_field(field.number()).is_none());
            reasons.extend(removed.map(|field| format!("the reader lacks the required {}", describe(&field))));
            reasons.extend(oneofs(&read, &written));
        }
    }
    reasons
}

fn is_required(field: &FieldDescriptor) -> bool {
    field.cardinality() == Cardinality::Required
}

fn describe(field: &FieldDescriptor) -> String {
    format!("field {} (number {})", field.full_name(), field.number())
}

/// Compares the fields of one number, and adds their messages to `pairs`.
fn field(
    read: &FieldDescriptor,
    written: Option<FieldDescriptor>,
    pairs: &mut Vec<(MessageDescriptor, MessageDescriptor)>,
) -> Option<String> {
    if is_required(read) && !written.as_ref().is_some_and(is_required) {
        return Some(format!("{} is required, but the writer may leave it out", describe(read)));
    }
    let written = written?;
    let is_readable = match (read.kind(), written.kind()) {
        (Kind::Message(of_reader), Kind::Message(of_writer)) => {
            let is_same = of_reader.full_name() == of_writer.full_name() || (read.is_map() && written.is_map());
            pairs.extend(is_same.then_some((of_reader, of_writer)));
            is_same && read.is_group() == written.is_group()
        }
        (Kind::Enum(of_reader), Kind::Enum(of_writer)) if of_reader.full_name() != of_writer.full_name() => false,
        (Kind::String | Kind::Bytes, Kind::String | Kind::Bytes) => true,
        // Lists of numbers may be packed, which a single number can't be.
        (of_reader, of_writer) => encoding(&of_reader) == encoding(&of_writer) && read.is_list() == written.is_list(),
    };
    (!is_readable)
        .then(|| format!("{} is written as {} and read as {}", describe(read), type_of(&written), type_of(read)))
}

/// Returns a type that stands for all which protobuf's language guide calls compatible with `kind`.
fn encoding(kind: &Kind) -> Kind {
    match kind {
        Kind::Int32 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => Kind::Int64,
        Kind::Sint32 => Kind::Sint64,
        Kind::Sfixed32 => Kind::Fixed32,
        Kind::Sfixed64 => Kind::Fixed64,
        other => other.clone(),
    }
}

/// A reader keeps only one field of a oneof, and can't tell an unknown one from none.
fn oneofs(read: &MessageDescriptor, written: &MessageDescriptor) -> Vec<String> {
    let mut reasons = Vec::new();
    // The reader's name for each oneof of the writer. One that was renamed is known by its members.
    let mut kept = BTreeMap::new();
    for field in read.fields() {
        let Some(name) = oneof(&field) else { continue };
        if let Some(earlier) = written.get_field(field.number()).as_ref().and_then(oneof) {
            kept.insert(earlier, name.clone());
        }
        kept.insert(name.clone(), name);
    }

    let mut first_of = BTreeMap::new();
    for field in written.fields() {
        let Some(counterpart) = read.get_field(field.number()) else {
            let name = oneof(&field).and_then(|name| kept.get(&name));
            reasons.extend(name.map(|name| format!("the reader's oneof {name} lacks {}", describe(&field))));
            continue;
        };

        let Some(name) = oneof(&counterpart) else { continue };
        let first = first_of.entry(name.clone()).or_insert_with(|| field.clone());
        if *first != field && (oneof(&field).is_none() || oneof(&field) != oneof(first)) {
            let field = describe(&field);
            let first = first.name();
            reasons.push(format!("{field} may be written together with {first}, but both are read as oneof {name}"));
        }
    }
    reasons
}
