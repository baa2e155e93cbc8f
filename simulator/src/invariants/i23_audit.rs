//! I23: each call that took effect has one entry in the audit log, the entries are a chain, a
//! revoked token stays revoked, and each secret has its last value under the current key.

use crate::world::World;
use muster_model::access::audit::AuditChain;
use muster_model::access::grants::AccessChange;
use muster_model::access::secret::SecretChange;
use muster_model::command::Command;
use muster_model::reply::Reply;
use muster_state::Applied;

pub(crate) fn on_applied(world: &mut World, command: &Command, applied: &Applied) {
    let audited = &mut world.oracle.audited;
    if let (Command::ChangeAccess { change, .. }, Reply::Changed { .. }) = (command, &applied.reply)
        && let AccessChange::RevokeToken { id } = &**change
    {
        audited.revoked.insert(id.clone());
    }
    if let (Command::ChangeSecret { change, .. }, Reply::Changed { .. }) = (command, &applied.reply) {
        match &**change {
            SecretChange::Set { id, sealed, .. } => {
                audited.secrets.insert(id.clone(), sealed.value.clone());
            }
            SecretChange::Delete { id } => {
                audited.secrets.remove(id);
            }
            SecretChange::ReplaceKey { .. } => {}
        }
    }
    for (number, row) in &applied.changes.audit {
        let Some(row) = row else {
            audited.rows.remove(number);
            continue;
        };
        audited.rows.insert(*number, row.clone());
        if !row.entry.error.is_empty() {
            continue;
        }
        let calls: Vec<usize> = row.entry.call.from.split(' ').filter_map(|op| op.parse().ok()).collect();
        if let [call] = calls[..]
            && !audited.single.insert(call)
        {
            audited.twice.insert(call);
        }
        audited.calls.extend(calls);
    }
}

pub(crate) fn check(world: &mut World) {
    let (audited, state) = (&world.oracle.audited, &world.members[world.most_applied()].state);
    let mut wrong = Vec::new();
    let mut chain = AuditChain::new(state.audit_head());
    let entries = audited.rows.iter().try_for_each(|(number, row)| chain.next(*number, row));
    if let Err(fault) = entries.and_then(|()| chain.finish()) {
        wrong.push(format!("I23: the audit log is not the one that was written: {fault}"));
    }
    for call in &audited.twice {
        wrong.push(format!("I23: call {call} is in the audit log twice"));
    }
    for (call, op) in world.clients.ops.iter().enumerate() {
        let took_effect = op.reply.as_ref().is_some_and(|reply| !matches!(reply, Reply::Rejected(_)));
        let is_part = matches!(op.command, Command::SubmitPart { .. });
        if took_effect && !is_part && !audited.calls.contains(&call) {
            wrong.push(format!("I23: call {call} took effect and is not in the audit log"));
        }
    }
    for token in audited.revoked.iter().filter(|id| state.access().tokens().contains_key(*id)) {
        wrong.push(format!("I23: token {token} was revoked and exists"));
    }
    if !state.secrets().iter().map(|(id, secret)| (id, &secret.sealed.value)).eq(&audited.secrets) {
        wrong.push("I23: the secrets are not those that were set".to_owned());
    }
    for (id, secret) in state.secrets() {
        if secret.sealed.key != state.secrets_key().number {
            wrong.push(format!("I23: the current key does not open the secret {}", id.name));
        }
    }
    wrong.into_iter().for_each(|w| world.violate(w));
}
