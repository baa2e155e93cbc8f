//! Job files: every released field and value is still accepted.

use crate::change::assert_none;
use crate::program;
use crate::release::Release;
use crate::schema::{Comparison, Direction};

#[test]
fn job_files_of_the_last_release_are_still_valid() {
    let new = program::document("job");
    let release = Release::last();
    let old = release.json("job.schema.json");
    let mut comparison = Comparison::new(&old, &new, Direction::Request);
    comparison.schema("", &old, &new);
    assert_none(&release.commit, &comparison.finish());
}
