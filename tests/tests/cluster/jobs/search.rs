//! Searches and arrays from data.

use muster_tests::Cluster;
use serde_json::{Value, json};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(90);

fn run(cluster: &Cluster, tasks: Value) -> Value {
    let defaults = json!({"resources": {"cpus": 0.1, "memory": "64MiB"}});
    let job = json!({"strict": true, "defaults": defaults, "tasks": tasks});
    cluster.finished(cluster.submit(&cluster.file("job.json", &job.to_string())), SOON)
}

#[test]
fn search_prunes_a_loser_which_can_be_continued() {
    let cluster = Cluster::start(1, 1, &[]);
    let trial = r#"for s in 1 2 3 4 5; do echo "{\"step\": $s, \"loss\": {{ matrix.x }} }" >> $MUSTER_METRICS_FILE; done
        if test {{ matrix.x }}.$MUSTER_RESTART_COUNT = 9.0; then exec sleep 600; fi
        echo {{ matrix.x }} > $MUSTER_OUTPUT_DIR/m"#;
    let params = json!([{"x": 9}, {"x": 1}, {"x": "NaN"}]);
    let search = json!({"metric": "loss", "goal": "min", "params": params, "stop_early": true});
    let check = r#"grep -rx 1 $MUSTER_INPUT_M; echo "$MUSTER_BEST_M" | grep '"x":1'"#;
    let tune = json!({"search": search, "run": trial, "outputs": {"m": {"path": "m"}}});
    let job = run(&cluster, json!({"tune": tune, "use": {"inputs": {"m": "tune.best.m"}, "run": check}}));
    assert_eq!(job["state"], "succeeded", "{job}");
    assert_eq!([&job["counts"]["pruned"], &job["counts"]["failed"]], [&json!(1); 2], "{job}");
    assert!(!job.to_string().contains("cancelled by a user"), "{job}");

    cluster.cli.json(&["rerun", &format!("{}.tune[0]", job["id"]), "--failed"]).unwrap();
    let job = cluster.finished(job["id"].as_u64().unwrap(), SOON);
    assert_eq!((&job["state"], &job["counts"]["succeeded"]), (&json!("succeeded"), &json!(3)), "{job}");

    let search =
        json!({"metric": "los", "goal": "min", "params": {"x": [1]}, "trials": 99, "max_running": 1});
    let job = run(&cluster, json!({"tune": {"search": search, "run": trial}}));
    assert_eq!((&job["state"], &job["counts"]["failed"]), (&json!("failed"), &json!(3)), "{job}");
    assert!(job.to_string().contains("only reported loss"), "{job}");
}

#[test]
fn search_asks_its_sampler_and_ends_with_its_failure() {
    let cluster = Cluster::start(1, 1, &[]);
    let sampler = "import json, os\n\
        x = 1 + sum(t['value'] for t in json.loads(os.environ['MUSTER_SEARCH'])['trials'])\n\
        assert x < 8\n\
        print(json.dumps([{'x': x}]), file=open(os.environ['MUSTER_OUTPUT_DIR'] + '/values.json', 'w'))";
    let path = cluster.dir.path().join("python");
    std::fs::create_dir_all(path.join("muster")).unwrap();
    std::fs::write(path.join("muster/__init__.py"), "").unwrap();
    std::fs::write(path.join("muster/sampler.py"), sampler).unwrap();
    let params = json!({"x": {"range": [0, 9]}});
    let search = json!({"metric": "v", "goal": "max", "params": params, "trials": 6, "max_running": 1, "sampler": "optuna"});
    let trial = r#"echo '{"v": {{ matrix.x }} }' > $MUSTER_METRICS_FILE"#;
    let job = run(&cluster, json!({"tune": {"search": search, "run": trial, "env": {"PYTHONPATH": path}}}));
    assert_eq!(job["state"], "failed", "{job}");
    let search = job["tasks"].as_array().unwrap().iter().find_map(|task| task.get("search")).unwrap();
    assert_eq!(search["best"]["value"], 4.0, "{job}");
}

#[test]
fn array_from_data_is_cached_for_each_element() {
    let cluster = Cluster::start(1, 1, &[]);
    let ran = cluster.dir.path().join("ran");
    let command = format!("echo {{{{ item | quote }}}} >> {}", ran.display());
    let each = json!({"array": {"from": "split.parts", "max_running": 1}, "cache": true, "run": command});
    for (writes, state, items) in [
        ("echo '[1, 2]' > p", "succeeded", "1\n2\n"),
        ("echo '[0, 1, 2]' > p", "succeeded", "0\n"),
        ("mkdir p; touch p/a p/b", "succeeded", "a\nb\n"),
        ("mkdir p; touch p/a; echo new > p/b", "succeeded", "b\n"),
        ("mkdir p; echo 1 > p/a; ln -s a p/b", "succeeded", "a\nb\n"),
        ("mkdir p; echo 2 > p/a; ln -s a p/b", "succeeded", "a\nb\n"),
        (r#"echo '[3.10, null, {"a": true}]' > p"#, "succeeded", "3.10\nnull\n{\"a\":true}\n"),
        ("echo '[]' > p", "succeeded", ""),
        ("echo 7 > p", "failed", ""),
    ] {
        std::fs::write(&ran, "").unwrap();
        let split =
            json!({"run": format!("cd $MUSTER_OUTPUT_DIR; {writes}"), "outputs": {"parts": {"path": "p"}}});
        let job = run(&cluster, json!({"split": split, "each": each}));
        assert_eq!(job["state"], state, "{job}");
        assert_eq!(std::fs::read_to_string(&ran).unwrap(), items, "{writes}");
    }
}

#[test]
fn search_outlasts_a_cancelled_trial_and_the_failure_of_its_best() {
    let cluster = Cluster::start(1, 1, &[]);
    let submit = |stops: bool, rest: &str| {
        let reports = r#"for s in 1 2 3 4 5; do echo '{"v": {{ matrix.x }} }' >> $MUSTER_METRICS_FILE; done"#;
        let search =
            json!({"metric": "v", "goal": "min", "params": [{"x": 1}, {"x": 9}], "stop_early": stops});
        let command = format!("{reports}; case $MUSTER_INDEX.$MUSTER_RESTART_COUNT in {rest} esac");
        let tune = json!({"search": search, "run": command, "resources": {"cpus": 0.1}});
        cluster.submit(&cluster.file("job.json", &json!({"tasks": {"tune": tune}}).to_string()))
    };
    let id = submit(false, "1.0) exec sleep 600;;");
    cluster.cli.json(&["cancel", &format!("{id}.tune[1]")]).unwrap();
    assert_eq!(cluster.finished(id, SOON)["state"], "succeeded");

    let gate = cluster.dir.path().join("gate");
    let fails = format!("until test -e {}; do sleep 0.1; done; exit 1", gate.display());
    let id = submit(true, &format!("1.0) exec sleep 600;; 0.*) {fails};;"));
    cluster.cli.json(&["wait", &format!("{id}.tune[1]"), "--timeout", "90s"]).unwrap();
    std::fs::write(&gate, "").unwrap();
    assert_eq!(cluster.finished(id, SOON)["state"], "failed");
    cluster.cli.json(&["rerun", &id.to_string(), "--failed"]).unwrap();
    assert_eq!(cluster.finished(id, SOON)["state"], "succeeded");
}

#[test]
fn search_names_a_pruned_trial_that_was_better_than_the_winner_at_its_end() {
    let cluster = Cluster::start(1, 1, &[]);
    let gate = cluster.dir.path().join("gate");
    let reports = r#"for s in 1 2 3 4 5; do echo '{"v": {{ matrix.x }} }' >> $MUSTER_METRICS_FILE; done"#;
    let overfits = r#"echo '{"v": 20}' >> $MUSTER_METRICS_FILE"#;
    let command = format!("{reports}; until test -e {}; do sleep 0.1; done; {overfits}", gate.display());
    let search = json!({"metric": "v", "goal": "min", "params": [{"x": 1}, {"x": 9}], "stop_early": true});
    let tune = json!({"search": search, "run": command, "resources": {"cpus": 0.1}});
    let id = cluster.submit(&cluster.file("job.json", &json!({"tasks": {"tune": tune}}).to_string()));
    cluster.cli.json(&["wait", &format!("{id}.tune[1]"), "--timeout", "90s"]).unwrap();
    std::fs::write(&gate, "").unwrap();
    assert_eq!(cluster.finished(id, SOON)["state"], "succeeded");
    let shown = cluster.cli.run(&["show", &id.to_string()]).ok();
    assert!(shown.contains("the pruned trial 1 had a better v"), "{shown}");
}

#[test]
fn search_gives_its_goal_to_the_views_of_the_best() {
    let cluster = Cluster::start(1, 1, &[]);
    let search = json!({"metric": "l2", "goal": "min", "params": [{"x": 9}, {"x": 1}]});
    let trial = r#"echo '{"l2": {{ matrix.x }} }' > $MUSTER_METRICS_FILE"#;
    let id = run(&cluster, json!({"tune": {"search": search, "run": trial}}))["id"].to_string();
    let shown = cluster.cli.run(&["show", &id, "--best", "l2"]).ok();
    assert!(shown.starts_with("lowest l2: 1"), "{shown}");
    let compared = cluster.cli.json(&["compare", &id, "--metric", "l2"]).unwrap();
    assert_eq!(compared["runs"][0]["id"], format!("{id}.tune[1]"), "{compared}");
}

#[test]
fn search_winner_with_other_values_is_a_new_input_for_the_cache() {
    let cluster = Cluster::start(1, 1, &[]);
    let trial = r#"echo '{"v": 1}' | tee $MUSTER_METRICS_FILE > $MUSTER_OUTPUT_DIR/m"#;
    for (x, reused) in [(1, 0), (2, 0), (1, 1)] {
        let search = json!({"metric": "v", "goal": "min", "params": [{"x": x}]});
        let tune = json!({"search": search, "run": trial, "outputs": {"m": {"path": "m"}}});
        let reader = json!({"inputs": {"m": "tune.best.m"}, "cache": true, "run": "true"});
        let job = run(&cluster, json!({"tune": tune, "use": reader}));
        assert_eq!(job["tasks"][1]["reused"], reused, "{job}");
    }
}

#[test]
fn search_tunes_a_program_that_only_prints_its_loss() {
    let cluster = Cluster::start(1, 1, &[]);
    let trial = r#"for s in 1 2 3 4 5; do printf 'iter %s: loss \033[1m{{ matrix.x }}.5\033[0m\r' $s >&2; done
        if test {{ matrix.x }} = 9; then exec sleep 600; fi"#;
    let search = json!({"metric": "loss", "goal": "min", "params": [{"x": 9}, {"x": 1}], "stop_early": true});
    let metrics = json!({"pattern": r"iter (?P<step>\d+): loss (?P<loss>[\d.]+)"});
    let tune = json!({"search": search, "run": trial, "metrics": metrics});
    let check = json!({"needs": "tune", "run": "test {{ tasks.tune.metrics.loss }} = 1.5"});
    let job = run(&cluster, json!({"tune": tune, "use": check}));
    assert_eq!((&job["state"], &job["counts"]["pruned"]), (&json!("succeeded"), &json!(1)), "{job}");
}

#[test]
fn unreadable_metric_fails_only_the_decisions_that_need_it() {
    let cluster = Cluster::start(1, 1, &[]);
    let report = r#"printf '%s\n' '{"loss": 2, "f1": .5}' '{"loss": oops}' >> $MUSTER_METRICS_FILE"#;
    let after = |when: &str| json!({"needs": "fit", "when": when, "run": "true"});
    let job = run(&cluster, json!({"fit": {"run": report}, "use": after("tasks.fit.metrics.f1 == 0.5")}));
    assert_eq!(
        (&job["state"], &job["flaws"][0]["kind"]),
        (&json!("succeeded"), &json!("metrics_unread")),
        "{job}"
    );

    let search = json!({"metric": "loss", "goal": "min", "params": [{"x": 1}]});
    for tasks in [
        json!({"fit": {"run": report}, "use": after("tasks.fit.metrics.loss > 1")}),
        json!({"fit": {"run": report}, "use": {"needs": "fit", "run": "echo {{ tasks.fit.metrics.loss | default(0) }}"}}),
        json!({"fit": {"run": report, "search": search}}),
        json!({"fit": {"run": report, "guard": {"metric": "loss", "action": "fail"}}}),
    ] {
        let job = run(&cluster, tasks);
        assert!(job["state"] == "failed" && job.to_string().contains("unreadable line 2"), "{job}");
    }
}
