//! Reads the recent log lines of several nodes, and merges them in the order of their times.

use std::collections::BTreeMap;

use futures::StreamExt as _;
use serde::{Deserialize, Serialize};
use tiebeam_admin::Problem;
use tiebeam_api::LogPage;
use tiebeam_api::operations::ListLogs;
use tiebeam_cluster::ConfinedEdges as _;
use tiebeam_cluster::{Cluster, Member, Service};
use tiebeam_subsystem::gather;
use tiebeam_wire::{Incarnation, NodeId};

use crate::telemetry::{LineQuery, SelectedLines};

/// The number of lines in a page by default, and the largest number.
const LINES_DEFAULT: usize = 100;
/// The most lines that one `tiebeam logs` may ask for. A higher number is refused.
const LINES_MAX: usize = 10_000;

/// A request to [`Service::LOGS`].
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum LogRequest {
    /// Its answer is [`SelectedLines`].
    Lines(LineQuery),
    /// Its answer is the filter, as text.
    Filter,
}

/// Returns the newest lines first, and then each time the lines that are new.
pub(super) struct LogReader {
    cluster: Cluster,
    node: Option<String>,
    query: LineQuery,
    /// The limit of the next page.
    limit: usize,
    positions: Positions,
}

/// The number of the next line of each node that has answered. A restart numbers the lines from 0 again.
type Positions = BTreeMap<NodeId, (Incarnation, u64)>;

impl LogReader {
    pub(super) fn new(cluster: Cluster, request: ListLogs) -> Result<Self, Problem> {
        let ListLogs { node, trace, level, since_ms, limit, .. } = request;
        let limit = limit.unwrap_or(LINES_DEFAULT);
        if !(1..=LINES_MAX).contains(&limit) {
            return Err(Problem::invalid(format!("limit is {limit}, expected 1 to {LINES_MAX}")));
        }
        let is_trace_id = |text: &&str| text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        if let Some(trace) = trace.as_deref().filter(|trace| !is_trace_id(trace)) {
            return Err(Problem::invalid(format!(
                "trace is {trace:?}, expected 32 hexadecimal digits, as in the second part of a header traceparent"
            )));
        }
        let trace = trace.map(|trace| trace.to_ascii_lowercase());
        let query = LineQuery { from: None, trace, level: level.unwrap_or_default(), since_ms, limit };
        Ok(Self { cluster, node, query, limit, positions: BTreeMap::new() })
    }

    /// Makes the next page begin after the page that had `cursor`.
    pub(super) fn continue_at(&mut self, cursor: &str) -> Result<(), Problem> {
        let invalid = || Problem::invalid("cursor is not valid; hint: pass the cursor of a page as it came");
        self.positions = parse_cursor(cursor).ok_or_else(invalid)?;
        self.limit = LINES_MAX;
        Ok(())
    }

    /// Returns the next page.
    pub(super) async fn read(&mut self) -> Result<LogPage, Problem> {
        let members = gather::select(&self.cluster, self.node.as_deref())?;
        let requests = members.into_iter().map(|member| (member.clone(), self.request_for(&member))).collect();
        let mut answers = gather::ask_each(&self.cluster, Service::LOGS, requests);

        let mut page = LogPage::default();
        while let Some(answer) = answers.next().await {
            match answer {
                Ok((member, SelectedLines { mut lines, omitted, next })) => {
                    if self.cluster.is_confined(member.node) {
                        // It could log in the name of a core.
                        lines.iter_mut().for_each(|line| line.node = Some(member.name.clone()));
                    }
                    self.positions.insert(member.node, (member.incarnation, next));
                    page.lines.extend(lines);
                    // These times have a fixed width, so their order is that of their texts.
                    page.lines.sort_by(|a, b| a.time.cmp(&b.time));
                    let beyond_limit = page.lines.len().saturating_sub(self.limit);
                    page.lines.drain(..beyond_limit);
                    page.omitted += omitted + beyond_limit as u64;
                }
                Err(unanswered) => page.unanswered.push(unanswered),
            }
        }

        page.unanswered.sort_by(|a, b| a.node.cmp(&b.node));
        self.positions.retain(|node, _| !self.cluster.has_departed(*node));
        page.cursor = cursor(&self.positions);
        self.limit = LINES_MAX;
        Ok(page)
    }

    fn request_for(&self, member: &Member) -> LogRequest {
        let mut query = self.query.clone();
        if let Some(&(incarnation, next)) = self.positions.get(&member.node) {
            query.from = Some(if incarnation == member.incarnation { next } else { 0 });
            query.limit = LINES_MAX;
        }
        LogRequest::Lines(query)
    }
}

fn cursor(positions: &Positions) -> String {
    let parts = positions.iter().map(|(node, (incarnation, next))| format!("{}-{}-{next}", node.0, incarnation.0));
    parts.collect::<Vec<_>>().join(".")
}

fn parse_cursor(cursor: &str) -> Option<Positions> {
    let position = |part: &str| {
        let numbers: Vec<u64> = part.split('-').map(|number| number.parse().ok()).collect::<Option<_>>()?;
        let [node, incarnation, next] = numbers.try_into().ok()?;
        Some((NodeId(node), (Incarnation(incarnation), next)))
    };
    cursor.split_terminator('.').map(position).collect()
}

#[cfg(test)]
mod tests {
    use tiebeam_api::LogLevel;

    use super::*;

    #[test]
    fn cursor_round_trips_and_one_that_is_cut_is_refused() {
        for text in ["", "1-7-0", "1-7-0.2-9-31"] {
            assert_eq!(cursor(&parse_cursor(text).unwrap()), text);
        }
        assert_eq!(["1-7", "1-7-0.2", "1-7-0-4", "a-7-0"].map(parse_cursor), [None, None, None, None]);
    }

    /// These texts are the wire format: a change breaks communication between nodes of different versions.
    #[test]
    fn requests_and_answers_are_golden() {
        let query = LineQuery { from: Some(3), trace: None, level: LogLevel::Warn, since_ms: Some(5), limit: 7 };
        let requests = serde_json::to_string(&[LogRequest::Lines(query), LogRequest::Filter]).unwrap();
        assert_eq!(requests, r#"[{"lines":{"from":3,"trace":null,"level":"warn","since_ms":5,"limit":7}},"filter"]"#);
        let answer = r#"{"lines":[{"time":"t","level":"info","target":"a","message":"b"}],"omitted":1,"next":2}"#;
        assert_eq!(serde_json::to_string(&serde_json::from_str::<SelectedLines>(answer).unwrap()).unwrap(), answer);
    }
}
