//! How types can grow, and which bytes are refused.

use crate::{Kind, Reader, Stored, Writer, decode, encode, stored};
use serde::{Deserialize, Serialize};

#[derive(Debug, PartialEq, Serialize, Deserialize, Stored)]
struct Old {
    name: String,
    limit: Option<u32>,
    step: Option<Step>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize, Stored)]
struct New {
    name: String,
    limit: Option<u32>,
    step: Option<Step>,
    #[serde(skip)]
    added: Vec<(u8, String)>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize, Stored)]
enum Step {
    First,
    #[stored(tag = 5)]
    Later {
        seconds: u64,
    },
}

fn both() -> (Old, New) {
    let step = || Some(Step::Later { seconds: 9 });
    (
        Old { name: "a".into(), limit: Some(0), step: step() },
        New { name: "a".into(), limit: Some(0), step: step(), added: Vec::new() },
    )
}

#[test]
fn unset_added_field_changes_neither_bytes_nor_hashes() {
    let (old, new) = both();
    assert_eq!(Writer::append(Vec::new(), &old), [0xa3, 0, 0x61, b'a', 1, 0, 2, 0x82, 5, 0xa1, 0, 9]);
    assert_eq!(encode(&old), encode(&new));
    for bytes in [encode(&old), stored::append(vec![Kind::Row as u8], &old)] {
        assert_eq!(decode(Kind::Row, &bytes).as_ref(), Ok(&new));
    }
    assert_eq!(stored::hashed(&new), postcard::to_vec(&old).unwrap());
}

#[test]
fn set_added_field_counts_for_hashes_and_an_older_reader_skips_it() {
    let (old, mut new) = both();
    new.added.push((1, "x".into()));
    assert_ne!(stored::hashed(&new), stored::hashed(&old));
    let bytes = encode(&new);
    assert_eq!((decode(Kind::Row, &bytes), decode(Kind::Row, &bytes)), (Ok(old), Ok(new)));
}

#[test]
fn unreadable_value_is_an_error_and_never_a_default() {
    for (bytes, reason) in [
        (&[4, 0xa0][..], "format 4, but Muster"),
        (&[3, 0xa1, 2, 7], "does not know variant 7 of Step"),
        (&[3, 0xa1, 1, 0x61, b'a'], "Old.limit: "),
        (&[3, 0xa2, 1, 1, 1, 2], "out of order"),
        (&[3, 0xba, 255, 255, 255, 255], "cut off"),
        (&[3, 0xa0, 0], "bytes follow"),
        (&[], "empty"),
    ] {
        let error = decode::<Old>(Kind::Row, bytes).unwrap_err().to_string();
        assert!(error.contains(reason), "{bytes:?}: {error}");
    }
    let whole = Writer::append(Vec::new(), &both().0);
    assert!((0..whole.len()).all(|end| Reader::whole::<Old>(&whole[..end]).is_err()));
}

#[test]
fn deeply_nested_unknown_field_needs_no_stack() {
    let bytes = [&[0xa1, 9][..], &vec![0x81; 100_000], &[0]].concat();
    assert_eq!(Reader::whole(&bytes), Ok(Old { name: String::new(), limit: None, step: None }));
}
