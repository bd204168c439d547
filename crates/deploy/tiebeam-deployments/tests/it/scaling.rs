//! The count follows the load.

use serde_json::{Value, json};
use tiebeam_api::deployment::DeploymentState;
use tiebeam_deployments::{Lag, Load};

use crate::model::{ClusterModel, Link, spec};
use crate::moves::running;

fn scaled(by: &str, min: u32, target: u64) -> Value {
    let mut scale = json!({ "min": min, "max": 20, "by": by, "target": target });
    if by == "lag" {
        (scale["topic"], scale["group"]) = ("jobs".into(), "workers".into());
    }
    json!({ "program": { "command": ["python3", "/opt/work.py"], "protocol": "lines" }, "scale": scale })
}

/// Lets the instances share a load for some seconds, and returns the counts that followed each other.
fn counts(cluster: &mut ClusterModel, seconds: u64, mut total: impl FnMut(u64) -> u64) -> Vec<u32> {
    let mut counts = Vec::from_iter(cluster.record("web").count());
    for second in 0..seconds {
        let total = total(second);
        let each = total / cluster.processes.healthy("web").len().max(1) as u64;
        cluster.load = Load { mailbox: each, busy_percent: each.min(100) as u32, cpu_percent: each as u32, calls: 0 };
        cluster.lag = Some(Lag { records: total, end: 0 });
        cluster.run(1);
        counts.extend(cluster.record("web").count());
    }
    counts.dedup();
    counts
}

#[test]
fn the_count_rises_in_steps_to_the_maximum_and_falls_only_after_the_window() {
    let mut cluster = running(3, scaled("lag", 1, 100));
    assert_eq!(counts(&mut cluster, 20, |_| 1_000_000), [1, 5, 10, 20]);
    assert_eq!(counts(&mut cluster, 25, |_| 250), [20]);
    assert_eq!(counts(&mut cluster, 10, |_| 250), [20, 3]);
    assert_eq!(counts(&mut cluster, 40, |_| 0), [3, 1]);
}

#[test]
fn each_measure_settles_at_the_count_that_its_target_needs() {
    for by in ["mailbox", "busyness", "cpu"] {
        let mut cluster = running(3, scaled(by, 1, 50));
        counts(&mut cluster, 90, |_| 290);
        assert_eq!(counts(&mut cluster, 120, |_| 290), [6], "{by}");
    }
}

#[test]
fn saturated_instances_get_help_also_with_a_target_near_100_percent() {
    assert_eq!(counts(&mut running(3, scaled("busyness", 1, 95)), 20, |_| 150), [1, 2]);
}

#[test]
fn noise_waves_and_single_spikes_do_not_change_the_count() {
    let mut cluster = running(3, scaled("lag", 1, 100));
    counts(&mut cluster, 10, |_| 400);
    let mut random = fastrand::Rng::with_seed(1);
    assert_eq!(counts(&mut cluster, 300, |_| random.u64(250..=440)), [4]);
    assert_eq!(counts(&mut cluster, 300, |second| if second % 25 < 5 { 400 } else { 0 }), [4]);
    assert_eq!(counts(&mut cluster, 300, |second| if second % 10 == 0 { 5_000 } else { 400 }), [4]);
}

#[test]
fn an_idle_deployment_goes_to_zero_and_one_record_wakes_it_at_once() {
    let mut cluster = running(2, scaled("lag", 0, 100));
    assert_eq!(counts(&mut cluster, 40, |_| 0), [1, 0]);
    assert_eq!(counts(&mut cluster, 2, |_| 1), [0, 1]);
    // The instance keeps up with the topic, so there is no lag to see.
    for end in 1..60 {
        cluster.lag = Some(Lag { records: 0, end });
        cluster.run(2);
        assert_eq!(cluster.record("web").count(), Some(1));
    }
}

#[test]
fn a_call_wakes_a_deployment_and_rare_calls_keep_its_instance() {
    let mut cluster = running(2, scaled("cpu", 0, 50));
    assert_eq!(counts(&mut cluster, 40, |_| 1), [1, 0]);
    let now = cluster.now;
    assert!(cluster.planner().wake("web", now) && !cluster.planner().wake("unknown", now));
    cluster.run_until(4, |cluster| cluster.processes.healthy("web") == [1]);
    for _ in 0..10 {
        cluster.load.calls += 1;
        cluster.run(20);
    }
    assert_eq!(cluster.store.starts.len(), 2);
    cluster.run_until(20, |cluster| cluster.record("web").count() == Some(0));
}

#[test]
fn the_count_stays_while_the_load_is_unknown_and_when_the_file_is_applied_again() {
    for by in ["lag", "mailbox"] {
        let mut cluster = running(2, scaled(by, 0, 100));
        counts(&mut cluster, 60, |_| 300);
        cluster.lag = None;
        (0..2).for_each(|node| cluster.set_link(node, Link::SplitOff));
        cluster.run(120);
        cluster.apply(spec("web", scaled(by, 0, 100)));
        assert_eq!(cluster.record("web").count(), Some(3), "{by}");
    }
}

#[test]
fn a_new_orchestrator_waits_a_whole_window_before_it_lowers_the_count() {
    let mut cluster = running(2, scaled("lag", 1, 100));
    counts(&mut cluster, 10, |_| 400);
    cluster.elect();
    assert_eq!(counts(&mut cluster, 28, |_| 0), [4]);
    assert_eq!(counts(&mut cluster, 5, |_| 0), [4, 1]);
}

#[test]
fn an_update_of_a_deployment_at_zero_is_tried_with_one_instance() {
    let mut cluster = running(2, scaled("mailbox", 0, 10));
    counts(&mut cluster, 40, |_| 0);
    let mut broken = scaled("mailbox", 0, 10);
    broken["env"] = json!({ "FAULT": "crashes" });
    cluster.apply(spec("web", broken));
    assert_eq!(counts(&mut cluster, 60, |_| 0), [0, 1, 0]);
    assert_eq!(cluster.view("web").rolled_back.map(|failed| failed.version), Some(2));
}

#[test]
fn a_first_version_that_fails_keeps_its_instance_although_there_is_no_lag() {
    let mut cluster = ClusterModel::new(1);
    let mut broken = scaled("lag", 0, 10);
    broken["env"] = json!({ "FAULT": "crashes" });
    cluster.apply(spec("web", broken));
    assert_eq!(counts(&mut cluster, 60, |_| 0), [0, 1]);
    assert_eq!(cluster.view("web").waiting_for, "instance 0 has failed on edge-0: exit status 1");
}

#[test]
fn a_lag_that_stays_unknown_makes_the_deployment_degraded() {
    let mut cluster = running(2, scaled("lag", 0, 100));
    assert_eq!(counts(&mut cluster, 40, |_| 0), [1, 0]);
    cluster.lag = None;
    cluster.run(10);
    assert_eq!(cluster.view("web").state, DeploymentState::Running);
    cluster.run(15);
    let view = cluster.view("web");
    assert_eq!(view.state, DeploymentState::Degraded);
    assert_eq!(view.waiting_for, "the lag of topic jobs, which is deleted or has a partition that doesn't answer");
    counts(&mut cluster, 2, |_| 0);
    assert_eq!(cluster.view("web").state, DeploymentState::Running);
}
