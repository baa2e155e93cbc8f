//! Changes of secrets. They contain only encrypted values, and the member that received the call has
//! checked the rights of its caller.

use crate::apply::{Answer, Apply};
use muster_model::access::owner::{ObjectKind, Ownership};
use muster_model::access::secret::{
    SECRETS_MAX, Sealed, Secret, SecretChange, SecretFault, SecretId, SecretsKey, TOTAL_BYTES,
};
use muster_model::reply::Reply;
use std::collections::BTreeMap;

impl Apply<'_> {
    /// `by` is the user who makes the change.
    pub(crate) fn change_secret(&mut self, change: &SecretChange, by: &str) -> Answer {
        match change {
            SecretChange::Set { id, version, sealed, new_key, is_private, .. } => {
                let reply = self.set_secret(id, *version, sealed, new_key.as_ref(), by)?;
                if *is_private && *version == 1 {
                    let held = Ownership { is_protected: true, ..Ownership::of(by) };
                    self.state.sharing.owners.insert(ObjectKind::Secret.of(&id.namespace, &id.name), held);
                }
                Ok(reply)
            }
            SecretChange::Delete { id } => match self.state.secrets.all.remove(id) {
                Some(_) => Ok(Reply::Changed { indices: 1 }),
                None => Err(SecretFault::Unknown(id.clone()).into()),
            },
            SecretChange::ReplaceKey { key, data_keys } => self.replace_secrets_key(key, data_keys),
        }
    }

    /// The reply has the version of the secret.
    fn set_secret(
        &mut self,
        id: &SecretId,
        version: u64,
        sealed: &Sealed,
        new_key: Option<&SecretsKey>,
        by: &str,
    ) -> Answer {
        let secrets = &self.state.secrets;
        let known = secrets.all.get(id);
        let current = secrets.key.number;
        // Several members may create the first key at the same time.
        let number = match new_key {
            Some(key) if key.number != current + 1 => return Err(SecretFault::Outdated.into()),
            Some(key) => key.number,
            None => current,
        };
        if sealed.key != number || number == 0 || version != known.map_or(0, |known| known.version) + 1 {
            return Err(SecretFault::Outdated.into());
        }
        if known.is_none() && secrets.all.len() >= SECRETS_MAX {
            return Err(SecretFault::TooMany { limit: SECRETS_MAX }.into());
        }
        let others = secrets.all.iter().filter(|(other, _)| *other != id);
        let others: usize = others.map(|(_, secret)| secret.sealed.value.len()).sum();
        if others + sealed.value.len() > TOTAL_BYTES {
            return Err(SecretFault::TooLarge { limit: TOTAL_BYTES }.into());
        }
        if let Some(key) = new_key {
            *self.state.secrets.key.edit() = key.clone();
        }
        let secret = Secret { version, sealed: sealed.clone(), changed: self.stamp, by: by.to_owned() };
        self.state.secrets.all.insert(id.clone(), secret);
        Ok(Reply::Changed { indices: version })
    }

    /// The reply has the number of secrets. Those that the old key does not open stay as they are.
    fn replace_secrets_key(
        &mut self,
        key: &SecretsKey,
        data_keys: &BTreeMap<SecretId, (u64, Vec<u8>)>,
    ) -> Answer {
        let secrets = &self.state.secrets;
        let current = secrets.key.number;
        let mut with_key = secrets.all.iter().filter(|(_, secret)| secret.sealed.key == current);
        let is_complete = with_key.clone().count() == data_keys.len()
            && with_key
                .all(|(id, secret)| data_keys.get(id).is_some_and(|(version, _)| *version == secret.version));
        if !is_complete || current == 0 || key.number != current + 1 {
            return Err(SecretFault::Outdated.into());
        }
        for (id, (_, data_key)) in data_keys {
            if let Some(secret) = self.state.secrets.all.get_mut(id) {
                secret.sealed.key = key.number;
                secret.sealed.data_key.clone_from(data_key);
            }
        }
        *self.state.secrets.key.edit() = key.clone();
        Ok(Reply::Changed { indices: data_keys.len() as u64 })
    }

    /// Stores the key of the secrets after it was encrypted with a new data key of the CA. It gets the next
    /// number, also if there is none: another member may have prepared a key with the old data key, which no
    /// member could open any more, and its change is then rejected.
    pub(crate) fn keep_secrets_key(&mut self, key: &SecretsKey) {
        let number = key.number.saturating_add(1);
        let secrets = &mut self.state.secrets;
        let with_key = secrets.all.iter().filter(|(_, secret)| secret.sealed.key == key.number);
        let with_key: Vec<SecretId> = with_key.map(|(id, _)| id.clone()).collect();
        for id in &with_key {
            if let Some(secret) = secrets.all.get_mut(id) {
                secret.sealed.key = number;
            }
        }
        *secrets.key.edit() = SecretsKey { number, sealed: key.sealed.clone() };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_state::TestState;
    use muster_model::access::identity::{Authority, IdentityChange};
    use muster_model::access::owner::SharingChange;
    use muster_model::command::{Command, Request};
    use muster_model::reply::Rejection;

    const NEW: Option<u64> = Some(1);

    fn id(name: &str) -> SecretId {
        SecretId { namespace: "vision".to_owned(), name: name.to_owned() }
    }

    fn key(number: u64) -> SecretsKey {
        SecretsKey { number, sealed: vec![number as u8] }
    }

    fn set(name: &str, version: u64, of_key: u64, new_key: Option<u64>) -> SecretChange {
        let sealed = Sealed { key: of_key, data_key: vec![1], value: vec![version as u8] };
        SecretChange::Set {
            id: id(name),
            version,
            sealed,
            new_key: new_key.map(key),
            digest: [7; 32],
            is_private: false,
        }
    }

    fn replace(number: u64, secrets: &[(&str, u64)]) -> SecretChange {
        let data_keys = secrets.iter().map(|(name, version)| (id(name), (*version, vec![number as u8])));
        SecretChange::ReplaceKey { key: key(number), data_keys: data_keys.collect() }
    }

    fn apply(test: &mut TestState, request: Request, change: SecretChange) -> Reply {
        test.apply(Command::ChangeSecret { request, change: Box::new(change) }).reply
    }

    fn change(test: &mut TestState, change: SecretChange) -> Reply {
        let request = test.request();
        apply(test, request, change)
    }

    fn outdated() -> Reply {
        Reply::Rejected(SecretFault::Outdated.into())
    }

    fn changed(indices: u64) -> Reply {
        Reply::Changed { indices }
    }

    #[test]
    fn secret_accepts_only_its_next_version_with_the_current_key() {
        let mut test = TestState::new();
        assert_eq!(change(&mut test, set("a", 1, 0, None)), outdated(), "without a key");
        assert_eq!(change(&mut test, set("a", 1, 1, NEW)), changed(1));
        assert_eq!(change(&mut test, set("b", 1, 1, NEW)), outdated(), "another member was first");
        assert_eq!(change(&mut test, set("b", 1, 1, None)), changed(1));
        assert_eq!(change(&mut test, set("a", 1, 1, None)), outdated());
        assert_eq!(change(&mut test, set("a", 2, 1, None)), changed(2));
        let secret = &test.state.secrets()[&id("a")];
        assert_eq!((secret.version, secret.sealed.value.as_slice()), (2, &[2][..]));

        assert_eq!(change(&mut test, SecretChange::Delete { id: id("a") }), changed(1));
        let gone = change(&mut test, SecretChange::Delete { id: id("a") });
        assert_eq!(gone, Reply::Rejected(SecretFault::Unknown(id("a")).into()));
    }

    #[test]
    fn open_secret_is_undecided_until_its_owner_opens_or_protects_it() {
        let mut test = TestState::new();
        let undecided = |test: &TestState| -> Vec<String> {
            test.state.undecided_secrets().into_iter().map(|(id, _)| id.name.clone()).collect()
        };
        change(&mut test, set("a", 1, 1, NEW));
        change(&mut test, set("b", 1, 1, None));
        change(&mut test, set("b", 2, 1, None));
        assert_eq!(undecided(&test), ["a", "b"], "a new value is no decision");

        for (name, is_protected) in [("a", false), ("b", true)] {
            let object = ObjectKind::Secret.of("vision", name);
            let change = Box::new(SharingChange::Protect { object, is_protected, users: [].into() });
            let request = test.request();
            test.apply(Command::ChangeSharing { request, change });
        }
        change(&mut test, set("a", 2, 1, None));
        assert_eq!(undecided(&test), [""; 0], "a new value keeps the decision");

        change(&mut test, SecretChange::Delete { id: id("a") });
        change(&mut test, set("a", 1, 1, None));
        assert_eq!(undecided(&test), ["a"], "the decision ends with its secret");
    }

    #[test]
    fn secret_request_that_is_repeated_has_one_effect() {
        let mut test = TestState::new();
        let request = test.request();
        assert_eq!(apply(&mut test, request.clone(), set("a", 1, 1, NEW)), changed(1));
        // The repetition knows the first effect, and its encryption differs.
        assert_eq!(apply(&mut test, request.clone(), set("a", 2, 1, None)), changed(1));
        assert_eq!(test.state.secrets()[&id("a")].version, 1);
        let other = apply(&mut test, request, set("b", 1, 1, None));
        assert!(matches!(other, Reply::Rejected(Rejection::RequestIdReused { .. })), "{other:?}");
    }

    #[test]
    fn secrets_key_is_replaced_for_all_secrets_or_for_none() {
        let mut test = TestState::new();
        change(&mut test, set("a", 1, 1, NEW));
        change(&mut test, set("b", 1, 1, None));
        for incomplete in [&[("a", 1)][..], &[("a", 1), ("b", 2)], &[("a", 1), ("c", 1)]] {
            assert_eq!(change(&mut test, replace(2, incomplete)), outdated(), "{incomplete:?}");
        }
        assert_eq!(change(&mut test, replace(2, &[("a", 1), ("b", 1)])), changed(2));
        let keys: Vec<u64> = test.state.secrets().values().map(|secret| secret.sealed.key).collect();
        assert_eq!((keys.as_slice(), test.state.secrets_key().number), (&[2, 2][..], 2));
        assert_eq!(change(&mut test, set("c", 1, 1, None)), outdated(), "it was encrypted before");
        // After a restore without the recovery key, no member can open the old key.
        assert_eq!(change(&mut test, set("a", 2, 3, Some(3))), changed(2));
        assert_eq!(test.state.secrets()[&id("b")].sealed.key, 2);
        assert_eq!(change(&mut test, replace(4, &[("a", 2)])), changed(1));
    }

    #[test]
    fn secrets_key_that_was_prepared_with_an_old_data_key_is_rejected() {
        let mut test = TestState::new();
        let authority = Authority { certificate: vec![1], ..Authority::default() };
        let create = IdentityChange::CreateAuthority(Box::new(authority.clone()));
        test.apply(Command::ChangeIdentity { request: None, change: create });
        let replace_data_key = |test: &mut TestState, number: u64| {
            let secrets = SecretsKey { number, sealed: vec![7] };
            let change = IdentityChange::ReplaceDataKey { authority: Box::new(authority.clone()), secrets };
            test.apply(Command::ChangeIdentity { request: None, change }).reply
        };
        assert_eq!(replace_data_key(&mut test, 0), Reply::Done);
        assert_eq!(change(&mut test, set("a", 1, 1, NEW)), outdated());
        assert_eq!(change(&mut test, set("a", 1, 2, Some(2))), changed(1));
        assert_eq!(replace_data_key(&mut test, 2), Reply::Done);
        assert_eq!(change(&mut test, replace(3, &[("a", 1)])), outdated(), "all secrets would be lost");
        assert_eq!(test.state.secrets()[&id("a")].sealed.key, 3);
        assert_eq!(test.state.secrets_key(), &SecretsKey { number: 3, sealed: vec![7] });
        assert_eq!(change(&mut test, replace(4, &[("a", 1)])), changed(1));
    }

    #[test]
    fn secrets_have_a_limit_for_all_of_them() {
        let mut test = TestState::new();
        change(&mut test, set("a", 1, 1, NEW));
        let mut large = |name: &str, bytes: usize| {
            let sealed = Sealed { key: 1, data_key: Vec::new(), value: vec![0; bytes] };
            let change = SecretChange::Set {
                id: id(name),
                version: 1,
                sealed,
                new_key: None,
                digest: [0; 32],
                is_private: false,
            };
            let command = Command::ChangeSecret { request: test.request(), change: Box::new(change) };
            test.apply_unchecked(&command).reply
        };
        assert_eq!(large("b", TOTAL_BYTES - 1), changed(1));
        let fault = SecretFault::TooLarge { limit: TOTAL_BYTES };
        assert_eq!(large("c", 1), Reply::Rejected(fault.into()));
    }
}
