//! Tests queues from Rust, from a program outside the cluster, and with the commands.
#![expect(deprecated, reason = "the former ways to create and change topics must keep working")]

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tiebeam_api::{JobView, QueueView};
use tiebeam_node::Node;
use tiebeam_node::topics::batch::Record;
use tiebeam_node::topics::catalog::{NewTopic, Retention, TopicError};
use tiebeam_node::topics::group::{ATTEMPTS_HEADER, ERROR_HEADER, GroupStart, PermanentError};
use tiebeam_node::topics::queue::{
    Job, JobCounts, Outcome, QUEUES_MAX, Queue, QueueError, QueueOptions, TakeOptions, WorkOptions,
};
use tiebeam_node::topics::{Offset, ReadOptions, Start, Topics};
use tiebeam_node::wire::Role;
use tiebeam_testkit::{Site, Wait};
use tokio::sync::Semaphore;
use tokio::sync::mpsc::channel;

use crate::topics_groups::topics_client;
use crate::topics_handlers::{poll, records, text, wait_for_metric};

const SECOND: Duration = Duration::from_secs(1);

async fn take_now(queue: &Queue, count: usize) -> Vec<Job> {
    queue.take(TakeOptions::default().jobs_max(count)).await.unwrap()
}

async fn wait_for_job(queue: &Queue) -> Job {
    queue.take(TakeOptions::default().wait(30 * SECOND)).await.unwrap().pop().expect("a job comes")
}

async fn counts(queue: &Queue) -> JobCounts {
    queue.status().await.unwrap().counts
}

async fn create(topics: &Topics, partitions: u32, options: QueueOptions) -> Queue {
    topics.create("jobs", partitions).await.unwrap();
    let queue = topics.queue("jobs", "work");
    queue.create(options).await.unwrap();
    queue
}

fn header<'a>(letter: &'a Record, name: &str) -> &'a str {
    std::str::from_utf8(letter.header(name).unwrap()).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn job_is_delivered_until_it_is_a_dead_letter_and_comes_back_without_its_record() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let topics = node.handle().topics();
    let queue = create(topics, 1, QueueOptions::default().deliveries_max(3)).await;
    let other = topics.queue("jobs", "other");
    assert!(matches!(other.take(TakeOptions::default()).await, Err(QueueError::NotFound { .. })));
    other.create(QueueOptions::default().start(GroupStart::End)).await.unwrap();
    let (first, _) = tokio::join!(wait_for_job(&queue), topics.publish("jobs", Record::new("a").with_header("h", "1")));
    queue.extend(first.receipt, SECOND).await.unwrap();

    let second = wait_for_job(&queue).await;
    assert!(
        matches!(queue.acknowledge(first.receipt).await, Err(QueueError::Stale(stale)) if stale == [first.receipt])
    );
    assert!(matches!(other.acknowledge(second.receipt).await, Err(QueueError::Stale(_))));
    queue.release(second.receipt, SECOND).await.unwrap();
    let third = wait_for_job(&queue).await;
    assert_eq!([first.deliveries, second.deliveries, third.deliveries], [1, 2, 3]);
    queue.settle(&[third.receipt], Outcome::Release { delay: SECOND, error: "no luck".into() }).await.unwrap();
    let [(_, letter)] = records(topics, &queue.dead_letter_topic(), 1).await.try_into().unwrap();
    assert_eq!((text(&letter), header(&letter, ERROR_HEADER), header(&letter, ATTEMPTS_HEADER)), ("a", "no luck", "3"));
    wait_for_metric(&node, r#"tiebeam_topics_queue_jobs{topic="jobs",queue="work",state="dead"} 1"#).await;
    wait_for_metric(&node, r#"tiebeam_topics_dead_letters_total{topic="jobs",group="queue:work"} 1"#).await;

    other.acknowledge(take_now(&other, 9).await[0].receipt).await.unwrap();
    let partition = topics.find("jobs").await.unwrap().partitions.remove(0);
    topics.delete_records(&partition, Offset::MAX, 30 * SECOND).await.unwrap();
    assert_eq!((take_now(&queue, 9).await, queue.redrive().await.unwrap()), (Vec::new(), 1));
    let [again] = take_now(&queue, 9).await.try_into().unwrap();
    assert_eq!((&again.record, again.deliveries), (&first.record, 1));
    assert_eq!(take_now(&other, 9).await, []);
    queue.reject(again.receipt, "still no luck").await.unwrap();
    let (_, letter) = records(topics, &queue.dead_letter_topic(), 2).await.remove(1);
    assert_eq!(header(&letter, ERROR_HEADER), "still no luck");
    assert_eq!([queue.redrive().await.unwrap(), queue.redrive().await.unwrap()], [1, 0]);
    queue.acknowledge(wait_for_job(&queue).await.receipt).await.unwrap();

    // Neither the finished letters of a deleted queue nor a second `create` give a new queue dead letters.
    queue.delete().await.unwrap();
    for _ in 0..2 {
        queue.create(QueueOptions::default()).await.unwrap();
        assert_eq!((counts(&queue).await.dead_letters, queue.redrive().await.unwrap()), (0, 0));
    }
    topics.publish("jobs", "b").await.unwrap();
    queue.reject(wait_for_job(&queue).await.receipt, "no").await.unwrap();
    records(topics, &queue.dead_letter_topic(), 3).await;
    // A new queue inherits the unfinished ones.
    queue.delete().await.unwrap();
    assert!(matches!(queue.delete().await, Err(QueueError::NotFound { .. })));
    queue.create(QueueOptions::default().start(GroupStart::End)).await.unwrap();
    assert_eq!((queue.redrive().await.unwrap(), text(&wait_for_job(&queue).await.record)), (1, "b"));

    topics.publish("jobs", "c").await.unwrap();
    queue.reject(wait_for_job(&queue).await.receipt, "no").await.unwrap();
    records(topics, &queue.dead_letter_topic(), 4).await;
    assert_eq!(queue.discard_dead_letters().await.unwrap(), 1);
    assert_eq!((counts(&queue).await.dead_letters, queue.redrive().await.unwrap()), (0, 0));
    assert_eq!(take_now(&queue, 9).await, []);

    topics.delete("jobs").await.unwrap();
    assert!(matches!(queue.acknowledge(again.receipt).await, Err(QueueError::Topic(TopicError::NotFound(_)))));
    topics.create("jobs", 1).await.unwrap();
    assert!(matches!(queue.status().await, Err(QueueError::NotFound { .. })));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn competing_takes_get_each_job_once_from_all_partitions_also_added_ones() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let topics = node.handle().topics();
    topics.create("jobs", 2).await.unwrap();
    topics.publish("jobs", "before the queue").await.unwrap();
    let queue = create(topics, 2, QueueOptions::default().start(GroupStart::End).lease(600 * SECOND)).await;
    topics.update("jobs").partitions(4).await.unwrap();
    let jobs = (0..1_000).map(|number| (Some(number % 4), Record::new(number.to_string())));
    topics.publish_all("jobs", jobs.collect()).await.unwrap();
    assert_eq!(counts(&queue).await.ready, 1_000);

    let work = |queue: Queue| async move {
        let mut seen = Vec::new();
        while let jobs @ [_, ..] = &take_now(&queue, 7).await[..] {
            queue.settle(&jobs.iter().map(|job| job.receipt).collect::<Vec<_>>(), Outcome::Acknowledge).await.unwrap();
            seen.extend(jobs.iter().map(|job| text(job).parse::<u32>().unwrap()));
        }
        seen
    };
    let mut seen = Vec::new();
    for worker in [(); 10].map(|()| tiebeam_world::spawn("test.worker", work(queue.clone()))) {
        seen.extend(worker.await.unwrap());
    }
    seen.sort_unstable();
    assert_eq!((seen, counts(&queue).await.acknowledged), ((0..1_000).collect(), 1_000));

    // Jobs that don't fit into an answer keep all their deliveries.
    topics.publish_all("jobs", vec![(Some(0), Record::new(vec![0; 600_000])); 3]).await.unwrap();
    let deliveries = |jobs: Vec<Job>| jobs.iter().map(|job| job.deliveries).collect::<Vec<_>>();
    assert_eq!([take_now(&queue, 9).await, take_now(&queue, 9).await].map(deliveries), [vec![1, 1], vec![1]]);

    queue.delete().await.unwrap();
    assert!(matches!(queue.take(TakeOptions::default().wait(30 * SECOND)).await, Err(QueueError::NotFound { .. })));
    queue.create(QueueOptions::default()).await.unwrap();
    assert_eq!((counts(&queue).await.ready, topics.queues("jobs").await.unwrap()), (1_004, vec!["work".to_owned()]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queue_does_not_exist_until_a_creation_has_reached_all_partitions() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let topics = node.handle().topics();
    topics.create("jobs", 2).await.unwrap();
    // A partition of dead letters that has the most queues interrupts the creation.
    let queue = topics.queue("jobs", "work");
    let letters = "jobs.work.dead-letter";
    topics.create(letters, 1).await.unwrap();
    topics.publish(letters, "letter of a deleted queue").await.unwrap();
    let filler = topics.queue(letters, "filler");
    filler.create(QueueOptions::default()).await.unwrap();
    fill_with_copies(topics, letters).await;

    assert!(matches!(queue.create(QueueOptions::default()).await, Err(QueueError::Invalid(_))));
    assert_eq!(topics.queues("jobs").await.unwrap(), [""; 0]);
    assert!(matches!(queue.status().await, Err(QueueError::NotFound { .. })));
    assert!(matches!(queue.take(TakeOptions::default()).await, Err(QueueError::NotFound { .. })));

    filler.delete().await.unwrap();
    queue.create(QueueOptions::default()).await.unwrap();
    assert_eq!(
        (topics.queues("jobs").await.unwrap(), counts(&queue).await),
        (vec!["work".into()], JobCounts::default())
    );
    node.stop().await;
}

/// Copies the only queue of `topic` until its partition refuses further ones.
async fn fill_with_copies(topics: &Topics, topic: &str) {
    let partition = topics.find(topic).await.unwrap().partitions.remove(0);
    let (_, state) = topics.export_queue(&partition, String::new()).await.unwrap().unwrap();
    for number in 1..QUEUES_MAX {
        topics.restore_queue(&partition, number.to_string(), state.clone()).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offsets_that_compaction_has_removed_are_skipped() {
    let site = tempfile::tempdir().unwrap();
    let values = 0..4_000;
    let node = Node::builder().dir(site.path()).start().await.unwrap();
    let topics = node.handle().topics();
    let retention = Retention { compact: true, ..Retention::default() };
    topics.create_with(NewTopic { name: "jobs".to_owned(), partitions: 1, replicas: None, retention }).await.unwrap();
    for first in values.step_by(100) {
        let record = |number: usize| (None, Record::new(number.to_string()).with_key((number % 5).to_string()));
        topics.publish_all("jobs", (first..first + 100).map(record).collect()).await.unwrap();
    }
    let cursor = topics.cursor("jobs", Start::Beginning, None).await.unwrap();
    let is_compacted = async || {
        topics.read("jobs", &cursor, &ReadOptions::default()).await.ok().filter(|page| page.records.len() == 5)
    };
    poll("compaction", is_compacted).await;
    let queue = topics.queue("jobs", "work");
    queue.create(QueueOptions::default()).await.unwrap();
    for value in 3_995..4_000 {
        assert_eq!(text(&take_now(&queue, 1).await[0]), value.to_string());
    }
    let JobCounts { ready, leased, skipped, .. } = counts(&queue).await;
    assert_eq!((ready, leased, skipped), (0, 5, 3_995));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn worker_outside_the_cluster_extends_retries_rejects_and_gives_back_at_a_stop() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let _node = site.start(&file.text());
    file.run_ok(&["topic", "create", "jobs"]);
    let topics = topics_client(&site, "worker", &file);
    let queue = topics.typed::<String>("jobs").queue("work");
    assert!(matches!(queue.work(async |_| Ok(())).await, Err(QueueError::NotFound { .. })));
    queue.create(QueueOptions::default().lease(2 * SECOND).deliveries_max(2)).await.unwrap();
    for value in [r#""stuck""#, r#""flaky""#, r#""panics""#, r#""invalid""#, "no JSON", r#""plain""#] {
        topics.publish("jobs", value).await.unwrap();
    }
    let (calls, mut called) = channel(100);
    let never = Arc::new(Semaphore::new(0));
    let handler = move |value: String, job: Job| {
        let calls = calls.clone();
        let never = Arc::clone(&never);
        async move {
            calls.send(format!("{value} {}", job.deliveries)).await?;
            match &*value {
                "stuck" => Ok(never.acquire().await.map(drop)?),
                "flaky" if job.deliveries == 1 => Err("not yet".into()),
                "panics" => panic!("a bug"),
                "invalid" => Err(PermanentError::new("not valid").into()),
                _ => Ok(()),
            }
        }
    };
    // The delay exceeds the lease of the stuck job.
    let options = WorkOptions::default().concurrency(2).delays([3 * SECOND]).drain_timeout(Duration::ZERO);
    let worker = queue.work_with(options, handler).await.unwrap();
    let letters = records(&topics, &queue.dead_letter_topic(), 3).await;
    let errors: BTreeSet<_> = letters.iter().filter_map(|(_, of)| header(of, ERROR_HEADER).split(':').next()).collect();
    assert_eq!(errors, ["handler panicked", "not valid", "value can't be decoded"].into());
    poll("two jobs are done", async || (counts(&queue).await.acknowledged == 2).then_some(())).await;
    worker.stop().await;

    let mut calls: Vec<String> = std::iter::from_fn(|| called.try_recv().ok()).collect();
    calls.sort();
    assert_eq!(calls, ["flaky 1", "flaky 2", "invalid 1", "panics 1", "panics 2", "plain 1", "stuck 1"]);
    let [(value, job)] = queue.take(TakeOptions::default()).await.unwrap().try_into().unwrap();
    assert_eq!((&*value, job.deliveries), ("stuck", 1));
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the test waits for real processes")]
fn commands_refuse_bad_input_and_a_lease_survives_a_kill_and_a_restore() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let repository = tempfile::tempdir().unwrap();
    let config = format!("{}[backup]\nlocation = {:?}\n", file.text(), repository.path());
    let node = site.start(&config);
    let run = |line: &str| file.run_ok(&line.split(' ').collect::<Vec<_>>());
    let refused = |line: &str, reason: &str| {
        let (code, printed) = file.tiebeam(&line.split(' ').collect::<Vec<_>>());
        assert!(code == 1 && printed.contains(reason), "{line}: {printed}");
    };
    let take = |topic: &str| -> JobView {
        serde_json::from_str(&run(&format!("queue take {topic} work --wait 30s --output json"))).unwrap()
    };
    refused("queue create jobs work", "there is no topic");
    run("topic create readings --storage memory");
    refused("queue create readings work", "is in memory, so a restart would delete the queue");
    run("topic create jobs");
    refused("queue take jobs work", "hint: tiebeam queue create jobs work");
    refused("queue create jobs a:b", "is not valid");
    refused("queue create jobs work --lease 13h", "lease is 46800s, but must be from 1s to 43200s");
    refused("queue create jobs work --max-deliveries 0", "must be from 1 to 10000");
    run("queue create jobs work --lease 12h");
    run("queue create jobs work --max-deliveries 10000");
    refused("queue take jobs work --count 1001", "must be from 1 to 1000");
    refused("queue take jobs work --wait 31s", "to 30s");
    refused("queue ack jobs work nonsense", "is not a receipt");
    let records = r#"{"records": [{"value": "a", "timestamp_ms": 1000}]}"#;
    ureq::post(format!("http://{}/api/topics/jobs/records", file.http)).send(records).unwrap();
    let first = take("jobs");
    run(&format!("queue release jobs work {}", first.receipt));
    let second = take("jobs");

    drop(node);
    let _node = site.start(&config);
    // The topic in memory gets new partitions after the restart.
    let list = || run("queue list --output json");
    let listed = Wait::secs(120).block_until_value("all topics answer", list, |listed| !listed.contains("warning"));
    let queue: QueueView = serde_json::from_str(&listed).unwrap();
    assert_eq!((queue.lease_ms, queue.deliveries_max, queue.jobs.leased), (43_200_000, 10_000, 1));
    assert!(queue.oldest_age_ms > Some(1_000_000_000_000));
    refused(&format!("queue ack jobs work {}", first.receipt), "lease has ended");
    run(&format!("queue extend jobs work {} --lease 1s", second.receipt));
    let backup: serde_json::Value = serde_json::from_str(&run("backup create --output json")).unwrap();
    run(&format!("backup restore {} --topic jobs --as copy", backup["backup"].as_str().unwrap()));
    assert_eq!(take("copy").deliveries, 3);
    assert_eq!(run(&format!("queue ack jobs work {}", second.receipt)), "jobs acknowledged: 1\n");
    assert!(run("queue describe jobs work").contains("acknowledged: 1,"));
    run("queue delete jobs work");
    refused("queue delete jobs work", "has no queue");

    run("events record order.packed");
    run("queue create tiebeam:events:user work");
    assert!(run("queue list").contains("tiebeam:events:user"));
    run(&format!("queue reject tiebeam:events:user work {}", take("tiebeam:events:user").receipt));
    let mut attempts = (0..300).inspect(|_| std::thread::sleep(SECOND / 10));
    assert!(attempts.any(|_| run("queue redrive tiebeam:events:user work").ends_with(": 1\n")));
    assert_eq!(take("tiebeam:events:user").deliveries, 1);
}

#[test]
fn postponed_job_keeps_its_only_delivery() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let _node = site.start(&file.text());
    let run = |line: &str| file.run_ok(&line.split(' ').collect::<Vec<_>>());
    run("topic create jobs");
    run("queue create jobs work --lease 1h --max-deliveries 1");
    let records = r#"{"records": [{"value": "a"}]}"#;
    ureq::post(format!("http://{}/api/topics/jobs/records", file.http)).send(records).unwrap();
    for delay in ["", " --delay 1h"] {
        let job: JobView = serde_json::from_str(&run("queue take jobs work --wait 30s --output json")).unwrap();
        assert_eq!(job.deliveries, 1);
        assert_eq!(run(&format!("queue postpone jobs work {}{delay}", job.receipt)), "jobs postponed: 1\n");
    }
    let queue: QueueView = serde_json::from_str(&run("queue list --output json")).unwrap();
    assert_eq!((queue.jobs.delayed, queue.jobs.failed, queue.jobs.dead_letters), (1, 0, 0));
}
