//! Who reaches a service with nothing set: clients with a key, its own job, and no other task.

use crate::services::serving::{Gateway, HEALTH, LIMIT, WORKER, deploy, server, wait_service};
use crate::workers::isolation::isolated;
use muster_tests::process::binary;
use muster_tests::{Cluster, Http, free_port, until};
use serde_json::{Value, json};
use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::process::Command;

/// Calls the URL with the key of its job, and writes the key to a file.
const CLIENT: &str = r#"
import os, pathlib, ssl, sys, urllib.request as web
key = os.environ["MUSTER_SERVICE_KEY"]
pathlib.Path(sys.argv[2]).write_text(key)
tls = web.HTTPSHandler(context=ssl.create_default_context(cadata=os.environ["MUSTER_SERVICE_CA"]))
request = web.Request(sys.argv[1], headers={"Authorization": "Bearer " + key})
print(web.build_opener(web.ProxyHandler({}), tls).open(request).read().decode())
"#;

fn wait_status(gateway: &Gateway, path: &str, key: &str, status: u16) {
    until(&format!("the status {status}"), LIMIT, || {
        let answer = gateway.request("GET", path).header("authorization", &format!("Bearer {key}")).send();
        (answer.status == status).then_some(()).ok_or_else(|| format!("{}{}", answer.text(), gateway.log()))
    });
}

#[test]
fn service_needs_a_key_which_its_job_and_score_have_also_with_tls() {
    let cluster = Cluster::start(1, 1, WORKER);
    let _ = cluster.cli.run(&["queue", "set", "vision", "--namespace", "vision"]).ok();
    let plain = Gateway::start(&cluster, &[]);
    let address = format!("127.0.0.1:{}", free_port());
    let log = cluster.dir.path().join("tls.log");
    let mut with_tls = cluster.cli.daemon(&["gateway", "--listen", &address, "--tls", "true"], &log);
    until("both gateways", LIMIT, || {
        let doc = cluster.cli.json(&["service", "list"])?;
        doc["gateways"][1].is_string().then_some(()).ok_or(doc.to_string())
    });
    let key_file = cluster.file("key", "");
    let call =
        format!("python3 {} https://{address}/web.vision/ {key_file}", cluster.file("client.py", CLIENT));
    let serve =
        format!("run: '{}', service: {{{HEALTH}}}, deploy: {{settle: 100ms}}", server(&cluster, "v1"));
    let text =
        format!("queue: vision\ntasks:\n  serve: {{{serve}}}\n  call: {{needs: [serve], run: '{call}'}}\n");

    let ran = cluster.cli.run(&["submit", "--wait", &cluster.file("web.yaml", &text)]);

    assert!(ran.stderr.contains("muster key create NAME --for web --namespace vision"), "{ran:?}");
    let job = ran.ok();
    assert_eq!(cluster.cli.run(&["logs", &format!("{}.call", job.trim())]).ok().trim(), "v1");
    assert_eq!(plain.get("/web.vision/").header("muster-error"), "key_missing");
    wait_status(&plain, "/web.vision/", &std::fs::read_to_string(key_file).unwrap(), 401);
    let key = cluster.cli.run(&["key", "create", "shop", "--for", "web", "--namespace", "vision"]).ok();
    wait_status(&plain, "/web.vision/", key.trim(), 200);
    let rows = cluster.file("rows.jsonl", "{}\n{}\n");
    let _ = cluster.cli.run(&["score", "--service", "web", "--input", &rows, "--path", "/score"]).ok();
    with_tls.kill().unwrap();
    with_tls.wait().unwrap();
}

/// A gateway without root, as the packages run it. Root would reach a port of its machine without a pass.
fn gateway_of_another_user(cluster: &Cluster) -> Gateway {
    let token = cluster.cli.run(&["token", "create", "--user", "gateway", "--role", "gateway"]).ok();
    let address = format!("127.0.0.1:{}", free_port());
    let log = cluster.dir.path().join("gateway.log");
    // That user may be unable to enter the directory of the program.
    let program = File::open(binary()).unwrap();
    let mut command = Command::new(format!("/proc/self/fd/{}", program.as_raw_fd()));
    command.arg0("muster").args(["gateway", "--listen", &address, "--members", &cluster.member_address(0)]);
    command
        .env_clear()
        .env("MUSTER_TOKEN", token.trim())
        .env("MUSTER_CONFIG_DIR", cluster.dir.path().join("none"));
    let output = File::create(&log).unwrap();
    command.uid(65_534).gid(65_534).stdout(output.try_clone().unwrap()).stderr(output);
    Gateway::ready(address, command.spawn().unwrap(), log)
}

fn endpoints(cluster: &Cluster, more: &[&str]) -> Value {
    serde_json::from_str(&cluster.cli.run(&[&["service", "endpoints", "web"], more].concat()).ok()).unwrap()
}

#[test]
fn replica_port_admits_gateways_and_prometheus_but_no_task() {
    let Some(mut cluster) = isolated("user", &[]) else { return };
    let gateway = gateway_of_another_user(&cluster);
    deploy(&cluster, "web", "v1", "auth: key", "");
    deploy(&cluster, "open", "v1", "auth: none", "");
    let key = cluster.cli.run(&["key", "create", "shop"]).ok();
    let task_connects = |cluster: &Cluster, name: &str| {
        let doc =
            wait_service(cluster, name, "a ready replica", |doc| doc["replicas"][0]["state"] == "ready");
        let address = doc["replicas"][0]["address"].as_str().unwrap().replace(':', "/");
        let text = format!("if (exec 3<>/dev/tcp/{address}) 2>/dev/null; then echo yes; else echo no; fi");
        cluster.cli.run(&["run", "--", "bash", "-c", &text]).ok().trim() == "yes"
    };

    wait_status(&gateway, "/web/", key.trim(), 200);
    assert_eq!(["web", "open"].map(|name| task_connects(&cluster, name)), [false, true]);

    let listed = endpoints(&cluster, &["--output", "json"]);
    assert_eq!(listed["services"][0]["endpoints"][0]["pass"], json!(null), "{listed}");
    let group = &endpoints(&cluster, &["--format", "prometheus"])[0];
    let query = format!("?muster_ticket={}", group["labels"]["__param_muster_ticket"].as_str().unwrap());
    let scrape = |path: &str| Http::new(group["targets"][0].as_str().unwrap(), "GET", path).send().status;
    let paths = [format!("/metrics{query}"), "/metrics".to_owned(), format!("/{query}")];
    assert_eq!(paths.map(|path| scrape(&path)), [200, 403, 403]);

    cluster.kill_agent("w1");
    wait_status(&gateway, "/web/", key.trim(), 200);
    cluster.start_worker("w1");
    assert!(!task_connects(&cluster, "web"));
    wait_status(&gateway, "/web/", key.trim(), 200);
    for name in ["web", "open"] {
        let _ = cluster.cli.run(&["service", "delete", name, "--force"]).ok();
    }
}
