//! Tests what the commands say about records that were deleted unread.

use tiebeam_node::wire::Role;
use tiebeam_testkit::{Site, poll_until};

use crate::topics::topic_with;

#[test]
fn all_readers_report_their_lost_records_in_the_same_words() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let _node = site.start(&file.text());
    let run = |command: &str| file.run_ok(&command.split(' ').collect::<Vec<_>>());
    // The setting needs the same cluster version as the reports.
    file.until_ok(&["topic", "create", "copy", "--set", "retention.readers=*"]);
    // Neither route ever runs, and the first one has no offsets, since it is older than its source.
    for start in ["beginning", "end"] {
        let route =
            format!("name = '{start}'\nstart = '{start}'\nfrom.topic = 'orders'\nto.topic = 'copy'\npaused = true");
        std::fs::write(site.path("route.toml"), route).unwrap();
        file.run_ok(&["route", "apply", site.path("route.toml").to_str().unwrap()]);
        run("topic create orders --partitions 1");
    }
    run("queue create orders jobs");
    assert_eq!(topic_with(&file, &["produce", "orders"], b"1\n2\n3\n").0, 0);
    assert_eq!(topic_with(&file, &["consume", "orders", "--from", "0", "--filter", "$ > 2"], b""), (0, "3\n".into()));
    run("topic alter orders --set retention.ms=0");

    let line = "lost records: 3 deleted unread in partition 0 of orders, at offsets 0 to 2\n";
    for status in [
        "queue describe orders jobs",
        "route show beginning",
        "route show end",
        "group describe orders tiebeam.route.end",
    ] {
        poll_until(|| run(status), |printed| printed.contains(line));
    }
    for list in ["queue list", "route list", "group list"] {
        assert!(run(list).contains("0 (3 lost)"), "{list}");
    }
    assert_eq!(topic_with(&file, &["consume", "orders", "--from", "0"], b""), (0, format!("warning: {line}")));
    assert_eq!(topic_with(&file, &["consume", "orders"], b""), (0, String::new()));

    let owners = [
        ("route.end.dead-letter", "route show end"),
        ("orders.jobs.dead-letter", "queue describe orders jobs"),
        ("orders.tiebeam.route.end.dead-letter", "group describe orders tiebeam.route.end"),
    ];
    for (letters, _) in owners {
        // The queue may have created its own.
        if file.tiebeam(&["topic", "describe", letters]).0 != 0 {
            run(&format!("topic create {letters} --partitions 1"));
        }
        assert_eq!(topic_with(&file, &["produce", letters], b"1\n").0, 0);
        run(&format!("topic alter {letters} --set retention.ms=0"));
    }
    for (letters, status) in owners {
        let line = format!("lost records: 1 deleted unread in partition 0 of {letters}, at offsets 0\n");
        poll_until(|| run(status), |printed| printed.contains(&line));
    }
}
