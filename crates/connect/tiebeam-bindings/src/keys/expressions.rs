//! Evaluates the expressions of DynamoDB on an item.

use std::cmp::{Ordering, Reverse};
use std::collections::BTreeSet;
use std::sync::Arc;

use tiebeam_states::value::{Fields, Value};
use tiebeam_workflow::binding::expression::{
    Action, Condition, Operand, Step, parse_condition, parse_update, path_text,
};

use super::attributes::is_type;
use super::decimal::Decimal;
use super::error::ExpressionError;
use crate::task::plain_text;

/// Most items that `list_append` returns; more wouldn't fit into a key. If exceeded: the task fails.
const LIST_ITEMS_MAX: usize = 100_000;

/// Evaluates expressions with the `ExpressionAttributeNames` and `ExpressionAttributeValues` of these parameters.
pub(super) struct Expressions<'a>(pub(super) &'a Value);

impl Expressions<'_> {
    fn placeholder(&self, parameter: &str, token: &str) -> Option<Value> {
        self.0.get(parameter)?.get(token).cloned()
    }

    /// Returns whether an item meets a condition.
    pub(super) fn holds(&self, text: &str, item: &Fields) -> Result<bool, ExpressionError> {
        let condition = parse_condition(text, &|parameter, token| self.placeholder(parameter, token));
        let condition =
            condition.map_err(|reason| ExpressionError::Syntax { parameter: "ConditionExpression", reason })?;
        Item::new(item).holds(&condition)
    }

    /// Applies an update, and returns the names of the item's attributes that it changes.
    pub(super) fn update(&self, text: &str, item: &mut Fields) -> Result<Vec<Arc<str>>, ExpressionError> {
        let actions = parse_update(text, &|parameter, token| self.placeholder(parameter, token));
        let actions = actions.map_err(|reason| ExpressionError::Syntax { parameter: "UpdateExpression", reason })?;

        let before = Item::new(item);
        let mut changes = Vec::new();
        for (path, action) in &actions {
            let value = before.after(path, action)?;
            // An index behind the end of a list must not remove what this update appends.
            if value.is_some() || !matches!(path.last(), Some(Step::Index(_))) || before.get(path).is_some() {
                changes.push((path, value));
            }
        }

        // Indexes refer to the lists as they were. So removals come last, from the end of each list.
        changes.sort_by_key(|(path, value)| match (path.last(), value) {
            (_, None) => (Some(Reverse(*path)), 0),
            (Some(Step::Index(index)), _) => (None, *index),
            _ => (None, 0),
        });

        let changed = changes.into_iter().try_fold(before.0, |item, (path, value)| {
            replace(&item, path, value).ok_or_else(|| ExpressionError::NoParent { path: path_text(path) })
        })?;
        *item = changed.get("M").and_then(Value::as_object).cloned().unwrap_or_default();
        Ok(actions.iter().map(|(path, _)| path_text(&path[..1]).into()).collect())
    }
}

/// An item as an attribute of the type map.
struct Item(Value);

impl Item {
    fn new(fields: &Fields) -> Self {
        Self(Value::object([("M", Value::from(fields.clone()))]))
    }

    fn get(&self, path: &[Step]) -> Option<Value> {
        path.iter().try_fold(&self.0, child).map(typed)
    }

    /// Returns `None` for an attribute that doesn't exist.
    fn value(&self, operand: &Operand) -> Result<Option<Value>, ExpressionError> {
        Ok(match operand {
            Operand::Value(value) => Some(typed(value)),
            Operand::Path(path) => self.get(path),
            Operand::Size(path) => self.get(path).as_ref().and_then(size),
            Operand::IfNotExists(path, default) => self.get(path).or(self.value(default)?),
            Operand::ListAppend(lists) => Some(concatenate(&[self.existing(&lists[0])?, self.existing(&lists[1])?])?),
            Operand::Sum(terms, sign) => Some(add(&self.existing(&terms[0])?, &self.existing(&terms[1])?, *sign)?),
        })
    }

    fn existing(&self, operand: &Operand) -> Result<Value, ExpressionError> {
        self.value(operand)?.ok_or_else(|| match operand {
            Operand::Path(path) | Operand::Size(path) => ExpressionError::NoAttribute { path: path_text(path) },
            _ => ExpressionError::NoOperand,
        })
    }

    fn holds(&self, condition: &Condition) -> Result<bool, ExpressionError> {
        let test = |path, operand, holds: fn(&Value, &Value) -> Option<bool>| {
            let both = self.get(path).zip(self.value(operand)?);
            Ok(both.is_some_and(|(attribute, value)| holds(&attribute, &value) == Some(true)))
        };

        match condition {
            Condition::Any(all) => all.iter().try_fold(false, |any, part| Ok(any || self.holds(part)?)),
            Condition::All(all) => all.iter().try_fold(true, |each, part| Ok(each && self.holds(part)?)),
            Condition::Not(inner) => Ok(!self.holds(inner)?),
            Condition::Compare(left, orders, right) => {
                let both = self.value(left)?.zip(self.value(right)?);
                Ok(both.and_then(|(left, right)| order(&left, &right)).is_some_and(|order| orders.contains(&order)))
            }
            Condition::Exists(path) => Ok(self.get(path).is_some()),
            Condition::Between(value, [lowest, highest]) => {
                let is_at_most = |left: &Option<Value>, right: &Option<Value>| {
                    left.as_ref().zip(right.as_ref()).and_then(|(left, right)| order(left, right)).map(Ordering::is_le)
                };
                let value = self.value(value)?;
                let lowest = self.value(lowest)?;
                let highest = self.value(highest)?;

                if is_at_most(&lowest, &highest) == Some(false) {
                    return Err(ExpressionError::ReversedBounds);
                }
                Ok([is_at_most(&lowest, &value), is_at_most(&value, &highest)] == [Some(true); 2])
            }
            // A mistake in the definition must not look like an item that fails the condition.
            Condition::HasType(_, Operand::Value(kind)) if !text(&typed(kind)).is_some_and(is_type) => {
                let expected = "the name of a type, such as S or BOOL";
                Err(ExpressionError::WrongArgument { function: "attribute_type", expected })
            }
            Condition::BeginsWith(_, Operand::Value(start)) if text(&typed(start)).is_none() => {
                Err(ExpressionError::WrongArgument { function: "begins_with", expected: "a text" })
            }
            Condition::HasType(path, kind) => {
                test(path, kind, |attribute, kind| Some(attribute.get(text(kind)?).is_some()))
            }
            Condition::BeginsWith(path, start) => {
                test(path, start, |attribute, start| Some(text(attribute)?.starts_with(text(start)?)))
            }
            Condition::Contains(path, part) => test(path, part, contains),
        }
    }

    /// Returns what is at `path` after an action.
    fn after(&self, path: &[Step], action: &Action) -> Result<Option<Value>, ExpressionError> {
        match action {
            Action::Set(value) => self.existing(value).map(Some),
            Action::Remove => Ok(None),
            Action::Add(value) => match (self.get(path), self.existing(value)?) {
                (old, value) if set(&value).is_some() => change_set(old.as_ref(), &value, true),
                (old, value) => add(&old.unwrap_or_else(|| Value::object([("N", "0".into())])), &value, 1).map(Some),
            },
            Action::Delete(value) => change_set(self.get(path).as_ref(), &self.existing(value)?, false),
        }
    }
}

/// Returns an attribute with its type. AWS Step Functions takes a plain text for `{"S": text}`.
fn typed(value: &Value) -> Value {
    if value.as_str().is_some() { Value::object([("S", value.clone())]) } else { value.clone() }
}

fn child<'a>(parent: &'a Value, step: &Step) -> Option<&'a Value> {
    match step {
        Step::Field(name) => parent.get("M")?.get(name),
        Step::Index(index) => parent.get("L")?.as_array()?.get(*index),
    }
}

/// Returns `parent` with `value` at `path`, or `None` if no map or list is there to take it.
fn replace(parent: &Value, path: &[Step], value: Option<Value>) -> Option<Value> {
    let (step, rest) = path.split_first()?;
    let value = if rest.is_empty() { value } else { Some(replace(child(parent, step)?, rest, value)?) };
    match step {
        Step::Field(name) => {
            let mut fields = parent.get("M")?.as_object()?.clone();
            match value {
                Some(value) => fields.insert(Arc::clone(name), value),
                None => fields.shift_remove(name),
            };
            Some(Value::object([("M", Value::from(fields))]))
        }
        Step::Index(index) => {
            let items = parent.get("L")?.as_array()?.iter().cloned();
            let items = items.clone().take(*index).chain(value).chain(items.skip(index.saturating_add(1)));
            Some(Value::object([("L", Value::from(items.collect::<Vec<_>>()))]))
        }
    }
}

fn text(value: &Value) -> Option<&str> {
    value.get("S")?.as_str()
}

fn number(value: &Value) -> Option<String> {
    value.get("N").map(plain_text)
}

/// Returns the type and the members of a set.
fn set(value: &Value) -> Option<(&'static str, &[Value])> {
    ["SS", "NS", "BS"].into_iter().find_map(|kind| Some((kind, value.get(kind)?.as_array()?)))
}

fn contains(attribute: &Value, part: &Value) -> Option<bool> {
    let is_part = |member: Value| order(&member, part) == Some(Ordering::Equal);
    match (text(attribute), set(attribute)) {
        (Some(whole), _) => Some(whole.contains(text(part)?)),
        (_, Some((kind, members))) => {
            Some(members.iter().map(|member| Value::object([(&kind[..1], member.clone())])).any(is_part))
        }
        _ => Some(attribute.get("L")?.as_array()?.iter().map(typed).any(is_part)),
    }
}

/// Returns a text that is the same for equal members of a set.
fn member_text(kind: &str, member: &Value) -> String {
    let text = plain_text(member);
    Decimal::parse(&text).filter(|_| kind == "NS").map_or(text, Decimal::text)
}

/// Compares attributes other than texts and numbers. The order within sets and maps doesn't matter.
fn are_equal(left: &Value, right: &Value) -> bool {
    let is_same = |left: &Value, right: &Value| order(&typed(left), &typed(right)) == Some(Ordering::Equal);
    let members = |attribute| {
        let (kind, all) = set(attribute)?;
        Some((kind, all.iter().map(|member| member_text(kind, member)).collect::<BTreeSet<_>>()))
    };

    match (left.get("L").or_else(|| left.get("M")), right.get("L").or_else(|| right.get("M"))) {
        (Some(Value::Array(left)), Some(Value::Array(right))) => {
            left.len() == right.len() && left.iter().zip(right.iter()).all(|(left, right)| is_same(left, right))
        }
        (Some(Value::Object(left)), Some(Value::Object(right))) => {
            let is_in_right = |(name, left)| right.get::<Arc<str>>(name).is_some_and(|right| is_same(left, right));
            left.len() == right.len() && left.iter().all(is_in_right)
        }
        _ => members(left).map_or_else(|| left == right, |left| Some(left) == members(right)),
    }
}

/// Adds or removes the members of `change`. Returns `None` if none are left, since no set is empty.
fn change_set(old: Option<&Value>, change: &Value, adds: bool) -> Result<Option<Value>, ExpressionError> {
    let (kind, changed) =
        set(change).ok_or(ExpressionError::WrongArgument { function: "DELETE", expected: "a set" })?;
    let members = old.map_or_else(|| Some(&[][..]), |old| old.get(kind)?.as_array());
    let members = members.ok_or(ExpressionError::OtherSetType { kind })?;

    let identity = |member| member_text(kind, member);
    let mut left_out: BTreeSet<String> = changed.iter().filter(|_| !adds).map(identity).collect();
    let all = members.iter().chain(changed).filter(|member| left_out.insert(identity(member)));
    let all: Vec<Value> = all.cloned().collect();
    Ok((!all.is_empty()).then(|| Value::object([(kind, Value::from(all))])))
}

fn concatenate(lists: &[Value; 2]) -> Result<Value, ExpressionError> {
    let [Some(first), Some(second)] = lists.each_ref().map(|list| list.get("L")?.as_array()) else {
        return Err(ExpressionError::WrongArgument { function: "list_append", expected: "lists" });
    };
    if first.len() + second.len() > LIST_ITEMS_MAX {
        return Err(ExpressionError::ListTooLong { limit: LIST_ITEMS_MAX });
    }
    Ok(Value::object([("L", Value::from([first, second].concat()))]))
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
        let texts = text(left).zip(text(right));
        return texts
            .map(|(left, right)| left.cmp(right))
            .or_else(|| are_equal(left, right).then_some(Ordering::Equal));
    };
    let exact = Decimal::parse(&left).zip(Decimal::parse(&right)).and_then(|(left, right)| left.add(right, -1));
    exact.map(Decimal::sign).or_else(|| left.parse::<f64>().ok()?.partial_cmp(&right.parse().ok()?))
}

/// Adds `sign` times `right` to `left`.
fn add(left: &Value, right: &Value, sign: i128) -> Result<Value, ExpressionError> {
    let [left, right] = [left, right].map(|term| Decimal::parse(&number(term)?));
    let sum = left.zip(right).and_then(|(left, right)| left.add(right, sign));
    Ok(Value::object([("N", sum.ok_or(ExpressionError::InvalidSum)?.text().into())]))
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
            ["ends_with(#s, :paid)", "a. = :one", "count = :none", "", &"not ".repeat(500)].map(holds),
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

    const ORDER: &str = r#"{"to":{"M":{"city":{"S":"Graz"},"lines":{"L":["a",{"S":"b"},{"N":"3"}]}}},
        "tags":{"SS":["new","gift"]},"sizes":{"NS":["1.0","2"]},"total":{"N":"0.1"}}"#;

    const VALUES: &str = r##"{"ExpressionAttributeNames":{"#t":"to","#dotted":"to.city"},"ExpressionAttributeValues":{
        ":g":"G",":a":"a",":new":"new",":m":"M",":zero":{"N":"0"},":one":{"N":1},":fifth":{"N":"0.2"},
        ":tags":{"SS":["gift","paid"]},":sizes":{"NS":["2.00","1"]},
        ":to":{"M":{"lines":{"L":[{"S":"a"},"b",{"N":"3.0"}]},"city":"Graz"}}}}"##;

    fn order_and_values() -> (Fields, Value) {
        (Value::parse(ORDER).unwrap().as_object().unwrap().clone(), Value::parse(VALUES).unwrap())
    }

    #[test]
    fn conditions_have_paths_functions_ranges_and_lists() {
        let (item, values) = order_and_values();
        for (condition, expected) in [
            ("begins_with(#t.city, :g) and contains(to.city, :a) and attribute_type(to, :m)", true),
            ("contains(tags, :new) and contains(to.lines, :a) and contains(sizes, :one)", true),
            ("total BETWEEN :zero AND :fifth AND to.lines[0] IN (:g, :a) and size(to.lines) > :one", true),
            ("total between :fifth and :one or to.lines[9] in (:a) or attribute_exists(#dotted)", false),
            ("begins_with(total, :g) or contains(tags, :a) or attribute_type(tags, :m) or contains(none, :a)", false),
            ("sizes = :sizes and to = :to and tags <> :tags and to.lines <> :to", true),
            ("total > :one and total > :one or total < :one", true),
        ] {
            assert_eq!(Expressions(&values).holds(condition, &item), Ok(expected), "{condition}");
        }
        for mistake in ["total between :one and :zero", "attribute_type(total, :g)", "begins_with(to.city, :one)"] {
            assert!(Expressions(&values).holds(mistake, &item).is_err(), "{mistake}");
        }
    }

    #[test]
    fn updates_change_nested_attributes_sets_and_exact_fractions() {
        let lines = |lines: &str| format!(r#"{{"M":{{"city":{{"S":"Graz"}},"lines":{{"L":{lines}}}}}}}"#);
        for (update, name, expected) in [
            ("SET total = total + :fifth", "total", r#"{"N":"0.3"}"#.to_owned()),
            ("SET total = total - :fifth", "total", r#"{"N":"-0.1"}"#.to_owned()),
            ("SET total = (total + (:one - :fifth))", "total", r#"{"N":"0.9"}"#.to_owned()),
            (
                "SET to.lines[4] = :g, to.lines[3] = :m REMOVE to.lines[0], to.lines[1], to.lines[2]",
                "to",
                lines(r#"[{"S":"M"},{"S":"G"}]"#),
            ),
            ("SET to.lines[9] = :g REMOVE to.lines[3]", "to", lines(r#"["a",{"S":"b"},{"N":"3"},{"S":"G"}]"#)),
            ("ADD tags :tags", "tags", r#"{"SS":["new","gift","paid"]}"#.to_owned()),
            ("ADD more :tags", "more", r#"{"SS":["gift","paid"]}"#.to_owned()),
            ("DELETE tags :tags", "tags", r#"{"SS":["new"]}"#.to_owned()),
            ("DELETE sizes :sizes", "sizes", String::new()),
            ("REMOVE to.lines[0], to.lines[1] SET to.lines[2] = :g", "to", lines(r#"[{"S":"G"}]"#)),
            ("SET #t.lines[99] = to.city REMOVE to.lines[1]", "to", lines(r#"["a",{"N":"3"},{"S":"Graz"}]"#)),
        ] {
            let (mut item, values) = order_and_values();
            assert_eq!(&*Expressions(&values).update(update, &mut item).unwrap()[0], name);
            assert_eq!(item.get(name).map(Value::to_string).unwrap_or_default(), expected, "{update}");
        }
    }

    #[test]
    fn mistakes_say_what_is_wrong() {
        let deep = format!("REMOVE a{}", ".a".repeat(32));
        for (update, expected) in [
            ("SET from.city = :g", "the item has nothing that contains from.city"),
            ("SET a = to.lines[7]", "the item has no attribute to.lines[7]"),
            ("ADD tags :sizes", "a set of the type NS can change only another one"),
            ("ADD tags :tags DELETE tags :tags", "UpdateExpression isn't valid: the paths tags and tags overlap"),
            ("SET a = upper(to)", "UpdateExpression isn't valid: the function upper is unknown, or can't be used here"),
            ("SET a[x] = :g", "UpdateExpression isn't valid: expected an index, but found `x`"),
            (&deep, "UpdateExpression isn't valid: a path has at most 32 parts"),
        ] {
            let (mut item, values) = order_and_values();
            assert_eq!(Expressions(&values).update(update, &mut item).unwrap_err().to_string(), expected);
        }
    }
}
