//! Forms in which a failure and an answer look alike. `crash` prints "half" and exits with 3.

use crate::sandbox::Sandbox;
use crate::verdicts::{assert_as_in_a_terminal, assert_verdicts};
use muster_shell::{Purpose, Starter};

fn assert_failures(table: &[(&str, i32, u32)]) {
    assert_verdicts(&Sandbox::new(), Purpose::Task, table);
}

#[test]
fn error_in_an_expansion_fails_its_line() {
    assert_failures(&[
        ("m=08\nprev=$((m - 1))\necho late", 1, 2),
        ("echo $((1 / 0)); echo late # \\\necho late", 1, 1),
        ("echo ${a.b}; \\\necho late\necho late", 1, 1),
        ("echo a\necho ${a.b}", 1, 2),
        ("f() { echo ${!unset}; }\nif f; then :; fi\necho late", 1, 2),
        ("for m in 07 08; do\n  echo $((m))\ndone\necho late", 1, 1),
        ("cat <<END\n${a.b}\nEND\necho late", 1, 1),
        ("readonly a=1\na=2\necho late", 1, 2),
        ("set -e\nx=$((08))\necho late", 1, 2),
        ("shopt -s failglob\necho *.missing\necho late", 1, 2),
        ("x=$((08)); python a &\nwait\necho late", 1, 1),
        ("m=08\n((prev = m - 1))\necho late", 1, 2),
        ("m=08\nlet prev=m-1\necho late", 1, 2),
        ("m=08\nfor ((i = m; i < 9; i++)); do :; done\necho late", 1, 2),
    ]);
    assert_as_in_a_terminal(&[
        "set +e\necho $((1 / 0))\necho goes on",
        "x=$((1 / 0))\nif [ $? = 1 ]; then echo handled; fi",
        "[ -n \"${x}\" ] && echo\necho $? ${x}a\necho $_",
        "x=1 crash | cat\n[ ${PIPESTATUS[0]} = 3 ] && echo three",
        "x=1 python a >/dev/null &# comment\nwait\ni=0; ((i++)); let i-=1; echo ${i};",
        "x=1\ncat <<END\n${x}\n  END",
        "x=1; cat <<END",
    ]);
}

#[test]
fn condition_fails_if_a_failed_program_leaves_it_without_a_number() {
    assert_failures(&[
        ("if [ \"$(crash)\" -gt 0 ]; then exit 1; else echo late; fi\necho late", 3, 1),
        ("if false; then :\nelif ! test 0 -eq `crash`; then echo late; fi", 3, 2),
        ("if [[ -d data && $(crash >/dev/null) -gt 0 ]]; then :; fi\necho late", 3, 1),
        ("if (($(crash) > 0)); then :; fi\necho late", 3, 1),
    ]);
    assert_as_in_a_terminal(&[
        "if [ $(ls missing | wc -l) -gt 0 ] || [ \"$(grep -c x list.txt)\" -ne 0 ]; then echo yes; fi; echo",
        "if [ -z \"$(ls missing)\" ] && [ \"$(crash)\" = half ]; then echo yes; fi; echo",
        "if [[ $(cat missing 2>/dev/null) -gt 0 || $(grep x list.txt) -gt 0 ]]; then echo yes; fi; echo",
        "if [ \"$(crash)\" -gt 0 ] 2>/dev/null; then echo yes; fi; while [ $(crash) -gt 0 ]; do :; done; echo",
        "f() { if [ $(crash) -gt 0 ]; then :; fi; }; f || true; if [ $(echo ' -2'; exit 1) -lt 0 ]; then echo a; fi",
    ]);
}

#[test]
fn retry_that_only_pauses_fails_after_its_last_round() {
    assert_failures(&[
        ("for i in 1 2; do crash && break || sleep 0; done\necho late", 3, 1),
        ("for i in 1 2; do\n  crash && break || { echo again; sleep 0; }\ndone\necho late", 3, 2),
    ]);
    assert_as_in_a_terminal(&[
        "for i in 1 2; do crash $((2 - i)) && break || sleep 0; done; echo",
        "for i in 1 2; do crash && break || true; done; for i in 1; do crash && break || python a; done",
        "for i in 1 2; do [ -e missing ] && break || sleep 0; done; echo",
    ]);
}

#[test]
fn retry_in_any_form_fails_after_its_last_round() {
    let retries = [
        "for i in 1 2; do TRY && exit 0; sleep 0; done; echo gave up",
        "for i in 1 2; do TRY && { echo ok; exit; } || sleep 0; done",
        "retry() { for i in 1 2; do TRY && return 0; sleep 0; done; }; retry; echo after",
        "for i in 1 2; do if TRY; then echo ok; break; fi; sleep 0; done; echo after",
        "for i in 1 2; do if ! TRY; then sleep 0; else break; fi; done; python a",
        "for i in 1 2; do if ! TRY; then sleep 0; continue; fi; break; done; python a",
        "for i in 1 2; do TRY || { sleep 0; continue; }; break; done; python a",
        "i=1; until TRY; do i=$((i + 1)); [ $i -gt 2 ] && break; sleep 0; done; python a",
        "i=1; while [ $i -le 2 ] && ! TRY; do i=$((i + 1)); done; python a",
        "for i in 1 2; do TRY && break || echo \"try $i failed in $(date +%Y)\"; done; echo after",
        "for i in 1 2; do TRY && break || { rm -f part.tmp; sleep 0; }; done; echo after",
        "for i in 1 2; do if TRY; then break; fi; rm -f part.tmp; sleep 0; done; echo after",
        "for i in 1 2; do TRY; [ $? -eq 0 ] && break; sleep 0; done; echo after",
        "for i in 1 2; do TRY; [ $? -ne 0 ] || break; rm -f part.tmp; done; echo after",
        "for i in 1 2; do TRY; if [ $? -eq 0 ]; then break; fi; sleep 0; done; echo after",
        "for i in 1 2; do TRY; code=$?; [ \"$code\" = 0 ] && break || sleep 0; done; echo after",
        "for i in 1 2; do TRY; code=$?; if ((code != 0)); then echo $code; else break; fi; done; python a",
        "i=1 c=1; while [ $c -ne 0 ] && [ $i -le 2 ]; do TRY; c=$?; i=$((i + 1)); done; python a",
    ];
    for retry in retries {
        assert_failures(&[(&retry.replace("TRY", "crash"), 3, 1)]);
        assert_as_in_a_terminal(&[&retry.replace("TRY", "crash $((2 - i))")]);
    }
    assert_failures(&[("for i in 1 2; do if rm missing; then break; fi; done; echo late", 1, 1)]);
}

#[test]
fn loop_that_handles_its_last_round_goes_on() {
    assert_as_in_a_terminal(&[
        "for i in 1 2; do crash && exit 0; done; python fallback",
        "for i in 1 2; do python a; if crash; then break; fi; done; echo",
        "for i in 1 2; do if crash; then ok=1; break; fi; done; echo $ok",
        "for i in 1 2; do if crash; then break; fi; done; [ -e missing ] || python fallback",
        "for i in 1 2; do crash || continue; python a; done; while crash; do sleep 0; done; echo",
        "for i in 1 2; do if crash; then break; fi; done || true; echo",
        "for i in 1 2; do crash && break || rm -f part.tmp; done; [ -e missing ] || python fallback",
        "for i in 1 2; do crash && break || { rm -f part.tmp; python fallback; }; done; echo",
        "for i in 1 2; do python a; if crash; then break; fi; rm -f part.tmp; done; echo",
        "for i in 1 2; do python a; crash && break || rm -f part.tmp; done; echo",
        "for i in 1 2; do python a; crash; [ $? -eq 0 ] && break; done; echo",
        "for i in 1 2; do crash; [ $? -eq 0 ] && break; done; [ -e missing ] || python fallback",
        "for i in 1 2; do crash; [ $? -ne 0 ] && break; done; for i in 1; do crash; [ $? = 3 ] && break; done; echo",
        "for i in 1 2; do crash; c=$?; [ $c = 0 ] && break; [ $c = 3 ] && break; done; echo",
        "for i in 1 2; do crash; c=$?; [ $c = 0 ] && break; done; python a; [ $c = 0 ] || python fallback",
        "retry() { for i in 1 2; do crash && return; sleep 0; done; }; retry || true; echo",
    ]);
}

#[test]
fn negated_question_on_its_own_is_an_assertion() {
    assert_failures(&[
        ("! grep -q a list.txt\necho late", 1, 1),
        ("! grep -q a missing\necho late", 2, 1),
        ("cd . && ! cat list.txt | grep a\necho late", 1, 1),
        ("clean() { ! [ -e list.txt ]; }\nclean\necho late", 1, 2),
    ]);
    assert_as_in_a_terminal(&[
        "! grep -q x list.txt; ! grep -q a list.txt && echo no; ! grep -q a list.txt || echo yes",
        "! grep -qs a missing; ! grep -q a missing 2>/dev/null; echo",
        "! python a; i=1; ! ((i++)); clean() { ! [ -e list.txt ]; }; clean && echo no; echo",
    ]);
}

#[test]
fn search_without_a_match_is_an_answer_in_each_form() {
    assert_as_in_a_terminal(&[
        "gzip -c list.txt > a.gz; n=$(zgrep -c x a.gz); zgrep -q x a.gz && echo yes; echo $n",
        "ls data/* | xargs grep -l x | wc -l; ls data/* | xargs -n 1 -I @ grep x @; echo",
        "ls data/* | xargs grep -q x && echo yes; n=$(timeout 9 env LC_ALL=C grep -c x list.txt); echo $n",
        "seq 200000 > rows; echo rows | xargs grep . | head -n 1; echo",
        "find data -type f -exec grep -l x {} + | wc -l",
    ]);
    assert_failures(&[
        ("echo missing | xargs grep -l x | wc -l\necho late", 124, 1),
        ("echo list.txt | xargs grep -q x\necho late", 123, 1),
        ("echo grep | xargs crash 1\necho late", 123, 1),
        ("n=$(timeout 9 grep -c x missing)\necho late", 2, 1),
    ]);
}

#[test]
fn variable_with_the_value_false_is_a_question() {
    assert_as_in_a_terminal(&[
        "DEBUG=false; $DEBUG && echo a; \"${QUIET:-false}\" && echo b; (cd . && $DEBUG && echo c); echo",
        "on=false; f() { $on && echo a; }; f; for i in 1 2; do $on && break; done; echo",
    ]);
    assert_failures(&[
        ("step='crash 1'\n$step && echo late\necho late", 1, 2),
        ("step='crash 1'\necho | $step && echo late\necho late", 1, 2),
        ("step='crash 1'\nfor i in 1 2; do $step && break; done\necho late", 1, 2),
    ]);
}

#[test]
fn wait_for_any_job_judges_those_that_have_already_ended() {
    let ended = "while kill -0 $! 2>/dev/null; do sleep 0; done; jobs >/dev/null";
    assert_as_in_a_terminal(&[&format!("python a & {ended}; wait -n; echo")]);
    assert_failures(&[
        (&format!("crash &\n{ended}\nwait -n\necho late"), 3, 1),
        ("missing &\nwait -n\necho late", 127, 1),
    ]);
}

#[test]
fn text_without_bash_gets_the_same_decisions() {
    let table = [
        ("if [ \"$(crash)\" -gt 0 ]; then :; fi\necho late", 3, 1),
        ("for i in 1 2; do crash && break || sleep 0; done\necho late", 3, 1),
        ("! grep -q a list.txt\necho late", 1, 1),
        ("on=false\n$on && echo late\necho $((1 + 1))", 0, 0),
    ];
    assert_verdicts(&Sandbox::without_bash(), Purpose::Task, &table);
}

#[test]
fn shell_with_a_document_gets_the_verb_and_a_script_keeps_its_rules() {
    let starter = Starter { purpose: Purpose::Task, muster: Some("m"), script: "unused" };
    for (text, expected) in [
        ("bash <<END\na\nEND", Some("task bash <<END")),
        ("a\nenv A=1 sh -es -- b <<< c", Some("nested sh -es -- b <<< c")),
        ("exec bash train.sh --fast > log", None),
        ("bash install.sh\ntrain", None),
        ("a\nbash read.sh <<END\nb\nEND", None),
        ("bash <<END || true\na\nEND", None),
        ("bash 3<<END\na\nEND", None),
        ("bash", None),
    ] {
        let line = starter.text(text).unwrap().argv.join(" ");
        let rest = line.split_once("'m' checked-shell ").map(|(_, rest)| rest);
        assert_eq!(rest.is_some(), expected.is_some(), "{line}");
        assert!(rest.unwrap_or_default().starts_with(expected.unwrap_or_default()), "{line}");
    }
}

#[test]
fn text_on_the_input_of_a_shell_is_checked_and_keeps_its_arguments() {
    let sandbox = Sandbox::new();
    let script = sandbox.path("script").display().to_string();
    let starter = Starter { purpose: Purpose::Task, muster: None, script: &script };
    let read = |path: Option<&str>| path.is_none().then(|| "echo $0 $1\ncrash\necho late".to_owned());
    let start = starter.in_task(&["bash", "-us", "--", "a"], read).unwrap();
    for (path, text) in &start.scripts {
        std::fs::write(path, text).unwrap();
    }
    let ended = sandbox.run_command(&start.argv, Purpose::Task, None);
    assert_eq!((ended.code, &*ended.stdout), (3, "bash a\nhalf\n"));
}
