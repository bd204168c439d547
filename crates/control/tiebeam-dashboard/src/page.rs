//! Declares pages: their names, who may use them, their forms and their entries in the navigation.

use std::fmt;
use std::sync::{Arc, OnceLock};

use futures::future::BoxFuture;
use maud::Html;
use tiebeam_admin::Access;
use tiebeam_api::ChaosView;

use crate::address::Address;
use crate::assets::Assets;
use crate::component::Component;
use crate::context::Context;
use crate::form::{Done, Fields};
use crate::kinds::Kinds;
use crate::overview::RenderOverview;
use crate::page_error::PageError;
use crate::report::OpenRecordsSource;
use crate::resource_kind::{LinkByName, ResourceKind};
use crate::sample::Recorder;
use crate::view::View;

type Outcome<'a, T> = BoxFuture<'a, Result<T, PageError>>;
type Render = dyn for<'a> Fn(&'a Context, &'a Address) -> Outcome<'a, View> + Send + Sync;
type Components = dyn for<'a> Fn(&'a Context) -> Outcome<'a, Vec<Component>> + Send + Sync;
type Submit = dyn for<'a> Fn(&'a Context, &'a Address, &'a Fields) -> Outcome<'a, Done> + Send + Sync;

/// A group of entries in the navigation. Within a group, entries are in the order in which their pages were added.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Group {
    /// The nodes, and what runs on them.
    Nodes,
    /// Applications, and their deployments and models.
    Applications,
    /// Metrics, alerts and events.
    Monitoring,
    /// Topics, and what reads and writes them.
    Messaging,
    /// Other stored data.
    Data,
    /// Workflows.
    Workflows,
    /// Tools for operators.
    Tools,
}

impl Group {
    pub(crate) const fn heading(self) -> &'static str {
        match self {
            Self::Nodes => "Nodes",
            Self::Applications => "Applications",
            Self::Monitoring => "Monitoring",
            Self::Messaging => "Messaging",
            Self::Data => "Data",
            Self::Workflows => "Workflows",
            Self::Tools => "Administration",
        }
    }
}

/// An entry in the navigation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry {
    pub(crate) page: &'static str,
    pub(crate) group: Group,
    pub(crate) title: &'static str,
    pub(crate) shortcut: Option<char>,
}

/// A page of the dashboard. Cheap to clone.
#[derive(Clone)]
pub struct Page {
    pub(crate) name: &'static str,
    pub(crate) access: Access,
    pub(crate) render: Arc<Render>,
    pub(crate) form: Option<(Access, Arc<Submit>)>,
    pub(crate) components: Option<Arc<Components>>,
    entry: Option<Entry>,
}

impl fmt::Debug for Page {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Page").field("name", &self.name).field("access", &self.access).finish_non_exhaustive()
    }
}

impl Page {
    /// Declares the page `/NAME`, whose name has no slash. `render` must not change anything: it is called again while
    /// a browser shows the page, and other sites may link to the page.
    pub fn new(
        name: &'static str,
        access: Access,
        render: impl for<'a> Fn(&'a Context, &'a Address) -> Outcome<'a, View> + Send + Sync + 'static,
    ) -> Self {
        Self { name, access, render: Arc::new(render), form: None, components: None, entry: None }
    }

    /// As [`Page::new`], for a function that gets its own clone of `state` each time.
    pub fn with_state<S: Clone + Send + Sync + 'static>(
        name: &'static str,
        access: Access,
        state: &S,
        render: impl for<'a> Fn(S, &'a Context, &'a Address) -> Outcome<'a, View> + Send + Sync + 'static,
    ) -> Self {
        let state = state.clone();
        Self::new(name, access, move |context, address| render(state.clone(), context, address))
    }

    /// Handles the forms that are posted to the page.
    #[must_use]
    pub fn on_submit(
        self,
        access: Access,
        submit: impl for<'a> Fn(&'a Context, &'a Address, &'a Fields) -> Outcome<'a, Done> + Send + Sync + 'static,
    ) -> Self {
        Self { form: Some((access, Arc::new(submit))), ..self }
    }

    /// As [`Page::on_submit`], for a function that gets its own clone of `state` each time.
    #[must_use]
    pub fn on_submit_with_state<S: Clone + Send + Sync + 'static>(
        self,
        access: Access,
        state: &S,
        submit: impl for<'a> Fn(S, &'a Context, &'a Address, &'a Fields) -> Outcome<'a, Done> + Send + Sync + 'static,
    ) -> Self {
        let state = state.clone();
        self.on_submit(access, move |context, address, fields| submit(state.clone(), context, address, fields))
    }

    /// Adds the resources that this page lists to the drawing of the application.
    #[must_use]
    pub fn in_application(
        self,
        components: impl for<'a> Fn(&'a Context) -> Outcome<'a, Vec<Component>> + Send + Sync + 'static,
    ) -> Self {
        Self { components: Some(Arc::new(components)), ..self }
    }

    /// Lists the page in the navigation. `shortcut` is the letter that opens it after `g`.
    #[must_use]
    pub fn in_navigation(self, group: Group, title: &'static str, shortcut: Option<char>) -> Self {
        Self { entry: Some(Entry { page: self.name, group, title, shortcut }), ..self }
    }
}

/// A subsystem's part of the page of chaos mode.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ChaosPart {
    pub(crate) id: &'static str,
    pub(crate) render: fn(&ChaosView) -> Html,
}

/// Some pages, such as those of a subsystem. The default has none.
#[derive(Clone, Debug, Default)]
pub struct Pages {
    pages: Vec<Page>,
    notices: Vec<(&'static str, &'static str)>,
    pub(crate) kinds: Kinds,
    pub(crate) recorders: Vec<Recorder>,
    pub(crate) open_records: Option<Arc<dyn OpenRecordsSource>>,
    pub(crate) overviews: Vec<RenderOverview>,
    pub(crate) chaos_parts: Vec<ChaosPart>,
    scripts: Vec<&'static str>,
    /// Made of `scripts` at its first use.
    assets: OnceLock<Assets>,
}

impl FromIterator<Page> for Pages {
    fn from_iter<I: IntoIterator<Item = Page>>(pages: I) -> Self {
        Self { pages: pages.into_iter().collect(), ..Self::default() }
    }
}

impl Pages {
    /// Adds the notices that pages show after a change: the key that [`Done`] names, and a sentence.
    #[must_use]
    pub fn with_notices(mut self, notices: &[(&'static str, &'static str)]) -> Self {
        self.notices.extend(notices);
        self
    }

    /// Declares the kinds of resources that these pages show.
    #[must_use]
    pub fn with_kinds(mut self, kinds: &[ResourceKind]) -> Self {
        self.kinds.resources.extend(kinds);
        self
    }

    /// Links the problems whose object has the kind `object_kind`. Default: the link of its [`ResourceKind`], if any.
    #[must_use]
    pub fn with_problem_link(mut self, object_kind: &'static str, link: LinkByName) -> Self {
        self.kinds.problem_links.push((object_kind, link));
        self
    }

    /// Keeps kinds through which no data flows out of the drawing of the application. A subsystem that refers to such
    /// a kind hides it too, if the program may lack the kind's own subsystem.
    #[must_use]
    pub fn with_hidden_kinds(mut self, kinds: &[&'static str]) -> Self {
        self.kinds.hidden.extend(kinds);
        self
    }

    /// Exempts the names that end in `suffix` from [`ResourceKind::always_listed`].
    #[must_use]
    pub fn with_unlisted_suffix(mut self, suffix: &'static str) -> Self {
        self.kinds.unlisted_suffixes.push(suffix);
        self
    }

    /// Adds figures to each sample of the [`History`](crate::history::History), for charts and rates.
    #[must_use]
    pub fn with_recorder(mut self, recorder: Recorder) -> Self {
        self.recorders.push(recorder);
        self
    }

    /// Lets each [`Report`](crate::report::Report) have the lags of consumer groups with a waiting record.
    #[must_use]
    pub fn with_open_records(self, source: Arc<dyn OpenRecordsSource>) -> Self {
        Self { open_records: Some(source), ..self }
    }

    /// Adds tiles and charts to the first page, after those that were added before.
    #[must_use]
    pub fn with_overview(mut self, render: RenderOverview) -> Self {
        self.overviews.push(render);
        self
    }

    /// Adds the part `id` to the page of chaos mode, to show the effects of its faults.
    #[must_use]
    pub fn with_chaos_part(mut self, id: &'static str, render: fn(&ChaosView) -> Html) -> Self {
        self.chaos_parts.push(ChaosPart { id, render });
        self
    }

    /// Appends JavaScript to the script of all pages, with which it shares one scope.
    #[must_use]
    pub fn with_script(mut self, script: &'static str) -> Self {
        self.scripts.push(script);
        Self { assets: OnceLock::new(), ..self }
    }

    /// Adds other pages after these.
    #[must_use]
    pub fn merge(mut self, other: Self) -> Self {
        self.pages.extend(other.pages);
        self.kinds.extend(other.kinds);
        self.recorders.extend(other.recorders);
        self.open_records = self.open_records.or(other.open_records);
        self.overviews.extend(other.overviews);
        self.chaos_parts.extend(other.chaos_parts);
        other.scripts.into_iter().fold(self, Self::with_script).with_notices(&other.notices)
    }

    /// Panics unless each page needs a viewer and each form an operator. For tests.
    #[doc(hidden)]
    pub fn assert_usual_access(&self) {
        for page in self.iter() {
            assert_eq!(page.access, Access::VIEWER, "{}", page.name);
            if let Some((access, _)) = page.form {
                assert_eq!(access, Access::OPERATOR, "{}", page.name);
            }
        }
    }

    pub(crate) fn assets(&self) -> &Assets {
        self.assets.get_or_init(|| Assets::new(&self.scripts))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Page> {
        self.pages.iter()
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Page> {
        self.iter().find(|page| page.name == name)
    }

    pub(crate) fn notice(&self, key: &str) -> Option<&'static str> {
        self.notices.iter().find(|(known, _)| *known == key).map(|(_, notice)| *notice)
    }

    /// Returns the entries of the navigation in their order.
    pub(crate) fn navigation(&self) -> Vec<Entry> {
        let mut entries: Vec<Entry> = self.iter().filter_map(|page| page.entry).collect();
        entries.sort_by_key(|entry| entry.group);
        entries
    }

    /// Describes a name, shortcut, notice or kind that is declared twice.
    pub(crate) fn duplicate(&self) -> Option<String> {
        let names = self.iter().map(|page| format!("page {:?}", page.name));
        let shortcuts = self.iter().filter_map(|page| Some(format!("shortcut {:?}", page.entry?.shortcut?)));
        let notices = self.notices.iter().map(|(key, _)| format!("notice {key:?}"));
        let kinds = self.kinds.resources.iter().map(|kind| format!("kind {:?}", kind.plural));
        let mut seen = std::collections::BTreeSet::new();
        names.chain(shortcuts).chain(notices).chain(kinds).find(|declared| !seen.insert(declared.clone()))
    }
}
