//! Users, tokens, namespaces, join tokens and the audit log. Their changes enter the log in the
//! entries of other calls, so they shift no random stream but their own.

use crate::rng::Rng;
use muster_model::access::audit::{AuditCommand, AuditRow, AuditedCall};
use muster_model::access::grants::{AccessChange, DEFAULT_NAMESPACE, FIRST_USER, Grant, Role};
use muster_model::access::identity::{Authority, IdentityChange, JoinRole};
use muster_model::command::{Command, Request};
use muster_model::time::Wall;
use std::collections::BTreeMap;

/// Different join tokens of a run.
const JOIN_TOKENS: u64 = 4;

/// The administrators of a run.
pub struct Accounts {
    rng: Rng,
    /// All changes that were proposed. Some are repeated.
    asked: Vec<Command>,
    /// Number of tokens that were created for users. Each has its own ID.
    tokens: u64,
}

impl Accounts {
    pub(crate) fn new(seed: u64) -> Self {
        Self { rng: Rng::new(seed, "accounts"), asked: Vec::new(), tokens: 0 }
    }

    /// The log entry for these calls of clients: the call as the audit log names it, its commands,
    /// and up to two changes by administrators. `audited` are the entries of the audit log.
    pub(crate) fn entry(
        &mut self,
        ops: &[usize],
        commands: Vec<Command>,
        audited: &BTreeMap<u64, AuditRow>,
    ) -> Vec<Command> {
        // As in the product, the parts of a large submission have no entry.
        if commands.iter().all(|command| matches!(command, Command::SubmitPart { .. })) {
            return commands;
        }
        let ops: Vec<String> = ops.iter().map(ToString::to_string).collect();
        let mut entry = vec![announced("sim", ops.join(" "), commands.len())];
        entry.extend(commands);
        for _ in 0..self.rng.below(3) {
            entry.extend(self.change(audited));
        }
        entry
    }

    fn change(&mut self, audited: &BTreeMap<u64, AuditRow>) -> Vec<Command> {
        let command = match self.rng.below(10) {
            0 => return vec![self.denied()],
            1 => return self.removal(audited).into_iter().collect(),
            2 => return vec![self.join()],
            3 if !self.asked.is_empty() => self.asked[self.rng.index(self.asked.len())].clone(),
            4 | 5 => Command::ChangeIdentity { request: Some(self.request()), change: self.identity() },
            _ => Command::ChangeAccess { request: self.request(), change: Box::new(self.access()) },
        };
        self.asked.push(command.clone());
        vec![announced(FIRST_USER, String::new(), 1), command]
    }

    fn request(&self) -> Request {
        Request { id: format!("change-{}", self.asked.len()), user: FIRST_USER.to_owned() }
    }

    fn access(&mut self) -> AccessChange {
        let rng = &mut self.rng;
        let user = rng.pick(&["ann", "bob", FIRST_USER]).to_owned();
        let namespace = rng.pick(&[DEFAULT_NAMESPACE, "vision"]).to_owned();
        let role = rng.pick(&Role::ALL);
        let grant = Grant { role, namespace: rng.chance(500).then(|| namespace.clone()) };
        match rng.below(8) {
            0..3 => {
                self.tokens += 1;
                let ttl_ms = rng.chance(500).then(|| rng.range(1, 60_000));
                AccessChange::AddToken { id: format!("t{}", self.tokens), user, grant, hash: [7; 32], ttl_ms }
            }
            3 | 4 => AccessChange::RevokeToken { id: format!("t{}", rng.range(1, self.tokens + 1)) },
            5 => AccessChange::GrantRole { user, grant },
            6 if rng.chance(700) => AccessChange::RevokeRole { user, grant },
            6 => AccessChange::RemoveUser { user },
            _ => AccessChange::SetNamespace { queue: rng.pick(&["default", "night"]).to_owned(), namespace },
        }
    }

    fn identity(&mut self) -> IdentityChange {
        let rng = &mut self.rng;
        let id = format!("j{}", rng.below(JOIN_TOKENS));
        match rng.below(9) {
            0..4 => IdentityChange::CreateToken {
                id,
                role: JoinRole::Worker,
                pool: None,
                uses: rng.chance(500).then_some(1),
                valid_ms: rng.range(1_000, 120_000),
            },
            4 => IdentityChange::RevokeToken { id },
            5 => IdentityChange::RevokeWorker { name: format!("w{}", rng.below(3)) },
            6 => IdentityChange::RequireCertificates(rng.chance(500)),
            7 => IdentityChange::UseProof { id, expires: Wall(rng.below(60_000) as i64) },
            _ => {
                let certificate = vec![rng.below(256) as u8];
                IdentityChange::CreateAuthority(Box::new(Authority { certificate, ..Authority::default() }))
            }
        }
    }

    /// A machine joins with a token.
    fn join(&mut self) -> Command {
        let id = format!("j{}", self.rng.below(JOIN_TOKENS));
        let machine = format!("w{}", self.rng.below(3));
        Command::UseJoinToken { id, machine, role: JoinRole::Worker, pool: None }
    }

    /// A member reports denied calls.
    fn denied(&mut self) -> Command {
        let call =
            AuditedCall { user: "eve".to_owned(), call: "Cancel".to_owned(), ..AuditedCall::default() };
        let (error, count) = ("FORBIDDEN".to_owned(), self.rng.range(1, 9) as u32);
        Command::Audit(Box::new(AuditCommand::Record { call, error, count }))
    }

    /// Removes the audit log up to one of its entries.
    fn removal(&mut self, audited: &BTreeMap<u64, AuditRow>) -> Option<Command> {
        let (last, row) = audited.iter().nth(self.rng.index(audited.len()))?;
        Some(Command::Audit(Box::new(AuditCommand::Remove { last: *last, hash: row.hash })))
    }
}

/// Tells the audit log that a call follows. `ops` are the numbers of the clients' calls in it.
pub(crate) fn announced(user: &str, ops: String, commands: usize) -> Command {
    let call =
        AuditedCall { user: user.to_owned(), from: ops, call: "Change".to_owned(), object: String::new() };
    Command::Audit(Box::new(AuditCommand::Call { call, commands: commands as u32 }))
}
