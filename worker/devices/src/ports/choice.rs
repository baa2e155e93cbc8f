//! The ports that the operator has named for gangs, in the syntax of `NCCL_IB_HCA`.

use muster_model::values::name::is_name;
use serde::Deserialize;

/// `mlx5_0:1,mlx5_4`: beginnings of the names of cards, each with or without a port. After `=` the names
/// are whole, and after `^` or `^=` the list has the ports to leave out. The empty text allows all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct PortChoice {
    text: String,
    excludes: bool,
    is_exact: bool,
    entries: Vec<Entry>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Entry {
    card: String,
    port: Option<u16>,
}

#[derive(Debug, thiserror::Error)]
#[error("{0:?} names no card or port; write a list as for NCCL_IB_HCA, such as =mlx5_0:1,mlx5_3 or ^=mlx5_1")]
pub struct ChoiceError(String);

impl TryFrom<String> for PortChoice {
    type Error = ChoiceError;

    fn try_from(text: String) -> Result<Self, ChoiceError> {
        if text.is_empty() {
            return Ok(Self::default());
        }
        let list = text.strip_prefix('^').unwrap_or(&text);
        let entry = |entry: &str| {
            // NCCL allows a rail and a plane after the port.
            let mut parts = entry.trim().split(':');
            let card = parts.next().filter(|card| is_name(card))?.to_owned();
            let port = parts.next().filter(|port| !port.is_empty()).map(str::parse).transpose().ok()?;
            Some(Entry { card, port })
        };
        let entries = list.strip_prefix('=').unwrap_or(list).trim_end_matches(',').split(',');
        let entries = entries.map(|it| entry(it).ok_or_else(|| ChoiceError(it.to_owned())));
        Ok(Self {
            entries: entries.collect::<Result<_, _>>()?,
            excludes: text.starts_with('^'),
            is_exact: list.starts_with('='),
            text: text.clone(),
        })
    }
}

impl Entry {
    /// `name`: `CARD:PORT`.
    fn matches(&self, name: &str, is_exact: bool) -> bool {
        let (card, port) = name.rsplit_once(':').unwrap_or((name, ""));
        let is_card = if is_exact { card == self.card } else { card.starts_with(&self.card) };
        is_card && self.port.is_none_or(|own| port.parse() == Ok(own))
    }
}

impl PortChoice {
    pub(super) fn text(&self) -> &str {
        &self.text
    }

    pub(super) fn allows(&self, name: &str) -> bool {
        self.entries.is_empty()
            || self.entries.iter().any(|entry| entry.matches(name, self.is_exact)) != self.excludes
    }

    /// Whether the list has the whole name of the port's card. Such a port is not just unused if it is down.
    pub(super) fn expects(&self, name: &str) -> bool {
        !self.excludes && self.entries.iter().any(|entry| entry.matches(name, true))
    }

    /// The ports that the list asks for, and that are not among these.
    pub(super) fn absent(&self, names: &[&str]) -> Vec<String> {
        let is_absent = |entry: &&Entry| !names.iter().any(|name| entry.matches(name, self.is_exact));
        let absent = self.entries.iter().filter(|_| !self.excludes).filter(is_absent);
        absent.map(|entry| format!("{}:{}", entry.card, entry.port.unwrap_or(1))).collect()
    }
}
