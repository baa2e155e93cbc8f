//! Tests of `search` in job files.

use crate::{Format, load};

/// The values of `x` in all trials, or the first error.
fn values(fields: &str) -> Result<Vec<String>, String> {
    let text =
        format!("tasks: {{t: {{run: 'f {{{{ matrix.x }}}}', search: {{metric: m, goal: min, {fields}}}}}}}");
    let loaded = load(text.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str]);
    let spec = loaded.map_err(|errors| errors.first().message.clone())?.1.spec;
    assert!(spec.is_sound());
    let array = spec.tasks[0].array().unwrap();
    Ok((0..array.count).map(|i| array.value(i)["x"].plain()).collect())
}

#[test]
fn search_samples_evenly_and_by_its_seed() {
    let with = |seed: u32| {
        values(&format!("trials: 64, seed: {seed}, params: {{x: {{log: [1e-5, 1e-1]}}}}")).unwrap()
    };
    assert!(with(1) == with(1) && with(1) != with(2));
    assert_eq!(with(1).iter().filter(|it| it.parse::<f64>().unwrap() < 1e-4).count(), 16);
    assert_eq!(values("trials: 10000, params: {x: {range: [0, 1]}}").unwrap().len(), 10_000);
    assert_eq!(values("params: [{x: 3.10}, {x: b}]").unwrap(), ["3.10", "b"]);
}

#[test]
fn search_refuses_unusable_parameters() {
    for (fields, error) in [
        ("trials: 2, params: {x: {range: [1, 1]}}", "is empty"),
        ("trials: 2, params: {x: {log: [0, 1]}}", "above 0"),
        ("trials: 2, params: {x: []}", "no values"),
        ("trials: 2, params: {z: [1]}", "matrix.x"),
        ("trials: 10001, params: {x: [1]}", "1 to 10000"),
        ("params: [{x: 1}, {z: 1}]", "combination 1"),
    ] {
        assert!(values(fields).unwrap_err().contains(error), "{fields}");
    }
}

#[test]
fn search_warns_of_more_trials_than_combinations() {
    for (trials, warns) in [(6, false), (7, true)] {
        let search = format!(
            "{{metric: m, goal: min, trials: {trials}, params: {{x: [1, 2, 2], z: {{int: [1, 3]}}}}}}"
        );
        let text =
            format!("tasks: {{t: {{run: 'f {{{{ matrix.x }}}} {{{{ matrix.z }}}}', search: {search}}}}}");
        let checked = load(text.as_bytes(), Format::Yaml, "x.yaml", &[] as &[&str]).unwrap().1;
        assert_eq!(checked.warnings.iter().any(|it| it.message.contains("the 6 combinations")), warns);
    }
}
