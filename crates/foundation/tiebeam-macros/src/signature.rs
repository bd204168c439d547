//! Parses the parameters and return types of methods, and checks whether types can be sent in messages.

use proc_macro2::{Group, Span, TokenStream, TokenTree};
use quote::{ToTokens, format_ident};
use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{Error, FnArg, GenericArgument, Ident, Pat, PathArguments, Result, ReturnType, Safety, Signature, Type};

/// A parameter other than `self`.
pub(crate) enum Parameter {
    /// A field of the message.
    Field(Ident, Box<Type>),
    /// `&mut Ctx<Self>`, recognized by the name of the type.
    Ctx(Span),
    /// `ReplyTo<R>`, recognized by the name of the type.
    ReplyTo(Box<ReplyParam>),
    /// `&ExitReason`, recognized by the name of the type.
    Reason,
}

/// A parameter of type `ReplyTo<R>`.
pub(crate) struct ReplyParam {
    pub(crate) name: Ident,
    pub(crate) ty: Type,
    pub(crate) reply: Type,
}

/// Parses the parameters after `self`. `owner` is the type that `Self` refers to.
pub(crate) fn parameters(signature: &Signature, owner: &Type) -> Result<Vec<Parameter>> {
    let mut found = Vec::new();
    for (index, input) in signature.inputs.iter().enumerate() {
        let FnArg::Typed(input) = input else { continue };
        let parameter = match &*input.ty {
            Type::Reference(reference) if is_named(&reference.elem, "Ctx") => Parameter::Ctx(input.span()),
            Type::Reference(reference) if is_named(&reference.elem, "ExitReason") => Parameter::Reason,
            ty => {
                let ty = resolve_self(ty, owner);
                let name = name(&input.pat, index);
                let reply = reply_type(&ty);
                match reply {
                    Some(reply) => Parameter::ReplyTo(Box::new(ReplyParam { name, ty, reply })),
                    None => Parameter::Field(name, Box::new(ty)),
                }
            }
        };
        found.push(parameter);
    }

    let mut contexts = found.iter().filter_map(|parameter| match parameter {
        Parameter::Ctx(span) => Some(*span),
        _ => None,
    });
    match contexts.nth(1) {
        Some(second) => Err(Error::new(second, format!("`{}` takes `ctx` twice", signature.ident))),
        None => Ok(found),
    }
}

/// Returns the return type of a method, or `()`. Replaces `Self` by `owner`.
pub(crate) fn output(signature: &Signature, owner: &Type) -> Type {
    match &signature.output {
        ReturnType::Default => syn::parse_quote!(()),
        ReturnType::Type(_, ty) => resolve_self(ty, owner),
    }
}

/// Rejects signatures that a handler can't have.
pub(crate) fn check_plain(what: &str, signature: &Signature) -> Result<()> {
    let name = &signature.ident;
    let refuse = |at: &dyn ToTokens, why: &str| Err(Error::new_spanned(at, format!("{what} `{name}` {why}")));
    if signature.generics.params.iter().next().is_some() {
        return refuse(
            &signature.generics,
            "can't be generic, because each message has a fixed type; make the actor generic instead",
        );
    }
    if let Safety::Unsafe(keyword) = &signature.safety {
        return refuse(keyword, "can't be unsafe, because the sender of a message can't guarantee its preconditions");
    }
    if let Some(variadic) = &signature.variadic {
        return refuse(variadic, "can't be variadic, because a message has fixed fields");
    }
    Ok(())
}

/// Rejects types that can't be part of a message or a reply, because they borrow or can't be named.
pub(crate) fn check_sendable(what: &str, ty: &Type) -> Result<()> {
    let mut borrows = Borrows(None);
    borrows.visit_type(ty);
    match borrows.0 {
        None => Ok(()),
        Some((tokens, why)) => Err(Error::new_spanned(tokens, format!("{what} {why}"))),
    }
}

struct Borrows(Option<(TokenStream, &'static str)>);

impl Borrows {
    fn found(&mut self, what: &impl ToTokens, why: &'static str) {
        self.0.get_or_insert_with(|| (what.to_token_stream(), why));
    }
}

const BORROWS: &str =
    "can't borrow, because a message owns its data; use an owned type such as `String`, `Vec<_>` or `Arc<_>`";
const UNNAMED: &str = "can't be an `impl Trait`, because a message has a fixed type; use that type or a `Box<dyn _>`";

impl<'ast> Visit<'ast> for Borrows {
    fn visit_type_reference(&mut self, reference: &'ast syn::TypeReference) {
        if reference.lifetime.as_ref().is_none_or(|lifetime| lifetime.ident != "static") {
            self.found(reference, BORROWS);
        }
        visit::visit_type_reference(self, reference);
    }

    fn visit_lifetime(&mut self, lifetime: &'ast syn::Lifetime) {
        if lifetime.ident != "static" {
            self.found(lifetime, BORROWS);
        }
    }

    fn visit_type_impl_trait(&mut self, unnamed: &'ast syn::TypeImplTrait) {
        self.found(unnamed, UNNAMED);
    }

    // Lifetimes in the signature of a function pointer don't make the pointer borrow anything.
    fn visit_type_fn_ptr(&mut self, _: &'ast syn::TypeFnPtr) {}

    fn visit_parenthesized_generic_arguments(&mut self, _: &'ast syn::ParenthesizedGenericArguments) {}

    fn visit_trait_bound(&mut self, bound: &'ast syn::TraitBound) {
        if bound.lifetimes.is_none() {
            visit::visit_trait_bound(self, bound);
        }
    }
}

/// Returns whether the last segment of a type's path is `name`.
pub(crate) fn is_named(ty: &Type, name: &str) -> bool {
    matches!(ty, Type::Path(path) if path.path.segments.last().is_some_and(|last| last.ident == name))
}

/// Returns the `R` of a `ReplyTo<R>`.
fn reply_type(ty: &Type) -> Option<Type> {
    let Type::Path(path) = ty else { return None };
    let last = path.path.segments.last().filter(|last| last.ident == "ReplyTo")?;
    let PathArguments::AngleBracketed(arguments) = &last.arguments else { return None };
    match arguments.args.first() {
        Some(GenericArgument::Type(reply)) => Some(reply.clone()),
        _ => None,
    }
}

/// Returns the name of a parameter in the client: its own name, or one derived from its position if it is a pattern.
fn name(pattern: &Pat, index: usize) -> Ident {
    match pattern {
        Pat::Ident(pattern) => pattern.ident.clone(),
        _ => format_ident!("argument_{index}"),
    }
}

/// Replaces `Self`, which would refer to another type in the generated code.
pub(crate) fn resolve_self(ty: &Type, owner: &Type) -> Type {
    syn::parse2(replaced(ty.to_token_stream(), owner)).unwrap_or_else(|_| ty.clone())
}

fn replaced(tokens: TokenStream, owner: &Type) -> TokenStream {
    let replace = |token| match token {
        TokenTree::Ident(ident) if ident == "Self" => owner.to_token_stream(),
        TokenTree::Group(group) => {
            let mut inner = Group::new(group.delimiter(), replaced(group.stream(), owner));
            inner.set_span(group.span());
            TokenTree::Group(inner).into()
        }
        other => other.into(),
    };
    tokens.into_iter().map(replace).collect::<Vec<TokenStream>>().into_iter().collect()
}
