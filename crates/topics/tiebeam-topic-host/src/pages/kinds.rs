//! Declares how the other pages of the dashboard show topics, consumer groups and queues.

use tiebeam_dashboard::{Pages, ResourceKind, link};

use super::topics::DEAD_LETTERS;

const TOPICS: ResourceKind =
    ResourceKind::new("topics").with_link(|name| Some(link("topic", &[("name", name)]))).always_listed().rounded();

const GROUPS: ResourceKind = ResourceKind::new("groups")
    .with_link(|name| reader_link("group", name))
    .with_noun("consumer group")
    .with_problems_of("reader")
    .reading("topics");

const QUEUES: ResourceKind = ResourceKind::new("queues")
    .with_link(|name| reader_link("queue", name))
    .with_problems_of("reader")
    .reading("topics");

pub(super) fn declarations() -> Pages {
    Pages::default()
        .with_kinds(&[TOPICS, GROUPS, QUEUES])
        .with_unlisted_suffix(DEAD_LETTERS)
        // Topics refer to schemas also in a program without the schema registry.
        .with_hidden_kinds(&["schemas"])
        .with_problem_link("reader", link_to_topic_of)
        .with_problem_link("pipeline", |_| Some(link("pipelines", &[])))
}

/// Links to the page of the consumer group or queue `TOPIC/NAME`.
fn reader_link(page: &str, reader: &str) -> Option<String> {
    let (topic, name) = reader.split_once('/')?;
    Some(link(page, &[("topic", topic), ("name", name)]))
}

fn link_to_topic_of(reader: &str) -> Option<String> {
    let (topic, _) = reader.split_once('/')?;
    Some(link("topic", &[("name", topic)]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_of_a_reader_is_split_at_its_first_slash() {
        let html = GROUPS.name_link("orders/a/b").into_string();
        assert_eq!(html, r#"<a href="group?topic=orders&amp;name=a/b">orders/a/b</a>"#);
        assert_eq!(QUEUES.name_link("orders").into_string(), "orders");
    }
}
