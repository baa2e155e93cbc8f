//! Golden bytes of the promised mark: two slots in a file of two pages.

use muster_golden::Codec;
use muster_storage::{Ballot, FileMark, Mark, Promise, Promised};

/// Start of the second slot, and the used length of each slot.
const SLOT_BYTES: usize = 4096;
const USED_BYTES: usize = 88;

/// Both slots without the trailing zeros.
fn write(promised: &Promised) -> Vec<u8> {
    let dir = tempfile::tempdir().expect("dir");
    let path = dir.path().join("promised");
    FileMark::create(&path).expect("created").set(*promised).expect("written");
    let file = std::fs::read(path).expect("read");
    [&file[..USED_BYTES], &file[SLOT_BYTES..SLOT_BYTES + USED_BYTES]].concat()
}

fn read(slots: &[u8]) -> Result<Promised, String> {
    let (first, second) = slots.split_at_checked(USED_BYTES).ok_or("it is too short")?;
    let mut file = vec![0; 2 * SLOT_BYTES];
    file[..USED_BYTES].copy_from_slice(first);
    file[SLOT_BYTES..SLOT_BYTES + second.len()].copy_from_slice(second);
    let dir = tempfile::tempdir().expect("dir");
    let path = dir.path().join("promised");
    std::fs::write(&path, file).expect("written");
    match FileMark::open(&path) {
        Ok(Some(mark)) => Ok(mark.get()),
        Ok(None) => Err("it is not found".to_owned()),
        Err(error) => Err(error.to_string()),
    }
}

#[test]
fn golden_encoding_of_promised_marks() {
    let mut golden = super::open("promised");
    let entry = Some(Promise { term: 301, index: 302 });
    let mark = Codec::<Promised> { encode: write, decode: read };
    for (name, committed) in [("vote", false), ("leader", true)] {
        let vote = Some(Ballot { term: 303, committed, candidate: 304 });
        golden.coded(name, &Promised { entry, vote }, &mark);
    }
    golden.coded("entry_only", &Promised { entry, vote: None }, &mark);
    golden.finish();
}
