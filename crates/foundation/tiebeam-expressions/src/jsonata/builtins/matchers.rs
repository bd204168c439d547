//! Functions that search a text in place of a regular expression.
//!
//! A matcher takes the text, and returns nothing or its first match: an object with `start`, `end`, `groups`, and the
//! function `next`, which returns the following match.

use std::sync::Arc;

use crate::jsonata::data::Data;
use crate::jsonata::error::Error;
use crate::jsonata::evaluator::Evaluator;
use crate::jsonata::function::Function;
use crate::jsonata::pattern::Match;
use crate::value::Value;

/// Returns up to `limit` matches of a matcher.
pub(super) fn find<'t>(
    evaluator: &mut Evaluator<'_>,
    matcher: &Arc<Function>,
    text: &'t str,
    limit: usize,
) -> Result<Vec<Match<'t>>, Error> {
    let malformed = || Error::new("T1010", "The matcher function does not return the correct object structure");
    let mut found = Vec::<Match<'t>>::new();
    let mut matcher = Arc::clone(matcher);
    while found.len() < limit {
        let argument = if found.is_empty() { Data::Json(text.into()) } else { Data::Undefined };
        let Some(one) = evaluator.apply_fitting(&matcher, vec![argument])?.into_json()? else { break };
        let groups = one.get("groups").and_then(Value::as_array).ok_or_else(malformed)?;
        evaluator.count_work(text.len().saturating_mul(2 + groups.len()))?;
        evaluator.count_bytes(size_of::<Match<'_>>() + groups.len() * size_of::<&str>())?;
        // Callers cut the text at the matches, so they must be in order.
        let after = found.last().map_or(0, |before| before.end);
        found.push(read(&one, groups, text).filter(|one| one.start >= after).ok_or_else(malformed)?);
        let next = evaluator.restore(one.get("next").cloned().map_or(Data::Undefined, Data::Json));
        let Data::Function(next) = next else { return Err(malformed()) };
        matcher = next;
    }
    Ok(found)
}

fn read<'t>(one: &Value, groups: &[Value], text: &'t str) -> Option<Match<'t>> {
    let offset = |field: &str| {
        let characters = usize::try_from(one.get(field)?.as_i64()?).ok()?;
        text.char_indices().map(|(at, _)| at).chain([text.len()]).nth(characters)
    };
    let start = offset("start")?;
    let end = offset("end")?;
    let within = |group: &Value| group.as_str().and_then(|group| text.matches(group).next());
    Some(Match { text: text.get(start..end)?, start, end, groups: groups.iter().map(within).collect() })
}
