//! Generates the client trait, through which addresses have the actor's calls and casts as methods.

use proc_macro2::TokenStream;
use quote::{format_ident, quote, quote_spanned};
use syn::{Error, Ident, Result};

use crate::message::{Owner, lint_allowances, spanned_at};
use crate::method::{Kind, Method, ReplyMode};

/// Inherent methods of addresses. They would take precedence over methods of the trait with the same name.
const ADDRESS_METHODS: [&str; 9] = ["call", "cast", "clone", "is_local", "name", "pid", "stop", "try_cast", "whereis"];

/// Rejects methods whose names clash.
pub(crate) fn check_names(owner: &Owner<'_>, methods: &[Method]) -> Result<()> {
    let mut errors = Vec::new();
    for (index, method) in methods.iter().enumerate() {
        let name = &method.name;
        let text = method.name.to_string();
        if ADDRESS_METHODS.contains(&text.as_str()) {
            let message = format!("`{text}` is already a method of every address; choose another name");
            errors.push(Error::new_spanned(name, message));
        }

        let message_name = owner.message_name(method);
        for other in &methods[..index] {
            if owner.message_name(other) == message_name {
                let message = format!("`{}` and `{text}` would both generate the message `{message_name}`", other.name);
                errors.push(Error::new_spanned(name, message));
            }
        }

        let is_hidden_by_try = |other: &&Method| matches!(other.kind, Kind::Cast) && try_name(other) == *name;
        if let Some(cast) = methods.iter().find(is_hidden_by_try) {
            let message = format!(
                "`{text}` is already the name of the non-waiting variant of cast `{}`; choose another name",
                cast.name
            );
            errors.push(Error::new_spanned(name, message));
        }
    }

    combine_errors(errors)
}

/// Rejects tags that several messages have.
pub(crate) fn check_tags(methods: &[Method]) -> Result<()> {
    let mut errors = Vec::new();
    for (at, method) in methods.iter().enumerate() {
        let Some(tag) = &method.tag else { continue };
        let has_same_tag = |other: &&Method| other.tag.as_ref().is_some_and(|other| other.number == tag.number);
        if let Some(first) = methods[..at].iter().find(has_same_tag) {
            let message = format!(
                "tag {} is already used by `{}`; each message needs its own permanent tag",
                tag.number, first.name
            );
            errors.push(Error::new(tag.span, message));
        }
    }
    combine_errors(errors)
}

/// Combines several errors into one. Returns `Ok` if there are none.
pub(crate) fn combine_errors(errors: Vec<Error>) -> Result<()> {
    let all = errors.into_iter().reduce(|mut all, error| {
        all.combine(error);
        all
    });
    all.map_or(Ok(()), Err)
}

pub(crate) fn client_name(owner: &Owner<'_>) -> Ident {
    format_ident!("{}Client", owner.name)
}

/// Returns the name of the method that sends a cast without waiting.
pub(crate) fn try_name(method: &Method) -> Ident {
    format_ident!("try_{}", method.name)
}

/// Generates the client trait and its implementations for the types `addresses`.
pub(crate) fn client(owner: &Owner<'_>, methods: &[Method], addresses: &[&str]) -> TokenStream {
    let trait_name = client_name(owner);
    let vis = owner.vis;
    let actor = owner.ty;
    let lint_allowances = lint_allowances();
    let generics = owner.generics;
    let (parameters, arguments, clause) = owner.generics.split_for_impl();

    let declared = methods.iter().map(|method| declaration(owner, method));
    let docs = format!(
        " The calls and casts of `{}` as methods of its addresses.\n\n\
         A cast has a variant that begins with `try_` and does \
         not wait for room in the mailbox.",
        owner.name
    );

    let implemented = addresses.iter().map(|address| {
        let address = format_ident!("{address}");
        let methods = methods.iter().map(|method| definition(owner, method));
        quote! {
            #[automatically_derived]
            impl #parameters #trait_name #arguments for ::tiebeam::#address<#actor> #clause {
                #(#methods)*
            }
        }
    });
    let of_virtual_actors = virtual_client(owner, methods);

    quote! {
        #[doc = #docs]
        #lint_allowances
        #vis trait #trait_name #generics #clause {
            #(#declared)*
        }
        #(#implemented)*
        #of_virtual_actors
    }
}

/// Generates the trait for the references of virtual actors and singletons. Only messages with a tag reach those.
fn virtual_client(owner: &Owner<'_>, methods: &[Method]) -> Option<TokenStream> {
    let actor = owner.ty;
    let path = quote!(::tiebeam::cluster::virtual_actors);
    let generate = |method: &Method| {
        let Method { name, cfgs, docs, .. } = method;
        let (names, types) = method.fields();
        let message_type = owner.message_type(method);
        let message = owner.message(method, &names);
        let mode = mode(method.reply_mode());
        let (future, send) = match method.kind {
            Kind::Call { .. } => (quote!(VirtualCall), quote!(call)),
            Kind::Cast => (quote!(VirtualCast), quote!(cast)),
        };
        let signature =
            quote!(fn #name(&self, #(#names: #types),*) -> #path::#future<'_, #actor, #message_type, #mode>);
        let summary = format!(" Sends `{name}`.\n");
        let unused = quote!(#[must_use = "nothing is sent until it is awaited"]);
        (
            quote!(#(#cfgs)* #[doc = #summary] #(#docs)* #unused #signature;),
            quote!(#(#cfgs)* #signature { self.#send(#message) }),
        )
    };
    let (declared, defined): (Vec<_>, Vec<_>) =
        methods.iter().filter(|method| method.tag.is_some()).map(generate).unzip();
    let name = format_ident!("{}VirtualClient", owner.name);
    let vis = owner.vis;
    let lint_allowances = lint_allowances();
    let generics = owner.generics;
    let (parameters, arguments, clause) = owner.generics.split_for_impl();
    let docs = format!(" The messages of `{}` as methods of a virtual actor or a singleton.", owner.name);
    (!declared.is_empty()).then(|| {
        quote! {
            ::tiebeam::__private::with_node! {
                #[doc = #docs]
                #lint_allowances
                #vis trait #name #generics #clause { #(#declared)* }

                #[automatically_derived]
                impl #parameters #name #arguments for #path::VirtualRef<#actor> #clause { #(#defined)* }
            }
        }
    })
}

/// Generates the signature of a client method.
fn method_signature(owner: &Owner<'_>, method: &Method) -> TokenStream {
    let span = spanned_at(method.name.span());
    let name = &method.name;
    let actor = owner.ty;
    let (names, types) = method.fields();
    let message = owner.message_type(method);
    let mode = mode(method.reply_mode());
    match method.kind {
        Kind::Call { .. } => quote_spanned! {span=>
            fn #name(&self, #(#names: #types),*) -> ::tiebeam::Call<'_, #actor, #message, #mode>
        },
        Kind::Cast => quote_spanned! {span=>
            fn #name(&self, #(#names: #types),*) -> ::tiebeam::Cast<'_, #actor, #message, #mode>
        },
    }
}

fn try_signature(method: &Method) -> TokenStream {
    let span = spanned_at(method.name.span());
    let name = try_name(method);
    let (names, types) = method.fields();
    quote_spanned! {span=>
        fn #name(&self, #(#names: #types),*) -> ::core::result::Result<(), ::tiebeam::CallError>
    }
}

pub(crate) fn mode(reply_mode: ReplyMode) -> TokenStream {
    match reply_mode {
        ReplyMode::Immediate => quote!(::tiebeam::ImmediateReply),
        ReplyMode::Deferred => quote!(::tiebeam::DeferredReply),
    }
}

fn declaration(owner: &Owner<'_>, method: &Method) -> TokenStream {
    let method_signature = method_signature(owner, method);
    let cfgs = &method.cfgs;
    let docs = &method.docs;
    match method.kind {
        Kind::Call { .. } => {
            let summary = format!(" Calls `{}`.\n", method.name);
            quote! {
                #(#cfgs)*
                #[doc = #summary]
                #(#docs)*
                #[must_use = "a call does nothing until it is awaited"]
                #method_signature;
            }
        }
        Kind::Cast => {
            let summary = format!(" Casts `{}`, and waits while the mailbox is full.\n", method.name);
            let try_summary = format!(" Casts `{}` without waiting.\n", method.name);
            let try_signature = try_signature(method);
            quote! {
                #(#cfgs)*
                #[doc = #summary]
                #(#docs)*
                #[must_use = "a cast does nothing until it is awaited"]
                #method_signature;

                #(#cfgs)*
                #[doc = #try_summary]
                #(#docs)*
                #try_signature;
            }
        }
    }
}

fn definition(owner: &Owner<'_>, method: &Method) -> TokenStream {
    let method_signature = method_signature(owner, method);
    let cfgs = &method.cfgs;
    let (names, _) = method.fields();
    let span = spanned_at(method.name.span());
    let message = owner.message(method, &names);
    match method.kind {
        Kind::Call { .. } => quote_spanned!(span=> #(#cfgs)* #method_signature { self.call(#message) }),
        Kind::Cast => {
            let try_signature = try_signature(method);
            let message_type = owner.message_type(method);
            quote_spanned! {span=>
                #(#cfgs)*
                #method_signature { self.cast(#message) }

                #(#cfgs)*
                #try_signature { self.try_cast::<#message_type, ::tiebeam::ImmediateReply>(#message) }
            }
        }
    }
}
