//! Calls of functions.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::data::Data;
use super::error::Error;
use super::evaluator::{Dialect, Evaluator, FrameId};
use super::function::{Function, Native, Reads};
use super::node::{Node, NodeKind, Transform};
use super::pattern::Match;
use super::signature::Signature;
use super::text::display;
use crate::value::{Array, FIELD_BYTES, Fields, Value};

/// The result of a function's body.
enum Tail {
    Value(Data),
    /// A tail call, which is made after this call has ended, so that such recursion needs no stack.
    Call(Call),
}

/// A call that can be made.
struct Call {
    function: Arc<Function>,
    arguments: Vec<Data>,
    /// The name of the function in messages.
    name: Arc<str>,
}

/// Returns the error of a call whose `argument` has failed. The reference implementation lets arithmetic give infinite
/// numbers and refuses them where they are used, and `$string` has a code of its own for that.
fn argument_error(function: &Function, argument: &Node, error: Error) -> Error {
    let is_arithmetic = matches!(argument.kind, NodeKind::Binary("+" | "-" | "*" | "/" | "%", ..));
    let is_infinite = is_arithmetic && error.code == "D1001" && error.at == Some(argument.at);
    match function {
        Function::Native(Native { name: "string", .. }) if is_infinite => {
            Error::new("D3001", "Attempting to invoke string function on Infinity or NaN")
        }
        _ => error,
    }
}

impl Evaluator<'_> {
    /// Calls the function that `procedure` evaluates to. `first` is passed before all other arguments.
    pub(super) fn call(
        &mut self,
        procedure: &Node,
        arguments: &[Node],
        first: Option<Data>,
        input: &Data,
        frame: FrameId,
    ) -> Result<Data, Error> {
        let call = self.prepare(procedure, arguments, first, input, frame)?;
        self.run_call(call, input)
    }

    fn prepare(
        &mut self,
        procedure: &Node,
        arguments: &[Node],
        first: Option<Data>,
        input: &Data,
        frame: FrameId,
    ) -> Result<Call, Error> {
        let function = self.function(procedure, ("T1005", "T1006", "invoke"), input, frame)?;
        let mut evaluated: Vec<Data> = first.into_iter().collect();
        for argument in arguments {
            evaluated.push(self.evaluate(argument, input, frame).map_err(|error| match self.dialect {
                Dialect::Standard => argument_error(&function, argument, error),
                Dialect::States => error,
            })?);
        }
        Ok(Call { function, arguments: evaluated, name: name_of(procedure) })
    }

    /// Finds the function that is called. The error for a name without `$` suggests the function with it.
    fn function(
        &mut self,
        procedure: &Node,
        (missing_dollar_code, not_a_function_code, verb): (&'static str, &'static str, &str),
        input: &Data,
        frame: FrameId,
    ) -> Result<Arc<Function>, Error> {
        let found = self.evaluate(procedure, input, frame)?;
        if let Data::Function(function) = found {
            return Ok(function);
        }
        let name = name_of(procedure);
        let is_name = matches!(procedure.kind, NodeKind::Path { .. });
        if found.is_undefined() && is_name && !self.lookup(&name, frame).is_undefined() {
            return Err(Error::new(
                missing_dollar_code,
                format!("Attempted to {verb} a non-function. Did you mean ${name}?"),
            ));
        }
        Err(Error::new(not_a_function_code, format!("Attempted to {verb} a non-function")))
    }

    /// Calls `function`. `context` replaces a missing argument if the signature allows it.
    pub(super) fn apply(
        &mut self,
        function: &Arc<Function>,
        arguments: Vec<Data>,
        context: &Data,
        name: &str,
    ) -> Result<Data, Error> {
        self.run_call(Call { function: Arc::clone(function), arguments, name: name.into() }, context)
    }

    /// Makes a call and all following tail calls.
    fn run_call(&mut self, mut call: Call, context: &Data) -> Result<Data, Error> {
        loop {
            self.count_steps(1)?;
            match self.apply_once(&call.function, call.arguments, context, &call.name)? {
                Tail::Value(value) => return self.check(value),
                Tail::Call(next) => call = next,
            }
        }
    }

    /// Calls `function` with as many of `arguments` as it accepts, at least one, as higher-order functions do.
    pub(super) fn apply_fitting(&mut self, function: &Arc<Function>, mut arguments: Vec<Data>) -> Result<Data, Error> {
        arguments.truncate(function.arity().max(1));
        // The calling function uses a part of the stack as well, so it counts as a level.
        self.descend(0)?;
        let result = self.apply(function, arguments, &Data::Undefined, "");
        self.ascend();
        result
    }

    fn apply_once(
        &mut self,
        function: &Arc<Function>,
        arguments: Vec<Data>,
        context: &Data,
        name: &str,
    ) -> Result<Tail, Error> {
        match &**function {
            Function::Lambda { .. } => self.apply_lambda(function, arguments, context, name),
            Function::Native(native) => self.apply_native(native, arguments, context),
            Function::Eval(input, frame, _) => self.eval(arguments, input, *frame).map(Tail::Value),
            _ => self.apply_other(function, arguments, name),
        }
    }

    fn apply_lambda(
        &mut self,
        function: &Function,
        arguments: Vec<Data>,
        context: &Data,
        name: &str,
    ) -> Result<Tail, Error> {
        let Function::Lambda { lambda, parameters, partial, input, frame, .. } = function else {
            return Ok(Tail::Value(Data::Undefined));
        };
        self.count_work(parameters.iter().map(|name| FIELD_BYTES + name.len()).sum())?;
        let arguments = match &lambda.signature {
            Some(signature) if !partial => self.fit(signature, arguments, context, name)?,
            _ => arguments,
        };
        let mut given = arguments.into_iter();
        let bound = parameters.iter().map(|name| (Arc::clone(name), given.next().unwrap_or_default()));
        self.scope(*frame, bound.collect(), |this, frame| this.tail(&lambda.body, input, frame))
    }

    fn apply_native(&mut self, native: &Native, arguments: Vec<Data>, context: &Data) -> Result<Tail, Error> {
        let arguments = match &native.signature {
            Some(signature) => self.fit(signature, arguments, context, native.name)?,
            None => arguments,
        };
        self.run_native(native, arguments)
    }

    fn run_native(&mut self, native: &Native, arguments: Vec<Data>) -> Result<Tail, Error> {
        for argument in &arguments {
            self.count_work(match native.reads {
                Reads::Nothing => 0,
                Reads::FirstLevel => argument.shallow_bytes(),
                Reads::NestedArrays => argument.flattened_bytes(self.work.bytes_left()),
                Reads::Everything => argument.expanded_bytes(),
            })?;
        }
        (native.implementation)(self, arguments).map(Tail::Value)
    }

    /// Fits arguments to a signature, and counts the work of that.
    pub(super) fn fit(
        &mut self,
        signature: &Signature,
        arguments: Vec<Data>,
        context: &Data,
        name: &str,
    ) -> Result<Vec<Data>, Error> {
        self.count_work(signature.regex.search_work(arguments.len()))?;
        if signature.parameters.iter().any(|parameter| parameter.letter == 'a' && parameter.items.is_some()) {
            self.count_work(arguments.iter().map(Data::items_bytes).sum())?;
        }
        if arguments.len() < signature.parameters.len() {
            let from_context = signature.parameters.iter().filter(|parameter| parameter.context.is_some()).count();
            self.count_work(from_context * context.clone_bytes())?;
        }
        signature.fit(arguments, context, name)
    }

    /// Counts the work of copying the arguments that a partial function holds.
    fn count_bound(&mut self, bound: &[Option<Data>]) -> Result<(), Error> {
        self.count_work(bound.len() * FIELD_BYTES + bound.iter().flatten().map(Data::clone_bytes).sum::<usize>())
    }

    fn apply_other(&mut self, function: &Function, arguments: Vec<Data>, name: &str) -> Result<Tail, Error> {
        match function {
            // `apply_once` has handled these variants.
            Function::Lambda { .. } | Function::Native(_) | Function::Eval(..) => Ok(Tail::Value(Data::Undefined)),
            Function::Partial(native, bound, _) => {
                self.count_bound(bound)?;
                let mut given = arguments.into_iter();
                let all = bound.iter().map(|argument| argument.clone().or_else(|| given.next()).unwrap_or_default());
                self.run_native(native, all.collect())
            }
            Function::Pattern(pattern) => {
                let text = arguments.first().and_then(Data::as_text).unwrap_or_default();
                self.count_steps(text.len())?;
                self.count_work(pattern.search_work(text))?;

                let found = pattern.matches(text).next();
                self.count_work(found.as_ref().map_or(0, Match::bytes))?;

                let found = found.map(|found| {
                    Value::object([
                        ("match", Value::from(found.text)),
                        ("start", found.start.into()),
                        ("end", found.end.into()),
                        ("groups", groups(&found.groups)),
                    ])
                });
                Ok(Tail::Value(found.map_or(Data::Undefined, Data::Json)))
            }
            Function::Transform(transform, frame) => {
                let input = arguments.into_iter().next().unwrap_or_default();
                self.descend(0)?;
                let transformed = self.transform(transform, input, *frame);
                self.ascend();
                transformed.map(Tail::Value)
            }
            Function::Chain(first, second, _) => {
                self.descend(0)?;
                let between = self.apply(first, arguments, &Data::Undefined, name);
                self.ascend();

                let between = between?;
                Ok(Tail::Call(Call { function: Arc::clone(second), arguments: vec![between], name: name.into() }))
            }
        }
    }

    /// Evaluates the body of a function up to the call that is its result.
    fn tail(&mut self, node: &Node, input: &Data, frame: FrameId) -> Result<Tail, Error> {
        // Blocks and conditions aren't counted as levels of the evaluation here, but they take stack.
        self.descend_tail(node.at)?;
        let result = self.tail_kind(node, input, frame);
        self.ascend_tail();
        result
    }

    fn tail_kind(&mut self, node: &Node, input: &Data, frame: FrameId) -> Result<Tail, Error> {
        let plain = node.is_plain() && self.range_query(node, frame).is_none();
        match &node.kind {
            NodeKind::Call(procedure, arguments) if plain => {
                self.prepare(procedure, arguments, None, input, frame).map(Tail::Call)
            }
            NodeKind::Condition(condition, then, otherwise) if plain => {
                let condition = self.evaluate(condition, input, frame)?;
                if self.is_true(&condition)? {
                    return self.tail(then, input, frame);
                }
                otherwise.as_ref().map_or(Ok(Tail::Value(Data::Undefined)), |node| self.tail(node, input, frame))
            }
            NodeKind::Block(nodes) if plain => {
                let Some((last, before)) = nodes.split_last() else { return Ok(Tail::Value(Data::Undefined)) };
                self.scope(frame, BTreeMap::new(), |this, frame| {
                    for node in before {
                        this.evaluate(node, input, frame)?;
                    }
                    this.tail(last, input, frame)
                })
            }
            _ => self.evaluate(node, input, frame).map(Tail::Value),
        }
    }

    pub(super) fn partial(
        &mut self,
        procedure: &Node,
        arguments: &[Option<Node>],
        input: &Data,
        frame: FrameId,
    ) -> Result<Data, Error> {
        let mut given = Vec::with_capacity(arguments.len());
        for argument in arguments {
            given.push(argument.as_ref().map(|node| self.evaluate(node, input, frame)).transpose()?);
        }

        let function = self.function(procedure, ("T1007", "T1008", "partially apply"), input, frame)?;
        self.count_bound(&given)?;
        let levels = 1 + given.iter().flatten().map(Data::levels).fold(function.levels(), usize::max);

        let partial = match &*function {
            Function::Lambda { lambda, parameters, input, frame, .. } => {
                self.count_work(parameters.iter().map(|name| FIELD_BYTES + name.len()).sum())?;
                given.resize(parameters.len(), Some(Data::Undefined));

                let mut bound = BTreeMap::new();
                let mut open = Vec::new();
                for (name, argument) in parameters.iter().zip(given) {
                    match argument {
                        Some(argument) => drop(bound.insert(Arc::clone(name), argument)),
                        None => open.push(Arc::clone(name)),
                    }
                }

                let lambda = Arc::clone(lambda);
                let input = self.copy(input)?;
                self.scope(*frame, bound, |this, frame| {
                    let frame = this.pin(frame);
                    Ok(Function::Lambda { lambda, parameters: open, partial: true, input, frame, levels })
                })?
            }
            Function::Native(native) => Function::Partial(native, given, levels),
            Function::Partial(native, bound, _) => {
                self.count_bound(bound)?;
                let mut given = given.into_iter();
                let rest = bound.iter().map(|argument| argument.clone().or_else(|| given.next().flatten()));
                Function::Partial(native, rest.collect(), levels)
            }
            _ => return Err(Error::new("T1008", "Attempted to partially apply a non-function")),
        };
        Ok(Data::Function(Arc::new(partial)))
    }

    /// `left ~> right`: calls the right side with the left one, or makes one function of two.
    pub(super) fn apply_to(&mut self, left: &Node, right: &Node, input: &Data, frame: FrameId) -> Result<Data, Error> {
        let left = self.evaluate(left, input, frame)?;
        if let NodeKind::Call(procedure, arguments) = &right.kind {
            return self.call(procedure, arguments, Some(left), input, frame);
        }

        let right = self.evaluate(right, input, frame)?;
        let Data::Function(function) = right else {
            return Err(Error::new(
                "T2006",
                "The right side of the function application operator ~> must be a function",
            ));
        };

        match left {
            Data::Function(first) => {
                let levels = 1 + first.levels().max(function.levels());
                Ok(Data::Function(Arc::new(Function::Chain(first, function, levels))))
            }
            other => self.apply(&function, vec![other], &Data::Undefined, ""),
        }
    }

    /// Copies `input` with changes: objects that the pattern finds get the fields of the update and lose the deleted.
    fn transform(&mut self, transform: &Transform, input: Data, frame: FrameId) -> Result<Data, Error> {
        let Some(root) = input.into_json()? else { return Ok(Data::Undefined) };
        let found = self.evaluate(&transform.pattern, &Data::Json(root.clone()), frame)?;
        let found = self.values(found)?;

        let mut changes = Vec::new();
        for object in found {
            let context = Data::Json(object.clone());
            let update = self.evaluate(&transform.update, &context, frame)?;
            self.count_work(object.shallow_bytes() + update.shallow_bytes())?;
            let update = match &update {
                Data::Undefined => None,
                Data::Json(Value::Object(fields)) if !fields.is_number() => Some(fields.clone()),
                other => {
                    let found = display(other);
                    let message = format!(
                        "The insert/update clause of the transform expression must evaluate to an object: {found}"
                    );
                    return Err(Error::new("T2011", message));
                }
            };

            let mut deleted = Vec::new();
            if let Some(delete) = &transform.delete {
                let names = self.evaluate(delete, &context, frame)?;
                self.count_work(names.expanded_bytes())?;
                for name in names.clone().into_values()? {
                    let Value::String(name) = name else {
                        let message = "The delete clause of the transform expression must evaluate to a string or \
                                       array of strings:";
                        return Err(Error::new("T2012", format!("{message} {}", display(&names))));
                    };
                    deleted.push(name);
                }
            }

            let Value::Object(before) = object else { continue };
            let mut fields = (*before).clone();
            if let Some(update) = update {
                fields.extend(update.iter().map(|(name, value)| (Arc::clone(name), value.clone())));
            }
            for name in &deleted {
                if fields.shift_remove(name).is_some() {
                    self.count_work(fields.len() * size_of::<Value>())?;
                }
            }

            self.count_bytes(fields.len() * size_of::<Value>())?;
            changes.push((before, Value::from(fields)));
        }

        self.replace(&root, &changes).map(Data::Json)
    }

    /// Copies `value`, with the objects that are the same as those of `changes` replaced.
    fn replace(&mut self, value: &Value, changes: &[(crate::value::Object, Value)]) -> Result<Value, Error> {
        self.count_steps(1 + changes.len())?;
        self.descend(0)?;
        let replaced = self.replace_within(value, changes);
        self.ascend();
        replaced
    }

    fn replace_within(&mut self, value: &Value, changes: &[(crate::value::Object, Value)]) -> Result<Value, Error> {
        match value {
            Value::Object(object) if !object.is_number() => {
                let changed = changes.iter().rfind(|(before, _)| before.is_same(object)).map(|(_, after)| after);
                let object = match changed {
                    Some(Value::Object(after)) => after,
                    _ => object,
                };

                self.count_work(object.keys().map(|name| name.len()).sum())?;
                let fields = object.iter().map(|(name, value)| Ok((Arc::clone(name), self.replace(value, changes)?)));
                let fields = fields.collect::<Result<Fields, Error>>()?;
                self.build(fields)
            }
            Value::Array(items) => {
                let items = items.iter().map(|item| self.replace(item, changes)).collect::<Result<Vec<_>, _>>()?;
                self.build(Array::from(items))
            }
            other => Ok(other.clone()),
        }
    }
}

/// Returns the name of a called function for messages.
fn name_of(procedure: &Node) -> Arc<str> {
    match &procedure.kind {
        NodeKind::Variable(name) | NodeKind::Name(name) => Arc::clone(name),
        NodeKind::Path { steps, .. } => steps.first().map_or_else(|| "".into(), name_of),
        _ => "".into(),
    }
}

pub(super) fn groups(groups: &[Option<&str>]) -> Value {
    groups.iter().map(|group| group.map_or(Value::Null, Value::from)).collect::<Vec<_>>().into()
}
