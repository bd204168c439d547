//! Parses JSONPath expressions.

use regex_lite::RegexBuilder;

use super::filter::{Filter, Operand, Operator};
use super::{Path, Root, Segment};
use crate::cursor::{Cursor, SyntaxError};
use crate::limits::{EXPRESSION_BYTES_MAX, EXPRESSIONS_MEMORY_BYTES_MAX};
use crate::regex::{COMPILED_BYTES_MAX, SizedRegex};
use crate::value::{LongNumbers, Value};

/// Maximum number of nested parentheses and filters.
const NESTING_MAX: usize = 20;

/// An upper bound of the memory that a parsed path takes for each byte of its text, without its patterns.
const MEMORY_BYTES_PER_BYTE: usize = 48;

/// Parses a path, and adds its memory to `bytes`.
pub(super) fn parse(text: &str, bytes: &mut usize) -> Result<Path, SyntaxError> {
    let mut parser = Parser { cursor: Cursor::new(text), nesting: 0, bytes, has_newer_syntax: false };
    if text.len() > EXPRESSION_BYTES_MAX {
        return Err(parser.cursor.error(format!("path has more than {EXPRESSION_BYTES_MAX} bytes")));
    }
    *parser.bytes += text.len() * MEMORY_BYTES_PER_BYTE;
    let root = parser.root()?;
    let segments = parser.segments()?;
    let has_newer_syntax = !parser.cursor.take_while(char::is_whitespace).is_empty() || parser.has_newer_syntax;
    match parser.cursor.peek() {
        None => Ok(Path { text: text.into(), root, segments, has_newer_syntax }),
        Some(next) => Err(parser.cursor.error(format!("unexpected `{next}`"))),
    }
}

struct Parser<'a> {
    cursor: Cursor<'a>,
    nesting: usize,
    bytes: &'a mut usize,
    has_newer_syntax: bool,
}

impl Parser<'_> {
    fn root(&mut self) -> Result<Root, SyntaxError> {
        if !self.cursor.eat("$") {
            return Err(self.cursor.error("a path begins with `$`"));
        }
        if self.cursor.eat("$") {
            return Ok(Root::Context);
        }
        let name = self.cursor.take_while(|next| next.is_alphanumeric() || next == '_');
        if name.is_empty() { Ok(Root::Input) } else { Ok(Root::Variable(name.into())) }
    }

    fn segments(&mut self) -> Result<Vec<Segment>, SyntaxError> {
        let mut segments = Vec::new();
        loop {
            let follows_length = segments.last() == Some(&Segment::Length);
            if self.cursor.eat("..") {
                segments.push(Segment::Descend);
                if self.cursor.peek() != Some('[') {
                    segments.push(self.name()?);
                }
            } else if self.cursor.eat(".[") {
                self.has_newer_syntax = true;
                segments.push(self.bracket()?);
            } else if self.cursor.eat(".") {
                segments.push(self.name()?);
            } else if self.cursor.eat("[") {
                segments.push(self.bracket()?);
            } else {
                return Ok(segments);
            }

            if follows_length {
                return Err(self.cursor.error("nothing may follow `length()`"));
            }
        }
    }

    /// Parses the name after a dot. It ends at the next segment, or at an operator of a filter.
    fn name(&mut self) -> Result<Segment, SyntaxError> {
        if self.cursor.eat("*") {
            return Ok(Segment::All);
        }
        if self.cursor.eat("length()") {
            return Ok(Segment::Length);
        }
        let filtering = self.nesting > 0;
        let name = self.cursor.take_while(|next| {
            let ends = ".[]()*'\"".contains(next) || next.is_whitespace();
            !ends && (!filtering || !"=!<>&|,~".contains(next))
        });
        if name.is_empty() { Err(self.cursor.error("a name is missing")) } else { Ok(Segment::Name(name.into())) }
    }

    fn bracket(&mut self) -> Result<Segment, SyntaxError> {
        self.cursor.skip_whitespace();
        let segment = match self.cursor.peek() {
            Some('*') => {
                self.cursor.next();
                Segment::All
            }
            Some('?') => {
                self.cursor.next();
                self.cursor.skip_whitespace();
                Segment::Filter(Box::new(self.nested(Self::alternatives)?))
            }
            Some('\'' | '"') => self.names()?,
            _ => self.indexes()?,
        };
        self.cursor.skip_whitespace();
        self.cursor.expect("]")?;
        Ok(segment)
    }

    fn names(&mut self) -> Result<Segment, SyntaxError> {
        let mut names = Vec::new();
        loop {
            self.cursor.skip_whitespace();
            match self.cursor.next() {
                Some(quote @ ('\'' | '"')) => names.push(self.cursor.quoted(quote)?.into()),
                _ => return Err(self.cursor.error("a name in brackets needs quotes")),
            }
            self.cursor.skip_whitespace();
            if !self.cursor.eat(",") {
                return Ok(if names.len() == 1 { Segment::Name(names.remove(0)) } else { Segment::Names(names) });
            }
        }
    }

    fn indexes(&mut self) -> Result<Segment, SyntaxError> {
        let first = self.integer()?;
        self.cursor.skip_whitespace();

        if self.cursor.eat(":") {
            let end = self.integer()?;
            self.cursor.skip_whitespace();
            let step = if self.cursor.eat(":") { self.integer()?.unwrap_or(1) } else { 1 };
            if step < 1 {
                return Err(self.cursor.error("the step of a slice is at least 1"));
            }
            return Ok(Segment::Slice { start: first, end, step });
        }

        let Some(first) = first else {
            return Err(self.cursor.error("brackets hold a quoted name, an index, a slice, `*` or a filter"));
        };

        let mut indexes = vec![first];
        while self.cursor.eat(",") {
            let next = self.integer()?;
            indexes.push(next.ok_or_else(|| self.cursor.error("an index is missing"))?);
            self.cursor.skip_whitespace();
        }
        Ok(if indexes.len() == 1 { Segment::Index(first) } else { Segment::Indexes(indexes) })
    }

    fn integer(&mut self) -> Result<Option<i64>, SyntaxError> {
        self.cursor.skip_whitespace();
        let start = self.cursor.offset();
        self.cursor.eat("-");
        self.cursor.take_while(|next| next.is_ascii_digit());
        let digits = self.cursor.since(start);
        if digits.is_empty() {
            return Ok(None);
        }
        digits.parse().map(Some).map_err(|_| self.cursor.error(format!("`{digits}` is not a valid index")))
    }

    fn nested<T>(&mut self, parse: impl Fn(&mut Self) -> Result<T, SyntaxError>) -> Result<T, SyntaxError> {
        if self.nesting == NESTING_MAX {
            return Err(self.cursor.error(format!("more than {NESTING_MAX} nested filters")));
        }
        self.nesting += 1;
        let parsed = parse(self);
        self.nesting -= 1;
        parsed
    }

    fn alternatives(&mut self) -> Result<Filter, SyntaxError> {
        let mut any = vec![self.conditions()?];
        while self.eat_operator("||") {
            any.push(self.conditions()?);
        }
        Ok(if any.len() == 1 { any.remove(0) } else { Filter::Any(any) })
    }

    fn conditions(&mut self) -> Result<Filter, SyntaxError> {
        let mut all = vec![self.condition()?];
        while self.eat_operator("&&") {
            all.push(self.condition()?);
        }
        Ok(if all.len() == 1 { all.remove(0) } else { Filter::All(all) })
    }

    fn condition(&mut self) -> Result<Filter, SyntaxError> {
        if self.eat_operator("!") {
            return Ok(Filter::Not(Box::new(self.nested(Self::condition)?)));
        }
        if self.eat_operator("(") {
            let inner = self.nested(Self::alternatives)?;
            self.cursor.skip_whitespace();
            self.cursor.expect(")")?;
            return Ok(inner);
        }

        let left = self.operand()?;
        let is_word =
            matches!(left, Operand::Literal(Value::String(_))) && !self.cursor.since(0).ends_with(['\'', '"']);
        if is_word {
            return Err(self.cursor.error("a condition begins with `@`, `$` or a value"));
        }

        let operators = [
            ("==", Operator::Equal),
            ("!=", Operator::NotEqual),
            ("<=", Operator::AtMost),
            (">=", Operator::AtLeast),
            ("<", Operator::Less),
            (">", Operator::Greater),
            ("=~", Operator::Matches),
            ("in ", Operator::In),
            ("nin ", Operator::NotIn),
        ];
        let newer_operators = [
            ("===", Operator::Equal),
            ("!==", Operator::NotEqual),
            ("subsetof ", Operator::SubsetOf),
            ("anyof ", Operator::AnyOf),
            ("noneof ", Operator::NoneOf),
            ("contains ", Operator::Contains),
            ("size ", Operator::Size),
            ("empty ", Operator::Empty),
        ];

        let newer = newer_operators.into_iter().find(|(spelled, _)| self.eat_operator(spelled));
        self.has_newer_syntax |= newer.is_some();
        let found = newer.or_else(|| operators.into_iter().find(|(spelled, _)| self.eat_operator(spelled)));
        let Some((_, operator)) = found else { return Ok(Filter::Exists(left)) };
        Ok(Filter::Compare(left, operator, self.operand()?))
    }

    fn eat_operator(&mut self, operator: &str) -> bool {
        self.cursor.skip_whitespace();
        self.cursor.eat(operator)
    }

    fn operand(&mut self) -> Result<Operand, SyntaxError> {
        self.cursor.skip_whitespace();
        let start = self.cursor.offset();

        match self.cursor.peek() {
            Some(root @ ('@' | '$')) => {
                self.cursor.next();
                let segments = self.segments()?;
                let text = self.cursor.since(start).into();
                let has_newer_syntax = self.has_newer_syntax;
                let path = Path { text, root: Root::Input, segments, has_newer_syntax };
                Ok(if root == '@' { Operand::Item(path) } else { Operand::Root(path) })
            }
            Some('/') => {
                self.cursor.next();
                let pattern = self.pattern()?;
                let flags = self.cursor.take_while(char::is_alphabetic);
                let spelled = if flags.contains('i') { format!("(?i){pattern}") } else { pattern };

                let regex = SizedRegex::new(&mut RegexBuilder::new(&spelled), COMPILED_BYTES_MAX);
                let regex = regex.map_err(|error| self.cursor.error(error.to_string()))?;

                *self.bytes += regex.memory_bytes();
                if *self.bytes > EXPRESSIONS_MEMORY_BYTES_MAX {
                    let message = format!("the patterns take more than {EXPRESSIONS_MEMORY_BYTES_MAX} bytes of memory");
                    return Err(self.cursor.error(message));
                }
                Ok(Operand::pattern(regex))
            }
            _ => self.literal().map(Operand::Literal),
        }
    }

    fn pattern(&mut self) -> Result<String, SyntaxError> {
        let mut pattern = String::new();
        loop {
            match self.cursor.next() {
                None => return Err(self.cursor.error("pattern has no closing `/`")),
                Some('/') => return Ok(pattern),
                Some('\\') if self.cursor.eat("/") => pattern.push('/'),
                Some('\\') => {
                    pattern.push('\\');
                    pattern.extend(self.cursor.next());
                }
                Some(next) => pattern.push(next),
            }
        }
    }

    fn literal(&mut self) -> Result<Value, SyntaxError> {
        self.cursor.skip_whitespace();

        match self.cursor.peek() {
            Some(quote @ ('\'' | '"')) => {
                self.cursor.next();
                self.cursor.quoted(quote).map(Value::from)
            }
            Some('[') => {
                self.cursor.next();
                let mut items = Vec::new();
                loop {
                    if self.eat_operator("]") {
                        return Ok(items.into());
                    }
                    if !items.is_empty() {
                        self.cursor.expect(",")?;
                    }
                    items.push(self.nested(Self::literal)?);
                }
            }
            _ => {
                let word = self.cursor.take_while(|next| next.is_alphanumeric() || "+-._".contains(next));
                match Value::parse(word) {
                    // A filter computes with doubles.
                    Ok(value) => Ok(LongNumbers::Rounded.apply(value)),
                    // AWS Step Functions takes a word without quotes for a text.
                    Err(_) if word.starts_with(char::is_alphabetic) => {
                        self.has_newer_syntax = true;
                        Ok(word.into())
                    }
                    Err(_) => Err(self.cursor.error(format!("`{word}` is not a valid value to compare with"))),
                }
            }
        }
    }
}
