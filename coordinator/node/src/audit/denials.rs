//! Denied calls. Equal ones become one entry with their number, and there is a limit for each interval,
//! so a flood of calls does not fill the log.

use crate::forward::Forward;
use muster_model::access::audit::{AuditCommand, AuditedCall};
use muster_model::command::Command;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// Time in which equal calls are collected after the first one.
const COLLECT: Duration = Duration::from_millis(500);
/// Minimum interval between two log entries with denied calls.
const EVERY: Duration = Duration::from_secs(10);
/// Maximum number of different calls in an interval. All others are counted together.
const DIFFERENT_MAX: usize = 50;

/// User, address and object of a denied call, its name, and the code of the error.
type Denied = (String, String, String, &'static str, &'static str);

/// The denied calls since the last log entry. Cloning it is cheap.
#[derive(Debug, Clone, Default)]
pub struct Denials(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    counts: Mutex<BTreeMap<Denied, u32>>,
    any: Notify,
}

impl Denials {
    /// Counts a denied call. `user` is empty if the caller is unknown. `token`: the ID of its token.
    pub fn note(&self, user: &str, token: Option<&str>, from: &str, call: &'static str, code: &'static str) {
        let object = token.map_or_else(String::new, |id| format!("token {id}"));
        let mut counts = self.0.counts.lock();
        let mut denied: Denied = (user.to_owned(), from.to_owned(), object, call, code);
        if counts.len() >= DIFFERENT_MAX && !counts.contains_key(&denied) {
            denied = (String::new(), String::new(), String::new(), "(others)", code);
        }
        let count = counts.entry(denied).or_default();
        *count = count.saturating_add(1);
        self.0.any.notify_one();
    }

    /// The commands for all calls since the last time.
    fn take(&self) -> Vec<Command> {
        let counts = std::mem::take(&mut *self.0.counts.lock());
        let command = |((user, from, object, call, code), count): (Denied, u32)| {
            let call = AuditedCall { user, from, call: call.to_owned(), object };
            Command::Audit(Box::new(AuditCommand::Record { call, error: code.to_owned(), count }))
        };
        counts.into_iter().map(command).collect()
    }

    /// Writes the denied calls to the audit log, until the member stops.
    pub async fn keep(self, forward: Forward) {
        loop {
            self.0.any.notified().await;
            tokio::time::sleep(COLLECT).await;
            let commands = self.take();
            if commands.is_empty() {
                continue;
            }
            let count = commands.len();
            if let Err(error) = forward.propose(commands).await {
                tracing::warn!(%error, count, "denied calls are missing in the audit log");
            }
            tokio::time::sleep(EVERY).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn denied_calls_are_counted_and_limited() {
        let denials = Denials::default();
        for _ in 0..1_000 {
            denials.note("bob", Some("4f9a2c1e07"), "10.0.0.9", "Api/Drain", "FORBIDDEN");
        }
        for user in 0..1_000 {
            denials.note(&user.to_string(), None, "", "Api/Drain", "FORBIDDEN");
        }
        let counts: Vec<(String, String, u32)> = denials
            .take()
            .into_iter()
            .filter_map(|command| match command {
                Command::Audit(command) => match *command {
                    AuditCommand::Record { call, count, .. } => Some((call.call, call.object, count)),
                    _ => None,
                },
                _ => None,
            })
            .collect();
        assert_eq!(counts.len(), DIFFERENT_MAX + 1);
        assert!(counts.contains(&("Api/Drain".to_owned(), "token 4f9a2c1e07".to_owned(), 1_000)));
        assert!(counts.contains(&("(others)".to_owned(), String::new(), 1_001 - DIFFERENT_MAX as u32)));
        assert!(denials.take().is_empty());
    }
}
