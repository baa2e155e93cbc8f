//! Reads what a worker serves like a log but is none, such as its recent samples.

use super::attempts::One;
use crate::service::Service;
use muster_model::ids::{IndexRef, JobId, TaskNo, Token, WorkerId};
use muster_node::sessions::registry::LogPart;

/// Maximum size of the answer in bytes.
const BYTES_MAX: usize = 16 << 20;

impl Service {
    /// All bytes that the worker has for this token. `None` if it is not connected, or has none.
    pub(crate) async fn read_from_worker(&self, worker: WorkerId, token: u64) -> Option<Vec<u8>> {
        let one = One {
            at: IndexRef::new(JobId(0), TaskNo(0), 0),
            number: 0,
            token: Token(token),
            rank: 0,
            worker,
            ended_ms: None,
            is_lost: false,
            from: [0, 0],
        };
        // A move opens the new session before it ends the former one, so the second try needs no pause.
        for _ in 0..2 {
            let Some(mut source) = self.open_source(one, false, 0, false).await else { continue };
            let mut all = Vec::new();
            while let Some(part) = source.next().await {
                match part {
                    LogPart::Bytes { bytes, .. } if all.len() + bytes.len() <= BYTES_MAX => {
                        all.extend_from_slice(&bytes);
                    }
                    LogPart::End => return Some(all),
                    LogPart::Bytes { .. } | LogPart::Failed(_) => return None,
                }
            }
        }
        None
    }
}
