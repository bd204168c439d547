//! The events of an execution.

use serde::Deserialize;
use serde_json::{Value, json};
use tiebeam_states::failure::names;
use tiebeam_states::history::{HistoryEvent, HistoryKind};
use tiebeam_workflow::Status;

use crate::api::Api;
use crate::execution::{attributes, merged, published, qualifiers, stopped_ms};
use crate::fault::{Answer, Fault, time};
use crate::parameters::Page;
use crate::{arn, map_run};

/// The members of the details of an event that hold data. Each may have a member with the suffix `Details` beside it.
const DATA: [&str; 4] = ["input", "output", "parameters", "assignedVariables"];

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Get {
    execution_arn: String,
    #[serde(default)]
    reverse_order: bool,
    include_execution_data: Option<bool>,
    max_results: Option<usize>,
    next_token: Option<String>,
}

pub(crate) async fn get(api: &Api, request: Get) -> Answer {
    let (mut events, start) = if let Some((run, index)) = arn::parse_iteration(&request.execution_arn) {
        (map_run::find_iteration(api, run, index).await?.history, json!({}))
    } else {
        let id = arn::parse_execution(&request.execution_arn)?;
        (history(api, id).await?, start_details(api, id).await?)
    };
    if request.reverse_order {
        events.reverse();
    }

    let show = |event: &HistoryEvent| {
        let mut shown = json!(event.to_value());
        shown["timestamp"] = time(event.at_ms).into();
        if let HistoryKind::ExecutionStarted { .. } = event.kind {
            let details = &mut shown["executionStartedEventDetails"];
            *details = merged(details.take(), start.clone());
        }
        if request.include_execution_data == Some(false) {
            remove_data(&mut shown);
        }
        shown
    };

    let key = |event: &HistoryEvent| event.id.cast_signed() * if request.reverse_order { -1 } else { 1 };
    let page = Page { max_results: request.max_results, next_token: request.next_token.clone() };
    page.of("events", events.iter().map(|event| (key(event), event)), show)
}

/// Returns the events of an execution. While it is stuck, the last one says why.
async fn history(api: &Api, id: &str) -> Result<Vec<HistoryEvent>, Fault> {
    let mut events = api.workflows.execution_history(id).await?;
    let details = api.instance(id).await?;
    if details.view.status == Status::Stuck {
        let previous = events.last().map_or(0, |event| event.id);
        let at_ms = stopped_ms(api, &details).await?.unwrap_or(details.started_ms);
        let kind =
            HistoryKind::ExecutionFailed { error: Some(names::RUNTIME.into()), cause: Some(details.view.error.into()) };
        events.push(HistoryEvent { id: previous + 1, previous, at_ms, kind });
    }
    Ok(events)
}

/// Returns the details of an execution's start that the interpreter doesn't know.
async fn start_details(api: &Api, id: &str) -> Answer {
    let view = api.instance(id).await?.view;
    let attributes = attributes(api, id).await?;
    let machine = api.machine(&view.definition).await?;
    let role_arn = published(&machine, &attributes).map_or(&machine.role_arn, |version| &version.role_arn);
    Ok(merged(json!({ "roleArn": role_arn }), qualifiers(&view, &attributes)))
}

fn remove_data(event: &mut Value) {
    for details in
        event.as_object_mut().into_iter().flat_map(|event| event.values_mut()).filter_map(Value::as_object_mut)
    {
        details.retain(|name, _| !DATA.contains(&name.strip_suffix("Details").unwrap_or(name)));
    }
}
