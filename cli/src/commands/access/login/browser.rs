//! A login with the browser of this machine (RFC 8252): the provider redirects the browser to a port of this
//! machine, where the command waits for the code.

use muster_client::context::env;
use muster_client::failure::Failure;
use muster_client::{Client, output, request_id};
use muster_proto::api::{BeginLoginRequest, FinishLoginReply, FinishLoginRequest};
use rand::RngExt;
use std::collections::BTreeMap;
use std::process::{Command, Stdio};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;

/// How long the command waits for the user.
const WAIT: Duration = Duration::from_secs(300);
/// Maximum size of the head of a request, bytes.
const HEAD_MAX: usize = 32 << 10;

/// Whether this machine has a browser that the user can see.
#[must_use]
pub fn is_here() -> bool {
    let has_desktop = env("DISPLAY").is_some() || env("WAYLAND_DISPLAY").is_some();
    env("BROWSER").is_some() || (has_desktop && env("SSH_CONNECTION").is_none())
}

/// Opens the page of the provider, and waits until the user has logged in.
///
/// # Errors
/// The provider rejects the login, its port is in use, or the user takes too long.
pub async fn log_in(client: &mut Client, provider: &str) -> Result<FinishLoginReply, Failure> {
    let secret = format!("{:032x}{:032x}", rand::rng().random::<u128>(), rand::rng().random::<u128>());
    let begin = BeginLoginRequest { provider: provider.to_owned(), secret: secret.clone() };
    let begun = client.call(async |api| api.access.begin_login(begin.clone()).await).await?;
    // 0 stands for any free port.
    let port = u16::try_from(begun.redirect_port).unwrap_or_default();
    let failed = |error: std::io::Error| {
        Failure::new("IO", format!("cannot listen on port {port} for the browser: {error}"))
            .hint("end the program that uses the port, or log in without it: muster login --device")
    };
    let listener = TcpListener::bind(("127.0.0.1", port)).await.map_err(failed)?;
    let redirect_uri = format!("http://localhost:{}", listener.local_addr().map_err(failed)?.port());
    let page =
        form_urlencoded::Serializer::new(begun.url).append_pair("redirect_uri", &redirect_uri).finish();
    open(&page);
    output::talk(&format!("log in with the browser; if it does not open, visit {page}"));
    let late = |_| {
        Failure::new("LOGIN_REFUSED", format!("the browser did not come back within {} s", WAIT.as_secs()))
            .hint("log in again, or on another device: muster login --device")
    };
    let code = timeout(WAIT, redirected(&listener, &begun.state)).await.map_err(late)??;
    let proof = FinishLoginRequest {
        request_id: request_id(None),
        provider: begun.provider,
        code,
        redirect_uri,
        secret,
        ..FinishLoginRequest::default()
    };
    client.call(async |api| api.access.finish_login(proof.clone()).await).await
}

/// Starts the browser. The user can also open the address by hand, so a failure is no error.
pub fn open(page: &str) {
    let program = env("BROWSER").unwrap_or_else(|| "xdg-open".to_owned());
    let mut browser = Command::new(program);
    let _ = browser.arg(page).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
}

/// Waits for the redirect of this login, and returns its code.
async fn redirected(listener: &TcpListener, state: &str) -> Result<String, Failure> {
    // Browsers also open connections on which they send nothing.
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            Ok((stream, _)) = listener.accept() => {
                connections.spawn(answer(stream, state.to_owned()));
            }
            // Without an open connection, only the next one can help.
            Some(answered) = connections.join_next() => {
                if let Ok(Some(end)) = answered {
                    return end;
                }
            }
            else => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

/// Answers one request. `None` if it is not the redirect of this login.
async fn answer(mut stream: TcpStream, state: String) -> Option<Result<String, Failure>> {
    let (mut head, mut part) = (Vec::new(), [0; 4_096]);
    while !head.windows(4).any(|end| end == b"\r\n\r\n") {
        let read = stream.read(&mut part).await.ok().filter(|read| *read > 0)?;
        head.extend_from_slice(&part[..read]);
        if head.len() > HEAD_MAX {
            return None;
        }
    }
    let head = String::from_utf8_lossy(&head);
    let end = outcome(head.split(' ').nth(1).unwrap_or_default(), &state);
    let (status, text) = match &end {
        Some(Ok(_)) => ("200 OK", "You can close this page and return to the terminal."),
        Some(Err(_)) => ("200 OK", "The login failed. The terminal shows the reason."),
        None => ("404 Not Found", "This is not the page of a login."),
    };
    let body = format!("<!doctype html><title>Muster</title><p>{text}</p>");
    let answer = format!(
        "HTTP/1.1 {status}\r\ncontent-type: text/html\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}",
        body.len()
    );
    // The code is valid even if the browser does not wait for the page.
    let _ = stream.write_all(answer.as_bytes()).await;
    let _ = stream.shutdown().await;
    end
}

/// The code or the error in the address of a redirect. `None` if it does not belong to this login.
fn outcome(target: &str, state: &str) -> Option<Result<String, Failure>> {
    let (_, query) = target.split_once('?')?;
    let mut fields: BTreeMap<String, String> =
        form_urlencoded::parse(query.as_bytes()).into_owned().collect();
    if fields.get("state").map(String::as_str) != Some(state) {
        return None;
    }
    if let Some(code) = fields.remove("code") {
        return Some(Ok(code));
    }
    let reason = fields.remove("error_description").or_else(|| fields.remove("error")).unwrap_or_default();
    let reason: String = reason.chars().filter(|c| !c.is_control()).take(200).collect();
    let message = format!("the identity provider rejects the login: {reason}");
    Some(Err(Failure::new("LOGIN_REFUSED", message).hint("log in again: muster login")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirect_of_another_login_is_ignored() {
        let code = |target: &str| outcome(target, "s1").map(|end| end.map_err(|failure| failure.message));
        assert_eq!(code("/?code=4%2F0A&state=s1&scope=openid"), Some(Ok("4/0A".to_owned())));
        for other in ["/favicon.ico", "/", "/?code=x", "/?code=x&state=s2"] {
            assert_eq!(code(other), None, "{other}");
        }
        let denied = "the identity provider rejects the login: no access".to_owned();
        let target = "/?error=access_denied&error_description=no+access&state=s1";
        assert_eq!(code(target), Some(Err(denied)));
    }

    #[tokio::test]
    async fn browser_gets_a_page_after_its_redirect() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let ask = async |target: &str| {
            let mut stream = TcpStream::connect(address).await.unwrap();
            stream.write_all(format!("GET {target} HTTP/1.1\r\n\r\n").as_bytes()).await.unwrap();
            let mut answer = String::new();
            stream.read_to_string(&mut answer).await.unwrap();
            answer
        };
        let browser = async {
            // A connection without a request must not block the others.
            let _idle = TcpStream::connect(address).await.unwrap();
            [ask("/favicon.ico").await, ask("/?code=c&state=s1").await]
        };
        let (code, [icon, page]) = tokio::join!(redirected(&listener, "s1"), browser);
        assert_eq!(code.unwrap(), "c");
        assert!(icon.starts_with("HTTP/1.1 404") && page.contains("return to the terminal"), "{icon}{page}");
    }
}
