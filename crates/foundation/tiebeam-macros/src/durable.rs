//! Expands `#[durable]` on an inherent `impl` block.

mod call;
mod schema;

use proc_macro2::TokenStream;
use quote::{format_ident, quote, quote_spanned};
use syn::parse::Parser;
use syn::spanned::Spanned;
use syn::{Error, FnArg, Ident, ImplItem, ImplItemFn, ItemImpl, LitInt, LitStr, Result, Type, Visibility};

use self::call::Call;
use crate::actor::name_of;
use crate::client::combine_errors;
use crate::message::lint_allowances;

/// The longest kind that a cluster accepts.
const KIND_BYTES_MAX: usize = 128;
/// The longest name of a topic that a cluster accepts.
const TOPIC_BYTES_MAX: usize = 249;

struct Options {
    kind: String,
    version: u32,
    events: Option<LitStr>,
    emits: Option<Type>,
    vis: Visibility,
}

/// The methods of the block that matter.
#[derive(Default)]
struct Methods {
    calls: Vec<Call>,
    /// With the type of the events.
    fold: Option<(Ident, Type)>,
    migrate: Option<Ident>,
}

/// Expands `#[durable]`. After a mistake the block is kept, because its absence would cause further errors.
pub(crate) fn expand(options: TokenStream, item: TokenStream) -> TokenStream {
    let Ok(mut block) = syn::parse2::<ItemImpl>(item.clone()) else {
        return quote!(::core::compile_error!("`#[durable]` belongs on the `impl` block of the actor's state"); #item);
    };
    let generated = generate(options, &mut block).unwrap_or_else(Error::into_compile_error);
    quote!(#block #generated)
}

fn generate(options: TokenStream, block: &mut ItemImpl) -> Result<TokenStream> {
    let methods = Methods::read(block);
    check_block(block)?;

    let actor = &*block.self_ty;
    let name = name_of(&block.self_ty)?;
    let options = Options::read(options, &name)?;
    let methods = methods?;
    let event = event_type(&options, &methods)?;
    let Options { kind, version, events, vis, .. } = options;

    let handle = format_ident!("{name}Ref");
    let sender = format_ident!("{name}Sender");
    let public = quote!(::tiebeam::durable);
    let private = quote!(::tiebeam::durable::__private);

    let fold = optional(methods.fold.as_ref().map(|(name, _)| quote!(Self::#name)));
    let topic = optional(events.map(|topic| quote!(#topic)));
    let migrate = optional(methods.migrate.as_ref().map(|name| {
        quote_spanned!(name.span()=> |version, state| Self::#name(version, state).map_err(|error| ::std::format!("{error:#}")))
    }));

    let each = |generate: fn(&Call) -> TokenStream| methods.calls.iter().map(generate).collect::<TokenStream>();
    let entries = each(Call::entry);
    let arms = each(Call::arm);
    let calls = each(Call::call);
    let sends = each(Call::send);
    let handles = handles((&handle, calls), (&sender, sends), &name, &vis);
    let lint_allowances = lint_allowances();
    let variables = call::variables();
    let [tx, method, arguments] = &variables;

    Ok(quote! {
        #handles

        #lint_allowances
        impl #actor {
            /// The application that runs these actors on a node.
            #vis const APP: #public::DurableCode = #public::DurableCode::of::<Self>();
        }

        #[automatically_derived]
        impl #public::Durable for #actor {
            const KIND: &'static str = #kind;
            const VERSION: u32 = #version;
            const METHODS: &'static [#private::Method] = &[#entries];
            const EVENTS_TOPIC: ::core::option::Option<&'static str> = #topic;
            const FOLD: ::core::option::Option<fn(&mut Self, #event)> = #fold;
            const MIGRATE: ::core::option::Option<
                fn(u32, #private::Value) -> ::core::result::Result<Self, ::std::string::String>,
            > = #migrate;
            type Event = #event;
            type Ref = #handle;
            type Sender<'a> = #sender<'a>;

            fn handle(
                &mut self,
                #tx: &mut #public::Tx<Self>,
                #method: &str,
                #arguments: &str,
            ) -> ::core::result::Result<::std::string::String, #private::Rejection> {
                let _ = (&#tx, #arguments);
                match #method {
                    #arms
                    _ => ::core::unreachable!("only listed methods are called"),
                }
            }
        }
    })
}

/// Generates the type of the actor's events.
fn event_type(options: &Options, methods: &Methods) -> Result<TokenStream> {
    match (&options.emits, &methods.fold, &options.events) {
        (Some(emits), Some(_), _) => {
            Err(Error::new_spanned(emits, "the method with `#[fold]` names the type of the events; remove `emits`"))
        }
        (Some(event), None, _) | (None, Some((_, event)), _) => Ok(quote!(#event)),
        (None, None, Some(topic)) => {
            let message = "only an actor that has a method with `#[fold]` or the option `emits` has events";
            Err(Error::new_spanned(topic, message))
        }
        (None, None, None) => Ok(quote!(::tiebeam::durable::NoEvent)),
    }
}

fn check_block(block: &ItemImpl) -> Result<()> {
    if block.trait_.is_some() || !block.generics.params.is_empty() {
        let message = "`#[durable]` belongs on an inherent `impl` block without generics";
        return Err(Error::new_spanned(&block.self_ty, message));
    }
    Ok(())
}

/// Generates the expression of an `Option`.
fn optional(value: Option<TokenStream>) -> TokenStream {
    match value {
        Some(value) => quote!(::core::option::Option::Some(#value)),
        None => quote!(::core::option::Option::None),
    }
}

/// Generates the types through which the methods are called and sent.
fn handles(
    (handle, calls): (&Ident, TokenStream),
    (sender, sends): (&Ident, TokenStream),
    name: &Ident,
    vis: &Visibility,
) -> TokenStream {
    let private = quote!(::tiebeam::durable::__private);
    let lint_allowances = lint_allowances();
    let handle_docs = format!(" Calls one durable `{name}`. Cheap to clone.");
    let sender_docs = format!(" Chooses the method of a durable `{name}` that handles a message or a timer.");
    quote! {
        #[doc = #handle_docs]
        #[derive(::core::clone::Clone, ::core::fmt::Debug)]
        #lint_allowances
        #vis struct #handle(#private::ActorRef);

        #[doc = #sender_docs]
        #[derive(::core::fmt::Debug)]
        #lint_allowances
        #vis struct #sender<'a>(#private::Envelope<'a>);

        #[automatically_derived]
        impl ::core::convert::From<#private::ActorRef> for #handle {
            fn from(actor: #private::ActorRef) -> Self {
                Self(actor)
            }
        }

        #[automatically_derived]
        impl<'a> ::core::convert::From<#private::Envelope<'a>> for #sender<'a> {
            fn from(envelope: #private::Envelope<'a>) -> Self {
                Self(envelope)
            }
        }

        #lint_allowances
        impl #handle { #calls }

        #lint_allowances
        impl #sender<'_> { #sends }
    }
}

impl Options {
    fn read(options: TokenStream, name: &Ident) -> Result<Self> {
        let mut kind = LitStr::new(&snake_case(&name.to_string()), name.span());
        let mut version = 1;
        let mut events = None;
        let mut emits = None;
        let mut vis = syn::parse_quote!(pub);

        let parser = syn::meta::parser(|option| {
            match option.path.get_ident().map(Ident::to_string).as_deref() {
                Some("kind") => kind = option.value()?.parse()?,
                Some("version") => version = option.value()?.parse::<LitInt>()?.base10_parse()?,
                Some("events") => events = Some(option.value()?.parse()?),
                Some("emits") => emits = Some(option.value()?.parse()?),
                Some("vis") => vis = option.value()?.parse()?,
                _ => {
                    let message = "the options of `#[durable]` are `kind`, `version`, `emits`, `events` and `vis`";
                    return Err(option.error(message));
                }
            }
            Ok(())
        });
        parser.parse2(options)?;

        // The kind is also the name of a section of the configuration.
        check_name("a kind", &kind, "-_", KIND_BYTES_MAX)?;
        if let Some(topic) = &events {
            check_name("a topic", topic, "-_.", TOPIC_BYTES_MAX)?;
        }

        Ok(Self { kind: kind.value(), version, events, emits, vis })
    }
}

fn check_name(what: &str, name: &LitStr, signs: &str, bytes_max: usize) -> Result<()> {
    let text = name.value();
    if (1..=bytes_max).contains(&text.len()) && text.chars().all(|c| c.is_ascii_alphanumeric() || signs.contains(c)) {
        return Ok(());
    }
    Err(Error::new(name.span(), format!("the name of {what} has 1 to {bytes_max} of A-Z, a-z, 0-9 and {signs}")))
}

fn snake_case(name: &str) -> String {
    let word_start =
        |(at, letter): (usize, char)| (at > 0 && letter.is_uppercase()).then_some('_').into_iter().chain([letter]);
    name.chars().enumerate().flat_map(word_start).collect::<String>().to_lowercase()
}

impl Methods {
    /// Parses the block, and removes the markers from its methods.
    fn read(block: &mut ItemImpl) -> Result<Self> {
        let mut methods = Self::default();
        let mut errors = Vec::new();
        for item in &mut block.items {
            if let ImplItem::Fn(function) = item {
                errors.extend(methods.read_one(function, &block.self_ty).err());
            }
        }
        let changing = methods.calls.iter().filter(|call| call.changes_self && methods.fold.is_some());
        let message = "this state changes only through its events; take `&self`, and call `tx.emit`";
        errors.extend(changing.map(|call| Error::new_spanned(&call.name, message)));
        combine_errors(errors).map(|()| methods)
    }

    fn read_one(&mut self, function: &mut ImplItemFn, owner: &Type) -> Result<()> {
        let is_marker = |path: &syn::Path| ["call", "cast", "fold"].iter().any(|name| path.is_ident(name));
        let markers: Vec<_> = function.attrs.extract_if(.., |attribute| is_marker(attribute.path())).collect();

        let signature = &function.sig;
        match &markers[..] {
            [] if signature.ident == "migrate" && signature.receiver().is_none() => {
                self.migrate = Some(signature.ident.clone())
            }
            [] => {}
            [marker] if marker.path().is_ident("call") => self.calls.push(Call::read(marker, function, owner)?),
            [marker] if marker.path().is_ident("cast") => {
                return Err(Error::new_spanned(
                    marker,
                    "write `#[call]`; other actors send such a method without waiting",
                ));
            }
            [marker] => {
                marker.meta.require_path_only()?;
                let event = match signature.inputs.iter().collect::<Vec<_>>()[..] {
                    [FnArg::Receiver(_), FnArg::Typed(event)] if !matches!(*event.ty, Type::Reference(_)) => &event.ty,
                    _ => return Err(Error::new(signature.span(), "a fold is `fn name(&mut self, event: Event)`")),
                };

                if self.fold.replace((signature.ident.clone(), Type::clone(event))).is_some() {
                    return Err(Error::new_spanned(marker, "an actor has one fold; make its event an enum"));
                }
            }
            [_, second, ..] => return Err(Error::new_spanned(second, "a method has one marker")),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_mistake_has_its_message() {
        let fold = "#[fold] fn apply(&mut self, event: E) {}";
        for (options, methods, expected) in [
            ("", "#[call] async fn a(&mut self) {}", "can't be async"),
            ("", "#[call] fn a(&self) -> tiebeam::Result<u8> {}", "write `Result<T, String>`"),
            ("", "#[call] fn a(self) {}", "takes `&mut self` or `&self`"),
            ("", "#[call] fn a(&self, text: &str) {}", "can't borrow"),
            ("", "#[call] fn a(&self, (a, b): (u8, u8)) {}", "needs a name"),
            ("", "#[call(tag = 1)] fn a(&self) {}", "the only option"),
            ("", "#[cast] fn a(&mut self) {}", "write `#[call]`"),
            ("", &format!("{fold} #[call] fn a(&mut self) {{}}"), "only through its events"),
            ("", &format!("{fold} {fold}"), "one fold"),
            (r#"events = "a""#, "", "only an actor that has a method with `#[fold]`"),
            (r#"kind = "a/b""#, "", "1 to 128 of"),
            ("emits = E", fold, "remove `emits`"),
            ("name = 1", "", "the options of"),
        ] {
            let mut block = syn::parse_str(&format!("impl A {{ {methods} }}")).unwrap();
            let error = generate(options.parse().unwrap(), &mut block).unwrap_err().to_string();
            assert!(error.contains(expected), "{methods}: {error}");
        }
    }

    #[test]
    fn default_kind_is_in_snake_case() {
        assert_eq!(["Account", "ShoppingCart"].map(snake_case), ["account", "shopping_cart"]);
    }
}
