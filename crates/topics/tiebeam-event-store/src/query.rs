//! Merges the events of both topics into pages and streams.
//!
//! A cursor is `CLUSTER-USER`, with an offset of each topic.

use std::time::Duration;

use futures::future::try_join;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use tiebeam_api::operations::{FollowEvents, ListEvents};
use tiebeam_api::{EventOrder, EventPage, EventView};

use crate::error::QueryError;
use crate::filter::Filter;
use crate::scan::Scan;
use crate::topics::{EventTopics, Source};

const PAGE_EVENTS_DEFAULT: usize = 100;
/// The most events that a query may ask for in one page. A higher number is refused.
const PAGE_EVENTS_MAX: usize = 10_000;

/// A page gets no further events when it has this many bytes. Its cursor leads to the rest.
const PAGE_BYTES_MAX: usize = 4 * 1024 * 1024;

/// A query returns a short page after this time. Only events that no index covers take that long.
const PAGE_TIME: Duration = Duration::from_secs(5);

/// The number of stored events that a stream asks for at a time.
const STREAM_EVENTS: usize = 1_000;

/// A stream of events. It ends after an error.
pub type EventStream = BoxStream<'static, Result<EventView, QueryError>>;

/// The scans of both topics, in the order of [`Source::ALL`].
struct Merge {
    scans: [Scan; 2],
    order: EventOrder,
}

impl Merge {
    async fn begin(
        topics: &EventTopics,
        filter: Filter,
        (order, cursor): (EventOrder, Option<[u64; 2]>),
        limit: usize,
    ) -> Result<Self, QueryError> {
        let filter = filter.checked()?;
        if !topics.are_enabled_soon().await {
            return Err(QueryError::Version);
        }
        let [cluster, user] = Source::ALL.map(|source| {
            let position = cursor.map(|cursor| cursor[source as usize]);
            Box::pin(Scan::begin(topics.clone(), source, filter.clone(), (order, position), limit))
        });
        Ok(Self { scans: try_join(cluster, user).await?.into(), order })
    }

    /// Removes the next event by time, and returns it with its size. Call it only if no refill is needed.
    fn pop(&mut self) -> Option<(usize, EventView)> {
        let found = self.scans.iter_mut().filter(|scan| scan.next_at_ms().is_some());
        match self.order {
            EventOrder::Newest => found.max_by_key(|scan| scan.next_at_ms())?.pop(),
            EventOrder::Oldest => found.min_by_key(|scan| scan.next_at_ms())?.pop(),
        }
    }

    fn positions(&self) -> [u64; 2] {
        self.scans.each_ref().map(Scan::position)
    }

    fn ends(&self) -> [u64; 2] {
        self.scans.each_ref().map(|scan| scan.extent.end)
    }
}

pub(crate) async fn page(topics: &EventTopics, request: ListEvents) -> Result<EventPage, QueryError> {
    tiebeam_world::consume_budget().await;
    let ListEvents { since_ms, until_ms, kind, node, correlation, trace, limit, order, cursor, .. } = request;
    let limit = limit.unwrap_or(PAGE_EVENTS_DEFAULT);
    let order = order.unwrap_or(EventOrder::Newest);
    if !(1..=PAGE_EVENTS_MAX).contains(&limit) {
        return Err(QueryError::Invalid(format!("limit is {limit}, expected 1 to {PAGE_EVENTS_MAX}")));
    }
    let filter = Filter { since_ms, until_ms, kind, node, correlation, trace };
    let cursor = cursor.as_deref().map(parse_cursor).transpose()?;

    // One more event shows whether there is a next page.
    let mut merge = Merge::begin(topics, filter, (order, cursor), limit + 1).await?;
    let mut page = EventPage::default();
    let mut bytes = 0;
    let began = tiebeam_world::now();
    while page.events.len() < limit && bytes < PAGE_BYTES_MAX && tiebeam_world::now().since(began) < PAGE_TIME {
        if let Some(scan) = merge.scans.iter_mut().find(|scan| scan.needs_refill()) {
            scan.refill(limit + 1 - page.events.len()).await?;
            continue;
        }
        let Some((size, event)) = merge.pop() else { break };
        bytes += size;
        page.events.push(event);
    }

    if order == EventOrder::Newest {
        page.events.reverse();
    }
    page.events.sort_by_key(|event| event.at_ms);

    page.next = (!merge.scans.iter().all(Scan::is_done)).then(|| format_cursor(merge.positions()));
    page.follow = format_cursor(if order == EventOrder::Newest { merge.ends() } else { merge.positions() });
    page.warning = merge.scans.iter().find_map(Scan::warning);
    Ok(page)
}

pub(crate) async fn follow(topics: &EventTopics, request: FollowEvents) -> Result<EventStream, QueryError> {
    tiebeam_world::consume_budget().await;
    let FollowEvents { since_ms, kind, node, correlation, trace, cursor, .. } = request;
    let filter = Filter { since_ms, until_ms: None, kind, node, correlation, trace };
    let mut cursor = cursor.as_deref().map(parse_cursor).transpose()?;
    if cursor.is_none() && since_ms.is_none() {
        cursor = Some(Merge::begin(topics, filter.clone(), (EventOrder::Newest, Some([0, 0])), 1).await?.ends());
    }
    let merge = Merge::begin(topics, filter, (EventOrder::Oldest, cursor), STREAM_EVENTS).await?;
    if let Some(cursor) = cursor {
        let oldest = [0, 1].map(|at| cursor[at].max(merge.scans[at].extent.start));
        if oldest != cursor {
            return Err(QueryError::Expired { cursor: format_cursor(oldest) });
        }
    }
    Ok(stream::try_unfold(Stage::Stored(Box::new(merge)), Stage::next).boxed())
}

/// The state of a stream.
enum Stage {
    /// It delivers the events that were stored before it began, merged by their times.
    Stored(Box<Merge>),
    /// It delivers the events of each topic as they come. Contains the positions after the delivered ones.
    Live(BoxStream<'static, Result<(Source, Step), QueryError>>, [u64; 2]),
}

/// The progress of a live stream in one topic.
enum Step {
    /// An event if one matched, and the position after it.
    Advanced(Option<Box<EventView>>, u64),
    /// The topic begins at this offset, which is beyond the position.
    Expired(u64),
}

impl Stage {
    /// Returns the next event with its cursor, and the state for the one after it. Live events follow the stored ones.
    async fn next(mut self) -> Result<Option<(EventView, Self)>, QueryError> {
        loop {
            let (mut event, positions) = match self {
                Self::Stored(mut merge) => {
                    while let Some(at) = merge.scans.iter().position(Scan::needs_refill) {
                        let before = merge.positions();
                        let start = merge.scans[at].refill(STREAM_EVENTS).await?.start;
                        if start > before[at] {
                            return Err(expired(before, at, start));
                        }
                    }

                    let next = merge.pop();
                    let positions = merge.positions();
                    let Some((_, event)) = next else {
                        let [cluster, user] = merge.scans;
                        let both = stream::select(live(cluster, Source::Cluster), live(user, Source::User));
                        self = Self::Live(both.boxed(), positions);
                        continue;
                    };
                    self = Self::Stored(merge);
                    (event, positions)
                }
                Self::Live(ref mut steps, ref mut positions) => match steps.try_next().await? {
                    None => return Ok(None),
                    Some((source, Step::Expired(start))) => return Err(expired(*positions, source as usize, start)),
                    Some((source, Step::Advanced(event, position))) => {
                        positions[source as usize] = position;
                        let Some(event) = event else { continue };
                        (*event, *positions)
                    }
                },
            };

            event.cursor = Some(format_cursor(positions));
            return Ok(Some((event, self)));
        }
    }
}

fn live(scan: Scan, source: Source) -> BoxStream<'static, Result<(Source, Step), QueryError>> {
    let next = move |mut scan: Scan| async move {
        let position = scan.position();
        let start = if scan.next_at_ms().is_none() { scan.poll().await?.start } else { 0 };
        let step = if start > position {
            Step::Expired(start)
        } else {
            Step::Advanced(scan.pop().map(|(_, event)| Box::new(event)), scan.position())
        };
        Ok(Some(((source, step), scan)))
    };
    stream::try_unfold(scan, next).boxed()
}

/// Returns the error of a stream at `positions`, whose topic number `at` begins at `start` now.
fn expired(mut positions: [u64; 2], at: usize, start: u64) -> QueryError {
    positions[at] = start;
    QueryError::Expired { cursor: format_cursor(positions) }
}

fn format_cursor([cluster, user]: [u64; 2]) -> String {
    format!("{cluster}-{user}")
}

fn parse_cursor(text: &str) -> Result<[u64; 2], QueryError> {
    let cursor = text.split_once('-').and_then(|(cluster, user)| Some([cluster.parse().ok()?, user.parse().ok()?]));
    cursor.ok_or_else(|| {
        QueryError::Invalid(format!("cursor {text:?} is invalid, expected next, follow or cursor of an earlier answer"))
    })
}
