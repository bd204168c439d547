use crate::operation::format::{Json, NoContent};
use crate::{AlertList, AlertRule, AlertRuleView};

crate::operations! {
    tag = "alerts";

    /// Returns the firing and pending alerts of all nodes that answer. It needs no majority.
    ListAlerts: GET "/api/alerts" -> Json<AlertList> {
        role: Viewer,
    }

    /// Returns the alert rules that apply to this node, in order of name.
    ListAlertRules: GET "/api/alert-rules" -> Json<Vec<AlertRuleView>> {
        role: Viewer,
    }

    /// Adds or replaces an alert rule, or changes a built-in one.
    SetAlertRule: PUT "/api/alert-rules/{name}" -> Json<AlertRuleView> {
        role: Operator,
        path {
            /// The name of the rule.
            name: String,
        }
        body {
            /// The condition and the texts of the rule. For a built-in rule, fields that are left out keep
            /// their built-in values.
            rule: AlertRule as Json,
        }
    }

    /// Deletes a user's alert rule, or undoes the changes of a built-in one.
    DeleteAlertRule: DELETE "/api/alert-rules/{name}" -> NoContent {
        role: Operator,
        path {
            /// The name of the rule.
            name: String,
        }
    }

    /// Disables an alert rule, which resolves its alerts.
    DisableAlertRule: PUT "/api/alert-rules/{name}/disabled" -> NoContent {
        role: Operator,
        path {
            /// The name of the rule.
            name: String,
        }
    }

    /// Enables an alert rule that was disabled.
    EnableAlertRule: DELETE "/api/alert-rules/{name}/disabled" -> NoContent {
        role: Operator,
        path {
            /// The name of the rule.
            name: String,
        }
    }
}
