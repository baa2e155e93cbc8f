//! Flaws of results: a warning by default, and a failure in a strict job.

use crate::containers::{IMAGE, contained};
use crate::workers::isolation::isolated;
use muster_tests::Cluster;
use serde_json::Value;

fn start() -> Cluster {
    Cluster::start(1, 2, &["--cpus", "4", "--notice-sources", ""])
}

/// Runs a job. Returns the stderr of `submit --wait`, and the document.
fn run(cluster: &Cluster, strict: bool, tasks: &str) -> (String, Value) {
    let file = cluster.file("job.yaml", &format!("strict: {strict}\ntasks:{tasks}"));
    let said = cluster.cli.run(&["submit", "--wait", &file]).stderr;
    let job = cluster.cli.json(&["show", "last"]).unwrap_or_else(|error| panic!("{error}: {said}"));
    (said, job)
}

fn states(job: &Value) -> Vec<&str> {
    job["tasks"].as_array().unwrap().iter().map(|task| task["state"].as_str().unwrap()).collect()
}

#[test]
fn flaws_of_attempts_warn_or_fail_a_strict_task() {
    let cluster = start();
    let tasks = r#"
  odd:
    run: cd $MUSTER_OUTPUT_DIR; mkdir d; touch d/good; mkfifo d/bad
    outputs: {d: {path: d, publish: odd}}
  shards:
    workers: 2
    run: cd $MUSTER_OUTPUT_DIR; mkdir d; echo $MUSTER_RANK > d/x
    outputs: {d: {path: d}}
  early:
    run: mkfifo idle; exec 3> rows; (read -r line < idle; echo "$line" >&3) &
    outputs: {rows: {path: rows}}
  equal:
    workers: 2
    run: echo same > $MUSTER_OUTPUT_DIR/model; touch log$MUSTER_RANK
    outputs: {model: {path: model}}
"#;
    let (said, job) = run(&cluster, false, tasks);
    assert!(job["state"] == "succeeded" && job["flaws"].as_array().map(Vec::len) == Some(3), "{job:#}");
    let shown = cluster.cli.run(&["show", "1"]).ok();
    assert!(shown.contains("(workdir/log0)") && shown.contains(" until "), "{shown}");
    for text in [said, shown, cluster.cli.run(&["wait", "1"]).stderr] {
        for part in ["it lacks d/bad", "different content to x", "still writing rows"] {
            assert_eq!(text.matches(part).count(), 1, "{part}: {text}");
        }
    }
    for name in ["1.odd.d", "odd@1", "1.shards.d"] {
        assert!(cluster.cli.run(&["artifact", "show", name]).ok().contains("incomplete"), "{name}");
    }
    let merged = cluster.cli.run(&["artifact", "show", "1.shards.d"]).ok();
    assert!(merged.contains("lacks a common version of x"), "{merged}");
    let (_, job) = run(&cluster, true, tasks);
    for (task, kind) in ["output_incomplete", "output_dropped", "background", "success"].iter().enumerate() {
        assert_eq!(job["tasks"][task]["attempts"][0]["cause_kind"], *kind, "{job:#}");
    }
}

/// Checks a writer in the background, and links to a file that the task has `seen` and to a `hidden` one.
fn check_confined(cluster: &Cluster, fields: &str, prelude: &str, seen: &str, hidden: &str) {
    let link = |to: &str| format!("{prelude}; mkdir d; ln -s {to} d/link");
    let scripts = ["exec 3> d; (sleep 600; echo >&3) &".to_owned(), link(seen), link(hidden)];
    let task = |(n, run): (usize, &String)| {
        format!("\n  t{n}: {{{fields}run: '{run}', outputs: {{d: {{path: d}}}}}}")
    };
    let (said, job) = run(cluster, true, &scripts.iter().enumerate().map(task).collect::<String>());
    for (task, kind) in ["background", "success", "output_incomplete"].iter().enumerate() {
        assert_eq!(job["tasks"][task]["attempts"][0]["cause_kind"], *kind, "{task}: {said}");
    }
    let to = cluster.dir.path().join("got");
    let _ = cluster.cli.run(&["artifact", "get", "1.t1.d", to.to_str().unwrap()]).ok();
    assert!(!to.join("link").is_symlink() && std::fs::read(to.join("link")).unwrap() == b"seen\n");
}

#[test]
fn sandbox_has_its_writers_watched_and_stores_no_file_that_it_hides() {
    let Some(cluster) = isolated("sandbox", &[]) else { return };
    let hidden = tempfile::NamedTempFile::new_in("/tmp").unwrap();
    hidden.as_file().set_permissions(std::os::unix::fs::PermissionsExt::from_mode(0o644)).unwrap();
    check_confined(&cluster, "", "echo seen > /tmp/own", "/tmp/own", hidden.path().to_str().unwrap());
}

#[test]
fn container_has_its_writers_watched_and_stores_no_file_that_it_hides() {
    let Some(cluster) = contained("none") else { return };
    let data = tempfile::tempdir().unwrap();
    let seen = format!("{}/file", data.path().display());
    std::fs::write(&seen, "seen\n").unwrap();
    let fields =
        format!("container: {{image: '{IMAGE}', pull: never, mounts: ['{}']}}, ", data.path().display());
    let prelude = r#"mkdir() { busybox mkdir "$@"; }; ln() { busybox ln "$@"; }"#;
    check_confined(&cluster, &fields, prelude, &seen, "/bin/busybox");
}

#[test]
fn outputs_of_ranks_are_merged() {
    let cluster = start();
    let tasks = r"
  make:
    workers: 2
    run: |
      mkdir d; echo same > d/config; echo $MUSTER_RANK | tee d/shard$MUSTER_RANK d/train.log > own.log
      if [ $MUSTER_RANK = 1 ]; then echo last > model; fi
    outputs: {d: {path: d, publish: shards}, log: {path: own.log}, model: {path: model}}
  join:
    inputs: {d: make.d, model: make.model}
    run: cd $MUSTER_INPUT_D; cat shard0 shard1 by-rank/1/train.log $MUSTER_INPUT_MODEL
  silent:
    workers: 2
    run: if [ $MUSTER_RANK = 0 ]; then echo 1 > m; fi
    outputs: {m: {path: m}}
  none: {workers: 2, run: 'true', outputs: {m: {path: m}}}
  checked:
    workers: 2
    run: mkdir d; echo $MUSTER_RANK > d/$MUSTER_RANK
    outputs: {d: {path: d, check: 'true'}}
";
    let (said, job) = run(&cluster, true, tasks);
    for (task, kind) in
        ["success", "success", "success", "output_missing", "output_dropped"].iter().enumerate()
    {
        assert_eq!(job["tasks"][task]["attempts"][0]["cause_kind"], *kind, "{task}: {job:#}");
    }
    assert_eq!(cluster.cli.run(&["logs", "1.join"]).ok(), "0\n1\n1\nlast\n", "{said}");
}

#[test]
fn nan_at_the_end_rejects_only_a_result_that_would_be_published() {
    let cluster = start();
    let train = |values: &str| {
        format!(
            r#"run: 'for v in {values}; do echo "{{\"loss\": $v}}" >> $MUSTER_METRICS_FILE; done; echo $v > m'"#
        )
    };
    let (diverges, recovers, by_index) = (train("1 NaN"), train("NaN 1"), train("{{ matrix.last }}"));
    let tasks = format!(
        "
  direct: {{{diverges}, outputs: {{m: {{path: m, publish: direct}}}}}}
  first: {{{diverges}, outputs: {{m: {{path: m}}}}}}
  export: {{run: echo 1 > m, inputs: {{m: first.m}}, outputs: {{m: {{path: m, publish: exported}}}}}}
  private: {{{diverges}, outputs: {{m: {{path: m}}}}}}
  allowed: {{{diverges}, guard: none, outputs: {{m: {{path: m, publish: allowed}}}}}}
  recovered: {{{recovers}, outputs: {{m: {{path: m, publish: recovered}}}}}}
  sweep: {{{by_index}, array: {{matrix: {{last: ['NaN', '2']}}}}, outputs: {{m: {{path: m}}}}}}
  convert:
    array: {{from: sweep.m, own: true}}
    inputs: {{m: {{from: sweep.m, own: true}}}}
    run: find $MUSTER_INPUT_M -type f -exec cat {{}} + > m
    outputs: {{m: {{path: m, publish: converted}}}}
"
    );
    let (said, job) = run(&cluster, true, &tasks);
    let all = states(&job);
    assert!(all[..3] == ["failed", "failed", "skipped"] && all[3..] == ["succeeded"; 5], "{all:?} {said}");
    assert_eq!(job["tasks"][0]["attempts"][0]["cause_kind"], "not_finite");
    let get = |name: &str| cluster.cli.run(&["artifact", "get", name, "-"]);
    assert_eq!(get("converted@1").ok(), "2\n");
    for name in ["direct@1", "converted@2"] {
        assert_ne!(get(name).code, Some(0), "{name}");
    }
    assert_eq!(get("1.direct.m").ok(), "NaN\n");
}

#[test]
fn later_job_does_not_publish_a_result_whose_loss_has_ended_as_nan() {
    let cluster = start();
    let train = |loss: &str| {
        format!(
            r#"run: 'echo "{{\"loss\": {loss}}}" >> $MUSTER_METRICS_FILE; echo 1 > m', outputs: {{m: {{path: m}}}}"#
        )
    };
    let (nan, nulls, good) = (train("NaN"), train("null"), train("1"));
    let mixed = train("$(echo $MUSTER_INDEX | sed s/0/NaN/)");
    let copy =
        |source: &str| format!("run: echo 1 > m, inputs: {{m: {source}}}, outputs: {{m: {{path: m}}}}");
    let [conv, conv_good, of_sweep, of_mixed, each, of_each, fan, of_fan] = [
        "diverged.m",
        "good.m",
        "sweep.m",
        "mixed.m",
        "{from: mixed.m, own: true}",
        "each.m",
        "conv.m",
        "fan.m",
    ]
    .map(copy);
    let tasks = format!(
        "
  diverged: {{{nan}}}
  nulls: {{{nulls}}}
  sweep: {{{nan}, array: 0-5}}
  allowed: {{{nan}, guard: none}}
  good: {{{good}}}
  mixed: {{{mixed}, array: 0-1}}
  conv: {{{conv}}}
  conv_good: {{{conv_good}}}
  of_sweep: {{{of_sweep}}}
  of_mixed: {{{of_mixed}}}
  each: {{{each}, array: 0-1}}
  of_each: {{{of_each}}}
  fan: {{{fan}, array: 0-1}}
  of_fan: {{{of_fan}}}
"
    );
    assert_eq!(states(&run(&cluster, true, &tasks).1), ["succeeded"; 14]);
    for (bad, good) in [("'1.diverged.m'", "'1.of_mixed.m'"), ("'2.bad.m'", "'2.good.m'")] {
        let tasks = format!("\n  bad: {{{}}}\n  good: {{{}}}\n", copy(bad), copy(good));
        assert_eq!(states(&run(&cluster, true, &tasks).1), ["succeeded"; 2]);
    }
    for (source, strict, publish, is_refused) in [
        ("1.diverged.m", true, ", publish: m@prod", true),
        ("1.nulls.m", true, ", publish: m@prod", true),
        ("1.sweep[5].m", true, ", publish: m@prod", true),
        ("1.diverged.m", true, "", false),
        ("1.diverged.m", false, ", publish: m@prod", false),
        ("1.allowed.m", true, ", publish: m@prod", false),
        ("1.good.m", true, ", publish: m@prod", false),
        ("1.conv.m", true, ", publish: m@prod", true),
        ("1.conv_good.m", true, ", publish: m@prod", false),
        ("1.of_sweep.m", true, ", publish: m@prod", true),
        ("1.of_mixed.m", true, ", publish: m@prod", false),
        ("1.each[0].m", true, ", publish: m@prod", true),
        ("1.each[1].m", true, ", publish: m@prod", false),
        ("1.of_each.m", true, ", publish: m@prod", false),
        ("1.of_fan.m", true, ", publish: m@prod", true),
        ("2.bad.m", true, ", publish: m@prod", true),
        ("3.bad.m", true, ", publish: m@prod", true),
        ("3.good.m", true, ", publish: m@prod", false),
        ("3.bad.m", false, ", publish: m@prod", false),
    ] {
        let text = format!(
            "strict: {strict}
tasks:
  look: {{run: 'true', inputs: {{m: '{source}'}}}}
  convert: {{run: echo 1 > m, inputs: {{m: '{source}'}}, outputs: {{m: {{path: m}}}}}}
  export: {{run: echo 1 > m, inputs: {{m: convert.m}}, outputs: {{m: {{path: m{publish}}}}}}}
"
        );
        let ran = cluster.cli.run(&["submit", "--wait", &cluster.file("later.yaml", &text)]);
        assert_eq!(ran.code != Some(0), is_refused, "{text} {ran:?}");
        assert!(
            !is_refused || (ran.stderr.contains("NaN") && ran.stderr.contains("strict: false")),
            "{ran:?}"
        );
    }
}

#[test]
fn missing_index_fails_its_reader_unless_the_input_is_optional() {
    let tasks = r"
  parts: {array: 0-1, run: 'echo 1 > p; exit $MUSTER_INDEX', outputs: {p: {path: p}}}
  sum: {run: 'true', rule: all_done, inputs: {p: parts.p}}
  partial: {run: 'true', inputs: {p: {from: parts.p, optional: true}}}
  deploy: {run: 'true', needs: [parts], inputs: {p: {from: parts.p, optional: true}}}
";
    assert_eq!(states(&run(&start(), true, tasks).1), ["failed", "failed", "succeeded", "skipped"]);
}

#[test]
fn output_per_rank_has_the_files_of_all_ranks() {
    let cluster = start();
    let tasks = r"
  make: {workers: 2, run: echo $MUSTER_RANK > $MUSTER_OUTPUT_DIR/s, outputs: {s: {path: s, per_rank: true}}}
  join: {inputs: {s: make.s}, run: cat $MUSTER_INPUT_S/0/s $MUSTER_INPUT_S/1/s}
";
    let (said, _) = run(&cluster, true, tasks);
    assert_eq!(cluster.cli.run(&["logs", "1.join"]).ok(), "0\n1\n", "{said}");
    assert_eq!(cluster.cli.run(&["artifact", "get", "1.make.s-rank1", "-"]).ok(), "1\n");
}

#[test]
fn missing_input_fails_only_a_strict_task_that_needs_it() {
    let cluster = start();
    let tasks = r"
  build: {run: exit 3, outputs: {o: {path: o}}}
  deploy: {run: 'true', needs: [build]}
  report: {run: echo $MUSTER_MISSING_INPUTS, rule: all_done, inputs: {data: build.o}}
  alarm: {run: 'true', rule: one_failed, inputs: {data: build.o}}
  clean: {run: 'true', rule: always, inputs: {data: build.o}}
  branch: {run: 'true', when: '1 > 2', outputs: {o: {path: o}}}
  join: {run: 'true', rule: none_failed, inputs: {data: branch.o}}
";
    let (said, job) = run(&cluster, false, tasks);
    assert_eq!(said.matches("input \"data\" is missing because task build failed").count(), 2, "{said}");
    assert_eq!(job["tasks"][6]["notes"][0], "inputs without a result: data");
    assert_eq!(cluster.cli.run(&["logs", "1.report"]).ok(), "data\n");
    let (_, job) = run(&cluster, true, tasks);
    assert_eq!(states(&job)[2..], ["failed", "succeeded", "succeeded", "skipped", "succeeded"]);
    assert_eq!(job["tasks"][2]["cause_kind"], "input_missing");
    for (line, code) in [("wait 1.deploy", 3), ("wait 2.deploy", 3)] {
        let ran = cluster.cli.run(&line.split(' ').collect::<Vec<_>>());
        assert!(ran.code == Some(code) && ran.stderr.contains("build"), "{line}: {}", ran.stderr);
    }
    assert_eq!(cluster.cli.run(&["wait", "2.branch"]).code, Some(0));
}

#[test]
fn contract_covers_later_changes_and_each_command_of_a_strict_check() {
    let cluster = start();
    // The process in the background writes when it is told to end, which is after the checks.
    let late = r#"
  late:
    run: |
      cd $MUSTER_OUTPUT_DIR; printf 'x\n1\n' > t.csv; mkfifo ready
      (trap 'echo -5 >> t.csv; exit' TERM; echo > ready; sleep 600 & wait; echo -5 >> t.csv) &
      cat ready
    outputs: {t: {path: t.csv, columns: {x: {min: 0}}}}
  helper: {run: 'echo 1 > m; (while sleep 1; do date; done > gpu.log) &', outputs: {m: {path: m, publish: m}}}"#;
    let piped = "\n  piped: {run: touch $MUSTER_OUTPUT_DIR/o, outputs: {o: {path: o, check: 'false | cat'}}}";
    let (said, job) = run(&cluster, false, &format!("{late}{piped}"));
    assert_eq!(states(&job), ["failed", "succeeded", "succeeded"]);
    assert!(!said.contains("helper: work in the background"), "{said}");
    assert!(said.contains("changed after the checks"), "{said}");
    assert_eq!(states(&run(&cluster, true, piped).1), ["failed"]);
}

#[test]
fn names_that_are_not_utf8_reach_inputs_and_downloads() {
    let cluster = start();
    let tasks = r"
  make:
    run: cd $MUSTER_OUTPUT_DIR; n=$(printf 'n\377'); mkdir -p d/$n; echo x > d/$n/$n; ln -s $n/$n d/link
    outputs: {d: {path: d}}
  read:
    inputs: {d: make.d}
    run: cd $MUSTER_INPUT_D; n=$(printf 'n\377'); cat $n/$n link
";
    let (said, _) = run(&cluster, true, tasks);
    assert_eq!(cluster.cli.run(&["logs", "1.read"]).ok(), "x\nx\n", "{said}");
    let to = cluster.dir.path().join("got");
    let _ = cluster.cli.run(&["artifact", "get", "1.make.d", to.to_str().unwrap()]).ok();
    let file = to.join("link").canonicalize().unwrap();
    assert!(file.as_os_str().as_encoded_bytes().ends_with(b"got/n\xff/n\xff"), "{}", file.display());
}

#[test]
fn cp_fetches_kept_files_and_follows_no_link() {
    let cluster = start();
    let outside = cluster.file("outside", "other");
    let line = format!("echo 1 > r; echo 2 > o; ln -s {outside} link; ln -s .. up; exit 1");
    run(&cluster, false, &format!("\n  a: {{run: '{line}'}}\n  b: {{run: touch b}}"));
    let path = |name: &str| cluster.dir.path().join(name);
    let cp = |from: &str, to: &str| cluster.cli.run(&["cp", from, path(to).to_str().unwrap()]);
    for (from, to) in [("1.a:", "all"), ("1.a:r", "r"), ("1.a#1:workdir/o", "o")] {
        let _ = cp(from, to).ok();
    }
    let read = |name: &str| std::fs::read_to_string(path(name)).unwrap();
    assert_eq!(["all/workdir/r", "r", "o"].map(read), ["1\n", "1\n", "2\n"]);
    assert!(path("all/workdir/link").is_symlink());
    let _ = cp("1.a:", "all").ok();
    let refused = cp("1.a:r", "o");
    assert!(
        refused.code == Some(1) && refused.stderr.contains("--force") && read("o") == "2\n",
        "{refused:?}"
    );
    let _ = cluster.cli.run(&["cp", "--force", "1.a:r", path("o").to_str().unwrap()]).ok();
    assert_eq!(read("o"), "1\n");
    for from in ["1:r", "1.a:link", "1.a:up/workdir", "1.a:..", &format!("1.a:{outside}")] {
        assert!(cp(from, "none").code != Some(0) && !path("none").exists(), "{from}");
    }
    assert!(cluster.cli.run(&["cp", &outside, "1.a:"]).stderr.contains("has ended"));
}

#[test]
fn total_timeout_of_the_defaults_applies_to_tasks_without_their_own() {
    let tasks =
        "\n  a: {run: sleep 600}\n  b: {run: 'true', total_timeout: 1h}\ndefaults: {total_timeout: 1s}";
    assert_eq!(states(&run(&start(), false, tasks).1), ["failed", "succeeded"]);
}

#[test]
fn files_that_a_success_leaves_behind_warn_once_and_can_be_fetched() {
    let cluster = start();
    let tasks = r#"
  parts:
    run: |
      cd $MUSTER_OUTPUT_DIR; mkdir -p m; echo x > m/again
      if [ -n "$MUSTER_RESUME_FROM" ]; then echo 2 > $MUSTER_RESUME_FROM/2.pt; exit 0; fi
      echo 1 > m/p1; echo 1 > $MUSTER_CHECKPOINT_DIR/1.pt; exit 85
    outputs: {m: {path: m}}
    checkpoint: {watch: "*.pt", settle: 1s}
  gang:
    workers: 2
    run: echo x > extra; [ $RANK = 1 ] || echo 1 > $MUSTER_CHECKPOINT_DIR/step-1.pt
    checkpoint: {watch: "*.pt", settle: 1s}
  superseded:
    run: cd $MUSTER_CHECKPOINT_DIR; echo 1 > step-1.pt; echo 2 > step-2.pt
    checkpoint: {watch: "*.pt", settle: 1s, keep: 1}
"#;
    let (said, job) = run(&cluster, true, tasks);
    assert!(job["state"] == "succeeded" && job["flaws"].as_array().map(Vec::len) == Some(2), "{job:#}");
    for part in ["committed: resume/2.pt\n", "a rank saved step-1.pt"] {
        assert_eq!(said.matches(part).count(), 1, "{part}: {said}");
    }
    let cp = |from: &str| cluster.cli.run(&["cp", from, cluster.dir.path().to_str().unwrap()]);
    let _ = cp("1.parts#1:output/m/p1").ok();
    let _ = cp("1.parts:resume/2.pt").ok();
    assert!(cp("1.gang:").stderr.contains("`--rank 1`"));
    assert!(cp("1.parts#3:").stderr.contains("has no kept files"));
}

#[test]
fn cached_result_keeps_the_flaw_background() {
    let cluster = start();
    for attempts in [1, 0] {
        let task = "\n  a: {run: 'exec 3> o; (sleep 600; echo >&3) &', cache: true, outputs: {o: {path: o}}}";
        let (said, job) = run(&cluster, false, task);
        assert_eq!(job["tasks"][0]["attempts"].as_array().map_or(0, Vec::len), attempts);
        assert!(job["flaws"][0]["kind"] == "background" && said.contains("`wait $!`"), "{said}");
    }
}
