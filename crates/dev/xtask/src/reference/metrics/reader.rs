//! Finds the calls that write metrics, such as `scrape.gauges(name, help, labels, rows)`, and works out their texts.
//!
//! The reader follows texts through constants of the file, `let`, calls of local closures, and `for` and `map` over
//! arrays. If it can't work out a name, a help text or a label, it reports an error.

use std::rc::Rc;

use proc_macro2::Span;
use syn::parse::{ParseStream, Parser};
use syn::visit::{self, Visit};
use syn::{Expr, Item, Pat, Token};

use crate::reference::declarations::{Location, path_names, string_literal};

const TYPES: [&str; 3] = ["counter", "gauge", "histogram"];

/// What one call says about a metric.
#[derive(Debug)]
pub(super) struct Mention {
    pub(super) name: String,
    pub(super) metric_type: &'static str,
    /// None in the macros of the crate `metrics`, which leave it to `describe_gauge!` and the like.
    pub(super) help: Option<String>,
    pub(super) labels: Vec<String>,
    pub(super) location: Location,
}

/// What the sources say about metrics.
#[derive(Debug, Default)]
pub(super) struct Found {
    pub(super) mentions: Vec<Mention>,
    /// All string literals that look like the name of a metric.
    pub(super) names: Vec<(String, Location)>,
    pub(super) errors: Vec<String>,
}

/// Adds what a file says about metrics to `found`.
pub(super) fn read(path: &str, file: &syn::File, found: &mut Found) {
    let mut reader = Reader { path, variables: Vec::new(), found };
    for item in &file.items {
        if let Item::Const(constant) = item {
            let value = reader.evaluate(&constant.expr);
            reader.variables.push((constant.ident.to_string(), value));
        }
    }
    reader.visit_file(file);
}

#[derive(Clone)]
enum Value {
    Text(String),
    /// An array or a tuple.
    List(Vec<Self>),
    /// A closure, with the variables that were in scope at its definition.
    Closure(Rc<syn::ExprClosure>, Rc<[(String, Self)]>),
    Unknown,
}

impl Value {
    fn text(&self) -> Option<String> {
        match self {
            Self::Text(text) => Some(text.clone()),
            _ => None,
        }
    }

    fn texts(&self) -> Option<Vec<String>> {
        match self {
            Self::List(values) => values.iter().map(Self::text).collect(),
            _ => None,
        }
    }
}

struct Reader<'a> {
    path: &'a str,
    /// The variables in scope, the innermost last.
    variables: Vec<(String, Value)>,
    found: &'a mut Found,
}

impl Reader<'_> {
    fn evaluate(&self, expression: &Expr) -> Value {
        match expression {
            Expr::Lit(_) => string_literal(expression).map_or(Value::Unknown, Value::Text),
            Expr::Array(syn::ExprArray { elems, .. }) | Expr::Tuple(syn::ExprTuple { elems, .. }) => {
                Value::List(elems.iter().map(|element| self.evaluate(element)).collect())
            }
            Expr::Closure(closure) => Value::Closure(Rc::new(closure.clone()), self.variables.as_slice().into()),
            Expr::Path(_) => {
                let name = path_names(expression).join("::");
                let variable = self.variables.iter().rfind(|(known, _)| *known == name);
                variable.map_or(Value::Unknown, |(_, value)| value.clone())
            }
            _ => Value::Unknown,
        }
    }

    fn bind(&mut self, pattern: &Pat, value: Value) {
        match (pattern, value) {
            (Pat::Ident(variable), value) => self.variables.push((variable.ident.to_string(), value)),
            (Pat::Type(typed), value) => self.bind(&typed.pat, value),
            (Pat::Tuple(tuple), Value::List(values)) if tuple.elems.len() == values.len() => {
                for (pattern, value) in tuple.elems.iter().zip(values) {
                    self.bind(pattern, value);
                }
            }
            // The pattern's variables become unknown.
            _ => visit::visit_pat(self, pattern),
        }
    }

    /// Reads the body of a local closure with these arguments. Does nothing for other functions.
    fn call(&mut self, function: &Expr, arguments: Vec<Value>) {
        let Value::Closure(closure, captured) = self.evaluate(function) else { return };
        let variables_of_caller = std::mem::replace(&mut self.variables, captured.to_vec());

        for (parameter, argument) in closure.inputs.iter().zip(arguments) {
            self.bind(parameter, argument);
        }
        self.visit_expr(&closure.body);

        self.variables = variables_of_caller;
    }

    /// Reads `gauge(name, help, value)`, `gauges(name, help, labels, rows)` and the like, and ignores other calls.
    fn read_method(&mut self, call: &syn::ExprMethodCall) {
        let method = call.method.to_string();
        let Some(metric_type) = find_type(method.trim_end_matches('s')) else { return };
        let arguments: Vec<Value> = call.args.iter().map(|argument| self.evaluate(argument)).collect();
        let labels = match &arguments[..] {
            [_, _, _] => Some(Vec::new()),
            [_, _, labels, _] => labels.texts(),
            _ => return,
        };

        let location = Location::new(self.path, call.method.span());
        match (arguments[0].text(), arguments[1].text(), labels) {
            (Some(name), help @ Some(_), Some(labels)) => {
                self.found.mentions.push(Mention { name, metric_type, help, labels, location });
            }
            _ => self.report_unreadable(call.method.span()),
        }
    }

    /// Reads `gauge!(name, "label" => value)` or `describe_gauge!(name, help)`.
    fn read_macro(&self, call: &syn::Macro, metric_type: &'static str, span: Span) -> Option<Mention> {
        let arguments = macro_arguments.parse2(call.tokens.clone()).ok()?;
        let texts = Value::List(arguments.iter().map(|argument| self.evaluate(argument)).collect()).texts()?;
        let (name, others) = texts.split_first()?;

        let location = Location::new(self.path, span);
        let mut mention = Mention { name: name.clone(), metric_type, help: None, labels: Vec::new(), location };
        if call.path.segments.last()?.ident == metric_type {
            mention.labels = others.to_vec();
        } else {
            mention.help = others.last().cloned();
        }
        Some(mention)
    }

    fn report_unreadable(&mut self, span: Span) {
        let location = Location::new(self.path, span);
        self.found.errors.push(format!("{location}: give a metric's name, help and labels as string literals"));
    }
}

impl Visit<'_> for Reader<'_> {
    fn visit_block(&mut self, block: &syn::Block) {
        let scope = self.variables.len();
        visit::visit_block(self, block);
        self.variables.truncate(scope);
    }

    /// Any pattern, such as a parameter, hides an earlier variable of the same name.
    fn visit_pat_ident(&mut self, variable: &syn::PatIdent) {
        self.variables.push((variable.ident.to_string(), Value::Unknown));
    }

    fn visit_expr_closure(&mut self, closure: &syn::ExprClosure) {
        let scope = self.variables.len();
        visit::visit_expr_closure(self, closure);
        self.variables.truncate(scope);
    }

    fn visit_local(&mut self, local: &syn::Local) {
        let Some(init) = &local.init else { return self.bind(&local.pat, Value::Unknown) };

        // The body of a closure with parameters is read at its calls, where they are known.
        let has_parameters = matches!(&*init.expr, Expr::Closure(closure) if !closure.inputs.is_empty());
        if !has_parameters {
            self.visit_local_init(init);
        }
        self.bind(&local.pat, self.evaluate(&init.expr));
    }

    fn visit_expr_for_loop(&mut self, each: &syn::ExprForLoop) {
        let Value::List(values) = self.evaluate(&each.expr) else { return visit::visit_expr_for_loop(self, each) };
        self.visit_expr(&each.expr);

        let scope = self.variables.len();
        for value in values {
            self.bind(&each.pat, value);
            self.visit_block(&each.body);
            self.variables.truncate(scope);
        }
    }

    fn visit_expr_call(&mut self, call: &syn::ExprCall) {
        self.call(&call.func, call.args.iter().map(|argument| self.evaluate(argument)).collect());
        visit::visit_expr_call(self, call);
    }

    fn visit_expr_method_call(&mut self, call: &syn::ExprMethodCall) {
        if call.method == "map"
            && let Some(function @ Expr::Path(_)) = call.args.first()
            && let Value::List(values) = self.evaluate(&call.receiver)
        {
            for value in values {
                self.call(function, vec![value]);
            }
        }

        self.read_method(call);
        visit::visit_expr_method_call(self, call);
    }

    fn visit_macro(&mut self, call: &syn::Macro) {
        let Some(name) = call.path.segments.last().map(|segment| &segment.ident) else { return };
        let Some(metric_type) = find_type(name.to_string().trim_start_matches("describe_")) else { return };
        match self.read_macro(call, metric_type, name.span()) {
            Some(mention) => self.found.mentions.push(mention),
            None => self.report_unreadable(name.span()),
        }
    }

    fn visit_lit_str(&mut self, literal: &syn::LitStr) {
        let text = literal.value();
        let is_name = text.chars().all(|letter| letter.is_ascii_lowercase() || letter == '_');
        // Names of two words, such as `tiebeam_node`, are mostly those of crates.
        if is_name && text.starts_with("tiebeam_") && text.split('_').count() > 2 {
            self.found.names.push((text, Location::new(self.path, literal.span())));
        }
    }
}

fn find_type(name: &str) -> Option<&'static str> {
    TYPES.into_iter().find(|known| *known == name)
}

/// Parses the arguments of a macro of the crate `metrics`, without the values of labels.
fn macro_arguments(input: ParseStream<'_>) -> syn::Result<Vec<Expr>> {
    let mut arguments = Vec::new();
    while !input.is_empty() {
        arguments.push(input.parse()?);
        if input.parse::<Option<Token![=>]>>()?.is_some() {
            input.parse::<Expr>()?;
        }
        input.parse::<Option<Token![,]>>()?;
    }
    Ok(arguments)
}
