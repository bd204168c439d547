//! Expands `#[protocol]` on an `impl` block: generates the handlers for one actor.

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};
use syn::spanned::Spanned;
use syn::{Error, ImplItem, ItemImpl, Path, Result};

use super::method_hash;
use crate::client::combine_errors;
use crate::message::{handler, lint_allowances, spanned_at};
use crate::method::{Kind, Method, ReplyMode, take_marker};

/// Lets an actor serve a protocol. The methods become inherent methods, which the generated handlers call.
pub(super) fn expand(mut block: ItemImpl) -> Result<TokenStream> {
    let Some((protocol, _)) = block.trait_.take() else {
        let message = "`#[protocol]` belongs on `impl Protocol for Actor`; \
                       for the actor's inherent `impl` block use `#[tiebeam::actor]`";
        return Err(Error::new_spanned(&block.self_ty, message));
    };
    let actor = (*block.self_ty).clone();

    let mut methods = Vec::new();
    let mut errors = Vec::new();
    for item in &mut block.items {
        let ImplItem::Fn(function) = item else {
            errors.push(Error::new_spanned(item, "a protocol can contain only calls and casts"));
            continue;
        };

        let name = &function.sig.ident;
        let method = match take_marker(&mut function.attrs) {
            Ok(Some(marker)) => Method::read(marker, &function.attrs, &function.sig, &actor).and_then(untagged),
            Ok(None) => Err(Error::new_spanned(name, format!("`{name}` is neither `#[call]` nor `#[cast]`"))),
            Err(error) => Err(error),
        };
        match method {
            Ok(method) => methods.push(method),
            Err(error) => errors.push(error),
        }
    }
    combine_errors(errors)?;

    let handlers = methods.iter().map(|method| {
        let span = spanned_at(method.name.span());
        let method_hash = method_hash(&method.name);
        let through = match method.kind {
            Kind::Call { .. } => ReplyMode::Deferred,
            Kind::Cast => ReplyMode::Immediate,
        };
        let message = quote_spanned!(span=> <dyn #protocol as ::tiebeam::__private::MessageOf<#method_hash>>::Message);
        handler(method, through, &message, &actor, &block.generics)
    });

    let check_complete = check_complete(&block, &protocol);
    Ok(quote!(#block #(#handlers)* #check_complete))
}

/// Rejects tags in the `impl` block. They belong to the protocol, because they are the same for all actors that serve
/// it.
fn untagged(method: Method) -> Result<Method> {
    match &method.tag {
        None => Ok(method),
        Some(tag) => Err(Error::new(
            tag.span,
            "set the tag in the protocol trait, because it is the same for all actors that implement it",
        )),
    }
}

/// Makes the compiler report missing methods here, and not where an address is first converted.
fn check_complete(block: &ItemImpl, protocol: &Path) -> TokenStream {
    let span = spanned_at(protocol.span());
    let actor = &block.self_ty;
    let lint_allowances = lint_allowances();
    let (parameters, _, clause) = block.generics.split_for_impl();
    quote_spanned! {span=>
        const _: () = {
            #lint_allowances
            fn serves #parameters (addr: &::tiebeam::Addr<#actor>) -> &dyn #protocol #clause {
                addr
            }
        };
    }
}
