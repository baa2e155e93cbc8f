//! The output that consists of the results which no output of a task declares. Out of scope: which files these are,
//! which the worker decides.

use super::artifact::{Artifact, OF_RANK};
use crate::jobs::job_spec::TaskSpec;

const NAME: &str = "output";

/// Its name for a task with these outputs. The parts of the ranks of a gang need their names too.
#[must_use]
pub fn free_name(declared: &[&str]) -> String {
    let mut name = NAME.to_owned();
    while declared.iter().any(|other| is_of_output(other, &name)) {
        name.insert_str(0, "other-");
    }
    name
}

/// Whether `name` is that of the output, or of the part of one rank.
fn is_of_output(name: &str, output: &str) -> bool {
    let is_rank = |end: &str| end.strip_prefix(OF_RANK).is_some_and(|rank| rank.parse::<u32>().is_ok());
    name.strip_prefix(output).is_some_and(|end| end.is_empty() || is_rank(end))
}

impl TaskSpec {
    /// Whether an artifact of this task is one of its `outputs`, or a part of one.
    #[must_use]
    pub fn declares(&self, artifact: &Artifact) -> bool {
        self.outputs().iter().any(|output| is_of_output(artifact.output(), &output.name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn undeclared_output_takes_no_declared_name() {
        for (declared, name) in [
            (&[][..], "output"),
            (&["model", "outputs", "output-ranking"][..], "output"),
            (&["output"][..], "other-output"),
            (&["output-rank1", "other-output"][..], "other-other-output"),
        ] {
            assert_eq!(free_name(declared), name);
        }
    }
}
