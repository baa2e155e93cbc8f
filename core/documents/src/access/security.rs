//! API documents for the protection of the cluster's connections.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The output of `muster cluster secure`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct SecurityDoc {
    /// In the order in which to take them.
    pub steps: Vec<SecurityStepDoc>,
    /// What else is open. The command cannot close it.
    #[serde(default)]
    pub settings: Vec<SecuritySettingDoc>,
}

/// A protection that an upgraded cluster may lack, or a secret that can be replaced.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct SecurityStepDoc {
    /// The argument of `muster cluster secure`.
    pub name: String,
    /// Whether the protection is missing.
    pub is_open: bool,
    /// What is protected, or what is open.
    pub about: String,
    /// What stops working with the step, so that it can be replaced before.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ends: Vec<String>,
}

/// An open point that depends on a setting, or on a decision of the operator.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct SecuritySettingDoc {
    pub name: String,
    /// What is open.
    pub about: String,
    /// How to close it.
    pub next: String,
}
