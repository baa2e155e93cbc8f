//! Renews the record of credentials. A revocation writes it at once; this loop repeats a write that has failed,
//! and covers a member that stopped before its write. It also records that a service needs a key, which is the
//! result of a rollout and not of a call.

use super::sharing::open_objects;
use crate::forward::Forward;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Interval between two tries after a failure.
const LOOK: Duration = Duration::from_secs(1);
/// Interval between the writes of a leader. A restore names the time of the last one.
const EVERY: Duration = Duration::from_secs(60);

/// Runs on each member.
pub async fn run(forward: Forward) {
    let mut due = Instant::now();
    let mut open = BTreeSet::new();
    loop {
        tokio::time::sleep(LOOK).await;
        let leads = forward.led_term().is_some();
        let were_open = std::mem::take(&mut open);
        if leads {
            open = forward.read(open_objects);
        }
        if !leads || open != were_open {
            due = Instant::now();
        }
        let recorder = forward.recorder();
        let is_due = leads && recorder.has_store() && Instant::now() >= due;
        if is_due || recorder.is_behind() {
            due = Instant::now() + EVERY;
            // `store_outage` reports that the store is away.
            if let Err(error) = forward.write_credentials().await {
                tracing::debug!(%error, "cannot renew the record of credentials yet");
            }
        }
    }
}
