//! Expands `#[actor]` within a WebAssembly module, where all messages are encoded and the state has a version.

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};
use syn::ext::IdentExt as _;
use syn::parse::Parser as _;
use syn::{Error, Ident, ImplItem, ItemImpl, LitInt, Result, Visibility};

use super::{Actor, expand_with, table_entry};
use crate::client::combine_errors;
use crate::method::Method;

pub(crate) fn expand_in_module(options: TokenStream, item: TokenStream) -> TokenStream {
    expand_with(item, |block| generate(options, block))
}

fn generate(options: TokenStream, block: &mut ItemImpl) -> Result<TokenStream> {
    let options = read_options(options);
    let shared = options.as_ref().map(|(_, vis)| quote!(vis = #vis)).unwrap_or_default();
    let actor = Actor::read(shared, block)?;
    let (version, _) = options?;

    if !block.generics.params.is_empty() {
        return Err(Error::new_spanned(
            &block.generics,
            "an actor of a module is found by its name, so it can't be generic",
        ));
    }

    if let Some(name) = actor.hooks.first_receiver() {
        return Err(Error::new_spanned(name, format!("in a module, info `{name}` must take `info: Info`")));
    }

    let untagged = |method: &Method| {
        let message =
            format!("`{}` needs a tag, such as `tag = 1`, since all messages of a module are encoded", method.name);
        Error::new_spanned(&method.name, message)
    };
    combine_errors(actor.methods.iter().filter(|method| method.tag.is_none()).map(untagged).collect())?;

    let owner = actor.owner(block);
    let name = actor.name.unraw().to_string();
    let entries = actor.methods.iter().map(|method| {
        let entry = table_entry(method, &owner.message_type(method));
        let cfgs = &method.cfgs;
        let name = method.name.unraw().to_string();
        quote!(#entry #(#cfgs)* let table = table.named(#name);)
    });

    let state = quote!(::tiebeam::State);
    let text = quote!(|error| ::std::format!("{error:#}"));
    let result = |value| quote!(::core::result::Result<#value, ::std::string::String>);
    let migrated = result(quote!(Self));
    let downgraded = result(state.clone());

    let migrate = function(block, "migrate").map(|name| {
        quote_spanned! {name.span()=>
            fn migrate(version: u32, state: #state) -> #migrated {
                Self::#name(version, state).map_err(#text)
            }
        }
    });
    let downgrade = function(block, "downgrade").map(|name| {
        quote_spanned! {name.span()=>
            fn downgrade(&self, version: u32) -> ::core::option::Option<#downgraded> {
                ::core::option::Option::Some(Self::#name(self, version).map_err(#text))
            }
        }
    });

    let items = quote! {
        const NAME: &'static str = #name;
        const VERSION: u32 = #version;
        fn table() -> ::tiebeam::MessageTable<Self> {
            let table = ::tiebeam::MessageTable::new();
            #(#entries)*
            table
        }
        #migrate
        #downgrade
    };
    Ok(actor.expand(block, Some(items), &["Addr"]))
}

fn read_options(options: TokenStream) -> Result<(u32, Visibility)> {
    let mut version = 1;
    let mut vis = syn::parse_quote!(pub);
    let parser = syn::meta::parser(|option| {
        match option.path.get_ident().map(Ident::to_string).as_deref() {
            Some("version") => version = option.value()?.parse::<LitInt>()?.base10_parse()?,
            Some("vis") => vis = option.value()?.parse()?,
            _ => return Err(option.error("in a module, the options of `#[actor]` are `version` and `vis`")),
        }
        Ok(())
    });
    parser.parse2(options)?;
    Ok((version, vis))
}

fn function<'a>(block: &'a ItemImpl, name: &str) -> Option<&'a Ident> {
    block.items.iter().find_map(|item| match item {
        ImplItem::Fn(function) if function.sig.ident == name => Some(&function.sig.ident),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_mistake_has_its_message() {
        for (options, head, method, expected) in [
            ("", "impl A", "#[call] fn a(&self) {}", "`a` needs a tag"),
            ("", "impl A", "#[info] fn a(&self, line: Line) {}", "must take `info: Info`"),
            ("", "impl<T> A<T>", "", "can't be generic"),
            ("protocols(P)", "impl A", "", "are `version` and `vis`"),
        ] {
            let mut block = syn::parse_str(&format!("{head} {{ fn init() -> Self {{}} {method} }}")).unwrap();
            let error = generate(options.parse().unwrap(), &mut block).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
