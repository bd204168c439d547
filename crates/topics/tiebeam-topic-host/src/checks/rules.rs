//! Derives the problems of topics, groups and queues from a survey.

use std::collections::BTreeSet;

use tiebeam_api::ProblemKind;
use tiebeam_api::problems::{Area, ClusterProblem, ProblemType};
use tiebeam_topics::group::dead_letter_topic;
use tiebeam_topics::internal::{InternalGroup, InternalTopic};
use tiebeam_topics::partition::redriven_queue;

use super::backlog::Backlog;
use super::report::BACKLOG_AGE_MAX;
use super::survey::{PartitionSurvey, Survey, TopicSurvey};

/// The number of waiting records at which a reader is reported.
pub const LAG_MAX: u64 = 10_000;

/// The age of the oldest job at which a queue without busy workers is reported.
pub(super) const UNATTENDED_MS_MAX: u64 = 60_000;

/// A partition refuses records, because it is at its size limit and has `when.full=halt`.
const HALTED: ProblemType = ProblemType::critical("topic_halted", "topic", Area::Topics);
/// A dead-letter topic has records that no redrive has handled.
const DEAD_LETTERS: ProblemType = ProblemType::warning("dead_letters", "topic", Area::Topics);
/// Records wait for a consumer group that has no members and has made no progress for 70 s.
const GROUP_UNATTENDED: ProblemType = ProblemType::warning("group_unattended", "group", Area::Topics);
/// 10,000 records wait for a consumer group. While the group makes progress, only records that have waited for 70 s
/// count.
const GROUP_BEHIND: ProblemType = ProblemType::warning("group_behind", "group", Area::Topics);
/// Jobs are ready, no worker holds one, and the oldest is a minute old.
const QUEUE_UNATTENDED: ProblemType = ProblemType::warning("queue_unattended", "queue", Area::Topics);
/// 10,000 jobs of a queue are ready.
const QUEUE_BEHIND: ProblemType = ProblemType::warning("queue_behind", "queue", Area::Topics);
/// A queue has dead letters that no redrive has handled.
const QUEUE_DEAD_LETTERS: ProblemType = ProblemType::warning("queue_dead_letters", "queue", Area::Topics);
/// A record has waited for a group, flow, queue, route or bridge for 5 minutes. Until a Kafka consumer first commits in
/// a partition, only records since it joined count.
const BACKLOG_OLD: ProblemType = ProblemType::warning("backlog_old", "reader", Area::Topics);
/// A record that a group, flow, queue, route or bridge hasn't finished has reached 80 % of the topic's age or size
/// limit.
const NEAR_RETENTION: ProblemType = ProblemType::warning("backlog_near_retention", "reader", Area::Topics);
/// A core that leads partitions doesn't report their queues and backlogs.
const UNKNOWN: ProblemType = ProblemType::unknown("readers_unknown", "node", Area::Topics);

pub(super) const TYPES: &[ProblemType] = &[
    HALTED,
    DEAD_LETTERS,
    GROUP_UNATTENDED,
    GROUP_BEHIND,
    QUEUE_UNATTENDED,
    QUEUE_BEHIND,
    QUEUE_DEAD_LETTERS,
    BACKLOG_OLD,
    NEAR_RETENTION,
    UNKNOWN,
];

/// Ends the name of the offset before which dead letters were handled again.
const REDRIVEN: &str = ":redriven";

pub(super) fn problems(survey: &Survey) -> Vec<ClusterProblem> {
    let mut problems = Vec::new();
    let owned_letters = owned_letters(survey);
    for (name, topic) in &survey.topics {
        problems.extend(halts(name, topic));
        for group in topic.groups() {
            problems.extend(of_group(survey, name, group));
        }
        for queue in topic.queues().into_iter().filter(|state| redriven_queue(state).is_none()) {
            problems.extend(of_queue(survey, name, queue));
        }
        if !owned_letters.contains(name) {
            problems.extend(dead_letters(survey, name, topic));
        }
    }

    for (core, reason) in &survey.unanswered {
        let what = format!("the queues and backlogs in the partitions that {core} leads are unknown");
        problems.push(UNKNOWN.of(core, what, "look at its log").because(reason));
    }
    problems
}

fn halts(name: &str, topic: &TopicSurvey) -> Option<ClusterProblem> {
    let halted = topic.reports().filter(|report| report.is_halted).count();
    if halted == 0 {
        return None;
    }
    let all = topic.partitions.len();
    let what = format!("{name} refuses records in {halted} of {all} partitions, which are at their size limit");
    let remedy =
        format!("raise the limit with tiebeam topic alter {name} --max-bytes SIZE --keep-limits, or delete records");
    Some(HALTED.of(name, what, remedy))
}

fn of_group(survey: &Survey, topic: &str, group: &str) -> Vec<ClusterProblem> {
    let internal = InternalGroup::of(group);
    let surveyed = &survey.topics[topic];
    let backlog = Backlog::of_group(surveyed, group);
    let lag = backlog.waiting;
    // A redrive never has members, and its lag is reported as dead letters.
    if lag == 0 || internal == Some(InternalGroup::Redrive) {
        return Vec::new();
    }

    let object = format!("{topic}/{group}");
    if let Some(owner) = internal.filter(|_| survey.declared_groups.contains(group)) {
        // Routes and bridges report the size of their lag themselves. A bridge keeps its offsets in a former source.
        let is_source = matches!(owner, InternalGroup::Route(_)) || surveyed.declared_groups.contains(group);
        return of_backlog(&backlog, topic, &object, &owner.to_string()).filter(|_| is_source).into_iter().collect();
    }

    let mut problems = Vec::new();
    // A fast group has a large lag between two commits.
    let behind = if backlog.is_active { backlog.due } else { lag };
    if !backlog.is_active && !surveyed.groups_with_members.contains(group) {
        let what = format!("group {group} of {topic} has {lag} records to read, and no members");
        let remedy = match internal {
            Some(owner) => format!("if {owner} is gone, run tiebeam group delete {topic} {group}"),
            None => format!("start its consumers, or delete it: tiebeam group delete {topic} {group}"),
        };
        problems.push(GROUP_UNATTENDED.of(&object, what, remedy));
    } else if behind >= LAG_MAX {
        let what = format!("group {group} of {topic} is {lag} records behind");
        problems.push(GROUP_BEHIND.of(&object, what, "start more consumers, up to one for each partition"));
    }

    if backlog.is_established && backlog.unread > 0 {
        let Backlog { unread, unread_partitions, .. } = backlog;
        let all = surveyed.partitions.len();
        let what = format!(
            "group {group} has never committed in {unread_partitions} of {all} partitions of {topic}, \
             where {unread} records wait"
        );
        let remedy = format!("check its consumers; tiebeam group describe {topic} {group} shows the partitions");
        problems.push(ProblemKind::Unread.problem_type().of(&object, what, remedy));
    }

    let mut old = of_backlog(&backlog, topic, &object, &format!("group {group}"));
    let has_rust_members = surveyed.groups_with_members.contains(group) && !surveyed.kafka_groups.contains_key(group);
    if let Some(problem) = old.as_mut().filter(|_| has_rust_members) {
        let skip = format!("tiebeam group skip {topic} {group} --partition NUMBER --offset NUMBER");
        problem.remedy = format!("{}; if a bad record holds it up, run {skip}", problem.remedy);
    }
    problems.extend(old);
    problems
}

fn of_queue(survey: &Survey, topic: &str, queue: &str) -> Vec<ClusterProblem> {
    let mut backlog = Backlog::of_queue(&survey.topics[topic], queue);
    if let Some(letters) = survey.topics.get(&dead_letter_topic(topic, queue)) {
        backlog.add_letters(letters, &format!("{topic}:{queue}"));
    }

    let Backlog { waiting, dead_letters, .. } = backlog;
    let object = format!("{topic}/{queue}");
    let mut problems = Vec::new();
    if waiting > 0 && !backlog.is_active && backlog.oldest_age_ms >= UNATTENDED_MS_MAX {
        let what = format!("queue {queue} of {topic} has {waiting} jobs ready, and no worker holds one");
        let remedy = format!("start its workers, or delete it: tiebeam queue delete {topic} {queue}");
        problems.push(QUEUE_UNATTENDED.of(&object, what, remedy));
    } else if waiting >= LAG_MAX {
        let what = format!("queue {queue} of {topic} is {waiting} jobs behind");
        problems.push(QUEUE_BEHIND.of(&object, what, "start more workers"));
    }

    if dead_letters > 0 {
        let what = format!("queue {queue} of {topic} has dead letters: {dead_letters}");
        let remedy = redrive_or_discard("queue", &format!("{topic} {queue}"));
        problems.push(QUEUE_DEAD_LETTERS.of(&object, what, remedy));
    }
    problems.extend(of_backlog(&backlog, topic, &format!("{topic}/queue:{queue}"), &format!("queue {queue}")));

    // Users can't work on the queue of a model, redrive it or delete it.
    if let Some(model) = topic.strip_prefix(InternalTopic::MODEL_JOBS_PREFIX)
        && queue == InternalTopic::MODEL_QUEUE
    {
        for problem in &mut problems {
            problem.remedy = format!("tiebeam model show {model}");
        }
    }
    problems
}

/// Judges the age of a backlog, for every kind of reader.
fn of_backlog(backlog: &Backlog, topic: &str, object: &str, reader: &str) -> Option<ClusterProblem> {
    if backlog.is_expiring {
        let what = format!("the retention of {topic} will soon delete records that {reader} hasn't finished");
        let remedy =
            format!("let {reader} catch up, or raise the limits with tiebeam topic alter {topic} --keep-limits");
        return Some(NEAR_RETENTION.of(object, what, remedy));
    }
    if backlog.old == 0 {
        return None;
    }
    let minutes = BACKLOG_AGE_MAX.as_secs() / 60;
    let what = format!("{} records of {topic} have waited for {reader} for over {minutes} minutes", backlog.old);
    Some(BACKLOG_OLD.of(object, what, format!("start, resume or speed up {reader}, or delete it if nobody needs it")))
}

/// Returns the dead-letter topics that are reported with their route, bridge or queue.
fn owned_letters(survey: &Survey) -> BTreeSet<String> {
    let owners = survey.declared_groups.iter().filter_map(|group| group.strip_prefix("tiebeam."));
    let mut letters: BTreeSet<String> = owners.map(|owner| format!("{owner}.dead-letter")).collect();
    for (name, topic) in &survey.topics {
        // A group with the name of a queue shares its dead-letter topic.
        letters.extend(topic.queues().difference(&topic.groups()).map(|queue| dead_letter_topic(name, queue)));
    }
    letters
}

fn dead_letters(survey: &Survey, name: &str, topic: &TopicSurvey) -> Option<ClusterProblem> {
    let redrive = topic.consumers().find_map(|consumer| consumer.strip_suffix(REDRIVEN)?.rsplit_once(':'));
    let has_letters = |PartitionSurvey { status, .. }: &PartitionSurvey| {
        let redriven = status.consumers.iter().filter(|consumer| consumer.name.ends_with(REDRIVEN));
        redriven.map(|consumer| consumer.offset).fold(status.start_offset, u64::max) < status.end_offset
    };
    let is_for_letters = name.ends_with(".dead-letter") || redrive.is_some();
    if !is_for_letters || !topic.partitions.iter().any(has_letters) {
        return None;
    }

    let arguments = match redrive {
        // The source of a pipeline has no topic in this cluster.
        Some(("*", group)) if InternalGroup::of(group).is_none() => format!("{name} {group}"),
        Some((source, group)) if !name.ends_with(".dead-letter") => {
            format!("{source} {group} --dead-letter-topic {name}")
        }
        _ => group_with_letters(survey, name).unwrap_or_else(|| "TOPIC GROUP".to_owned()),
    };
    let remedy = format!("{}; delete the topic if its group or queue is gone", redrive_or_discard("group", &arguments));
    Some(DEAD_LETTERS.of(name, format!("{name} has records that no consumer could handle"), remedy))
}

/// Returns the topic and the group, with a blank between them, whose default dead-letter topic is `letters`.
fn group_with_letters(survey: &Survey, letters: &str) -> Option<String> {
    survey.topics.iter().filter(|(name, _)| letters.starts_with(&name.replace(':', "-"))).find_map(|(name, topic)| {
        let group = topic.groups().into_iter().find(|group| dead_letter_topic(name, group) == letters)?;
        Some(format!("{name} {group}"))
    })
}

/// Returns the remedy for the dead letters of a reader. `kind` and `arguments` select the reader in a command.
#[must_use]
pub fn redrive_or_discard(kind: &str, arguments: &str) -> String {
    format!(
        "fix the cause, then run tiebeam {kind} redrive {arguments}; \
         or give them up with tiebeam {kind} discard {arguments}"
    )
}
