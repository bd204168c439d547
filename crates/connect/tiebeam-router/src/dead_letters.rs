//! Discards the dead letters of a route, and makes one of a record that waits.

use tiebeam_admin::Problem;
use tiebeam_api::route::RouteSpec;
use tiebeam_topic_host::group_problem;
use tiebeam_topics::{Position, Topics};

use crate::offsets;
use crate::stored::{dead_letter_topic, group, source_topics};

/// Returns the number of dead letters that were discarded.
pub(crate) async fn discard(topics: &Topics, spec: &RouteSpec) -> Result<u64, Problem> {
    // The topics of events share the dead letters, so their counts can't be added up.
    let count = offsets::count_dead_letters(topics, spec).await.map_err(Problem::unavailable)?;
    for source in source_topics(spec) {
        offsets::dead_letters(topics, spec, source).discard().await.map_err(group_problem)?;
    }
    tracing::info!(route = spec.name, count, "dead letters are discarded");
    Ok(count)
}

/// Makes a dead letter of the record at `position`. Its `topic` may be left out if the route reads only one.
pub(crate) async fn skip(
    topics: &Topics,
    spec: &RouteSpec,
    topic: Option<&str>,
    position: Position,
) -> Result<(), Problem> {
    let name = &spec.name;
    let sources = Vec::from_iter(source_topics(spec));
    let source = match (topic, &sources[..]) {
        (None, [only]) => *only,
        (Some(topic), _) if sources.contains(&topic) => topic,
        _ => {
            let sources = sources.join(" and ");
            return Err(Problem::invalid(format!(
                "route {name} reads {sources}; hint: name the record's with --topic"
            )));
        }
    };
    topics.skip_record(source, &group(name), position, Some(&dead_letter_topic(name))).await.map_err(group_problem)
}
