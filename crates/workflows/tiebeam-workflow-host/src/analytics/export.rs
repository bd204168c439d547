//! Sends workflow instances as a file.

use std::fmt::Write as _;

use axum::body::{Body, Bytes};
use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse, Response};
use tiebeam_admin::{Call, Problem};
use tiebeam_api::operations::ExportWorkflows;
use tiebeam_api::{ExportFormat as Format, ExportedWorkflow};
use tiebeam_workflow::{InstanceDetails, InstanceFilter, Workflows, WorkflowsError};

use super::sample::PAGE;

/// The maximum number of instances of an export. The next export continues after the last instance, by `before_ms` and
/// `before`.
pub(crate) const EXPORTED_MAX: usize = 100_000;

const COLUMNS: &str = "id,definition,version,status,started,finished,duration_ms,attempts,error,resolution\r\n";

pub(super) async fn export(workflows: Workflows, _: Call, request: ExportWorkflows) -> Result<Response, Problem> {
    let ExportWorkflows { format, definition, before_ms, before, .. } = request;
    let format = format.unwrap_or(Format::Json);
    let (kind, name) = match format {
        Format::Json => ("application/json", "attachment; filename=\"workflows.json\""),
        Format::Csv => ("text/csv; charset=utf-8", "attachment; filename=\"workflows.csv\""),
    };
    let before = before_ms.map(|at| (at, before.unwrap_or_default()));
    let filter = InstanceFilter { definition, before, ..InstanceFilter::default() };
    // An error of the first page gets an error status. A later one can only end the answer early, which clients notice.
    let first = workflows.list(&filter, PAGE).await.map_err(Problem::unavailable)?;
    let headers = [
        (header::CONTENT_TYPE, HeaderValue::from_static(kind)),
        (header::CONTENT_DISPOSITION, HeaderValue::from_static(name)),
    ];
    Ok((headers, pages(workflows, filter, format, first)).into_response())
}

/// Sends a page at a time, so that a large export takes little memory.
fn pages(workflows: Workflows, filter: InstanceFilter, format: Format, first: Vec<InstanceDetails>) -> Body {
    let state = Some((first, filter, 0));
    Body::from_stream(futures::stream::try_unfold(state, move |state| {
        let workflows = workflows.clone();
        async move {
            let Some((page, mut filter, sent)) = state else { return Ok(None) };
            let sent = sent + page.len();
            let is_last = page.len() < PAGE as usize || sent >= EXPORTED_MAX;
            let text = format_page(format, &page, sent == page.len(), is_last);
            filter.before = page.last().map(|last| (last.started_ms, last.view.id.clone()));
            let next = if is_last { None } else { Some((workflows.list(&filter, PAGE).await?, filter, sent)) };
            Ok::<_, WorkflowsError>(Some((Bytes::from(text), next)))
        }
    }))
}

fn format_page(format: Format, page: &[InstanceDetails], is_first: bool, is_last: bool) -> String {
    let mut text = String::new();
    match format {
        Format::Csv => {
            text.push_str(if is_first { COLUMNS } else { "" });
            for instance in page {
                csv_row(instance, &mut text);
            }
        }
        Format::Json => {
            text.push_str(if is_first { "[" } else { "" });
            for (number, instance) in page.iter().enumerate() {
                text.push_str(if is_first && number == 0 { "\n" } else { ",\n" });
                // Writing into a string never fails.
                let _ = write!(text, "{}", serde_json::json!(exported(instance)));
            }
            text.push_str(if is_last { "\n]\n" } else { "" });
        }
    }
    text
}

fn time(at_ms: i64) -> Option<String> {
    (at_ms > 0).then(|| tiebeam_units::format_timestamp(at_ms))
}

fn duration_ms(instance: &InstanceDetails) -> Option<i64> {
    (instance.finished_ms > 0).then(|| instance.finished_ms - instance.started_ms)
}

fn exported(instance: &InstanceDetails) -> ExportedWorkflow {
    let view = &instance.view;
    ExportedWorkflow {
        id: view.id.clone(),
        definition: view.definition.clone(),
        version: instance.version,
        status: view.status.as_str().to_owned(),
        started: time(instance.started_ms),
        finished: time(instance.finished_ms),
        duration_ms: duration_ms(instance),
        attempts: view.attempts,
        error: view.error.clone(),
        resolution: instance.resolution.clone(),
    }
}

fn csv_row(instance: &InstanceDetails, text: &mut String) {
    let view = &instance.view;
    let fields = [
        as_text(&view.id),
        as_text(&view.definition),
        instance.version.to_string(),
        view.status.as_str().to_owned(),
        time(instance.started_ms).unwrap_or_default(),
        time(instance.finished_ms).unwrap_or_default(),
        duration_ms(instance).map_or_else(String::new, |ms| ms.to_string()),
        view.attempts.to_string(),
        as_text(&view.error),
        as_text(instance.resolution.as_deref().unwrap_or_default()),
    ];

    let quoted = fields.map(|field| {
        if field.contains([',', ';', '\t', '"', '\n', '\r']) {
            format!("\"{}\"", field.replace('"', "\"\""))
        } else {
            field
        }
    });
    text.push_str(&quoted.join(","));
    text.push_str("\r\n");
}

/// Puts an apostrophe before text that a spreadsheet would run as a formula (OWASP, "CSV Injection").
fn as_text(text: &str) -> String {
    let is_formula = text.starts_with(['\t', '\r']) || text.trim_start().starts_with(['=', '+', '-', '@']);
    if is_formula { format!("'{text}") } else { text.to_owned() }
}

#[cfg(test)]
mod tests {
    use tiebeam_workflow::Status;

    use super::*;
    use crate::analytics::statistics::tests::instance;

    /// Fails if a caller or an endpoint could choose a formula that runs when somebody opens the export.
    #[test]
    fn text_of_users_is_no_formula() {
        let mut one = instance("-1", Status::Completed, 1_766_320_265_123);
        one.view.error = " =1+1".to_owned();
        one.resolution = Some("@a;=2".to_owned());
        let row = format_page(Format::Csv, &[one], false, true);
        assert!(row.starts_with("'-1,order,") && row.ends_with(",' =1+1,\"'@a;=2\"\r\n"), "{row}");
    }

    /// Fails if pages don't make one document, or if a comma or a quote in a value shifts the other columns.
    #[test]
    fn pages_make_one_document_in_both_formats() {
        let mut one = instance("a,\"b\"", Status::Completed, 1_766_320_265_123);
        one.view.error = "two\nlines".to_owned();
        let pages = [vec![one.clone(), one.clone()], vec![one]];
        let text = |format| format_page(format, &pages[0], true, false) + &format_page(format, &pages[1], false, true);
        let json: Vec<serde_json::Value> = serde_json::from_str(&text(Format::Json)).expect("it is JSON");
        assert_eq!((json.len(), &json[2]["duration_ms"]), (3, &1_500.into()));
        let csv = text(Format::Csv);
        let row = "\"a,\"\"b\"\"\",order,1,completed,2025-12-21T12:31:05.123Z,2025-12-21T12:31:06.623Z,1500,2,\"two\nlines\",\r\n";
        assert_eq!(csv, format!("{COLUMNS}{}", row.repeat(3)));
        assert_eq!(format_page(Format::Json, &[], true, true), "[\n]\n");
    }
}
