//! Waits for the end of a job, also while members fail.

use crate::failure::{Failure, NO_CODE};
use crate::{Client, is_transient};
use muster_proto::api::WatchRequest;
use std::time::{Duration, Instant};

/// How a job ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ended {
    pub state: String,
    /// The job's own exit code: 0, or the code of its first failed task. 125 if there is none.
    pub code: u8,
}

impl Ended {
    /// Converts the values of a message. A code that does not fit a byte becomes 125.
    #[must_use]
    pub fn new(state: String, exit_code: i32) -> Self {
        Self { state, code: u8::try_from(exit_code).unwrap_or(NO_CODE) }
    }
}

/// Maximum time to reconnect after a stream broke. It covers the restart of a single member from
/// its disk.
pub const RECONNECT_FOR: Duration = Duration::from_secs(60);

/// Follows a job until it is final. `changed` gets the text of each event, such as
/// `job 42 is running: 3 of 10 done`.
///
/// # Errors
/// The job does not exist, or the cluster stays unreachable.
pub async fn until_final(
    client: &mut Client,
    job: u64,
    mut changed: impl FnMut(&str),
) -> Result<Ended, Failure> {
    let mut broken_since: Option<Instant> = None;
    loop {
        let opened = client.call(async |api| api.watch(WatchRequest { job }).await).await;
        let mut stream = match opened {
            Ok(stream) => stream,
            Err(failure) => {
                retry_or(&mut broken_since, failure).await?;
                continue;
            }
        };
        loop {
            match stream.message().await {
                Ok(Some(event)) => {
                    broken_since = None;
                    changed(&event.text);
                    if event.terminal {
                        return Ok(Ended::new(event.state, event.exit_code));
                    }
                }
                Ok(None) => break,
                Err(status) if is_transient(&status) => break,
                Err(status) => return Err(status.into()),
            }
        }
        broken_since.get_or_insert_with(Instant::now);
        client.turn();
    }
}

/// Waits briefly after a stream broke, so that the caller can retry. Returns the failure if no
/// stream was open before, or after [`RECONNECT_FOR`].
pub async fn retry_or(broken_since: &mut Option<Instant>, failure: Failure) -> Result<(), Failure> {
    match broken_since {
        Some(since) if failure.exit == crate::failure::UNREACHABLE && since.elapsed() < RECONNECT_FOR => {
            tokio::time::sleep(Duration::from_millis(200)).await;
            Ok(())
        }
        _ => Err(failure),
    }
}
