//! Golden bytes of the journal, from which a restarted or upgraded agent reads its attempts.

use super::attempt::{Kept, Result3};
use super::gpu_cleanup::HeldDevice;
use crate::journal::{Incarnation, Journal, Record};
use muster_golden::{Codec, Golden, variants};
use muster_model::artifacts::artifact::Artifact;
use muster_model::artifacts::blob::BlobId;
use muster_model::ids::{IndexRef, JobId, TaskNo};
use muster_model::jobs::attempt::Outcome;
use muster_model::jobs::job_spec::CheckpointSpec;

fn kept() -> Kept {
    Kept {
        at: IndexRef::new(JobId(301), TaskNo(302), 303),
        number: 304,
        rank: 305,
        outputs: vec![("model".to_owned(), "out/model.bin".to_owned())],
        devices: vec![HeldDevice { uuid: "GPU-1".to_owned(), shared: true }],
        checkpoint: CheckpointSpec {
            every_ms: Some(306),
            watch: Some("step-*".into()),
            settle_ms: 307,
            keep: 308,
            has_stated_keep: false,
            is_single: false,
            is_unmerged: false,
            is_local: false,
            dir: None,
            done: None,
            resume: None,
        },
        signal: 10,
        resumed: Some(309),
    }
}

fn result() -> Result3 {
    let model = Artifact {
        name: "model".to_owned(),
        manifest: BlobId([0xab; 32]),
        size: 311,
        lacks: None,
        items: Default::default(),
    };
    (Outcome::Exit(3), vec![model], 312)
}

/// The first record: format, incarnation, highest token and term. A journal normally gets a random
/// number, so the test writes the record itself.
fn head() -> Vec<u8> {
    let incarnation = Incarnation { boot: "boot-1".to_owned(), journal: 321 };
    let body = postcard::to_vec(&(1_u16, incarnation, 322_u64, 323_u64)).expect("encodes");
    let length = u32::try_from(body.len()).expect("short").to_le_bytes();
    [&length[..], &blake3::hash(&body).as_bytes()[..8], &body].concat()
}

/// Writes a journal with the fixed first record and `records`.
fn write(records: &[Record]) -> Vec<u8> {
    let dir = tempfile::tempdir().expect("dir");
    let path = dir.path().join("journal");
    std::fs::write(&path, head()).expect("written");
    Journal::open(&path, "boot-1").expect("opened").append(records).expect("written");
    std::fs::read(path).expect("read")
}

/// Reads a journal and returns the records that produce its content.
fn read(bytes: &[u8]) -> Result<Vec<Record>, String> {
    let dir = tempfile::tempdir().expect("dir");
    let path = dir.path().join("journal");
    std::fs::write(&path, bytes).expect("written");
    let journal = Journal::open(&path, "boot-1").map_err(|error| error.to_string())?;
    let mut records = Vec::new();
    for entry in journal.held().cloned() {
        records.push(Record::Started { token: entry.token, attempt: entry.attempt });
        records.extend(entry.result.map(|result| Record::Finished { token: entry.token, result }));
    }
    Ok(records)
}

#[test]
fn journal_keeps_its_encoding() {
    let mut golden = Golden::open("journal");
    golden.value("attempt", &kept());
    golden.value("result", &result());
    let records = [
        Record::Started { token: 331, attempt: vec![1, 2] },
        Record::Finished { token: 332, result: vec![3, 4] },
        Record::Acknowledged { token: 333 },
        Record::Term { term: 334 },
    ];
    golden
        .positional_variants("record", &variants!(Record { Started, Finished, Acknowledged, Term }, records));
    let held = vec![
        Record::Started { token: 341, attempt: vec![5, 6] },
        Record::Finished { token: 341, result: vec![7, 8] },
        Record::Started { token: 342, attempt: vec![9] },
    ];
    golden.coded("journal", &held, &Codec::<Vec<Record>> { encode: |records| write(records), decode: read });
    golden.finish();
}

#[test]
fn settings_of_an_attempt_need_no_field_that_an_older_agent_lacks() {
    const EMPTY_MAP: u8 = 0xa0;
    let more = muster_format::decode(muster_format::Kind::Row, &[muster_format::TAGGED, EMPTY_MAP]);
    assert_eq!(more.ok(), Some(super::attempt::KeptMore::default()));
}
