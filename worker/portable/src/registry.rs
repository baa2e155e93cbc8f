//! Asks a container registry which digest a tag means, for an engine that cannot tell.

use reqwest::header::{ACCEPT, AUTHORIZATION, WWW_AUTHENTICATE};
use reqwest::{Client, Response, StatusCode, Url};
use std::io;

const MANIFEST_TYPES: &str = "application/vnd.oci.image.index.v1+json, \
    application/vnd.docker.distribution.manifest.list.v2+json, application/vnd.oci.image.manifest.v1+json, \
    application/vnd.docker.distribution.manifest.v2+json";
const DIGEST_HEADER: &str = "docker-content-digest";
/// Bytes of an answer with a token.
const TOKEN_ANSWER_MAX: usize = 1 << 20;

#[derive(serde::Deserialize)]
struct Grant {
    token: Option<String>,
    access_token: Option<String>,
}

/// The digest of the image `name`, which begins with its registry. `login`: `USER:PASSWORD` in base64. The caller
/// limits the time.
///
/// # Errors
/// The registry is away, refuses, or names no digest.
pub async fn digest_of(name: &str, login: Option<&str>) -> io::Result<String> {
    let url = manifest_url(name)?;
    // reqwest requires a TLS provider even for plain HTTP.
    muster_crypto::install();
    // A registry names the server of its tokens, and must not send the worker to a plain service of its machine.
    let client = Client::builder().https_only(url.scheme() == "https").build().map_err(io::Error::other)?;
    let question = || client.head(url.clone()).header(ACCEPT, MANIFEST_TYPES);
    let mut answer = question().send().await.map_err(io::Error::other)?;
    if answer.status() == StatusCode::UNAUTHORIZED
        && let Some(credentials) = authorization(&client, &answer, login).await?
    {
        answer = question().header(AUTHORIZATION, credentials).send().await.map_err(io::Error::other)?;
    }
    let answer = answer.error_for_status().map_err(io::Error::other)?;
    let digest = header(&answer, DIGEST_HEADER).filter(|digest| is_digest(digest));
    digest.map(str::to_owned).ok_or_else(|| io::Error::other("the registry names no digest"))
}

fn manifest_url(name: &str) -> io::Result<Url> {
    let (registry, path) =
        name.split_once('/').ok_or_else(|| io::Error::other("the name has no registry"))?;
    let (repository, tag) = path.rsplit_once(':').unwrap_or((path, "latest"));
    let host = if registry == "docker.io" { "registry-1.docker.io" } else { registry };
    let is_local = matches!(host.split(':').next(), Some("localhost" | "127.0.0.1"));
    let scheme = if is_local { "http" } else { "https" };
    Url::parse(&format!("{scheme}://{host}/v2/{repository}/manifests/{tag}")).map_err(io::Error::other)
}

fn header<'a>(answer: &'a Response, name: &str) -> Option<&'a str> {
    answer.headers().get(name)?.to_str().ok()
}

fn is_digest(text: &str) -> bool {
    text.strip_prefix("sha256:")
        .is_some_and(|hex| hex.len() == 64 && hex.bytes().all(|b| b.is_ascii_hexdigit()))
}

/// The value of the header `Authorization` that a refusal asks for. `None` if it asks for a login that is missing.
async fn authorization(
    client: &Client,
    refusal: &Response,
    login: Option<&str>,
) -> io::Result<Option<String>> {
    let basic = login.map(|login| format!("Basic {login}"));
    let Some(url) = header(refusal, WWW_AUTHENTICATE.as_str()).and_then(token_url) else { return Ok(basic) };
    let mut request = client.get(url);
    if let Some(basic) = basic {
        request = request.header(AUTHORIZATION, basic);
    }
    let mut answer = request.send().await.and_then(Response::error_for_status).map_err(io::Error::other)?;
    let mut body = Vec::new();
    while body.len() < TOKEN_ANSWER_MAX
        && let Some(chunk) = answer.chunk().await.map_err(io::Error::other)?
    {
        body.extend_from_slice(&chunk);
    }
    let grant: Grant = serde_json::from_slice(&body)?;
    Ok(grant.token.or(grant.access_token).map(|token| format!("Bearer {token}")))
}

/// Where the header `WWW-Authenticate` offers a token.
fn token_url(challenges: &str) -> Option<Url> {
    let challenges = http_auth::parse_challenges(challenges).ok()?;
    let bearer = challenges.iter().find(|challenge| challenge.scheme.eq_ignore_ascii_case("bearer"))?;
    let values = bearer.params.iter().map(|(name, value)| (*name, value.to_unescaped()));
    let (realm, query): (Vec<_>, Vec<_>) = values.partition(|(name, _)| *name == "realm");
    Url::parse_with_params(&realm.first()?.1, query).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;

    /// A registry that gives a token for the login `YW5u`, and the digest for that token. Returns its address.
    fn registry(digest: String) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let challenge = format!(r#"Bearer realm="http://{address}/token",scope="repository:x:pull,push""#);
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let request = lines.take_while(|line| !line.is_empty()).collect::<Vec<_>>().join("\n");
                let has = |parts: [&str; 2]| parts.iter().all(|part| request.contains(part));
                let answer = if has(["GET /token?scope=repository%3Ax%3Apull%2Cpush ", "Basic YW5u"]) {
                    "200 OK\r\nconnection: close\r\n\r\n{\"token\": \"t\"}".to_owned()
                } else if has(["HEAD /v2/team/x/manifests/1.4 ", "Bearer t"]) {
                    format!("200 OK\r\nconnection: close\r\n{DIGEST_HEADER}: {digest}\r\n\r\n")
                } else {
                    format!("401 No\r\nconnection: close\r\nwww-authenticate: {challenge}\r\n\r\n")
                };
                write!(stream, "HTTP/1.1 {answer}").unwrap();
            }
        });
        address.to_string()
    }

    #[tokio::test]
    async fn registry_tells_the_digest_for_the_token_of_a_login() {
        let digest = format!("sha256:{}", "a".repeat(64));
        let name = format!("{}/team/x:1.4", registry(digest.clone()));
        assert_eq!(digest_of(&name, Some("YW5u")).await.unwrap(), digest);
        assert!(digest_of(&name, None).await.unwrap_err().to_string().contains("401"));
        let name = format!("{}/team/x:1.4", registry("sha256:../x".to_owned()));
        assert!(digest_of(&name, Some("YW5u")).await.is_err());
    }

    #[test]
    fn only_a_registry_on_this_machine_is_asked_without_tls() {
        for (name, expected) in [
            ("docker.io/library/python", "https://registry-1.docker.io/v2/library/python/manifests/latest"),
            ("registry:5000/x:1", "https://registry:5000/v2/x/manifests/1"),
            ("localhost:5000/x", "http://localhost:5000/v2/x/manifests/latest"),
        ] {
            assert_eq!(manifest_url(name).unwrap().as_str(), expected);
        }
    }
}
