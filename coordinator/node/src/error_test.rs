//! The status, code and hint of errors, and what clients do with them.

use super::*;

#[test]
fn status_metadata_contains_code_and_hint() {
    let status = Status::from(ApiError::Impossible { message: "m".into(), hint: "set workers: 2".into() });
    assert_eq!((status.code(), status.message()), (Code::InvalidArgument, "m"));
    assert_eq!(status.metadata().get("muster-code").expect("code"), "RESOURCE_IMPOSSIBLE");
    assert_eq!(status.metadata().get("muster-hint").expect("hint"), "set workers: 2");
    let status = Status::from(ApiError::Impossible { message: "m".into(), hint: "größer".into() });
    assert_eq!(
        status.metadata().get_bin("muster-hint-bin").expect("hint").to_bytes().expect("bytes"),
        "größer".as_bytes()
    );
    assert_eq!(Status::from(ApiError::NoJob(7)).code(), Code::NotFound);
}

#[test]
fn store_error_has_the_check_as_its_next_step() {
    let (key, reason) = ("logs/1".to_owned(), "operation timed out".to_owned());
    let hint = ApiError::Store(StoreError::Unreachable { key: key.clone(), reason }).hint();
    assert!(hint.is_some_and(|hint| hint.starts_with("`muster cluster check`")));
    assert_eq!(ApiError::Store(StoreError::Missing { key }).hint(), None);
}

#[test]
fn refused_call_states_when_to_repeat_it() {
    let retry = std::time::Duration::from_millis(2_010);
    let limited = Limited::Rate { who: "user \"bob\"".into(), limit: 5, retry };
    let status = Status::from(ApiError::from(limited));
    assert_eq!(status.code(), Code::ResourceExhausted);
    assert_eq!(status.message(), "user \"bob\" makes more than 5 calls in a second");
    assert_eq!(muster_proto::caller::retry_after(&status), Some(retry));
    assert!(muster_proto::caller::is_without_effect(&status));
    let full = Status::from(ApiError::DiskFull("m".into()));
    assert_eq!(muster_proto::caller::retry_after(&full), None, "an operator has to free space");
}

#[test]
fn missing_majority_is_marked_so_that_clients_do_not_retry() {
    let missing = ApiError::NoMajority(NoMajority { answering: 1, voters: 3 });
    assert_eq!((missing.code(), missing.passes()), ("NO_LEADER", true));
    assert!(muster_proto::caller::lacks_majority(&Status::from(missing)));
    assert!(!muster_proto::caller::lacks_majority(&Status::from(ApiError::NoLeader("m".into()))));
}

#[test]
fn unconfirmed_change_is_not_reported_as_one_without_effect() {
    let missing = || ApiError::NoMajority(NoMajority { answering: 1, voters: 3 });
    assert!(muster_proto::caller::is_without_effect(&Status::from(missing())));
    let unknown = Status::from(missing().unconfirmed());
    assert!(!muster_proto::caller::is_without_effect(&unknown));
    assert!(muster_proto::caller::lacks_majority(&unknown), "clients need not retry");
    assert_eq!(unknown.metadata().get("muster-code").expect("code"), "NO_LEADER");
    assert!(missing().unconfirmed().hint().is_some_and(|hint| hint.contains("same request ID")));
}
