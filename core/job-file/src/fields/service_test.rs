//! Tests of the fields `service` and `deploy`.

use crate::{Format, load, with_params};
use muster_model::jobs::job_spec::JobSpec;
use muster_model::jobs::retry::RetryPolicy;
use muster_model::services::service::{Canary, ServiceSpec, Strategy};

fn spec(text: &str) -> Result<JobSpec, String> {
    let loaded = load(text.as_bytes(), Format::Yaml, "digits.yaml", &[] as &[&str]);
    loaded.map(|(_, checked)| checked.spec).map_err(|errors| {
        let error = errors.first();
        let (field, hint) = (error.field.clone().unwrap_or_default(), error.hint.clone().unwrap_or_default());
        format!("{field}: {}; {hint}", error.message)
    })
}

fn service(fields: &str) -> Result<ServiceSpec, String> {
    let spec = spec(&format!("tasks: {{s: {{run: x, {fields}}}}}"))?;
    Ok(spec.commons[0].service().cloned().expect("a service"))
}

#[test]
fn service_has_defaults() {
    let ServiceSpec { name, listening, scaling, traffic, rollout, .. } = service("service: {}").unwrap();
    assert_eq!((name.as_str(), listening.port, listening.drain_ms), ("digits", None, 30_000));
    assert_eq!((scaling.min, scaling.max, scaling.in_flight_milli), (1, 1, None));
    assert_eq!((traffic.hold_ms, rollout.deadline_ms), (600_000, 1_200_000));
    assert_eq!(rollout.strategy, Strategy::Rolling { surge: 1, unavailable: 0 });

    let found = service("service: {replicas: {min: 0, max: 8}}, deploy: {shadow: {for: 1m}}").unwrap();
    assert_eq!(found.scaling.in_flight_milli, Some(4_000));
    let shadow = Canary { weight: 100, for_ms: 60_000, min_requests: 20, is_shadow: true };
    assert_eq!(found.rollout.canary, Some(shadow));
    assert_eq!(service("service: {replicas: 3, auth: none}").unwrap().scaling.max, 3);
}

#[test]
fn service_ignores_defaults_that_make_no_sense() {
    let text = "defaults: {retry: {attempts: 3}, timeout: 1h, cache: true, container: {image: x}}
tasks: {s: {run: x, service: {}}}";
    let common = spec(text).unwrap().commons.remove(0);
    assert!(common.timeout_ms.is_none() && !common.reuse.is_cached);
    assert_eq!(common.retry.attempts, RetryPolicy::default().attempts);
}

#[test]
fn service_name_follows_the_parameters() {
    let old =
        spec("params: {stage: test}\ntasks: {s: {run: x, service: {name: 'm-{{ params.stage }}'}}}").unwrap();
    let new = with_params(&old, &["stage=prod".to_owned()]).unwrap();
    assert_eq!([old, new].map(|spec| spec.commons[0].service().unwrap().name.clone()), ["m-test", "m-prod"]);
}

#[test]
fn service_errors_name_the_field_and_the_next_step() {
    for (fields, expected) in [
        (
            "service: {}, array: 0-3",
            "tasks.s.array: a task with `service` cannot have `array`; write service",
        ),
        ("service: {}, timeout: 1h", "`service.timeout` limits a request"),
        ("service: {}, retry: {attempts: 2}", "cannot have `retry`"),
        ("service: {}, outputs: {a: {path: a}}", "cannot have `outputs`"),
        ("service: null", "tasks.s.service: `service` is empty; write service: {}"),
        ("service: {}, deploy: {canary: null}", "`canary` is empty"),
        ("deploy: {}", "but no `service`"),
        ("service: {canary: {weight: 10}}", "belongs below `deploy`"),
        ("service: {name: My.Model}", "invalid service name \"My.Model\""),
        ("service: {name: 'a{{ job.id }}'}", "is not known yet"),
        ("service: {replicas: {min: 3, max: 2}}", "`min` is 3, which is above `max` (2)"),
        ("service: {replicas: 0}", "`replicas` is 0"),
        ("service: {health: {path: health}}", "does not begin with /"),
        ("service: {health: {every: 1ms}}", "`every` is 1ms; write a time from 50ms to 7d"),
        ("service: {scale: {gpu: 70}}", "has no GPUs"),
        ("service: {scale: {schedule: [{cron: x, for: 1h, min: 1}]}}", "scale.schedule[0]"),
        ("service: {hosts: ['http://a']}", "invalid host"),
        ("service: {capture: {share: 5, publish: a}}", "`share` is 5; write a number"),
        ("service: {capture: {publish: 'a@b'}}", "invalid collection name"),
        ("service: {capture: {publish: a, every: 1ms}}", "`every` is 1ms"),
        (
            "service: {auth: none, protocol: tcp, gateway_port: 9000, capture: {publish: a}}",
            "cannot have `capture`",
        ),
        ("service: {protocol: tcp, gateway_port: 9000}", "needs `auth: none`"),
        ("service: {auth: key, protocol: tcp, gateway_port: 9000}", "needs `auth: none`"),
        ("service: {paths: []}", "has 0 paths"),
        ("service: {paths: [predict]}", "invalid path"),
        ("service: {paths: ['/v1/*/x']}", "invalid path"),
        ("service: {auth: none, protocol: tcp, gateway_port: 9000, paths: [/a]}", "cannot have `paths`"),
        ("service: {auth: none, protocol: tcp}", "add gateway_port"),
        (
            "service: {auth: none, protocol: tcp, gateway_port: 9000}, deploy: {shadow: {}}",
            "cannot be copied",
        ),
        ("service: {}, deploy: {surge: 0}", "both 0"),
        ("service: {}, deploy: {canary: {weight: 0.1}}", "whole percent"),
        ("service: {}, deploy: {stop_if: 'error_rate > 5'}", "write 0.05 for 5 %"),
        ("service: {}, deploy: {stop_if: 'false', canary: {stop_if: 'false'}}", "twice"),
        ("service: {down_after: 1m}", "service: {scale: {down_after: …}}"),
        ("service: {replicas: {max: 2, down_after: 1m}}", "service: {scale: {down_after: …}}"),
        ("service: {}, deploy: {canary: {weight: 101}}", "`weight` is 101"),
        ("service: {}, deploy: {canary: {stop_if: 'p96 > 1'}}", "deploy.canary.stop_if"),
    ] {
        let error = service(fields).expect_err(fields);
        assert!(error.contains(expected), "{fields}: {error}");
    }
    let text = "tasks: {a: {run: x, array: 0-1, outputs: {m: {path: m}}}, s: {run: x, inputs: {m: a.m}, service: {}}}";
    assert!(spec(text).unwrap_err().contains("cannot read the outputs of an array"));
}

#[test]
fn service_warns_of_a_port_outside_of_the_default_range() {
    for (port, is_warned) in [(22, true), (9_000, false), (9_999, false), (10_000, true)] {
        let text = format!("tasks: {{s: {{run: x, service: {{gateway_port: {port}}}}}}}");
        let (_, checked) = load(text.as_bytes(), Format::Yaml, "digits.yaml", &[] as &[&str]).expect("valid");
        assert_eq!(checked.warnings.iter().any(|it| it.field.ends_with("gateway_port")), is_warned, "{port}");
    }
}

#[test]
fn service_needs_a_key_unless_it_states_auth_none() {
    for (fields, expected) in
        [("", (true, false)), ("auth: key", (true, false)), ("auth: none", (false, true))]
    {
        let found = service(&format!("service: {{{fields}}}")).unwrap();
        assert_eq!((found.traffic.needs_key, found.is_stated_open), expected, "{fields}");
    }
}
