//! Functions of arrays, objects and functions.

use std::sync::Arc;

use super::arguments::Arguments;
use crate::distinct::Distinct;
use crate::intrinsic;
use crate::jsonata::data::{self, Data};
use crate::jsonata::error::Error;
use crate::jsonata::evaluator::Evaluator;
use crate::jsonata::function::Function;
use crate::jsonata::steps::merge_sort;
use crate::jsonata::text;
use crate::value::{Fields, Value, whole};

pub(super) fn count(_: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    let list = Arguments::new(arguments).next();
    Ok(match list.as_items() {
        Some(items) => items.len().into(),
        None => list.into_values()?.len().into(),
    })
}

pub(super) fn boolean(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    Ok(evaluator.truth(&Arguments::new(arguments).next())?.map_or(Data::Undefined, Data::from))
}

pub(super) fn not(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    Ok(evaluator.truth(&Arguments::new(arguments).next())?.map_or(Data::Undefined, |truth| (!truth).into()))
}

pub(super) fn exists(_: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    Ok((!Arguments::new(arguments).next().is_undefined()).into())
}

fn function(data: Data) -> Option<Arc<Function>> {
    match data {
        Data::Function(function) => Some(function),
        _ => None,
    }
}

/// Calls `function` with each item, its position and the whole list, and gives both results to `take`.
fn visit(
    evaluator: &mut Evaluator<'_>,
    arguments: Vec<Data>,
    mut take: impl FnMut(&mut Evaluator<'_>, Value, Data) -> Result<(), Error>,
) -> Result<bool, Error> {
    let mut arguments = Arguments::new(arguments);
    let (Some(items), function) = (arguments.items()?, function(arguments.next())) else { return Ok(false) };
    let whole = match &function {
        Some(function) if function.arity() > 2 => Data::from(items.clone()),
        _ => Data::Undefined,
    };
    for (at, item) in items.into_iter().enumerate() {
        let result = match &function {
            Some(function) => evaluator.apply_fitting(function, vec![item.clone().into(), at.into(), whole.clone()])?,
            None => true.into(),
        };
        take(evaluator, item, result)?;
    }
    Ok(true)
}

pub(super) fn map(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    let mut mapped = Vec::new();
    let given = visit(evaluator, arguments, |_, _, result| {
        mapped.extend(result.into_json()?);
        Ok(())
    })?;
    evaluator.count_bytes(mapped.len() * size_of::<Value>())?;
    Ok(if given { Data::sequence(mapped) } else { Data::Undefined })
}

pub(super) fn filter(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    let mut kept = Vec::new();
    let given = visit(evaluator, arguments, |evaluator, item, result| {
        kept.extend(evaluator.is_true(&result)?.then_some(item));
        Ok(())
    })?;
    Ok(if given { Data::sequence(kept) } else { Data::Undefined })
}

pub(super) fn single(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    let mut found = None;
    let given = visit(evaluator, arguments, |evaluator, item, result| {
        if evaluator.is_true(&result)? && found.replace(item).is_some() {
            let message = "The $single() function expected exactly 1 matching result.  Instead it matched more.";
            return Err(Error::new("D3138", message));
        }
        Ok(())
    })?;
    match found {
        Some(item) => Ok(item.into()),
        None if !given => Ok(Data::Undefined),
        None => {
            let message = "The $single() function expected exactly 1 matching result.  Instead it matched 0.";
            Err(Error::new("D3139", message))
        }
    }
}

pub(super) fn reduce(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    let mut arguments = Arguments::new(arguments);
    let (Some(items), Some(function)) = (arguments.items()?, function(arguments.next())) else {
        return Ok(Data::Undefined);
    };
    if function.arity() < 2 {
        let message = "The second argument of reduce function must be a function with at least two arguments";
        return Err(Error::new("D3050", message));
    }

    let whole = if function.arity() > 3 { Data::from(items.clone()) } else { Data::Undefined };
    let mut result = arguments.next();
    for (at, item) in items.into_iter().enumerate() {
        if at == 0 && result.is_undefined() {
            result = item.into();
            continue;
        }
        let before = std::mem::take(&mut result);
        result = evaluator.apply_fitting(&function, vec![before, item.into(), at.into(), whole.clone()])?;
    }
    Ok(result)
}

pub(super) fn zip(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    let lists = arguments.into_iter().map(Data::into_values).collect::<Result<Vec<_>, _>>()?;
    let length = lists.iter().map(Vec::len).min().unwrap_or(0);
    evaluator.count_bytes(length * lists.len() * size_of::<Value>())?;
    let rows = (0..length).map(|at| lists.iter().map(|list| list[at].clone()).collect::<Vec<_>>().into());
    evaluator.build(rows.collect::<Vec<Value>>()).map(Data::Json)
}

/// Calls a function with each value of an object, its key and the object.
fn visit_fields(
    evaluator: &mut Evaluator<'_>,
    arguments: Vec<Data>,
    mut take: impl FnMut(&mut Evaluator<'_>, Arc<str>, Value, Data) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut arguments = Arguments::new(arguments);
    let object = arguments.next();
    let (Data::Json(Value::Object(fields)), Some(function)) = (&object, function(arguments.next())) else {
        return Ok(());
    };
    for (key, value) in fields.iter() {
        let given = vec![value.clone().into(), Arc::clone(key).into(), object.clone()];
        let result = evaluator.apply_fitting(&function, given)?;
        take(evaluator, Arc::clone(key), value.clone(), result)?;
    }
    Ok(())
}

pub(super) fn each(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    let mut results = Vec::new();
    visit_fields(evaluator, arguments, |_, _, _, result| {
        results.extend(result.into_json()?);
        Ok(())
    })?;
    Ok(Data::sequence(results))
}

pub(super) fn sift(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    let mut kept = Fields::new();
    visit_fields(evaluator, arguments, |evaluator, key, value, result| {
        if evaluator.is_true(&result)? {
            kept.insert(key, value);
        }
        Ok(())
    })?;
    Ok(if kept.is_empty() { Data::Undefined } else { Data::from(kept) })
}

pub(super) fn keys(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    fn collect(value: &Value, found: &mut Fields) {
        match value {
            Value::Object(fields) => found.extend(fields.keys().map(|key| (Arc::clone(key), Value::Null))),
            Value::Array(items) => items.iter().for_each(|item| collect(item, found)),
            _ => {}
        }
    }
    let mut found = Fields::new();
    match Arguments::new(arguments).next() {
        Data::Function(_) => {}
        other => {
            if let Some(value) = other.into_json()? {
                collect(&value, &mut found);
            }
        }
    }
    evaluator.count_steps(found.len())?;
    Ok(Data::sequence(found.into_keys().map(Value::from).collect()))
}

pub(super) fn lookup(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    let mut arguments = Arguments::new(arguments);
    let (input, Some(key)) = (arguments.next(), arguments.text()) else { return Ok(Data::Undefined) };
    evaluator.field(&input, &key)
}

pub(super) fn append(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    let mut arguments = Arguments::new(arguments);
    let joined = data::append(arguments.next(), arguments.next())?;
    evaluator.count_bytes(joined.as_items().map_or(0, <[Value]>::len) * size_of::<Value>())?;
    Ok(joined)
}

pub(super) fn spread(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    fn count(value: &Value) -> usize {
        match value {
            Value::Array(items) => items.iter().map(count).sum(),
            other => other.as_object().map_or(1, Fields::len),
        }
    }

    fn collect(value: &Value, found: &mut Vec<Value>) {
        match value {
            Value::Object(fields) => {
                found.extend(fields.iter().map(|(key, value)| Value::object([(Arc::clone(key), value.clone())])));
            }
            Value::Array(items) => items.iter().for_each(|item| collect(item, found)),
            other => found.push(other.clone()),
        }
    }

    let value = match Arguments::new(arguments).next() {
        function @ Data::Function(_) => return Ok(function),
        other => other.into_json()?,
    };

    let mut found = Vec::new();
    match &value {
        Some(value @ (Value::Object(_) | Value::Array(_))) if value.as_long_number().is_none() => {
            // Each field becomes an object with a table of its own.
            evaluator.count_work(count(value).saturating_mul(4 * size_of::<Fields>()))?;
            collect(value, &mut found);
        }
        _ => return Ok(value.map_or(Data::Undefined, Data::Json)),
    }

    evaluator.count_bytes(found.len() * size_of::<Fields>())?;
    Ok(if matches!(value, Some(Value::Array(_))) { found.into() } else { Data::sequence(found) })
}

pub(super) fn merge(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    let Some(items) = Arguments::new(arguments).items()? else { return Ok(Data::Undefined) };
    let mut merged = Fields::new();
    for item in items {
        if let Value::Object(fields) = item {
            evaluator.count_steps(fields.len())?;
            evaluator.count_work(fields.keys().map(|key| key.len()).sum())?;
            merged.extend(fields.into_fields());
        }
    }
    evaluator.build(merged).map(Data::Json)
}

pub(super) fn reverse(_: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    Ok(Arguments::new(arguments).items()?.map_or(Data::Undefined, |mut items| {
        items.reverse();
        items.into()
    }))
}

pub(super) fn error(_: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    let message = Arguments::new(arguments).text();
    Err(Error::new("D3137", &*message.unwrap_or_else(|| "$error() function evaluated".into())))
}

pub(super) fn assert(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    let mut arguments = Arguments::new(arguments);
    if evaluator.is_true(&arguments.next())? {
        return Ok(Data::Undefined);
    }
    Err(Error::new("D3141", &*arguments.text().unwrap_or_else(|| "$assert() statement failed".into())))
}

pub(super) fn kind(_: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    Ok(match Arguments::new(arguments).next() {
        Data::Undefined => Data::Undefined,
        Data::Function(_) => "function".into(),
        Data::Json(value) => value.kind().into(),
        _ => "array".into(),
    })
}

pub(super) fn sort(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    let mut arguments = Arguments::new(arguments);
    let Some(items) = arguments.items()? else { return Ok(Data::Undefined) };

    let sorted = match function(arguments.next()) {
        Some(function) => merge_sort(items, &mut |left, right| {
            let after = evaluator.apply_fitting(&function, vec![left.clone().into(), right.clone().into()])?;
            evaluator.is_true(&after)
        })?,
        None => {
            let numbers = items.iter().all(|item| item.as_f64().is_some());
            if items.len() > 1 && !numbers && !items.iter().all(|item| item.as_str().is_some()) {
                let message = "The single argument form of the sort function can only be applied to an array of \
                               strings or an array of numbers.  Use the second argument to specify a comparison \
                               function";
                return Err(Error::new("D3070", message));
            }

            merge_sort(items, &mut |left, right| {
                evaluator.count_steps(1)?;
                evaluator.count_work(left.as_str().zip(right.as_str()).map_or(0, |(a, b)| text::order_work(a, b)))?;
                Ok(match (left.as_f64(), right.as_f64(), left.as_str(), right.as_str()) {
                    (Some(left), Some(right), ..) => left > right,
                    (.., Some(left), Some(right)) => text::order(left, right).is_gt(),
                    _ => false,
                })
            })?
        }
    };
    Ok(sorted.into())
}

pub(super) fn shuffle(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    let Some(mut items) = Arguments::new(arguments).items()? else { return Ok(Data::Undefined) };
    for at in (1..items.len()).rev() {
        let other = evaluator.environment.random.between(0, i64::try_from(at + 1).unwrap_or(i64::MAX));
        items.swap(at, other.and_then(|other| usize::try_from(other).ok()).unwrap_or(at));
    }
    Ok(items.into())
}

pub(super) fn distinct(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    let list = Arguments::new(arguments).next();
    if list.as_items().is_none_or(|items| items.len() < 2) {
        return Ok(list);
    }
    let sequence = matches!(list, Data::Sequence(_));
    let mut kept = Vec::new();
    let mut seen = Distinct::default();
    for item in list.into_values()? {
        evaluator.count_steps(kept.len())?;
        if seen.insert(&item, evaluator.work).map_err(Error::too_much_work)? {
            kept.push(item);
        }
    }
    Ok(if sequence { Data::sequence(kept) } else { kept.into() })
}

pub(super) fn clone(_: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    Ok(Arguments::new(arguments).next())
}

fn integer(number: Option<f64>) -> Result<i64, Error> {
    number.and_then(|number| whole(number.round())).ok_or_else(|| Error::new("T0410", "An argument must be an integer"))
}

pub(super) fn partition(evaluator: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    let mut arguments = Arguments::new(arguments);
    let Some(items) = arguments.items()? else { return Ok(Data::Undefined) };
    let size = integer(arguments.number())?;
    evaluator.count_work(4 * items.len() * size_of::<Value>())?;
    let chunks = intrinsic::partition(&items, size).map_err(|error| Error::new("D3137", error.to_string()))?;
    evaluator.build(chunks).map(Data::Json)
}

pub(super) fn range(_: &mut Evaluator<'_>, arguments: Vec<Data>) -> Result<Data, Error> {
    let mut arguments = Arguments::new(arguments);
    let first = arguments.number();
    let last = arguments.number();
    let step = arguments.number();
    let items = intrinsic::range(integer(first)?, integer(last)?, integer(step)?);
    items.map(Data::sequence).map_err(|error| Error::new("D3137", error.to_string()))
}
