//! The time of the views that operators use most, while the whole fleet is connected.

use crate::cluster::Cluster;
use crate::report::Recorder;
use anyhow::Result;
use std::time::{Duration, Instant};

/// The name of each figure, with a verb or a path.
const VIEWS: [(&str, &str); 4] =
    [("ps", "ps"), ("workers", "workers"), ("first_page", "/"), ("metrics", "/metrics")];
pub const METHOD: &str = "view: one call to each member, until the last byte; the slowest counts";
/// Up to 2,000 workers, calls share their measurements for this time, so the list would speed up the first page.
const SHARED_FOR: Duration = Duration::from_secs(5);
/// Time limit for a page.
const LIMIT: Duration = Duration::from_secs(120);

/// Records each view on the member where it is slowest. Followers have to ask the leader.
pub async fn measure(cluster: &Cluster, prefix: &str, record: &mut Recorder) -> Result<()> {
    let target = cluster.target();
    if target.tls.is_some() {
        return Ok(());
    }
    // The client needs one, although it does not use TLS.
    muster_crypto::install();
    for (name, view) in VIEWS {
        if view == "/" {
            tokio::time::sleep(SHARED_FOR).await;
        }
        let mut slowest = Duration::ZERO;
        let mut sizes = Vec::new();
        for address in &target.addresses {
            let began = Instant::now();
            if view.starts_with('/') {
                let url = format!("http://{address}{view}");
                let token = target.token.clone();
                sizes.push(tokio::task::spawn_blocking(move || fetch(&url, &token)).await??);
            } else {
                cluster.run(&[view, "--address", address.as_str()]).await?;
            }
            slowest = slowest.max(began.elapsed());
        }
        record.figure(format!("{prefix}_{name}"), slowest.as_secs_f64(), "s");
        // A follower omits the measurements if the leader is late. Such an answer would only look fast.
        if let Some(smallest) = sizes.into_iter().min() {
            record.figure(format!("{prefix}_{name}_size_min"), smallest as f64 / 1e6, "MB");
        }
    }
    Ok(())
}

/// Reads a page, and returns its size in bytes. In the runtime of the workers, each part of it would wait
/// behind thousands of their messages.
fn fetch(url: &str, token: &str) -> Result<usize> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let http = reqwest::Client::builder().no_proxy().timeout(LIMIT).build()?;
        let accept = if url.ends_with('/') { "text/html" } else { "text/plain" };
        let request = http.get(url).header("accept", accept).bearer_auth(token);
        let mut answer = request.send().await?.error_for_status()?;
        let mut size = 0;
        while let Some(chunk) = answer.chunk().await? {
            size += chunk.len();
        }
        Ok(size)
    })
}
