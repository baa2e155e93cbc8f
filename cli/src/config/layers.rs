//! Merges the file, the environment and the flags into one strict struct.
//!
//! All three become one TOML table first: flags override the environment, which overrides the file.

use super::faults;
use super::flags::{Flags, Settings};
use super::setting::{Kind, Setting};
use muster_client::failure::Failure;
use muster_model::values::text_file::{self, InvalidText};
use std::path::Path;
use toml::{Table, Value};

/// Variables that are not settings of a daemon. They cause no warning.
const OTHERS: [&str; 10] = [
    "MUSTER_CONFIG_DIR",
    "MUSTER_CONTEXT",
    "MUSTER_ADDRESS",
    "MUSTER_TOKEN",
    "MUSTER_ID_TOKEN",
    "MUSTER_LOG",
    "MUSTER_TARGET",
    // Set for Slurm jobs that start a worker.
    "MUSTER_POOL",
    muster_failpoint::VARIABLE,
    muster_failpoint::ONCE,
];

/// Tables with keys that have no flags.
const FILE_TABLES: [&str; 5] = ["check", "pool", "quota", "autoscale", "oidc"];
const FILE_HINT: &str = "check the corrected file with `muster coordinator --config FILE --check-config`";

/// The merged settings, and warnings about them.
#[derive(Debug)]
pub struct Merged<T> {
    pub settings: T,
    /// The same settings as a table, without those that are not set.
    pub table: Table,
    pub warnings: Vec<String>,
}

/// Maximum number of errors that are reported for a file.
const FAULTS_MAX: usize = 20;

/// Merges the three layers.
///
/// # Errors
/// The file cannot be read, a key is unknown, or a value has the wrong type. Each message names the
/// place.
pub fn merge<T: Settings>(
    file: Option<&Path>,
    flags: &Flags<T>,
    environment: impl Iterator<Item = (String, String)>,
) -> Result<Merged<T>, Failure> {
    let (merged, faults) = merge_valid(file, flags, environment)?;
    faults::all(faults)?;
    Ok(merged)
}

/// Merges the valid settings of the three layers, and returns the errors in the others, so that the
/// valid ones can be checked too.
///
/// # Errors
/// The file cannot be read, or has errors without which no settings remain.
pub fn merge_valid<T: Settings>(
    file: Option<&Path>,
    flags: &Flags<T>,
    environment: impl Iterator<Item = (String, String)>,
) -> Result<(Merged<T>, Vec<Failure>), Failure> {
    let (mut table, mut faults) = match file {
        Some(path) => read::<T>(path)?,
        None => (Table::new(), Vec::new()),
    };
    let mut environment: Vec<(String, String)> =
        environment.filter(|(name, _)| name.starts_with("MUSTER_")).collect();
    environment.sort();
    let mut warnings = Vec::new();
    // Inside a task, variables such as MUSTER_WORKER describe the task and are not settings.
    let in_task = ["MUSTER_JOB_ID", "MUSTER_ATTEMPT", "MUSTER_FENCING_TOKEN"]
        .iter()
        .all(|name| environment.iter().any(|(known, _)| known == name));
    for (name, text) in &environment {
        match T::all().find(|setting| setting.variable() == *name) {
            Some(setting) => {
                faults.extend(put(&mut table, setting, std::slice::from_ref(text), name).err());
            }
            None if in_task || OTHERS.contains(&name.as_str()) => {}
            None => warnings.push(unknown::<T>(name)),
        }
    }
    for (setting, texts) in &flags.given {
        let flag = setting.flag.split(' ').next().unwrap_or_default();
        faults.extend(put(&mut table, setting, texts, flag).err());
    }
    // `--print-config` prints the header of the section also without certificates.
    if table.get("tls").and_then(Value::as_table).is_some_and(Table::is_empty) {
        table.remove("tls");
    }
    if let Some(fault) = faults::incomplete_tls(&table) {
        table.remove("tls");
        faults.push(fault);
    }
    match Value::Table(table.clone()).try_into::<T>() {
        Ok(settings) => Ok((Merged { settings, table, warnings }, faults)),
        Err(error) => {
            let near = nearest_key(error.message()).map(|near| format!("did you mean `{near}`? "));
            let hint =
                format!("{}`muster {} --help` describes the settings", near.unwrap_or_default(), T::COMMAND);
            Err(faults::with(faults, Failure::new("BAD_CONFIG", describe(&error, "")).hint(hint)))
        }
    }
}

/// Parses the file on its own, because errors have line numbers only then. Returns the valid keys, and
/// the errors in the others.
fn read<T: Settings>(path: &Path) -> Result<(Table, Vec<Failure>), Failure> {
    let bytes = std::fs::read(path).map_err(|error| Failure::io("read", path, &error))?;
    let decoded = text_file::decode(&bytes).map_err(|InvalidText { line, encoding }| {
        Failure::new("BAD_CONFIG", format!("{}:{line}: this line is not {encoding}", path.display()))
            .hint("save the file as UTF-8")
    })?;
    let mut text = decoded.into_owned();
    other_daemon::<T>(path, &text)?;
    let mut faults = Vec::new();
    // The removed keys, each with the line of its table.
    let mut removed: Vec<(usize, String)> = Vec::new();
    // Flags and variables can complete this section, so its missing keys are found after the merge.
    let mut tls = None;
    loop {
        let Err(error) = toml::from_str::<T>(&text) else { break };
        let fault = located::<T>(path, &text, &error);
        let table = error.span().map(|span| header_of(&text, span.start));
        // A table may lack a required key only because its line was removed.
        let missing = error.message().strip_prefix("missing field `").and_then(|text| text.strip_suffix('`'));
        let is_consequence =
            missing.is_some_and(|key| removed.iter().any(|(at, name)| Some(*at) == table && name == key));
        if missing.is_some() && !is_consequence && tls.is_none() && key_of(&error).as_deref() == Some("tls") {
            let header = text.lines().position(|line| line.trim_start().starts_with("[tls]"));
            let section = toml::from_str::<Table>(&text).ok().and_then(|mut table| table.remove("tls"));
            if let (Some(header), Some(section)) = (header, section) {
                text = without_table(&text, header);
                tls = Some(section);
                continue;
            }
        }
        // The line or table is removed to find further errors.
        let rest = match table {
            Some(at) if is_consequence => Some(without_table(&text, at)),
            _ => without_lines(&text, &error),
        };
        match rest.filter(|rest| *rest != text && toml::from_str::<Table>(rest).is_ok()) {
            Some(rest) if faults.len() < FAULTS_MAX => {
                text = rest;
                if !is_consequence {
                    removed.extend(table.zip(meant_key(&error)));
                    faults.push(fault);
                }
            }
            _ if is_consequence => {
                faults::all(faults)?;
                return Err(fault);
            }
            _ => return Err(faults::with(faults, fault)),
        }
    }
    let mut table = toml::from_str::<Table>(&text).map_err(|error| located::<T>(path, &text, &error))?;
    table.extend(tls.map(|section| ("tls".to_owned(), section)));
    Ok((table, faults))
}

/// Checks which daemon the file is for, because each of its sections would be an unknown field.
///
/// # Errors
/// The file configures the other daemon.
fn other_daemon<T: Settings>(path: &Path, text: &str) -> Result<(), Failure> {
    let own = T::COMMAND;
    let other = if own == "worker" { "coordinator" } else { "worker" };
    let is_other = |table: Table| table.contains_key(other) && !table.contains_key(own);
    if !toml::from_str::<Table>(text).is_ok_and(is_other) {
        return Ok(());
    }
    let is_of_other = |line: &str| line.trim_start_matches(['[', ' ', '\t']).starts_with(other);
    let line = text.lines().position(is_of_other).map_or(1, |before| before + 1);
    let path = path.display();
    let message = format!("{path}:{line}: this file configures a {other}, not a {own}");
    Err(Failure::new("BAD_CONFIG", message).hint(format!("use `muster {other} --config {path}`")))
}

/// The number of the line with the header of the table around byte `at`, from 0.
fn header_of(text: &str, at: usize) -> usize {
    let line = text.get(..at).unwrap_or_default().matches('\n').count();
    let above = text.lines().enumerate().take(line + 1);
    above.filter(|(_, line)| line.trim_start().starts_with('[')).last().map_or(0, |(number, _)| number)
}

/// The text with empty lines instead of the table whose header is in line `header`, and instead of the
/// tables in it.
fn without_table(text: &str, header: usize) -> String {
    let name = |line: &str| {
        let name = line.trim().trim_start_matches('[').split(']').next().unwrap_or_default();
        name.trim().to_owned()
    };
    let (mut rest, mut inner, mut is_inside) = (String::with_capacity(text.len()), String::new(), false);
    for (number, line) in text.split_inclusive('\n').enumerate() {
        if number == header {
            inner = format!("{}.", name(line));
            is_inside = true;
        } else if line.trim_start().starts_with('[') && !name(line).starts_with(&inner) {
            is_inside = false;
        }
        rest.push_str(if is_inside { &line[line.trim_end_matches('\n').len()..] } else { line });
    }
    rest
}

/// The text with blanks instead of the lines with the error. `None` if other lines depend on them.
fn without_lines(text: &str, error: &toml::de::Error) -> Option<String> {
    let span = error.span().filter(|_| !error.message().starts_with("missing field"))?;
    let start = text.get(..span.start)?.rfind('\n').map_or(0, |at| at + 1);
    let end = text.get(span.end..)?.find('\n').map_or(text.len(), |at| span.end + at);
    let lines = text.get(start..end)?;
    if lines.trim_start().starts_with('[') || lines.trim().is_empty() {
        return None;
    }
    let blank: String = lines.chars().map(|c| if c == '\n' { c } else { ' ' }).collect();
    Some(format!("{}{blank}{}", &text[..start], &text[end..]))
}

/// The failure for an error in the file, with its line and a hint.
fn located<T: Settings>(path: &Path, text: &str, error: &toml::de::Error) -> Failure {
    let line = error.span().map_or(1, |span| text[..span.start.min(text.len())].matches('\n').count() + 1);
    if let Some(found) =
        u32::try_from(line).ok().and_then(|line| muster_job_file::Lookalike::in_line(text, line))
    {
        let message = format!("{}:{line}: {}", path.display(), found.message());
        return Failure::new("BAD_CONFIG", message).hint(found.hint());
    }
    let above = || text.lines().take(line).filter_map(|line| line.trim().strip_prefix('['));
    let in_file_only = |header: &str| {
        FILE_TABLES.iter().any(|table| header.trim_start_matches('[').trim().starts_with(table))
    };
    let hint = if above().last().is_some_and(in_file_only) {
        FILE_HINT.replace("coordinator", T::COMMAND)
    } else {
        format!("`muster {} --help` describes the settings", T::COMMAND)
    };
    let hint = match nearest_key(error.message()) {
        Some(near) => format!("did you mean `{near}`? {hint}"),
        None => hint,
    };
    let found = error.span().and_then(|span| text.get(span)).unwrap_or_default();
    let message = format!("{}:{line}: {}", path.display(), describe(error, found));
    Failure::new("BAD_CONFIG", message).hint(hint)
}

/// Whether the value of this key is a program with its arguments.
fn is_command(key: &str) -> bool {
    matches!(key, "repair.reset" | "repair.reboot" | "check.run")
}

/// A command that is written as one text, as a list. Quotes and operators need a shell.
fn words(found: &str) -> String {
    let text = found.trim_matches(['"', '\'']);
    if text.contains(['"', '\'', '\\', '|', '&', ';', '<', '>', '$']) {
        return format!(r#"["sh", "-c", {found}]"#);
    }
    format!("{:?}", text.split_whitespace().collect::<Vec<_>>())
}

/// The message of an error, with the key of the wrong value and, for a wrong type, the correct form.
/// `found` is the value as written.
fn describe(error: &toml::de::Error, found: &str) -> String {
    let message = error.message().replacen("unknown variant ", "unknown value ", 1);
    // The message about an unknown key contains that key.
    let Some(key) = key_of(error).filter(|_| !message.starts_with("unknown field ")) else {
        return message;
    };
    let name = key.rsplit('.').next().unwrap_or_default();
    match message.strip_prefix("invalid type: ").and_then(|text| text.rsplit_once(", expected ")) {
        Some((_, "a sequence")) if FILE_TABLES.contains(&key.as_str()) => {
            format!("{key} must be a list of tables: begin each with [[{key}]], in double brackets")
        }
        Some((_, "a sequence")) if is_command(&key) => {
            format!("{key} must be a list: {name} = {}", words(found))
        }
        Some((_, "a sequence")) => format!("{key} must be a list: {name} = [{found}]"),
        Some((_, "a map")) => format!("{key} must be a table: {name} = {{ key = \"value\" }}"),
        Some((_, "a boolean")) => format!("{key} must be true or false, without quotes"),
        Some((what, "u16" | "u32" | "u64")) if what.starts_with("floating point ") => {
            format!("{key} must be a whole number")
        }
        Some((_, "f64" | "u16" | "u32" | "u64")) => format!("{key} must be a number, without quotes"),
        _ => format!("{key}: {message}"),
    }
}

/// The path of the key that an error is about, such as `worker.join`. `None` if the file is not
/// valid TOML.
fn key_of(error: &toml::de::Error) -> Option<String> {
    // The library only prints the path, and only for an error without the text of the file.
    let mut error = error.clone();
    error.set_input(None);
    let text = error.to_string();
    Some(text.lines().last()?.strip_prefix("in `")?.strip_suffix('`')?.to_owned())
}

/// The name of the key that an error is about, as it should be written.
fn meant_key(error: &toml::de::Error) -> Option<String> {
    if error.message().starts_with("unknown field ") {
        return nearest_key(error.message()).map(str::to_owned);
    }
    key_of(error).map(|key| key.rsplit('.').next().unwrap_or_default().to_owned())
}

/// The known key or value that is most similar to an unknown one, or contains it: `aws` means
/// `aws-asg`. The error message of serde contains the unknown name and all known ones, each in
/// backticks.
fn nearest_key(message: &str) -> Option<&str> {
    let names =
        message.strip_prefix("unknown field ").or_else(|| message.strip_prefix("unknown variant "))?;
    let mut names = names.split('`').skip(1).step_by(2);
    let unknown = names.next()?;
    let known: Vec<&str> = names.collect();
    let nearest = muster_model::values::nearest::nearest(unknown, known.iter().copied());
    nearest.or_else(|| known.into_iter().find(|name| unknown.len() > 2 && name.contains(unknown)))
}

/// Sets a setting to `texts`, which come from `source`, a variable or flag.
fn put(table: &mut Table, setting: &Setting, texts: &[String], source: &str) -> Result<(), Failure> {
    let value =
        value(setting.kind, texts).map_err(|why| Failure::new("BAD_CONFIG", format!("{source}: {why}")))?;
    let (section, key) = setting.path();
    let section = table.entry(section).or_insert_with(|| Value::Table(Table::new()));
    if let Value::Table(section) = section {
        section.insert(key.to_owned(), value);
    }
    Ok(())
}

/// The value of a setting from the text of a variable or flag.
///
/// # Errors
/// The text has another form.
pub fn value(kind: Kind, texts: &[String]) -> Result<Value, String> {
    let last = texts.last().map_or("", String::as_str);
    let split =
        || texts.iter().flat_map(|text| text.split(',')).map(str::trim).filter(|text| !text.is_empty());
    Ok(match kind {
        Kind::Text => Value::String(last.to_owned()),
        Kind::Number => match (last.parse(), last.parse::<f64>()) {
            (Ok(whole), _) => Value::Integer(whole),
            (_, Ok(number)) if number.is_finite() => Value::Float(number),
            _ => return Err(format!("`{last}` is not a number")),
        },
        Kind::Switch => Value::Boolean(match last {
            "true" | "1" => true,
            "false" | "0" | "" => false,
            _ => return Err(format!("`{last}` is neither true nor false")),
        }),
        Kind::List => Value::Array(split().map(|text| Value::String(text.to_owned())).collect()),
        Kind::Pairs => {
            let mut pairs = Table::new();
            for pair in split() {
                let (k, v) =
                    pair.split_once('=').ok_or_else(|| format!("`{pair}` does not have the form K=V"))?;
                pairs.insert(k.to_owned(), Value::String(v.to_owned()));
            }
            Value::Table(pairs)
        }
    })
}

fn unknown<T: Settings>(name: &str) -> String {
    let known: Vec<String> = T::all().map(Setting::variable).collect();
    match muster_model::values::nearest::nearest(name, known.iter().map(String::as_str)) {
        Some(near) => {
            format!("the environment variable {name} is not a setting of this daemon; did you mean {near}?")
        }
        None => format!("the environment variable {name} is not a setting of this daemon"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::setting::{Section, list, number, pairs, switch, text};
    use serde::Deserialize;
    use std::collections::BTreeMap;

    #[derive(Debug, Default, PartialEq, Deserialize)]
    #[serde(deny_unknown_fields, default)]
    struct File {
        worker: Worker,
    }
    #[derive(Debug, Default, PartialEq, Deserialize)]
    #[serde(deny_unknown_fields, default)]
    struct Worker {
        name: String,
        cpus: Option<u32>,
        spot: bool,
        join: Vec<String>,
        labels: BTreeMap<String, String>,
    }
    impl Settings for File {
        const COMMAND: &'static str = "worker";
        const SECTIONS: &'static [Section] = &[Section {
            heading: None,
            settings: &[
                text("worker.name", "--name NAME"),
                number("worker.cpus", "--cpus N"),
                switch("worker.spot", "--spot"),
                list("worker.join", "--join ADDR"),
                pairs("worker.labels", "--label K=V"),
            ],
        }];
    }

    fn env(pairs: &[(&str, &str)]) -> std::vec::IntoIter<(String, String)> {
        pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect::<Vec<_>>().into_iter()
    }

    #[test]
    fn setting_from_flag_overrides_environment_and_file() {
        let file = std::env::temp_dir().join(format!("muster-layers-{}.toml", std::process::id()));
        std::fs::write(&file, "[worker]\nname = \"file\"\ncpus = 1\nspot = true\n").unwrap();
        let flags = Flags::<File>::typed(&["--name", "flag", "--label", "zone=eu1", "--label", "a=b"]);
        let environment = env(&[
            ("MUSTER_WORKER_NAME", "env"),
            ("MUSTER_WORKER_CPUS", "2"),
            ("MUSTER_WORKER_JOIN", "a:1, b:2"),
        ]);
        let merged = merge(Some(&file), &flags, environment).unwrap();
        std::fs::remove_file(&file).unwrap();
        let labels = BTreeMap::from([("zone".into(), "eu1".into()), ("a".into(), "b".into())]);
        let worker = Worker {
            name: "flag".into(),
            cpus: Some(2),
            spot: true,
            join: vec!["a:1".into(), "b:2".into()],
            labels,
        };
        assert_eq!(merged.settings, File { worker });
        assert_eq!(merged.warnings, Vec::<String>::new());
    }

    #[test]
    fn unknown_variable_causes_a_warning_except_inside_a_task() {
        let warn =
            |pairs: &[(&str, &str)]| merge(None, &Flags::<File>::typed(&[]), env(pairs)).unwrap().warnings;
        assert_eq!(
            warn(&[("MUSTER_WORKER_NAM", "x"), ("MUSTER_TOKEN", "t"), ("HOME", "/")]),
            [
                "the environment variable MUSTER_WORKER_NAM is not a setting of this daemon; did you mean MUSTER_WORKER_NAME?"
            ]
        );
        let task = [
            ("MUSTER_JOB_ID", "1"),
            ("MUSTER_ATTEMPT", "1"),
            ("MUSTER_FENCING_TOKEN", "9"),
            ("MUSTER_WORKER", "w1"),
        ];
        assert!(warn(&task).is_empty());
    }

    #[test]
    fn invalid_setting_names_its_place() {
        let error =
            |pairs: &[(&str, &str)]| merge(None, &Flags::<File>::typed(&[]), env(pairs)).unwrap_err().message;
        assert_eq!(error(&[("MUSTER_WORKER_CPUS", "many")]), "MUSTER_WORKER_CPUS: `many` is not a number");
        let failure = merge(None, &Flags::<File>::typed(&["--cpus", "many"]), env(&[])).unwrap_err();
        assert_eq!(failure.message, "--cpus: `many` is not a number");
        let file = std::env::temp_dir().join(format!("muster-layers-bad-{}.toml", std::process::id()));
        std::fs::write(&file, "[worker]\nname = \"x\"\nnames = \"y\"\n").unwrap();
        let failure = merge(Some(&file), &Flags::<File>::typed(&[]), env(&[])).unwrap_err();
        std::fs::remove_file(&file).unwrap();
        assert!(failure.message.contains(":3: unknown field `names`"), "{}", failure.message);
        assert!(failure.hint.is_some_and(|hint| hint.starts_with("did you mean `name`?")));
    }

    #[test]
    fn all_errors_in_a_file_are_reported() {
        let file = std::env::temp_dir().join(format!("muster-layers-all-{}.toml", std::process::id()));
        let check = |text: &[u8]| {
            std::fs::write(&file, text).unwrap();
            merge(Some(&file), &Flags::<File>::typed(&["--cpus", "many"]), env(&[])).unwrap_err()
        };
        let failure = check(b"[worker]\nnames = \"x\"\nspot = 1\nname = \"y\"\n");
        let messages: Vec<&str> =
            std::iter::once(&failure).chain(&failure.also).map(|f| f.message.as_str()).collect();
        assert_eq!(messages.len(), 3, "{messages:?}");
        assert!(messages[0].contains(":2: unknown field `names`") && messages[1].contains(":3: worker.spot"));
        assert_eq!(messages[2], "--cpus: `many` is not a number");
        let failure = check(b"[worker]\nname = \"\xe4\"\n");
        assert!(failure.message.ends_with(":2: this line is not UTF-8"), "{}", failure.message);
        std::fs::remove_file(&file).unwrap();
    }

    #[test]
    fn invalid_key_is_not_reported_as_missing_too() {
        #[derive(Debug, PartialEq, Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Pool {
            max: u32,
        }
        #[derive(Debug, Default, Deserialize)]
        #[serde(deny_unknown_fields, default)]
        struct Pools {
            pool: Vec<Pool>,
        }
        impl Settings for Pools {
            const COMMAND: &'static str = "coordinator";
            const SECTIONS: &'static [Section] = &[];
        }
        let file = std::env::temp_dir().join(format!("muster-layers-missing-{}.toml", std::process::id()));
        std::fs::write(&file, "[[pool]]\nmax = \"4\"\n[[pool]]\nmaxx = 4\n[[pool]]\nmax = 1\n").unwrap();
        let (merged, faults) = merge_valid(Some(&file), &Flags::<Pools>::typed(&[]), env(&[])).unwrap();
        std::fs::write(&file, "[[pool]]\n").unwrap();
        let missing = merge_valid(Some(&file), &Flags::<Pools>::typed(&[]), env(&[])).unwrap_err();
        std::fs::remove_file(&file).unwrap();
        let messages: Vec<&str> = faults.iter().map(|fault| fault.message.as_str()).collect();
        assert_eq!((merged.settings.pool, messages.len()), (vec![Pool { max: 1 }], 2), "{messages:?}");
        assert!(messages[0].contains(":2: pool.max must be a number"), "{messages:?}");
        assert!(messages[1].contains(":4: unknown field `maxx`"), "{messages:?}");
        assert!(missing.message.ends_with(":1: pool: missing field `max`"), "{}", missing.message);
    }

    #[test]
    fn file_of_the_other_daemon_is_named() {
        let file = std::env::temp_dir().join(format!("muster-layers-other-{}.toml", std::process::id()));
        std::fs::write(&file, "[store]\nurl = \"s3://b/p\"\n[coordinator]\ndata_dir = \"c1\"\n").unwrap();
        let failure = merge(Some(&file), &Flags::<File>::typed(&[]), env(&[])).unwrap_err();
        std::fs::remove_file(&file).unwrap();
        let path = file.display();
        assert_eq!(failure.message, format!("{path}:3: this file configures a coordinator, not a worker"));
        assert_eq!(failure.hint, Some(format!("use `muster coordinator --config {path}`")));
    }

    #[test]
    fn no_break_space_in_a_file_is_named() {
        let text = "[worker]\nname\u{a0}= \"w1\"\n";
        let failure =
            located::<File>(Path::new("worker.toml"), text, &toml::from_str::<Table>(text).unwrap_err());
        assert_eq!(failure.message, "worker.toml:2: character 5 is a no-break space (U+00A0)");
    }

    #[test]
    fn short_name_of_a_driver_gets_the_whole_one() {
        let message = "unknown variant `aws`, expected one of `none`, `aws-asg`, `gcp-mig`";
        assert_eq!(nearest_key(message), Some("aws-asg"));
    }

    #[test]
    fn pool_in_single_brackets_gets_the_correct_header() {
        let error = toml::from_str::<BTreeMap<String, Vec<Table>>>("[pool]\nname = \"g\"\n").unwrap_err();
        let expected = "pool must be a list of tables: begin each with [[pool]], in double brackets";
        assert_eq!(describe(&error, "[pool]"), expected);
    }

    #[test]
    fn command_in_one_text_is_split_for_the_hint() {
        assert_eq!(words("'shutdown -r now'"), r#"["shutdown", "-r", "now"]"#);
        assert_eq!(words("'sync; reboot'"), r#"["sh", "-c", 'sync; reboot']"#);
    }

    #[test]
    fn type_error_names_the_key_and_the_correct_form() {
        let file = std::env::temp_dir().join(format!("muster-layers-type-{}.toml", std::process::id()));
        for (line, message) in [
            (r#"join = "127.0.0.1:1""#, r#"worker.join must be a list: join = ["127.0.0.1:1"]"#),
            (r#"labels = "a""#, r#"worker.labels must be a table: labels = { key = "value" }"#),
            (r#"cpus = "2""#, "worker.cpus must be a number, without quotes"),
            ("cpus = 1.5", "worker.cpus must be a whole number"),
            (r#"spot = "yes""#, "worker.spot must be true or false, without quotes"),
            ("name = 3", "worker.name: invalid type: integer `3`, expected a string"),
        ] {
            std::fs::write(&file, format!("[worker]\n{line}\n")).unwrap();
            let failure = merge(Some(&file), &Flags::<File>::typed(&[]), env(&[])).unwrap_err();
            assert_eq!(failure.message, format!("{}:2: {message}", file.display()));
            assert_eq!(failure.hint.as_deref(), Some("`muster worker --help` describes the settings"));
        }
        std::fs::remove_file(&file).unwrap();
    }
}
