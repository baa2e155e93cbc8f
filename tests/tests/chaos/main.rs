//! A minute of fault injection in every test run, and the fixed schedule of a seed.

use muster_tests::process::binary;
use std::process::{Command, Output};

fn chaos(args: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_muster-chaos"));
    command.args(args).env("MUSTER_BIN", binary()).output().expect("start muster-chaos")
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[test]
fn chaos_minute_causes_no_violation() {
    // The seed is fixed, so that the test gate is reproducible. Its schedule stops leaders, hangs
    // disks and freezes workers. `make chaos` uses random seeds.
    let output = chaos(&["--duration", "60s", "--seed", "9"]);
    let (stdout, stderr) = (text(&output.stdout), text(&output.stderr));
    if let Some(why) = stderr.strip_prefix("skipped: ") {
        muster_tests::skip(why.trim());
        return;
    }
    assert!(output.status.success(), "{stdout}{stderr}");
    let words: Vec<&str> = stdout.split_whitespace().collect();
    let ["faults", faults, "tasks", tasks, "violations", "0", "seed", _] = words[..] else {
        panic!("{stdout}{stderr}");
    };
    assert!(faults.parse::<u32>().unwrap() >= 10, "{stdout}{stderr}");
    assert!(tasks.parse::<u32>().unwrap() >= 100, "{stdout}{stderr}");
}

#[test]
fn chaos_schedule_is_fixed_by_its_seed() {
    let of = |seed: &str| text(&chaos(&["--seed", seed, "--duration", "10m", "--plan"]).stdout);
    assert!(of("1").contains("kill-leader"), "{}", of("1"));
    assert_eq!(of("1"), of("1"));
    assert_ne!(of("1"), of("2"));
}
