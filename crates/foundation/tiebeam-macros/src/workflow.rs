//! Expands `#[workflow]` on an async function into the function and a constant that names it.

mod loops;

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, format_ident, quote, quote_spanned};
use syn::ext::IdentExt;
use syn::parse::Parser;
use syn::spanned::Spanned;
use syn::{Error, FnArg, GenericArgument, Ident, ItemFn, LitStr, PathArguments, ReturnType, Signature, Type};

/// The longest name that a cluster accepts, in bytes.
const NAME_BYTES_MAX: usize = 128;

const SIGNATURE: &str = "a workflow is `async fn name(wf: Wf, input: Input, context: Context) -> Result<Output, Error>`; \
                         the last arguments are optional";

/// Expands `#[workflow]`. The function keeps its behaviour, and stays also after a mistake.
pub(crate) fn expand(options: TokenStream, item: TokenStream) -> TokenStream {
    let constant = constant(options, item.clone()).unwrap_or_else(Error::into_compile_error);
    let function = loops::marked(item.clone()).unwrap_or(item);
    quote!(#function #constant)
}

fn constant(options: TokenStream, item: TokenStream) -> syn::Result<TokenStream> {
    let ItemFn { attrs, vis, sig, .. } =
        syn::parse2(item).map_err(|_| Error::new(Span::call_site(), "`#[workflow]` belongs on an async function"))?;
    let function = &sig.ident;
    let name = name(options, function)?;
    let types = argument_types(&sig)?;
    let output = output_type(&sig)?;

    let [input, context] = [1, 2].map(|index| types.get(index).map_or_else(|| quote!(()), ToTokens::to_token_stream));
    // Hygienic, so that they don't hide a function called `input`.
    let parameters = ["_wf", "_input", "_context"].map(|name| Ident::new(name, Span::mixed_site()));
    let arguments = &parameters[..types.len()];

    let constant = format_ident!("{}", function.unraw().to_string().to_uppercase(), span = function.span());
    let doc = format!("The workflow `{name}`, whose code is the function `{function}`.");
    let conditions = attrs.iter().filter(|attribute| attribute.path().is_ident("cfg"));
    let call = quote_spanned!(function.span()=> ::tiebeam::__private::box_workflow(#function(#(#arguments),*)));

    Ok(quote! {
        #(#conditions)*
        #[doc = #doc]
        #vis const #constant: ::tiebeam::workflow::WorkflowFn<#input, #output, #context> =
            ::tiebeam::workflow::WorkflowFn::new(#name, |#(#parameters),*| #call);
    })
}

/// Returns the option `name`, or else the name of the function.
fn name(options: TokenStream, function: &Ident) -> syn::Result<String> {
    let mut name = LitStr::new(&function.unraw().to_string(), function.span());
    let parser = syn::meta::parser(|option| {
        if !option.path.is_ident("name") {
            return Err(option.error("the only option of `#[workflow]` is `name = \"..\"`"));
        }
        name = option.value()?.parse()?;
        Ok(())
    });
    parser.parse2(options)?;
    let text = name.value();
    // The name is also that of a section of the configuration, and a part of the ids of children.
    let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    if is_plain && (1..=NAME_BYTES_MAX).contains(&text.len()) {
        return Ok(text);
    }
    Err(Error::new(name.span(), format!("the name of a workflow has 1 to {NAME_BYTES_MAX} of A-Z, a-z, 0-9, - and _")))
}

fn argument_types(sig: &Signature) -> syn::Result<Vec<&Type>> {
    if sig.asyncness.is_none() || !sig.generics.params.is_empty() || !(1..=3).contains(&sig.inputs.len()) {
        return Err(Error::new(sig.ident.span(), SIGNATURE));
    }
    let types = sig.inputs.iter().map(|argument| match argument {
        FnArg::Receiver(_) => Err(Error::new(argument.span(), SIGNATURE)),
        FnArg::Typed(typed) => match &*typed.ty {
            Type::Reference(reference) if reference.lifetime.is_none() => {
                Err(Error::new(reference.span(), "a workflow owns its arguments, so remove the `&`"))
            }
            owned => Ok(owned),
        },
    });
    types.collect()
}

/// Returns the `T` of `Result<T, E>`, or of an alias such as `anyhow::Result<T>`.
fn output_type(sig: &Signature) -> syn::Result<&Type> {
    if let ReturnType::Type(_, returned) = &sig.output
        && let Type::Path(path) = &**returned
        && let Some(last) = path.path.segments.last().filter(|last| last.ident.to_string().ends_with("Result"))
        && let PathArguments::AngleBracketed(generics) = &last.arguments
        && let Some(GenericArgument::Type(output)) = generics.args.first()
    {
        return Ok(output);
    }
    Err(Error::new(sig.ident.span(), "a workflow returns `Result<Output, Error>`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_mistake_has_its_message() {
        let result = quote!(-> Result<(), E> {});
        let cases = [
            (
                quote!(),
                quote!(
                    struct Order;
                ),
                "belongs on an async function",
            ),
            (quote!(), quote!(fn order(wf: Wf) #result), SIGNATURE),
            (quote!(), quote!(async fn order() #result), SIGNATURE),
            (quote!(), quote!(async fn order<T>(wf: Wf, input: T) #result), SIGNATURE),
            (quote!(), quote!(async fn order(self, wf: Wf) #result), SIGNATURE),
            (quote!(), quote!(async fn order(wf: Wf, input: &str) #result), "remove the `&`"),
            (
                quote!(),
                quote!(
                    async fn order(wf: Wf) -> Vec<u8> {}
                ),
                "returns `Result<Output, Error>`",
            ),
            (quote!(name = "a/b"), quote!(async fn order(wf: Wf) #result), "1 to 128 of"),
            (quote!(version = 2), quote!(async fn order(wf: Wf) #result), "the only option"),
        ];
        for (options, item, expected) in cases {
            let error = constant(options, item.clone()).unwrap_err().to_string();
            assert!(error.contains(expected), "{item}: {error}");
        }
    }
}
