//! Evaluates the parts of an expression. Paths, calls and operators have files of their own.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::data::{Data, Sequence};
use super::error::Error;
use super::evaluator::{Dialect, Evaluator, FrameId};
use super::function::Function;
use super::node::{Node, NodeKind};
use super::operators::finite;
use super::text::display;
use crate::value::{FIELD_BYTES, Value};

impl Evaluator<'_> {
    /// Evaluates `node` with `input` as its context.
    ///
    /// This method and the ones that it calls recursively keep few variables on the stack, because they are nested as
    /// deeply as the expression. Code that needs more is in separate functions, which return before the next level
    /// begins.
    pub(super) fn evaluate(&mut self, node: &Node, input: &Data, frame: FrameId) -> Result<Data, Error> {
        self.count_steps(1)?;
        self.descend(node.at)?;
        let result = self.evaluate_kind(node, input, frame);
        self.ascend();
        match result {
            Ok(result) if node.predicates.is_empty() && node.group.is_none() => {
                self.check(settle(result, node.keep_array))
            }
            Ok(result) => self.refine(node, result, frame),
            Err(error) => Err(error.at(node.at)),
        }
    }

    /// Applies the filters and the grouping that follow a part.
    fn refine(&mut self, node: &Node, mut result: Data, frame: FrameId) -> Result<Data, Error> {
        result = self.check(result)?;
        for predicate in &node.predicates {
            result = self.filter(predicate, result, frame)?;
        }
        if let Some(pairs) = &node.group
            && !matches!(node.kind, NodeKind::Path { .. })
        {
            result = self.group(pairs, result, frame)?;
        }
        self.check(settle(result, node.keep_array))
    }

    fn evaluate_kind(&mut self, node: &Node, input: &Data, frame: FrameId) -> Result<Data, Error> {
        if let Some(query) = self.range_query(node, frame) {
            return self.answer(&query, input, frame);
        }

        match &node.kind {
            NodeKind::Path { steps, keep_single } => self.path(node, steps, *keep_single, input, frame),
            NodeKind::Name(name) => self.field(input, name),
            NodeKind::Wildcard => self.wildcard(input),
            NodeKind::Descendants => self.descendants(input),
            NodeKind::Binary(operator, left, right) => self.binary(operator, left, right, input, frame),
            NodeKind::Bind(name, value) => self.assign(name, value, input, frame),
            NodeKind::Negate(operand) => self.negate(operand, input, frame),
            NodeKind::Array(items) => self.array(node, items, input, frame),
            NodeKind::Object(pairs) => self.group(pairs, input.clone(), frame),
            NodeKind::Call(procedure, arguments) => self.call(procedure, arguments, None, input, frame),
            NodeKind::Partial(procedure, arguments) => self.partial(procedure, arguments, input, frame),
            NodeKind::Block(nodes) => self.block(nodes, input, frame),
            NodeKind::Condition(condition, then, otherwise) => {
                self.condition(condition, then, otherwise.as_deref(), input, frame)
            }
            _ => self.leaf(node, input, frame),
        }
    }

    /// Evaluates a part that has no parts itself.
    fn leaf(&mut self, node: &Node, input: &Data, frame: FrameId) -> Result<Data, Error> {
        let work = match &node.kind {
            NodeKind::Variable(name) => name.len(),
            NodeKind::Lambda(lambda) => (1 + lambda.parameters.len()) * FIELD_BYTES + input.clone_bytes(),
            _ => 0,
        };
        self.count_work(work)?;

        Ok(match &node.kind {
            NodeKind::Variable(name) => self.variable(name, input, frame)?,
            NodeKind::Literal(value) => Data::Json(value.clone()),
            NodeKind::Text(text) => Data::Json(Value::String(Arc::clone(text))),
            NodeKind::Pattern(pattern) => Data::Function(Arc::new(Function::Pattern(pattern.clone()))),
            NodeKind::Parent(ancestor) => self.lookup(&self.label(*ancestor), frame),
            NodeKind::Lambda(lambda) => Data::Function(Arc::new(Function::Lambda {
                lambda: Arc::clone(lambda),
                parameters: lambda.parameters.clone(),
                partial: false,
                input: input.clone(),
                frame: self.pin(frame),
                levels: 1 + input.levels(),
            })),
            NodeKind::Transform(transform) => {
                Data::Function(Arc::new(Function::Transform(Arc::clone(transform), self.pin(frame))))
            }
            // Sorting is a step of a path, which evaluates it.
            _ => Data::Undefined,
        })
    }

    fn assign(&mut self, name: &Arc<str>, value: &Node, input: &Data, frame: FrameId) -> Result<Data, Error> {
        let value = self.evaluate(value, input, frame)?;
        self.count_work(name.len())?;
        self.bind(Arc::clone(name), value.clone(), frame);
        Ok(value)
    }

    fn condition(
        &mut self,
        condition: &Node,
        then: &Node,
        otherwise: Option<&Node>,
        input: &Data,
        frame: FrameId,
    ) -> Result<Data, Error> {
        let condition = self.evaluate(condition, input, frame)?;
        if self.is_true(&condition)? {
            return self.evaluate(then, input, frame);
        }
        otherwise.map_or(Ok(Data::Undefined), |node| self.evaluate(node, input, frame))
    }

    fn variable(&mut self, name: &str, input: &Data, frame: FrameId) -> Result<Data, Error> {
        Ok(match (name, input) {
            ("", Data::Sequence(sequence)) if sequence.wraps_input => {
                sequence.items.first().cloned().map_or(Data::Undefined, Data::Json)
            }
            ("", _) => input.clone(),
            ("eval", _) if self.dialect == Dialect::Standard && self.lookup(name, frame).is_undefined() => {
                Data::Function(Arc::new(Function::Eval(self.copy(input)?, self.pin(frame), 1 + input.levels())))
            }
            _ => self.lookup(name, frame),
        })
    }

    fn block(&mut self, nodes: &[Node], input: &Data, frame: FrameId) -> Result<Data, Error> {
        self.scope(frame, BTreeMap::new(), |this, frame| {
            let mut result = Data::Undefined;
            for node in nodes {
                result = this.evaluate(node, input, frame)?;
            }
            Ok(result)
        })
    }

    fn negate(&mut self, operand: &Node, input: &Data, frame: FrameId) -> Result<Data, Error> {
        match self.evaluate(operand, input, frame)? {
            Data::Undefined => Ok(Data::Undefined),
            other => match other.as_number() {
                Some(number) => finite(-number),
                None => Err(Error::new("D1002", format!("Cannot negate a non-numeric value: {}", display(&other)))),
            },
        }
    }

    fn array(&mut self, node: &Node, nodes: &[Node], input: &Data, frame: FrameId) -> Result<Data, Error> {
        let mut items = Vec::new();
        for node in nodes {
            let value = self.evaluate(node, input, frame)?;
            let value = self.store(value)?;
            match node.kind {
                NodeKind::Array(_) => items.extend(value.into_json()?),
                _ => items.extend(self.values(value)?),
            }
            self.check_length(items.len())?;
        }
        let Value::Array(items) = self.build(items)? else { return Ok(Data::Undefined) };
        Ok(if node.constructs { Data::Constructed(items) } else { Data::Json(Value::Array(items)) })
    }

    /// Returns the field `name` of an object, or of each object in an array.
    pub(super) fn field(&mut self, input: &Data, name: &str) -> Result<Data, Error> {
        match input {
            Data::Json(value) => self.field_of(value, name),
            Data::Sequence(Sequence { items, .. }) => self.field_of_all(items, name),
            Data::Constructed(items) => self.field_of_all(items, name),
            _ => Ok(Data::Undefined),
        }
    }

    fn field_of(&mut self, value: &Value, name: &str) -> Result<Data, Error> {
        self.count_work(name.len())?;
        match value {
            Value::Object(fields) => Ok(fields.get(name).cloned().map_or(Data::Undefined, Data::Json)),
            Value::Array(items) => self.field_of_all(items, name),
            _ => Ok(Data::Undefined),
        }
    }

    fn field_of_all(&mut self, items: &[Value], name: &str) -> Result<Data, Error> {
        self.count_steps(items.len())?;
        let mut found = Vec::new();
        for item in items {
            let field = self.field_of(item, name)?;
            found.extend(self.values(field)?);
            self.check_length(found.len())?;
        }
        self.count_bytes(found.len() * size_of::<Value>())?;
        Ok(Data::sequence(found))
    }

    fn wildcard(&mut self, input: &Data) -> Result<Data, Error> {
        self.count_work(input.items_bytes())?;
        let value = match input {
            Data::Sequence(sequence) if sequence.wraps_input => sequence.items.first().cloned(),
            other => other.clone().into_json()?,
        };
        let values: Vec<&Value> = match &value {
            Some(Value::Object(fields)) => fields.values().collect(),
            Some(Value::Array(items)) => items.iter().collect(),
            _ => Vec::new(),
        };

        let mut found = Vec::new();
        for value in &values {
            self.flatten(value, &mut found)?;
        }
        self.count_bytes(found.len() * size_of::<Value>())?;

        // The result of an array stays an array, even with a single item.
        let plain = values.iter().any(|value| matches!(value, Value::Array(_)));
        Ok(if plain { found.into() } else { Data::sequence(found) })
    }

    fn descendants(&mut self, input: &Data) -> Result<Data, Error> {
        let Some(value) = input.clone().into_json()? else { return Ok(Data::Undefined) };
        let mut found = Vec::new();
        self.collect_descendants(&value, &mut found)?;
        self.count_bytes(found.len() * size_of::<Value>())?;
        Ok(if found.len() == 1 { found.remove(0).into() } else { Data::sequence(found) })
    }

    /// Adds all values within arrays to `found`.
    fn flatten(&mut self, value: &Value, found: &mut Vec<Value>) -> Result<(), Error> {
        let Value::Array(items) = value else {
            found.push(value.clone());
            return self.count_steps(1);
        };
        self.count_work(size_of::<Value>())?;
        items.iter().try_for_each(|item| self.flatten(item, found))
    }

    fn collect_descendants(&mut self, value: &Value, found: &mut Vec<Value>) -> Result<(), Error> {
        if let Value::Array(items) = value {
            self.count_work(size_of::<Value>())?;
            return items.iter().try_for_each(|item| self.collect_descendants(item, found));
        }
        self.count_steps(1)?;
        found.push(value.clone());
        let mut fields = value.as_object().into_iter().flatten();
        fields.try_for_each(|(_, value)| self.collect_descendants(value, found))
    }
}

/// Replaces a sequence with one item by that item, unless `keep_array` is set, and an empty one by an undefined value.
fn settle(result: Data, keep_array: bool) -> Data {
    let Data::Sequence(mut sequence) = result else { return result };
    sequence.keep_single |= keep_array;
    match sequence.items.len() {
        0 => Data::Undefined,
        1 if !sequence.keep_single => sequence.items.remove(0).into(),
        _ => Data::Sequence(sequence),
    }
}
