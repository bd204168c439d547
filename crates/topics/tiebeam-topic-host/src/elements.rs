//! Elements of the dashboard that lead to topics, also for the pages of other subsystems.

use maud::{Html, html};
use tiebeam_dashboard::elements::{count, unknown};
use tiebeam_dashboard::link;

/// Renders a number of dead letters, linked to their topic if there are any.
pub fn dead_letters(letters: Option<u64>, topic: &str) -> Html {
    match letters {
        Some(letters @ 1..) => html! { a href=(link("topic", &[("name", topic)])) { (count(letters)) } },
        _ => letters.map_or_else(unknown, count),
    }
}

/// Links to a topic.
pub fn topic_link(topic: &str) -> Html {
    html! { a href=(link("topic", &[("name", topic)])) { (topic) } }
}
