//! The cookies of browser sessions. A browser also adds a cookie to requests that a page of another origin
//! has caused. Changes therefore need a proof that a page of this cluster makes them: the header
//! `Muster-Csrf` with a value that only such a page can read.

use crate::rest::problem::Problem;
use axum::extract::Request;
use axum::http::header::{COOKIE, HOST, HeaderMap, HeaderName, ORIGIN};
use axum::http::{HeaderValue, StatusCode};
use muster_proto::tls::Connection;

/// The header with the proof.
const CSRF: HeaderName = HeaderName::from_static("muster-csrf");
/// The header in which browsers say where a request comes from.
const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
/// Where a proxy states the address that the browser has.
const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");

/// A kind of cookie.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The token of a session.
    Session,
    /// A login that has begun.
    Login,
}

impl Kind {
    /// The name of the cookie. With the prefix, browsers accept it only over TLS and from this host, so no
    /// other host of its domain can replace it.
    fn name(self, is_secure: bool) -> String {
        let name = match self {
            Self::Session => "muster-session",
            Self::Login => "muster-login",
        };
        if is_secure { format!("__Host-{name}") } else { name.to_owned() }
    }
}

fn text<'r>(headers: &'r HeaderMap, name: &HeaderName) -> Option<&'r str> {
    headers.get(name)?.to_str().ok()
}

/// Whether the browser uses TLS, with this member or with a proxy before it.
pub fn is_secure(request: &Request) -> bool {
    let connection = request.extensions().get::<Connection>();
    connection.is_some_and(|connection| !connection.is_clear)
        || text(request.headers(), &FORWARDED_PROTO) == Some("https")
}

/// The address of this cluster as the browser knows it, without a path.
pub(crate) fn origin(request: &Request) -> Option<String> {
    let headers = request.headers();
    let host = text(headers, &FORWARDED_HOST).or_else(|| text(headers, &HOST));
    let host = host.or_else(|| request.uri().authority().map(|authority| authority.as_str()))?;
    Some(format!("{}://{host}", if is_secure(request) { "https" } else { "http" }))
}

/// The value of a cookie.
pub(crate) fn read(request: &Request, kind: Kind) -> Option<&str> {
    let name = kind.name(is_secure(request));
    let lines = request.headers().get_all(COOKIE).iter().filter_map(|line| line.to_str().ok());
    let mut cookies = lines.flat_map(|line| line.split(';'));
    cookies.find_map(|cookie| cookie.trim().strip_prefix(name.as_str())?.strip_prefix('='))
}

/// The header that sets a cookie for `seconds`, or deletes it with 0. Pages cannot read it, and browsers send
/// it with links from other origins, but not with their other requests.
pub(crate) fn set(kind: Kind, value: &str, seconds: u64, is_secure: bool) -> Option<HeaderValue> {
    let secure = if is_secure { "; Secure" } else { "" };
    let name = kind.name(is_secure);
    let cookie = format!("{name}={value}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Lax{secure}");
    HeaderValue::try_from(cookie).ok()
}

/// The value of the header `Muster-Csrf` for a session.
pub(crate) fn csrf(session: &str) -> blake3::Hash {
    blake3::Hash::from_bytes(blake3::derive_key("muster 2026-12 sessions: csrf v1", session.as_bytes()))
}

fn refused(detail: String, hint: &str) -> Result<(), Problem> {
    Err(Problem::new(StatusCode::FORBIDDEN, "CSRF", detail).hint(hint))
}

/// Checks that no page of another origin has caused the request.
///
/// # Errors
/// 403 with the reason.
pub fn check_origin(request: &Request) -> Result<(), Problem> {
    let headers = request.headers();
    let own = origin(request);
    let is_foreign = match (text(headers, &FETCH_SITE), text(headers, &ORIGIN)) {
        (Some(site), _) => !["same-origin", "none"].contains(&site),
        // Older browsers do not send the first header.
        (None, Some(origin)) => own.as_deref() != Some(origin),
        (None, None) => false,
    };
    if is_foreign {
        let hint = "pages of other origins need a token in the header `Authorization`, not a session";
        return refused("a page of another origin cannot use the session".to_owned(), hint);
    }
    Ok(())
}

/// Checks that a page of this cluster makes a change with the cookie of a session.
///
/// # Errors
/// 403 with the reason.
pub(crate) fn check(request: &Request, session: &str) -> Result<(), Problem> {
    check_origin(request)?;
    let given = text(request.headers(), &CSRF).and_then(|given| blake3::Hash::from_hex(given).ok());
    // `blake3::Hash` compares in constant time.
    if given != Some(csrf(session)) {
        let hint = "send the field `csrf` of `GET /v1/session` in this header";
        return refused(format!("a change with a session needs the header {CSRF} of that session"), hint);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::Body;
    use axum::http::Request;

    fn request(headers: &[(&str, &str)]) -> Request<Body> {
        let request = Request::post("/v1/jobs").header("host", "muster.example");
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        request.body(Body::empty()).expect("a request")
    }

    #[test]
    fn session_cookie_is_bound_to_the_host_with_tls() {
        let set = |is_secure| {
            let cookie = set(Kind::Session, "mt.ann.l1.00", 60, is_secure).expect("a cookie");
            cookie.to_str().expect("text").to_owned()
        };
        let clear = "muster-session=mt.ann.l1.00; Path=/; Max-Age=60; HttpOnly; SameSite=Lax";
        assert_eq!(set(false), clear);
        assert_eq!(set(true), format!("__Host-{clear}; Secure"));

        let both = ("cookie", "a=b; muster-session=clear; __Host-muster-session=tls");
        assert_eq!(read(&request(&[both]), Kind::Session), Some("clear"));
        let behind_proxy = request(&[both, ("x-forwarded-proto", "https")]);
        assert_eq!(read(&behind_proxy, Kind::Session), Some("tls"));
        assert_eq!(origin(&behind_proxy).as_deref(), Some("https://muster.example"));
        assert_eq!(read(&request(&[("cookie", "muster-sessions=x")]), Kind::Session), None);
    }

    #[test]
    fn change_with_a_session_needs_the_csrf_header_and_the_own_origin() {
        let csrf = csrf("s").to_hex().to_string();
        let header = ("muster-csrf", csrf.as_str());
        let check = |headers: &[(&str, &str)]| {
            check(&request(headers), "s").map_err(|problem| problem.doc().detail.clone())
        };
        for good in [&[header][..], &[header, ("origin", "http://muster.example")]] {
            assert_eq!(check(good), Ok(()), "{good:?}");
        }
        assert_eq!(
            check(&[header, ("sec-fetch-site", "same-origin"), ("origin", "https://a.example")]),
            Ok(())
        );
        for foreign in [
            ("sec-fetch-site", "cross-site"),
            ("sec-fetch-site", "same-site"),
            ("origin", "http://evil.example"),
            ("origin", "null"),
        ] {
            let refused = check(&[header, foreign]).expect_err("another origin");
            assert!(refused.contains("another origin"), "{foreign:?}: {refused}");
        }
        let of_other = super::csrf("t").to_hex().to_string();
        for wrong in ["", "00", of_other.as_str()] {
            assert!(check(&[("muster-csrf", wrong)]).is_err_and(|detail| detail.contains("muster-csrf")));
        }
        assert!(check(&[]).is_err());
    }
}
