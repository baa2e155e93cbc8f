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
        let mut source = self.open_source(one, false, 0, false).await?;
        let mut all = Vec::new();
        while all.len() <= BYTES_MAX {
            match source.next().await? {
                LogPart::Bytes { bytes, .. } => all.extend_from_slice(&bytes),
                LogPart::End => return Some(all),
                LogPart::Failed(_) => break,
            }
        }
        None
    }
}
