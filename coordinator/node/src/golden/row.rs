//! Golden bytes of row values in the database (a version, then the core's encoding), and of the
//! digest that members compare.

use muster_format::{Kind, stored};
use muster_golden::Codec;
use muster_model::ids::MemberId;
use muster_state::Row;
use muster_state::rows::MembersRow;
use muster_storage::{Digest, rows};
use std::collections::BTreeMap;

#[test]
fn golden_encoding_of_rows() {
    let mut golden = super::open("row");
    let positional =
        Codec::<Row> { encode: |row| stored::append(vec![Kind::Row as u8], row), decode: rows::decode };
    let row = Row::Members(MembersRow { last: MemberId(301), admissions: BTreeMap::new() });
    golden.coded("row", &row, &positional);
    golden.coded("row@3", &row, &Codec { encode: rows::encode, ..positional });

    let mut digest = Digest::default();
    digest.set(b"key", Some(b"value"));
    digest.set(b"other", Some(b""));
    golden.bytes("digest", &digest.bytes());
    golden.finish();
}
