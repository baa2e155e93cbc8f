//! `/v1/login`: the login of a browser with an identity provider. The provider sends the browser back with a
//! code, for which it gets the cookie of a session. A second cookie shows that the same browser began the
//! login, so no page can log a user in as another one.

use super::cookies::{self, Kind};
use super::{behind_proxy, session};
use crate::rest::extract::Query;
use crate::rest::openapi::Api;
use crate::rest::problem::Problem;
use axum::extract::{Request, State};
use axum::http::header::{LOCATION, SET_COOKIE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use muster_api::access::users::login::{BY_BROWSER, LoginState};
use muster_api::service::Service;
use muster_calls::operation::Operation;
use muster_node::error::ApiError;
use muster_security::oidc::{Attempt, LoginError, Proof, words};
use schemars::JsonSchema;
use serde::Deserialize;

const CALLBACK: &str = "/v1/login/callback";
/// Time limit for a login, seconds.
const LOGIN_SECONDS: u64 = 600;
/// Where a browser goes after its login, unless the page that began it names another path.
const SESSION_PATH: &str = "/v1/session";

/// The query of the link that begins a login.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Begin {
    /// Name of the identity provider. Default: the first one of the configuration.
    provider: Option<String>,
    /// Path on this host to which the browser returns. Default: `/v1/session`.
    to: Option<String>,
}

/// The query of the redirect. Providers add other fields.
#[derive(Debug, Default, Deserialize, JsonSchema)]
struct Redirect {
    /// Value that identifies the login.
    state: Option<String>,
    /// Code for which the member gets an identity token.
    code: Option<String>,
    /// Error code if the provider refuses the login.
    error: Option<String>,
    /// Text of the error.
    error_description: Option<String>,
}

pub(crate) fn routes(api: Api) -> Api {
    let begin = "Log in with an identity provider.\nA page links to this address. The browser comes back \
        with a session cookie.";
    let redirected = "Finish a login.\nThe identity provider redirects the browser to this address.";
    let redirects = |operation: Operation| {
        operation.public().status(303).refuses(&[401, 500, 503]).answer_header("Location", "The next page")
    };
    api.get("/v1/login", start, redirects(Operation::new("cluster", "beginLogin", begin).query::<Begin>()))
        .get(
            CALLBACK,
            finish,
            redirects(Operation::new("cluster", "finishLogin", redirected).query::<Redirect>()),
        )
}

/// Whether this is a path of this host. Browsers take two slashes, or a slash and a backslash, as the
/// beginning of another host, and ignore control characters.
pub fn is_local(path: &str) -> bool {
    let is_plain = path.bytes().all(|byte| byte.is_ascii_graphic());
    path.starts_with('/') && is_plain && !path[1..].starts_with(['/', '\\'])
}

fn redirect(url: &str) -> Result<Response, Problem> {
    let invalid = |_| Problem::bad_request("the address of the next page has invalid characters");
    let location = HeaderValue::try_from(url).map_err(invalid)?;
    Ok((StatusCode::SEE_OTHER, [(LOCATION, location)]).into_response())
}

/// The address to which the provider sends the browser back.
fn callback(request: &Request) -> Result<String, Problem> {
    let origin = cookies::origin(request).ok_or_else(|| Problem::bad_request("the request names no host"))?;
    Ok(format!("{origin}{}{CALLBACK}", behind_proxy::prefix(request.headers())))
}

async fn start(
    State(service): State<Service>,
    Query(asked): Query<Begin>,
    request: Request,
) -> Result<Response, Problem> {
    let (provider, to) = (asked.provider.unwrap_or_default(), asked.to);
    let to = to.unwrap_or_else(|| SESSION_PATH.to_owned());
    // Without a provider, the rest of the request does not matter.
    service.providers.named(&provider).map_err(ApiError::from)?;
    if !is_local(&to) {
        return Err(Problem::bad_request(format!("`to` is {to:?}, which is no path of this host")));
    }
    let (callback, is_secure) = (callback(&request)?, cookies::is_secure(&request));
    let attempt = Attempt::new();
    let page = service.begin_login(&provider, &attempt).await?;
    let pairs = [("secret", attempt.secret()), ("provider", page.provider.as_str()), ("to", to.as_str())];
    let login = form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish();
    let target = form_urlencoded::Serializer::new(page.url).append_pair("redirect_uri", &callback).finish();
    let mut response = redirect(&target)?;
    let cookie = cookies::set(Kind::Login, &login, LOGIN_SECONDS, is_secure);
    response.headers_mut().extend(cookie.map(|cookie| (SET_COOKIE, cookie)));
    Ok(response)
}

/// What the cookie of a login contains.
#[derive(Debug, Default, Deserialize)]
struct Begun {
    secret: String,
    provider: String,
    to: String,
}

async fn finish(
    State(service): State<Service>,
    Query(answer): Query<Redirect>,
    request: Request,
) -> Result<Response, Problem> {
    let (callback, is_secure) = (callback(&request)?, cookies::is_secure(&request));
    let begun =
        cookies::read(&request, Kind::Login).and_then(|cookie| serde_html_form::from_str(cookie).ok());
    let begun: Begun = begun.unwrap_or_default();
    let state = answer.state.unwrap_or_default();
    let attempt = Attempt::of(&begun.secret).filter(|attempt| attempt.has_state(&state));
    let attempt = attempt.ok_or(ApiError::Login(LoginError::OtherBrowser))?;
    let Some(code) = answer.code else {
        let reason = answer.error_description.or(answer.error).unwrap_or_default();
        let refused = LoginError::Rejected { provider: begun.provider, reason: words(&reason) };
        return Err(ApiError::Login(refused).into());
    };
    let proof = Proof::Browser { code, redirect_uri: callback, attempt };
    let LoginState::Done(user) =
        service.finish_login(String::new(), &begun.provider, &proof, BY_BROWSER).await?
    else {
        return Err(ApiError::Login(LoginError::NoProof).into());
    };
    // The cookie is that of a browser, which can have changed it.
    let to = Some(begun.to.as_str()).filter(|to| is_local(to)).unwrap_or(SESSION_PATH);
    let mut response = redirect(to)?;
    let session = session::cookie(&user.token, user.valid, is_secure);
    for cookie in [session, cookies::set(Kind::Login, "", 0, is_secure)].into_iter().flatten() {
        response.headers_mut().append(SET_COOKIE, cookie);
    }
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn login_returns_only_to_this_host() {
        for good in ["/", "/jobs/7?tab=logs", "/v1/session"] {
            assert!(is_local(good), "{good}");
        }
        for bad in
            ["", "jobs", "//evil.example", "/\\evil.example", "https://evil.example", "/\t/evil.example"]
        {
            assert!(!is_local(bad), "{bad}");
        }
    }
}
