//! Expands `#[protocol]` on a trait: generates the messages, the trait that addresses implement, and the mapping from
//! the trait to its messages.

use proc_macro2::TokenStream;
use quote::{ToTokens, format_ident, quote, quote_spanned};
use syn::{Error, FnArg, Generics, ItemTrait, ReceiverKind, Result, TraitItem, TraitItemFn, Type};

use super::method_hash;
use crate::actor::table_entry;
use crate::client::{check_names, check_tags, combine_errors, try_name};
use crate::message::{Owner, lint_allowances, spanned_at};
use crate::method::{Kind, Marker, Method, ReplyMode, take_marker};

/// Makes a trait a protocol.
pub(super) fn expand(mut declared: ItemTrait) -> Result<TokenStream> {
    check(&declared)?;
    let name = declared.ident.clone();
    let ty: Type = syn::parse_quote!(dyn #name);
    let mut methods = Vec::new();
    let mut errors = Vec::new();
    for item in &mut declared.items {
        match item {
            TraitItem::Fn(function) => match read(function, &ty) {
                Ok(method) => methods.push(method),
                Err(error) => errors.push(error),
            },
            other => errors.push(Error::new_spanned(other, "a protocol can contain only calls and casts")),
        }
    }
    let vis = declared.vis.clone();
    let generics = Generics::default();
    let owner = Owner { name: &name, generics: &generics, ty: &ty, vis: &vis };
    errors.extend(check_names(&owner, &methods).err());
    errors.extend(check_tags(&methods).err());
    combine_errors(errors)?;

    let structs = methods.iter().map(|method| owner.message_struct(method));
    let signatures = methods.iter().map(signature);
    let keys = methods.iter().map(|method| {
        let message = owner.message_type(method);
        let method_hash = method_hash(&method.name);
        quote! {
            #[automatically_derived]
            impl ::tiebeam::__private::MessageOf<#method_hash> for #ty {
                type Message = #message;
            }
        }
    });
    let addresses = ["Addr", "NamedAddr"].map(|address| on_address(&owner, &methods, address));
    let attributes = &declared.attrs;
    let entries = entries(&owner, &methods);
    let lint_allowances = lint_allowances();
    Ok(quote! {
        #(#structs)*

        #(#attributes)*
        #lint_allowances
        #vis trait #name: ::core::marker::Send + ::core::marker::Sync + 'static {
            #(#signatures)*
        }

        #(#keys)*
        #(#addresses)*
        #entries
    })
}

/// Rejects traits that can't be protocols.
fn check(declared: &ItemTrait) -> Result<()> {
    let refuse =
        |at: &dyn ToTokens, why: &str| Err(Error::new_spanned(at, format!("protocol `{}` {why}", declared.ident)));
    if !declared.generics.params.is_empty() {
        return refuse(
            &declared.generics,
            "is generic, but each of its messages has a fixed type; define one protocol per type",
        );
    }
    if !declared.supertraits.is_empty() {
        return refuse(&declared.supertraits, "has supertraits, but addresses implement only its messages");
    }
    Ok(())
}

fn read(function: &mut TraitItemFn, ty: &Type) -> Result<Method> {
    let marker = take_marker(&mut function.attrs)?;
    let name = &function.sig.ident;
    let signature = &function.sig;

    let marker = match marker {
        Some(Marker::Call { deferred: Some(span), .. }) => {
            let message = format!(
                "write `deferred` in the `impl` block of the actor, because each actor decides \
                 whether it replies to `{name}` later"
            );
            return Err(Error::new(span, message));
        }
        Some(marker) => marker,
        None => return Err(Error::new_spanned(name, format!("`{name}` is neither `#[call]` nor `#[cast]`"))),
    };

    // The generated trait bounds list all messages, and `cfg` can't remove a single bound.
    if let Some(cfg) = function.attrs.iter().find(|attribute| attribute.path().is_ident("cfg")) {
        return Err(Error::new_spanned(cfg, "a method of a protocol can't have `cfg`; put it on the whole trait"));
    }
    if let Some(body) = &function.default {
        return Err(Error::new_spanned(body, format!("`{name}` can't have a body, because the actor implements it")));
    }
    if let Some(keyword) = &signature.asyncness {
        let message =
            format!("`{name}` can't be async, because the generated method returns a future anyway; write `fn`");
        return Err(Error::new_spanned(keyword, message));
    }
    if let Some(FnArg::Receiver(receiver)) = signature.inputs.first()
        && matches!(receiver.kind, ReceiverKind::Reference(_, _, Some(_)))
    {
        let message = format!("`{name}` is called on a shared address; take `&self`");
        return Err(Error::new_spanned(receiver, message));
    }

    let mut method = Method::read(marker, &function.attrs, signature, ty)?;
    if let Kind::Call { reply_mode, .. } = &mut method.kind {
        // An actor may reply when the method returns or later. `Deferred` supports both.
        *reply_mode = ReplyMode::Deferred;
    }
    Ok(method)
}

/// Generates the signature of a method in the trait that addresses and mocks implement.
fn signature(method: &Method) -> TokenStream {
    let span = spanned_at(method.name.span());
    let name = &method.name;
    let (names, types) = method.fields();
    let docs = &method.docs;
    match &method.kind {
        Kind::Call { reply, .. } => quote_spanned! {span=>
            #(#docs)*
            #[must_use = "a call does nothing until it is awaited"]
            fn #name(&self, #(#names: #types),*) -> ::tiebeam::BoxCall<#reply>;
        },
        Kind::Cast => {
            let try_name = try_name(method);
            let summary = format!(" Casts `{name}` without waiting.");
            quote_spanned! {span=>
                #(#docs)*
                fn #name(&self, #(#names: #types),*) -> ::tiebeam::BoxCast<'_>;

                #[doc = #summary]
                fn #try_name(&self, #(#names: #types),*) -> ::core::result::Result<(), ::tiebeam::CallError> {
                    ::tiebeam::__private::try_now(self.#name(#(#names),*))
                }
            }
        }
    }
}

/// Generates the trait bounds of an actor `A` that serves the protocol.
fn bounds(owner: &Owner<'_>, methods: &[Method]) -> TokenStream {
    let bounds = methods.iter().map(|method| {
        let message = owner.message_type(method);
        let reply = method.reply();
        match method.kind {
            Kind::Call { .. } => quote!(A: ::tiebeam::Deferred<#message, Reply = #reply>,),
            Kind::Cast => quote!(A: ::tiebeam::Handler<#message, Reply = ()>,),
        }
    });
    quote!(A: ::tiebeam::Actor, #(#bounds)*)
}

/// Implements the trait for `Addr<A>` or `NamedAddr<A>`.
fn on_address(owner: &Owner<'_>, methods: &[Method], address: &str) -> TokenStream {
    let name = owner.name;
    let ty = owner.ty;
    let bounds = bounds(owner, methods);
    let address = format_ident!("{address}");
    let methods = methods.iter().map(|method| {
        let span = spanned_at(method.name.span());
        let name = &method.name;
        let (names, types) = method.fields();
        let message = owner.message(method, &names);
        let message_type = owner.message_type(method);
        match &method.kind {
            Kind::Call { reply, .. } => quote_spanned! {span=>
                fn #name(&self, #(#names: #types),*) -> ::tiebeam::BoxCall<#reply> {
                    let (to, message) = (self.clone(), #message);
                    ::tiebeam::BoxCall::new(move |timeout| async move {
                        to.call::<#message_type, ::tiebeam::DeferredReply>(message).timeout(timeout).await
                    })
                }
            },
            Kind::Cast => {
                let try_name = try_name(method);
                quote_spanned! {span=>
                    fn #name(&self, #(#names: #types),*) -> ::tiebeam::BoxCast<'_> {
                        ::std::boxed::Box::pin(self.cast::<#message_type, ::tiebeam::ImmediateReply>(#message))
                    }

                    fn #try_name(&self, #(#names: #types),*) -> ::core::result::Result<(), ::tiebeam::CallError> {
                        self.try_cast::<#message_type, ::tiebeam::ImmediateReply>(#message)
                    }
                }
            }
        }
    });
    quote! {
        #[automatically_derived]
        impl<A> #name for ::tiebeam::#address<A> where #bounds {
            #(#methods)*
        }

        #[automatically_derived]
        impl<A> ::tiebeam::__private::Serves<#ty> for ::tiebeam::#address<A> where #bounds {
            fn serve(self) -> ::std::sync::Arc<#ty> {
                ::std::sync::Arc::new(self)
            }
        }
    }
}

/// Lets an actor that serves the protocol add the tagged messages to its table.
fn entries(owner: &Owner<'_>, methods: &[Method]) -> TokenStream {
    let ty = owner.ty;
    let bounds = bounds(owner, methods);
    let entries = methods.iter().map(|method| table_entry(method, &owner.message_type(method)));
    quote! {
        #[automatically_derived]
        impl<A> ::tiebeam::__private::Entries<A> for #ty where #bounds {
            fn add_to(table: ::tiebeam::MessageTable<A>) -> ::tiebeam::MessageTable<A> {
                #(#entries)*
                table
            }
        }
    }
}
