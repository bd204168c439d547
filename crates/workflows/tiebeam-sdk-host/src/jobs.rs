//! Runs the jobs of durable actors in a program.
//!
//! The node keeps every rule that doesn't need users' code, so that no SDK repeats it: versions, the rights of methods,
//! the numbers of events, full outboxes and limits.

mod outcome;
mod plan;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tiebeam_durable::HostedCode;
use tiebeam_durable_code::job::{JOB_BYTES, Job, Obstacle, Outcome};
use tiebeam_world::timeout;
use tokio::sync::Semaphore;

use self::outcome::{ExceededLimit, Fault};
use self::plan::Plan;
use crate::connection::{Connection, Ended};
use crate::error::SessionEnd;
use crate::limits::CRASHES_MAX;
use crate::protocol::jobs::JobReply;
use crate::protocol::manifest::Kind;
use crate::protocol::{self, Request};
use crate::suspects::{Admission, Work};

/// The requests that a program has at once. It needs more than one to stay busy.
const REQUESTS_AT_ONCE: usize = 4;

/// How long the engine waits for outcomes. It sends a method that takes longer again and again.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// How long jobs wait for their turn. A program that ran them after the engine has given up would fall further behind.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(8);

/// The program has ended, or is too slow.
struct NoAnswer;

impl From<Ended> for NoAnswer {
    fn from(Ended: Ended) -> Self {
        Self
    }
}

/// The outcome of a job with its size in bytes.
type Answer = Result<(Outcome, usize), ExceededLimit>;

/// The durable actors of one program.
struct Jobs {
    connection: Connection,
    kinds: BTreeMap<String, Kind>,
    admission: Admission,
    permits: Semaphore,
}

/// Returns the code with which a host offers `kinds` to the engines.
pub(crate) fn hosted_code(connection: Connection, kinds: Vec<Kind>, admission: Admission) -> HostedCode {
    let names = kinds.iter().map(|kind| kind.name.clone()).collect();
    let http_methods = kinds.iter().flat_map(Kind::http_methods).collect();

    let kinds = kinds.into_iter().map(|kind| (kind.name.clone(), kind)).collect();
    let runner = Arc::new(Jobs { connection, kinds, admission, permits: Semaphore::new(REQUESTS_AT_ONCE) });
    let run = move |jobs| -> futures::future::BoxFuture<'static, _> {
        let runner = Arc::clone(&runner);
        // Without outcomes, the engine tries another host.
        Box::pin(async move { runner.run(jobs).await.unwrap_or_default() })
    };
    HostedCode { kinds: names, http_methods, run: Arc::new(run) }
}

impl Jobs {
    /// Returns the outcomes of the first jobs.
    async fn run(&self, mut jobs: Vec<Job>) -> Result<Vec<Outcome>, NoAnswer> {
        let known = jobs.iter().take_while(|job| self.kinds.contains_key(&job.actor.kind)).count();
        jobs.truncate(known);
        let Some(first) = jobs.first_mut() else { return Ok(Vec::new()) };

        let work = Work::of_job(first);
        if self.admission.take_failure(&work) {
            tracing::warn!(actor = %first.actor, "a method keeps crashing or blocking its program, so it fails");
            let reason =
                format!("it has crashed its program, or taken more than {ANSWER_TIMEOUT:?}, {CRASHES_MAX} times");
            return Ok(vec![outcome::failed(&self.kinds[&first.actor.kind], first, reason)]);
        }

        if self.admission.is_suspect(&work) {
            first.inputs.truncate(1);
            jobs.truncate(1);
        } else {
            let harmless = jobs.iter().take_while(|job| !self.admission.is_suspect(&Work::of_job(job))).count();
            jobs.truncate(harmless.max(1));
        }

        let Ok(_permit) = timeout(QUEUE_TIMEOUT, self.permits.acquire()).await else {
            tracing::debug!(jobs = jobs.len(), "a program is too slow for further jobs");
            return Err(NoAnswer);
        };
        self.run_within_limits(jobs).await
    }

    /// An outcome has only the last state. So if one of several methods exceeds a limit, the first runs again alone.
    async fn run_within_limits(&self, mut jobs: Vec<Job>) -> Result<Vec<Outcome>, NoAnswer> {
        let mut outcomes = Vec::new();
        let mut bytes = 0;
        let answers = self.ask(&jobs).await?;
        for (job, mut answer) in jobs.iter_mut().zip(answers) {
            if answer.is_err() && job.inputs.len() > 1 {
                job.inputs.truncate(1);
                answer = self.ask(std::slice::from_ref(job)).await?.remove(0);
            }

            let (outcome, more) = match answer {
                Ok(checked) => checked,
                Err(ExceededLimit(reason)) => (outcome::failed(&self.kinds[&job.actor.kind], job, reason), 0),
            };
            outcomes.push(outcome);
            bytes += more;
            if bytes > JOB_BYTES {
                break;
            }
        }
        Ok(outcomes)
    }

    async fn send(&self, jobs: &[Job], described: &[protocol::jobs::Job<'_>]) -> Result<Vec<JobReply>, NoAnswer> {
        let admitted = timeout(QUEUE_TIMEOUT, self.admission.admit(jobs.iter().map(Work::of_job).collect())).await;
        let admitted = admitted.map_err(|_| NoAnswer)?;
        if self.connection.has_ended() {
            admitted.withdraw();
            return Err(NoAnswer);
        }

        let sent_at = tiebeam_world::now();
        let replies = self.connection.ask(&Request::Jobs(described), "reply to jobs").await?;
        if tiebeam_world::now().since(sent_at) < ANSWER_TIMEOUT {
            admitted.finish();
        }
        Ok(replies)
    }

    /// Returns the answers for the first jobs, at least one.
    async fn ask(&self, jobs: &[Job]) -> Result<Vec<Answer>, NoAnswer> {
        let mut described = Vec::new();
        let mut mismatches = Vec::new();
        for job in jobs {
            match plan::plan(&self.kinds[&job.actor.kind], job) {
                Plan::Ask(request) => {
                    described.push(request);
                    mismatches.push(None);
                }
                Plan::Mismatch(mismatch) => mismatches.push(Some(mismatch)),
            }
        }

        let mut replies = Vec::new();
        if !described.is_empty() {
            replies = self.send(jobs, &described).await?;
            if !(1..=described.len()).contains(&replies.len()) {
                let reason = format!("{} outcomes for {} jobs", replies.len(), described.len());
                return Err(self.connection.end(SessionEnd::OutOfTurn(reason)).into());
            }
        }

        let mut replies = described.iter().zip(replies);
        let mut answers = Vec::new();
        for (job, mismatch) in jobs.iter().zip(mismatches) {
            if let Some(mismatch) = mismatch {
                answers.push(Ok((Outcome { obstacle: Some(Obstacle::Mismatch(mismatch)), ..Outcome::default() }, 0)));
                continue;
            }

            let Some((request, reply)) = replies.next() else { break };
            answers.push(match outcome::read(&self.kinds[&job.actor.kind], job, request, reply) {
                Ok(checked) => Ok(checked),
                Err(Fault::Limit(limit)) => Err(limit),
                Err(Fault::Protocol(reason)) => {
                    return Err(self.connection.end(SessionEnd::OutOfTurn(format!("{}: {reason}", job.actor))).into());
                }
            });
        }
        Ok(answers)
    }
}
