//! Programs in isolated attempts: what frameworks expect of a machine works there.

use std::path::Path;

use crate::cases::skip;
use crate::isolated::Lab;
use muster_isolation::cgroup::Kind;
use muster_worker::shim::client::ExitStatus;

/// Users of jobs cannot use an interpreter in the home directory of the person who runs the tests.
pub const PYTHON: &str = "/usr/bin/python3";
const PROGRAM: &str = include_str!("program.py");

pub async fn an_isolated_program_has_what_frameworks_expect(kind: Kind) {
    let Some(mut lab) = Lab::new(kind).await else { return };
    if !Path::new(PYTHON).exists() {
        return skip("the test needs /usr/bin/python3");
    }
    for (token, level) in (2..).zip(lab.levels.clone()) {
        let mut one = lab.attempt(token, level, &format!("exec {PYTHON} -W ignore program.py {level}"));
        let scratch = lab.dirs(token).scratch;
        std::fs::write(scratch.join("program.py"), PROGRAM).unwrap();
        let env = [("HOME", scratch.display().to_string()), ("USER", "ann".to_owned())];
        one.env.extend(env);
        let errors = one.stderr.clone();
        let (exit, output) = lab.run(one).await;
        let errors = std::fs::read_to_string(errors).unwrap_or_default();
        assert_eq!((output.as_str(), errors.as_str()), ("done\n", "error\n"), "{level}");
        assert_eq!(exit.status, ExitStatus::Code(0), "{level}");
    }
}
