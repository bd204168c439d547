//! Derives JSON Schemas from the types in a signature. A macro sees only their names, so it knows only the standard
//! types. All names are identifiers, and need no escapes.

use syn::{GenericArgument, PathArguments, Type};

use crate::signature::is_named;

pub(super) fn of_arguments<'a>(arguments: impl Iterator<Item = (String, &'a Type)>) -> String {
    let mut properties = Vec::new();
    let mut required = Vec::new();
    for (name, ty) in arguments {
        properties.push(format!(r#""{name}":{}"#, of_type(ty)));
        if !is_named(ty, "Option") {
            required.push(format!(r#""{name}""#));
        }
    }
    format!(
        r#"{{"type":"object","properties":{{{}}},"required":[{}],"additionalProperties":false}}"#,
        properties.join(","),
        required.join(","),
    )
}

/// Returns the schema of a successful reply.
pub(super) fn of_reply(output: &Type) -> String {
    match split(output) {
        Some((name, parameters)) if name == "Result" && !parameters.is_empty() => of_type(parameters[0]),
        _ => of_type(output),
    }
}

fn of_type(ty: &Type) -> String {
    let plain = |name: &str| format!(r#"{{"type":"{name}"}}"#);
    let array = |item: &Type| format!(r#"{{"type":"array","items":{}}}"#, of_type(item));

    let Some((name, parameters)) = split(ty) else {
        return match ty {
            Type::Array(fixed) => array(&fixed.elem),
            Type::Tuple(tuple) if tuple.elems.is_empty() => plain("null"),
            Type::Tuple(tuple) => {
                let items: Vec<String> = tuple.elems.iter().map(of_type).collect();
                format!(r#"{{"type":"array","prefixItems":[{}]}}"#, items.join(","))
            }
            _ => "{}".to_owned(),
        };
    };

    match (name.as_str(), parameters.as_slice()) {
        ("bool", []) => plain("boolean"),
        ("String" | "str" | "char", []) => plain("string"),
        ("f32" | "f64", []) => plain("number"),
        // Without a format, generators of clients choose 32 bits.
        ("i8" | "i16" | "i32" | "i64" | "i128" | "isize", []) => r#"{"type":"integer","format":"int64"}"#.to_owned(),
        ("u8" | "u16" | "u32" | "u64" | "u128" | "usize", []) => {
            r#"{"type":"integer","format":"int64","minimum":0}"#.to_owned()
        }
        ("Box" | "Arc", [inner]) => of_type(inner),
        ("Option", [inner]) => format!(r#"{{"anyOf":[{},{}]}}"#, of_type(inner), plain("null")),
        ("Vec" | "VecDeque" | "BTreeSet" | "HashSet", [item, ..]) => array(item),
        ("BTreeMap" | "HashMap", [_, value, ..]) => {
            format!(r#"{{"type":"object","additionalProperties":{}}}"#, of_type(value))
        }
        _ => format!(r#"{{"description":"The JSON of the Rust type `{name}`."}}"#),
    }
}

/// Returns the last name of a path, and its type parameters.
fn split(ty: &Type) -> Option<(String, Vec<&Type>)> {
    let Type::Path(path) = ty else { return None };
    let last = path.path.segments.last()?;
    let mut parameters = Vec::new();
    if let PathArguments::AngleBracketed(generics) = &last.arguments {
        for argument in &generics.args {
            if let GenericArgument::Type(parameter) = argument {
                parameters.push(parameter);
            }
        }
    }
    Some((last.ident.to_string(), parameters))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn standard_types_are_exact_and_others_allow_any_value() {
        for (output, expected) in [
            ("Result<(), Refusal>", r#"{"type":"null"}"#),
            ("Vec<Option<bool>>", r#"{"type":"array","items":{"anyOf":[{"type":"boolean"},{"type":"null"}]}}"#),
            ("HashMap<u8, f64>", r#"{"type":"object","additionalProperties":{"type":"number"}}"#),
            ("(Box<str>,)", r#"{"type":"array","prefixItems":[{"type":"string"}]}"#),
            ("shop::Order", r#"{"description":"The JSON of the Rust type `Order`."}"#),
        ] {
            assert_eq!(of_reply(&syn::parse_str::<Type>(output).unwrap()), expected);
        }
    }
}
