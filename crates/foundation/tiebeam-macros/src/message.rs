//! Generates message types and their handlers.

use proc_macro2::{Span, TokenStream};
use quote::{format_ident, quote, quote_spanned};
use syn::{Generics, Ident, Index, Type, Visibility};

use crate::method::{Kind, Method, ReplyMode};
use crate::signature::Parameter;

/// The actor or protocol to which the messages belong.
pub(crate) struct Owner<'a> {
    /// The prefix of the names of generated items.
    pub(crate) name: &'a Ident,
    /// The generic parameters of the messages. Empty for a protocol.
    pub(crate) generics: &'a Generics,
    /// The type of the actor. Generic messages refer to it, so that they use all of its parameters.
    pub(crate) ty: &'a Type,
    pub(crate) vis: &'a Visibility,
}

/// Silences lints that would complain to users about generated code. A lint that the user's crate forbids can't be
/// silenced, so the list is short.
pub(crate) fn lint_allowances() -> TokenStream {
    quote! {
        #[allow(
            dead_code, missing_debug_implementations, private_bounds, private_interfaces, unnameable_types,
            unreachable_pub,
            reason = "generated code may be unused"
        )]
    }
}

/// Silences the lint about an `async` method of a trait that awaits nothing, for one that calls a user's plain method.
pub(crate) fn may_not_await() -> TokenStream {
    quote!(#[allow(unknown_lints, clippy::unused_async_trait_impl, reason = "the user's method needn't be async")])
}

/// Converts `add_item` to `AddItem`.
pub(crate) fn camel_case(name: &Ident) -> String {
    let name = name.to_string();
    let words = name.trim_start_matches("r#").split('_');
    words
        .flat_map(|word| word.chars().enumerate().map(|(at, c)| if at == 0 { c.to_ascii_uppercase() } else { c }))
        .collect()
}

/// Returns a span that is shown at `span` but resolves names like the macro's own code. So errors point to the user's
/// method.
pub(crate) fn spanned_at(span: Span) -> Span {
    Span::mixed_site().located_at(span)
}

impl Owner<'_> {
    /// Returns the name of a method's message type.
    pub(crate) fn message_name(&self, method: &Method) -> Ident {
        format_ident!("{}{}", self.name, camel_case(&method.name), span = method.name.span())
    }

    /// Returns a method's message type with its generic parameters.
    pub(crate) fn message_type(&self, method: &Method) -> TokenStream {
        let name = self.message_name(method);
        let (_, parameters, _) = self.generics.split_for_impl();
        quote!(#name #parameters)
    }

    /// Generates a message from `arguments`.
    pub(crate) fn message(&self, method: &Method, arguments: &[&Ident]) -> TokenStream {
        let name = self.message_name(method);
        match (arguments, self.generics.params.is_empty()) {
            ([], true) => quote!(#name),
            (_, true) => quote!(#name(#(#arguments),*)),
            (_, false) => quote!(#name(#(#arguments,)* ::core::marker::PhantomData)),
        }
    }

    /// Generates the struct of a method's message.
    pub(crate) fn message_struct(&self, method: &Method) -> TokenStream {
        let name = self.message_name(method);
        let (_, types) = method.fields();
        let vis = self.vis;
        let ty = self.ty;
        let generics = self.generics;
        let cfgs = &method.cfgs;
        let docs = &method.docs;
        let summary = format!(" Message `{}` of `{}`.\n", method.name, self.name);

        let is_generic = !generics.params.is_empty();
        let bound = is_generic.then(|| quote!(, bound = ""));
        let clause = &generics.where_clause;
        let serde = method.tag.as_ref().map(|_| {
            quote! {
                #[derive(::tiebeam::__private::serde::Serialize, ::tiebeam::__private::serde::Deserialize)]
                #[serde(crate = "::tiebeam::__private::serde" #bound)]
            }
        });

        let fields = match (types.is_empty(), is_generic) {
            (true, false) => None,
            (false, false) => Some(quote!((#(pub #types),*))),
            (_, true) => {
                let skip = method.tag.as_ref().map(|_| quote!(#[serde(skip)]));
                Some(quote!((#(pub #types,)* #skip pub ::core::marker::PhantomData<fn() -> #ty>)))
            }
        };

        let lint_allowances = lint_allowances();
        let broadcastable = (matches!(method.kind, Kind::Cast) && !is_generic).then(|| self.broadcastable(method));
        quote! {
            #(#cfgs)*
            #[doc = #summary]
            #(#docs)*
            #lint_allowances
            #serde
            #vis struct #name #generics #fields #clause;

            #broadcastable
        }
    }

    /// Lets a process group broadcast a cast whose arguments can be cloned.
    ///
    /// A program may implement `Clone` for the message by hand, which makes it `Broadcastable` too. A second
    /// implementation of either trait would break that program, so this one then goes to an unused type.
    fn broadcastable(&self, method: &Method) -> TokenStream {
        let name = self.message_name(method);
        let (_, types) = method.fields();
        let cfgs = &method.cfgs;
        let indexes: Vec<_> = (0..types.len()).map(Index::from).collect();
        let lint_allowances = lint_allowances();

        // Without `for`, a bound that doesn't hold for a concrete type is an error (rust-lang/rust#48214).
        let items = quote! {
            use ::tiebeam::__private::NotClone as _;

            struct __IsClone<const YES: bool>;
            struct __Unused(#(#types),*);

            trait __Choose {
                type Implementor;
            }
            impl __Choose for __IsClone<false> {
                type Implementor = #name;
            }
            impl __Choose for __IsClone<true> {
                type Implementor = __Unused;
            }

            #[automatically_derived]
            impl ::tiebeam::cluster::groups::Broadcastable
                for <__IsClone<{ ::tiebeam::__private::CloneProbe::<#name>::IS_CLONE }> as __Choose>::Implementor
            where
                #(for<'__any> #types: ::core::clone::Clone,)*
            {
                fn copy_for_member(&self) -> Self {
                    Self { #(#indexes: ::core::clone::Clone::clone(&self.#indexes)),* }
                }
            }
        };

        quote! {
            ::tiebeam::__private::with_node! {
                #(#cfgs)*
                #lint_allowances
                const _: () = { #items };
            }
        }
    }
}

/// Generates the handler of `message`, which calls the method of `actor`. `through` selects the trait:
/// [`ReplyMode::Immediate`] means `Handler`, [`ReplyMode::Deferred`] means `Deferred`. A method that replies when it
/// returns can be called through either.
pub(crate) fn handler(
    method: &Method,
    through: ReplyMode,
    message: &TokenStream,
    actor: &Type,
    generics: &Generics,
) -> TokenStream {
    let span = spanned_at(method.name.span());
    let name = &method.name;
    let cfgs = &method.cfgs;
    let await_token = &method.await_token;
    let reply = method.reply();
    let mut index = 0..;
    let arguments = method.parameters.iter().map(|parameter| match parameter {
        Parameter::Field(..) => {
            let index = Index::from(index.next().unwrap_or_default());
            quote_spanned!(span=> message.#index)
        }
        Parameter::Ctx(_) => quote_spanned!(span=> ctx),
        Parameter::ReplyTo(_) | Parameter::Reason => quote_spanned!(span=> reply_to),
    });
    let call = quote_spanned!(span=> Self::#name(self, #(#arguments),*) #await_token);
    let (parameters, _, clause) = generics.split_for_impl();
    let answered = match method.reply_mode() {
        ReplyMode::Immediate => quote_spanned!(span=> reply_to.send(#call)),
        ReplyMode::Deferred => call.clone(),
    };
    let may_not_await = may_not_await();
    let body = match through {
        ReplyMode::Immediate => quote_spanned! {span=>
            impl #parameters ::tiebeam::Handler<#message> for #actor #clause {
                type Reply = #reply;

                #may_not_await
                async fn handle(&mut self, message: #message, ctx: &mut ::tiebeam::Ctx<Self>) -> #reply {
                    let _ = (&message, &ctx);
                    #call
                }
            }
        },
        ReplyMode::Deferred => quote_spanned! {span=>
            impl #parameters ::tiebeam::Deferred<#message> for #actor #clause {
                type Reply = #reply;

                #may_not_await
                async fn handle_call(
                    &mut self,
                    message: #message,
                    reply_to: ::tiebeam::ReplyTo<#reply>,
                    ctx: &mut ::tiebeam::Ctx<Self>,
                ) {
                    let _ = (&message, &ctx);
                    #answered;
                }
            }
        },
    };
    quote!(#(#cfgs)* #[automatically_derived] #body)
}
