//! Settings of namespaces. They cover all queues of a namespace, also those that jobs create.

use super::queue::Counted;
use crate::access::grants::DEFAULT_NAMESPACE;
use muster_format::Stored;
use std::collections::BTreeMap;

/// The settings of one namespace.
#[derive(Debug, Clone, PartialEq, Eq, Default, Stored)]
pub struct NamespaceSpec {
    /// What its tasks may use at the same time.
    pub limits: BTreeMap<Counted, u64>,
    /// `--preempt-across off`.
    pub preempts_only_within: bool,
    /// `--preempt-across on`, from cluster version 7 on. Before, that was stored as no setting.
    pub preempts_across: bool,
}

/// What the scheduler knows about namespaces.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Namespaces {
    /// Those without settings have no entry.
    pub specs: BTreeMap<String, NamespaceSpec>,
    /// Without the queues of the default namespace.
    pub of_queues: BTreeMap<String, String>,
    /// Whether priorities cross those without a setting, as they do before cluster version 7.
    pub cross_by_default: bool,
}

impl Namespaces {
    /// The namespace of a queue, if it has settings.
    #[must_use]
    pub fn of(&self, queue: &str) -> Option<(&String, &NamespaceSpec)> {
        self.specs.get_key_value(self.name_of(queue))
    }

    fn name_of(&self, queue: &str) -> &str {
        self.of_queues.get(queue).map_or(DEFAULT_NAMESPACE, String::as_str)
    }

    /// Whether a priority preempts out of this namespace and into it.
    #[must_use]
    pub fn preempts_across(&self, name: &str) -> bool {
        match self.specs.get(name) {
            Some(spec) if spec.preempts_across => true,
            Some(spec) if spec.preempts_only_within => false,
            _ => self.cross_by_default,
        }
    }

    /// Whether a higher priority in one of these queues preempts tasks of the other.
    #[must_use]
    pub fn share_priorities(&self, one: &str, other: &str) -> bool {
        let one = self.name_of(one);
        let other = self.name_of(other);
        one == other || (self.preempts_across(one) && self.preempts_across(other))
    }
}
