//! The product's code stays plain: long functions have paragraphs, a `let` has one value, and errors have types.
//!
//! `exceptions.txt` has the number of exceptions in each file, so that none can be added without a change of that list.
//! Tests are exempt. Clippy finds the matches on a `bool`.

use std::collections::BTreeMap;

use syn::spanned::Spanned;
use syn::visit::{self, Visit};

use crate::{Finding, Tree};

/// Lines of `path pattern count`; `#` begins a comment.
const EXCEPTIONS: &str = "crates/dev/xtask/exceptions.txt";

/// A body of this many lines needs a blank one.
const LONG_BODY_LINES: usize = 25;

/// A body with fewer statements is one expression, such as a `match` or a table, and has no steps to divide.
const STEPS_MIN: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Pattern {
    NoParagraphs,
    TupleLet,
    StringError,
}

impl Pattern {
    const ALL: [Self; 3] = [Self::NoParagraphs, Self::TupleLet, Self::StringError];

    /// Returns the word for the pattern in [`EXCEPTIONS`].
    const fn name(self) -> &'static str {
        match self {
            Self::NoParagraphs => "no-paragraphs",
            Self::TupleLet => "tuple-let",
            Self::StringError => "string-error",
        }
    }

    const fn advice(self) -> &'static str {
        match self {
            Self::NoParagraphs => "long function has no blank line: divide it by its steps",
            Self::TupleLet => "`let` binds several values: write one `let` for each",
            Self::StringError => "error is a `String`: give it a type",
        }
    }
}

/// Checks that each file of the product has exactly the listed number of exceptions.
pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut listed = read_exceptions(tree, &mut findings);

    for (path, text) in tree.sources().filter(|(path, _)| is_product(path)) {
        // The rule `lengths` reports files that don't parse.
        let Ok(file) = syn::parse_file(text) else { continue };
        let mut search = Search { lines: text.lines().collect(), found: BTreeMap::new() };
        search.visit_file(&file);

        for (pattern, lines) in search.found {
            let allowed = listed.remove(&(path, pattern)).unwrap_or(0);
            findings.extend(compare(path, pattern, &lines, allowed));
        }
    }

    for ((path, pattern), allowed) in listed {
        findings.extend(compare(path, pattern, &[], allowed));
    }
    findings
}

fn is_product(path: &str) -> bool {
    let is_test = path.contains("/tests/") || path.ends_with("tests.rs");
    path.starts_with("crates/") && !is_test
}

/// Reports all `lines` if they are too many, since nothing says which one is new.
fn compare(path: &str, pattern: Pattern, lines: &[usize], allowed: usize) -> Vec<Finding> {
    if lines.len() > allowed {
        return lines.iter().map(|line| Finding::line(path, *line, pattern.advice())).collect();
    }
    if lines.len() < allowed {
        let message = format!("{path} has only {} of {}: lower its count", lines.len(), pattern.name());
        return vec![Finding::file(EXCEPTIONS, message)];
    }
    Vec::new()
}

fn read_exceptions<'a>(tree: &'a Tree, findings: &mut Vec<Finding>) -> BTreeMap<(&'a str, Pattern), usize> {
    let mut listed = BTreeMap::new();
    for (number, line) in (1..).zip(tree.text(EXCEPTIONS).unwrap_or_default().lines()) {
        let entry = line.split('#').next().unwrap_or_default().trim();
        if entry.is_empty() {
            continue;
        }

        match parse_exception(entry) {
            Some((path, pattern, count)) => {
                listed.insert((path, pattern), count);
            }
            None => findings.push(Finding::line(EXCEPTIONS, number, "is not `path pattern count`")),
        }
    }
    listed
}

fn parse_exception(entry: &str) -> Option<(&str, Pattern, usize)> {
    let [path, name, count] = entry.split_whitespace().collect::<Vec<_>>()[..] else { return None };
    let pattern = Pattern::ALL.into_iter().find(|pattern| pattern.name() == name)?;
    Some((path, pattern, count.parse().ok()?))
}

/// Collects the numbers of the lines at which each pattern begins.
struct Search<'a> {
    lines: Vec<&'a str>,
    found: BTreeMap<Pattern, Vec<usize>>,
}

impl Search<'_> {
    fn add(&mut self, pattern: Pattern, place: &impl Spanned) {
        self.found.entry(pattern).or_default().push(place.span().start().line);
    }

    fn check_paragraphs(&mut self, signature: &syn::Signature, body: &syn::Block) {
        let opening = body.brace_token.span.open().start().line;
        let closing = body.brace_token.span.close().start().line;
        let inner = self.lines.get(opening..closing - 1).unwrap_or_default();
        if inner.len() < LONG_BODY_LINES || inner.iter().any(|line| line.trim().is_empty()) {
            return;
        }

        let mut steps = Steps::default();
        steps.visit_block(body);
        if steps.count >= STEPS_MIN {
            self.add(Pattern::NoParagraphs, &signature.ident);
        }
    }
}

impl<'ast> Visit<'ast> for Search<'_> {
    fn visit_item_mod(&mut self, item: &'ast syn::ItemMod) {
        if item.ident != "tests" {
            visit::visit_item_mod(self, item);
        }
    }

    fn visit_item_fn(&mut self, item: &'ast syn::ItemFn) {
        self.check_paragraphs(&item.sig, &item.block);
        visit::visit_item_fn(self, item);
    }

    fn visit_impl_item_fn(&mut self, item: &'ast syn::ImplItemFn) {
        self.check_paragraphs(&item.sig, &item.block);
        visit::visit_impl_item_fn(self, item);
    }

    fn visit_local(&mut self, local: &'ast syn::Local) {
        let pattern = match &local.pat {
            syn::Pat::Type(typed) => &typed.pat,
            untyped => untyped,
        };

        // With an `else`, the statement tests its values together.
        if let syn::Pat::Tuple(_) = pattern
            && let Some(init) = &local.init
            && let syn::Expr::Tuple(_) = &*init.expr
            && init.diverge.is_none()
        {
            self.add(Pattern::TupleLet, &local.let_token);
        }
        visit::visit_local(self, local);
    }

    fn visit_path_segment(&mut self, segment: &'ast syn::PathSegment) {
        if segment.ident == "Result"
            && let syn::PathArguments::AngleBracketed(arguments) = &segment.arguments
            && let Some(syn::GenericArgument::Type(syn::Type::Path(error))) = arguments.args.iter().nth(1)
            && error.path.is_ident("String")
        {
            self.add(Pattern::StringError, &segment.ident);
        }
        visit::visit_path_segment(self, segment);
    }
}

/// Counts the statements that end with a semicolon, nested ones too.
#[derive(Default)]
struct Steps {
    count: usize,
}

impl<'ast> Visit<'ast> for Steps {
    fn visit_stmt(&mut self, statement: &'ast syn::Stmt) {
        if !matches!(statement, syn::Stmt::Expr(_, None)) {
            self.count += 1;
        }
        visit::visit_stmt(self, statement);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::assert_found;

    const PATH: &str = "crates/a/src/lib.rs";
    const STRING_ERROR: &str = "fn f() -> Result<(), String> {}\n";

    fn finding(line: usize, pattern: Pattern) -> String {
        format!("{PATH}:{line}: {}", pattern.advice())
    }

    #[test]
    fn long_function_needs_a_blank_line_if_it_has_steps() {
        let function = |body: String| format!("impl A {{\nfn f() {{\n{body}}}\n}}\n");
        let steps = |count| "step();\n".repeat(count);
        assert_found(check, &[(PATH, &function(steps(25)))], &[&finding(2, Pattern::NoParagraphs)]);

        let table = format!("[\n{}]\n", "1,\n".repeat(30));
        for body in [steps(24), steps(20) + "\n" + &steps(20), table] {
            assert_found(check, &[(PATH, &function(body))], &[]);
        }
    }

    #[test]
    fn let_of_several_values_is_reported_unless_it_tests_them() {
        let source = "fn f() {\nlet (a, b) = (1, 2);\nlet (c, d): (u8, u8) = (a, b);\nlet (e, f) = pair();\n\
                      let (Some(g), Some(h)) = (e, f) else { return };\n}\n";
        assert_found(check, &[(PATH, source)], &[&finding(2, Pattern::TupleLet), &finding(3, Pattern::TupleLet)]);
    }

    #[test]
    fn string_is_reported_as_an_error_but_not_as_a_value() {
        let source = "fn f() -> Option<Result<(), String>> {}\nfn g() -> Result<Map<u8, String>, Error> {}\n";
        assert_found(check, &[(PATH, source)], &[&finding(1, Pattern::StringError)]);
    }

    #[test]
    fn tests_are_exempt() {
        let module = format!("mod tests {{\n{STRING_ERROR}}}\n");
        let files = [(PATH, &*module), ("crates/a/src/tests.rs", STRING_ERROR), ("crates/a/tests/b.rs", STRING_ERROR)];
        assert_found(check, &files, &[]);
    }

    #[test]
    fn count_of_exceptions_must_be_exact() {
        let list = format!("# path pattern count\n{PATH} string-error 1\n");
        let assert_with = |count: usize, expected: &[&str]| {
            assert_found(check, &[(PATH, &STRING_ERROR.repeat(count)), (EXCEPTIONS, &list)], expected);
        };

        assert_with(1, &[]);
        assert_with(2, &[&finding(1, Pattern::StringError), &finding(2, Pattern::StringError)]);
        assert_with(0, &[&format!("{EXCEPTIONS}: {PATH} has only 0 of string-error: lower its count")]);
    }

    #[test]
    fn malformed_exception_is_reported() {
        let expected = format!("{EXCEPTIONS}:1: is not `path pattern count`");
        assert_found(check, &[(EXCEPTIONS, "a.rs long-names 1\n")], &[&expected]);
    }
}
