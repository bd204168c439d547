//! Gives routes the JSON of values whose schema is registered for their topic.

use tiebeam_topics::Topics;
use tiebeam_topics::schema::{EncodedPart, RecordPart, SchemaError};

use crate::rule::{Input, Rule};

/// Sets [`Input::decoded`], if `rule` needs it. Removes the last inputs if their JSON would take too much memory.
pub(crate) async fn decode(topics: &Topics, rule: &Rule, inputs: &mut Vec<Input>) -> Result<(), SchemaError> {
    if rule.reads_values() {
        let values = inputs.iter().map(|input| EncodedPart::of(&input.topic, &input.record, RecordPart::Value));
        let decoded = topics.schemas().decode(values.collect()).await?;
        inputs.truncate(decoded.len());
        for (input, decoded) in inputs.iter_mut().zip(decoded) {
            input.decoded = decoded;
        }
    }
    Ok(())
}
