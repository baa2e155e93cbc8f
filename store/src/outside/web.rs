//! Reads files of web servers. A user chooses the host, so each address is checked, also after a redirect.

use super::error::{BARRED, server_of};
use super::hub::HINT_REFUSED;
use super::{Body, Fault, OutsideError, RemoteFile, Result};
use crate::limits::{CONNECT_WITHIN, REQUEST_WITHIN};
use futures::{StreamExt, TryStreamExt};
use muster_model::artifacts::blob::BlobId;
use muster_model::artifacts::outside::OutsideName;
use muster_model::jobs::checkpoint::Sha256;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::{Client, Method, Response, StatusCode, redirect};
use sha2::Digest as _;
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use url::{Host, Url};

pub(super) const HINT: &str = "check the URL; the file must be readable without a login";
const REDIRECTS_MAX: usize = 10;

/// The addresses to which a URL may lead.
#[derive(Debug, Clone)]
pub enum Reach {
    /// For members, whose own networks may be closed to tasks.
    Public,
    Except(Vec<IpAddr>),
}

impl Reach {
    fn allows(&self, address: IpAddr) -> bool {
        match (self, address.to_canonical()) {
            (Self::Except(blocked), address) => !blocked.contains(&address),
            (Self::Public, IpAddr::V4(v4)) => {
                !(v4.is_private()
                    || v4.is_link_local()
                    || matches!(v4.octets(), [0 | 127, ..] | [100, 64..=127, ..]))
            }
            (Self::Public, IpAddr::V6(v6)) => v6.segments()[0] & 0xe000 == 0x2000,
        }
    }

    /// A name is checked when it is resolved.
    fn allows_url(&self, url: &Url) -> bool {
        match url.host() {
            Some(Host::Ipv4(address)) => self.allows(address.into()),
            Some(Host::Ipv6(address)) => self.allows(address.into()),
            _ => true,
        }
    }
}

impl Resolve for Reach {
    fn resolve(&self, name: Name) -> Resolving {
        let reach = self.clone();
        Box::pin(async move {
            let found = tokio::net::lookup_host((name.as_str().to_owned(), 0)).await?;
            let allowed: Vec<SocketAddr> = found.filter(|it| reach.allows(it.ip())).collect();
            if allowed.is_empty() { Err(BARRED.into()) } else { Ok(Box::new(allowed.into_iter()) as Addrs) }
        })
    }
}

/// What a hub answers when it is asked for a whole file.
pub(super) enum Resolution {
    Address(String),
    File(Body),
}

#[derive(Clone)]
pub(super) struct Web {
    client: Client,
    reach: Reach,
    /// Only for the origin of the URL that is asked, whatever the redirects are.
    token: Option<String>,
    hint: &'static str,
}

impl Web {
    pub(super) fn open(reach: Reach, token: Option<String>, hint: &'static str) -> Result<Self> {
        muster_crypto::install();
        // The library would send the token again when another host redirects to itself.
        let redirects = redirect::Policy::none();
        // With HTTP/2, all parts would share one connection.
        let builder = Client::builder().http1_only().redirect(redirects).dns_resolver(reach.clone());
        let builder = builder.connect_timeout(CONNECT_WITHIN).read_timeout(REQUEST_WITHIN).referer(false);
        let client = builder.user_agent(concat!("muster/", env!("CARGO_PKG_VERSION"))).build()?;
        Ok(Self { client, reach, token, hint })
    }

    pub(super) async fn ask(&self, method: Method, url: &str, range: Option<Range<u64>>) -> Result<Response> {
        self.follow(method, url, range, |_| true).await
    }

    /// Returns a success, or the first redirect whose target is not wanted.
    async fn follow(
        &self,
        method: Method,
        url: &str,
        range: Option<Range<u64>>,
        is_wanted: fn(&Url) -> bool,
    ) -> Result<Response> {
        let first = Url::parse(url).map_err(|error| OutsideError::new(error.to_string(), HINT))?;
        if !self.reach.allows_url(&first) {
            return Err(OutsideError::unreachable(BARRED));
        }
        let mut url = first.clone();
        let mut is_own = true;
        for _ in 0..=REDIRECTS_MAX {
            let mut request =
                self.client.request(method.clone(), url.clone()).header("accept-encoding", "identity");
            if let Some(token) = self.token.as_ref().filter(|_| is_own) {
                request = request.bearer_auth(token);
            }
            if let Some(range) = &range {
                request = request.header("range", format!("bytes={}-{}", range.start, range.end - 1));
            }
            let answer = request.send().await?;
            let Some(next) = redirect_target(&answer) else { return self.accept(answer, &first) };
            let is_weaker = next.scheme() != "https" && next.scheme() != url.scheme();
            if is_weaker || !self.reach.allows_url(&next) {
                break;
            }
            if !is_wanted(&next) {
                return Ok(answer);
            }
            url = next;
            is_own &= url.origin() == first.origin();
            if is_own {
                // These fail only for a URL without a host.
                let _ = url.set_username(first.username());
                let _ = url.set_password(first.password());
            }
        }
        let error = OutsideError::unreachable("it redirects too often, to http:// or to a blocked address");
        Err(OutsideError { fault: Fault::Local, server: server_of(&url), ..error })
    }

    /// Turns a last answer for `url` that is no success into an error.
    fn accept(&self, answer: Response, url: &Url) -> Result<Response> {
        let status = answer.status();
        if status.is_success() {
            return Ok(answer);
        }
        let said = header(&answer, "x-error-message").map(|text| format!(": {text}")).unwrap_or_default();
        let reason = format!("the answer for {} is {status}{said}", url.path());
        let has_token = self.token.is_some() && answer.url().origin() == url.origin();
        let is_refused = has_token && matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
        Err(OutsideError::of_answer(&answer, &reason, if is_refused { HINT_REFUSED } else { self.hint }))
    }

    /// For an address that has its own signature.
    pub(super) fn without_token(&self) -> Self {
        Self { token: None, ..self.clone() }
    }

    /// Asks a hub where a file is. It can sign the method and the range into the address, so this is a GET
    /// without a range.
    pub(super) async fn resolve(&self, url: &str, file: &RemoteFile) -> Result<Resolution> {
        // A renamed repository or a mirror leads to another address that counts against the limit.
        let answer = self.follow(Method::GET, url, None, |next| next.path().contains("/resolve/")).await?;
        match redirect_target(&answer) {
            Some(address) => Ok(Resolution::Address(address.into())),
            None => body_of(answer, file, 0).map(Resolution::File),
        }
    }

    /// A signed URL allows only GET.
    pub(super) async fn head(&self, url: &str) -> Result<Response> {
        match self.ask(Method::HEAD, url, None).await {
            Err(error) if error.wait.is_none() => self.ask(Method::GET, url, None).await,
            answer => answer,
        }
    }

    pub(super) async fn look(&self, url: &str, name: &OutsideName) -> Result<RemoteFile> {
        let answer = self.head(url).await?;
        let path = name.file_name().unwrap_or_default().to_owned();
        let is_whole = header(&answer, "accept-ranges") != Some("bytes");
        if let (Some(size), Some(version)) = (size(&answer), name.sha256.clone().or(version(url, &answer))) {
            return Ok(RemoteFile { path, size, version, sha256: None, is_whole });
        }
        // Only the content can pin this file.
        let (mut answer, mut hasher, mut size) =
            (self.ask(Method::GET, url, None).await?, sha2::Sha256::new(), 0);
        while let Some(bytes) = answer.chunk().await? {
            size += bytes.len() as u64;
            hasher.update(&bytes);
        }
        let version = Sha256(hasher.finalize().into()).to_string();
        Ok(RemoteFile { path, size, sha256: Some(version.clone()), version, is_whole })
    }

    /// `by_header`: neither the URL nor a digest pins the content.
    pub(super) async fn read(
        &self,
        url: &str,
        file: &RemoteFile,
        range: Range<u64>,
        by_header: bool,
    ) -> Result<Body> {
        let (start, is_all) = (range.start, range == (0..file.size));
        let answer = self.ask(Method::GET, url, (!is_all).then_some(range)).await?;
        if by_header && version(url, &answer).as_ref() != Some(&file.version) {
            return Err(OutsideError::of_other_content(file, header(&answer, "content-type")));
        }
        body_of(answer, file, start)
    }
}

/// The content of the answer to a request for the bytes from `start`.
fn body_of(answer: Response, file: &RemoteFile, start: u64) -> Result<Body> {
    if size(&answer).is_some_and(|size| size != file.size) {
        return Err(OutsideError::of_other_content(file, header(&answer, "content-type")));
    }
    let is_part = answer.status() == StatusCode::PARTIAL_CONTENT;
    if is_part
        && !header(&answer, "content-range").is_some_and(|it| it.starts_with(&format!("bytes {start}-")))
    {
        return Err(OutsideError::unreachable("it has sent another range"));
    }
    Ok((if is_part { start } else { 0 }, answer.bytes_stream().map_err(OutsideError::from).boxed()))
}

fn redirect_target(answer: &Response) -> Option<Url> {
    let is_redirect = matches!(answer.status().as_u16(), 301..=303 | 307 | 308);
    let location = answer.headers().get("location").filter(|_| is_redirect)?;
    answer.url().join(std::str::from_utf8(location.as_bytes()).ok()?).ok()
}

/// S3 names the region of a bucket in each answer, also in a refusal.
pub(super) async fn region_of(bucket_url: &str) -> Option<String> {
    let client = Client::builder().redirect(redirect::Policy::none()).timeout(CONNECT_WITHIN).build().ok()?;
    let answer = client.head(bucket_url).send().await.ok()?;
    header(&answer, "x-amz-bucket-region").map(str::to_owned)
}

pub(super) fn header<'a>(answer: &'a Response, name: &str) -> Option<&'a str> {
    answer.headers().get(name)?.to_str().ok()
}

/// The size of the whole file.
fn size(answer: &Response) -> Option<u64> {
    header(answer, "content-range").or(header(answer, "content-length"))?.rsplit('/').next()?.parse().ok()
}

/// Another query can be another file with the same time.
fn version(url: &str, answer: &Response) -> Option<String> {
    let tag = header(answer, "etag").or(header(answer, "last-modified"))?;
    Some(BlobId::of(format!("{url} {tag}").as_bytes()).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reach_excludes_private_addresses_for_members_and_blocked_ones_for_workers() {
        let urls = ["127.0.0.2", "[::ffff:127.0.0.2]", "[::1]", "10.0.0.1", "192.0.2.1"];
        let urls = urls.map(|host| Url::parse(&format!("https://{host}/a")).expect("a URL"));
        let allowed = |reach: Reach| urls.each_ref().map(|url| reach.allows_url(url));
        assert_eq!(allowed(Reach::Public), [false, false, false, false, true]);
        assert_eq!(
            allowed(Reach::Except(vec![IpAddr::from([127, 0, 0, 2])])),
            [false, false, true, true, true]
        );
    }
}
