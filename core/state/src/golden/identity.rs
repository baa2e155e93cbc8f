//! Golden samples of the identity of machines: the CA, join tokens, revoked workers and the shared secret.

use super::basic::stamp;
use muster_golden::every_variant;
use muster_model::access::identity::{
    Authority, IdentityChange, IdentityKey, IdentityRow, JoinRole, JoinToken, JoinTokenFault, OtherAuthority,
    Person, ProviderAccount, SharedSecret,
};
use muster_model::command::{Command, Request};
use muster_model::time::Wall;

fn authority() -> Authority {
    Authority {
        certificate: vec![1, 2],
        key: vec![3, 4],
        by_secret: vec![5, 6],
        by_recovery: vec![7, 8],
        is_required: true,
        isolates: true,
        other: None,
    }
}

fn token() -> JoinToken {
    JoinToken {
        role: JoinRole::Worker,
        pool: Some("spot".to_owned()),
        uses_left: Some(1_101),
        used: 1_102,
        expires: stamp(1_103),
        created: stamp(1_104),
        by: "ada".to_owned(),
        last_machines: vec!["w1/boot-1".to_owned()],
        is_revoked: false,
    }
}

fn account() -> ProviderAccount {
    ProviderAccount { issuer: "https://id.example".to_owned(), subject: Some("7".to_owned()) }
}

fn replacing(other: OtherAuthority) -> Box<Authority> {
    Box::new(Authority { other: Some(other), ..authority() })
}

fn secret() -> SharedSecret {
    SharedSecret { id: "5ec1".to_owned(), replaced: stamp(1_110), has_previous: true }
}

fn changes() -> Vec<(String, IdentityChange)> {
    every_variant([
        IdentityChange::CreateAuthority(Box::new(authority())),
        IdentityChange::RequireCertificates(true),
        IdentityChange::CreateToken {
            id: "7f3a".to_owned(),
            role: JoinRole::Member,
            pool: Some("spot".to_owned()),
            uses: Some(1_105),
            valid_ms: 1_106,
        },
        IdentityChange::RevokeToken { id: "7f3a".to_owned() },
        IdentityChange::RevokeWorker { name: "w1".to_owned() },
        IdentityChange::ReplaceRecoveryKey(vec![9, 10]),
        IdentityChange::ReplaceDataKey { authority: Box::new(authority()), secrets: super::secret::key() },
        IdentityChange::ReplaceSecret {
            id: "5ec1".to_owned(),
            authority: Box::new(authority()),
            secrets: super::secret::key(),
        },
        IdentityChange::EndPreviousSecret,
        IdentityChange::UseProof { id: "9b1d".to_owned(), expires: Wall(1_109) },
        IdentityChange::ListToken {
            id: "7f3a".to_owned(),
            role: JoinRole::Worker,
            valid_ms: 1_112,
            by: "ada".to_owned(),
        },
        IdentityChange::RevokeFirstToken,
        IdentityChange::RestoreFirstToken,
        IdentityChange::LogIn {
            user: "ada".to_owned(),
            provider: "company".to_owned(),
            account: Box::new(account()),
            is_job: true,
        },
        IdentityChange::Link { user: "ada".to_owned(), account: Box::new(account()), replaces: true },
        IdentityChange::EndRoles { provider: "company".to_owned(), before: Wall(1_113) },
        IdentityChange::ReplaceAuthority {
            known: replacing(OtherAuthority::Next { certificate: vec![11], key: vec![12] }),
            next: replacing(OtherAuthority::Previous { certificate: vec![13] }),
        },
        IdentityChange::ConfirmKeyCopy { by_recovery: vec![7, 8] },
    ])
}

pub fn commands() -> Vec<Command> {
    let request = Request { id: "r1".to_owned(), user: "ada".to_owned() };
    vec![
        Command::ChangeIdentity {
            request: Some(request),
            change: IdentityChange::RevokeToken { id: "7f3a".to_owned() },
        },
        Command::UseJoinToken {
            id: "7f3a".to_owned(),
            machine: "w1/boot-1".to_owned(),
            role: JoinRole::Worker,
            pool: Some("spot".to_owned()),
        },
    ]
}

fn keys() -> Vec<(String, IdentityKey)> {
    every_variant([
        IdentityKey::Authority,
        IdentityKey::RevokedWorker("w1".to_owned()),
        IdentityKey::JoinToken("7f3a".to_owned()),
        IdentityKey::Secret,
        IdentityKey::UsedProof("9b1d".to_owned()),
        IdentityKey::FirstTokenRevoked,
        IdentityKey::Person("ada".to_owned()),
        IdentityKey::KeyCopy,
    ])
}

fn rows() -> Vec<(String, IdentityRow)> {
    every_variant([
        IdentityRow::Authority(authority()),
        IdentityRow::RevokedWorker(1_107),
        IdentityRow::JoinToken(token()),
        IdentityRow::Secret(secret()),
        IdentityRow::UsedProof(Wall(1_111)),
        IdentityRow::FirstTokenRevoked,
        IdentityRow::Person(Person {
            accounts: vec![account()],
            provider: "company".to_owned(),
            last_login: Wall(1_114),
        }),
        IdentityRow::KeyCopy(vec![7, 8]),
    ])
}

fn faults() -> Vec<(String, JoinTokenFault)> {
    every_variant([
        JoinTokenFault::Unknown,
        JoinTokenFault::Expired,
        JoinTokenFault::Used,
        JoinTokenFault::OtherRole { of: JoinRole::Worker, asked: JoinRole::Member },
        JoinTokenFault::OtherPool { of: "spot".to_owned(), asked: "owned".to_owned() },
        JoinTokenFault::TooMany { limit: 1_108 },
        JoinTokenFault::ProofUsed,
        JoinTokenFault::OtherAccount,
    ])
}

#[test]
fn identity_encoding_is_stable() {
    let mut golden = super::open("identity");
    golden.variants("change", &changes());
    golden.variants("key", &keys());
    golden.variants("row", &rows());
    golden.variants("fault", &faults());
    golden.finish();
}
