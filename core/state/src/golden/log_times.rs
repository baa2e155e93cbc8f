//! Golden bytes of the times of captured output, which are not postcard but records of a fixed size.

use muster_golden::Codec;
use muster_model::jobs::log_times::{LogTime, decode, encode};

#[test]
fn log_times_encoding_is_stable() {
    let mut golden = super::open("log_times");
    let records = Codec::<Vec<LogTime>> { encode: |times| encode(times), decode: |bytes| Ok(decode(bytes)) };
    let times = vec![
        LogTime { offset: 0, unix_us: 1_700_000_000_000_001 },
        LogTime { offset: 70_000, unix_us: 1_700_000_000_100_002 },
    ];
    golden.coded("log_times", &times, &records);
    golden.finish();
}
