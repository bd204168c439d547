//! Reads the defaults of a section from its `impl Default`, which may use literals and simple arithmetic.
//!
//! A test in `crates/tiebeam-cli/tests/it/reference.rs` compares the result with the compiled defaults.

use anyhow::{Context, bail};
use syn::{Attribute, BinOp, Expr, ExprBinary, Fields, File, ImplItem, Item, Lit, Member, Pat, Path, Stmt, Type};
use toml::Value;

/// Returns the default of a field of the struct `section`; nothing for an empty text, path, list or table.
pub(super) fn default_of(file: &File, section: &str, field: &syn::Field) -> anyhow::Result<Option<Value>> {
    let Some(statements) = default_function(file, section) else { return Ok(default_of_type(file, &field.ty)) };
    let Some(Stmt::Expr(Expr::Struct(literal), None)) = statements.last() else {
        bail!("`default` of {section} must end with a struct literal");
    };

    let is_field = |member: &Member| matches!(member, Member::Named(name) if Some(name) == field.ident.as_ref());
    match literal.fields.iter().find(|value| is_field(&value.member)) {
        Some(value) => evaluate(&value.expr, statements),
        None => Ok(default_of_type(file, &field.ty)),
    }
}

/// Returns the statements of the function in `impl Default`; nothing if the default is derived.
fn default_function<'a>(file: &'a File, section: &str) -> Option<&'a [Stmt]> {
    file.items.iter().find_map(|item| {
        let Item::Impl(block) = item else { return None };
        let (implemented, _) = block.trait_.as_ref()?;
        let ImplItem::Fn(function) = block.items.first()? else { return None };
        let is_wanted = implemented.is_ident("Default") && type_name(&block.self_ty) == section;
        is_wanted.then_some(function.block.stmts.as_slice())
    })
}

fn default_of_type(file: &File, field_type: &Type) -> Option<Value> {
    match type_name(field_type).as_str() {
        "bool" => Some(Value::Boolean(false)),
        "u16" | "u32" | "u64" | "usize" => Some(Value::Integer(0)),
        name => default_variant(file, name).map(Value::String),
    }
}

/// Returns the variant with `#[default]` of the enum `name`, as a file spells it.
fn default_variant(file: &File, name: &str) -> Option<String> {
    let is_marked = |attributes: &[Attribute]| attributes.iter().any(|attribute| attribute.path().is_ident("default"));
    file.items.iter().find_map(|item| {
        let Item::Enum(choice) = item else { return None };
        let variant = choice.variants.iter().find(|variant| is_marked(&variant.attrs))?;
        let is_wanted = choice.ident == name && variant.fields == Fields::Unit;
        is_wanted.then(|| variant.ident.to_string().to_lowercase())
    })
}

/// Returns the name of a type without its module and its parameters.
pub(super) fn type_name(named: &Type) -> String {
    match named {
        Type::Path(named) => last_segment(&named.path),
        _ => String::new(),
    }
}

fn last_segment(path: &Path) -> String {
    path.segments.last().map(|segment| segment.ident.to_string()).unwrap_or_default()
}

/// Evaluates an expression, which may name the variables of `statements`.
fn evaluate(expression: &Expr, statements: &[Stmt]) -> anyhow::Result<Option<Value>> {
    let value = match expression {
        Expr::Lit(literal) => evaluate_literal(&literal.lit)?,
        Expr::Binary(binary) => evaluate_binary(binary, statements)?,
        // The page describes the program with all features.
        Expr::Macro(call) if call.mac.path.is_ident("cfg") => Value::Boolean(true),
        // Such as `String::new()`.
        Expr::Call(call) if call.args.is_empty() => return Ok(None),
        Expr::MethodCall(call) if call.method == "into" || call.method == "to_owned" => {
            return evaluate(&call.receiver, statements);
        }
        // A socket address.
        Expr::Tuple(pair) if pair.elems.len() == 2 => {
            let host = evaluate(&pair.elems[0], statements)?.context("expected a host")?;
            let port = evaluate(&pair.elems[1], statements)?.context("expected a port")?;
            Value::String(format!("{}:{port}", host.as_str().context("expected a host")?))
        }
        Expr::Path(named) => match last_segment(&named.path).as_str() {
            "UNSPECIFIED" => Value::from("0.0.0.0"),
            "LOCALHOST" => Value::from("127.0.0.1"),
            name => return evaluate(variable(statements, name)?, statements),
        },
        _ => bail!("expected a literal, or a product of literals"),
    };
    Ok(Some(value))
}

fn evaluate_literal(literal: &Lit) -> anyhow::Result<Value> {
    Ok(match literal {
        Lit::Str(text) => Value::String(text.value()),
        Lit::Int(number) => Value::Integer(number.base10_parse()?),
        Lit::Float(number) => Value::Float(number.base10_parse()?),
        Lit::Bool(flag) => Value::Boolean(flag.value),
        _ => bail!("expected a text, a number or a boolean"),
    })
}

fn evaluate_binary(binary: &ExprBinary, statements: &[Stmt]) -> anyhow::Result<Value> {
    let integer = |side| evaluate(side, statements)?.and_then(|value| value.as_integer()).context("expected a number");
    let left = integer(&binary.left)?;
    let right = integer(&binary.right)?;
    match binary.op {
        BinOp::Mul(_) => Ok(Value::Integer(left * right)),
        BinOp::Shl(_) => Ok(Value::Integer(left << right)),
        _ => bail!("expected `*` or `<<`"),
    }
}

fn variable<'a>(statements: &'a [Stmt], name: &str) -> anyhow::Result<&'a Expr> {
    let value = statements.iter().find_map(|statement| {
        let Stmt::Local(local) = statement else { return None };
        let is_wanted = matches!(&local.pat, Pat::Ident(pattern) if pattern.ident == name);
        local.init.as_ref().filter(|_| is_wanted)
    });
    Ok(&value.with_context(|| format!("{name} is no variable of the function; write its value"))?.expr)
}
