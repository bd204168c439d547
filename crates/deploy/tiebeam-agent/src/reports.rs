//! Tells the orchestrator what the node can run, and how its instances are.

use std::os::unix::fs::FileTypeExt as _;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tiebeam_deployments::{NodeProfile, REPORT_INTERVAL, Report, Request, Resources};
use tiebeam_subsystem::OrchestratorClient;
use tiebeam_wire::ClusterVersion;
use tiebeam_world::{next_tick, now, sleep_until, timeout};

use crate::host::Host;
use crate::instances::Instances;

/// The shortest pause between two reports, so that many changes share one.
const PAUSE_MIN: Duration = Duration::from_millis(50);

/// Reports at each change, and at least once in each [`REPORT_INTERVAL`]. Never returns.
pub(crate) async fn send(instances: Arc<Instances>) {
    let host = &instances.host;
    let client = OrchestratorClient::new(host.context.cluster.clone());
    let mut changes = host.changes.subscribe();
    loop {
        let due = next_tick(REPORT_INTERVAL);
        if host.context.cluster.version() >= ClusterVersion::V3
            && let Err(error) = send_once(&instances, &client).await
        {
            host.failed_reports.fetch_add(1, Ordering::Relaxed);
            tracing::debug!(error, "can't report to the orchestrator");
        }

        let earliest = now() + PAUSE_MIN;
        let _ = timeout(due.since(now()), changes.changed()).await;
        if now() < earliest {
            sleep_until(earliest).await;
        }
    }
}

async fn send_once(instances: &Instances, client: &OrchestratorClient) -> Result<(), String> {
    let cluster = &instances.host.context.cluster;
    let resources = &instances.host.context.resources;
    let usage = resources.usage();
    let report = Report {
        node: cluster.node(),
        incarnation: cluster.incarnation(),
        sent_at: now(),
        profile: profile(&instances.host),
        usage: Resources { cpu_millis: usage.cpu_millis, memory_bytes: usage.memory_bytes },
        overload: resources.admit().err().map(|overloaded| overloaded.to_string()),
        is_draining: instances.is_draining.load(Ordering::Relaxed),
        tokens: instances.all().iter().filter_map(|instance| instance.token.get().cloned()).collect(),
        instances: instances.reports(),
        prefetches: instances.prefetch_reports(),
        commands: instances.command_reports(),
    };

    let body = serde_json::to_vec(&Request::Report(Box::new(report))).map_err(|error| error.to_string())?;
    client.send(body.into(), REPORT_INTERVAL).await.map(drop)
}

fn profile(host: &Host) -> NodeProfile {
    let section = &host.section;
    let capacity = host.context.resources.capacity();
    let configured_or = |configured, measured| if configured > 0 { configured } else { measured };
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the section has checked the range")]
    let cpu_millis = (section.cpu * 1e3).round() as u64;
    // Only the socket counts, so that containers stay while their engine restarts. If it stays away, their starts fail.
    let has_socket = || section.docker_socket.metadata().is_ok_and(|socket| socket.file_type().is_socket());

    NodeProfile {
        name: host.context.name.to_string(),
        zone: host.node.zone.clone(),
        labels: host.node.labels.clone(),
        started_at_ms: host.started_at_ms,
        capacity: Resources {
            cpu_millis: configured_or(cpu_millis, capacity.cpu_millis),
            memory_bytes: configured_or(section.memory_bytes, capacity.memory_bytes),
        },
        allowed: host.allowed(),
        tables: NodeProfile::known_tables(),
        can_prefetch: true,
        can_run_commands: true,
        has_docker: !section.allow_images.is_empty() && has_socket(),
    }
}
