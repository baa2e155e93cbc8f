//! Journal actions of the shell: reads the journal at startup, and writes the records of a turn.

use super::ActionRunner;
use crate::journal::{Record, values};
use crate::replica::was_ready;
use crate::run::attempt::{Kept, KeptMore, Local, Phase, Result3, read_kept};
use muster_agent::{Action, Adopted, Agent, Journaled, StartOrder};
use muster_failpoint::{Point, pass};
use muster_host::clock::boot_ms;
use muster_model::ids::Token;
use muster_model::jobs::flaw::Remnant;

/// The record of a result that has remnants.
#[derive(serde::Serialize, serde::Deserialize, muster_format::Stored)]
struct Finished {
    result: Result3,
    #[serde(skip)]
    remnants: Vec<Remnant>,
}

impl ActionRunner {
    /// Returns the journal's attempts for the agent, and restores the shell's state of them.
    pub fn restore(&mut self) -> Vec<Journaled> {
        let mut journaled = Vec::new();
        for entry in self.journal.held() {
            let Ok((kept, more)) = read_kept(&entry.attempt) else {
                tracing::error!(token = entry.token, "cannot read a journal entry; its attempt is stopped");
                self.shim.kill(entry.token);
                continue;
            };
            let finished = entry.result.as_ref().and_then(|bytes| {
                let plain =
                    values::decode::<Result3>(bytes).map(|result| Finished { result, remnants: Vec::new() });
                plain.or_else(|_| values::decode::<Finished>(bytes)).ok()
            });
            let (result, remnants) = finished.map(|it| (Some(it.result), it.remnants)).unwrap_or_default();
            let phase = if result.is_some() { Phase::Over } else { Phase::Launched };
            journaled.push(Journaled { remnants, ..kept.journaled(entry.token, result) });
            let preparer = &self.preparer;
            let local = Local::new(
                (kept, more),
                entry.token,
                phase,
                &preparer.dirs,
                preparer.log_cap,
                &preparer.savers,
            );
            self.attempts.insert(entry.token, local);
        }
        journaled
    }

    /// Tells a new agent how the running attempts are stopped.
    pub fn hand_over_to(&self, mut agent: Agent) -> Agent {
        let now = boot_ms();
        let running = self.attempts.iter().filter(|(_, local)| matches!(local.phase, Phase::Launched));
        for (token, Local { kept, more, .. }) in running {
            let adopted = Adopted {
                token: Token(*token),
                signal: kept.signal,
                grace_ms: more.grace_ms,
                extends_grace: more.extends_grace,
                gpus: kept.devices.len() as u64,
                settle_ms: kept.checkpoint.is_watched().then_some(kept.checkpoint.settle_ms),
            };
            agent.adopt(now, &adopted);
            if let Some((listening, _)) = &more.replica {
                let root = self.preparer.dirs.of(*token).root;
                agent.adopt_replica(Token(*token), listening.drain_ms, was_ready(&root));
            }
        }
        agent
    }

    /// Writes the records of a turn at once. Returns false if the write failed. No attempt of the
    /// turn may then be launched.
    pub(super) fn write_journal(&mut self, actions: &[Action], term: u64) -> bool {
        let mut records = Vec::new();
        if term > self.term {
            records.push(Record::Term { term });
        }
        for (n, action) in actions.iter().enumerate() {
            match action {
                Action::Journal(journaled) => {
                    let order = match actions.get(n + 1) {
                        Some(Action::Launch { order, .. }) => Some(&**order),
                        _ => None,
                    };
                    self.journal_attempt(journaled, order, &mut records);
                }
                Action::Forget { token } => {
                    pass(Point::ResultAcknowledged);
                    records.push(Record::Acknowledged { token: token.0 });
                }
                _ => {}
            }
        }
        if records.is_empty() {
            return true;
        }
        match self.journal.append(&records) {
            Ok(()) => {
                self.term = term;
                true
            }
            Err(error) => {
                tracing::error!(error = &error as &dyn std::error::Error, "cannot write the journal");
                false
            }
        }
    }

    fn journal_attempt(
        &mut self,
        journaled: &Journaled,
        order: Option<&StartOrder>,
        records: &mut Vec<Record>,
    ) {
        let token = journaled.token.0;
        if !self.attempts.contains_key(&token) {
            let held = order.map_or_else(Vec::new, |order| self.preparer.held(order));
            // Processes that are on the attempt's devices now do not belong to it. Shared devices
            // are left out, because such a process may belong to another attempt, which is checked
            // separately.
            let alone = held.iter().filter(|device| !device.shared).map(|device| device.uuid.clone());
            self.devices.granted(&alone.collect::<Vec<_>>());
            let replica = order.and_then(|order| self.choose_port(order));
            let port_lock = order.and_then(|order| self.choose_lock(order, replica.as_ref().map(|it| it.1)));
            let kept = (
                Kept::new(journaled, order, held),
                KeptMore { replica, port_lock, checked: self.check_variables(order), ..KeptMore::new(order) },
            );
            records.push(Record::Started { token, attempt: values::encode(&kept) });
            let phase = if order.is_some() { Phase::Launched } else { Phase::Over };
            let preparer = &self.preparer;
            let local = Local::new(kept, token, phase, &preparer.dirs, preparer.log_cap, &preparer.savers);
            self.attempts.insert(token, local);
        }
        if let Some(result) = &journaled.result {
            let result = if journaled.remnants.is_empty() {
                values::encode(result)
            } else {
                values::encode(&Finished { result: result.clone(), remnants: journaled.remnants.clone() })
            };
            records.push(Record::Finished { token, result });
        }
    }
}
