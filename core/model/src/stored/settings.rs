//! The texts in which 0.2.0 has settings, in reserved variables of `env`. Stored hashes cover some of them,
//! so no byte may change.

use crate::access::secret::SecretUse;
use crate::artifacts::contract::TaskContracts;
use crate::jobs::container::{Container, Mount, Pull, Runtime};
use crate::jobs::process::{ExitZero, ProcessSpec};
use crate::values::plain_text::{escape, typed};
use muster_format::{Read, Unreadable};
use serde::{Serialize, de::DeserializeOwned};
use std::collections::BTreeMap;
use std::str::FromStr;

const PULLS: [(Pull, &str); 2] = [(Pull::Always, "always"), (Pull::Never, "never")];
const USES: [(SecretUse, &str); 3] =
    [(SecretUse::Variable, "env:"), (SecretUse::Login, "login:"), (SecretUse::File, "")];

/// An environment with settings. Their names lack the prefix here.
pub(super) struct Variables<'a>(pub &'a mut BTreeMap<String, String>);

impl Variables<'_> {
    pub fn set(&mut self, name: &str, value: Option<impl ToString>) {
        self.0.extend(value.map(|value| (format!("MUSTER_{name}"), value.to_string())));
    }

    pub fn text(&mut self, name: &str) -> Option<String> {
        if self.0.is_empty() { None } else { self.0.remove(&format!("MUSTER_{name}")) }
    }

    /// Removes a setting and reads it. The error lacks the value, which may have a key.
    pub fn take<T>(&mut self, name: &str, read: impl Fn(&str) -> Option<T>) -> Read<Option<T>> {
        let invalid = || Unreadable::new(format!("the setting MUSTER_{name} has an invalid value"));
        self.text(name).map(|text| read(&text).ok_or_else(invalid)).transpose()
    }

    pub fn lower_process(&mut self, process: &ProcessSpec) {
        let shown = process.variables().into_iter();
        self.0.extend(shown.filter_map(|(name, value)| Some((name.to_owned(), value?))));
        self.set("CPUS", process.has_stated_cpus.then_some(1));
        self.set("CONTAINER", process.container.as_deref().map(container_text));
        self.set("CONTRACTS", process.contracts.as_ref().map(contracts_text));
        let prefix = |how: SecretUse| USES.iter().find(|known| known.0 == how).map_or("", |known| known.1);
        let names = process.secrets.iter().map(|(name, how)| format!("{}{name}", prefix(*how)));
        let all = names.chain(process.secrets_namespace.iter().map(|namespace| format!("in:{namespace}")));
        self.set("SECRETS", all.reduce(|all, next| format!("{all},{next}")));
    }

    /// `is_template`: the leader has yet to render the values.
    pub fn lift_process(&mut self, process: &mut ProcessSpec, is_template: bool) -> Read<()> {
        let speed = |entry: &str| {
            entry.split_once('=').and_then(|(model, speed)| Some((model.to_owned(), parsed(speed)?)))
        };
        let contracts =
            |text: &str| TaskContracts::parse(&if is_template { typed(text) } else { text.into() }).ok();
        process.container = self.take("CONTAINER", container)?.map(Box::new);
        process.contracts = self.take("CONTRACTS", contracts)?;
        process.exit_zero = self.take("EXIT_ZERO", ExitZero::parse)?;
        process.has_stated_cpus = self.text("CPUS").is_some();
        process.has_no_end = self.text("RUNS").is_some();
        process.gpu_speeds =
            self.take("GPU_SPEEDS", |text| text.split(',').map(speed).collect())?.unwrap_or_default();
        process.expected_ms = self.take("EXPECTED_MS", parsed)?;
        for part in self.text("SECRETS").iter().flat_map(|text| text.split(',')) {
            let named = |(how, prefix): (SecretUse, &str)| Some((part.strip_prefix(prefix)?.to_owned(), how));
            match part.strip_prefix("in:") {
                // Each rerun has appended one, and the first one counts.
                Some(_) if process.secrets_namespace.is_some() => {}
                Some(namespace) => process.secrets_namespace = Some(namespace.to_owned()),
                None => process.secrets.extend(USES.into_iter().find_map(named)),
            }
        }
        Ok(())
    }
}

pub(super) fn parsed<T: FromStr>(text: &str) -> Option<T> {
    text.parse().ok()
}

pub(super) fn from_json<T: DeserializeOwned>(text: &str) -> Option<T> {
    serde_json::from_str(text).ok()
}

pub(super) fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("the keys of settings are texts")
}

#[must_use]
pub fn contracts_text(contracts: &TaskContracts) -> String {
    escape(contracts.json())
}

/// A line for each setting, as in `image=python:3.12`.
#[must_use]
pub fn container_text(Container { image, runtime, pull, mounts, login, .. }: &Container) -> String {
    let mut lines = vec![format!("image={image}")];
    lines.extend(runtime.map(|runtime| format!("runtime={}", runtime.as_str())));
    lines.extend(PULLS.iter().filter(|known| known.0 == *pull).map(|(_, name)| format!("pull={name}")));
    for Mount { source, target, read_only } in mounts {
        lines.push(format!("mount={source}:{target}{}", if *read_only { ":ro" } else { "" }));
    }
    lines.extend(login.iter().map(|login| format!("login={login}")));
    lines.join("\n")
}

/// Reads from the end, because a template in the image can have several lines. What is no setting stays in
/// the image, which the worker then refuses.
fn container(text: &str) -> Option<Container> {
    let (mut found, mut image) = (Container::default(), text.strip_prefix("image=")?);
    let mut set = |line: &str| {
        match line.split_once('=')? {
            ("runtime", name) => found.runtime = Some(Runtime::parse(name)?),
            ("pull", name) => found.pull = PULLS.iter().find(|known| known.1 == name)?.0,
            ("mount", mount) => found.mounts.insert(0, Mount::parse(mount).ok()?),
            ("login", secret) => found.login = Some(secret.to_owned()),
            _ => return None,
        }
        Some(())
    };
    while let Some((before, _)) = image.rsplit_once('\n').filter(|(_, line)| set(line).is_some()) {
        image = before;
    }
    Some(Container { image: image.to_owned(), ..found })
}
