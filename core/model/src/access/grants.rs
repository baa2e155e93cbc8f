//! Users, their roles and their tokens. The coordinator decides which call needs which role
//! (`muster_security::access`).

use crate::time::{Stamp, Wall};
use muster_format::Stored;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use strum::IntoStaticStr;

/// The namespace of all queues that were not moved to another one.
pub const DEFAULT_NAMESPACE: &str = "default";
/// The user of the first token, which every member can derive from the secret of the cluster. The
/// user has the role `admin` until another admin changes that.
pub const FIRST_USER: &str = "admin";
/// How long an expired token stays in the list, ms: 30 days.
pub const EXPIRED_KEPT_MS: i64 = 30 * 24 * 3_600_000;

/// What a user or a program may do.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Stored, IntoStaticStr,
)]
#[strum(serialize_all = "snake_case")]
pub enum Role {
    Viewer,
    Submitter,
    Operator,
    Admin,
    Autoscaler,
    Metrics,
    Gateway,
    #[serde(skip)]
    Contributor,
}

impl Role {
    pub const ALL: [Self; 8] = [
        Self::Admin,
        Self::Operator,
        Self::Submitter,
        Self::Contributor,
        Self::Viewer,
        Self::Autoscaler,
        Self::Metrics,
        Self::Gateway,
    ];

    /// The role with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|role| role.as_str() == name)
    }

    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// The highest role of these grants that may submit in a namespace.
    #[must_use]
    pub fn highest<'a>(grants: impl IntoIterator<Item = &'a Grant> + Copy, namespace: &str) -> Option<Self> {
        let is_held = |role: &Self| grants.into_iter().any(|grant| grant.covers(*role, Some(namespace)));
        [Self::Admin, Self::Operator, Self::Submitter, Self::Contributor].into_iter().find(is_held)
    }

    /// What the role allows, for people.
    #[must_use]
    pub fn about(self) -> &'static str {
        match self {
            Self::Viewer => "read jobs, their output, workers and queues",
            Self::Contributor => "viewer, and submit jobs; change only what the user owns",
            Self::Submitter => "viewer, and submit jobs; change the jobs, secrets and services of all users",
            Self::Operator => "submitter, and change budgets; for the whole cluster also workers and members",
            Self::Admin => "everything, with users, tokens and the audit log",
            Self::Autoscaler => "read scaling targets and workers, and drain workers",
            Self::Metrics => "read `/metrics` and the endpoints of services",
            Self::Gateway => "read endpoints, routes and hashes of keys, and report load and usage",
        }
    }

    /// Whether this role allows everything that `other` allows.
    #[must_use]
    pub fn includes(self, other: Self) -> bool {
        match self {
            Self::Admin => true,
            Self::Operator => other != Self::Admin,
            Self::Submitter => matches!(other, Self::Submitter | Self::Contributor | Self::Viewer),
            Self::Contributor => matches!(other, Self::Contributor | Self::Viewer),
            Self::Viewer | Self::Autoscaler | Self::Metrics | Self::Gateway => self == other,
        }
    }
}

/// A role in one namespace or in all of them.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Stored)]
pub struct Grant {
    pub role: Role,
    /// `None`: all namespaces, and everything that belongs to none, such as workers and members.
    pub namespace: Option<String>,
}

impl Grant {
    /// The role in the whole cluster.
    #[must_use]
    pub fn everywhere(role: Role) -> Self {
        Self { role, namespace: None }
    }

    /// Whether the grant allows what `role` allows in this namespace. `None` stands for the whole
    /// cluster.
    #[must_use]
    pub fn covers(&self, role: Role, namespace: Option<&str>) -> bool {
        self.role.includes(role) && (self.namespace.is_none() || self.namespace.as_deref() == namespace)
    }
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.namespace {
            Some(namespace) => write!(f, "{} in {namespace}", self.role.as_str()),
            None => f.write_str(self.role.as_str()),
        }
    }
}

/// The roles of a user.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Stored)]
pub struct User {
    pub grants: BTreeSet<Grant>,
    /// When the user got the first role.
    pub since: Stamp,
}

/// A token of a user. Its ID is the visible part of the token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub struct UserToken {
    pub user: String,
    /// The token allows this as long as the user has the role.
    pub grant: Grant,
    /// Hash of the secret part.
    pub hash: [u8; 32],
    pub created: Stamp,
    /// The user who created the token.
    pub by: String,
    /// `None` if the token does not expire.
    pub expires: Option<Wall>,
}

impl UserToken {
    #[must_use]
    pub fn has_expired(&self, now: Wall) -> bool {
        self.expires.is_some_and(|expires| expires <= now)
    }
}

/// What a token allows that a user got by a login. This replaces the grant of its [`UserToken`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Stored)]
pub struct Login {
    /// The identity provider that verified the user. Empty if a token opened a browser session.
    pub provider: String,
    /// The roles that follow from the claims of the provider. Those of the user in this cluster are
    /// added.
    pub grants: BTreeSet<Grant>,
    /// The token that opened the browser session. The session allows the same, and ends with it.
    pub parent: Option<String>,
}

/// The user who set up something that acts later, such as a subscription.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Stored)]
pub struct Author {
    /// The user whose roles count.
    pub account: String,
    /// The token whose revocation ends these rights. `None` for a login, for the token of the first user,
    /// and long after the token has expired.
    pub token: Option<String>,
    /// The roles from an identity provider, which the cluster cannot ask without the user.
    pub of_login: BTreeSet<Grant>,
}

/// A change of users, roles, tokens or namespaces.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Stored)]
pub enum AccessChange {
    /// Adds a token, and gives its role to the user.
    AddToken {
        id: String,
        user: String,
        grant: Grant,
        hash: [u8; 32],
        /// Lifetime of the token, ms. `None` if it does not expire.
        ttl_ms: Option<u64>,
    },
    RevokeToken {
        id: String,
    },
    GrantRole {
        user: String,
        grant: Grant,
    },
    RevokeRole {
        user: String,
        grant: Grant,
    },
    /// Removes all roles and tokens of a user.
    RemoveUser {
        user: String,
    },
    /// Moves a queue with its jobs to a namespace.
    SetNamespace {
        queue: String,
        namespace: String,
    },
    /// Adds the token of a login. The user gets no role that lasts longer than the token.
    AddLogin {
        id: String,
        user: String,
        hash: [u8; 32],
        /// Lifetime of the token, ms.
        ttl_ms: u64,
        login: Login,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn role_includes_the_weaker_ones() {
        let included = |role: Role| {
            let all = Role::ALL.into_iter().filter(move |other| role.includes(*other));
            all.map(Role::as_str).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(
            included(Role::Admin),
            "admin operator submitter contributor viewer autoscaler metrics gateway"
        );
        assert_eq!(
            included(Role::Operator),
            "operator submitter contributor viewer autoscaler metrics gateway"
        );
        assert_eq!(included(Role::Submitter), "submitter contributor viewer");
        assert_eq!(included(Role::Viewer), "viewer");
        assert_eq!(included(Role::Metrics), "metrics");
        for role in Role::ALL {
            assert_eq!(Role::named(role.as_str()), Some(role));
        }
        assert_eq!(Role::named("root"), None);
    }

    #[test]
    fn grant_of_a_namespace_covers_no_other_one() {
        let vision = Grant { role: Role::Submitter, namespace: Some("vision".to_owned()) };
        assert!(
            vision.covers(Role::Viewer, Some("vision")) && !vision.covers(Role::Operator, Some("vision"))
        );
        assert!(!vision.covers(Role::Viewer, Some("speech")) && !vision.covers(Role::Viewer, None));
        let all = Grant::everywhere(Role::Submitter);
        assert!(all.covers(Role::Viewer, Some("speech")) && all.covers(Role::Submitter, None));
        assert_eq!([vision.to_string(), all.to_string()], ["submitter in vision", "submitter"]);
    }
}
