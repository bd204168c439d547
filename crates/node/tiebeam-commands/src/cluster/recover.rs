//! `tiebeam cluster recover`: continues from the surviving cores after a majority is lost for good.

use std::collections::BTreeMap;
use std::io::Write;

use anyhow::{Result, bail};
use tiebeam_api::operations::RecoverCluster;
use tiebeam_api::{RecoveredGroup, RecoveryRequest, RecoveryView};

use crate::http::Node;
use crate::output::{Output, printable, show, stdout};

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The cores that are permanently lost. Without --confirm, the default is those that are down or have lost their
    /// data.
    #[arg(long, value_name = "ID,ID", value_delimiter = ',')]
    lost: Vec<u64>,
    /// Recover. This can't be undone: the lost cores are never accepted again, even with their data.
    #[arg(long)]
    confirm: bool,
    /// Let groups without a surviving replica begin again, empty. Otherwise they stay offline.
    #[arg(long)]
    accept_empty: bool,
}

pub(super) fn run(node: &Node, output: Output, args: &Args) -> Result<()> {
    let mut request = RecoveryRequest::default();
    request.lost = args.lost.clone();
    request.confirm = args.confirm;
    request.accept_empty = args.accept_empty;

    let mut view = node.send(RecoverCluster::new(request.clone()))?;
    let mut left = view.group_count;
    while let Some(waits_for) = view.waits_for.take() {
        writeln!(std::io::stderr(), "recovering: {}", printable(&waits_for))?;
        let next = node.send(RecoverCluster::new(request.clone()))?;
        if let Some(waits_for) = next.waits_for.as_ref().filter(|_| next.group_count >= left) {
            bail!("recovery is incomplete: {waits_for}; hint: run the same command again, which continues it");
        }

        left = next.group_count;
        view.is_complete = next.is_complete;
        view.waits_for = next.waits_for;
    }

    if output == Output::Json {
        return Ok(writeln!(stdout(), "{}", serde_json::to_string(&view)?)?);
    }

    if !view.groups.is_empty() {
        show(output, &["holds", "voters", "continues from", "may lose"], &view.groups, |group| row(group, args))?;
        writeln!(stdout())?;
    }
    summary(&view, args).iter().try_for_each(|line| Ok(writeln!(stdout(), "{}", printable(line))?))
}

fn row(group: &RecoveredGroup, args: &Args) -> [String; 4] {
    let source = match group.source {
        Some(core) => format!("core {core}"),
        None if args.accept_empty => "nothing: begins empty".to_owned(),
        None => "nothing: stays offline".to_owned(),
    };
    let loss = match (group.source, group.kept_until, &group.topic) {
        (None, ..) => "everything".to_owned(),
        (_, Some(end), Some(_)) => format!("records from offset {end} on, and recent commits"),
        (_, Some(revision), None) => format!("changes of keys and topics after revision {revision}"),
        (_, None, _) => format!("what followed its first {} log entries", group.entries),
    };
    [group.name.clone(), ids(&group.voters, " "), source, loss]
}

fn summary(view: &RecoveryView, args: &Args) -> Vec<String> {
    let lost = if view.lost.is_empty() { "none".to_owned() } else { ids(&view.lost, ", ") };
    let mut lines = vec![format!("Lost cores: {lost}. Surviving cores: {}.", ids(&view.survivors, ", "))];
    if view.group_count > view.groups.len() as u64 {
        lines.push(format!("Only {} of {} groups without a majority are listed.", view.groups.len(), view.group_count));
    }

    let (with, without): (Vec<_>, Vec<_>) = view.groups.iter().partition(|group| group.source.is_some());
    if !with.is_empty() {
        lines.push(format!("The latest writes may be lost in: {}.", by_topic(&with)));
    }
    if !without.is_empty() {
        let outcome = if args.accept_empty {
            "They begin again, empty."
        } else {
            "They stay offline; with --accept-empty they begin again, empty."
        };
        lines.push(format!("No replica has survived of: {}. {outcome}", by_topic(&without)));
    }

    lines.push(if view.is_complete && view.lost.is_empty() {
        "The recovery is complete.".to_owned()
    } else if view.is_complete {
        "The recovery is complete. Add cores with new ids now: by token, or with `tiebeam cluster add ID --wait`."
            .to_owned()
    } else {
        let lost = if view.lost.is_empty() { String::new() } else { format!(" --lost {}", ids(&view.lost, ",")) };
        let empty = if args.accept_empty { " --accept-empty" } else { "" };
        format!(
            "Nothing was changed. If a lost core can be started with its data, do that instead. Otherwise run \
             `tiebeam cluster recover{lost}{empty} --confirm`."
        )
    });
    lines
}

/// Names the keys, the workflows and each topic among `groups` once.
fn by_topic(groups: &[&RecoveredGroup]) -> String {
    let mut counts = BTreeMap::<String, usize>::new();
    for group in groups {
        let owner = match &group.topic {
            Some(topic) => format!("topic {topic}"),
            None if group.name == "meta" => "keys".to_owned(),
            None => "workflows".to_owned(),
        };
        *counts.entry(owner).or_default() += 1;
    }
    let describe = |(owner, count): (String, usize)| match count {
        _ if owner == "keys" => owner,
        1 => format!("{owner} (1 partition)"),
        _ => format!("{owner} ({count} partitions)"),
    };
    counts.into_iter().map(describe).collect::<Vec<_>>().join(", ")
}

fn ids(nodes: &[u64], separator: &str) -> String {
    nodes.iter().map(u64::to_string).collect::<Vec<_>>().join(separator)
}
