//! Expands `#[actor]` on an inherent `impl` block.

mod hooks;
mod module;

use proc_macro2::TokenStream;
use quote::{ToTokens, quote};
use syn::parse::Parser;
use syn::{Error, GenericParam, Ident, ImplItem, ItemImpl, Path, Result, Type, Visibility};

use crate::client::{self, combine_errors};
use crate::message::{Owner, handler};
use crate::method::{Kind, Marker, Method, ReplyMode, take_marker};
use hooks::Hooks;
pub(crate) use module::expand_in_module;

/// The options in `#[actor(..)]`.
struct Options {
    vis: Visibility,
    protocols: Vec<Path>,
}

/// The parsed `impl` block of an actor.
struct Actor {
    name: Ident,
    methods: Vec<Method>,
    hooks: Hooks,
    options: Options,
}

/// Expands `#[actor]`. After a mistake the original block is kept, because its absence would cause further errors.
pub(crate) fn expand(options: TokenStream, item: TokenStream) -> TokenStream {
    expand_with(item, |block| {
        Actor::read(options, block)
            .map(|actor| actor.expand(block, actor.table(&actor.owner(block)), &["Addr", "NamedAddr"]))
    })
}

fn expand_with(item: TokenStream, generate: impl FnOnce(&mut ItemImpl) -> Result<TokenStream>) -> TokenStream {
    let mut block: ItemImpl = match syn::parse2(item.clone()) {
        Ok(block) => block,
        Err(error) => {
            let message = format!("`#[actor]` belongs on the `impl` block of the actor's state: {error}");
            let error = Error::new(error.span(), message).into_compile_error();
            return quote!(#error #item);
        }
    };
    let generated = generate(&mut block).unwrap_or_else(|error| error.into_compile_error());
    quote!(#block #generated)
}

impl Options {
    fn read(options: TokenStream) -> Result<Self> {
        let mut read = Self { vis: syn::parse_quote!(pub), protocols: Vec::new() };
        let parser = syn::meta::parser(|option| {
            if option.path.is_ident("vis") {
                read.vis = option.value()?.parse()?;
                return Ok(());
            }
            if option.path.is_ident("protocols") {
                return option.parse_nested_meta(|protocol| {
                    read.protocols.push(protocol.path);
                    Ok(())
                });
            }

            let name = option.path.to_token_stream();
            let message =
                format!("`#[actor]` has no option `{name}`; the options are `vis = pub(crate)` and `protocols(A, B)`");
            Err(Error::new_spanned(&option.path, message))
        });

        parser.parse2(options)?;
        Ok(read)
    }
}

/// Returns the name with which the names of the actor's messages begin. Fails for types that can't be actors.
pub(crate) fn name_of(ty: &Type) -> Result<Ident> {
    let Type::Path(path) = ty else {
        return Err(Error::new_spanned(
            ty,
            "an actor must be a struct or an enum, because its messages are named after it",
        ));
    };
    let last = path.path.segments.last().map(|last| last.ident.clone());
    last.ok_or_else(|| Error::new_spanned(ty, "an actor must have a name"))
}

impl Actor {
    /// Parses the block and removes the markers from its methods.
    fn read(options: TokenStream, block: &mut ItemImpl) -> Result<Self> {
        let mut errors = Vec::new();
        let mut methods = Vec::new();
        let mut hooks = Hooks::default();
        let owner = (*block.self_ty).clone();

        for item in &mut block.items {
            let ImplItem::Fn(function) = item else { continue };
            let read = match take_marker(&mut function.attrs) {
                Ok(Some(Marker::Info)) => hooks.read_info(&function.attrs, &function.sig, &owner),
                Ok(Some(marker)) => {
                    Method::read(marker, &function.attrs, &function.sig, &owner).map(|method| methods.push(method))
                }
                Ok(None) => hooks.read_named(&function.sig, &owner),
                Err(error) => Err(error),
            };
            errors.extend(read.err());
        }

        errors.extend(check_block(block).err());
        // After other errors, `init` may only seem to be missing because it could not be parsed.
        if errors.is_empty() {
            errors.extend(hooks.check(&owner).err());
        }
        errors.extend(client::check_tags(&methods).err());

        let options = Options::read(options).map_err(|error| errors.push(error));
        let name = name_of(&owner).map_err(|error| errors.push(error));
        if let (Ok(name), Ok(options)) = (name, options) {
            let actor = Self { name, methods, hooks, options };
            errors.extend(actor.check_names(&actor.owner(block)).err());
            return combine_errors(errors).map(|()| actor);
        }
        Err(combine_errors(errors).expect_err("without name or options there is an error"))
    }

    fn check_names(&self, owner: &Owner<'_>) -> Result<()> {
        let client = client::client_name(owner);
        let mut errors = Vec::from_iter(client::check_names(owner, &self.methods).err());
        for method in self.methods.iter().filter(|method| owner.message_name(method) == client) {
            let message =
                format!("message `{client}` would have the same name as the client trait; choose another name");
            errors.push(Error::new_spanned(&method.name, message));
        }
        combine_errors(errors)
    }

    fn owner<'a>(&'a self, block: &'a ItemImpl) -> Owner<'a> {
        Owner { name: &self.name, generics: &block.generics, ty: &block.self_ty, vis: &self.options.vis }
    }

    /// Generates all items. `table` has those of `impl Actor` that aren't hooks.
    fn expand(&self, block: &ItemImpl, table: Option<TokenStream>, addresses: &[&str]) -> TokenStream {
        let owner = self.owner(block);
        let (parameters, _, clause) = block.generics.split_for_impl();
        let actor = &block.self_ty;
        let structs = self.methods.iter().map(|method| owner.message_struct(method));
        let handlers = self.methods.iter().map(|method| {
            let message = owner.message_type(method);
            handler(method, method.reply_mode(), &message, actor, &block.generics)
        });
        let client = (!self.methods.is_empty()).then(|| client::client(&owner, &self.methods, addresses));
        let hooks = self.hooks.expand();
        let receivers = self.hooks.handlers(actor, &block.generics);
        quote! {
            #(#structs)*

            #[automatically_derived]
            impl #parameters ::tiebeam::Actor for #actor #clause {
                #hooks
                #table
            }

            #(#handlers)*
            #receivers
            #client
        }
    }

    /// Generates the method `table`, unless it would be empty.
    fn table(&self, owner: &Owner<'_>) -> Option<TokenStream> {
        let tagged: Vec<_> = self.methods.iter().filter(|method| method.tag.is_some()).collect();
        if tagged.is_empty() && self.options.protocols.is_empty() {
            return None;
        }
        let entries = tagged.into_iter().map(|method| table_entry(method, &owner.message_type(method)));
        let protocols = &self.options.protocols;
        Some(quote! {
            fn table() -> ::tiebeam::MessageTable<Self> {
                let table = ::tiebeam::MessageTable::new();
                #(#entries)*
                #(let table = <dyn #protocols as ::tiebeam::__private::Entries<Self>>::add_to(table);)*
                table
            }
        })
    }
}

/// Generates the code that adds a tagged message to `table`.
pub(crate) fn table_entry(method: &Method, message: &TokenStream) -> Option<TokenStream> {
    let tag = method.tag.as_ref()?;
    let cfgs = &method.cfgs;
    let number = proc_macro2::Literal::u32_suffixed(tag.number);
    let add = match (&method.kind, method.reply_mode()) {
        (Kind::Cast, _) => quote!(cast),
        (Kind::Call { .. }, ReplyMode::Immediate) => quote!(call),
        (Kind::Call { .. }, ReplyMode::Deferred) => quote!(call_deferred),
    };
    Some(quote!(#(#cfgs)* let table = table.#add::<#message>(#number);))
}

/// Rejects blocks that can't be an actor.
fn check_block(block: &ItemImpl) -> Result<()> {
    if let Some((path, _)) = &block.trait_ {
        let message = "`#[actor]` belongs on the actor's inherent `impl` block; \
                       to implement a protocol use `#[tiebeam::protocol]`";
        return Err(Error::new_spanned(path, message));
    }
    let borrowed = block.generics.params.iter().find(|parameter| matches!(parameter, GenericParam::Lifetime(_)));
    match borrowed {
        None => Ok(()),
        Some(lifetime) => {
            let message =
                "an actor can't borrow data, because it runs until it is stopped; own the data, or share it with `Arc`";
            Err(Error::new_spanned(lifetime, message))
        }
    }
}
