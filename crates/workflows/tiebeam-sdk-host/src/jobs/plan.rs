//! Decides which part of a job a program gets.

use serde_json::value::RawValue;
use tiebeam_durable_code::job::{Input, Job, Mismatch, Origin, Page, Snapshot};
use tiebeam_durable_code::json::shortened;

use crate::protocol::manifest::Kind;
use crate::protocol::{checked_json, jobs};

pub(super) enum Plan<'a> {
    Ask(jobs::Job<'a>),
    /// The program's code can't do the first input.
    Mismatch(Mismatch),
}

pub(super) fn plan<'a>(kind: &Kind, job: &'a Job) -> Plan<'a> {
    describe(kind, job).map_or_else(Plan::Mismatch, Plan::Ask)
}

fn describe<'a>(kind: &Kind, job: &'a Job) -> Result<jobs::Job<'a>, Mismatch> {
    let mut described = jobs::Job {
        kind: &job.actor.kind,
        key: &job.actor.key,
        now_ms: job.now_ms,
        state: None,
        events: Vec::new(),
        calls: Vec::new(),
        pages: Vec::new(),
    };

    let Some(snapshot) = &job.snapshot else {
        described.calls = calls(kind, job)?;
        described.pages.push(jobs::Page { prefix: "", from: "", rows: Vec::new(), is_last: true });
        return Ok(described);
    };
    if snapshot.version > kind.version {
        let reason = format!("its state has version {}, and the code only {}", snapshot.version, kind.version);
        return Err(Mismatch::Newer(reason));
    }
    if begins_rebuild(kind, snapshot) {
        return Ok(described);
    }

    described.state = Some(jobs::State { version: snapshot.version, value: stored(&snapshot.json)? });
    if snapshot.event_count == job.event_count {
        described.calls = calls(kind, job)?;
        described.pages = job.pages.iter().map(page).collect::<Result<_, _>>()?;
    } else if kind.has_fold {
        described.events = job.events.iter().map(|event| stored(event)).collect::<Result<_, _>>()?;
    } else {
        return Err(Mismatch::Data("it has events, but the code folds none".to_owned()));
    }
    Ok(described)
}

/// Returns whether the state of a new version is folded from the first event on.
const fn begins_rebuild(kind: &Kind, snapshot: &Snapshot) -> bool {
    snapshot.version < kind.version && snapshot.is_folded && kind.has_fold && !kind.has_migration
}

/// Returns the calls before the first one that the code can't take.
fn calls<'a>(kind: &Kind, job: &'a Job) -> Result<Vec<jobs::Call<'a>>, Mismatch> {
    // A method that adds to a full outbox has to wait. An outcome has only the last state, so it must be the only one.
    let count = if job.full.is_empty() { job.inputs.len() } else { 1 };

    let mut calls = Vec::new();
    for input in job.inputs.iter().take(count) {
        match call(kind, input) {
            Ok(call) => calls.push(call),
            Err(mismatch) if calls.is_empty() => return Err(mismatch),
            Err(_) => break,
        }
    }
    Ok(calls)
}

fn call<'a>(kind: &Kind, input: &'a Input) -> Result<jobs::Call<'a>, Mismatch> {
    let allowed = || kind.methods.iter().filter(|method| method.http.is_some() || !input.origin.is_outside());
    if !allowed().any(|method| method.name == input.method) {
        let names: Vec<&str> = allowed().map(|method| method.name.as_str()).collect();
        let hint = if input.origin.is_outside() { "; hint: a method opts in with http=True" } else { "" };
        return Err(Mismatch::Method(shortened(format!("it has the methods {names:?}{hint}"))));
    }

    let arguments = checked_json(input.arguments.as_bytes());
    let arguments = arguments.map_err(|error| Mismatch::Arguments(shortened(error.to_string())))?;
    let mut call = jobs::Call { method: &input.method, arguments, caller: None, missed_ticks: None };
    match &input.origin {
        Origin::Token { caller } => call.caller = Some(caller),
        Origin::Timer { missed_ticks } => call.missed_ticks = Some(*missed_ticks),
        Origin::Typed | Origin::Outside => {}
    }
    Ok(call)
}

fn page(page: &Page) -> Result<jobs::Page<'_>, Mismatch> {
    let rows = page.rows.iter().map(|(key, json)| Ok((key.as_str(), stored(json)?))).collect::<Result<_, _>>()?;
    Ok(jobs::Page { prefix: &page.prefix, from: &page.from, rows, is_last: page.is_last })
}

fn stored(json: &str) -> Result<&RawValue, Mismatch> {
    serde_json::from_str(json).map_err(|error| Mismatch::Data(format!("a stored value isn't JSON: {error}")))
}
