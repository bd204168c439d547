//! Alert rules in the files of an application.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tiebeam_admin::{Call, Problem};
use tiebeam_api::AlertRule;
use tiebeam_api::declared::{AlertRuleSpec, AppliedResource};
use tiebeam_api::deployment::TimeSpan;
use tiebeam_declared::provider::{Draft, KindInfo, Outcome, Provider, Specs, parse};
use tiebeam_kv::settings::Setting;

use super::client::Alerts;
use super::rule::{DISABLED, Rule, is_built_in};

pub(super) struct RuleProvider(pub(super) Alerts);

impl Provider for RuleProvider {
    fn kind(&self) -> KindInfo {
        KindInfo::new::<AlertRuleSpec>("alert-rules").changed_by_operators()
    }

    fn list(&self) -> Outcome<'_, Specs> {
        Box::pin(async move {
            let mut specs = BTreeMap::<String, AlertRuleSpec>::new();
            for (name, setting) in self.0.store().list::<Setting>().await?.readable {
                let rule: AlertRule = parse(&setting.value.unwrap_or_default())?;
                let spec = specs.entry(name).or_default();
                spec.expr = rule.expr;
                spec.duration = rule.for_ms.map(|ms| TimeSpan { ms });
                spec.summary = rule.summary;
                spec.todo = rule.todo;
            }

            let switches = self.0.context.kv.table::<Setting>().list(&format!("all/{DISABLED}/")).await;
            for switch in switches.map_err(Problem::unavailable)? {
                let name = switch.path.rsplit('/').next().unwrap_or_default();
                if switch.value == Some(Value::Bool(true)) && (is_built_in(name) || specs.contains_key(name)) {
                    specs.entry(name.to_owned()).or_default().disabled = true;
                }
            }

            Ok(specs.into_iter().map(|(name, spec)| (name, json!(spec))).collect())
        })
    }

    fn normalize<'a>(&'a self, draft: Draft<'a>) -> Outcome<'a, Value> {
        Box::pin(async move { Ok(json!(parse::<AlertRuleSpec>(draft.spec)?)) })
    }

    fn check<'a>(&'a self, draft: Draft<'a>) -> Outcome<'a, ()> {
        Box::pin(async move {
            let rule = Rule::new(draft.name, Some(to_rule(parse(draft.spec)?)), &self.0.evaluator.ranges());
            rule.condition.map(drop).map_err(Problem::invalid)
        })
    }

    fn apply<'a>(&'a self, call: &'a Call, name: &'a str, spec: &'a Value) -> Outcome<'a, AppliedResource> {
        Box::pin(async move {
            let spec: AlertRuleSpec = parse(spec)?;
            let by = call.caller().name();
            self.0.set_rule(name, to_rule(spec.clone()), by).await?;
            if !spec.disabled {
                self.0.enable_rule(name, by).await?;
            } else if !self.0.is_disabled(name).await? {
                self.0.disable_rule(name, by).await?;
            }
            Ok(AppliedResource::default())
        })
    }

    fn delete<'a>(&'a self, call: &'a Call, name: &'a str) -> Outcome<'a, ()> {
        Box::pin(async move {
            self.0.enable_rule(name, call.caller().name()).await?;
            if self.0.is_stored(name).await? {
                self.0.delete_rule(name, call.caller().name()).await?;
            }
            Ok(())
        })
    }
}

fn to_rule(spec: AlertRuleSpec) -> AlertRule {
    let mut rule = AlertRule::default();
    rule.expr = spec.expr;
    rule.for_ms = spec.duration.map(|duration| duration.ms);
    rule.summary = spec.summary;
    rule.todo = spec.todo;
    rule
}
