//! What programs and people need from the REST API beside the documents: names that are checked,
//! warnings, text, a path prefix, and calls from browsers.

use muster_tests::{Answer, Cluster, Http, until};
use serde_json::{Value, json};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);

/// A request to the only member, with a user's token.
fn ask(cluster: &Cluster, method: &str, path: &str) -> Http {
    let bearer = format!("Bearer {}", cluster.user_token());
    Http::new(&cluster.member_address(0), method, path).header("authorization", &bearer)
}

fn submit(cluster: &Cluster, job: &Value) -> Answer {
    ask(cluster, "POST", "/v1/jobs").body("application/json", &job.to_string()).send()
}

#[test]
fn rest_submission_warns_of_the_same_fields_as_the_command_line() {
    let cluster = Cluster::start(1, 1, &["--cpus", "4", "--notice-sources", ""]);
    let train = json!({ "run": "true", "constraints": "worker.name == 'w9'", "env": { "PATH": "/opt/x" } });
    let job = json!({ "name": "train", "labels": null, "env": null, "tasks": { "train": train } });

    let made = submit(&cluster, &job);
    assert_eq!(made.status, 201, "{}", made.text());
    let made = made.json();
    let warnings = made["warnings"].as_array().expect("a list");
    let fields: Vec<&str> = warnings.iter().filter_map(|warning| warning["field"].as_str()).collect();
    assert_eq!(fields, ["tasks.train.env.PATH", "tasks.train.constraints"], "{made}");

    let file = cluster.file("train.json", &job.to_string());
    let printed = cluster.cli.run(&["submit", file.as_str()]);
    for warning in warnings {
        let message = warning["message"].as_str().expect("a message");
        assert!(printed.stderr.contains(message), "{message:?} is not in {printed:?}");
    }
}

#[test]
fn rest_documents_are_text_for_people() {
    let cluster = Cluster::start(1, 0, &[]);
    assert_eq!(submit(&cluster, &json!({ "name": "fit", "tasks": { "a": { "run": "true" } } })).status, 201);
    let text = |path: &str| ask(&cluster, "GET", path).header("accept", "text/plain").send();

    let jobs = text("/v1/jobs");
    assert_eq!(jobs.header("content-type"), "text/plain; charset=utf-8");
    let lines: Vec<String> = jobs.text().lines().map(str::to_owned).collect();
    assert!(
        lines.len() == 2 && lines[0].starts_with("ID  NAME  STATE") && lines[1].starts_with("1   fit"),
        "{lines:?}"
    );
    assert!(text("/v1/jobs/1").text().starts_with("id: 1\nname: fit\n"));
    let refused = text("/v1/jobs/7");
    assert!(refused.status == 404 && refused.text().contains("detail: no job 7\n"), "{}", refused.text());

    // A client that also reads JSON, such as a generated one, gets errors as JSON.
    let client =
        ask(&cluster, "GET", "/v1/jobs/7/logs").header("accept", "text/plain, application/problem+json");
    assert_eq!(client.send().problem(), (404, "JOB_NOT_FOUND".to_owned()));
}

#[test]
fn rest_addresses_have_the_path_prefix_of_a_proxy() {
    let cluster = Cluster::start(1, 0, &[]);
    let behind =
        |method: &str, path: &str| ask(&cluster, method, path).header("x-forwarded-prefix", "/muster");
    let job = json!({ "name": "fit", "tasks": { "a": { "run": "true" } } }).to_string();
    for id in 1..=2 {
        let made = behind("POST", "/v1/jobs").body("application/json", &job).send();
        assert_eq!(made.header("location"), format!("/muster/v1/jobs/{id}"));
    }
    let page = behind("GET", "/v1/jobs?limit=1").send();
    assert_eq!(page.header("link"), "</muster/v1/jobs?limit=1&before=2>; rel=\"next\"");
    assert_eq!(behind("GET", "/openapi.json").send().json()["servers"][0]["url"], "/muster");
}

#[test]
fn rest_api_can_be_called_by_pages_of_configured_origins() {
    let cluster = Cluster::start_configured(1, "[coordinator]\ncors_origins = [\"https://ui.example\"]\n");
    let question = |origin: &str| {
        let asked = Http::new(&cluster.member_address(0), "OPTIONS", "/v1/jobs").header("origin", origin);
        asked.header("access-control-request-method", "POST").send()
    };
    let allowed = question("https://ui.example");
    assert_eq!((allowed.status, allowed.header("access-control-allow-origin")), (204, "https://ui.example"));
    assert!(allowed.header("access-control-allow-headers").contains("authorization"));
    assert_eq!(question("https://other.example").problem(), (403, "ORIGIN_NOT_ALLOWED".to_owned()));

    let missing = ask(&cluster, "GET", "/v1/jobs/7").header("origin", "https://ui.example").send();
    assert_eq!((missing.status, missing.header("access-control-allow-origin")), (404, "https://ui.example"));
}

/// The calls of the OpenAPI document: method, path and description.
fn calls(document: &Value) -> Vec<(String, &str, &Value)> {
    let paths = document["paths"].as_object().expect("paths").iter();
    let methods = paths.flat_map(|(path, methods)| {
        let methods = methods.as_object().expect("methods").iter();
        methods.map(move |(method, operation)| (method.to_uppercase(), path.as_str(), operation))
    });
    methods.collect()
}

/// A misspelled name that is ignored selects other jobs than meant.
#[test]
fn rest_calls_refuse_unknown_parameters_and_fields_by_name() {
    let cluster = Cluster::start(1, 0, &[]);
    let document = ask(&cluster, "GET", "/openapi.json").send().json();
    let mut bodies = 0;
    for (method, path, operation) in calls(&document) {
        // Probes and scrapers add parameters of their own to the other paths.
        // Mail programs do so to links.
        if !path.starts_with("/v1/") || path == "/v1/approvals/{link}" {
            continue;
        }
        let path = path.replace(['{', '}'], "");
        // The manual allows other parameters for the first call, and identity providers send some to the second.
        if !["getJob", "finishLogin"].iter().any(|call| operation["operationId"] == *call) {
            let refused = ask(&cluster, &method, &format!("{path}?no_such_name=1")).send();
            let is_named = refused.text().contains("no_such_name");
            assert!(refused.status == 400 && is_named, "{method} {path}: {}", refused.text());
        }
        // An archive has no fields, and the body of a webhook belongs to its sender.
        if method != "GET"
            && !["uploadWorkdir", "uploadArtifact", "callHook"]
                .iter()
                .any(|call| operation["operationId"] == *call)
        {
            let sent = ask(&cluster, &method, &path).body("application/json", r#"{"no_such_name": 1}"#);
            let refused = sent.send();
            let is_named = refused.text().contains("no_such_name");
            assert!([400, 422].contains(&refused.status) && is_named, "{method} {path}: {}", refused.text());
            bodies += 1;
        }
    }
    assert!(bodies > 10, "{bodies}");
}

#[test]
fn rest_calls_accept_or_explain_what_other_programs_send() {
    let cluster = Cluster::start(1, 0, &[]);
    let post = |path: &str, media: &str, body: &str| ask(&cluster, "POST", path).body(media, body).send();
    let types = ["application/yaml", "application/x-yaml", "text/yaml", "text/x-yaml; charset=utf-8"];
    for media in types {
        let made = post("/v1/jobs?hold=True", media, "name: fit\ntasks: {a: {run: 'true'}}\n");
        assert_eq!(made.status, 201, "{media}: {}", made.text());
    }
    let cancelled = post("/v1/jobs/cancel", "application/json", r#"{"ids": [1.0, 2, "3"]}"#).json();
    let changed: Vec<&Value> =
        cancelled["results"].as_array().expect("results").iter().map(|result| &result["changed"]).collect();
    assert_eq!(changed, [1, 1, 1], "{cancelled}");

    let get = |path: &str| ask(&cluster, "GET", path).send();
    let json = |path: &str, body: &str| post(path, "application/json", body);
    let script = "#!/bin/sh\n#MUSTER --gpus 1\ntrue\n";
    for (refused, status, detail, hint) in [
        (get("/v1/jobs?limit=5000"), 400, "limit: 5000 is not valid; a page has 1 to 1000 entries", ""),
        (get("/v1/cost?before=7"), 400, "only a report by job with a month has pages: remove `before`", ""),
        (get("/v1/jobs/1.0"), 400, "\"1.0\" is not a job ID; write a number, for example 1", ""),
        (post("/v1/jobs/1.0/cancel", "", ""), 404, "job 1 has no task \"0\"", "for the whole job, write 1"),
        (
            json("/v1/jobs/cancel", r#"{"state": "held"}"#),
            400,
            "state: \"held\" is not a list",
            "write [\"held\"]",
        ),
        (post("/v1/jobs", "application/yaml", script), 422, "a job file is a table", "put its text into"),
        (json("/v1/jobs", script), 400, "the body is not JSON", "put its text into"),
    ] {
        let problem = refused.json();
        let [found, next] = ["detail", "hint"].map(|field| problem[field].as_str().unwrap_or_default());
        assert!(refused.status == status && found.contains(detail) && next.contains(hint), "{problem}");
    }
    let number = json("/v1/jobs", r#"{"tasks": {"a": {"run": 5}}}"#).json();
    assert_eq!(number["errors"][0]["field"], "tasks.a.run", "{number}");
}

/// What in `value` its schema does not allow: fields that are not declared, and other types.
fn differences(document: &Value, schema: &Value, value: &Value, path: &str) -> Vec<String> {
    if let Some(reference) = schema["$ref"].as_str() {
        let target = document.pointer(reference.trim_start_matches('#')).expect(reference);
        return differences(document, target, value, path);
    }
    if let Some(alternatives) = schema["anyOf"].as_array() {
        let each = alternatives.iter().map(|schema| differences(document, schema, value, path));
        return each.min_by_key(Vec::len).unwrap_or_default();
    }
    let kind = match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    };
    let allows = |wanted: &Value| wanted == kind || (wanted == "number" && kind == "integer");
    let is_allowed = match &schema["type"] {
        Value::Null => true,
        Value::Array(kinds) => kinds.iter().any(allows),
        one => allows(one),
    };
    match value {
        _ if !is_allowed => vec![format!("{path} is {value}")],
        Value::Object(fields) => {
            let field = |(name, value): (&String, &Value)| {
                let path = format!("{path}.{name}");
                match (schema["properties"].get(name), &schema["additionalProperties"]) {
                    (Some(schema), _) => differences(document, schema, value, &path),
                    (None, Value::Bool(true)) => Vec::new(),
                    (None, Value::Null) => vec![format!("{path} is not declared")],
                    (None, schema) => differences(document, schema, value, &path),
                }
            };
            fields.iter().flat_map(field).collect()
        }
        Value::Array(items) => {
            let item = |item| differences(document, &schema["items"], item, path);
            items.iter().flat_map(item).collect()
        }
        _ => Vec::new(),
    }
}

/// A generated client does not see what its document lacks, such as the position of the next page.
#[test]
fn rest_documents_have_only_declared_fields() {
    let cluster = Cluster::start(1, 1, &["--gpus", "1xH100-80GB", "--notice-sources", ""]);
    let fit = json!({
        "run": "echo 0.5 > $MUSTER_OUTPUT_DIR/loss.txt",
        "array": "0-1",
        "outputs": { "loss": { "path": "loss.txt" } },
    });
    let job = json!({ "name": "fit", "labels": { "team": "a" }, "tasks": { "fit": fit } });
    assert_eq!(submit(&cluster, &job).status, 201);
    assert_eq!(cluster.finished(1, SOON)["state"], "succeeded", "{}", cluster.logs());
    let worker = ask(&cluster, "GET", "/v1/workers/w1").send().json();
    let text = |value: &Value| value.as_str().expect("a text").to_owned();
    let (pool, uuid) = (text(&worker["pool"]), text(&worker["gpus"][0]["uuid"]));

    let route = json!({ "name": "chat", "tiers": [{ "service": "small" }] }).to_string();
    assert_eq!(ask(&cluster, "POST", "/v1/routes").body("application/json", &route).send().status, 200);
    assert_eq!(ask(&cluster, "POST", "/v1/keys/app").send().status, 200);

    let stored = json!({ "name": pool, "tasks": { "a": { "run": "true" } } }).to_string();
    let put = ask(&cluster, "POST", "/v1/definitions").body("application/json", &stored).send();
    assert!(put.status < 300, "{}", put.text());

    let served = json!({ "name": pool, "tasks": { "serve": { "run": "sleep 600", "service": {} } } });
    assert_eq!(submit(&cluster, &served).status, 201);

    let document = ask(&cluster, "GET", "/openapi.json").send().json();
    let mut pages = 0;
    for (method, path, operation) in calls(&document) {
        let schema = &operation["responses"]["200"]["content"]["application/json"]["schema"];
        if method != "GET" || schema.is_null() {
            continue;
        }
        let path = path.replace("routes/{name}", "routes/chat");
        let path = path.replace("jobs/{id}", "jobs/1").replace("workers/{id}", "workers/w1");
        let path = path.replace("{task}", "fit").replace("{name}", &pool).replace("{uuid}", &uuid);
        let parameters = operation["parameters"].as_array().into_iter().flatten();
        let names: Vec<&str> = parameters.filter_map(|parameter| parameter["name"].as_str()).collect();
        let query = match names.as_slice() {
            ["job"] => "?job=1",
            _ if path == "/v1/can-i" => "?verb=submit",
            _ if path == "/v1/comparison" => "?id=1",
            _ if path.starts_with("/v1/routes") || path.starts_with("/v1/services") => "",
            ["name", "namespace"] if !path.starts_with("/v1/definitions") => "?name=1.fit%5B0%5D.loss",
            names if names.contains(&"limit") => "?limit=1",
            _ => "",
        };
        // The leader has no signals in its first moments.
        let answer = until(&path, SOON, || {
            let answer = ask(&cluster, "GET", &format!("{path}{query}")).send();
            if answer.status == 200 { Ok(answer.json()) } else { Err(answer.text()) }
        });
        pages += usize::from(!answer["next"].is_null());
        assert_eq!(differences(&document, schema, &answer, &path), Vec::<String>::new());
    }
    assert!(pages >= 2, "the indices and outputs have two pages");
}
