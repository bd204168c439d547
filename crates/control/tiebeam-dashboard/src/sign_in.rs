//! Lets people on other machines sign in with a token. The browser keeps it in a cookie that scripts can't read.

use std::sync::Arc;

use axum::extract::rejection::FormRejection;
use axum::extract::{FromRequest as _, Request, State};
use axum::http::{HeaderValue, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Form};
use maud::{Html, html};
use tiebeam_admin::{COOKIE, Caller, ServerState, client_address, is_https};

use crate::address::Address;
use crate::form::Fields;
use crate::frame;
use crate::page::Pages;
use crate::view::View;

/// How long a browser stays signed in: 12 hours.
const SIGNED_IN_S: u32 = 43_200;

/// Renders the sign-in page. `to` is the page that the user requested.
pub(crate) fn view(reason: &str, to: &str) -> View {
    let form = html! {
        @if !reason.is_empty() { p.problem role="alert" { (reason) } }
        form.card method="post" action="sign-in" {
            input type="hidden" name="to" value=(to);
            label { "Token" input type="password" name="token" autocomplete="current-password" required autofocus; }
            button.main { "Sign in" }
        }
        p.soft { "An administrator gets you a token with " code { "tiebeam access token NAME" } "." }
    };
    View::new("none", "Sign in").part("form", form).without_live_updates()
}

/// Renders the current user for the navigation.
pub(crate) fn visitor(caller: &Caller, may_sign_in: bool) -> Html {
    html! {
        @match caller {
            Caller::Account(account) => form.visitor method="post" action="sign-out" {
                span { b { (account.name) } ", " (account.role) } button { "Sign out" }
            },
            Caller::User(name) => form.visitor method="post" action="sign-out" {
                span { b { (name) } } button { "Sign out" }
            },
            Caller::Unknown if may_sign_in => div.visitor { a href="sign-in" { "Sign in" } },
            _ => {}
        }
    }
}

pub(crate) async fn sign_in(
    State(server): State<ServerState>,
    Extension(pages): Extension<Arc<Pages>>,
    request: Request,
) -> Response {
    let is_encrypted = is_https(&request);
    let from = client_address(&request);
    let form: Result<Form<Vec<(String, String)>>, FormRejection> = Form::from_request(request, &()).await;
    let fields = Fields::new(form.map(|Form(fields)| fields).unwrap_or_default(), "");
    let token = fields.get("token").trim();
    let to = destination(&pages, fields.get("to"));
    match server.check_token(token, from) {
        Ok(()) => {
            let secure = if is_encrypted { "; Secure" } else { "" };
            // Links of other sites may open pages, so the cookie has to come with them.
            set_cookie(&format!("{token}; Max-Age={SIGNED_IN_S}; HttpOnly; SameSite=Lax{secure}"), &to)
        }
        Err((status, reason)) => frame::refusal(&pages, status, &Address::default(), &view(&reason, &to)),
    }
}

pub(crate) async fn sign_out() -> Response {
    set_cookie("; Max-Age=0; HttpOnly; SameSite=Lax", "./")
}

fn set_cookie(value: &str, to: &str) -> Response {
    let Ok(cookie) = HeaderValue::from_str(&format!("{COOKIE}={value}")) else {
        return StatusCode::BAD_REQUEST.into_response();
    };
    (StatusCode::SEE_OTHER, [(header::SET_COOKIE, cookie), (header::LOCATION, location(to))]).into_response()
}

fn location(to: &str) -> HeaderValue {
    HeaderValue::from_str(to).unwrap_or(HeaderValue::from_static("./"))
}

/// Returns the page to show after the sign-in. Other addresses become the first page, so that no link can lead to
/// another site.
fn destination(pages: &Pages, to: &str) -> String {
    let uri = format!("/{to}").parse::<Uri>().ok();
    let is_page = |name: &str| name != "sign-in" && pages.get(name).is_some();
    uri.filter(|uri| is_page(&uri.path()[1..])).map_or_else(|| "./".to_owned(), |uri| Address::of(&uri).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails if a crafted link to the sign-in page can redirect users to another site.
    #[test]
    fn sign_in_never_redirects_to_another_site() {
        let destination = |to| destination(&crate::pages::base().merge(crate::pages::keys()), to);
        assert_eq!(destination("keys?id=a&at=3"), "keys?at=3&id=a");
        for to in [
            "",
            "/evil.example",
            "//evil.example",
            "https://evil.example",
            "sign-in",
            "step-down",
            "\\evil.example",
            "a\r\nb",
        ] {
            assert_eq!(destination(to), "./", "{to}");
        }
    }
}
