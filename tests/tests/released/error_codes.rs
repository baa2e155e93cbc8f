//! Error codes: programs match on them, so each released one is still in the product.

use crate::change::{BreakingChange, assert_none};
use crate::release::Release;
use crate::source;

const HINT: &str = "use the released code again; only messages and hints may change";

/// Codes that are no string literal of `source`.
fn compare(released: &[[String; 2]], source: &str) -> Vec<BreakingChange> {
    let gone = released.iter().filter(|[code, _]| !source.contains(&format!("\"{code}\"")));
    gone.map(|[code, origin]| {
        BreakingChange::new(code, format!("no longer an error code of: {origin}"), HINT)
    })
    .collect()
}

#[test]
fn error_codes_are_still_used() {
    let source = source::rust();
    let release = Release::last();
    assert_none(&release.commit, &compare(&release.rows::<2>("error-codes.txt"), &source));
}

#[test]
fn error_code_that_was_renamed_is_reported() {
    let released = [["NO_LEADER", "api"], ["NOT_TAKEN", "api"]].map(|row| row.map(str::to_owned));
    let changes = compare(&released, r#"Self::NoLeader => "NO_LEADER", Self::NotTaken => "NOT_TAKEN_OVER""#);
    assert_eq!(changes, [BreakingChange::new("NOT_TAKEN", "no longer an error code of: api", HINT)]);
}
