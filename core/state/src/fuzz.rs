//! Fuzz targets of the parsers and decoders of the core, see `muster_fuzz`.

use muster_fuzz::{Fuzz, result};
use muster_model::artifacts::tree::Tree;
use muster_model::command::Command;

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
    Fuzz::new("command").golden("command").golden("job_spec").run(|bytes| {
        result(postcard::from_bytes::<Command>(bytes).map(|command| {
            postcard::to_extend(&command, Vec::new()).expect("a command is always encoded");
        }))
    });
}
