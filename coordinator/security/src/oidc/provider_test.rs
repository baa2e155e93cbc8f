//! The calls to a provider: cached keys, new keys, and outages. A process test logs in with a real provider
//! (`tests/tests/cluster/login.rs`).

use super::error::{LoginError, TokenFault};
use super::provider::{Progress, Proof, Provider};
use super::test_signer::Signer;
use parking_lot::Mutex;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

const NOW: i64 = 1_800_000_000;
const ABOUT: &str = "/.well-known/openid-configuration";

/// A provider that only publishes its keys, as CI systems do.
struct Server {
    issuer: String,
    /// The documents by path. An outage removes them.
    documents: Arc<Mutex<BTreeMap<String, String>>>,
    asked: Arc<AtomicUsize>,
}

impl Server {
    async fn start(signer: &Signer) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let issuer = format!("http://{}", listener.local_addr().expect("an address"));
        let server = Self { issuer, documents: Arc::default(), asked: Arc::default() };
        server.publish(signer.keys());
        let (documents, asked) = (server.documents.clone(), server.asked.clone());
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let (mut request, mut part) = (Vec::new(), [0; 1_024]);
                while !request.windows(4).any(|end| end == b"\r\n\r\n") {
                    let read = stream.read(&mut part).await.expect("a request");
                    assert!(read > 0, "the client has closed the connection");
                    request.extend_from_slice(&part[..read]);
                }
                asked.fetch_add(1, Ordering::Relaxed);
                let text = String::from_utf8_lossy(&request).into_owned();
                let found = documents.lock().get(text.split(' ').nth(1).unwrap_or_default()).cloned();
                let status = if found.is_some() { "200 OK" } else { "503 Service Unavailable" };
                let body = found.unwrap_or_default();
                let head = format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\n", body.len());
                let answer = format!("{head}connection: close\r\n\r\n{body}");
                stream.write_all(answer.as_bytes()).await.expect("sent");
            }
        });
        server
    }

    fn publish(&self, keys: String) {
        let about = json!({ "issuer": self.issuer, "jwks_uri": format!("{}/keys", self.issuer) });
        let documents = [(ABOUT, about.to_string()), ("/keys", keys)];
        *self.documents.lock() = documents.map(|(path, text)| (path.to_owned(), text)).into();
    }

    fn provider(&self) -> Provider {
        let file = format!(
            "name = 'ci'\nissuer = '{}'\nclient_id = 'muster'\nuser_claim = 'sub'\n\
             roles = [{{ claims = {{ sub = 'repo:*' }}, role = 'submitter' }}]\n",
            self.issuer
        );
        Provider::open(&toml::from_str(&file).expect("a configuration")).expect("a provider")
    }

    fn token(&self, signer: &Signer, key: &str) -> Proof {
        let claims = json!({ "iss": self.issuer, "aud": "muster", "sub": "repo:a/b", "exp": NOW + 9 });
        Proof::Token(signer.token(&json!({ "alg": "ES256", "kid": key }), &claims))
    }
}

/// The roles of a login, or its error.
async fn login(provider: &Provider, proof: &Proof) -> Result<String, LoginError> {
    match provider.finish(proof, NOW).await? {
        Progress::Done(user) => {
            Ok(format!("{} {:?}", user.user, user.grants.first().map(|g| g.role.as_str())))
        }
        Progress::Pending(_) => panic!("an identity token needs no confirmation"),
    }
}

/// Moves the clock, so that kept answers are old.
async fn wait(time: Duration) {
    tokio::time::pause();
    tokio::time::advance(time).await;
    tokio::time::resume();
}

#[tokio::test]
async fn provider_keys_are_cached_and_kept_during_an_outage() {
    let signer = Signer::new();
    let server = Server::start(&signer).await;
    let (provider, proof) = (server.provider(), server.token(&signer, "e1"));
    let ann = Ok("repo:a/b Some(\"submitter\")".to_owned());
    assert_eq!([login(&provider, &proof).await, login(&provider, &proof).await], [ann.clone(), ann.clone()]);
    assert_eq!(server.asked.load(Ordering::Relaxed), 2, "its addresses and its keys");

    server.documents.lock().clear();
    wait(Duration::from_secs(3_600)).await;
    assert_eq!([login(&provider, &proof).await, login(&provider, &proof).await], [ann.clone(), ann]);
    assert_eq!(server.asked.load(Ordering::Relaxed), 3, "the second login does not ask again");
    wait(Duration::from_secs(86_400)).await;
    let away = login(&provider, &proof).await.expect_err("too old");
    assert!(away.is_outage() && away.to_string().contains("identity provider ci"), "{away}");
}

#[tokio::test]
async fn provider_may_replace_its_keys() {
    let (before, after) = (Signer::new(), Signer::new());
    let server = Server::start(&before).await;
    let provider = server.provider();
    let (old, new) = (server.token(&before, "e1"), server.token(&after, "e2"));
    login(&provider, &old).await.expect("the first key");
    server.publish(after.keys().replace("\"e1\"", "\"e2\""));
    let unknown = LoginError::Token(TokenFault::UnknownKey);
    assert_eq!(login(&provider, &new).await, Err(unknown.clone()), "no flood of calls to the provider");
    wait(Duration::from_secs(11)).await;
    login(&provider, &new).await.expect("the new key");
    assert_eq!(login(&provider, &old).await, Err(unknown), "the old key is gone");
}
