//! Repositories of Hugging Face, through the routes that its own client uses, so that mirrors work too.

use super::web::{Reach, Web, header};
use super::{Fault, Listing, OutsideError, RemoteFile, Result, Selection};
use muster_model::artifacts::outside::OutsideName;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use reqwest::{Method, Response};
use serde::Deserialize;
use serde::de::DeserializeOwned;

pub(super) const TOKEN: &str = "HF_TOKEN";
const HINT: &str = "check the name and the revision; for a gated or private repository, get access on the hub, \
                    and give the task the secret HF_TOKEN";
const HINT_WITH_TOKEN: &str = "HF_TOKEN was sent; check the name and the revision, and for a gated or private \
                               repository, that the token has access";
pub(super) const HINT_REFUSED: &str = "HF_TOKEN was sent and refused; check that it is still valid, and for a \
                                       gated or private repository, that it has access on the hub";
const SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
const PATH: &AsciiSet = &SEGMENT.remove(b'/');
const ANSWER_BYTES_MAX: usize = 32 << 20;

pub(super) struct Hub {
    pub web: Web,
    endpoint: String,
    /// `ORG/NAME` or `datasets/ORG/NAME`.
    repository: String,
}

#[derive(Deserialize)]
struct Revision {
    sha: String,
}

#[derive(Deserialize)]
struct Node {
    r#type: String,
    path: String,
    oid: String,
    #[serde(default)]
    size: u64,
    lfs: Option<Large>,
}

#[derive(Deserialize)]
struct Large {
    oid: String,
}

impl Hub {
    pub(super) fn open(url: &str, of_task: &[(String, String)]) -> Result<Self> {
        let token = crate::foreign::value(of_task, TOKEN).filter(|it| !it.is_empty()).map(str::to_owned);
        let endpoint = crate::foreign::own_value("HF_ENDPOINT");
        let hint = if token.is_some() { HINT_WITH_TOKEN } else { HINT };
        Ok(Self {
            web: Web::open(Reach::Except(Vec::new()), token, hint)?,
            endpoint: endpoint
                .as_deref()
                .unwrap_or("https://huggingface.co")
                .trim_end_matches('/')
                .to_owned(),
            repository: url.trim_start_matches("hf://").to_owned(),
        })
    }

    /// Returns the commit that the revision means now.
    pub(super) async fn list(&self, name: &OutsideName, found: &mut Selection) -> Result<String> {
        let kind = if self.repository.starts_with("datasets/") { "" } else { "models/" };
        let api = format!("{}/api/{kind}{}", self.endpoint, self.repository);
        let sha = match self.commit(&api, &name.selector).await {
            Ok(sha) => {
                found.below.clone_from(&name.path);
                sha
            }
            // The name of a branch can have a slash. Git never has both `a` and `a/b`.
            Err(error) if error.fault == Fault::Final && !name.path.is_empty() => {
                let whole = self.commit(&api, &format!("{}/{}", name.selector, name.path)).await;
                whole.map_err(|second| if second.fault == Fault::Final { error } else { second })?
            }
            Err(error) => return Err(error),
        };
        // The path can be a file, and only folders have a list.
        let folder =
            found.below.rsplit_once('/').map(|(above, _)| format!("/{}", utf8_percent_encode(above, PATH)));
        let folder = folder.unwrap_or_default();
        let mut next = Some("recursive=true&expand=false".to_owned());
        while let Some(query) = next {
            let answer =
                self.web.ask(Method::GET, &format!("{api}/tree/{sha}{folder}?{query}"), None).await?;
            next = header(&answer, "link").and_then(next_query);
            let page: Vec<Node> = json(answer).await?;
            for Node { path, oid, size, lfs, .. } in page.into_iter().filter(|node| node.r#type == "file") {
                let is_large = lfs.is_some();
                let sha256 = lfs.map(|large| large.oid).filter(|digits| is_hash(digits));
                // The git hash of a large file is that of its pointer, so it must not be taken for a digest.
                let version =
                    if is_hash(&oid) && (sha256.is_some() || !is_large) { oid } else { sha.clone() };
                found.add(RemoteFile { path, size, version, sha256, is_whole: false })?;
            }
        }
        Ok(sha)
    }

    async fn commit(&self, api: &str, revision: &str) -> Result<String> {
        let revision = percent_decode_str(revision).decode_utf8_lossy();
        let url = format!("{api}/revision/{}", utf8_percent_encode(&revision, SEGMENT));
        let Revision { sha } = json(self.web.ask(Method::GET, &url, None).await?).await?;
        if is_hash(&sha) { Ok(sha) } else { Err(unexpected()) }
    }

    pub(super) fn url_of(&self, listing: &Listing, file: &RemoteFile) -> String {
        let (commit, path) =
            (listing.revision.as_deref().unwrap_or_default(), utf8_percent_encode(&file.path, PATH));
        format!("{}/{}/resolve/{commit}/{path}", self.endpoint, self.repository)
    }
}

fn is_hash(text: &str) -> bool {
    matches!(text.len(), 40 | 64) && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Only the query of the link to the next page counts, because the token must not go to another host.
fn next_query(links: &str) -> Option<String> {
    let link = links.split('<').find(|link| link.contains("rel=\"next\""))?;
    Some(link.split_once('>')?.0.split_once('?')?.1.to_owned())
}

async fn json<T: DeserializeOwned>(mut answer: Response) -> Result<T> {
    let mut all = Vec::new();
    while let Some(bytes) = answer.chunk().await? {
        all.extend_from_slice(&bytes);
        if all.len() > ANSWER_BYTES_MAX {
            return Err(unexpected());
        }
    }
    serde_json::from_slice(&all).map_err(|_| unexpected())
}

fn unexpected() -> OutsideError {
    OutsideError::new("the answer is not that of a model hub", "check HF_ENDPOINT of the machine")
}
