//! `/v1/session`: the session of a browser. Its cookie contains a token that all members know.

use super::cookies::{self, Kind};
use crate::rest::doc::Doc;
use crate::rest::openapi::Api;
use crate::rest::problem::Problem;
use axum::extract::{Request, State};
use axum::http::header::{AUTHORIZATION, SET_COOKIE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::delete;
use muster_api::service::{Service, request};
use muster_calls::operation::Operation;
use muster_documents::SessionDoc;
use muster_model::values::duration::Millis;
use muster_security::access::call::{self, Call};
use muster_security::access::user_token::NewToken;
use std::sync::Arc;

const PATH: &str = "/v1/session";

pub(crate) fn routes(api: Api) -> Api {
    let show = "The user of the session or token.\nChanges with a session cookie need the header \
        `Muster-Csrf` with the value of `csrf`.";
    let open = "Open a session for a browser.\nThe session allows the same as the token in the header \
        `Authorization`, and ends with it. Its cookie is sent with all further calls of the browser.";
    let close = "End the session of the browser.\nThe token that opened it stays valid.";
    let opened = Operation::new("cluster", "openSession", open)
        .answers::<SessionDoc>("The session")
        .status(201)
        .refuses(&[409])
        .answer_header("Set-Cookie", "The session, which pages cannot read");
    let closed = Operation::new("cluster", "closeSession", close).status(204).refuses(&[404]);
    api.get(PATH, get, Operation::new("cluster", "getSession", show).answers::<SessionDoc>("The user"))
        .post(PATH, post, opened)
        .private("delete", PATH, delete(end), &closed)
}

/// The session of a request. A token in the header has precedence over the cookie.
pub fn of(request: &Request) -> Option<&str> {
    cookies::read(request, Kind::Session).filter(|_| !request.headers().contains_key(AUTHORIZATION))
}

/// The cookie with the token of a session.
pub fn cookie(token: &NewToken, valid: Millis, is_secure: bool) -> Option<HeaderValue> {
    cookies::set(Kind::Session, &token.text, valid.0 / 1_000, is_secure)
}

/// The cookie that removes that of a session.
pub fn no_cookie(is_secure: bool) -> Option<HeaderValue> {
    cookies::set(Kind::Session, "", 0, is_secure)
}

fn current() -> Result<Arc<Call>, Problem> {
    let missing = || Problem::new(StatusCode::INTERNAL_SERVER_ERROR, "INTERNAL", "the call has no caller");
    call::current().ok_or_else(missing)
}

/// The value of the header `Muster-Csrf` for a session.
pub fn csrf(session: &str) -> String {
    cookies::csrf(session).to_hex().to_string()
}

async fn get(State(service): State<Service>, request: Request) -> Result<Doc<SessionDoc>, Problem> {
    let call = current()?;
    let session = service.session(&call.caller, call.caller.token.as_deref());
    Ok(Doc(SessionDoc { csrf: of(&request).map(csrf), ..session }))
}

async fn post(State(service): State<Service>, request: Request) -> Result<Response, Problem> {
    let (call, is_secure) = (current()?, cookies::is_secure(&request));
    let (token, valid) = service.open_session(&call.caller).await?;
    let session = service.session(&call.caller, Some(&token.id));
    let session = SessionDoc { csrf: Some(csrf(&token.text)), ..session };
    let mut response = (StatusCode::CREATED, Doc(session)).into_response();
    response.headers_mut().extend(cookie(&token, valid, is_secure).map(|cookie| (SET_COOKIE, cookie)));
    Ok(response)
}

async fn end(State(service): State<Service>, asked: Request) -> Result<Response, Problem> {
    let (call, is_secure) = (current()?, cookies::is_secure(&asked));
    let Some(id) = call.caller.token.as_deref().filter(|_| of(&asked).is_some()) else {
        let problem = Problem::new(StatusCode::NOT_FOUND, "NO_SESSION", "the call has no session cookie");
        return Err(problem.hint("to revoke a token: muster token revoke ID"));
    };
    service.revoke_user_token(request(String::new(), call.caller.user.clone())?, id).await?;
    let mut response = StatusCode::NO_CONTENT.into_response();
    let cookie = no_cookie(is_secure);
    response.headers_mut().extend(cookie.map(|cookie| (SET_COOKIE, cookie)));
    Ok(response)
}
