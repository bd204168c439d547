//! Uses the keys and the dashboard as a client does, which the checks inside the nodes can't.

use std::time::Duration;

use anyhow::Result;
use http::{Request, Response, StatusCode};
use tiebeam_api::ProblemDetails;
use tiebeam_api::operations::{GetCaller, GetKey, GrantLease, PutKey, RevokeLease};

use super::finding::{Finding, Severity};
use crate::http::Node;

/// How long four changes and a read of a key may take, each of which waits for the disks of a majority.
const KEYS_TIME_MAX: Duration = Duration::from_secs(1);

/// Writes a key, reads it and deletes it. Its lease ends soon if this command is interrupted.
pub(super) fn keys(node: &Node) -> Result<Finding> {
    // Without a majority, a write would only wait for its timeout.
    if node.cluster_health()?.groups.iter().any(|group| group.name == "meta" && group.has_lost_majority()) {
        let hint = "tiebeam qa --section groups names the nodes to start";
        return Ok(Finding::new(Severity::Problem, "the keys are offline", hint));
    }
    // Nodes of an earlier release don't have this route.
    if node.send(GetCaller::new()).is_ok_and(|caller| caller.role == "viewer") {
        let what = "not checked: a viewer may not write keys";
        return Ok(Finding::new(Severity::Warning, what, "use the token of an operator"));
    }

    let began = tiebeam_world::now();
    let lease = node.send(GrantLease::new(10_000))?.lease;
    let key = format!("tiebeam-qa/{lease}");
    node.send(PutKey::new(&key, "qa").lease(lease))?;
    let read = node.send(GetKey::new(key))?;
    node.send(RevokeLease::new(lease))?;
    let took = tiebeam_world::now().since(began);

    Ok(if read.value.as_deref() != Some("qa") {
        Finding::new(Severity::Problem, "a key was written, and read with another value", "report this as a bug")
    } else if took > KEYS_TIME_MAX {
        let what = format!("writing, reading and deleting a key took {} ms", took.as_millis());
        let hint = "the cores are far away, or their disks are slow; tiebeam_storage_sync_seconds tells which";
        Finding::new(Severity::Warning, what, hint)
    } else {
        Finding::good(format!("a key was written, read and deleted in {} ms", took.as_millis()))
    })
}

/// Loads the first page. Returns nothing if it is complete.
pub(super) fn dashboard(node: &Node) -> Result<Option<Finding>> {
    Ok(check_page(&node.request(Request::get("/").body(bytes::Bytes::new())?)?))
}

fn check_page(page: &Response<Vec<u8>>) -> Option<Finding> {
    if page.status() == StatusCode::NOT_FOUND && serde_json::from_slice::<ProblemDetails>(page.body()).is_ok() {
        return Some(Finding::good("this node's program has no dashboard"));
    }
    if page.status().is_success() && String::from_utf8_lossy(page.body()).contains("</html>") {
        return None;
    }
    Some(Finding::new(Severity::Problem, "the first page isn't complete", "look for a reverse proxy that changes it"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn program_without_a_dashboard_is_no_problem_but_a_proxy_that_loses_the_page_is() {
        let severity = |status: u16, body: &str| {
            let page = Response::builder().status(status).body(body.as_bytes().to_vec()).unwrap();
            check_page(&page).map(|finding| finding.severity)
        };
        let of_node = r#"{"type": "about:blank", "title": "", "status": 404, "detail": "", "error": ""}"#;
        assert_eq!(severity(200, "<html></html>"), None);
        assert_eq!(severity(404, of_node), Some(Severity::Good));
        assert_eq!(severity(404, "<html></html>"), Some(Severity::Problem));
        assert_eq!(severity(200, "<html>"), Some(Severity::Problem));
    }
}
