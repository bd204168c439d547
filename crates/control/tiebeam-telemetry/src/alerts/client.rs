//! Lists the alerts of the cluster, and changes its rules.

use std::path::Path;
use std::sync::Arc;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use serde_json::{Value, json};
use tiebeam_api::{AlertList, AlertRule, AlertRuleView};
use tiebeam_cluster::{Readiness, Service};
use tiebeam_declared::{Attempts, Store, StoreError, Write};
use tiebeam_kv::settings::{Setting, Settings};
use tiebeam_storage::disk::Disk;
use tiebeam_subsystem::{Context, gather};
use tiebeam_wire::ClusterVersion;

use super::error::AlertRuleError;
use super::evaluator::Evaluator;
use super::rule::{self, DISABLED, RULES, RULES_MAX, Rule, SETTINGS};
use super::stored::ALERT_RULES;
use super::tracker::Now;
use crate::samples::Samples;

type Outcome<'a, T> = BoxFuture<'a, Result<T, AlertRuleError>>;

/// The alerts of the cluster, and their rules. Cheap to clone.
///
/// Reading needs no majority. A change of a rule does; it is stored as a setting with `by` as its author, and each node
/// applies it at its next sample.
///
/// ```
/// # use tiebeam_telemetry::alerts::{AlertRule, AlertRuleError, Alerts};
/// # async fn example(alerts: &Alerts) -> Result<(), AlertRuleError> {
/// let mut rule = AlertRule::new("rate(orders_failed_total[5m]) > 1");
/// rule.for_ms = Some(120_000);
/// alerts.set_rule("OrdersFail", rule, "shop").await?;
///
/// let firing = alerts.list().await.alerts.into_iter().filter(|alert| alert.firing);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Alerts {
    pub(super) context: Context,
    pub(super) evaluator: Evaluator,
}

impl Alerts {
    /// Creates the alerts of the node that keeps `samples`.
    #[doc(hidden)]
    #[must_use]
    pub fn new(context: &Context, samples: Samples) -> Self {
        let evaluator = Evaluator::new(context.name.clone(), samples, context.events.clone());
        let local = evaluator.clone();
        context.settings.add_check(RULES, move |rule: AlertRule| {
            rule::check(&rule, &local.ranges()).map(drop).map_err(|error| error.to_string())
        });
        context.settings.set_limit(RULES, RULES_MAX);
        context.settings.add_check(DISABLED, |_: bool| Ok(()));
        let local = evaluator.clone();
        gather::serve(&context.cluster, Service::ALERTS, move |_, ()| std::future::ready(Ok(local.list())));
        Self { context: context.clone(), evaluator }
    }

    /// Continues the alerts that fired when the last run of the node with the data directory `dir` ended.
    #[doc(hidden)]
    pub fn restore(&self, disk: Arc<dyn Disk>, dir: &Path) {
        self.evaluator.restore(disk, dir, tiebeam_world::now());
    }

    /// Returns the firing and pending alerts of all nodes, and names the nodes that didn't answer in time.
    pub fn list(&self) -> BoxFuture<'_, AlertList> {
        Box::pin(async move {
            let requests = self.context.cluster.members().into_iter().map(|member| (member, ())).collect();
            let mut answers = gather::ask_each::<(), AlertList>(&self.context.cluster, Service::ALERTS, requests);

            let mut all = AlertList::default();
            while let Some(answer) = answers.next().await {
                match answer {
                    Ok((_, list)) => {
                        all.alerts.extend(list.alerts);
                        all.warnings.extend(list.warnings);
                    }
                    Err(node) => all.unanswered.push(node),
                }
            }

            all.warnings.sort();
            all.unanswered.sort_by(|a, b| a.node.cmp(&b.node));
            all.alerts.sort_by(|a, b| (!a.firing, &a.rule, &a.node).cmp(&(!b.firing, &b.rule, &b.node)));
            all
        })
    }

    /// Returns the rules that apply to this node, in order of name.
    #[must_use]
    pub fn rules(&self) -> Vec<AlertRuleView> {
        self.current_rules().into_iter().map(|rule| self.describe(rule)).collect()
    }

    /// Adds or replaces a rule. Under the name of a built-in rule, the fields that `rule` lacks keep their built-in
    /// values. A disabled rule stays disabled.
    ///
    /// # Errors
    /// Returns [`AlertRuleError::Invalid`] and [`AlertRuleError::TooMany`], or an error of storing.
    pub fn set_rule<'a>(&'a self, name: &'a str, rule: AlertRule, by: &'a str) -> Outcome<'a, AlertRuleView> {
        Box::pin(async move {
            let value = json!(rule);
            let mut rule = Rule::new(name, Some(rule), &self.evaluator.ranges());
            if let Err(error) = &rule.condition {
                return Err(AlertRuleError::Invalid { name: name.to_owned(), reason: error.to_string() });
            }
            rule.view.disabled = self.is_disabled(name).await?;
            self.store_rule(name, Some(value), by).await?;
            Ok(self.describe(rule))
        })
    }

    /// Deletes a user's rule, or undoes the changes of a built-in one.
    ///
    /// # Errors
    /// Returns [`AlertRuleError::NotFound`] and [`AlertRuleError::BuiltIn`], or an error of storing.
    pub fn delete_rule<'a>(&'a self, name: &'a str, by: &'a str) -> Outcome<'a, ()> {
        Box::pin(async move {
            if !rule::is_built_in(name) {
                // A later rule of the same name must not start disabled.
                self.enable_rule(name, by).await?;
            } else if !self.is_stored(name).await? {
                return Err(AlertRuleError::BuiltIn(name.to_owned()));
            }
            self.store_rule(name, None, by).await
        })
    }

    /// Disables a rule, which resolves its alerts.
    ///
    /// # Errors
    /// Returns [`AlertRuleError::NotFound`], or an error of storing.
    pub fn disable_rule<'a>(&'a self, name: &'a str, by: &'a str) -> Outcome<'a, ()> {
        Box::pin(async move {
            self.require_rule(name).await?;
            self.store_disabled(name, Some(Value::Bool(true)), by).await
        })
    }

    /// Enables a rule. It does nothing if the rule isn't disabled.
    ///
    /// # Errors
    /// Returns [`AlertRuleError::NotFound`], or an error of storing.
    pub fn enable_rule<'a>(&'a self, name: &'a str, by: &'a str) -> Outcome<'a, ()> {
        Box::pin(async move {
            self.require_rule(name).await?;
            if self.is_disabled(name).await? { self.store_disabled(name, None, by).await } else { Ok(()) }
        })
    }

    /// Evaluates the rules after each sample.
    pub(super) async fn run(self) {
        let mut sampled = self.evaluator.samples.subscribe();
        while sampled.changed().await.is_ok() {
            let now = Now { instant: tiebeam_world::now(), wall_ms: self.context.cluster.clock().now_ms() };
            let alerts = self.clone();
            let evaluated = tiebeam_world::blocking(move || alerts.evaluator.evaluate(alerts.rules_to_evaluate(), now));
            if let Err(error) = evaluated.await {
                tracing::warn!(%error, "alert rules were not evaluated for one sample");
            }
        }
    }

    fn rules_to_evaluate(&self) -> Vec<Rule> {
        let mut rules = self.current_rules();
        // A voter of an earlier release has no list of problems.
        if self.context.cluster.version() >= ClusterVersion::V4 && !self.is_first_voter() {
            rules.iter_mut().for_each(Rule::leave_to_another_voter);
        }
        rules
    }

    /// Returns whether this node has the lowest id among the voters that it reaches. Those that are ready come first.
    fn is_first_voter(&self) -> bool {
        let Context { cluster, layout, .. } = &self.context;
        let layout = layout.layout();
        let voters = cluster.members().into_iter().filter(|member| member.live && layout.voters.contains(&member.node));
        let first = voters.min_by_key(|voter| (voter.info.readiness != Readiness::Ready, voter.node));
        first.is_none_or(|voter| voter.node == cluster.node())
    }

    pub(super) fn current_rules(&self) -> Vec<Rule> {
        Rule::all(&self.context.settings.list(SETTINGS), &self.evaluator.ranges())
    }

    fn describe(&self, mut rule: Rule) -> AlertRuleView {
        rule.view.absent_metrics = self.evaluator.absent_metrics(&rule);
        rule.view.error = rule.condition.err().map(|error| error.to_string());
        rule.view
    }

    async fn require_rule(&self, name: &str) -> Result<(), AlertRuleError> {
        let exists = rule::is_built_in(name) || self.is_stored(name).await?;
        if exists { Ok(()) } else { Err(AlertRuleError::NotFound(name.to_owned())) }
    }

    pub(super) async fn is_stored(&self, name: &str) -> Result<bool, AlertRuleError> {
        Ok(self.store().read(name).await?.exists())
    }

    pub(super) async fn is_disabled(&self, name: &str) -> Result<bool, AlertRuleError> {
        let setting = self.settings().find(None, &format!("{DISABLED}/{name}")).await?;
        Ok(setting.and_then(|setting| setting.value).is_some_and(|value| value != false))
    }

    async fn store_disabled(&self, name: &str, value: Option<Value>, by: &str) -> Result<(), AlertRuleError> {
        let store = self.store();
        store.check_version().await?;
        self.settings().set(None, &format!("{DISABLED}/{name}"), value, by).await?;
        let entry = store.read(name).await?;
        if entry.exists() {
            // After a conflict, the later change has named its own author.
            store.commit(Write::keep(&entry).by(store.author(by))).await?;
        }
        Ok(())
    }

    /// Stores the next version of a rule's setting. With none as `value`, removes the rule.
    async fn store_rule(&self, name: &str, value: Option<Value>, by: &str) -> Result<(), AlertRuleError> {
        let store = self.store();
        store.check_version().await?;

        let mut attempts = Attempts::new(&ALERT_RULES, name);
        loop {
            let entry = store.read(name).await?;
            if entry.is_unreadable() && value.is_some() {
                return Err(StoreError::unreadable(&ALERT_RULES, name).into());
            }
            if let Ok(Some(stored)) = entry.decode::<Setting>()
                && stored.value == value
            {
                // Another node may have stored it so recently that this one doesn't list it yet.
                self.settings().apply_committed(stored, entry.revision());
                return Ok(());
            }

            let author = store.author(by);
            let path = format!("{RULES}/{name}");
            let next =
                Setting { path, node: None, version: 0, value: value.clone(), by: by.to_owned(), at_ms: author.at_ms };
            // A key that holds no setting has no version that its history could keep.
            let is_no_setting = entry.is_unreadable() && serde_json::from_slice::<Setting>(entry.value()).is_err();
            let write = if is_no_setting {
                Write::delete(&entry)
            } else {
                let (record, rest) = self.settings().prepare(next.clone()).await?;
                Write::put(&entry, record).by(author).only_if(rest.compare).with_ops(rest.then)
            };

            if let Some(revision) = store.commit(write).await? {
                self.settings().apply_committed(next, revision);
                return Ok(());
            }
            attempts.back_off().await?;
        }
    }

    pub(super) fn store(&self) -> Store {
        self.context.store(&ALERT_RULES)
    }

    fn settings(&self) -> Settings {
        Settings::new(self.context.kv.clone(), &*self.context.name)
    }
}
