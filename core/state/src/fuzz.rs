//! Fuzz targets of the parsers and decoders of the core, see `muster_fuzz`.

use crate::{rows::Row, stored};
use muster_format::{Decode, Encode, Reader, Unreadable, Writer};
use muster_fuzz::{Fuzz, result};
use muster_model::artifacts::tree::Tree;
use muster_model::command::Command;
use muster_model::jobs::{job_spec::JobSpec, spec_bytes::SpecBytes};
use muster_model::workers::instruction::Instruction;
use serde::de::DeserializeOwned;

#[test]
fn fuzz_directory() {
    Fuzz::new("directory").golden("tree").run(|bytes| match Tree::decode(bytes) {
        Ok(tree) => {
            let again = tree.encode().map(|bytes| Tree::decode(&bytes).expect("an encoded list is readable"));
            assert!(again.is_ok_and(|again| again == tree));
            format!("{} entries", "+".repeat(tree.entries.len().min(9)))
        }
        Err(error) => error.to_string(),
    });
}

#[test]
fn fuzz_command() {
    Fuzz::new("command")
        .golden("command")
        .golden("job_spec")
        .run(|bytes| in_both_formats::<Command>(bytes, |command| command));
}

#[test]
fn fuzz_migration_of_a_row() {
    Fuzz::new("row").golden("row").run(|bytes| in_both_formats::<Row>(bytes, stored::lift));
}

#[test]
fn fuzz_instruction() {
    Fuzz::new("instruction")
        .golden("instruction")
        .run(|bytes| in_both_formats::<Instruction>(bytes, |it| it));
}

#[test]
fn fuzz_job() {
    Fuzz::new("job").golden("job_spec").run(|bytes| {
        in_both_formats::<JobSpec>(bytes, |job| job) + &result(SpecBytes(bytes.to_vec()).decode())
    });
}

/// What either decoder accepts has the same value after it is written again with tags.
fn in_both_formats<T>(bytes: &[u8], lift: fn(T) -> T) -> String
where
    T: Encode + Decode + DeserializeOwned + PartialEq + std::fmt::Debug,
{
    let again = |value: T| assert_eq!(Reader::whole(&Writer::append(Vec::new(), &value)), Ok(value));
    let read = [postcard::from_bytes(bytes).map_err(Unreadable::new), Reader::whole(bytes)];
    read.map(|value| result(value.map(lift).map(again))).concat()
}
