//! Parses methods that are marked `#[call]`, `#[cast]` or `#[info]`.

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, quote};
use syn::spanned::Spanned;
use syn::{Attribute, Error, FnArg, Ident, LitInt, Meta, ReceiverKind, Result, ReturnType, Signature, Type};

use crate::signature::{self, Parameter};

/// The marker of a method, with its options.
pub(crate) enum Marker {
    Call { deferred: Option<Span>, tag: Option<Tag> },
    Cast { tag: Option<Tag> },
    Info,
}

/// The tag of a message in the actor's table.
#[derive(Clone)]
pub(crate) struct Tag {
    pub(crate) number: u32,
    pub(crate) span: Span,
}

/// When a call receives its reply.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReplyMode {
    Immediate,
    Deferred,
}

/// Whether a message is a call or a cast.
pub(crate) enum Kind {
    Call { reply: Box<Type>, reply_mode: ReplyMode },
    Cast,
}

/// A method that handles a message.
pub(crate) struct Method {
    pub(crate) name: Ident,
    pub(crate) kind: Kind,
    pub(crate) tag: Option<Tag>,
    pub(crate) parameters: Vec<Parameter>,
    pub(crate) docs: Vec<Attribute>,
    pub(crate) cfgs: Vec<Attribute>,
    /// `.await` if the method is async.
    pub(crate) await_token: Option<TokenStream>,
}

/// Removes the marker from a method's attributes and returns it, if there is one.
pub(crate) fn take_marker(attributes: &mut Vec<Attribute>) -> Result<Option<Marker>> {
    let is_marker = |attribute: &Attribute| ["call", "cast", "info"].iter().any(|name| attribute.path().is_ident(name));
    let markers: Vec<_> = attributes.extract_if(.., |attribute| is_marker(attribute)).collect();
    match &markers[..] {
        [] => Ok(None),
        [marker] => read_marker(marker).map(Some),
        [first, second, ..] => {
            let first = name_of(first);
            let second_name = name_of(second);
            let message = format!("`#[{second_name}]` after `#[{first}]`: a method handles only one kind of message");
            Err(Error::new_spanned(second, message))
        }
    }
}

fn name_of(attribute: &Attribute) -> String {
    attribute.path().require_ident().map(ToString::to_string).unwrap_or_default()
}

fn read_marker(marker: &Attribute) -> Result<Marker> {
    let kind = name_of(marker);
    let mut deferred = None;
    let mut tag = None;
    match &marker.meta {
        Meta::Path(_) => {}
        Meta::NameValue(value) => {
            return Err(Error::new_spanned(value, format!("write options in parentheses: `#[{kind}(..)]`")));
        }
        Meta::List(_) => marker.parse_nested_meta(|option| {
            let span = option.path.span();
            if option.path.is_ident("tag") && kind != "info" {
                let number: LitInt = option.value()?.parse()?;
                if tag.replace(Tag { number: number.base10_parse()?, span: number.span() }).is_some() {
                    return Err(Error::new(span, "a message can have only one tag"));
                }
                return Ok(());
            }
            if option.path.is_ident("deferred") && kind == "call" {
                deferred = Some(span);
                return Ok(());
            }
            Err(Error::new(span, unknown_option(&kind, &option.path.to_token_stream().to_string())))
        })?,
    }

    Ok(match &*kind {
        "call" => Marker::Call { deferred, tag },
        "cast" => Marker::Cast { tag },
        _ => Marker::Info,
    })
}

fn unknown_option(kind: &str, option: &str) -> String {
    let known = match kind {
        "call" => "the options are `deferred` and `tag = 7`",
        "cast" => "the only option is `tag = 7`",
        _ => "it has no options",
    };
    format!("`#[{kind}]` has no option `{option}`; {known}")
}

impl Method {
    /// Parses a method that is marked `#[call]` or `#[cast]`. `owner` is the type that `Self` refers to.
    pub(crate) fn read(marker: Marker, attributes: &[Attribute], signature: &Signature, owner: &Type) -> Result<Self> {
        let (what, deferred, tag) = match marker {
            Marker::Call { deferred, tag } => ("call", deferred, tag),
            Marker::Cast { tag } => ("cast", None, tag),
            Marker::Info => {
                return Err(Error::new_spanned(&signature.ident, "a protocol can't contain an info"));
            }
        };
        signature::check_plain(what, signature)?;
        check_receiver(what, signature)?;

        let mut parameters = signature::parameters(signature, owner)?;
        if what == "cast" {
            parameters = parameters.into_iter().map(reply_to_as_field).collect();
        }

        let fields = parameters.iter().filter_map(|parameter| match parameter {
            Parameter::Field(name, ty) => Some((name, ty)),
            _ => None,
        });
        for (name, ty) in fields {
            signature::check_sendable(&format!("argument `{name}` of {what} `{}`", signature.ident), ty)?;
        }
        if parameters.iter().any(|parameter| matches!(parameter, Parameter::Reason)) {
            let message = format!("{what} `{}` must take an owned `ExitReason`", signature.ident);
            return Err(Error::new_spanned(&signature.inputs, message));
        }

        let kind = match what {
            "cast" => cast(signature)?,
            _ => call(signature, owner, &parameters, deferred)?,
        };
        let is_named = |name: &'static str| move |attribute: &&Attribute| attribute.path().is_ident(name);
        Ok(Self {
            name: signature.ident.clone(),
            kind,
            tag,
            parameters,
            docs: attributes.iter().filter(is_named("doc")).cloned().collect(),
            cfgs: attributes.iter().filter(is_named("cfg")).cloned().collect(),
            await_token: signature.asyncness.map(|_| quote!(.await)),
        })
    }

    pub(crate) const fn reply_mode(&self) -> ReplyMode {
        match self.kind {
            Kind::Call { reply_mode, .. } => reply_mode,
            Kind::Cast => ReplyMode::Immediate,
        }
    }

    /// Returns the type of the reply; `()` for a cast.
    pub(crate) fn reply(&self) -> Type {
        match &self.kind {
            Kind::Call { reply, .. } => (**reply).clone(),
            Kind::Cast => syn::parse_quote!(()),
        }
    }

    /// Returns the names and types of the message's fields.
    pub(crate) fn fields(&self) -> (Vec<&Ident>, Vec<&Type>) {
        let fields = self.parameters.iter().filter_map(|parameter| match parameter {
            Parameter::Field(name, ty) => Some((name, &**ty)),
            Parameter::ReplyTo(..) | Parameter::Ctx(_) | Parameter::Reason => None,
        });
        fields.unzip()
    }
}

/// A cast has no caller of its own, so a `ReplyTo` among its arguments is an ordinary field.
fn reply_to_as_field(parameter: Parameter) -> Parameter {
    match parameter {
        Parameter::ReplyTo(reply_param) => Parameter::Field(reply_param.name, Box::new(reply_param.ty)),
        other => other,
    }
}

/// Rejects methods that don't take `&self` or `&mut self`.
pub(crate) fn check_receiver(what: &str, signature: &Signature) -> Result<()> {
    let name = &signature.ident;
    match signature.inputs.first() {
        Some(FnArg::Receiver(receiver)) if matches!(receiver.kind, ReceiverKind::Reference(..)) => Ok(()),
        Some(FnArg::Receiver(receiver)) => {
            let message = format!("{what} `{name}` would consume the actor; take `&mut self` or `&self`");
            Err(Error::new_spanned(receiver, message))
        }
        _ => {
            let message = format!("{what} `{name}` must take `&mut self` or `&self`");
            Err(Error::new_spanned(name, message))
        }
    }
}

fn cast(signature: &Signature) -> Result<Kind> {
    match &signature.output {
        ReturnType::Default => Ok(Kind::Cast),
        ReturnType::Type(_, ty) if matches!(&**ty, Type::Tuple(unit) if unit.elems.is_empty()) => Ok(Kind::Cast),
        ReturnType::Type(_, ty) => {
            let message =
                format!("cast `{}` returns a value, but a cast has no reply; make it a `#[call]`", signature.ident);
            Err(Error::new_spanned(ty, message))
        }
    }
}

fn call(signature: &Signature, owner: &Type, parameters: &[Parameter], deferred: Option<Span>) -> Result<Kind> {
    let name = &signature.ident;
    let mut reply_params = parameters.iter().filter_map(|parameter| match parameter {
        Parameter::ReplyTo(reply_param) => Some(reply_param),
        _ => None,
    });
    let reply_param = reply_params.next();
    let another = reply_params.next();

    let (reply, reply_mode) = match (deferred, reply_param) {
        (Some(span), None) => {
            let message = format!("deferred call `{name}` must take `reply_to: ReplyTo<_>`");
            return Err(Error::new(span, message));
        }
        (Some(_), Some(reply_param)) => {
            if let ReturnType::Type(_, ty) = &signature.output {
                let message = format!("deferred call `{name}` replies through its `ReplyTo` and can't return a value");
                return Err(Error::new_spanned(ty, message));
            }
            (reply_param.reply.clone(), ReplyMode::Deferred)
        }
        (None, Some(reply_param)) => {
            let message = format!(
                "call `{name}` replies with its return value; to reply through a `ReplyTo` write `#[call(deferred)]`"
            );
            return Err(Error::new_spanned(&reply_param.ty, message));
        }
        (None, None) => (signature::output(signature, owner), ReplyMode::Immediate),
    };

    if let Some(another) = another {
        return Err(Error::new_spanned(&another.ty, format!("call `{name}` can take only one `ReplyTo`")));
    }
    signature::check_sendable(&format!("the reply of call `{name}`"), &reply)?;
    Ok(Kind::Call { reply: Box::new(reply), reply_mode })
}
