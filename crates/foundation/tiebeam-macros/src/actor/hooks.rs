//! Parses the methods that the runtime calls: `init`, `info`, `terminate`, `hibernate` and `format_status`.

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, quote, quote_spanned};
use syn::{Attribute, Error, Generics, Ident, Result, ReturnType, Signature, Type};

use crate::actor::name_of;
use crate::message::{may_not_await, spanned_at};
use crate::method::check_receiver;
use crate::signature::{self, Parameter};

/// The hooks of an actor.
#[derive(Default)]
pub(super) struct Hooks {
    init: Option<Init>,
    info: Option<Hook>,
    /// The `#[info]` methods for other types than `Info`.
    receivers: Vec<Receiver>,
    terminate: Option<Hook>,
    hibernate: Option<Ident>,
    format_status: Option<Ident>,
}

struct Init {
    hook: Hook,
    args: Type,
    outcome: Outcome,
}

/// A method that handles the messages of an existing type, such as published values.
struct Receiver {
    hook: Hook,
    message: Type,
    cfgs: Vec<Attribute>,
}

/// The return type of `init`.
enum Outcome {
    State,
    Result,
}

struct Hook {
    name: Ident,
    arguments: Vec<Argument>,
    await_token: Option<TokenStream>,
}

/// The arguments of a hook, in the order of its parameters.
enum Argument {
    Given,
    Ctx,
}

impl Hook {
    fn new(signature: &Signature, parameters: &[Parameter]) -> Self {
        let argument = |parameter: &Parameter| match parameter {
            Parameter::Ctx(_) => Argument::Ctx,
            Parameter::Field(..) | Parameter::ReplyTo(_) | Parameter::Reason => Argument::Given,
        };
        Self {
            name: signature.ident.clone(),
            arguments: parameters.iter().map(argument).collect(),
            await_token: signature.asyncness.map(|_| quote!(.await)),
        }
    }

    /// Generates a call of the hook with `given` and `ctx`, after `receiver`.
    fn call(&self, receiver: Option<TokenStream>, given: &Ident) -> TokenStream {
        let span = self.span();
        let name = &self.name;
        let await_token = &self.await_token;
        let arguments = self.arguments.iter().map(|argument| match argument {
            Argument::Given => given.to_token_stream(),
            Argument::Ctx => quote_spanned!(span=> ctx),
        });
        let arguments = receiver.into_iter().chain(arguments);
        quote_spanned!(span=> Self::#name(#(#arguments),*) #await_token)
    }

    fn span(&self) -> Span {
        spanned_at(self.name.span())
    }
}

impl Hooks {
    /// Parses a method without a marker. Hooks are recognized by name; all other methods are left alone.
    pub(super) fn read_named(&mut self, signature: &Signature, owner: &Type) -> Result<()> {
        match signature.ident.to_string().as_str() {
            "init" => self.read_init(signature, owner),
            "terminate" => {
                signature::check_plain("hook", signature)?;
                check_receiver("hook", signature)?;

                let parameters = signature::parameters(signature, owner)?;
                let is_known = |parameter: &Parameter| matches!(parameter, Parameter::Ctx(_) | Parameter::Reason);
                if !parameters.iter().all(is_known) {
                    let message = "`terminate` takes `reason: &ExitReason`, `ctx: &mut Ctx<Self>`, both or none";
                    return Err(Error::new_spanned(&signature.inputs, message));
                }

                self.terminate = Some(Hook::new(signature, &parameters));
                Ok(())
            }
            "hibernate" => read_bare(signature, "fn hibernate(&mut self)").map(|name| self.hibernate = Some(name)),
            "format_status" => read_bare(signature, "fn format_status(&self) -> Option<String>")
                .map(|name| self.format_status = Some(name)),
            _ => Ok(()),
        }
    }

    fn read_init(&mut self, signature: &Signature, owner: &Type) -> Result<()> {
        signature::check_plain("hook", signature)?;
        if let Some(receiver) = signature.receiver() {
            let message = "`init` creates the state and can't take `self`; pass what it needs as an argument";
            return Err(Error::new_spanned(receiver, message));
        }

        let parameters = signature::parameters(signature, owner)?;
        let mut given = parameters.iter().filter_map(|parameter| match parameter {
            Parameter::Field(_, ty) => Some(&**ty),
            Parameter::ReplyTo(reply_param) => Some(&reply_param.ty),
            Parameter::Ctx(_) | Parameter::Reason => None,
        });
        let args = given.next();
        let another = given.next();
        if let Some(ty) = another {
            let message = "`init` takes one argument besides `ctx`; put several values into a tuple or a struct";
            return Err(Error::new_spanned(ty, message));
        }

        let args = args.cloned().unwrap_or_else(|| syn::parse_quote!(()));
        signature::check_sendable("the argument of `init`", &args)?;

        let outcome = match &signature.output {
            ReturnType::Type(_, ty) if signature::is_named(ty, "Result") => Outcome::Result,
            ReturnType::Type(_, ty) if is_state(ty, owner) => Outcome::State,
            output => {
                let at: &dyn ToTokens = if matches!(output, ReturnType::Default) { &signature.ident } else { output };
                return Err(Error::new_spanned(at, "`init` returns `Self` or `Result<Self, ExitReason>`"));
            }
        };

        self.init = Some(Init { hook: Hook::new(signature, &parameters), args, outcome });
        Ok(())
    }

    /// Parses a method that is marked `#[info]`.
    pub(super) fn read_info(&mut self, attributes: &[Attribute], signature: &Signature, owner: &Type) -> Result<()> {
        let name = &signature.ident;
        signature::check_plain("info", signature)?;
        check_receiver("info", signature)?;

        let parameters = signature::parameters(signature, owner)?;
        let given: Vec<_> = parameters.iter().filter(|parameter| !matches!(parameter, Parameter::Ctx(_))).collect();
        let [Parameter::Field(_, message)] = given[..] else {
            let message =
                format!("info `{name}` takes one message, such as `info: Info`, and optionally `ctx: &mut Ctx<Self>`");
            return Err(Error::new_spanned(name, message));
        };
        let hook = Hook::new(signature, &parameters);

        if !signature::is_named(message, "Info") {
            signature::check_sendable(&format!("the message of info `{name}`"), message)?;
            let cfgs = attributes.iter().filter(|attribute| attribute.path().is_ident("cfg")).cloned().collect();
            self.receivers.push(Receiver { hook, message: (**message).clone(), cfgs });
            return Ok(());
        }

        if let Some(first) = &self.info {
            let message = format!("`{}` already handles every `Info`; an actor has one such method", first.name);
            return Err(Error::new_spanned(name, message));
        }
        self.info = Some(hook);
        Ok(())
    }

    /// Returns the name of the first `#[info]` method for another type than `Info`.
    pub(super) fn first_receiver(&self) -> Option<&Ident> {
        self.receivers.first().map(|receiver| &receiver.hook.name)
    }

    /// Generates a `Handler` for each `#[info]` method for another type than `Info`.
    pub(super) fn handlers(&self, actor: &Type, generics: &Generics) -> TokenStream {
        let (parameters, _, clause) = generics.split_for_impl();
        let may_not_await = may_not_await();
        let handlers = self.receivers.iter().map(|Receiver { hook, message, cfgs }| {
            let span = hook.span();
            let call = hook.call(Some(quote_spanned!(span=> self)), &Ident::new("message", span));
            quote_spanned! {span=>
                #(#cfgs)*
                #[automatically_derived]
                impl #parameters ::tiebeam::Handler<#message> for #actor #clause {
                    type Reply = ();

                    #may_not_await
                    async fn handle(&mut self, message: #message, ctx: &mut ::tiebeam::Ctx<Self>) {
                        let _ = &ctx;
                        #call
                    }
                }
            }
        });
        quote!(#(#handlers)*)
    }

    /// Rejects an actor without `init`.
    pub(super) fn check(&self, owner: &Type) -> Result<()> {
        if self.init.is_some() {
            return Ok(());
        }
        let name = name_of(owner)?;
        let message = format!(
            "actor `{name}` has no `init`, which creates its state; \
             write `async fn init(args: .., ctx: &mut Ctx<Self>) -> \
             Result<Self, ExitReason>`, or `fn init() -> Self`"
        );
        Err(Error::new_spanned(owner, message))
    }

    /// Generates the methods of `impl Actor`, except for `table`.
    pub(super) fn expand(&self) -> TokenStream {
        let may_not_await = may_not_await();
        let init = self.init.as_ref().map(|Init { hook, args, outcome }| {
            let span = hook.span();
            let call = hook.call(None, &Ident::new("args", span));
            let generated = match outcome {
                Outcome::Result => quote_spanned!(span=> #call.map_err(::tiebeam::__private::InitError::into_reason)),
                Outcome::State => quote_spanned!(span=> ::core::result::Result::Ok(#call)),
            };
            quote_spanned! {span=>
                type Args = #args;

                #may_not_await
                async fn init(
                    args: #args,
                    ctx: &mut ::tiebeam::Ctx<Self>,
                ) -> ::core::result::Result<Self, ::tiebeam::ExitReason> {
                    let _ = (&args, &ctx);
                    #generated
                }
            }
        });

        let info = self.info.as_ref().map(|hook| {
            let span = hook.span();
            let call = hook.call(Some(quote_spanned!(span=> self)), &Ident::new("info", span));
            quote_spanned! {span=>
                #may_not_await
                async fn info(&mut self, info: ::tiebeam::Info, ctx: &mut ::tiebeam::Ctx<Self>) {
                    let _ = &ctx;
                    #call;
                }
            }
        });

        let terminate = self.terminate.as_ref().map(|hook| {
            let span = hook.span();
            let call = hook.call(Some(quote_spanned!(span=> self)), &Ident::new("reason", span));
            quote_spanned! {span=>
                #may_not_await
                async fn terminate(&mut self, reason: &::tiebeam::ExitReason, ctx: &mut ::tiebeam::Ctx<Self>) {
                    let _ = (reason, &ctx);
                    #call;
                }
            }
        });

        let hibernate = self.hibernate.as_ref().map(|name| {
            quote_spanned! {spanned_at(name.span())=> fn hibernate(&mut self) { Self::#name(self); } }
        });
        let format_status = self.format_status.as_ref().map(|name| {
            quote_spanned! {spanned_at(name.span())=>
                fn format_status(&self) -> ::core::option::Option<::std::string::String> { Self::#name(self) }
            }
        });

        quote!(#init #info #terminate #hibernate #format_status)
    }
}

/// Parses a sync hook that takes only the state.
fn read_bare(signature: &Signature, wanted: &str) -> Result<Ident> {
    signature::check_plain("hook", signature)?;
    check_receiver("hook", signature)?;
    if signature.inputs.len() > 1 || signature.asyncness.is_some() {
        let message = format!("hook `{}` must have the signature `{wanted}`", signature.ident);
        return Err(Error::new_spanned(signature, message));
    }
    Ok(signature.ident.clone())
}

/// Returns whether a type is the actor itself.
fn is_state(ty: &Type, owner: &Type) -> bool {
    ty == owner || matches!(ty, Type::Path(path) if path.path.is_ident("Self"))
}
