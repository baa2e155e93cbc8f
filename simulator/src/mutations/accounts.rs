//! Planted bugs in the handling of users, their tokens and secrets.

use super::Plant;
use super::state::rebuilt;
use crate::world::World;
use muster_model::access::grants::{AccessChange, Grant, Role, UserToken};
use muster_model::access::secret::SecretChange;
use muster_model::command::Command;
use muster_model::row_key::Key;
use muster_model::time::Stamp;
use muster_state::{Applied, Row};

impl World {
    /// A token that this command revoked exists again.
    pub(super) fn plant_keeps_revoked(&mut self, m: usize, command: &Command, applied: &Applied) {
        let Command::ChangeAccess { change, .. } = command else { return };
        let AccessChange::RevokeToken { id } = &**change else { return };
        let key = Key::UserToken(id.clone());
        if !self.planted.is(Plant::KeepsRevoked) || !applied.changes.keys.contains(&key) {
            return;
        }
        let token = UserToken {
            user: "ann".to_owned(),
            grant: Grant::everywhere(Role::Viewer),
            hash: [7; 32],
            created: Stamp::default(),
            by: String::new(),
            expires: None,
        };
        let row = Row::UserToken(Box::new(token));
        self.members[m].state = rebuilt(&self.members[m].state, Some((key, row)), |_| {});
    }

    /// The secrets keep the key that this command replaced.
    pub(super) fn plant_keeps_old_key(&mut self, m: usize, command: &Command, applied: &Applied) {
        let Command::ChangeSecret { change, .. } = command else { return };
        let SecretChange::ReplaceKey { key, .. } = &**change else { return };
        if !self.planted.is(Plant::KeepsOldKey) || !applied.changes.keys.contains(&Key::SecretsKey) {
            return;
        }
        self.members[m].state = rebuilt(&self.members[m].state, None, |row| {
            if let Row::Secret(secret) = row {
                secret.sealed.key = key.number - 1;
            }
        });
    }
}
