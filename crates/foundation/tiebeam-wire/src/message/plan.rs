//! Decides whether two types are versions of each other, and plans how a value of one becomes a value of the other.
//!
//! They are if each struct of one has all fields of the other, in the same order, and its further fields have defaults.
//! The arguments of a message may also go on with options. A field that is renamed, moved or has another type would be
//! lost or misread, so all other differences are refused.

use std::collections::BTreeMap;

use super::shape::{Member, Part, PartId, Scalar, Shape};

/// How deep the parts of a shape are followed. A deeper shape is refused.
const DEPTH_MAX: usize = 256;
/// How many pairs of parts are compared. A larger shape is refused.
const STEPS_MAX: usize = 65_536;

/// The index of a step in its [`Plan`].
pub(super) type StepId = usize;

/// Says how to read the sender's value, and under which names the receiver knows its parts.
pub(super) struct Plan<'a> {
    pub(super) steps: Vec<Step<'a>>,
    /// The step for each argument of the sender.
    pub(super) arguments: Vec<StepId>,
    pub(super) sent: Arguments,
    pub(super) read: Arguments,
    /// The names of the sender's fields that the receiver lacks.
    pub(super) dropped_fields: Vec<&'a str>,
}

/// How a type holds the arguments of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Arguments {
    /// It is a unit.
    None,
    /// It is the only argument.
    One,
    /// It is a tuple of this many.
    Tuple(usize),
}

pub(super) enum Step<'a> {
    Scalar(Scalar),
    Bytes,
    /// Bytes that the receiver reads one by one, because each is a newtype.
    WrappedBytes,
    Hidden,
    Option(StepId),
    Seq(StepId),
    Map(StepId, StepId),
    Tuple(Vec<StepId>),
    /// The sender's fields, each with the receiver's name if it has the field.
    Struct(Vec<(Option<&'a str>, StepId)>),
    Enum(Vec<(&'a str, StepId)>),
}

/// The shape with which a part of the sender is compared.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Side {
    Receiver,
    /// A part that the receiver lacks is compared with itself, since it must be read to find its end.
    Sender,
}

struct Planner<'a> {
    sender: &'a Shape,
    receiver: &'a Shape,
    steps: Vec<Step<'a>>,
    planned: BTreeMap<(PartId, Side, PartId), StepId>,
    dropped_fields: Vec<&'a str>,
    depth: usize,
}

impl<'a> Plan<'a> {
    /// Returns `None` unless the types are versions of each other.
    pub(super) fn new(sender: &'a Shape, receiver: &'a Shape) -> Option<Self> {
        // A tuple may be one argument or several, so each reading of both types is tried.
        let readings = argument_lists(receiver);
        argument_lists(sender)
            .iter()
            .find_map(|sent| readings.iter().find_map(|read| Self::of_arguments(sender, sent, receiver, read)))
    }

    fn of_arguments(
        sender: &'a Shape,
        (sent, sent_parts): &(Arguments, Vec<PartId>),
        receiver: &'a Shape,
        (read, read_parts): &(Arguments, Vec<PartId>),
    ) -> Option<Self> {
        if !read_parts.iter().skip(sent_parts.len()).all(|added| receiver.is_option(*added)) {
            return None;
        }

        if is_ambiguous(sender, sent_parts, read_parts.len()) || is_ambiguous(receiver, read_parts, sent_parts.len()) {
            return None;
        }

        let mut planner = Planner::new(sender, receiver);
        let mut arguments = Vec::new();
        for (index, part) in sent_parts.iter().copied().enumerate() {
            arguments.push(match read_parts.get(index) {
                Some(counterpart) => planner.step(part, Side::Receiver, *counterpart)?,
                None if sender.is_option(part) => planner.step(part, Side::Sender, part)?,
                None => return None,
            });
        }

        Some(Self { steps: planner.steps, arguments, sent: *sent, read: *read, dropped_fields: planner.dropped_fields })
    }
}

impl Arguments {
    pub(super) const fn count(self) -> usize {
        match self {
            Self::None => 0,
            Self::One => 1,
            Self::Tuple(count) => count,
        }
    }
}

/// Returns whether an argument after the first `common` ones could as well be the last of those. Arguments have no names,
/// so a new one that was put before it would get its value.
fn is_ambiguous(shape: &Shape, arguments: &[PartId], common: usize) -> bool {
    let Some(last) = common.checked_sub(1).and_then(|index| arguments.get(index)) else { return false };
    let reads_as = |one, other| Planner::new(shape, shape).step(one, Side::Receiver, other).is_some();
    arguments.iter().skip(common).any(|further| reads_as(*last, *further) || reads_as(*further, *last))
}

/// Returns the ways in which a type can be taken for a list of arguments.
fn argument_lists(shape: &Shape) -> Vec<(Arguments, Vec<PartId>)> {
    let whole = (Arguments::One, vec![Shape::ROOT]);
    match shape.part(Shape::ROOT) {
        Some(Part::Scalar(Scalar::Unit)) => vec![whole, (Arguments::None, Vec::new())],
        Some(Part::Tuple(items)) => vec![whole, (Arguments::Tuple(items.len()), items.clone())],
        _ => vec![whole],
    }
}

impl<'a> Planner<'a> {
    const fn new(sender: &'a Shape, receiver: &'a Shape) -> Self {
        Self { sender, receiver, steps: Vec::new(), planned: BTreeMap::new(), dropped_fields: Vec::new(), depth: 0 }
    }

    /// Plans how the sender's part `sent` becomes the part `read` of `side`.
    fn step(&mut self, sent: PartId, side: Side, read: PartId) -> Option<StepId> {
        if let Some(id) = self.planned.get(&(sent, side, read)) {
            return Some(*id);
        }
        if self.depth == DEPTH_MAX || self.steps.len() == STEPS_MAX {
            return None;
        }

        // The parts may contain themselves, so the step gets its place before those of their children.
        let id = self.steps.len();
        self.steps.push(Step::Hidden);
        self.planned.insert((sent, side, read), id);

        self.depth += 1;
        let step = self.compare(self.sender.part(sent)?, side, self.shape(side).part(read)?)?;
        self.depth -= 1;
        self.steps[id] = step;
        Some(id)
    }

    fn compare(&mut self, sent: &'a Part, side: Side, read: &'a Part) -> Option<Step<'a>> {
        let shape = self.shape(side);
        if self.sender.is_bytes(sent) && shape.is_bytes(read) {
            let is_wrapped = matches!(read, Part::Seq(item) if matches!(shape.0[*item], Part::Wrapper(_)));
            return Some(if is_wrapped { Step::WrappedBytes } else { Step::Bytes });
        }

        Some(match (sent, read) {
            (Part::Scalar(sent), Part::Scalar(read)) if sent == read => Step::Scalar(*sent),
            (Part::Hidden, Part::Hidden) => Step::Hidden,
            (Part::Option(sent), Part::Option(read)) => Step::Option(self.step(*sent, side, *read)?),
            (Part::Seq(sent), Part::Seq(read)) => Step::Seq(self.step(*sent, side, *read)?),
            (Part::Map(sent_key, sent_value), Part::Map(read_key, read_value)) => {
                Step::Map(self.step(*sent_key, side, *read_key)?, self.step(*sent_value, side, *read_value)?)
            }
            (Part::Tuple(sent), Part::Tuple(read)) if sent.len() == read.len() => {
                let items = sent.iter().zip(read).map(|(sent, read)| self.step(*sent, side, *read));
                Step::Tuple(items.collect::<Option<_>>()?)
            }
            (Part::Struct(sent), Part::Struct(read)) => self.compare_fields(sent, side, read)?,
            (Part::Enum(sent), Part::Enum(read)) => self.compare_variants(sent, side, read)?,
            _ => return None,
        })
    }

    fn compare_fields(&mut self, sent: &'a [Member], side: Side, read: &'a [Member]) -> Option<Step<'a>> {
        let (fewer, more) = if sent.len() <= read.len() { (sent, read) } else { (read, sent) };
        if !only_adds_defaults(fewer, more) {
            return None;
        }

        let mut fields = Vec::new();
        for field in sent {
            match read.iter().find(|other| other.shares_name_with(field)) {
                Some(other) => {
                    let name = other.names.first()?.as_str();
                    fields.push((Some(name), self.step(field.part, side, other.part)?));
                }
                None => {
                    self.dropped_fields.extend(field.names.iter().map(String::as_str));
                    fields.push((None, self.step(field.part, Side::Sender, field.part)?));
                }
            }
        }
        Some(Step::Struct(fields))
    }

    fn compare_variants(&mut self, sent: &'a [Member], side: Side, read: &'a [Member]) -> Option<Step<'a>> {
        if sent.len() != read.len() {
            return None;
        }

        let mut variants = Vec::new();
        for (sent, read) in sent.iter().zip(read) {
            let name = read.names.first().filter(|_| sent.shares_name_with(read))?;
            variants.push((name.as_str(), self.step(sent.part, side, read.part)?));
        }
        Some(Step::Enum(variants))
    }

    const fn shape(&self, side: Side) -> &'a Shape {
        match side {
            Side::Sender => self.sender,
            Side::Receiver => self.receiver,
        }
    }
}

/// Returns whether `more` has the fields of `fewer` in their order, and besides them only fields with a default.
fn only_adds_defaults(fewer: &[Member], more: &[Member]) -> bool {
    let mut expected = fewer.iter().peekable();
    for field in more {
        let is_shared = expected.next_if(|next| next.shares_name_with(field)).is_some();
        if !is_shared && field.is_required {
            return false;
        }
    }
    expected.next().is_none()
}
