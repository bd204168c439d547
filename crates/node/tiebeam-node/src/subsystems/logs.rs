//! Serves the recent log lines of all nodes, and keeps this node's log filter equal to its setting.

mod reader;

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use serde::Serialize;
use tiebeam_admin::{Call, Operations, Problem, StreamItem};
use tiebeam_api::operations::{FollowLogs, ListLogFilters, ListLogs};
use tiebeam_api::{LOG_FILTER_SETTING, LogFilters, LogPage};
use tiebeam_cluster::ConfinedEdges as _;
use tiebeam_cluster::{Cluster, Service};
use tiebeam_kv::settings::{LiveSettings, Settings, SettingsError};
use tiebeam_subsystem::{Branch, Context, Subsystem, Tree, gather, task, try_task};

use self::reader::{LogReader, LogRequest};
use crate::telemetry::{self, SelectedLines, filter};

/// How often a stream asks the nodes for new lines.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(1);

/// How often a confined edge reads the log filter.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The subsystem of logs.
pub(crate) struct Logs(Context);

/// The answer to a [`LogRequest`].
#[derive(Serialize)]
#[serde(untagged)]
enum LogAnswer {
    Lines(SelectedLines),
    Filter(String),
}

impl Logs {
    pub(crate) fn new(context: &Context) -> Self {
        context.settings.add_check(LOG_FILTER_SETTING, |directives: String| {
            filter::check(&directives).map_err(|error| error.to_string())
        });
        let name = Arc::clone(&context.name);
        gather::serve(&context.cluster, Service::LOGS, move |_, request| {
            std::future::ready(match request {
                LogRequest::Lines(query) => {
                    telemetry::recent_lines(&name, &query).map(LogAnswer::Lines).map_err(|error| error.to_string())
                }
                LogRequest::Filter => filter::current().map(LogAnswer::Filter).map_err(|error| error.to_string()),
            })
        });
        Self(context.clone())
    }
}

impl Subsystem for Logs {
    fn runs_confined(&self) -> bool {
        true
    }

    fn supervise(&mut self, tree: &Tree) {
        let Context { cluster, kv, name, .. } = &self.0;
        if cluster.is_confined(cluster.node()) {
            let settings = Settings::new(kv.clone(), &**name);
            tree.branch(Branch::Foundation).child(task("log-filter", move || poll_setting(settings.clone())));
            return;
        }

        let settings = self.0.settings.clone();
        tree.branch(Branch::Foundation).child(try_task("log-filter", move || follow_setting(settings.clone())));
    }

    fn operations(&self) -> Operations {
        let for_list = self.0.cluster.clone();
        let for_follow = self.0.cluster.clone();
        let for_filters = self.0.cluster.clone();
        Operations::default()
            .with(move |_, request| list(for_list.clone(), request))
            .with(move |call, request| follow(for_follow.clone(), call, request))
            .with(move |_, request| filters(for_filters.clone(), request))
    }
}

async fn follow_setting(settings: LiveSettings) -> Result<(), SettingsError> {
    let mut setting = settings.watch(LOG_FILTER_SETTING, String::new())?;
    loop {
        apply_filter(&setting.next().await);
    }
}

/// Follows the setting on a confined edge, which may read this one but watch none. Never returns.
async fn poll_setting(settings: Settings) {
    let mut applied = String::new();
    loop {
        match settings.get::<String>(LOG_FILTER_SETTING).await.map(Option::unwrap_or_default) {
            Ok(directives) if directives == applied => {}
            Ok(directives) => {
                apply_filter(&directives);
                applied = directives;
            }
            Err(error) => tracing::debug!(%error, "log filter can't be read"),
        }
        tiebeam_world::tick(POLL_INTERVAL).await;
    }
}

fn apply_filter(directives: &str) {
    match filter::set(directives) {
        Ok(true) => tracing::info!(filter = filter::current().ok(), "log filter changed"),
        Ok(false) => {}
        Err(error) => {
            tracing::warn!(reason = error.to_string(), "setting {LOG_FILTER_SETTING} has no effect on this node");
        }
    }
}

async fn list(cluster: Cluster, request: ListLogs) -> Result<LogPage, Problem> {
    LogReader::new(cluster, request)?.read().await
}

async fn follow(
    cluster: Cluster,
    call: Call,
    FollowLogs { node, trace, level, since_ms, limit, cursor, .. }: FollowLogs,
) -> Result<BoxStream<'static, StreamItem<LogPage>>, Problem> {
    let request = ListLogs::new().node(node).trace(trace).level(level).since_ms(since_ms).limit(limit);
    let mut reader = LogReader::new(cluster, request)?;
    let permit = call.stream_permit()?;
    if let Some(cursor) = cursor {
        reader.continue_at(&cursor)?;
    }

    let first = reader.read().await?;
    let later = stream::unfold(Some((reader, first.unanswered.clone(), permit)), |state| async move {
        let (mut reader, unanswered, permit) = state?;
        loop {
            tiebeam_world::sleep(FOLLOW_INTERVAL).await;
            match reader.read().await {
                Ok(page) if page.lines.is_empty() && page.omitted == 0 && page.unanswered == unanswered => {}
                Ok(page) => return Some((StreamItem::Event(page.clone()), Some((reader, page.unanswered, permit)))),
                Err(problem) => return Some((StreamItem::Error(problem.to_string()), None)),
            }
        }
    });
    Ok(stream::iter([StreamItem::Event(first)]).chain(later).boxed())
}

async fn filters(cluster: Cluster, request: ListLogFilters) -> Result<LogFilters, Problem> {
    let members = gather::select(&cluster, request.node.as_deref())?;
    let requests = members.into_iter().map(|member| (member, LogRequest::Filter)).collect();
    let mut answers = gather::ask_each(&cluster, Service::LOGS, requests);
    let mut all = LogFilters::default();
    while let Some(answer) = answers.next().await {
        match answer {
            Ok((member, filter)) => _ = all.filters.insert(member.name, filter),
            Err(unanswered) => all.unanswered.push(unanswered),
        }
    }
    all.unanswered.sort_by(|a, b| a.node.cmp(&b.node));
    Ok(all)
}
