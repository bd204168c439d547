//! Tests that kits and nodes refuse steps in hash order, and accept the correct loops that resemble them.
#![expect(deprecated, reason = "the former ways to run steps and children must keep working")]

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::try_join_all;
use tiebeam::Node;
use tiebeam::workflow::{Registry, Signal, TestKit, Wf, WorkflowError, WorkflowFn};
use tiebeam_testkit::until;

type Wages = HashMap<String, u32>;

#[tiebeam::workflow]
async fn unsorted(wf: Wf, wages: Wages) -> Result<(), WorkflowError> {
    for name in wages.keys() {
        wf.call("pay", async |_| Ok(name.len())).await?;
    }
    Ok(())
}

#[tiebeam::workflow]
async fn filtered(wf: Wf, wages: Wages) -> Result<(), WorkflowError> {
    let loaded = wf.call("load", async |_| Ok(wages.clone())).await?;
    for (name, cents) in &loaded {
        if *cents > 1 {
            wf.call("pay", async |_| Ok(name.len())).await?;
        }
    }
    Ok(())
}

#[tiebeam::workflow]
async fn conditional(wf: Wf, wages: Wages) -> Result<(), WorkflowError> {
    for (name, cents) in wages.iter().filter(|(name, _)| *name != "boss") {
        if *cents == 0 {
            continue;
        }
        if *cents > 1 {
            wf.call("pay", async |_| Ok(name.len())).await?;
        }
    }
    Ok(())
}

#[tiebeam::workflow]
async fn matched(wf: Wf, wages: Wages) -> Result<(), WorkflowError> {
    for (name, cents) in &wages {
        match name.as_str() {
            "boss" | "owner" => {}
            _ => {
                wf.call_with("pay", *cents, async |_, cents| Ok(cents)).await?;
            }
        }
    }
    Ok(())
}

#[tiebeam::workflow]
async fn joined(wf: Wf, wages: Wages) -> Result<(), WorkflowError> {
    try_join_all(wages.values().map(|cents| wf.call_with("pay", *cents, async |_, cents| Ok(cents)))).await?;
    Ok(())
}

#[tiebeam::workflow]
async fn looked_up(wf: Wf, wages: Wages) -> Result<(), WorkflowError> {
    for (name, cents) in &wages {
        if *cents == 2 {
            wf.call("by value", async |_| Ok(name.len())).await?;
            break;
        }
    }
    for (_, cents) in wages.iter().filter(|(name, _)| *name == "b") {
        wf.call("by key", async |_| Ok(*cents)).await?;
    }
    for (name, cents) in &wages {
        match name.as_str() {
            "x" | "y" => unreachable!("nobody has this name"),
            "c" => {
                wf.call("by pattern", async |_| Ok(*cents)).await?;
            }
            _ => {}
        }
    }
    Ok(())
}

#[tiebeam::workflow]
async fn adapted(wf: Wf, wages: Wages) -> Result<(), WorkflowError> {
    let mut paid = Vec::new();
    for (position, name) in wages.keys().map(String::as_str).enumerate() {
        paid.push((position, wf.call_with("pay", name, async |_, name| Ok(name.len())).await?));
    }
    Ok(())
}

#[tiebeam::workflow]
async fn copied(wf: Wf, wages: Wages) -> Result<(), WorkflowError> {
    let names: Vec<String> = wages.into_keys().collect();
    for name in &names {
        wf.call_child(&PAY, name).await?;
    }
    Ok(())
}

#[tiebeam::workflow]
async fn pay(wf: Wf, name: String) -> Result<usize, WorkflowError> {
    wf.call_with("transfer", name, async |_, name| Ok(name.len())).await
}

#[tiebeam::workflow]
async fn collected_in_order(wf: Wf, wages: Wages) -> Result<(), WorkflowError> {
    let names: BTreeSet<String> = wages.into_keys().collect();
    for name in &names {
        wf.call_with("pay", name, async |_, name| Ok(name.len())).await?;
    }
    Ok(())
}

#[tiebeam::workflow]
async fn skipped(wf: Wf, wages: Wages) -> Result<(), WorkflowError> {
    for (name, cents) in &wages {
        if name != "b" {
            continue;
        }
        wf.call_with("pay", *cents, async |_, cents| Ok(cents)).await?;
    }
    Ok(())
}

const GO: Signal<()> = Signal::new("go");

/// Takes its first steps unchecked, as in a release before the check. Its replays have the loop in hash order.
#[tiebeam::workflow]
async fn upgraded(wf: Wf, wages: Wages, has_run: Arc<AtomicBool>) -> Result<(), WorkflowError> {
    if has_run.swap(true, Ordering::SeqCst) {
        for name in wages.keys() {
            wf.call("pay", async |_| Ok(name.len())).await?;
        }
    } else {
        for _ in 0..wages.len() {
            wf.call("pay", async |_| Ok(1_usize)).await?;
        }
    }
    wf.sleep(std::time::Duration::from_millis(1_500)).await;
    wf.receive(&GO).await;
    Ok(())
}

#[tiebeam::workflow]
async fn sorted(wf: Wf, wages: Wages) -> Result<(), WorkflowError> {
    let mut names = Vec::from_iter(wages.into_keys());
    names.sort();
    for name in &names {
        wf.call("pay", async |_| Ok(name.len())).await?;
    }
    Ok(())
}

#[tiebeam::workflow]
async fn counted(wf: Wf, wages: Wages) -> Result<(), WorkflowError> {
    for _ in wages.keys() {
        wf.call("pay", async |_| Ok(())).await?;
    }
    Ok(())
}

#[tiebeam::workflow]
async fn searched(wf: Wf, wages: Wages) -> Result<(), WorkflowError> {
    for wanted in ["a", "b", "c"] {
        for (name, cents) in &wages {
            if name == wanted {
                wf.call("pay", async |_| Ok(*cents)).await?;
            }
        }
    }
    Ok(())
}

fn wages() -> Wages {
    Wages::from([("a".to_owned(), 1), ("b".to_owned(), 2), ("c".to_owned(), 3)])
}

async fn outcome(registry: Registry, workflow: &WorkflowFn<Wages, ()>) -> Result<(), String> {
    let kit = TestKit::start(registry.with(workflow.with_context(()))).await;
    let run = kit.workflows().start(workflow, "may", &wages()).await.unwrap();
    run.result().await.map_err(|error| error.to_string())
}

#[tokio::test(start_paused = true)]
async fn steps_in_hash_order_are_refused_unless_the_checks_are_off() {
    for workflow in &[UNSORTED, FILTERED] {
        let error = outcome(Registry::new(), workflow).await.unwrap_err();
        assert!(error.contains("step pay runs for each entry of a HashMap"), "{error}");
        assert_eq!(outcome(Registry::new().without_replay_checks(), workflow).await, Ok(()));
    }
}

#[tokio::test(start_paused = true)]
async fn loops_whose_steps_do_not_depend_on_hash_order_are_accepted() {
    for workflow in &[SORTED, COLLECTED_IN_ORDER, COUNTED, SEARCHED, SKIPPED, LOOKED_UP] {
        assert_eq!(outcome(Registry::new(), workflow).await, Ok(()));
    }
}

#[tokio::test]
async fn node_stops_a_new_instance_before_its_first_step_and_runs_code_that_sorts() {
    let builder = Node::builder()
        .app(UNSORTED)
        .app(ADAPTED)
        .app(COPIED)
        .app(CONDITIONAL)
        .app(MATCHED)
        .app(JOINED)
        .app(PAY)
        .app(SORTED);
    let node = builder.in_memory().start().await.unwrap();
    let handle = node.handle();
    let workflows = handle.workflows();

    for workflow in &[UNSORTED, ADAPTED, COPIED, CONDITIONAL, MATCHED, JOINED] {
        let run = workflows.start(workflow, workflow.name(), &wages()).await.unwrap();
        let error = run.result().await.unwrap_err().to_string();
        assert!(error.contains("step pay runs for each entry of a HashMap"), "{error}");
        assert_eq!(workflows.recorded_events(workflow.name()).await.unwrap().len(), 1, "only that it is stuck");
    }
    workflows.start(&SORTED, "sorted", &wages()).await.unwrap().result().await.unwrap();
    node.stop().await;
}

#[tokio::test]
async fn instance_with_recorded_steps_in_hash_order_goes_on_and_is_a_problem_until_it_ends() {
    let node = Node::builder().app(UPGRADED.with_context(Arc::default())).in_memory().start().await.unwrap();
    let handle = node.handle();
    let run = handle.workflows().start(&UPGRADED, "may", &wages()).await.unwrap();
    let is_listed =
        async || node.problems().await.problems.iter().any(|problem| problem.kind == "workflows_in_hash_order");
    until("it is listed", async || is_listed().await).await;

    run.signal(&GO, &()).await.unwrap();
    run.result().await.unwrap();
    until("it has ended", async || !is_listed().await).await;
    node.stop().await;
}
