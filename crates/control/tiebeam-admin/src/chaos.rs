//! Starts and stops chaos mode for the whole cluster, and reports how the cluster's work ends meanwhile.

use tiebeam_api::operations::{GetChaos, StartChaos, StopChaos};
use tiebeam_api::{ChaosLevel, ChaosNodeView, ChaosRun, ChaosView, MemberView};
use tiebeam_kv_client::settings::{Settings, SettingsError};

use crate::call::Call;
pub use crate::chaos_outcomes::Outcomes;
use crate::operation_set::Operations;
use crate::problem::Problem;
use crate::server_state::ServerState;

/// The default duration of a run: ten minutes.
const DURATION_MS: i64 = 600_000;

/// The number of attempts to store the end of a run.
const STOP_ATTEMPTS_MAX: u32 = 5;

/// The shortest run that [`start`] accepts.
const DURATION_MS_MIN: i64 = 1_000;

/// Why chaos mode can't be started, stopped or shown.
#[derive(Debug, thiserror::Error)]
pub enum ChaosError {
    /// No node allows it.
    #[error(
        "no node of this cluster allows chaos mode; hint: set chaos.allowed = true in a node's configuration, or use tiebeam dev \
         --chaos"
    )]
    NotAllowed,
    /// The duration is out of range.
    #[error("ms is {0}, expected 1000 to 3600000")]
    Duration(i64),
    /// The key store gave no answer.
    #[error("setting tiebeam/chaos can't be read or written: {0}")]
    Settings(#[from] SettingsError),
    /// The subsystem that counts the outcomes gave no answer.
    #[error("{0}")]
    Outcomes(Problem),
}

impl From<ChaosError> for Problem {
    fn from(error: ChaosError) -> Self {
        match error {
            ChaosError::NotAllowed => Self::conflict(error),
            ChaosError::Duration(_) => Self::invalid(error),
            ChaosError::Settings(_) | ChaosError::Outcomes(_) => Self::unavailable(error),
        }
    }
}

pub(crate) fn operations() -> Operations {
    Operations::default()
        .with(async |call: Call, _: GetChaos| Ok(view(call.server()).await?))
        .with(async |call: Call, run: StartChaos| {
            Ok(start(call.server(), run.level, run.ms, call.caller().name()).await?)
        })
        .with(async |call: Call, _: StopChaos| Ok(stop(call.server(), call.caller().name()).await?))
}

/// Begins a run, or replaces the present one.
pub async fn start(
    shared: &ServerState,
    level: ChaosLevel,
    ms: Option<i64>,
    by: &str,
) -> Result<ChaosView, ChaosError> {
    let ms = ms.unwrap_or(DURATION_MS);
    if !(DURATION_MS_MIN..=ChaosRun::DURATION_MS_MAX).contains(&ms) {
        return Err(ChaosError::Duration(ms));
    }
    if nodes(shared).await.iter().all(|node| node.faults.is_none()) {
        return Err(ChaosError::NotAllowed);
    }

    let started_ms = tiebeam_world::wall_clock_ms();
    let counts = outcomes(shared).await?;
    let run = ChaosRun {
        level,
        started_ms,
        until_ms: started_ms + ms,
        completed_before: counts.completed,
        ended_before: counts.ended(),
    };

    save(shared, &run, by).await?;
    view(shared).await
}

/// Ends the present run, if there is one.
pub async fn stop(shared: &ServerState, by: &str) -> Result<ChaosView, ChaosError> {
    // The key store may be out of reach for a while because of the faults.
    for _ in 1..STOP_ATTEMPTS_MAX {
        if end_run(shared, by).await.is_ok() {
            return view(shared).await;
        }
    }
    end_run(shared, by).await?;
    view(shared).await
}

async fn end_run(shared: &ServerState, by: &str) -> Result<(), SettingsError> {
    let now = tiebeam_world::wall_clock_ms();
    match read(shared).await?.filter(|run| run.is_active(now)) {
        Some(run) => save(shared, &ChaosRun { until_ms: now, ..run }, by).await,
        None => Ok(()),
    }
}

/// Returns the present or last run, and its effects.
pub async fn view(shared: &ServerState) -> Result<ChaosView, ChaosError> {
    let (nodes, run, counts) = futures::join!(nodes(shared), read(shared), outcomes(shared));
    Ok(view_of(nodes, run?, &counts?, tiebeam_world::wall_clock_ms()))
}

fn view_of(nodes: Vec<ChaosNodeView>, run: Option<ChaosRun>, counts: &Outcomes, now_ms: i64) -> ChaosView {
    let (completed_before, ended_before) = run.map_or((0, 0), |run| (run.completed_before, run.ended_before));
    let ended = counts.ended().saturating_sub(ended_before);
    let completed = counts.completed.saturating_sub(completed_before).min(ended);
    #[expect(clippy::cast_precision_loss, reason = "two decimals are shown")]
    // Rounded down, so that 100 means all.
    let success_rate = (ended > 0).then(|| (completed as f64 * 10_000.0 / ended as f64).floor() / 100.0);
    let is_active = run.is_some_and(|run| run.is_active(now_ms));
    ChaosView { is_active, run, nodes, ended, completed, success_rate, running: counts.running }
}

async fn outcomes(shared: &ServerState) -> Result<Outcomes, ChaosError> {
    match &shared.0.chaos_outcomes {
        Some(count) => count().await.map_err(ChaosError::Outcomes),
        None => Ok(Outcomes::default()),
    }
}

async fn nodes(shared: &ServerState) -> Vec<ChaosNodeView> {
    let members = shared.source().cluster().await.members;
    let view = |member: MemberView| ChaosNodeView {
        node: member.name,
        has_answered: member.status.is_some(),
        faults: member.status.and_then(|status| status.chaos),
    };
    members.into_iter().map(view).collect()
}

async fn read(shared: &ServerState) -> Result<Option<ChaosRun>, SettingsError> {
    let setting = Settings::new(shared.source().keys().kv, "").find(None, ChaosRun::SETTING).await?;
    // People can set this setting by hand, so a value that isn't a run is ignored, as nodes do too.
    Ok(setting.and_then(|setting| serde_json::from_value(setting.value?).ok()))
}

async fn save(shared: &ServerState, run: &ChaosRun, by: &str) -> Result<(), SettingsError> {
    let value = serde_json::json!(run);
    Settings::new(shared.source().keys().kv, "").set(None, ChaosRun::SETTING, Some(value), by).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails if workflows count that ended before the run, or if 100 % is shown though one failed.
    #[test]
    fn success_rate_is_that_of_the_run() {
        let run = ChaosRun {
            level: ChaosLevel::Aggressive,
            started_ms: 1_000,
            until_ms: 5_000,
            completed_before: 90,
            ended_before: 100,
        };
        let view = |completed, failed, now| view_of(Vec::new(), Some(run), &Outcomes::new(0, completed, failed), now);
        let none = view(90, 10, 2_000);
        assert_eq!((none.is_active, none.ended, none.success_rate), (true, 0, None));
        assert_eq!(view(190, 10, 9_000).success_rate, Some(100.0));
        let one = view(20_089, 11, 9_000);
        assert_eq!((one.is_active, one.ended, one.success_rate), (false, 20_000, Some(99.99)));
    }
}
