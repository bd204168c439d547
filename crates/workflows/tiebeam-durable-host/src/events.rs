//! Writes what a follower yields as server-sent events.

use axum::response::sse::Event;
use futures::{Stream, StreamExt as _, stream};
use http::HeaderValue;
use tiebeam_admin::Problem;
use tiebeam_durable::{Follow, Position, TextFollower, Update, follow_text};

use crate::problem::problem;

/// Where a stream begins.
#[derive(Debug, Default)]
pub(crate) struct Start {
    pub(crate) after: Option<Position>,
    pub(crate) last: Option<u64>,
}

impl Start {
    /// The header goes first, because a browser that reconnects repeats the parameters of its first request.
    pub(crate) fn read(
        last_event_id: Option<&HeaderValue>,
        after: Option<&str>,
        last: Option<u64>,
    ) -> Result<Self, Problem> {
        let header = last_event_id.map(|id| String::from_utf8_lossy(id.as_bytes()));
        let text = [header.as_deref(), after].into_iter().flatten().find(|text| !text.is_empty());
        Ok(Self { after: text.map(str::parse).transpose().map_err(Problem::invalid)?, last })
    }
}

/// Begins to follow. The stream ends if missing events can't be read, and the client then resumes, perhaps elsewhere.
pub(crate) async fn events<E>(
    mut follow: Follow<E>,
    Start { after, last }: Start,
) -> Result<impl Stream<Item = Event> + Send + use<E>, Problem> {
    if let Some(position) = after {
        follow = follow.after(position);
    }
    if let Some(count) = last {
        follow = follow.last(count);
    }
    let follower = follow_text(follow).await.map_err(problem)?;

    // A client that loses its connection before the first event must resume here, and not at the end of that time.
    let opening = Event::default().comment("following");
    let opening = match follower.idle_position() {
        Some(position) => opening.id(position.to_string()),
        None => opening,
    };
    Ok(stream::iter([opening]).chain(stream::unfold(Some(follower), next_event)))
}

async fn next_event(follower: Option<TextFollower>) -> Option<(Event, Option<TextFollower>)> {
    let mut follower = follower?;
    let update = follower.next().await;

    let event = match update.inspect_err(|error| tracing::debug!(?follower, %error, "stream of events ends")).ok()? {
        Update::Event { position, event, .. } => Event::default().id(position.to_string()).data(one_line(&event)),
        Update::Notice(notice) => Event::default().event("notice").data(one_line(&notice)),
        Update::Reset => {
            let position = follower.idle_position().unwrap_or(Position::START);
            Event::default().event("reset").id(position.to_string()).data("null")
        }
        _ => return Some((Event::default().event("end").data("null"), None)),
    };
    Some((event, Some(follower)))
}

/// In JSON, a line break can only be white space.
fn one_line(json: &str) -> String {
    json.replace(['\r', '\n'], " ")
}
