//! Fits the arguments of a call to the signature of its function.

use regex_lite::Regex;

use super::data::Data;
use super::error::Error;
use super::signature::Signature;
use crate::value::Value;

impl Signature {
    /// Checks `arguments` and converts them: the context replaces a missing one, and a single item becomes an array.
    pub(super) fn fit(&self, arguments: Vec<Data>, context: &Data, name: &str) -> Result<Vec<Data>, Error> {
        let letters: String = arguments.iter().map(letter).collect();
        let Some(found) = self.regex.captures(&letters) else {
            return Err(mismatch(self.first_mismatch(&letters), name));
        };

        let mut fitted = Vec::with_capacity(self.parameters.len());
        let mut arguments = arguments.into_iter();
        for (at, parameter) in self.parameters.iter().enumerate() {
            let matched = found.get(at + 1).map_or("", |group| group.as_str());
            if matched.is_empty() {
                match &parameter.context {
                    Some(accepted) if accepted.contains(letter(context)) => fitted.push(context.clone()),
                    Some(_) => {
                        let index = fitted.len() + 1;
                        let message = format!(
                            "Context value is not a compatible type with argument {index} of function {name:?}"
                        );
                        return Err(Error::new("T0411", message));
                    }
                    None => fitted.push(arguments.next().unwrap_or(Data::Undefined)),
                }
                continue;
            }

            for single in matched.chars() {
                let argument = arguments.next().unwrap_or(Data::Undefined);
                if parameter.letter != 'a' || single == 'm' {
                    fitted.push(argument);
                    continue;
                }

                if let Some(items) = &parameter.items
                    && !holds(&argument, single, items)
                {
                    let message = format!(
                        "Argument {} of function {name:?} must be an array of {:?}",
                        fitted.len() + 1,
                        plural(items)
                    );
                    return Err(Error::new("T0412", message));
                }
                fitted.push(if single == 'a' { argument } else { argument.into_list()? });
            }
        }

        Ok(fitted)
    }

    /// The position, from 1, of the first argument that doesn't fit.
    fn first_mismatch(&self, letters: &str) -> usize {
        let mut pattern = "^".to_owned();
        let mut good = 0;
        for parameter in &self.parameters {
            pattern.push_str(&parameter.regex);
            match Regex::new(&pattern).ok().and_then(|regex| regex.find(letters).map(|found| found.end())) {
                Some(end) => good = end,
                None => break,
            }
        }
        good + 1
    }
}

fn mismatch(index: usize, name: &str) -> Error {
    Error::new("T0410", format!("Argument {index} of function {name:?} does not match function signature"))
}

fn letter(data: &Data) -> char {
    match data {
        Data::Undefined => 'm',
        Data::Function(_) => 'f',
        Data::Json(value) => value_letter(value),
        Data::Sequence(_) | Data::Constructed(_) | Data::Tuples(_) => 'a',
    }
}

fn value_letter(value: &Value) -> char {
    match value {
        Value::Null => 'l',
        Value::Bool(_) => 'b',
        Value::Number(_) => 'n',
        Value::String(_) => 's',
        Value::Array(_) => 'a',
        // No function can compute with a long number beyond the range of doubles.
        Value::Object(_) if value.as_f64().is_some_and(f64::is_finite) => 'n',
        Value::Object(_) => 'o',
    }
}

/// Returns whether an argument, or each item if it is an array, has the type that `items` specifies.
fn holds(argument: &Data, single: char, items: &str) -> bool {
    let wanted = items.chars().next();
    if single != 'a' {
        return Some(single) == wanted && items.len() == 1;
    }
    let Some(list) = argument.as_items() else { return true };
    list.iter().all(|item| Some(value_letter(item)) == wanted)
}

fn plural(items: &str) -> &'static str {
    match items.chars().next() {
        Some('a') => "arrays",
        Some('b') => "booleans",
        Some('f') => "functions",
        Some('n') => "numbers",
        Some('o') => "objects",
        _ => "strings",
    }
}
