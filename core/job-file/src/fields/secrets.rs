//! `secrets:` of a job file: the secrets that a task gets, each as a file or as a variable. The file never
//! contains a value, so messages do not repeat what is in its place.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::value::MapAccessDeserializer;
use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde::ser::{Serialize, Serializer};

use super::faults::Faults;
use crate::error::SpecCode;
use crate::file::{DefaultsFile, TaskFile};
use muster_model::access::secret::{SecretUse, name_fault, variable_fault};

/// Maximum number of secrets of a task. A worker gets all of them in one message.
pub const SECRETS: usize = 20;
/// The forms of a secret in a table.
const FILE: &str = "file";
const ENV: &str = "env";

/// The secrets of a task: a name, a list of names, or a table of names with `file` or `env`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SecretsFile(pub BTreeMap<String, SecretForm>);

/// How a task gets one secret.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(untagged)]
pub enum SecretForm {
    /// `file` or `env`.
    Word(String),
    Table(SecretTable),
}

/// A secret that the task gets under another name.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SecretTable {
    /// The name of the stored secret. Default: the name under which the task gets it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// `file` or `env`. Default: `file`.
    #[serde(default, rename = "as", skip_serializing_if = "Option::is_none")]
    pub form: Option<String>,
}

/// The secrets of a task, as in `ProcessSpec`.
pub(crate) struct TaskSecrets {
    pub uses: BTreeMap<String, SecretUse>,
    pub sources: BTreeMap<String, String>,
}

impl<'de> Deserialize<'de> for SecretForm {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct V;
        impl<'de> Visitor<'de> for V {
            type Value = SecretForm;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("`file`, `env`, or a table with from and as")
            }
            fn visit_str<E: Error>(self, v: &str) -> Result<SecretForm, E> {
                Ok(SecretForm::Word(v.to_owned()))
            }
            // The usual error would repeat a number, which may be the value.
            fn visit_u64<E: Error>(self, _: u64) -> Result<SecretForm, E> {
                self.visit_str("")
            }
            fn visit_i64<E: Error>(self, _: i64) -> Result<SecretForm, E> {
                self.visit_str("")
            }
            fn visit_f64<E: Error>(self, _: f64) -> Result<SecretForm, E> {
                self.visit_str("")
            }
            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<SecretForm, A::Error> {
                SecretTable::deserialize(MapAccessDeserializer::new(map)).map(SecretForm::Table)
            }
        }
        deserializer.deserialize_any(V)
    }
}

impl SecretsFile {
    fn files(names: impl IntoIterator<Item = String>) -> Self {
        Self(names.into_iter().map(|name| (name, SecretForm::Word(FILE.to_owned()))).collect())
    }

    /// The secrets of `--secret` options: `NAME`, or `NAME=env`.
    pub(crate) fn of_options(options: &[String]) -> Self {
        let forms = options.iter().map(|option| option.split_once('=').unwrap_or((option.as_str(), FILE)));
        Self(forms.map(|(name, form)| (name.to_owned(), SecretForm::Word(form.to_owned()))).collect())
    }
}

impl Serialize for SecretsFile {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.0.values().all(|form| matches!(form, SecretForm::Word(word) if word == FILE)) {
            serializer.collect_seq(self.0.keys())
        } else {
            self.0.serialize(serializer)
        }
    }
}

impl<'de> Deserialize<'de> for SecretsFile {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct V;
        impl<'de> Visitor<'de> for V {
            type Value = SecretsFile;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("the name of a secret, a list of names, or a table of names with `file` or `env`")
            }
            fn visit_str<E: Error>(self, v: &str) -> Result<SecretsFile, E> {
                Ok(SecretsFile::files([v.to_owned()]))
            }
            fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<SecretsFile, A::Error> {
                let mut names = Vec::new();
                while let Some(name) = seq.next_element::<String>()? {
                    names.push(name);
                }
                Ok(SecretsFile::files(names))
            }
            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<SecretsFile, A::Error> {
                let mut forms = BTreeMap::new();
                while let Some((name, form)) = map.next_entry::<String, SecretForm>()? {
                    forms.insert(name, form);
                }
                Ok(SecretsFile(forms))
            }
        }
        deserializer.deserialize_any(V)
    }
}

/// The secrets of a task, with those that all tasks get. `env`: the environment variables of the task.
pub(crate) fn resolve(
    task: &TaskFile,
    defaults: &DefaultsFile,
    env: &BTreeMap<String, String>,
    faults: &mut Faults,
) -> TaskSecrets {
    let written = defaults.secrets.iter().chain(&task.secrets).flat_map(|secrets| &secrets.0);
    let forms: BTreeMap<&String, &SecretForm> = written.collect();
    let mut uses = BTreeMap::new();
    let mut sources = BTreeMap::new();
    for (name, form) in forms {
        let (word, source) = match form {
            SecretForm::Word(word) => (word.as_str(), None),
            SecretForm::Table(table) => (table.form.as_deref().unwrap_or(FILE), table.from.as_ref()),
        };
        if let Some(source) = source.filter(|source| *source != name) {
            if name_fault(source).is_some() {
                let message = format!("`from` of secret {name:?} is not the name of a secret");
                let hint = "write a name from `muster secret list`, not a value";
                faults.push_with(SpecCode::InvalidName, "secrets", message, hint);
            }
            sources.insert(name.clone(), source.clone());
        }
        let how = match word {
            FILE => SecretUse::File,
            ENV => SecretUse::Variable,
            _ => {
                let message = format!("secret {name:?} is neither `file` nor `env`");
                let hint = format!(
                    "write {{{name}: env}} or {{{name}: {{from: OTHER}}}}; `muster secret set {name}` sets its value"
                );
                faults.push_with(SpecCode::InvalidValue, "secrets", message, &hint);
                continue;
            }
        };
        let is_variable = how == SecretUse::Variable;
        let fault = name_fault(name).or_else(|| is_variable.then(|| variable_fault(name)).flatten());
        if let Some(message) = fault {
            faults.push(SpecCode::InvalidName, "secrets", message);
        } else if is_variable && env.contains_key(name) {
            let message = format!("the variable {name:?} is in `env` too");
            faults.push_with(SpecCode::Duplicate, "secrets", message, "remove it from `env`");
        }
        uses.insert(name.clone(), how);
    }
    if uses.len() > SECRETS {
        let message = format!("the task has {} secrets; a task has at most {SECRETS}", uses.len());
        faults.push(SpecCode::TooLarge, "secrets", message);
    }
    TaskSecrets { uses, sources }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse;
    use crate::{Format, JobFile, SpecErrors, load};
    use muster_model::stored::constraints::GIVES_SECRETS;

    fn uses(text: &str) -> Result<Vec<(String, SecretUse)>, SpecErrors> {
        let (_, checked) = load(text.as_bytes(), Format::Yaml, "job.yaml", &[] as &[&str])?;
        let common = checked.spec.common(&checked.spec.tasks[0]);
        Ok(common.process.secrets.clone().into_iter().collect())
    }

    #[test]
    fn secrets_are_files_or_variables() {
        use SecretUse::{File, Variable};
        let task = |secrets: &str| format!("tasks: {{a: {{run: x, secrets: {secrets}}}}}");
        for (text, expected) in [
            (task("HF_TOKEN"), vec![("HF_TOKEN", File)]),
            (task("[b, a.json]"), vec![("a.json", File), ("b", File)]),
            (task("{HF_TOKEN: env, b: file}"), vec![("HF_TOKEN", Variable), ("b", File)]),
            (
                format!("defaults: {{secrets: [a, b]}}\n{}", task("{a: env}")),
                vec![("a", Variable), ("b", File)],
            ),
            ("tasks: {a: {run: x}}".to_owned(), vec![]),
        ] {
            let expected: Vec<_> = expected.into_iter().map(|(name, how)| (name.to_owned(), how)).collect();
            assert_eq!(uses(&text).expect("a job"), expected, "{text}");
        }
    }

    #[test]
    fn secret_can_have_another_name() {
        let text = b"tasks: {a: {run: x, secrets: {A: {from: my.key, as: env}, b: {from: c}, d: {from: d}}}}";
        let (_, checked) = load(text, Format::Yaml, "job.yaml", &[] as &[&str]).expect("a job");
        let process = &checked.spec.common(&checked.spec.tasks[0]).process;
        let uses: Vec<SecretUse> = process.secrets.values().copied().collect();
        assert_eq!(uses, [SecretUse::Variable, SecretUse::File, SecretUse::File]);
        let sources = [("A", "my.key"), ("b", "c")].map(|(name, from)| (name.to_owned(), from.to_owned()));
        assert_eq!(process.secret_sources, BTreeMap::from(sources));
    }

    #[test]
    fn secrets_need_a_worker_that_gives_them() {
        let text = b"tasks: {a: {run: x, secrets: [KEY]}}";
        let (_, checked) = load(text, Format::Yaml, "job.yaml", &[] as &[&str]).expect("a job");
        assert_eq!(checked.spec.common(&checked.spec.tasks[0]).constraints[0], GIVES_SECRETS);
    }

    #[test]
    fn secrets_of_options_are_those_of_a_job_file() {
        let options = ["a", "B=env"].map(str::to_owned);
        let expected = [("B", "env"), ("a", "file")]
            .map(|(name, form)| (name.to_owned(), SecretForm::Word(form.to_owned())));
        assert_eq!(SecretsFile::of_options(&options), SecretsFile(expected.into()));
    }

    #[test]
    fn secrets_are_sent_as_they_were_written() {
        for secrets in ["[a, b]", "{a: env, b: file}", "{a: {from: b, as: env}, c: {from: d}}"] {
            let text = format!("tasks: {{a: {{run: x, secrets: {secrets}}}}}");
            let read =
                |text: &str, format| -> JobFile { parse(text.as_bytes(), format, "x").expect("a job") };
            let job = read(&text, Format::Yaml);
            assert_eq!(read(&job.to_json(), Format::Json), job);
        }
    }

    #[test]
    fn secret_in_a_job_file_is_not_repeated_in_the_error() {
        let many: Vec<String> = (0..=SECRETS).map(|number| format!("s{number}")).collect();
        for (secrets, env, message) in [
            ("{HF_TOKEN: hf_canary}", "", "secret \"HF_TOKEN\" is neither `file` nor `env`"),
            ("[a/b]", "", "\"a/b\" cannot be the name of a secret"),
            ("{a.json: env}", "", "\"a.json\" cannot be the name of a variable"),
            ("{A: env}", "A: x", "the variable \"A\" is in `env` too"),
            (format!("[{}]", many.join(", ")).as_str(), "", "the task has 21 secrets"),
        ] {
            let text = format!("tasks: {{a: {{run: x, env: {{{env}}}, secrets: {secrets}}}}}");
            let errors = uses(&text).expect_err(secrets);
            let error = errors.first();
            assert!(error.message.starts_with(message), "{errors}");
            assert!(!format!("{errors} {:?}", error.hint).contains("canary"), "{errors}");
        }
    }
}
