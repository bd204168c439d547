//! The functions with which a template of CloudFormation names the resource of a task.

use crate::value::Value;

/// Returns the text that `Ref`, `Fn::GetAtt` or `Fn::Sub` stands for, in which `${NAME}` is still to be filled in.
/// Returns `None` for any other value, and for a text with the escape `${!NAME}`, which placeholders lack.
#[must_use]
pub fn reference_text(value: &Value) -> Option<String> {
    let (function, argument) = value.as_object().filter(|fields| fields.len() == 1)?.iter().next()?;
    match (&**function, argument.as_array()) {
        ("Ref" | "Fn::GetAtt", None) => Some(format!("${{{}}}", argument.as_str()?)),
        ("Fn::GetAtt", Some([name, attribute])) => Some(format!("${{{}.{}}}", name.as_str()?, attribute.as_str()?)),
        ("Fn::Sub", None) => argument.as_str().filter(|text| !text.contains("${!")).map(str::to_owned),
        _ => None,
    }
}
