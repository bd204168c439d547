//! Describes bridges from their keys, their offsets and the reports of their nodes.

use futures::{StreamExt as _, stream};
use tiebeam_admin::Problem;
use tiebeam_api::bridge::{BridgeEnd, BridgeState, BridgeView};
use tiebeam_bridge::{dead_letter_topic, dead_letters, group};
use tiebeam_cluster::Member;
use tiebeam_topic_host::loss_views;
use tiebeam_topics::Topics;
use tiebeam_topics::loss::Reader;

use crate::peers::{self, Report};
use crate::runner::Runner;
use crate::stored::{self, Runs, StoredBridge};

/// The number of bridges whose offsets are read at a time.
const CONCURRENT_BRIDGES: usize = 32;

/// Returns the views of `bridges`, in the same order.
pub(crate) async fn views(runner: &Runner, bridges: &[StoredBridge]) -> Result<Vec<BridgeView>, Problem> {
    let runs = Runs::read(&runner.context.kv).await?;
    let owners: Vec<_> = bridges.iter().filter_map(|bridge| runs.owners.get(&bridge.spec.name)).collect();
    let reports = peers::reports(&runner.context.cluster, |member| owners.contains(&&member.name)).await;
    let views: Vec<_> = bridges.iter().map(|bridge| view(&runner.topics, bridge, &runs, &reports)).collect();
    Ok(stream::iter(views).buffered(CONCURRENT_BRIDGES).collect().await)
}

/// Describes a bridge without asking a partition.
pub(crate) fn describe(bridge: &StoredBridge, runs: &Runs, reports: &[(Member, Report)]) -> BridgeView {
    let StoredBridge { version, by, at_ms, remote, spec, .. } = bridge;
    let describe = |end: &BridgeEnd| match end.value().as_str().filter(|_| end.is_local()) {
        Some(name) => format!("{} {name}", end.kind()),
        None => remote.clone(),
    };

    let mut view = BridgeView::default();
    let name = &spec.name;
    view.name = name.clone();
    view.from = describe(&spec.from);
    view.to = describe(&spec.to);
    view.version = *version;
    view.by = by.clone();
    view.at_ms = *at_ms;
    view.group = group(name);
    view.dead_letter_topic = dead_letter_topic(name);

    let owner = reports.iter().find(|(member, _)| runs.owners.get(name) == Some(&member.name));
    view.node = owner.map(|(member, _)| member.name.clone());
    view.state = if owner.is_some() { BridgeState::Starting } else { BridgeState::Unplaced };
    let snapshot = owner.and_then(|(_, report)| report.bridges.get(name));
    if let Some(snapshot) = snapshot.filter(|snapshot| snapshot.version == *version) {
        view.state = snapshot.state;
        view.lag = snapshot.lag;
        view.copied = snapshot.copied;
        view.skipped = snapshot.skipped;
        view.last_error.clone_from(&snapshot.last_error);
    }
    if !runs.marks.contains_key(name) {
        view.state = BridgeState::Paused;
    }
    view
}

async fn view(topics: &Topics, bridge: &StoredBridge, runs: &Runs, reports: &[(Member, Report)]) -> BridgeView {
    let mut view = describe(bridge, runs, reports);
    if let Some(topic) = stored::topic(&bridge.spec.from) {
        let lost = loss_views::of_reader(topics, topic, Reader::group(&view.group));
        let (lag, lost) = futures::join!(topics.backlog(topic, &view.group), lost);
        view.lag = lag.ok().flatten().filter(|_| lost.is_complete);
        view.lost = lost.found;
    }

    let letters = dead_letters(topics, &view.name);
    let lost = loss_views::of_dead_letters(topics, &view.dead_letter_topic, Reader::group(&view.group));
    let (count, lost) = futures::future::join(letters.count(), lost).await;
    view.dead_letters = count.ok().filter(|_| lost.is_complete);
    view.lost.extend(lost.found);
    view
}
