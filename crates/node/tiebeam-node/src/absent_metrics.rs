//! Writes the metrics of topics and workflows that each node has, also in a program without the feature `durable`.

use tiebeam_metrics::Scrape;

const STATES: [&str; 6] = ["running", "completed", "compensated", "failed", "cancelled", "stuck"];

/// Writes what a node that leads no partitions and no workflows has: families without series, and zeros.
pub(crate) fn measure(scrape: &mut Scrape) {
    measure_topics(scrape);
    measure_workflows(scrape);
}

fn measure_topics(scrape: &mut Scrape) {
    let families = [
        ("tiebeam_topics_end_offset", "Offset of the next record, on leaders."),
        ("tiebeam_topics_duplicate_batches", "Batches received again and not stored again."),
        ("tiebeam_topics_lag_records", "Records after the consumer's offset that it hasn't finished."),
        ("tiebeam_health_unread_records", "Records in the partitions in which the consumer has never committed."),
    ];
    let no_rows: [([&str; 0], u64); 0] = [];
    for (name, help) in families {
        scrape.gauges(name, help, [], no_rows);
    }
}

fn measure_workflows(scrape: &mut Scrape) {
    let help = "Instances that are `running`, `completed`, `compensated`, `failed`, `cancelled` or `stuck`.";
    scrape.gauges("tiebeam_workflow_instances", help, ["state"], STATES.map(|state| ([state], 0_u64)));

    let help = "Retried attempts of workflow steps.";
    scrape.gauge("tiebeam_workflow_retries", help, 0_u64);

    let help = "Unfinished workflow instances whose journal is more than half full.";
    scrape.gauge("tiebeam_workflow_large_journals", help, 0_u64);
}

#[cfg(all(test, feature = "durable"))]
mod tests {
    use tiebeam_testkit::{Site, scrape_metrics, start_single};

    use super::*;

    /// Fails if a subsystem changes the name, the help or the type of one of these metrics.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn each_line_is_one_that_the_subsystems_write() {
        let (node, _dir) = start_single(Site::new(), "").await;
        let real = scrape_metrics(node.http());
        node.stop().await;

        let mut scrape = Scrape::default();
        measure(&mut scrape);
        for line in scrape.into_text().lines() {
            assert!(real.lines().any(|found| found == line), "no {line} in\n{real}");
        }
    }

    #[test]
    fn families_of_topics_and_workflows_are_written() {
        let mut scrape = Scrape::default();
        measure(&mut scrape);

        let names: Vec<_> = scrape.into_families().into_iter().map(|family| family.name).collect();
        let expected = [
            "tiebeam_topics_end_offset",
            "tiebeam_topics_duplicate_batches",
            "tiebeam_topics_lag_records",
            "tiebeam_health_unread_records",
            "tiebeam_workflow_instances",
            "tiebeam_workflow_retries",
            "tiebeam_workflow_large_journals",
        ];
        assert_eq!(names, expected);
    }
}
