//! The cause that is stated for the ends of programs. Most logs are shortened from those of real ones.

use crate::attempt_errors::LogFinding::{Error, LastException, LastLine, LastOutput, NoError, Unread};
use crate::attempt_errors::{FailedRank, LogFinding, MetricsTime, RankEnd, RankLogs, failed_ranks};
use crate::rank_output::ProgramEnd::{self, Code, NotByItself, Signal};
use muster_documents::{AttemptDoc, RankFailureDoc};
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::jobs::log_times::LogTime;

const RAISED: &str = "Traceback (most recent call last):\n  File \"train.py\", line 9, in <module>\n    load()\n\
                      ValueError: batch 5 is empty";
const IN_FUNCTION: &str = "Traceback (most recent call last):\n  File \"train.py\", line 4, in main\n    load()\n\
                           ValueError: batch 5 is empty";
const BATCH: &str = "ValueError: batch 5 is empty";
const OPTIONAL: &str = "ERROR:root:using the slow path\nTraceback (most recent call last):\n  File \"train.py\", \
                        line 3, in <module>\nModuleNotFoundError: No module named 'fast_kernels'";
const STEPS: &str = "+300\nepoch 1\n+300\nepoch 2\n+300\nepoch 3";
const ON_STDOUT: &str = "+300\n>step 1 loss 1.0\n+300\n>step 2 loss 0.5";
const CORRUPT: &str = "error: shard 7 is corrupt";
const TORCHRUN: &str = "W0104 17:02:28 3193 torch/distributed/elastic/multiprocessing/api.py:1028] Sending process \
    3279 closing signal SIGTERM\n+400\nE0104 17:02:29 3193 torch/distributed/elastic/multiprocessing/api.py:1002] \
    failed (exitcode: 1) local_rank: 1 (pid: 3280) of binary: python\nTraceback (most recent call last):\n  File \
    \"bin/torchrun\", line 8, in <module>\ntorch.distributed.elastic.multiprocessing.errors.ChildFailedError: \n\
    ======\ntrain.py FAILED\nFailures:\n[1]:\n  rank : 0\n[2]:\n  rank : 2\nRoot Cause (first observed failure):\n[0]:";
const SEGFAULT: ProgramEnd = Signal(11);

/// The logs of a program, and when it has ended. A line goes to stderr, or after `>` to stdout. `+300` lets 300 ms
/// pass, and `metrics` writes some.
fn played(parts: &[&str]) -> (RankLogs, u64) {
    let mut logs = RankLogs::default();
    let mut now = 1_000_000;
    for line in parts.iter().flat_map(|part| part.split('\n')) {
        if let Some(ms) = line.strip_prefix('+').and_then(|ms| ms.parse::<u64>().ok()) {
            now += ms;
        } else if line == "metrics" {
            logs.metrics = MetricsTime::At(now);
        } else {
            let tail = if line.starts_with('>') { &mut logs.stdout } else { &mut logs.stderr };
            let text = format!("{}\n", line.trim_start_matches('>'));
            tail.push(0, text.as_bytes(), &[LogTime { offset: 0, unix_us: now * 1_000 }]);
        }
    }
    (logs, now)
}

fn found(parts: &[&str], end: ProgramEnd) -> LogFinding {
    let (logs, ended_ms) = played(parts);
    FailedRank { rank: None, end: RankEnd::Unexplained(end), ended_ms: Some(ended_ms) }.finding(&logs)
}

fn fatal_lines(parts: &[&str], end: ProgramEnd) -> Vec<String> {
    let (logs, ended_ms) = played(parts);
    FailedRank { rank: None, end: RankEnd::Unexplained(end), ended_ms: Some(ended_ms) }.fatal_lines(&logs)
}

#[test]
fn hints_get_only_the_fatal_error_and_its_chain() {
    const MISSING: &str = "ModuleNotFoundError: No module named 'a'";
    const CHAIN: &str = "The above exception was the direct cause of the following exception:";
    let import = RAISED.replace(BATCH, MISSING);
    assert_eq!(fatal_lines(&[OPTIONAL, RAISED], Code(1)), [BATCH]);
    assert_eq!(fatal_lines(&[OPTIONAL, STEPS, &import, "wandb: Permission denied"], Code(1)), [MISSING]);
    assert_eq!(fatal_lines(&[OPTIONAL, &import, CHAIN, RAISED], Code(1)), [MISSING, BATCH]);
    assert_eq!(fatal_lines(&["touch: /a: Read-only file system", STEPS, CORRUPT], Code(1)), [CORRUPT]);
}

#[test]
fn stdout_is_quoted_if_it_is_later_than_a_stderr_without_a_fatal_error() {
    const NAN: &str = ">loss is nan, stopping";
    let quoted = LastOutput("loss is nan, stopping".to_owned());
    assert_eq!(found(&[NAN], Code(1)), quoted);
    assert_eq!(found(&[OPTIONAL, ">epoch 1", NAN, "+900\n[muster] the task left files"], Code(1)), quoted);
    assert_eq!(found(&["loading\n+500", NAN], Code(1)), quoted);
    assert_eq!(found(&[NAN, "+500\nWARNING: no data"], Code(1)), NoError);
    assert_eq!(found(&["WARNING: no data", NAN], Code(1)), NoError);
    assert_eq!(found(&[RAISED, "+500", NAN], Code(1)), Error(BATCH.to_owned()));
}

#[test]
fn message_that_begins_below_its_exception_is_quoted() {
    for (message, expected) in [
        (
            "AssertionError: \nNot equal\n\nMismatched elements: 1 / 2\nMax difference: 1",
            "AssertionError: Not equal; Mismatched elements: 1 / 2",
        ),
        ("RuntimeError: in Net:\n\tMissing key: a\nwandb: Synced", "RuntimeError: in Net: Missing key: a"),
        ("AssertionError: \n+5000\nbye", "AssertionError:"),
    ] {
        assert_eq!(found(&[&RAISED.replace(BATCH, message)], Code(1)), Error(expected.to_owned()));
    }
}

#[test]
fn handled_exception_is_no_cause() {
    let bars =
        "+200\n 10%|#  | 1/9 [00:00<00:01, 6it/s]\r 20%|## | 2/9 [00:00<00:01, 6it/s]\r 30%|###| 3/9 [00:00]";
    let warned = OPTIONAL.replace("ERROR", "WARNING");
    let cases: &[(&str, &[&str], ProgramEnd)] = &[
        ("steps", &[OPTIONAL, STEPS], Code(1)),
        ("steps at once", &[OPTIONAL, "epoch 1\nepoch 2"], Code(1)),
        ("steps on stdout", &[OPTIONAL, ON_STDOUT], Code(3)),
        ("steps on stdout at once", &[OPTIONAL, ">step 1"], Code(3)),
        ("one line after an import", &[OPTIONAL, "+300\n>training"], Code(3)),
        ("only metrics", &[OPTIONAL, "+2000\nmetrics"], Code(1)),
        ("a bar that advances", &[RAISED, bars], Code(1)),
        ("ordinary output", &[IN_FUNCTION, "+300\n>loading\n+300\n>building\n+300\n>training"], Code(1)),
        ("printed at the top level", &[RAISED, ON_STDOUT], Code(1)),
        ("a loop without steps", &[RAISED, "+300\n1 files\n+300\n2 files\n+300\n3 files"], Code(1)),
        ("metrics for long", &[RAISED, "+40000\nmetrics"], Code(1)),
        ("a warning", &[&warned], Code(3)),
        ("long ago", &[OPTIONAL, "+3600000"], Code(1)),
        ("in a thread", &["Exception in thread Thread-1:", IN_FUNCTION, ON_STDOUT], Code(2)),
        ("in a destructor", &["Exception ignored in: <function A.__del__>", IN_FUNCTION], Code(1)),
        ("segfault after steps", &[OPTIONAL, STEPS], SEGFAULT),
        ("segfault at once", &[OPTIONAL], SEGFAULT),
        ("segfault after one line", &[RAISED, "+300\n>loading"], SEGFAULT),
        ("segfault in a shell", &[OPTIONAL], ProgramEnd::of_code(139)),
        ("segfault after a logged error", &["ERROR:root:cannot reach the tracker"], SEGFAULT),
        ("kill", &[OPTIONAL, "loading"], Signal(9)),
        ("stall after metrics", &[RAISED, "+500\nmetrics"], NotByItself),
        ("a failed command of a script", &["cp: cannot stat 'a': No such file or directory", STEPS], Code(1)),
    ];
    for (why, parts, end) in cases {
        let finding = found(parts, *end);
        assert!(matches!(finding, NoError | LastOutput(_)), "{why}: {finding:?}");
        assert!(fatal_lines(parts, *end).is_empty(), "{why}");
    }
}

#[test]
fn exception_before_late_metrics_is_only_quoted() {
    const LATE: &str = "+5000\nmetrics";
    let of_rank = format!("[rank1]: {}", RAISED.replace('\n', "\n[rank1]: "));
    assert_eq!(found(&[RAISED, LATE], Code(1)), LastException(BATCH.to_owned()));
    assert_eq!(found(&[RAISED, "+500\nmetrics"], Code(1)), Error(BATCH.to_owned()));
    // Another process of the rank may have written them.
    assert_eq!(found(&[&of_rank, LATE], Code(1)), Error(BATCH.to_owned()));
    // An uncaught exception has neither another code nor a traceback that begins in a function.
    assert_eq!(found(&[RAISED, LATE], Code(3)), NoError);
    assert_eq!(found(&[IN_FUNCTION, LATE], Code(1)), NoError);
}

#[test]
fn footer_after_an_exception_is_no_work() {
    let of_rank = format!("[rank1]: {}", RAISED.replace('\n', "\n[rank1]: "));
    let cases: &[(&str, &[&str])] = &[
        ("nothing", &[OPTIONAL, STEPS, RAISED]),
        ("W&B", &[IN_FUNCTION, "+2000\nwandb: Run summary:\n+900\nwandb: epoch 2\n+900\nwandb: loss 0.3"]),
        (
            "NCCL",
            &[RAISED, "+1500\n[rank0]:[W104 17:02:28 ProcessGroupNCCL.cpp:1496] Warning: not destroyed"],
        ),
        ("torchrun", &[OPTIONAL, STEPS, &of_rank, ON_STDOUT, TORCHRUN]),
        ("torchrun without a prefix", &[RAISED, ON_STDOUT, TORCHRUN]),
        ("tqdm", &[" 44%|##  | 4/9 [00:00, 6it/s]", RAISED, "+1500\n 44%|##  | 4/9 [00:02, 6it/s]"]),
        ("resource tracker", &[RAISED, "resource_tracker.py:254: UserWarning: 1 leaked\n  warnings.warn("]),
        ("exit handlers", &[RAISED, "+600\nflushing the queue\n+600\nclosing 2 files\n+600\ndone"]),
        (
            "their exception",
            &[
                RAISED,
                "Exception ignored in atexit callback:\nTraceback (most recent call last):\nOSError: closed",
            ],
        ),
        (
            "a thread",
            &[RAISED, "Exception in thread Thread-1:\nTraceback (most recent call last):\nEOFError: closed"],
        ),
        ("buffers", &[RAISED, "+5000\n>step 1\n>step 2\n>step 3"]),
        ("an upload", &[RAISED, "+600000"]),
        (
            "Hydra",
            &["Error executing job", IN_FUNCTION, "Set the environment variable HYDRA_FULL_ERROR=1 for more"],
        ),
        ("JAX", &[RAISED, "-------\nFor simplicity, JAX has removed its internal frames from the traceback"]),
        (
            "DeepSpeed",
            &[IN_FUNCTION, "+2000\n[17:02] [ERROR] [launch.py:325] ['a'] exits with return code = 1"],
        ),
        ("MLflow", &[IN_FUNCTION, "+2000\n2027/01/04 ERROR mlflow.utils: failed to end the run"]),
        ("a farewell", &["ERROR:root:training failed", RAISED, "+2000\n>shutting down"]),
        ("a warning before it", &["WARNING:root:few samples", RAISED]),
        ("a long message", &[IN_FUNCTION, "errors might be reported later\nlayers.0\nlayers.1\nlayers.2"]),
        ("a script", &[RAISED, "+2000\nERROR: the training has failed"]),
        ("a parent", &[RAISED, &RAISED.replace(BATCH, "subprocess.CalledProcessError: exit status 1")]),
        ("rich", &["╭─ Traceback (most recent call last) ─╮\n│ train.py:2 in <module> │\n╰─╯", BATCH]),
    ];
    for (why, parts) in cases {
        assert_eq!(found(parts, Code(1)), Error(BATCH.to_owned()), "{why}");
    }
    assert_eq!(found(&[RAISED, "make: *** [Makefile:2: all] Error 1"], Code(2)), Error(BATCH.to_owned()));
    assert_eq!(found(&[RAISED, "+500"], SEGFAULT), Error(BATCH.to_owned()));
    assert_eq!(found(&[RAISED, "+3000\nwandb: Waiting"], NotByItself), Error(BATCH.to_owned()));
}

#[test]
fn error_line_is_preferred_to_a_handled_exception_and_to_the_last_line() {
    const FULL: &str = "dd: error writing 'data': No space left on device";
    const USAGE: &str = "train.py: error: the following arguments are required: --lr";
    const FAULT: &str = "Fatal Python error: Segmentation fault";
    const ASSERTION: &str = "a.out: a.c:2: main: Assertion `c==2' failed.";
    const PANIC: &str = "thread 'main' panicked at src/main.rs:2:5:";
    const NO_RULE: &str = "make: *** No rule to make target 'x'.  Stop.";
    let cases: &[(&[&str], ProgramEnd, &str)] = &[
        (&[OPTIONAL, STEPS, CORRUPT], Code(1), CORRUPT),
        (&[RAISED, "+2000\nmetrics\nshard 7 is corrupt"], Code(1), "shard 7 is corrupt"),
        (&[OPTIONAL, ON_STDOUT, CORRUPT, TORCHRUN], Code(1), CORRUPT),
        (&[" 50%|## | 5/10 [00:01, 6it/s]error: shard 7 is corrupt"], Code(1), CORRUPT),
        (&[OPTIONAL, "usage: train.py [-h] --lr LR", USAGE], Code(2), USAGE),
        (&[FULL, "397+0 records in\n396+0 records out\n415277056 bytes copied, 0.9 s"], Code(1), FULL),
        (&[CORRUPT, "+300\n>step 1\n>step 2\n>step 3"], Code(1), CORRUPT),
        (&[RAISED, FAULT, "Current thread 0x7f (most recent call first):\n  File \"a.py\""], SEGFAULT, FAULT),
        (&[OPTIONAL, "terminate called after throwing\n  what():  no layer"], Signal(6), "what():  no layer"),
        (&[OPTIONAL, ASSERTION], Signal(6), ASSERTION),
        (
            &[PANIC, "3 is odd\nnote: run with `RUST_BACKTRACE=1` to display a backtrace"],
            Code(101),
            "thread 'main' panicked at src/main.rs:2:5: 3 is odd",
        ),
        (
            &["  + Exception Group Traceback (most recent call last):\n    | KeyError: 'b'"],
            Code(1),
            "KeyError: 'b'",
        ),
        (&[NO_RULE], Code(2), NO_RULE),
    ];
    for (parts, end, expected) in cases {
        assert_eq!(found(parts, *end), Error((*expected).to_owned()));
    }
}

#[test]
fn handled_exception_is_no_cause_of_a_quick_failure() {
    const MISSING: &str = "ModuleNotFoundError: No module named 'a'";
    const USAGE: &str = "train.py: error: the following arguments are required: --lr";
    const NO_DATA: &str = "ERROR: the data set is empty";
    const AT_ONCE: &str = ">step 1 loss 1.0\n>step 2 loss 0.5";
    let import = RAISED.replace(BATCH, MISSING);
    let error = |line: &str| Error(line.to_owned());
    let frame = "-".repeat(74);
    let cases: &[(&[&str], i32, LogFinding)] = &[
        (&[&import, "usage: train.py [-h] --lr LR", USAGE], 2, error(USAGE)),
        (&[&import, "usage: train.py [-h] --lr LR", USAGE, "make: *** [all] Error 2"], 2, error(USAGE)),
        (&[&import, AT_ONCE, "need 8 GPUs"], 1, LastLine("need 8 GPUs".to_owned())),
        (&[&import, NO_DATA], 3, error(NO_DATA)),
        (&[&import, &format!(">{NO_DATA}")], 3, LastOutput(NO_DATA.to_owned())),
        (&[RAISED, "usage: train.py [-h] --lr LR", USAGE], 2, error(USAGE)),
        (&[IN_FUNCTION, AT_ONCE, NO_DATA], 3, error(NO_DATA)),
        // These have ended the program.
        (&[&import, AT_ONCE], 1, error(MISSING)),
        (&[&import, "+ rm -r scratch"], 1, error(MISSING)),
        (&[&import, AT_ONCE, "make: *** [all] Error 1"], 2, error(MISSING)),
        (&[&import, &frame, "Primary job  terminated normally, but 1 process returned"], 1, error(MISSING)),
        (&[&import, "loading", TORCHRUN], 1, error(MISSING)),
        (&[IN_FUNCTION, "ERROR: giving up"], 3, error(BATCH)),
    ];
    for (parts, code, expected) in cases {
        assert_eq!(found(parts, Code(*code)), *expected, "{parts:?}");
    }
}

#[test]
fn last_line_is_only_quoted_if_the_program_exits_with_it() {
    assert_eq!(found(&[OPTIONAL, STEPS, "need 8 GPUs"], Code(1)), LastLine("need 8 GPUs".to_owned()));
    assert_eq!(found(&["loading"], SEGFAULT), NoError);
    for log in ["epoch 3", "1 files\n2 files", "INFO:root:loading", "loading\n+90000"] {
        assert_eq!(found(&[log], Code(1)), NoError, "{log}");
    }
}

#[test]
fn unread_part_of_the_evidence_is_not_the_lack_of_an_error() {
    let failed = FailedRank { rank: None, end: RankEnd::Unexplained(Code(1)), ended_ms: None };
    let frames = "  at a frame of a long stack\n".repeat(10_000);
    assert_eq!(found(&[CORRUPT, &frames], Code(1)), Unread);
    assert_eq!(found(&[CORRUPT, &frames, STEPS], Code(1)), NoError);
    assert_eq!(failed.finding(&RankLogs { has_gap: true, ..played(&[STEPS]).0 }), Unread);
    for (log, expected) in [(OPTIONAL, Unread), (RAISED, Error(BATCH.to_owned()))] {
        assert_eq!(failed.finding(&RankLogs { metrics: MetricsTime::Unread, ..played(&[log]).0 }), expected);
    }
}

#[test]
fn log_is_not_searched_if_the_worker_knows_the_cause() {
    for (cause, kind, is_searched) in [
        ("exit(1)", CauseKind::Exit, true),
        ("evicted(group)", CauseKind::Evicted, true),
        ("oom", CauseKind::Oom, false),
        ("lost(worker)", CauseKind::Lost, false),
        ("timeout", CauseKind::Timeout, false),
    ] {
        let rank_failures = vec![RankFailureDoc { rank: 0, kind: "lost_peer".to_owned() }];
        let attempt = AttemptDoc {
            cause: Some(cause.to_owned()),
            cause_kind: Some(kind),
            rank_failures,
            ..AttemptDoc::default()
        };
        assert_eq!(!failed_ranks(&attempt).is_empty(), is_searched, "{cause}");
    }
}
