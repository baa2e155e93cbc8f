//! Tests of the notice source for Google Cloud.

use super::{Case, assert_goes, assert_stays};
use muster_model::values::duration::Millis;
use muster_model::workers::notice::NoticeSource::Gcp;
use serde_json::json;

const WAITS: &str = "instance/preempted?wait_for_change=true&last_etag=";

#[tokio::test]
async fn gcp_preemption_is_reported_during_a_hanging_request() {
    let mut case = Case::new(Gcp, |_| {}).await;
    case.nothing_after("instance/preempted 200", 1).await;
    case.put("gcp/preempted", json!(true));
    let notice = case.next().await;
    assert_goes(&notice, Gcp, 30_000);
    assert_eq!(notice.detail, "the machine is being preempted");
    // The same value at the end of a wait is not a second notice.
    case.nothing_after(WAITS, 1).await;
    case.put("gcp/preempted", json!(false));
    assert_stays(&case.next().await, Gcp);
    assert_eq!(case.asked(" 403"), 0);
}

#[tokio::test]
async fn gcp_notice_time_is_configurable() {
    let mut case = Case::new(Gcp, |config| config.gcp_notice = Millis(120_000)).await;
    case.put("gcp/preempted", json!(true));
    assert_goes(&case.next().await, Gcp, 120_000);
}

#[tokio::test]
async fn gcp_maintenance_is_a_notice_only_if_it_terminates() {
    let mut case = Case::new(Gcp, |_| {}).await;
    case.put("gcp/maintenance-event", json!("MIGRATE_ON_HOST_MAINTENANCE"));
    case.nothing_after("instance/maintenance-event", 2).await;
    case.put("gcp/maintenance-event", json!("TERMINATE_ON_HOST_MAINTENANCE"));
    assert_goes(&case.next().await, Gcp, 300_000);
    // The earlier of two deadlines is reported. After its withdrawal, the other one is reported.
    case.put("gcp/preempted", json!(true));
    assert_goes(&case.next().await, Gcp, 30_000);
    case.put("gcp/preempted", json!(false));
    assert_eq!(case.next().await.detail, "host maintenance terminates the machine");
    case.delete("gcp/maintenance-event");
    assert_stays(&case.next().await, Gcp);
}

#[tokio::test]
async fn gcp_maintenance_notice_lasts_until_the_published_start() {
    let mut case = Case::new(Gcp, |config| config.gcp_maintenance_notice = Millis(900_000)).await;
    case.put("gcp/upcoming-maintenance", json!({"in_ms": 3_400_000, "status": "PENDING"}));
    case.put("gcp/maintenance-event", json!("TERMINATE_ON_HOST_MAINTENANCE"));
    assert_goes(&case.next().await, Gcp, 3_400_000);
    let mut case = Case::new(Gcp, |config| config.gcp_maintenance_notice = Millis(900_000)).await;
    case.put("gcp/maintenance-event", json!("TERMINATE_ON_HOST_MAINTENANCE"));
    assert_goes(&case.next().await, Gcp, 900_000);
}
