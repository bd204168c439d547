//! Checks the pipelines that run on this node.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use tiebeam_actor::System;
use tiebeam_api::problems::{Area, ProblemType};
use tiebeam_subsystem::Check;
use tiebeam_wire::Instant;
use tiebeam_world::{lock, now};

/// A stage has failed within the last five minutes. The object is `PIPELINE/STAGE`.
const STAGE_FAILED: ProblemType = ProblemType::warning("stage_failed", "pipeline", Area::Pipelines);

/// How long a stage is listed after its last failure.
const LISTED_FOR: Duration = Duration::from_secs(300);

/// The names of a pipeline and of one of its stages.
type Stage = (String, String);

pub(super) fn check(system: System, node: &str) -> Check {
    let remedy = format!("look at the log of {node}; this ends five minutes after the last failure");
    let failures = Mutex::new(Failures::default());
    Check::of_node("pipelines", &[STAGE_FAILED], move || {
        let mut counts: BTreeMap<Stage, u64> = BTreeMap::new();
        for pipeline in tiebeam_pipeline::running(&system) {
            for stage in pipeline.stages.into_iter().filter(|stage| stage.failed > 0) {
                *counts.entry((pipeline.name.clone(), stage.name)).or_default() += stage.failed;
            }
        }
        let mut problems = Vec::new();
        for ((pipeline, stage), count) in lock(&failures).keep_recent(counts, now()) {
            let what = format!("stage {stage} of {pipeline} has failed {count} times");
            problems.push(STAGE_FAILED.of(format!("{pipeline}/{stage}"), what, &remedy));
        }
        std::future::ready(Ok(problems))
    })
}

/// When each stage was first seen with its present number of failures.
#[derive(Default)]
struct Failures(BTreeMap<(Stage, u64), Instant>);

impl Failures {
    /// Returns those of `counts` that have changed recently.
    fn keep_recent(&mut self, mut counts: BTreeMap<Stage, u64>, now: Instant) -> BTreeMap<Stage, u64> {
        self.0.retain(|(stage, count), _| counts.get(stage) == Some(count));
        counts.retain(|stage, count| now.since(*self.0.entry((stage.clone(), *count)).or_insert(now)) < LISTED_FOR);
        counts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stage_is_listed_for_five_minutes_after_each_failure() {
        let mut failures = Failures::default();
        let listed = [(0, 1), (299, 1), (300, 1), (400, 1), (500, 2)].map(|(second, count)| {
            let now = Instant::default() + Duration::from_secs(second);
            failures.keep_recent([(Stage::default(), count)].into(), now).len()
        });
        assert_eq!(listed, [1, 1, 0, 0, 1]);
    }
}
