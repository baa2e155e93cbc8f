//! Why an input cannot be read, and whether waiting helps. Out of scope: the pauses.

use super::RemoteFile;
use super::web::header;
use muster_model::artifacts::outside::{Origin, OutsideName};
use reqwest::Response;
use std::time::{Duration, SystemTime};
use url::Url;

const CHECK_NETWORK: &str = "check the server, and the network, HTTPS_PROXY and SSL_CERT_FILE of the machine";
pub(super) const BARRED: &str = "members read no private addresses, and workers none in `isolation.blocked`";

/// Whose fault an error is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The server has refused, or has other content. Each machine would get this answer again.
    Final,
    /// Of this machine's disk or settings. Waiting does not help, but another machine may succeed.
    Local,
    /// No connection, a broken answer, 408, 429 or 5xx.
    Passing,
}

/// Why an input cannot be read.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{reason}; {hint}")]
pub struct OutsideError {
    pub reason: String,
    pub hint: &'static str,
    pub fault: Fault,
    /// The host that has failed, with its port. `None` means that of the input.
    pub server: Option<String>,
    /// How long the server has asked to wait.
    pub wait: Option<Duration>,
}

impl OutsideError {
    /// A final error. The reason may quote a server.
    pub fn new(reason: impl AsRef<str>, hint: &'static str) -> Self {
        let reason = reason.as_ref().chars().filter(|c| !c.is_control()).take(500).collect();
        Self { reason, hint, fault: Fault::Final, server: None, wait: None }
    }

    /// An error of this machine.
    pub fn local(reason: impl AsRef<str>, hint: &'static str) -> Self {
        Self { fault: Fault::Local, ..Self::new(reason, hint) }
    }

    /// Whether the request may be repeated after a short pause. A server that has named a time gets that time.
    #[must_use]
    pub fn is_worth_repeating(&self) -> bool {
        self.fault == Fault::Passing && self.wait.is_none()
    }

    /// Whether no request was sent, because this process may not reach the address.
    #[must_use]
    pub fn is_barred(&self) -> bool {
        self.fault == Fault::Local && self.reason.ends_with(BARRED)
    }

    /// The server that has failed for this input.
    #[must_use]
    pub fn server_for(&self, name: &OutsideName) -> String {
        let of_url = |url: &str| server_of(&Url::parse(url).ok()?);
        let own = || match name.origin {
            Origin::Hub => crate::foreign::own_value("HF_ENDPOINT")
                .map_or_else(|| Some("huggingface.co".to_owned()), |url| of_url(&url)),
            Origin::Web => of_url(&name.url),
            Origin::Bucket => of_url(&name.url).map(|bucket| format!("the bucket {bucket}")),
        };
        self.server.clone().or_else(own).unwrap_or_else(|| name.url.clone())
    }

    /// For an error of a bucket's client, which has the status and the address only in its text.
    pub(super) fn of_bucket(reason: &str, whole: &str, hint: &'static str) -> Self {
        let status = reason.split(' ').next().and_then(|word| word.parse::<u16>().ok());
        // S3 answers a slow request with 400.
        let may_pass = matches!(status, Some(408 | 429)) || reason.contains("RequestTimeout");
        if matches!(status, Some(300..500)) && !may_pass {
            return Self::new(format!("the request was refused: {reason}"), hint);
        }
        let url = whole.split(' ').find(|word| word.starts_with("http://") || word.starts_with("https://"));
        Self { server: url.and_then(|url| server_of(&Url::parse(url).ok()?)), ..Self::unreachable(reason) }
    }

    pub(super) fn unreachable(reason: &str) -> Self {
        // The TLS library appends a link to its manual.
        let reason = reason.split(": https://docs.rs/").next().unwrap_or(reason);
        // The libraries pass these on only as text.
        if reason.contains("corrupt message of type InvalidContentType") {
            return Self::new(
                "the request failed: the port does not speak TLS",
                "check the port, and that the server has TLS",
            );
        }
        let is_local = reason == BARRED || reason.starts_with("invalid peer certificate");
        let fault = if is_local { Fault::Local } else { Fault::Passing };
        Self { fault, ..Self::new(format!("the request failed: {reason}"), CHECK_NETWORK) }
    }

    pub(super) fn changed(file: &RemoteFile, how: &str) -> Self {
        Self::new(format!("{:?} has {how} since it was pinned", file.path), "submit the job again")
    }

    /// For a successful answer of this content type that is not the pinned version.
    pub(super) fn of_other_content(file: &RemoteFile, content_type: Option<&str>) -> Self {
        if content_type.is_some_and(|it| it.starts_with("text/html")) {
            let reason = format!("the server has sent a web page that is not the pinned {:?}", file.path);
            return Self::local(
                reason,
                "check for maintenance, a login or a proxy, and submit the job again",
            );
        }
        Self::changed(file, "changed")
    }

    /// For an answer without success. `hint` is that of a refusal.
    pub(super) fn of_answer(answer: &Response, reason: &str, hint: &'static str) -> Self {
        let status = answer.status().as_u16();
        if !matches!(status, 408 | 429 | 500..) {
            return Self::new(reason, hint);
        }
        // The hub sends the state of its limit with each answer.
        let limit = header(answer, "ratelimit").filter(|_| status == 429);
        let wait = asked_wait(header(answer, "retry-after"), limit, SystemTime::now());
        let server = server_of(answer.url());
        Self { fault: Fault::Passing, server, wait, ..Self::new(reason, "try again later") }
    }
}

impl From<std::io::Error> for OutsideError {
    fn from(error: std::io::Error) -> Self {
        Self::local(format!("the worker cannot write it: {error}"), "check the disk of the worker")
    }
}

impl From<reqwest::Error> for OutsideError {
    fn from(error: reqwest::Error) -> Self {
        let server = error.url().and_then(server_of);
        let is_local = error.is_redirect() || error.is_builder();
        let error = Self::unreachable(&crate::error::reason(&error.without_url()));
        Self { server, fault: if is_local { Fault::Local } else { error.fault }, ..error }
    }
}

pub(super) fn server_of(url: &Url) -> Option<String> {
    let host = url.host_str()?;
    Some(url.port().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}")))
}

/// The longer of `Retry-After: 35` or its date, and `RateLimit: "resolvers";r=0;t=35`.
fn asked_wait(retry_after: Option<&str>, limit: Option<&str>, now: SystemTime) -> Option<Duration> {
    let seconds = |text: &str| text.trim().parse().ok().map(Duration::from_secs);
    let until = |text: &str| httpdate::parse_http_date(text).ok()?.duration_since(now).ok();
    let after = retry_after.and_then(|text| seconds(text).or_else(|| until(text)));
    let value = |policy: &str, name: &str| {
        policy.split(';').find_map(|part| part.trim().strip_prefix(name)).and_then(seconds)
    };
    let policies = limit.unwrap_or_default().split(',');
    let used_up = policies.filter(|policy| value(policy, "r=").is_none_or(|left| left.is_zero()));
    used_up.filter_map(|policy| value(policy, "t=")).chain(after).max().filter(|wait| !wait.is_zero())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_of_a_proxy_is_not_taken_for_a_changed_file() {
        let fault = |content_type| OutsideError::of_other_content(&RemoteFile::default(), content_type).fault;
        let found = [Some("text/html; charset=utf-8"), Some("text/csv"), None].map(fault);
        assert_eq!(found, [Fault::Local, Fault::Final, Fault::Final]);
    }

    #[test]
    fn outside_error_of_a_port_without_tls_is_final() {
        let error = OutsideError::unreachable("received corrupt message of type InvalidContentType");
        assert_eq!(error.fault, Fault::Final);
        assert!(error.reason.ends_with("does not speak TLS"));
    }

    #[test]
    fn outside_error_of_a_cut_answer_does_not_call_the_server_unreachable() {
        let error = OutsideError::unreachable("peer closed connection: https://docs.rs/rustls");
        assert_eq!(error.reason, "the request failed: peer closed connection");
        assert_eq!(error.fault, Fault::Passing);
        assert_eq!(OutsideError::unreachable(BARRED).fault, Fault::Local);
        assert!(OutsideError::unreachable(BARRED).is_barred() && !error.is_barred());
    }

    #[test]
    fn outside_error_of_a_bucket_passes_unless_it_is_a_refusal() {
        let of = |reason| OutsideError::of_bucket(reason, "Error performing GET http://s3:9000/b in 3s", "");
        assert_eq!(of("503 Service Unavailable").server.as_deref(), Some("s3:9000"));
        for reason in ["503 Slow Down", "429 Too Many Requests", "400 Bad Request: RequestTimeout", "reset"] {
            assert_eq!(of(reason).fault, Fault::Passing, "{reason}");
        }
        assert_eq!(of("400 Bad Request: InvalidBucketName").fault, Fault::Final);
    }

    #[test]
    fn asked_wait_is_read_from_seconds_a_date_and_the_limit_of_the_hub() {
        let wait = |after, limit| asked_wait(after, limit, SystemTime::UNIX_EPOCH).map(|it| it.as_secs());
        assert_eq!(wait(Some("35"), None), Some(35));
        assert_eq!(wait(Some("Thu, 01 Jan 1970 00:02:00 GMT"), None), Some(120));
        assert_eq!(wait(Some("5"), Some("\"resolvers\";r=0;t=35")), Some(35));
        assert_eq!(wait(None, Some("\"day\";r=9;t=8000, \"api\";r=0;t=7")), Some(7));
        assert_eq!(wait(Some("soon"), Some("t=-1")), None);
        assert_eq!(wait(Some("0"), None), None);
    }
}
