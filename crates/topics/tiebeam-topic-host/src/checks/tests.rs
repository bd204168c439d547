use std::ops::Range;

use tiebeam_api::{ConsumerStatus, PartitionStatus};
use tiebeam_wire::Instant;

use super::group_lags::GroupLags;
use super::joins::Joins;
use super::report::{PartitionReport, QueueReport};
use super::rules::{LAG_MAX, UNATTENDED_MS_MAX, problems};
use super::survey::{PartitionSurvey, Survey};

const NONE: [&str; 0] = [];

/// Adds a partition with the offsets of `groups`, which are in order of name. Returns its report.
fn add<'a>(survey: &'a mut Survey, topic: &str, kept: Range<u64>, groups: &[(&str, u64)]) -> &'a mut PartitionReport {
    let consumers = groups.iter().map(|(name, offset)| ConsumerStatus { name: (*name).to_owned(), offset: *offset });
    let status = PartitionStatus {
        topic: topic.to_owned(),
        partition: 0,
        start_offset: kept.start,
        end_offset: kept.end,
        consumers: consumers.collect(),
        duplicates: 0,
        bytes: 0,
    };
    let partitions = &mut survey.topics.entry(topic.to_owned()).or_default().partitions;
    partitions.push(PartitionSurvey { status, report: None, lags: Default::default() });
    partitions.last_mut().unwrap().report.insert(PartitionReport::default())
}

fn found(survey: &Survey) -> Vec<String> {
    problems(survey).iter().map(|problem| format!("{} {}", problem.kind, problem.object.name)).collect()
}

fn remedies(survey: &Survey) -> Vec<String> {
    problems(survey).into_iter().map(|problem| problem.remedy).collect()
}

fn jobs(ready: u64, leased: u64, oldest_age_ms: u64) -> QueueReport {
    QueueReport { ready, leased, dead_letters: 0, oldest: Some(0), oldest_age_ms }
}

#[test]
fn every_kind_of_reader_is_reported_if_its_backlog_is_old_or_expires_although_it_never_committed() {
    let with = |old_before, expiring_before| {
        let mut survey = Survey::default();
        add(&mut survey, "t", 0..0, &[]).queues.insert("jobs".to_owned(), QueueReport::default());
        let report = add(&mut survey, "t", 2..9, &[("quick", 5)]);
        report.active_groups = ["flow".to_owned(), "quick".to_owned()].into();
        report.old_before = old_before;
        report.expiring_before = expiring_before;
        survey.declared_groups.insert("tiebeam.route.a".to_owned());
        let topic = survey.topics.get_mut("t").unwrap();
        topic.groups_with_members.insert("member".to_owned());
        topic.declared_groups.insert("tiebeam.route.a".to_owned());
        found(&survey)
    };
    let all = |kind| ["flow", "member", "tiebeam.route.a", "queue:jobs"].map(|reader| format!("{kind} t/{reader}"));
    assert_eq!(with(2, 2), NONE);
    assert_eq!(with(5, 0), all("backlog_old"));
    assert_eq!(with(5, 3), all("backlog_near_retention"));
}

#[test]
fn group_is_reported_if_it_is_unattended_or_behind_but_not_between_two_commits() {
    let with = |due_before| {
        let mut survey = Survey::default();
        let report = add(&mut survey, "t", 0..LAG_MAX, &[("fast", 0), ("gone", 9), ("stuck", 0)]);
        report.active_groups.insert("fast".to_owned());
        report.due_before = due_before;
        survey.topics.get_mut("t").unwrap().groups_with_members.insert("stuck".to_owned());
        found(&survey)
    };
    assert_eq!(with(0), ["group_unattended t/gone", "group_behind t/stuck"]);
    assert_eq!(with(LAG_MAX)[0], "group_behind t/fast");
}

#[test]
fn marker_of_a_transaction_and_job_that_runs_for_long_are_no_backlog() {
    let mut survey = Survey::default();
    let report = add(&mut survey, "t", 0..9, &[("billing", 8)]);
    report.old_before = 9;
    report.records_end = Some(8);
    report.queues.insert("jobs".to_owned(), jobs(0, 1, u64::MAX));
    assert_eq!(found(&survey), NONE);
}

#[test]
fn queue_is_reported_if_it_is_unattended_or_behind() {
    let whats = |jobs| {
        let mut survey = Survey::default();
        add(&mut survey, "images", 0..LAG_MAX, &[]).queues.insert("resize".to_owned(), jobs);
        problems(&survey).into_iter().map(|problem| problem.what).collect::<Vec<_>>()
    };
    assert_eq!(whats(jobs(3, 0, UNATTENDED_MS_MAX - 1)), NONE);
    assert_eq!(whats(jobs(3, 1, UNATTENDED_MS_MAX)), NONE);
    let unattended = "queue resize of images has 3 jobs ready, and no worker holds one";
    assert_eq!(whats(jobs(3, 0, UNATTENDED_MS_MAX)), [unattended]);
    assert_eq!(whats(jobs(LAG_MAX, 1, 0)), ["queue resize of images is 10000 jobs behind"]);
}

#[test]
fn dead_letters_are_reported_until_they_are_sent_again_or_deleted() {
    let mut survey = Survey::default();
    add(&mut survey, "t.deleted.dead-letter", 2..2, &[]);
    add(&mut survey, "t.handled.dead-letter", 0..2, &[("t:handled:redriven", 2)]);
    add(&mut survey, "t.sent.dead-letter", 0..2, &[]).queues.insert("t:sent".to_owned(), QueueReport::default());
    add(&mut survey, "t", 0..0, &[]).queues = ["jobs", "sent"].map(|name| (name.to_owned(), jobs(0, 0, 0))).into();
    assert_eq!(found(&survey), NONE);

    add(&mut survey, "t.jobs.dead-letter", 1..2, &[]);
    add(&mut survey, "t.new.dead-letter", 1..2, &[]);
    add(&mut survey, "unread", 0..2, &[("*:source:redriven", 1)]);
    assert_eq!(found(&survey), ["queue_dead_letters t/jobs", "dead_letters t.new.dead-letter", "dead_letters unread"]);
    assert!(remedies(&survey)[0].contains("tiebeam queue redrive t jobs;"));
    assert!(remedies(&survey)[0].ends_with("tiebeam queue discard t jobs"));
    assert!(remedies(&survey)[2].contains("tiebeam group redrive unread source;"));
}

#[test]
fn internal_groups_and_queues_get_no_remedy_that_would_be_refused() {
    let mut survey = Survey::default();
    add(&mut survey, "t", 0..LAG_MAX, &[("t:a:redrive", 0), ("tiebeam.route.a", 0)]);
    let report = add(&mut survey, "tiebeam.model-jobs.smol", 0..3, &[]);
    report.queues.insert("workers".to_owned(), jobs(3, 0, UNATTENDED_MS_MAX));
    let expected = ["if route a is gone, run tiebeam group delete t tiebeam.route.a", "tiebeam model show smol"];
    assert_eq!(remedies(&survey), expected);
}

#[test]
fn core_without_a_report_hides_nothing_of_the_others() {
    let mut survey = Survey::default();
    add(&mut survey, "t", 0..1, &[]).is_halted = true;
    survey.unanswered.push(("core-2".to_owned(), "timed out".to_owned()));
    assert_eq!(found(&survey), ["topic_halted t", "readers_unknown core-2"]);
}

#[test]
fn partition_is_unread_only_if_neither_the_group_nor_the_records_are_new() {
    let with = |new_group: &str, due_before| {
        let mut survey = Survey::default();
        add(&mut survey, "t", 0..9, &[("billing", 9)]).new_groups.insert(new_group.to_owned());
        add(&mut survey, "t", 0..9, &[]).due_before = due_before;
        survey.topics.get_mut("t").unwrap().groups_with_members.insert("billing".to_owned());
        found(&survey)
    };
    assert_eq!(with("billing", 9), NONE);
    assert_eq!(with("other", 0), NONE);
    assert_eq!(with("other", 9), ["unread t/billing"]);
}

#[test]
fn only_records_after_its_join_wait_for_a_kafka_client_that_has_never_committed() {
    let mut joins = Joins::default();
    let mut with = |end, offsets: &[(&str, u64)]| {
        let mut survey = Survey::default();
        add(&mut survey, "t", 0..end, offsets).old_before = end;
        let topic = survey.topics.get_mut("t").unwrap();
        topic.groups_with_members.insert("tail".to_owned());
        topic.kafka_groups.entry("tail".to_owned()).or_default();
        joins.complete(&mut survey, Instant::default());
        found(&survey)
    };
    assert_eq!(with(LAG_MAX, &[]), NONE);
    assert_eq!(with(LAG_MAX, &[("tail", 5)]), ["backlog_old t/tail"]);
    assert_eq!(with(LAG_MAX + 1, &[]), ["backlog_old t/tail"]);
}

#[test]
fn lag_counts_from_before_the_first_commit_until_the_survey_is_old() {
    let mut survey = Survey::default();
    add(&mut survey, "t", 0..10, &[("partly", 7)]);
    add(&mut survey, "t", 2..9, &[]);
    survey.topics.get_mut("t").unwrap().groups_with_members.insert("new".to_owned());
    let lags = GroupLags::default();
    let now = Instant::default();
    lags.update(&survey, now);
    let row = |group: &str, records: u64| (["t".to_owned(), group.to_owned()], records);
    assert_eq!(lags.rows(now), [row("new", 17), row("partly", 10)]);
    assert!(lags.rows(now + std::time::Duration::from_secs(120)).is_empty());
}
