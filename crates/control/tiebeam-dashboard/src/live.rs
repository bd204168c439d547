//! Keeps the pages that browsers show up to date. Each page is rendered once for all browsers that show it, only while
//! there is one, and each browser is sent only the parts that changed.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures::channel::mpsc;
use futures::future::BoxFuture;
use futures::{Stream, StreamExt as _};
use tiebeam_world::lock;
use tokio::sync::watch;

/// The shortest pause between two renderings of a page.
const REFRESH_MIN: Duration = Duration::from_millis(500);

/// The longest pause between two renderings of a page.
const REFRESH_MAX: Duration = Duration::from_secs(10);

/// How many times longer the pause is than the rendering before it, so that an expensive page can't keep a node busy.
const PAUSE_FACTOR: u32 = 4;

/// How often a browser is told that its page is still up to date. The script gives up on a stream that stays silent.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(5);

/// A part of a page: the content of the element with this id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Part {
    pub(crate) id: &'static str,
    pub(crate) html: Arc<str>,
}

type Parts = Arc<[Part]>;

/// The pages that browsers show. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct LivePages(Arc<Mutex<Weak<Renderers>>>);

/// The state of one call of [`LivePages::run`]. Its future owns it, so streams end when that is dropped.
#[derive(Debug)]
struct Renderers {
    /// The newest parts of each page, by address.
    pages: Mutex<HashMap<String, watch::Sender<Option<Parts>>>>,
    start: mpsc::UnboundedSender<BoxFuture<'static, ()>>,
}

impl LivePages {
    /// Renders the pages that are watched from now on. Never ends.
    pub(crate) fn run(&self) -> impl Future<Output = ()> + use<> {
        let (start, started) = mpsc::unbounded();
        let renderers = Arc::new(Renderers { pages: Mutex::default(), start });
        *lock(&self.0) = Arc::downgrade(&renderers);
        async move {
            let _renderers = renderers;
            started.for_each_concurrent(None, std::convert::identity).await;
        }
    }

    /// Yields all parts of the page at `address`, and then those that change. `render` is used only if nobody else
    /// shows the page. If it fails, its error is a part that is added to the last ones. A page that doesn't change
    /// yields an empty list now and then, as long as it is rendered.
    pub(crate) fn watch<R, F>(&self, address: &str, render: R) -> impl Stream<Item = Vec<Part>> + use<R, F>
    where
        R: Fn() -> F + Send + 'static,
        F: Future<Output = Result<Vec<Part>, Part>> + Send + 'static,
    {
        let renderers = lock(&self.0).upgrade();
        let parts = renderers.map(|renderers| {
            let mut pages = lock(&renderers.pages);
            let page = pages.entry(address.to_owned()).or_insert_with(|| {
                let renderer = keep_rendering(Arc::downgrade(&renderers), address.to_owned(), render);
                // This fails only while the renderers stop, which ends the stream.
                let _ = renderers.start.unbounded_send(Box::pin(renderer));
                watch::Sender::new(None)
            });

            let mut parts = page.subscribe();
            parts.mark_changed();
            parts
        });

        futures::stream::unfold((parts, Parts::default()), |(parts, mut sent)| async move {
            let mut parts = parts?;
            let began = tiebeam_world::now();
            loop {
                parts.changed().await.ok()?;
                let Some(now) = parts.borrow_and_update().clone() else { continue };
                let changed = changes(&sent, &now);
                sent = now;
                if !changed.is_empty() || tiebeam_world::now().since(began) >= CONFIRM_INTERVAL {
                    return Some((changed, (Some(parts), sent)));
                }
            }
        })
    }
}

impl Renderers {
    /// Publishes new parts. Returns false, and forgets the page, if no browser shows it any more.
    fn publish(&self, address: &str, parts: &Parts) -> bool {
        let mut pages = lock(&self.pages);
        let Some(page) = pages.get(address) else { return false };
        if page.receiver_count() == 0 {
            pages.remove(address);
            return false;
        }
        page.send_replace(Some(Arc::clone(parts)));
        true
    }
}

async fn keep_rendering<F>(renderers: Weak<Renderers>, address: String, render: impl Fn() -> F)
where
    F: Future<Output = Result<Vec<Part>, Part>>,
{
    let mut last = Vec::new();
    loop {
        let began = tiebeam_world::now();
        let parts: Parts = match render().await {
            Ok(parts) => {
                last = parts;
                last.as_slice().into()
            }
            Err(error) => last.iter().cloned().chain([error]).collect(),
        };
        if !renderers.upgrade().is_some_and(|renderers| renderers.publish(&address, &parts)) {
            return;
        }
        let pause = tiebeam_world::now().since(began) * PAUSE_FACTOR;
        tiebeam_world::sleep(pause.clamp(REFRESH_MIN, REFRESH_MAX)).await;
    }
}

/// Returns the parts of `now` that differ from `before`, and empty ones for those that are gone.
fn changes(before: &[Part], now: &[Part]) -> Vec<Part> {
    let gone = before.iter().filter(|old| now.iter().all(|new| new.id != old.id));
    let gone = gone.map(|old| Part { id: old.id, html: Arc::from("") });
    now.iter().filter(|new| !before.contains(new)).cloned().chain(gone).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use futures::FutureExt;

    use super::*;

    fn start() -> (LivePages, tiebeam_world::TaskGuard) {
        let pages = LivePages::default();
        let renderers = tiebeam_world::spawn("dashboard.render", pages.run()).into_guard();
        (pages, renderers)
    }

    fn part(id: &'static str, html: &str) -> Part {
        Part { id, html: Arc::from(html) }
    }

    #[test]
    fn only_changed_parts_are_sent_and_missing_ones_are_emptied() {
        let before = [part("a", "1"), part("b", "1"), part("c", "1")];
        assert_eq!(changes(&[], &before), before);
        assert_eq!(changes(&before, &before), []);
        assert_eq!(changes(&before, &[part("a", "1"), part("b", "2")]), [part("b", "2"), part("c", "")]);
    }

    /// Fails if a page were emptied because the cluster gave no answer for a moment.
    #[tokio::test(start_paused = true)]
    async fn error_is_added_to_the_last_rendered_parts() {
        let (pages, _renderers) = start();
        let render_count = Arc::new(AtomicU32::new(0));
        let render = move || {
            let render_number = render_count.fetch_add(1, Ordering::Relaxed);
            async move { if render_number == 1 { Err(part("error", "no leader")) } else { Ok(vec![part("a", "1")]) } }
        };
        let mut page = Box::pin(pages.watch("a", render));
        assert_eq!(page.next().await, Some(vec![part("a", "1")]));
        assert_eq!(page.next().await, Some(vec![part("error", "no leader")]));
        assert_eq!(page.next().await, Some(vec![part("error", "")]));
    }

    #[tokio::test(start_paused = true)]
    async fn page_without_changes_is_confirmed_only_while_it_is_rendered() {
        let (pages, _renderers) = start();
        let mut still = Box::pin(pages.watch("still", || async { Ok(vec![part("a", "1")]) }));
        let mut stuck = Box::pin(pages.watch("stuck", std::future::pending));
        assert_eq!(still.next().await, Some(vec![part("a", "1")]));
        for expected in [None, Some(Some(Vec::new()))] {
            assert_eq!(still.next().now_or_never(), expected);
            assert_eq!(stuck.next().now_or_never(), None);
            tiebeam_world::sleep(CONFIRM_INTERVAL * 2).await;
        }
    }

    /// Fails if pages are rendered for nobody, or more than once for several browsers, or if a stream outlives the
    /// server.
    #[tokio::test(start_paused = true)]
    async fn pages_are_rendered_once_and_only_while_somebody_watches() {
        let render_count = Arc::new(AtomicU32::new(0));
        let (pages, renderers) = start();
        let watch = |address: &str| {
            let render_count = Arc::clone(&render_count);
            let render = move || {
                let render_number = render_count.fetch_add(1, Ordering::Relaxed).min(1);
                async move { Ok(vec![part("still", "same"), part("look", &render_number.to_string())]) }
            };
            Box::pin(pages.watch(address, render))
        };
        let mut first = watch("a");
        assert_eq!(first.next().await, Some(vec![part("still", "same"), part("look", "0")]));
        assert_eq!(first.next().await, Some(vec![part("look", "1")]));
        let mut second = watch("a");
        let at_once = second.next().now_or_never().flatten();
        assert_eq!(at_once, Some(vec![part("still", "same"), part("look", "1")]), "a later browser gets all parts");
        assert_eq!(second.next().now_or_never(), None, "nothing has changed");
        let before = render_count.load(Ordering::Relaxed);
        tiebeam_world::sleep(REFRESH_MIN * 10).await;
        assert!((9..=11).contains(&(render_count.load(Ordering::Relaxed) - before)), "two browsers share a renderer");

        drop((first, second));
        tiebeam_world::sleep(REFRESH_MIN * 2).await;
        let before = render_count.load(Ordering::Relaxed);
        tiebeam_world::sleep(REFRESH_MIN * 10).await;
        assert_eq!(render_count.load(Ordering::Relaxed), before);

        let mut last = watch("a");
        assert!(last.next().await.is_some());
        renderers.stop().await;
        assert_eq!(last.next().await, None, "the stream ends with the server");
        assert_eq!(watch("a").next().await, None);
        let _renderers = tiebeam_world::spawn("dashboard.render", pages.run()).into_guard();
        assert!(watch("a").next().await.is_some(), "pages are rendered again after a restart");
    }
}
