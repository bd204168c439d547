//! The field `Compensate` of tasks.

use super::{FlowParser, SECONDS_MAX};
use crate::definition::fields::Fields;
use crate::definition::{Compensation, QueryLanguage, Resource, Retrier};
use crate::value::Value;

impl FlowParser<'_> {
    /// Reads how a task is undone: the name of a resource, or an object with further settings.
    pub(super) fn compensation(&mut self, fields: &Fields<'_>, language: QueryLanguage) -> Option<Compensation> {
        let value = fields.get("Compensate")?;
        let location = fields.at("Compensate");

        let compensation = if let Value::String(name) = value {
            let resource = Resource::new(name);
            Compensation {
                resource,
                parameters: None,
                timeout_seconds: None,
                retry: vec![Retrier::default_for_compensations()],
            }
        } else {
            let fields = Fields::new(value, &location, self.problems)?;
            let input = if language == QueryLanguage::Jsonata { "Arguments" } else { "Parameters" };
            let known = ["Resource", "TimeoutSeconds", "Retry", input];
            fields.refuse_others(&known, "a compensation", self.problems);
            fields.require(&["Resource"], self.problems);

            let retry = fields.objects("Retry", self.problems);
            let retry: Vec<Retrier> = retry.iter().filter_map(|fields| self.retrier(fields)).collect();
            Compensation {
                resource: Resource::new(&fields.text("Resource", self.problems)?),
                parameters: self.template(&fields, input, language),
                timeout_seconds: fields.integer("TimeoutSeconds", 1, SECONDS_MAX, self.problems),
                retry: if fields.has("Retry") { retry } else { vec![Retrier::default_for_compensations()] },
            }
        };

        if compensation.resource.waits_for_token() {
            self.problems.schema(&location, "A compensation can't wait for a task token; it ends with its call");
        }
        Some(compensation)
    }
}
