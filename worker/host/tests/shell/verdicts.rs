//! The exit code, the named line and the output of single forms. `crash` prints "half" and exits with 3.

use crate::sandbox::Sandbox;
use muster_shell::{Purpose, Starter};

/// Asserts the exit code and the named line (0 for none) of each text, and that it has not printed "late".
pub fn assert_verdicts(sandbox: &Sandbox, purpose: Purpose, table: &[(&str, i32, u32)]) {
    let mut faults = Vec::new();
    for (text, code, line) in table {
        let ended = sandbox.run(text, purpose, None);
        let found = (ended.code, ended.failure.as_ref().map_or(0, |failure| failure.line));
        if found != (*code, *line) || ended.stdout.contains("late") {
            faults.push(format!("{text:?}: {ended:?}"));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

/// Asserts that each text succeeds, with the output that it has in a plain bash.
pub fn assert_as_in_a_terminal(texts: &[&str]) {
    let sandbox = Sandbox::new();
    for text in texts {
        let plain = sandbox.run_command(&["/bin/bash", "-c", text].map(str::to_owned), Purpose::Task, None);
        let ended = sandbox.run(text, Purpose::Task, None);
        assert_eq!((ended.code, &ended.stdout), (0, &plain.stdout), "{text}: {ended:?}");
    }
}

/// Failures that need nothing but a POSIX shell.
const PORTABLE: [(&str, i32, u32); 29] = [
    ("crash", 3, 0),
    ("echo a; exit 4", 4, 0),
    ("echo a\ncrash 85\necho late", 85, 2),
    ("crash && echo late\necho late", 3, 1),
    ("false && echo late\necho late", 1, 1),
    ("cd missing 2>/dev/null || crash && echo late\necho late", 3, 1),
    ("[ -e list.txt ] && crash 1\necho late", 1, 1),
    ("[ -e missing ]\necho late", 1, 1),
    ("grep -q x list.txt\necho late", 1, 1),
    ("cmp data/a.csv data/b.csv\necho late", 1, 1),
    ("export X=$(crash)\necho late", 3, 1),
    ("echo late \"$(crash)\"", 3, 1),
    ("echo late `crash`", 3, 1),
    ("X=$(crash) python train.py\necho late", 3, 1),
    ("a=$(crash) b=$(echo)\necho late", 3, 1),
    ("x=$(\n  crash\n  echo\n)\necho late", 3, 2),
    ("for x in $(crash); do echo late; done", 3, 1),
    ("f() {\n  crash\n  echo late\n}\nf && echo late", 3, 2),
    ("f() { crash || return 1; [ -e missing ] && echo; }\nf\necho late", 1, 1),
    ("(crash || exit 1; [ -e missing ] && echo)\necho late", 1, 1),
    ("(crash; echo late) || exit 5", 5, 0),
    ("f() { [ -e list.txt ] || return; crash 1 || return; }\nf\necho late", 1, 1),
    ("f() { :; }; $EMPTY || true\ncrash\necho late", 3, 2),
    ("python a &\ncrash &\nwait\necho late", 3, 2),
    ("(\n  crash\n  echo late\n) &\nwait $!\necho late", 3, 2),
    ("(crash & wait)\necho late", 3, 1),
    ("server & p=$!\nsh -c 'kill $$' &\nkill $p\nwait\necho late", 143, 2),
    ("for i in 1 2; do crash && break; done\necho late", 3, 1),
    ("echo a\n[ -e missing ] && echo late", 1, 2),
];

#[test]
fn failure_ends_the_text_and_names_its_line() {
    let sandbox = Sandbox::new();
    assert_verdicts(&sandbox, Purpose::Task, &PORTABLE);
    assert_verdicts(
        &sandbox,
        Purpose::Task,
        &[
            ("crash 1 | grep x\necho late", 1, 1),
            ("crash 1 | head -n 1\necho late", 1, 1),
            ("crash | yes | head -n 1\necho late", 3, 1),
            ("crash | grep -q half && echo late\necho late", 3, 1),
            ("python endless.py | crash\necho late", 3, 1),
            ("crash | tee log || exit 5", 5, 0),
            ("crash | tee log & wait $! || exit 5", 5, 0),
            ("crash | tee log; code=$?; exit $code", 3, 0),
            ("crash; echo \"late $?\"", 3, 1),
            ("crash; code=$?; echo \"late $code\"", 3, 1),
            ("crash & p=$!\nwhile kill -0 $p 2>/dev/null; do :; done\necho", 3, 1),
            ("crash & p=$!\nwhile kill -0 $p 2>/dev/null; do :; done\nexit 0", 3, 1),
            ("echo late \"$(cat <<END | crash\nit's\nEND\necho)\"", 3, 1),
            ("echo a\nsh -c 'kill -SEGV $$'\necho late", 139, 2),
            ("while read x; do [ -e $x ] && echo; done < missing\necho late", 1, 1),
            ("set -e\nf() {\n  crash\n}\nf", 3, 3),
            ("set +e\ncrash\nset -o errexit\ncrash 4 && echo\necho late", 4, 4),
            ("#!/bin/bash -e\necho a\ncrash | cat\necho late", 3, 3),
            ("coproc cat\ncrash | cat\necho late", 3, 0),
        ],
    );
}

#[test]
fn harmless_forms_behave_as_in_a_terminal() {
    assert_as_in_a_terminal(&[
        "crash | cat || true; x=$(crash) || true; echo $(crash) || true",
        "f() { crash; echo goes on; }; f || true; if f; then echo yes; fi; ! f; echo",
        "crash && echo yes || echo no; ! crash; while crash; do :; done; echo",
        "(crash; echo goes on) || true; { crash; echo $?; } || true",
        "crash; if [ $? = 3 ]; then echo three; fi; crash 4; case $? in 4) echo four ;; esac",
        "grep x list.txt; echo $?; [ -e missing ] && echo; echo $?",
        "x=$(grep x list.txt) && echo found; (cd data && [ -e missing ]) && echo found; echo",
        "f() { python a; [ -e missing ] && echo; }; f && echo yes; f; echo",
        "f() { if [ -e missing ]; then return 0; fi; return 1; }; f && echo yes; echo",
        "f() { [ -e missing ] || return; echo; }; f; echo",
        "[ -n \"$(command -v missing)\" ] && echo yes; [ $UNSET = 1 ] 2>/dev/null && echo yes; echo",
        "for i in 1 2; do crash $((2 - i)) && break; done; echo",
        "for i in $(seq 5000); do echo $i; done | head -n 1; head -n 1 <(yes); head -n 1 <(python endless.py)",
        "(crash) & wait $! || echo failed; wait; echo",
        "server & kill -9 $!; wait; server & kill $(jobs -p); wait; echo",
        "server & command kill $!; wait; echo",
        "for x in $(cat); do echo $x; done < list.txt",
        "x=$(cat <<END | tr a b\na\nEND\necho c; cat <<END && echo e\nd\nEND\n); echo $x",
        "server & p=$!; (kill $p) & wait; echo",
        "python a & p=$!; wait; kill $p 2>/dev/null; echo",
        "python a & python b & wait -n; wait; crash >/dev/null & disown -a; wait",
        "x=$(<list.txt); echo $x $(< list.txt); echo `echo \\`echo a\\``; echo $(case a in a) echo b ;; esac)",
        "IFS=:; set -Cfu; python a & wait; echo a | cat; echo é \\é $'a\\'b' ${x:-'}'} $((1 << 2)) $( (echo a) )",
        "f() { echo a | cat; crash; }; export -f f; bash -c f || echo $?; echo",
        "f() { echo a; echo b; }; bash -c \"$(declare -f f); f\"",
        "shopt -s extglob\necho data/@(a|b).csv # it's (\ncat <<-END | cat\n\t$(echo a)\n\tEND\necho $LINENO",
    ]);
}

#[test]
fn own_traps_run_and_tracing_shows_only_the_text() {
    let sandbox = Sandbox::new();
    let text =
        "bye() { echo \"bye $?\" >&2; crash; echo on >&2; }\ntrap bye EXIT\nset -x\npython a\ncrash 4 | cat";
    let ended = sandbox.run(text, Purpose::Task, None);
    assert_eq!(ended.code, 4);
    assert!(ended.stderr.starts_with("+ python a\n") && ended.stderr.contains("\nbye 4\n"), "{ended:?}");
    assert!(ended.stderr.contains("\non\n") && !ended.stderr.contains("_muster_check"), "{ended:?}");
    let ended = sandbox.run("trap 'echo error' ERR\ncrash\necho late", Purpose::Task, None);
    assert_eq!((ended.code, &*ended.stdout), (3, "half\nerror\n"));
}

#[test]
fn signal_ends_the_shell_without_a_failed_line() {
    let table = [("echo a | cat\nkill -TERM $$\necho late", -15, 0)];
    assert_verdicts(&Sandbox::new(), Purpose::Task, &table);
}

#[test]
fn check_of_a_contract_fails_without_a_match() {
    let table = [
        ("grep x list.txt\necho late", 1, 1),
        ("diff data/a.csv data/b.csv | head", 1, 1),
        ("n=$(grep -c x list.txt)\ntest $n = 0", 0, 0),
    ];
    assert_verdicts(&Sandbox::new(), Purpose::Check, &table);
}

#[test]
fn text_without_bash_is_checked_and_a_pipe_needs_pipefail() {
    let sandbox = Sandbox::without_bash();
    assert_verdicts(&sandbox, Purpose::Task, &PORTABLE);
    let has_pipefail = sandbox.run("set -o pipefail", Purpose::Task, None).code == 0;
    let ended = sandbox.run("echo started\ncrash 1 | grep x\necho late", Purpose::Task, None);
    let expected = if has_pipefail { (1, "started\n", false) } else { (126, "", true) };
    assert_eq!((ended.code, &*ended.stdout, ended.stderr.contains("`strict: false`")), expected);
}

#[test]
fn list_keeps_its_arguments_and_a_long_text_becomes_a_script() {
    let sandbox = Sandbox::new();
    let starter = Starter { purpose: Purpose::Task, muster: None, script: "unused" };
    let inner = ["sh", "-uc", "echo $0 $1; crash | cat", "name", "a b"];
    let words = [&["/bin/sh", "-c", "exec \"$@\" </dev/null", "sh"][..], &inner].concat();
    let ended = sandbox.run_command(&starter.list(&words).unwrap().argv, Purpose::Task, None);
    assert_eq!((ended.code, &*ended.stdout), (3, "name a b\nhalf\n"));
    assert_verdicts(&sandbox, Purpose::Task, &[(&("cd .\n".repeat(5_000) + "crash | cat"), 3, 5_001)]);
}

#[test]
fn script_of_a_list_keeps_its_path_and_its_arguments() {
    let sandbox = Sandbox::new();
    let script = sandbox.path("script").display().to_string();
    let starter = Starter { purpose: Purpose::Task, muster: None, script: &script };
    let text = "#!/bin/bash\nset -u\nhere() { dirname \"${BASH_SOURCE[0]}\"; }\n\
                (return 0 2>/dev/null) || echo $0 $BASH_SOURCE $(here) '$BASH_SOURCE' $LINENO \"$@\"\ncrash | cat\n";
    let start = starter.in_task(&["sh", "src/t.sh", "-c", "a"], |_| Some(text.into())).unwrap();
    for (path, text) in &start.scripts {
        std::fs::write(path, text).unwrap();
    }
    let ended = sandbox.run_command(&start.argv, Purpose::Task, None);
    assert_eq!((ended.code, &*ended.stdout), (3, "src/t.sh src/t.sh src $BASH_SOURCE 4 -c a\nhalf\n"));
    assert_eq!(ended.failure.map(|failure| failure.line), Some(5));
}

#[test]
fn any_text_gets_a_command_without_a_panic() {
    let starter = Starter { purpose: Purpose::Task, muster: Some("muster"), script: "script" };
    for text in include_str!("texts.txt").split("\n---") {
        for (at, _) in text.char_indices().step_by(3) {
            assert!(starter.text(&format!("é {}é{}", &text[at..], &text[..at])).is_some());
        }
    }
    for opening in ["(", "$(", "${", "$((", "a=(", "f() ", "\"`", "<<a\n$("] {
        assert!(starter.text(&opening.repeat(2_000)).is_some());
    }
}
