//! Golden bytes of the tokens of users, workers and members. Tokens that were issued must stay
//! valid.

use muster_security::access::user_token::{self, NewToken};
use muster_security::{ClusterSecret, JoinClaims};

#[test]
fn golden_encoding_of_tokens() {
    let mut golden = super::open("token");
    let secret = ClusterSecret::from_hex(&"5a".repeat(32)).expect("64 digits");
    golden.bytes("user", secret.user_token("ada").as_bytes());
    golden.bytes("worker", secret.worker_token("gpu.rack-1").as_bytes());
    golden.bytes("member", secret.member_token().as_bytes());
    golden.bytes("join", secret.join_token("c0ffee", 1_800_000_000, None).as_bytes());
    golden.bytes("join_replacing", secret.join_token("c0ffee", 1_800_000_000, Some(2)).as_bytes());
    golden.bytes("metrics", secret.metrics_token().as_bytes());
    let of_user = NewToken::create(&secret, "bob", "r1");
    golden.bytes("of_user", of_user.text.as_bytes());
    golden.bytes("of_user_hash", &of_user.hash);
    golden.finish();
}

#[test]
fn fuzz_token() {
    let secret = ClusterSecret::from_hex(&"5a".repeat(32)).expect("64 digits");
    let valid = [secret.user_token("ada"), secret.worker_token("gpu.rack-1"), secret.member_token()];
    muster_fuzz::Fuzz::new("token").golden("token").words(&[".", "mu.", "mt.", "mj.", ".w.", ".r"]).run(
        |bytes| {
            let text = String::from_utf8_lossy(bytes);
            let is_valid = secret.verify_user(&text).is_ok()
                || secret.verify_worker(&text).is_ok()
                || secret.verify_member(&text).is_ok();
            // The digits of a token may be in upper case.
            assert!(
                !is_valid || valid.iter().any(|token| token.eq_ignore_ascii_case(text.trim())),
                "a forged token"
            );
            format!("{:?} {is_valid} {}", JoinClaims::of(&text), user_token::parse(&text).is_some())
        },
    );
}
