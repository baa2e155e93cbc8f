//! Who may use or change an object. Each object has a namespace and an owner, and [`decide`] is the only rule.

use crate::access::grants::Role;
use crate::automation::definition::Owner;
use crate::queues::namespaces::NamespaceSpec;
use crate::time::Wall;
use muster_format::Stored;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use strum::IntoStaticStr;

/// What has an owner. Keys of rows contain the position of a kind.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Stored, IntoStaticStr,
)]
#[strum(serialize_all = "kebab-case")]
pub enum ObjectKind {
    Job,
    StoredJob,
    Service,
    Route,
    Key,
    Secret,
    /// The secret that signs the webhooks of a namespace. It has neither a name nor an owner.
    NotifySecret,
    Collection,
    /// Named `COLLECTION@ALIAS`. Unless it is protected itself, the rights of its collection apply.
    Alias,
    Slo,
    /// A file or folder below `published/` in the store.
    Published,
    /// A host name of gateways that a service has given up. Its namespace keeps it while it is protected.
    Host,
    /// The same for a port.
    Port,
}

impl ObjectKind {
    pub const ALL: [Self; 13] = [
        Self::Job,
        Self::StoredJob,
        Self::Service,
        Self::Route,
        Self::Key,
        Self::Secret,
        Self::NotifySecret,
        Self::Collection,
        Self::Alias,
        Self::Slo,
        Self::Published,
        Self::Host,
        Self::Port,
    ];

    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// The object of this kind with that name.
    #[must_use]
    pub fn of(self, namespace: &str, name: &str) -> Object {
        Object { kind: self, name: name.to_owned(), namespace: namespace.to_owned() }
    }
}

/// An object. The name sorts before the namespace, because all namespaces share the published names.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Stored)]
pub struct Object {
    pub kind: ObjectKind,
    pub name: String,
    pub namespace: String,
}

impl Object {
    /// Reads what `Display` writes, such as `secret:HF_TOKEN`.
    #[must_use]
    pub fn parse(namespace: &str, text: &str) -> Option<Self> {
        let (kind, name) = text.split_once(':').unwrap_or((text, ""));
        let kind = ObjectKind::ALL.into_iter().find(|known| known.as_str() == kind)?;
        (name.is_empty() == (kind == ObjectKind::NotifySecret)).then(|| kind.of(namespace, name))
    }

    /// What a publication changes.
    pub fn published(
        namespace: &str,
        collection: &str,
        alias: Option<&str>,
    ) -> impl Iterator<Item = Self> + use<> {
        let alias = alias.map(|alias| ObjectKind::Alias.of(namespace, &format!("{collection}@{alias}")));
        std::iter::once(ObjectKind::Collection.of(namespace, collection)).chain(alias)
    }
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let colon = if self.name.is_empty() { "" } else { ":" };
        write!(f, "{}{colon}{}", self.kind.as_str(), self.name)
    }
}

/// The owner of an object, and the users that it is limited to.
#[derive(Debug, Clone, PartialEq, Eq, Default, Stored)]
pub struct Ownership {
    pub owner: String,
    /// Whether only the owner, `users` and operators may change it, or use it if it is a secret.
    pub is_protected: bool,
    pub users: BTreeSet<String>,
    /// Whether it is a secret that was opened with `muster owner set`. Those of earlier releases began open.
    pub is_opened: bool,
}

impl Ownership {
    /// Without protection.
    #[must_use]
    pub fn of(owner: &str) -> Self {
        Self { owner: owner.to_owned(), ..Self::default() }
    }

    /// Why [`decide`] refuses another user.
    #[must_use]
    pub fn refusal(&self, object: &Object) -> String {
        let protected = if self.is_protected { " and is protected" } else { "" };
        match self.owner.as_str() {
            "" => format!("{object} belongs to the whole namespace{protected}"),
            owner => format!("{object} belongs to {owner:?}{protected}"),
        }
    }
}

/// What a user wants to do with an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Act {
    /// Give a secret to a task.
    Use,
    /// Replace, delete, stop or run it again.
    Change,
    /// Decide who else may.
    Protect,
}

/// Whether a user may act on an existing object. `role` is the highest one in the namespace of the object.
#[must_use]
pub fn decide(user: &str, role: Role, act: Act, kind: ObjectKind, held: &Ownership) -> bool {
    if !role.includes(Role::Contributor) {
        return false;
    }
    if role.includes(Role::Operator) || user == held.owner {
        return true;
    }
    match act {
        Act::Protect => false,
        Act::Use => !held.is_protected || held.users.contains(user),
        Act::Change if held.is_protected => kind != ObjectKind::Secret && held.users.contains(user),
        Act::Change => role.includes(Role::Submitter),
    }
}

/// A change of how teams share the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub enum SharingChange {
    Protect {
        object: Object,
        is_protected: bool,
        users: BTreeSet<String>,
    },
    /// Gives an object to another user. Stored jobs and new replicas then run in that name.
    HandOver {
        object: Object,
        to: Owner,
    },
    /// Reserves a published name for a namespace, unless another one has it.
    Claim(Object),
    /// Replaces the settings of a namespace.
    SetNamespace {
        name: String,
        spec: NamespaceSpec,
    },
}

/// Key of a row.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Stored)]
pub enum SharingKey {
    /// Absent if the object is unprotected and its own rows name its owner.
    Owner(Object),
    RemovedUser(String),
    Namespace(String),
}

/// Value of a row.
#[derive(Debug, Clone, PartialEq, Eq, Stored)]
pub enum SharingRow {
    Owner(Ownership),
    RemovedUser(Wall),
    Namespace(NamespaceSpec),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decision_depends_on_role_owner_and_protection() {
        let open = Ownership::of("ann");
        let protected = Ownership { is_protected: true, users: ["eva".to_owned()].into(), ..open.clone() };
        // Use, change and protect, of an open object and of a protected one.
        for (user, role, kind, wanted) in [
            ("ann", Role::Viewer, ObjectKind::Secret, "------"),
            ("ann", Role::Contributor, ObjectKind::Secret, "++++++"),
            ("bob", Role::Contributor, ObjectKind::Secret, "+-----"),
            ("bob", Role::Submitter, ObjectKind::Secret, "++----"),
            ("eva", Role::Submitter, ObjectKind::Secret, "++-+--"),
            ("eva", Role::Contributor, ObjectKind::Service, "+--++-"),
            ("bob", Role::Operator, ObjectKind::Secret, "++++++"),
        ] {
            let of =
                |held| [Act::Use, Act::Change, Act::Protect].map(|act| decide(user, role, act, kind, held));
            let found: String =
                [of(&open), of(&protected)].concat().iter().map(|may| if *may { '+' } else { '-' }).collect();
            assert_eq!(found, wanted, "{user} as {role:?}");
        }
    }
}
