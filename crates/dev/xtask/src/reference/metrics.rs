//! Generates `metrics.md` from the calls that write metrics. A metric's description is its help text.
//!
//! A test of `tiebeam-node` compares the page with the metrics of a running node.

mod reader;

use std::collections::BTreeMap;

use anyhow::ensure;

use self::reader::{Found, Mention};
use super::Sources;
use super::declarations::{ensure_no_errors, parse_product};
use super::layout::{self, Row};

const LAYOUT: &str = "crates/dev/xtask/src/reference/metrics.md.in";
const COLUMNS: [&str; 3] = ["Metric and labels", "Type", "Meaning"];

/// Sources that write no metrics of a node: the methods of `Scrape` themselves, and the Kubernetes operator.
const SKIPPED: [&str; 2] = ["crates/foundation/tiebeam-metrics/src/scrape.rs", "crates/deploy/tiebeam-operator/"];

pub(super) fn render(sources: &Sources<'_>) -> anyhow::Result<String> {
    let mut found = Found::default();
    for (path, file) in parse_product(sources.tree, &["\"tiebeam_", "counter", "gauge", "histogram"])? {
        if !SKIPPED.iter().any(|skipped| path.starts_with(skipped)) {
            reader::read(path, &file, &mut found);
        }
    }

    let mut errors = found.errors;
    let mut metrics = BTreeMap::new();
    for mention in found.mentions {
        if let Some(metric) = metrics.get_mut(&mention.name) {
            errors.extend(merge(metric, mention).err().map(|error| error.to_string()));
        } else {
            metrics.insert(mention.name.clone(), mention);
        }
    }

    // This finds a metric that is written in a way that the reader doesn't know, and a query with an outdated name.
    for (name, location) in found.names.iter().filter(|(name, _)| !metrics.contains_key(name)) {
        errors.push(format!("{location}: found no call that writes the metric {name}"));
    }

    let mut rows = Vec::new();
    for Mention { name, metric_type, help, labels, location } in metrics.into_values() {
        let Some(help) = help.filter(|help| !help.is_empty()) else {
            errors.push(format!("{location}: the metric {name} needs a help text"));
            continue;
        };

        let labels = if labels.is_empty() { String::new() } else { format!("{{{}}}", labels.join(",")) };
        let cells = vec![format!("`{name}{labels}`"), metric_type.to_owned(), help];
        rows.push(Row { key: name, cells, location });
    }

    ensure_no_errors(&errors)?;
    layout::fill(sources.tree, LAYOUT, &COLUMNS, rows)
}

/// Adds what another call says about the same metric. A call may leave out the help or the labels.
fn merge(metric: &mut Mention, other: Mention) -> anyhow::Result<()> {
    let is_same_help = metric.help.is_none() || other.help.is_none() || metric.help == other.help;
    let are_same_labels = metric.labels.is_empty() || other.labels.is_empty() || metric.labels == other.labels;
    ensure!(
        metric.metric_type == other.metric_type && is_same_help && are_same_labels,
        "{}: the metric {} has another type, help or labels in {}",
        other.location,
        other.name,
        metric.location
    );

    if metric.help.is_none() {
        metric.help = other.help;
    }
    if metric.labels.is_empty() {
        metric.labels = other.labels;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::Tree;

    /// Returns the rows of the table, or the lines of the error.
    fn render_body(body: &str) -> Vec<String> {
        let source = format!("const HELP: &str = \"Constant.\"; fn measure(parameter: &str) {{ {body} }}");
        let tree = Tree::of(&[("crates/a/src/lib.rs", &source), (LAYOUT, "{{ tiebeam_ }}")]);
        match render(&Sources { tree: &tree, program: Path::new("") }) {
            Ok(page) => page.lines().skip(2).map(str::to_owned).collect(),
            Err(error) => error.to_string().lines().map(str::to_owned).collect(),
        }
    }

    #[test]
    fn texts_are_followed_through_constants_and_variables() {
        let body = r#"
            let help = "First.";
            scrape.counter("tiebeam_a_total", help, 1);
            let help = "Second.";
            { let help = "Inner."; }
            let labels = ["topic", "group"];
            scrape.gauges("tiebeam_b", help, labels, rows);
            scrape.histogram("tiebeam_c_seconds", HELP, &times);
            shared.counter("visits");"#;
        let expected = [
            "| `tiebeam_a_total` | counter | First. |",
            "| `tiebeam_b{topic,group}` | gauge | Second. |",
            "| `tiebeam_c_seconds` | histogram | Constant. |",
        ];
        assert_eq!(render_body(body), expected);
    }

    #[test]
    fn texts_are_followed_through_closures_and_loops() {
        let body = r#"
            let labels = ["cache"];
            let mut write = |name: &str, help| scrape.gauges(name, help, labels, rows);
            let labels = ["later"];
            write("tiebeam_a", "A.");
            for (name, help, read) in [("tiebeam_b", "B.", b), ("tiebeam_c", "C.", c)] {
                scrape.counters(name, help, labels, read());
            }"#;
        let expected = [
            "| `tiebeam_a{cache}` | gauge | A. |",
            "| `tiebeam_b{later}` | counter | B. |",
            "| `tiebeam_c{later}` | counter | C. |",
        ];
        assert_eq!(render_body(body), expected);
    }

    #[test]
    fn macros_take_their_help_from_a_description() {
        let body = r#"
            let register = |name| gauge!(name, "pool" => pool.to_owned());
            ["tiebeam_a"].map(register);
            metrics::describe_gauge!("tiebeam_a", "A.");"#;
        assert_eq!(render_body(body), ["| `tiebeam_a{pool}` | gauge | A. |"]);
    }

    #[test]
    fn unreadable_conflicting_missed_and_undescribed_metrics_are_errors() {
        let body = r#"scrape.gauge(parameter, "Help.", 1);
            scrape.gauge("tiebeam_a", "One.", 1);
            scrape.gauge("tiebeam_a", "Another.", 1);
            write_elsewhere("tiebeam_b_total", "Help.");
            scrape.gauge("tiebeam_c", "", 1);
            counter!("tiebeam_d_total").increment(1);"#;
        let expected = [
            "crates/a/src/lib.rs:1: give a metric's name, help and labels as string literals",
            "crates/a/src/lib.rs:3: the metric tiebeam_a has another type, help or labels in crates/a/src/lib.rs:2",
            "crates/a/src/lib.rs:4: found no call that writes the metric tiebeam_b_total",
            "crates/a/src/lib.rs:5: the metric tiebeam_c needs a help text",
            "crates/a/src/lib.rs:6: the metric tiebeam_d_total needs a help text",
        ];
        assert_eq!(render_body(body), expected);
    }
}
