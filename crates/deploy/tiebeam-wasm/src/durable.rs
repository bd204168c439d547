//! Runs the jobs of durable actors in a module.
//!
//! A module can't unwind, so a method that panics or lacks a row ends its whole job with a trap. The module reports
//! each step before, from which this file makes the outcome that native code would have returned.

use std::time::Duration;

use tiebeam_api::deployment::TimeSpan;
use tiebeam_durable_code::job::{JOB_BYTES, Job, Mismatch, Obstacle, Outcome, Progress, Reply, Step};
use tiebeam_wire::codec;
use tiebeam_world::now;

use crate::abi::{CODEC_VERSION, Event, Returned};
use crate::error::Denied;
use crate::release::{Release, WithoutEffects};
use crate::sandbox::Sandbox;

/// The longest time of one job, and the time after which no further one begins. An engine waits for ten seconds.
const JOB_TIME_MAX: TimeSpan = TimeSpan::from_secs(2);
const BATCH_TIME: Duration = Duration::from_millis(500);

/// How a job has ended without an outcome.
struct Trap {
    /// The index of the input.
    input: usize,
    progress: Progress,
    reason: String,
}

impl Release {
    /// Runs the first of `jobs`, and returns their outcomes. There are none if the release has no memory left.
    pub async fn run_jobs(&self, jobs: Vec<Job>) -> Vec<Outcome> {
        let began = now();
        let mut sandbox = self.idle.take();
        let mut outcomes = Vec::new();
        let mut bytes = 0;
        for job in jobs {
            let Some((outcome, more)) = Box::pin(self.run_job(&mut sandbox, job)).await else { break };
            outcomes.push(outcome);
            bytes += more;
            if bytes > JOB_BYTES || now().since(began) > BATCH_TIME {
                break;
            }
        }

        if let Some(sandbox) = sandbox {
            self.idle.put(sandbox);
        }
        outcomes
    }

    /// Runs `job` in the `idle` sandbox, or in a new one. After a trap at a later input it repeats the job with fewer
    /// inputs. Returns `None` if no sandbox can be made.
    async fn run_job(&self, idle: &mut Option<Sandbox>, mut job: Job) -> Option<(Outcome, usize)> {
        let mut is_repeated = false;
        let trap = loop {
            let is_reused = idle.is_some();
            let mut sandbox = match idle.take() {
                Some(sandbox) => sandbox,
                None => self
                    .sandbox(0)
                    .await
                    .inspect_err(|reason| self.environment.log(&format!("tiebeam: {reason}")))
                    .ok()?,
            };
            match self.attempt(&mut sandbox, &job).await {
                Ok(outcome) => {
                    *idle = Some(sandbox);
                    return Some(outcome);
                }
                // Earlier jobs may have left the memory that this one lacks.
                Err(_) if is_reused && sandbox.has_exceeded_memory() => continue,
                Err(trap) if trap.input == 0 || job.inputs.len() <= 1 => break trap,
                // The inputs before it have their results, and the next job begins with it.
                Err(trap) if !is_repeated && trap.input < job.inputs.len() => job.inputs.truncate(trap.input),
                Err(_) => job.inputs.truncate(1),
            }
            is_repeated = true;
        };

        let stopped = |obstacle| Outcome { obstacle: Some(obstacle), ..Outcome::default() };
        let failed = |reason| Outcome { steps: vec![Step::Rejected(Reply::Failed(reason))], ..Outcome::default() };
        let outcome = match trap.progress {
            Progress::Interrupted(obstacle) if stopped(obstacle.clone()).check(&job).is_ok() => stopped(obstacle),
            Progress::Loading(_) => {
                stopped(Obstacle::Mismatch(Mismatch::Data(format!("its state can't be loaded: {}", trap.reason))))
            }
            _ => {
                self.record_crash(&job.actor, &trap.reason);
                failed(trap.reason)
            }
        };
        self.note_unreadable(&job, &outcome);
        Some((outcome, 0))
    }

    async fn attempt(&self, sandbox: &mut Sandbox, job: &Job) -> Result<(Outcome, usize), Trap> {
        let timeout = self.limits.timeout.min(JOB_TIME_MAX);
        let input = codec::encode(CODEC_VERSION, job);
        let output = match sandbox.call_within(timeout, Event::DurableJob, input, &mut WithoutEffects(self)).await {
            Ok(Returned::Done(output)) => output,
            Ok(_) => Vec::new(),
            Err(error) => {
                let reported = codec::decode::<(u32, Progress)>(CODEC_VERSION, &sandbox.take_output());
                let (input, progress) = reported.unwrap_or((0, Progress::Loading(0)));
                return Err(Trap { input: input as usize, progress, reason: error.to_string() });
            }
        };

        let checked = || {
            let outcome: Outcome =
                codec::decode(CODEC_VERSION, &output).map_err(|error| format!("its outcome: {error}"))?;
            let bytes = outcome.check(job).map_err(|reason| format!("its outcome is not valid: {reason}"))?;
            self.permit_effects(&outcome).map(|()| (outcome, bytes)).map_err(|denied| denied.to_string())
        };
        let (outcome, bytes) =
            checked().map_err(|reason| Trap { input: usize::MAX, progress: Progress::Calling, reason })?;
        self.note_unreadable(job, &outcome);
        Ok((outcome, bytes))
    }

    fn permit_effects(&self, outcome: &Outcome) -> Result<(), Denied> {
        let permit = |allowed: &[String], name: &String, what, list| {
            if allowed.contains(name) { Ok(()) } else { Err(Denied::new(what, name, list)) }
        };

        let grants = &self.grants;
        outcome.steps.iter().try_for_each(|step| {
            let Step::Done { effects, .. } = step else { return Ok(()) };
            for message in &effects.messages {
                permit(&grants.durable, &message.to.kind, "send to the kind", "durable")?;
            }
            for record in &effects.records {
                permit(&grants.topics, &record.topic, "write to the topic", "topics")?;
            }
            for signal in &effects.signals {
                permit(&grants.workflows, &signal.workflow, "signal the workflow", "workflows")?;
            }
            for workflow in &effects.workflows {
                permit(&grants.workflows, &workflow.name, "start the workflow", "workflows")?;
            }
            Ok(())
        })
    }

    /// Code that can't read what is stored is as broken as code that crashes.
    fn note_unreadable(&self, job: &Job, outcome: &Outcome) {
        if let Some(Obstacle::Mismatch(Mismatch::Data(reason))) = &outcome.obstacle {
            self.record_crash(&job.actor, &crate::sandbox::text(reason.as_bytes()));
        }
    }
}
