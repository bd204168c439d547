//! Shows the cluster's list of problems.

use std::collections::BTreeMap;

use maud::{Html, html};
use tiebeam_admin::AccessRole;
use tiebeam_api::problems::{ClusterProblem, Severity};

use crate::elements::{Tone, finding, state, time};
use crate::kinds::Kinds;

/// The number of problems that are shown at once. The others are folded.
const PROBLEMS_SHOWN: usize = 7;

/// How many of those are of one kind, so that many offline topics don't hide the node that is down.
const OF_A_KIND_SHOWN: usize = 3;

/// Lists all problems. Visitors without a role don't get their causes.
pub(crate) fn list(problems: &[ClusterProblem], role: Option<AccessRole>, kinds: &Kinds) -> Html {
    if problems.is_empty() {
        return html! { p.notice.all-clear { "No problems: all checks pass." } };
    }
    folded(problems.iter().map(|problem| (&problem.kind, row(problem, role, kinds))))
}

/// Shows the first rows of each kind, and folds the others.
pub(crate) fn folded<Kind: Ord>(rows: impl Iterator<Item = (Kind, Html)>) -> Html {
    let mut shown = Vec::new();
    let mut folded = Vec::new();
    let mut counts = BTreeMap::<Kind, usize>::new();
    for (kind, row) in rows {
        let count = counts.entry(kind).or_default();
        *count += 1;
        if *count <= OF_A_KIND_SHOWN && shown.len() < PROBLEMS_SHOWN {
            shown.push(row);
        } else {
            folded.push(row);
        }
    }

    html! {
        @for row in &shown { (row) }
        @if !folded.is_empty() {
            details.fold data-key="more-problems" {
                summary { (folded.len()) @if folded.len() == 1 { " more problem" } @else { " more problems" } }
                @for row in &folded { (row) }
            }
        }
    }
}

/// Renders the kind of a problem in the colour of its severity.
pub(crate) fn kind(problem: &ClusterProblem) -> Html {
    let (tone, words) = label(problem);
    state(tone, &words)
}

/// Returns the colour of a problem, and its kind in words.
pub(crate) fn label(problem: &ClusterProblem) -> (Tone, String) {
    match problem.severity {
        Severity::Critical => (Tone::Bad, problem.kind.replace('_', " ")),
        Severity::Warning => (Tone::Warning, problem.kind.replace('_', " ")),
        _ => (Tone::Warning, "unknown".to_owned()),
    }
}

fn row(problem: &ClusterProblem, role: Option<AccessRole>, kinds: &Kinds) -> Html {
    let details = html! {
        @if let Some(cause) = &problem.cause {
            div { @if role.is_some() { (cause) } @else { a href="sign-in" { "Sign in to see the cause." } } }
        }
        "What to do: " (problem.remedy) " · Since " (time(problem.since_ms.cast_signed()))
        @if let Some(page) = kinds.problem_link(&problem.object) { " · " a href=(page) { "Open " (problem.object.name) } }
    };
    let (tone, words) = label(problem);
    finding(tone, &words, &problem.what, details)
}

#[cfg(test)]
mod tests {
    use tiebeam_api::problems::{Area, ProblemType};

    use super::*;
    use crate::kinds::examples::kinds;

    #[test]
    fn everybody_sees_a_problem_and_only_a_role_its_cause() {
        let problem = ProblemType::warning("far_behind", "group", Area::Topics).of("orders/a/b", "<b> lags", "hurry");
        let problems = [problem.because("<secret>").since(1_766_320_265_000)];
        for role in [None, Some(AccessRole::Viewer)] {
            let html = list(&problems, role, &kinds()).into_string();
            for text in
                ["far behind", "&lt;b&gt; lags", "hurry", "2025-12-21 12:31:05", "group?topic=orders&amp;name=a"]
            {
                assert!(html.contains(text), "{text}: {html}");
            }
            assert_eq!(html.contains("&lt;secret&gt;"), role.is_some(), "{html}");
        }
    }

    #[test]
    fn only_an_empty_list_has_no_problems() {
        assert!(list(&[], None, &kinds()).into_string().contains("No problems"));
        let silent = ProblemType::unknown("node_silent", "node", Area::Nodes).of("core-2", "", "");
        let html = list(&[silent], None, &kinds()).into_string();
        assert!(html.contains(">unknown<") && !html.contains("No problems"), "{html}");
    }
}
