//! Golden samples of preemption notices.

use super::basic::stamp;
use muster_golden::every_variant;
use muster_model::time::Tick;
use muster_model::workers::notice::{Notice, NoticeKind, NoticeSource, Noticed};

pub fn notice() -> Notice {
    Notice {
        source: NoticeSource::Azure,
        kind: NoticeKind::Advice,
        in_ms: Some(30_001),
        detail: "rebalance".to_owned(),
        drill: true,
    }
}

pub fn noticed() -> Noticed {
    Noticed { notice: notice(), since: stamp(631), deadline: Some(Tick(632)) }
}

#[test]
fn notice_encoding_is_stable() {
    let mut golden = super::open("notice");
    let sources = [
        NoticeSource::Aws,
        NoticeSource::Gcp,
        NoticeSource::Azure,
        NoticeSource::Systemd,
        NoticeSource::File,
        NoticeSource::Sigterm,
        NoticeSource::Operator,
    ];
    let sources = every_variant(sources);
    golden.variants("source", &sources);
    let kinds = [NoticeKind::Preemption, NoticeKind::Advice, NoticeKind::Withdrawn];
    golden.variants("kind", &every_variant(kinds));
    golden.value("noticed", &noticed());
    golden.finish();
}
