//! Gives routes the JSON of values that were written with a registered schema.

use tiebeam_topics::Topics;
use tiebeam_topics::schema::SchemaError;

use crate::rule::{Input, Rule};

/// Sets [`Input::decoded`], if `rule` needs it. Removes the last inputs if their JSON would take too much memory.
pub(crate) async fn decode(topics: &Topics, rule: &Rule, inputs: &mut Vec<Input>) -> Result<(), SchemaError> {
    if rule.reads_values() {
        let decoded = topics.schemas().to_json(inputs.iter().map(|input| input.record.value.clone()).collect()).await?;
        inputs.truncate(decoded.len());
        for (input, decoded) in inputs.iter_mut().zip(decoded) {
            input.decoded = decoded;
        }
    }
    Ok(())
}
