//! Kills the owner of running workflows again and again; shows how long they paused, what was lost, and what was done
//! twice.

#![expect(clippy::disallowed_methods, reason = "a measurement of real processes runs on real time")]

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use comfy_table::{CellAlignment, Table, presets};
use tiebeam_api::ClusterView;
use tiebeam_testkit::nodes::{Nodes, Signal};
use tokio::task::JoinSet;

use crate::http::{HttpClient, client, send_request, until_ready};
use crate::receiver::Receiver;

const CORES: usize = 3;

/// Workflows that run at any time.
const CALLERS: usize = 256;

/// How long a killed node stays away, and how long the cluster is left alone after it is back.
const DOWNTIME: Duration = Duration::from_secs(4);
const SETTLE: Duration = Duration::from_secs(3);

/// How long a caller tries to bring one workflow to its end before it counts as lost.
const WAIT_TIMEOUT: Duration = Duration::from_secs(90);

/// The longest pause that is good enough, in the median of all kills.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// The steps of the workflow, each a request to the receiver.
const STEPS: [&str; 3] = ["reserve", "charge", "send"];

/// The outcomes that the callers counted.
#[derive(Default)]
struct Outcomes {
    completed: AtomicU64,
    lost: AtomicU64,
    is_over: AtomicBool,
}

pub(crate) async fn show(folder: &Path, kills: u32) -> anyhow::Result<()> {
    let mut nodes = Nodes::lay_out(folder, CORES, 0, "")?;
    nodes.start_all()?;
    let http_addresses: Vec<SocketAddr> = (0..CORES).map(|i| nodes.page(i)).collect();
    for page in &http_addresses {
        until_ready(*page).await?;
    }
    let (receiver, endpoint) = Receiver::start().await?;
    deploy(http_addresses[0], endpoint).await?;
    let (outcomes, mut callers) = (Arc::<Outcomes>::default(), JoinSet::new());
    for caller in 0..CALLERS {
        callers.spawn(run_caller(caller, http_addresses.clone(), Arc::clone(&outcomes)));
    }
    tokio::time::sleep(SETTLE).await;
    let mut longest = Vec::new();
    let mut table = Table::new();
    let header = ["kill", "node", "partitions", "longest pause in ms", "ready again after ms"];
    table.load_style(presets::ASCII_MARKDOWN).set_header(header);
    for kill in 1..=kills {
        let (owner, owned) = owner(http_addresses[kill as usize % CORES]).await?;
        receiver.reset_pauses();
        nodes.end(owner, Signal::SIGKILL).await?;
        tokio::time::sleep(DOWNTIME).await;
        let pauses = receiver.pauses();
        let pause = owned.iter().filter_map(|partition| pauses.get(*partition)).max().copied().unwrap_or_default();
        nodes.start(owner)?;
        let back = until_ready(http_addresses[owner]).await?;
        eprintln!("kill {kill}/{kills}: {} workflows paused for {} ms", nodes.name(owner), pause.as_millis());
        let numbers = [owned.len() as u128, pause.as_millis(), back.as_millis()].map(|number| number.to_string());
        table.add_row([kill.to_string(), nodes.name(owner)].into_iter().chain(numbers));
        longest.push(pause);
        tokio::time::sleep(SETTLE).await;
    }
    outcomes.is_over.store(true, Ordering::Relaxed);
    while let Some(ended) = callers.join_next().await {
        ended?;
    }
    for column in table.column_iter_mut().skip(2) {
        column.set_cell_alignment(CellAlignment::Right);
    }
    println!("{table}");
    report(&outcomes, &receiver, &mut longest)
}

/// Prints the result with the targets beside it; an error says which one was missed.
fn report(outcomes: &Outcomes, receiver: &Receiver, longest: &mut [Duration]) -> anyhow::Result<()> {
    longest.sort_unstable();
    let median = longest.get(longest.len() / 2).copied().unwrap_or_default();
    let worst = longest.last().copied().unwrap_or_default();
    let (completed, lost) = (outcomes.completed.load(Ordering::Relaxed), outcomes.lost.load(Ordering::Relaxed));
    let effects = receiver.effects();
    let wanted = completed * STEPS.len() as u64;
    let mut table = Table::new();
    table.load_style(presets::ASCII_MARKDOWN).set_header(["", "measured", "target"]);
    let rows = [
        ("longest pause, median of all kills", format!("{} ms", median.as_millis()), "at most 2000 ms".to_owned()),
        ("longest pause of all", format!("{} ms", worst.as_millis()), String::new()),
        ("workflows completed", completed.to_string(), String::new()),
        ("workflows lost", lost.to_string(), "0".to_owned()),
        ("steps with an effect", effects.steps.to_string(), wanted.to_string()),
        ("most effects of a step", effects.most.to_string(), "1".to_owned()),
        ("repeated requests without an effect", effects.repeated.to_string(), String::new()),
    ];
    for (what, measured, target) in rows {
        table.add_row([what, &measured, &target]);
    }
    println!("\n{table}\n{CALLERS} workflows of {} HTTP requests at any time, on {CORES} cores", STEPS.len());
    ensure!(lost == 0, "{lost} workflows were lost");
    ensure!(effects.steps as u64 == wanted && effects.most == 1, "a step had no effect, or more than one");
    ensure!(median <= PAUSE_MAX, "the longest pause is above {PAUSE_MAX:?} in the median");
    Ok(())
}

async fn deploy(node: SocketAddr, endpoint: SocketAddr) -> anyhow::Result<()> {
    let states = STEPS.iter().enumerate().map(|(at, step)| {
        let then = STEPS.get(at + 1).map_or(r#""End":true"#.to_owned(), |next| format!(r#""Next":"{next}""#));
        format!(r#""{step}":{{"Type":"Task","Resource":"http://{endpoint}/{step}","ResultPath":null,{then}}}"#)
    });
    let states = states.collect::<Vec<_>>().join(",");
    let definition = format!(r#"{{"StartAt":"{}","States":{{{states}}}}}"#, STEPS[0]);
    let (status, body) =
        send_request(&client(), "PUT", format!("http://{node}/api/definitions/order"), definition).await?;
    ensure!(status.is_success(), "definition refused: {status} {}", String::from_utf8_lossy(&body));
    Ok(())
}

/// The node that leads most partitions of workflows, and which.
async fn owner(node: SocketAddr) -> anyhow::Result<(usize, Vec<usize>)> {
    let (_, body) = send_request(&client(), "GET", format!("http://{node}/api/cluster"), "").await?;
    let view: ClusterView = serde_json::from_slice(&body)?;
    let mut owned = vec![Vec::new(); CORES];
    for group in view.groups() {
        let partition = group.name.strip_prefix("workflow/").and_then(|number| number.parse().ok());
        let leader = group.leader.and_then(|leader| usize::try_from(leader).ok()?.checked_sub(1));
        if let (Some(partition), Some(of_leader)) = (partition, leader.and_then(|leader| owned.get_mut(leader))) {
            of_leader.push(partition);
        }
    }
    owned.into_iter().enumerate().max_by_key(|(_, of_one)| of_one.len()).context("there are no nodes")
}

/// Runs one workflow after the other, on whichever node answers.
async fn run_caller(caller: usize, http_addresses: Vec<SocketAddr>, outcomes: Arc<Outcomes>) {
    let client = client();
    for number in 0_u64.. {
        if outcomes.is_over.load(Ordering::Relaxed) {
            return;
        }
        let id = format!("order-{caller}-{number}");
        if completes(&client, &http_addresses, caller, &id).await {
            outcomes.completed.fetch_add(1, Ordering::Relaxed);
        } else {
            eprintln!("workflow {id} is lost");
            outcomes.lost.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// Starts a workflow and waits for its end. Starting it again, on another node, changes nothing.
async fn completes(client: &HttpClient, http_addresses: &[SocketAddr], first: usize, id: &str) -> bool {
    let began = Instant::now();
    for attempt in 0.. {
        if began.elapsed() > WAIT_TIMEOUT {
            return false;
        }
        let page = http_addresses[(first + attempt) % http_addresses.len()];
        let url = format!("http://{page}/api/workflows/{id}?definition=order&wait_ms=20000");
        let answer = tokio::time::timeout(WAIT_TIMEOUT, send_request(client, "PUT", url, format!("{id:?}"))).await;
        if let Ok(Ok((status, body))) = answer
            && status.is_success()
            && String::from_utf8_lossy(&body).contains(r#""status":"completed""#)
        {
            return true;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    false
}
