//! Golden samples of users, roles and tokens, and of the audit log.

use super::basic::stamp;
use muster_golden::every_variant;
use muster_model::access::audit::{AuditCommand, AuditEntry, AuditHead, AuditRow, AuditedCall};
use muster_model::access::grants::{AccessChange, Grant, Login, Role, User, UserToken};
use muster_model::access::owner::{ObjectKind, SharingChange};
use muster_model::automation::definition::Owner;
use muster_model::queues::namespaces::NamespaceSpec;
use muster_model::queues::queue::Counted;
use muster_model::time::Wall;
use std::collections::BTreeSet;

fn grant() -> Grant {
    Grant { role: Role::Submitter, namespace: Some("vision".to_owned()) }
}

pub fn user() -> User {
    User { grants: BTreeSet::from([grant(), Grant::everywhere(Role::Metrics)]), since: stamp(1_101) }
}

pub fn token() -> UserToken {
    UserToken {
        user: "bob".to_owned(),
        grant: grant(),
        hash: [11; 32],
        created: stamp(1_102),
        by: "ada".to_owned(),
        expires: Some(Wall(1_103)),
    }
}

pub fn login() -> Login {
    Login { provider: "company".to_owned(), grants: user().grants, parent: Some("4f9a2c1e".to_owned()) }
}

pub fn changes() -> Vec<(String, AccessChange)> {
    let (id, user) = ("4f9a2c1e".to_owned(), "bob".to_owned());
    every_variant([
        AccessChange::AddToken {
            id: id.clone(),
            user: user.clone(),
            grant: grant(),
            hash: [12; 32],
            ttl_ms: Some(1_104),
        },
        AccessChange::RevokeToken { id },
        AccessChange::GrantRole { user: user.clone(), grant: grant() },
        AccessChange::RevokeRole { user: user.clone(), grant: grant() },
        AccessChange::RemoveUser { user: user.clone() },
        AccessChange::SetNamespace { queue: "research".to_owned(), namespace: "vision".to_owned() },
        AccessChange::AddLogin {
            id: "l4f9a2c1".to_owned(),
            user,
            hash: [18; 32],
            ttl_ms: 1_113,
            login: login(),
        },
    ])
}

fn call() -> AuditedCall {
    AuditedCall {
        user: "ada".to_owned(),
        from: "10.0.0.9".to_owned(),
        call: "Cancel".to_owned(),
        object: "42.train".to_owned(),
    }
}

pub fn audit_head() -> AuditHead {
    AuditHead { last: 1_105, hash: [13; 32], removed: 1_106, removed_hash: [14; 32] }
}

pub fn audit_commands() -> Vec<(String, AuditCommand)> {
    every_variant([
        AuditCommand::Call { call: call(), commands: 1_107 },
        AuditCommand::Record { call: call(), error: "FORBIDDEN".to_owned(), count: 1_108 },
        AuditCommand::Remove { last: 1_109, hash: [15; 32] },
    ])
}

pub fn sharing() -> Vec<(String, SharingChange)> {
    let object = || ObjectKind::Alias.of("vision", "m@prod");
    let spec = NamespaceSpec {
        limits: [(Counted::Gpus, 8_000)].into(),
        preempts_only_within: true,
        preempts_across: false,
    };
    every_variant([
        SharingChange::Protect { object: object(), is_protected: true, users: ["bob".to_owned()].into() },
        SharingChange::HandOver { object: object(), to: Owner { is_contributor: true, ..Owner::default() } },
        SharingChange::Claim(object()),
        SharingChange::SetNamespace { name: "vision".to_owned(), spec },
    ])
}

#[test]
fn access_encoding_is_stable() {
    let mut golden = super::open("access");
    golden.variants("role", &every_variant(Role::ALL));
    golden.variants("change", &changes());
    golden.variants("object_kind", &every_variant(ObjectKind::ALL));
    for (name, change) in sharing() {
        golden.bytes(&format!("sharing.{name}@3"), &muster_format::Writer::append(Vec::new(), &change));
    }
    let across = NamespaceSpec { preempts_across: true, ..NamespaceSpec::default() };
    golden.bytes("namespace_across", &muster_format::Writer::append(Vec::new(), &across));
    golden.variants("audit", &audit_commands());
    let entry = AuditEntry { at: Wall(1_110), call: call(), error: String::new(), count: 1_111 };
    // Members compare this hash.
    golden.bytes("audit_hash", &entry.hash(1_112, &[16; 32]));
    golden.value("audit_row", &AuditRow { entry, hash: [17; 32] });
    golden.finish();
}
