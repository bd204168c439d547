//! Collects the output of a deployment's instances from their nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use tiebeam_admin::{Call, Problem};
use tiebeam_api::deployment::{HostView, LogLineView, LogPage};
use tiebeam_api::operations::GetDeploymentLogs;
use tiebeam_cluster::ConfinedEdges as _;
use tiebeam_cluster::{Cluster, RequestError, Service};
use tiebeam_deployments::{LOG_LINES_MAX, LogLine, LogRequest};
use tiebeam_kv::Revision;
use tiebeam_wire::NodeId;
use tiebeam_world::error_chain;

use crate::client::Client;

const LINES_DEFAULT: u32 = 100;

/// How many nodes are asked at a time. In a cluster with no more nodes, those without an instance are asked too, since
/// they may have the output of one that has ended.
const NODES_MAX: usize = 32;

/// How long a node may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// Asks the nodes that have run the deployment, and others up to [`NODES_MAX`], and merges their lines into one page.
/// The page names the nodes that don't answer.
pub(crate) async fn logs(client: Client, _: Call, request: GetDeploymentLogs) -> Result<LogPage, Problem> {
    let GetDeploymentLogs { name, instance, version, run, after, limit, .. } = request;
    let limit = limit.unwrap_or(LINES_DEFAULT);
    if !(1..=LOG_LINES_MAX).contains(&limit) {
        return Err(Problem::invalid(format!("limit is {limit}, expected 1 to {LOG_LINES_MAX}")));
    }
    let mut merger = Merger::new(after.as_deref(), limit)?;
    let (deployment, Revision(created)) = client.records()?.get_with_creation(&name).await?;
    if let Some(version) = version.filter(|version| !(1..=deployment.newest).contains(version)) {
        return Err(Problem::not_found(format!("{name} has no version {version}; hint: tiebeam deploy status {name}")));
    }

    let run_nodes: Vec<_> = deployment.runs.all().filter_map(|run| run.end.as_ref()?.node.as_ref()).collect();
    let has_run = |host: &HostView| {
        host.instances.contains_key(&name)
            || deployment.failures.iter().any(|failure| failure.node.0 == host.node)
            || host.up && run_nodes.contains(&&host.name)
    };
    let (mut hosts, others): (Vec<_>, Vec<_>) = client.hosts().await?.into_iter().partition(has_run);
    // A confined edge could invent the output of a deployment that is kept away from it.
    let cluster = &client.context.cluster;
    let may_have_run =
        |host: &HostView| !cluster.is_confined(NodeId(host.node)) || deployment.admits_confined(&host.name);
    hosts.extend(
        others.into_iter().filter(|host| host.up && may_have_run(host)).take(NODES_MAX.saturating_sub(hosts.len())),
    );

    let ask_host = |host: HostView| {
        let after = merger.after(host.node);
        let run = run.clone();
        let request = LogRequest { deployment: name.clone(), created, instance, after, limit, version, run };
        ask(&client.context.cluster, host, request)
    };
    let requests: Vec<_> = hosts.into_iter().map(ask_host).collect();
    let mut answers = stream::iter(requests).buffered(NODES_MAX);
    let mut unreachable = Vec::new();
    while let Some((host, answer)) = answers.next().await {
        match answer {
            Ok(lines) => merger.add(&host, lines),
            Err(reason) => unreachable.push(format!("the output on {} can't be read: {reason}", host.name)),
        }
    }

    let mut page = merger.finish();
    // Nodes of earlier releases answer with all their lines.
    page.lines.retain(|line| version.is_none_or(|version| line.version == version));
    page.lines.retain(|line| run.is_none() || line.run == run);
    page.unreachable = unreachable;
    Ok(page)
}

/// Why the output on a node can't be read.
#[derive(Debug, thiserror::Error)]
enum AskError {
    #[error("the node doesn't report")]
    Silent,
    #[error("{}", error_chain(.error))]
    Request { error: RequestError },
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}

async fn ask(cluster: &Cluster, host: HostView, request: LogRequest) -> (HostView, Result<Vec<LogLine>, AskError>) {
    let lines = async {
        if !host.up {
            return Err(AskError::Silent);
        }
        let body = serde_json::to_vec(&request)?;
        let answer = cluster.request(NodeId(host.node), Service::AGENT, body.into(), ANSWER_TIMEOUT).await;
        Ok(serde_json::from_slice(&answer.map_err(|error| AskError::Request { error })?)?)
    };
    let lines = lines.await;
    (host, lines)
}

/// Merges the lines of nodes by their time, and keeps one page of them.
struct Merger {
    /// Whether the page has the last lines. Otherwise it has the first ones after `positions`.
    is_tail: bool,
    limit: usize,
    /// The sequence number up to which the lines of each node are done.
    positions: BTreeMap<u64, u64>,
    /// The lines by time, node and sequence number.
    lines: BTreeMap<(i64, u64, u64), LogLineView>,
}

impl Merger {
    fn new(after: Option<&str>, limit: u32) -> Result<Self, Problem> {
        let position = |text: &str| text.split_once('-').and_then(|(node, at)| node.parse().ok().zip(at.parse().ok()));
        let positions: Option<_> = after.unwrap_or_default().split_terminator('.').skip(1).map(position).collect();
        let positions = positions.filter(|_| after.is_none_or(|after| after.starts_with("at.")));
        let positions = positions.ok_or_else(|| Problem::invalid("after is not the field next of a page"))?;
        Ok(Self { is_tail: after.is_none(), limit: limit as usize, positions, lines: BTreeMap::new() })
    }

    fn after(&self, node: u64) -> Option<u64> {
        (!self.is_tail).then(|| self.positions.get(&node).copied().unwrap_or(0))
    }

    fn add(&mut self, host: &HostView, lines: Vec<LogLine>) {
        // The lines of one node must stay in their order, even if its clock has gone back.
        let mut time = i64::MIN;
        for LogLine { sequence, at_ms, instance, version, text, run } in lines {
            let mut line = LogLineView::default();
            line.at_ms = at_ms;
            line.instance = instance;
            line.version = version;
            line.text = text;
            line.run = run;
            line.node.clone_from(&host.name);
            time = time.max(at_ms);
            self.lines.insert((time, host.node, sequence), line);
        }

        while self.lines.len() > self.limit {
            if !self.is_tail {
                self.lines.pop_last();
            } else if let Some(((_, node, sequence), _)) = self.lines.pop_first() {
                self.positions.insert(node, sequence);
            }
        }
    }

    fn finish(mut self) -> LogPage {
        self.positions.extend(self.lines.keys().map(|(_, node, sequence)| (*node, *sequence)));
        let mut page = LogPage::default();
        page.next = self.positions.iter().fold("at.".to_owned(), |next, (node, at)| format!("{next}{node}-{at}."));
        page.lines = self.lines.into_values().collect();
        page
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a page of two lines from nodes whose lines have these times, which are also their texts.
    fn page(after: Option<&str>, nodes: [&[i64]; 2]) -> (Vec<String>, String) {
        let mut merger = Merger::new(after, 2).unwrap();
        for (node, times) in (1..).zip(nodes) {
            let line = |(sequence, at_ms): (u64, &i64)| LogLine {
                sequence,
                at_ms: *at_ms,
                text: at_ms.to_string(),
                ..LogLine::default()
            };
            let after = merger.after(node).unwrap_or(0);
            let mut host = HostView::default();
            host.node = node;
            merger.add(&host, (1..).zip(times).map(line).filter(|line| line.sequence > after).collect());
        }
        let page = merger.finish();
        (page.lines.into_iter().map(|line| line.text).collect(), page.next)
    }

    #[test]
    fn following_returns_each_new_line_once_even_if_a_clock_goes_back() {
        let (last, mut next) = page(None, [&[1], &[2, 3]]);
        assert_eq!(last, ["2", "3"]);
        let mut followed = Vec::new();
        for _ in 0..4 {
            let lines;
            (lines, next) = page(Some(&next), [&[1, 9, 4], &[2, 3, 5, 6, 10]]);
            followed.extend(lines);
        }
        assert_eq!(followed, ["5", "6", "9", "4", "10"]);
    }

    #[test]
    fn position_that_no_page_has_returned_is_refused() {
        for after in ["", "7", "at.1", "at.1-x."] {
            assert!(Merger::new(Some(after), 1).is_err(), "{after}");
        }
    }
}
