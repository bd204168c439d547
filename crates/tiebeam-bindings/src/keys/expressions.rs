//! The expressions of DynamoDB about the attributes at the top of an item. Anything else is refused.

use std::cmp::Ordering;
use std::sync::Arc;

use tiebeam_states::value::{Fields, Value};

use crate::task::plain_text;

/// Most words and other characters of an expression. If exceeded: the task fails.
const TOKENS_MAX: usize = 1_000;

/// Most `NOT`s and opening parentheses of an expression; each takes stack. If exceeded: the task fails.
const GROUPS_MAX: usize = 100;

/// Most items that `list_append` returns; more wouldn't fit into a key. If exceeded: the task fails.
const LIST_ITEMS_MAX: usize = 100_000;

/// Evaluates expressions with the `ExpressionAttributeNames` and `ExpressionAttributeValues` of these parameters.
pub(super) struct Expressions<'a>(pub(super) &'a Value);

/// Returns an attribute with its type. AWS Step Functions takes a plain text for `{"S": text}`.
pub(super) fn typed(value: &Value) -> Value {
    if value.as_str().is_some() { Value::object([("S", value.clone())]) } else { value.clone() }
}

/// Splits an expression into words and single other characters.
fn tokens(mut text: &str) -> Result<Vec<&str>, String> {
    let mut tokens = Vec::new();
    while let Some(first) = text.trim_start().chars().next() {
        text = text.trim_start();
        let word = text.find(|next: char| !next.is_alphanumeric() && !"_#:".contains(next)).unwrap_or(text.len());
        let (token, rest) = text.split_at(word.max(first.len_utf8()));
        tokens.push(token);
        text = rest;
    }
    let groups = tokens.iter().filter(|token| **token == "(" || token.eq_ignore_ascii_case("not")).count();
    if tokens.len() > TOKENS_MAX || groups > GROUPS_MAX {
        return Err(format!("an expression has at most {TOKENS_MAX} words and {GROUPS_MAX} parentheses"));
    }
    Ok(tokens)
}

fn unsupported(tokens: &[&str]) -> String {
    format!("a key can't evaluate `{}`; bind the task to a URL, a service or an activity", tokens.join(" "))
}

/// Splits at the tokens outside parentheses that `is_separator` selects.
fn split<'t, 's>(tokens: &'t [&'s str], is_separator: impl Fn(&str) -> bool) -> impl Iterator<Item = &'t [&'s str]> {
    let mut depth = 0_i32;
    tokens.split(move |token| {
        depth += i32::from(*token == "(") - i32::from(*token == ")");
        depth == 0 && is_separator(token)
    })
}

fn number(value: &Value) -> Option<String> {
    value.get("N").map(plain_text)
}

/// Returns the bytes of a text, or the number of the items of a list, a set or a map.
fn size(attribute: &Value) -> Option<Value> {
    let size = match attribute.as_object()?.first()? {
        (kind, Value::String(text)) if &**kind == "S" => text.len(),
        (_, Value::Array(items)) => items.len(),
        (_, Value::Object(fields)) => fields.len(),
        _ => return None,
    };
    Some(Value::object([("N", size.to_string().into())]))
}

fn order(left: &Value, right: &Value) -> Option<Ordering> {
    let Some((left, right)) = number(left).zip(number(right)) else {
        let texts = left.get("S").and_then(Value::as_str).zip(right.get("S").and_then(Value::as_str));
        return texts.map(|(left, right)| left.cmp(right)).or_else(|| (left == right).then_some(Ordering::Equal));
    };
    match (left.parse::<i128>(), right.parse::<i128>()) {
        (Ok(left), Ok(right)) => Some(left.cmp(&right)),
        _ => left.parse::<f64>().ok()?.partial_cmp(&right.parse().ok()?),
    }
}

/// Adds `sign` times `right` to `left`. Fractions are refused, since binary numbers would round them.
fn add(left: Option<Value>, right: Option<Value>, sign: i128) -> Result<Value, String> {
    let integer = |value: Option<Value>| number(&value?)?.parse::<i128>().ok();
    let sum = integer(left).zip(integer(right)).and_then(|(left, right)| left.checked_add(right.checked_mul(sign)?));
    Ok(Value::object([("N", sum.ok_or("a key adds only attributes that are integers")?.to_string().into())]))
}

impl Expressions<'_> {
    fn defined(&self, parameter: &str, token: &str) -> Result<&Value, String> {
        self.0.get(parameter).and_then(|all| all.get(token)).ok_or_else(|| format!("{parameter} has no {token}"))
    }

    fn name(&self, token: &str) -> Result<Arc<str>, String> {
        match token.starts_with('#') {
            true => Ok(plain_text(self.defined("ExpressionAttributeNames", token)?).into()),
            false if token.starts_with(char::is_alphabetic) => Ok(token.into()),
            false => Err(unsupported(&[token])),
        }
    }

    fn operand(&self, tokens: &[&str], item: &Fields) -> Result<Option<Value>, String> {
        match *tokens {
            [value] if value.starts_with(':') => Ok(Some(typed(self.defined("ExpressionAttributeValues", value)?))),
            [name] => Ok(item.get(&self.name(name)?).cloned()),
            ["if_not_exists", "(", name, ",", default, ")"] => {
                Ok(self.operand(&[name], item)?.or(self.operand(&[default], item)?))
            }
            ["size", "(", name, ")"] => Ok(self.operand(&[name], item)?.as_ref().and_then(size)),
            ["list_append", "(", ref lists @ .., ")"] => {
                let mut all = Vec::new();
                for list in split(lists, |token| token == ",") {
                    let list = self.operand(list, item)?;
                    all.extend_from_slice(
                        list.as_ref().and_then(|list| list.get("L")?.as_array()).ok_or("list_append takes lists")?,
                    );
                    if all.len() > LIST_ITEMS_MAX {
                        return Err(format!("a list has at most {LIST_ITEMS_MAX} items"));
                    }
                }
                Ok(Some(Value::object([("L", all.into())])))
            }
            _ => Err(unsupported(tokens)),
        }
    }

    /// Returns whether an item meets a condition: tests that are combined by `AND`, `OR`, `NOT` and parentheses.
    pub(super) fn holds(&self, condition: &str, item: &Fields) -> Result<bool, String> {
        self.condition(&tokens(condition)?, item)
    }

    fn condition(&self, tokens: &[&str], item: &Fields) -> Result<bool, String> {
        let mut any = false;
        for alternative in split(tokens, |token| token.eq_ignore_ascii_case("or")) {
            let mut tests = split(alternative, |token| token.eq_ignore_ascii_case("and"));
            any |= tests.try_fold(true, |all, test| self.test(test, item).map(|holds| all && holds))?;
        }
        Ok(any)
    }

    fn test(&self, test: &[&str], item: &Fields) -> Result<bool, String> {
        let (left, operator, right) = match *test {
            [not, ref inner @ ..] if not.eq_ignore_ascii_case("not") => return Ok(!self.test(inner, item)?),
            ["(", ref inner @ .., ")"] => return self.condition(inner, item),
            ["attribute_exists", "(", name, ")"] => return Ok(item.contains_key(&self.name(name)?)),
            ["attribute_not_exists", "(", name, ")"] => return Ok(!item.contains_key(&self.name(name)?)),
            ["size", "(", _, ")", ref operator @ .., right] => (&test[..4], operator.concat(), right),
            [_, ref operator @ .., right] => (&test[..1], operator.concat(), right),
            _ => return Err(unsupported(test)),
        };
        let holds: fn(Ordering) -> bool = match &*operator {
            "=" => Ordering::is_eq,
            "<>" => Ordering::is_ne,
            "<" => Ordering::is_lt,
            "<=" => Ordering::is_le,
            ">" => Ordering::is_gt,
            ">=" => Ordering::is_ge,
            _ => return Err(unsupported(test)),
        };
        let both = self.operand(left, item)?.zip(self.operand(&[right], item)?);
        Ok(both.and_then(|(left, right)| order(&left, &right)).map_or(operator == "<>", holds))
    }

    /// Applies the clauses `SET`, `REMOVE` and `ADD`, and returns the names of the attributes that they change.
    pub(super) fn update(&self, expression: &str, item: &mut Fields) -> Result<Vec<Arc<str>>, String> {
        let is_keyword =
            |token: &str| ["SET", "REMOVE", "ADD", "DELETE"].iter().any(|of| token.eq_ignore_ascii_case(of));
        let (tokens, before, mut changed) = (tokens(expression)?, item.clone(), Vec::new());
        for clause in tokens.chunk_by(|_, next| !is_keyword(next)) {
            for action in split(&clause[1..], |token| token == ",") {
                let (name, value) = match (&*clause[0].to_ascii_uppercase(), action) {
                    ("SET", [name, "=", value @ ..]) => (name, Some(self.value(value, &before)?)),
                    ("REMOVE", [name]) => (name, None),
                    ("ADD", [name, value]) => {
                        let old = self.operand(&[name], &before)?.or_else(|| Some(Value::object([("N", "0".into())])));
                        (name, Some(add(old, self.operand(&[value], &before)?, 1)?))
                    }
                    _ => return Err(unsupported(clause)),
                };
                let name = self.name(name)?;
                match value {
                    Some(value) => item.insert(Arc::clone(&name), value),
                    None => item.shift_remove(&name),
                };
                changed.push(name);
            }
        }
        Ok(changed)
    }

    fn value(&self, tokens: &[&str], item: &Fields) -> Result<Value, String> {
        let Some(at) = tokens.iter().position(|token| ["+", "-"].contains(token)) else {
            return self.operand(tokens, item)?.ok_or_else(|| format!("the item has no attribute {}", tokens.concat()));
        };
        let sign = if tokens[at] == "+" { 1 } else { -1 };
        add(self.operand(&tokens[..at], item)?, self.operand(&tokens[at + 1..], item)?, sign)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARAMETERS: &str = r##"{"ExpressionAttributeNames":{"#s":"state"},
        "ExpressionAttributeValues":{":one":{"N":"1"},":ten":{"N":"10"},":paid":"paid",":list":{"L":[1]}}}"##;

    fn item() -> Fields {
        Value::parse(r#"{"count":{"N":"9"},"state":{"S":"new"}}"#).unwrap().as_object().unwrap().clone()
    }

    #[test]
    fn conditions_compare_numbers_as_numbers_and_refuse_other_functions() {
        let parameters = Value::parse(PARAMETERS).unwrap();
        let holds = |condition: &str| Expressions(&parameters).holds(condition, &item()).ok();
        let cases = ["count<:ten AND #s <> :paid", "count >= :ten or attribute_not_exists(lock)", "lock <> :one"];
        assert_eq!(cases.map(holds), [Some(true); 3]);
        assert_eq!(["attribute_exists(#s) and #s = :paid", "lock < :ten"].map(holds), [Some(false); 2]);
        assert_eq!(
            ["begins_with(#s, :paid)", "a.b = :one", "count = :none", "", &"not ".repeat(500)].map(holds),
            [None; 5]
        );
        let grouped =
            ["(count = :one OR size(#s) > :one) and NOT (#s = :paid)", "not count < :ten or size(lock) = :one"];
        assert_eq!(grouped.map(holds), [Some(true), Some(false)]);
    }

    #[test]
    fn updates_read_the_item_as_it_was_before() {
        let parameters = Value::parse(PARAMETERS).unwrap();
        let updated = |expression| {
            let mut item = item();
            Expressions(&parameters).update(expression, &mut item).map(|_| Value::from(item).to_string()).ok()
        };
        assert_eq!(
            updated("set count = count - :one, old = count, n = if_not_exists(n, :ten) + :one REMOVE #s ADD hits :one")
                .as_deref(),
            Some(r#"{"count":{"N":"8"},"old":{"N":"9"},"n":{"N":"11"},"hits":{"N":"1"}}"#)
        );
        let appended = updated("SET l = list_append(if_not_exists(l, :list), :list) REMOVE count, #s");
        assert_eq!(appended.as_deref(), Some(r#"{"l":{"L":[1,1]}}"#));
        let refused =
            ["SET a.b = :one", "SET a = list_append(a, :one)", "DELETE a :one", "ADD #s :one", "SET", "a = :one"];
        assert_eq!(refused.map(updated), [const { None }; 6]);
    }
}
