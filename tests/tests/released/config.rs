//! Configuration: every released key, environment variable and option of the daemons is still accepted.

use crate::change::{BreakingChange, assert_none};
use crate::program::Program;
use crate::release::Release;
use muster_tests::Ran;
use toml::{Table, Value};

const KEY_HINT: &str =
    "accept the released key, variable and option again, as aliases if their names changed";
const WARNING_HINT: &str = "list the variable among those that a daemon does not warn about";

/// One row of `config-keys.txt`.
struct Setting {
    daemon: String,
    key: String,
    variable: String,
    option: String,
    example: Table,
}

/// A key of the example with its value as text.
struct Given {
    section: String,
    key: String,
    text: String,
}

/// Where a daemon reads a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    File,
    Environment,
    Options,
}

/// All settings of a released commit.
fn settings(release: &Release) -> Vec<Setting> {
    let files = release.path("config").display().to_string();
    let rows = release.rows::<5>("config-keys.txt");
    let setting = |[daemon, key, variable, option, example]: [String; 5]| {
        let text = example.replace("; ", "\n").replace("{files}", &files);
        let example = toml::from_str(&text).unwrap_or_else(|error| panic!("example of {key}: {error}"));
        Setting { daemon, key, variable, option, example }
    };
    rows.into_iter().map(setting).collect()
}

impl Setting {
    fn given(&self) -> Vec<Given> {
        let sections = self.example.iter().filter_map(|(section, keys)| Some((section, keys.as_table()?)));
        let keys =
            sections.flat_map(|(section, keys)| keys.iter().map(move |(key, value)| (section, key, value)));
        keys.map(|(section, key, value)| Given {
            section: section.clone(),
            key: key.clone(),
            text: text(value),
        })
        .collect()
    }

    /// Whether this row is about a key of an example.
    fn is(&self, daemon: &str, given: &Given) -> bool {
        self.daemon == daemon && self.key == format!("{}.{}", given.section, given.key)
    }
}

/// A value as in an environment variable or option.
fn text(value: &Value) -> String {
    let joined = |texts: Vec<String>| texts.join(",");
    match value {
        Value::String(text) => text.clone(),
        Value::Array(values) => joined(values.iter().map(text).collect()),
        Value::Table(pairs) => {
            joined(pairs.iter().map(|(key, value)| format!("{key}={}", text(value))).collect())
        }
        other => other.to_string(),
    }
}

/// A configuration with the required keys of each daemon and those of `example`.
fn file(daemon: &str, example: &Table) -> String {
    let required = match daemon {
        "coordinator" => "coordinator.data_dir = \"data\"",
        "gateway" => "",
        _ => "worker.data_dir = \"data\"\nworker.join = [\"127.0.0.1:7070\"]",
    };
    let mut file: Table = toml::from_str(required).expect("TOML");
    for (section, keys) in example {
        if let (Some(Value::Table(known)), Value::Table(keys)) = (file.get_mut(section), keys) {
            for (key, value) in keys {
                known.insert(key.clone(), value.clone());
            }
        } else {
            file.insert(section.clone(), keys.clone());
        }
    }
    toml::to_string(&file).expect("TOML")
}

/// Checks a configuration without starting the daemon.
fn check(
    program: &Program,
    daemon: &str,
    file: &str,
    options: &[String],
    variables: &[(String, String)],
) -> Ran {
    std::fs::write(program.dir.path().join("muster.toml"), file).expect("write the configuration");
    let mut args = [daemon, "--check-config", "--config", "muster.toml"].map(str::to_owned).to_vec();
    args.extend_from_slice(options);
    let mut environment = vec![("SCALER_SECRET".to_owned(), "a-secret-for-tests-only".to_owned())];
    environment.extend_from_slice(variables);
    program.run(&args, &environment)
}

/// Gives the example of a setting in one place. `None` if the released version has no such place for it.
fn give(program: &Program, all: &[Setting], setting: &Setting, place: Place) -> Option<Ran> {
    let daemon = setting.daemon.as_str();
    if place == Place::File {
        return Some(check(program, daemon, &file(daemon, &setting.example), &[], &[]));
    }
    let absent = match place {
        Place::Options => setting.option == "-",
        _ => setting.variable == "-",
    };
    if absent {
        return None;
    }
    let (mut options, mut variables) = (Vec::new(), Vec::new());
    for given in setting.given() {
        let known = all.iter().find(|known| known.is(daemon, &given));
        let known = known.unwrap_or_else(|| panic!("no row for {}.{}", given.section, given.key));
        match known.option.as_str() {
            option if place == Place::Options && option.ends_with('=') => {
                options.push(format!("{option}{}", given.text));
            }
            option if place == Place::Options && option != "-" => options.push(option.to_owned()),
            _ => variables.push((known.variable.clone(), given.text)),
        }
    }
    Some(check(program, daemon, &file(daemon, &Table::new()), &options, &variables))
}

/// The breaking change if the setting is refused or unknown. `None` if it is still accepted.
fn judge(setting: &Setting, place: Place, ran: &Ran) -> Option<BreakingChange> {
    let name = match place {
        Place::File => format!("{} key {}", setting.daemon, setting.key),
        Place::Environment => format!("{} variable {}", setting.daemon, setting.variable),
        Place::Options => format!("{} option {}", setting.daemon, setting.option),
    };
    let line = ran.stderr.lines().next().unwrap_or_default();
    if ran.code != Some(0) {
        return Some(BreakingChange::new(name, format!("not accepted: {line}"), KEY_HINT));
    }
    // A daemon names a variable only to warn about it.
    let warned = place == Place::Environment && ran.stderr.contains(&setting.variable);
    warned.then(|| BreakingChange::new(name, format!("no longer a setting: {line}"), KEY_HINT))
}

#[test]
fn configuration_of_the_last_release_is_still_accepted() {
    let program = Program::new();
    let release = Release::last();
    let all = settings(&release);
    let mut changes = Vec::new();
    for setting in &all {
        for place in [Place::File, Place::Environment, Place::Options] {
            let ran = give(&program, &all, setting, place);
            changes.extend(ran.and_then(|ran| judge(setting, place, &ran)));
        }
    }
    assert_none(&release.commit, &changes);
}

#[test]
fn environment_variables_of_other_programs_cause_no_warning() {
    let program = Program::new();
    let release = Release::last();
    let mut changes = Vec::new();
    let rows = release.rows::<2>("environment.txt");
    for [variable, _] in rows.iter().filter(|[_, uses]| uses.split(',').any(|known| known == "ignored")) {
        for daemon in ["coordinator", "worker"] {
            let set = [(variable.clone(), String::new())];
            let ran = check(&program, daemon, &file(daemon, &Table::new()), &[], &set);
            if ran.code != Some(0) || ran.stderr.contains(variable) {
                let change = format!("{daemon} complains: {}", ran.stderr.trim());
                changes.push(BreakingChange::new(variable, change, WARNING_HINT));
            }
        }
    }
    assert_none(&release.commit, &changes);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn setting() -> Setting {
        let example =
            toml::from_str("worker.labels = { zone = \"eu1\" }\nworker.env = [\"A\", \"B\"]").expect("TOML");
        let [daemon, key, variable, option] =
            ["worker", "worker.labels", "MUSTER_WORKER_LABELS", "--label="].map(str::to_owned);
        Setting { daemon, key, variable, option, example }
    }

    fn judged(place: Place, code: i32, stderr: &str) -> Option<String> {
        let ran = Ran { code: Some(code), stdout: String::new(), stderr: stderr.to_owned() };
        judge(&setting(), place, &ran).map(|change| format!("{}: {}", change.name, change.change))
    }

    #[test]
    fn example_is_text_in_variables_and_options() {
        let texts: Vec<String> = setting().given().into_iter().map(|given| given.text).collect();
        assert_eq!(texts, ["zone=eu1", "A,B"]);
        let file: Table = toml::from_str(&file("worker", &setting().example)).expect("TOML");
        assert_eq!(file["worker"].as_table().map(Table::len), Some(4));
    }

    #[test]
    fn setting_that_is_missing_is_reported_with_its_place() {
        assert_eq!(judged(Place::File, 0, "the configuration is sound\n"), None);
        assert_eq!(
            judged(Place::File, 1, "error: muster.toml:3: unknown field `labels`\n").as_deref(),
            Some("worker key worker.labels: not accepted: error: muster.toml:3: unknown field `labels`")
        );
        assert_eq!(
            judged(Place::Options, 2, "error: unexpected argument\n").as_deref(),
            Some("worker option --label=: not accepted: error: unexpected argument")
        );
        assert_eq!(
            judged(Place::Environment, 0, "warning: MUSTER_WORKER_LABELS is no setting\n").as_deref(),
            Some(
                "worker variable MUSTER_WORKER_LABELS: no longer a setting: warning: MUSTER_WORKER_LABELS is no setting"
            )
        );
    }
}
