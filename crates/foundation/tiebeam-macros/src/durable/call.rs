//! Parses a `#[call]` method of a durable actor, and generates the code that calls it.

use proc_macro2::{Span, TokenStream};
use quote::{quote, quote_spanned};
use syn::ext::IdentExt;
use syn::spanned::Spanned;
use syn::{
    Attribute, Error, Expr, ExprLit, FnArg, Ident, ImplItemFn, Lit, Meta, Pat, ReceiverKind, Result, ReturnType, Type,
};

use super::schema;
use crate::signature::{check_plain, check_sendable, is_named, resolve_self};

pub(super) struct Call {
    pub(super) name: Ident,
    pub(super) changes_self: bool,
    changes_tx: bool,
    is_public: bool,
    /// The parameters after `self`; `None` is the transaction.
    parameters: Vec<Option<(Ident, Type)>>,
    output: Type,
    cfgs: Vec<Attribute>,
    docs: Vec<Attribute>,
}

/// Returns the parameters of `Durable::handle`. They are hygienic, so that arguments may have the same names.
pub(super) fn variables() -> [Ident; 3] {
    ["tx", "method", "arguments"].map(|name| Ident::new(name, Span::mixed_site()))
}

/// Refuses `tiebeam::Result`, for which the compiler would advise deriving `Serialize` for `tiebeam::Error`.
fn check_error_type(output: &Type) -> Result<()> {
    let Type::Path(named) = output else { return Ok(()) };
    let segments = &named.path.segments;
    let has_own_error = segments.last().is_some_and(
        |last| matches!(&last.arguments, syn::PathArguments::AngleBracketed(types) if types.args.len() > 1),
    );

    if segments.iter().map(|segment| &segment.ident).eq(["tiebeam", "Result"]) && !has_own_error {
        let message = "the error of a durable call is stored as JSON; write `Result<T, String>` or an enum of your own";
        return Err(Error::new_spanned(output, message));
    }
    Ok(())
}

impl Call {
    pub(super) fn read(marker: &Attribute, function: &ImplItemFn, owner: &Type) -> Result<Self> {
        let signature = &function.sig;
        let is_public = !matches!(marker.meta, Meta::Path(_));
        if is_public && !marker.parse_args::<Ident>().is_ok_and(|option| option == "http") {
            return Err(Error::new_spanned(marker, "the only option of a durable call is `#[call(http)]`"));
        }

        check_plain("call", signature)?;
        if let Some(keyword) = signature.asyncness {
            let message = "a durable call can't be async, since it is one commit; start a workflow for slow work";
            return Err(Error::new_spanned(keyword, message));
        }
        let Some(ReceiverKind::Reference(_, _, mutability)) = signature.receiver().map(|receiver| &receiver.kind)
        else {
            return Err(Error::new_spanned(&signature.ident, "a call takes `&mut self` or `&self`"));
        };

        let mut parameters = Vec::new();
        let mut changes_tx = false;
        for parameter in &signature.inputs {
            let FnArg::Typed(parameter) = parameter else { continue };
            match (&*parameter.pat, &*parameter.ty) {
                (_, Type::Reference(tx)) if is_named(&tx.elem, "Tx") => {
                    changes_tx |= tx.mutability.is_some();
                    parameters.push(None);
                }
                (Pat::Ident(pattern), ty) => {
                    check_sendable("an argument", ty)?;
                    parameters.push(Some((pattern.ident.clone(), resolve_self(ty, owner))));
                }
                (pattern, _) => {
                    return Err(Error::new_spanned(pattern, "an argument needs a name, by which it is stored"));
                }
            }
        }

        let output = match &signature.output {
            ReturnType::Default => syn::parse_quote!(()),
            ReturnType::Type(_, ty) => resolve_self(ty, owner),
        };
        check_sendable("a reply", &output)?;
        check_error_type(&output)?;

        let attributes_named =
            |name| function.attrs.iter().filter(|attribute| attribute.path().is_ident(name)).cloned().collect();
        Ok(Self {
            name: signature.ident.clone(),
            changes_self: mutability.is_some(),
            changes_tx,
            is_public,
            parameters,
            output,
            cfgs: attributes_named("cfg"),
            docs: attributes_named("doc"),
        })
    }

    /// Generates its item of `Durable::METHODS`.
    pub(super) fn entry(&self) -> TokenStream {
        let Self { cfgs, .. } = self;
        let name = self.text();
        let is_read = self.is_read();
        let http = if self.is_public { self.http_signature() } else { quote!(::core::option::Option::None) };
        quote!(#(#cfgs)* ::tiebeam::durable::__private::Method { name: #name, is_read: #is_read, http: #http },)
    }

    fn http_signature(&self) -> TokenStream {
        let docs = self.docs.iter().filter_map(doc_line).collect::<Vec<_>>().join("\n");
        let arguments = schema::of_arguments(self.arguments().map(|(name, ty)| (stored_name(name), ty)));
        let reply = schema::of_reply(&self.output);
        quote! {
            ::core::option::Option::Some(
                ::tiebeam::durable::__private::Signature { docs: #docs, arguments: #arguments, reply: #reply }
            )
        }
    }

    /// Generates its arm of `Durable::handle`.
    pub(super) fn arm(&self) -> TokenStream {
        let Self { name, cfgs, output, .. } = self;
        let text = self.text();
        let [tx, _, arguments] = variables();
        let private = quote!(::tiebeam::durable::__private);

        let names = self.arguments().map(|(name, _)| stored_name(name));
        let given = self.parameters.iter().map(|parameter| match parameter {
            Some((name, ty)) => {
                let name = stored_name(name);
                quote_spanned!(ty.span()=> #arguments.get::<#ty>(#name)?)
            }
            None => quote!(#tx),
        });
        let call = quote!(Self::#name(self, #(#given),*));

        let message =
            format!("`{text}` returns a `Result` under another name, so its error would be committed; write `Result`");
        let reply = if self.is_fallible() {
            quote_spanned!(output.span()=> #private::try_reply(#call))
        } else {
            quote_spanned! {output.span()=>
                const {
                    #[allow(unused_imports, reason = "a `Result` doesn't need it")]
                    use #private::NotResult as _;
                    ::core::assert!(!#private::IsResult::<#output>::VALUE, #message);
                }
                #private::reply(#call)
            }
        };

        quote! {
            #(#cfgs)*
            #text => {
                let #arguments = #private::ArgumentReader::new(#arguments, &[#(#names),*])?;
                let _ = &#arguments;
                #reply
            }
        }
    }

    /// Generates its method of the handle.
    pub(super) fn call(&self) -> TokenStream {
        let Self { name, cfgs, docs, output, .. } = self;
        let text = self.text();
        let (parameters, arguments) = self.signature();
        let fallible = quote!(<#output as ::tiebeam::durable::__private::Fallible>);
        let (types, call) = if self.is_fallible() {
            (quote!(#fallible::Value, #fallible::Error), quote!(try_call))
        } else {
            (quote!(#output), quote!(call))
        };
        let summary = format!(" Calls `{text}`.\n");
        quote! {
            #(#cfgs)* #[doc = #summary] #(#docs)*
            pub fn #name(&self, #parameters) -> ::tiebeam::durable::Call<#types> {
                self.0.#call(#text, #arguments)
            }
        }
    }

    /// Generates its method of the sender. A message that only reads would have no effect.
    pub(super) fn send(&self) -> TokenStream {
        let Self { name, cfgs, docs, .. } = self;
        let text = self.text();
        let (parameters, arguments) = self.signature();
        let summary = format!(" Lets `{text}` handle it.\n");
        let send = quote! {
            #(#cfgs)* #[doc = #summary] #(#docs)*
            pub fn #name(self, #parameters) {
                self.0.send(#text, #arguments);
            }
        };
        if self.is_read() { TokenStream::new() } else { send }
    }

    /// Returns the parameters of a generated method, and the expression that encodes them.
    fn signature(&self) -> (TokenStream, TokenStream) {
        let generate = |(name, ty): &(Ident, Type)| {
            let text = stored_name(name);
            if is_named(ty, "String") {
                (quote!(#name: impl ::core::convert::Into<#ty>,), quote!(.with::<#ty>(#text, &#name.into())))
            } else {
                (quote!(#name: #ty,), quote_spanned!(ty.span()=> .with(#text, &#name)))
            }
        };
        let (parameters, writes): (TokenStream, TokenStream) = self.arguments().map(generate).unzip();
        (
            parameters,
            quote!(<::tiebeam::durable::__private::ArgumentWriter as ::core::default::Default>::default() #writes),
        )
    }

    fn arguments(&self) -> impl Iterator<Item = &(Ident, Type)> {
        self.parameters.iter().flatten()
    }

    fn text(&self) -> String {
        self.name.unraw().to_string()
    }

    const fn is_read(&self) -> bool {
        !self.changes_self && !self.changes_tx
    }

    fn is_fallible(&self) -> bool {
        is_named(&self.output, "Result")
    }
}

fn doc_line(attribute: &Attribute) -> Option<String> {
    match &attribute.meta.require_name_value().ok()?.value {
        Expr::Lit(ExprLit { lit: Lit::Str(line), .. }) => Some(line.value().trim().to_owned()),
        _ => None,
    }
}

/// An argument that is no longer used keeps its name in stored messages.
fn stored_name(name: &Ident) -> String {
    name.unraw().to_string().trim_start_matches('_').to_owned()
}
