//! API documents for users, their roles and tokens, and the audit log.

use super::join_token::JoinTokenDoc;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A role of a user.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct GrantDoc {
    /// `admin`, `operator`, `submitter`, `viewer`, `autoscaler`, `metrics` or `gateway`.
    pub role: String,
    /// `null` if the role applies to the whole cluster.
    pub namespace: Option<String>,
}

/// Output of `muster user list`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct UsersDoc {
    pub users: Vec<UserDoc>,
}

/// A user.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct UserDoc {
    pub name: String,
    pub roles: Vec<GrantDoc>,
    /// Number of tokens that are valid.
    pub tokens: u64,
    /// When the user got the first role. `null` for the first user of the cluster.
    pub since: Option<String>,
}

/// Output of `muster token list`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct TokensDoc {
    /// Tokens of users.
    pub tokens: Vec<TokenDoc>,
    /// Tokens with which machines join. Only admins of the whole cluster see them.
    #[serde(default)]
    pub join_tokens: Vec<JoinTokenDoc>,
}

/// A token of a user, without its secret part.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct TokenDoc {
    /// The visible part, which the token contains.
    pub id: String,
    pub user: String,
    /// The first of `roles`.
    pub role: String,
    /// `null` if the role applies to the whole cluster.
    pub namespace: Option<String>,
    /// What the token allows. Only tokens of logins have several roles, and none after their end.
    #[serde(default)]
    pub roles: Vec<GrantDoc>,
    /// The identity provider of the login that created the token. Empty for a browser session that was
    /// opened with a token, and `null` if there was no login.
    #[serde(default)]
    pub login: Option<String>,
    /// `valid`, `expired`, or `without_role` if the user has lost the role.
    pub state: String,
    pub created: String,
    /// The user who created the token.
    pub created_by: String,
    /// `null` if the token does not expire.
    pub expires: Option<String>,
    /// When a member last accepted the token. `null` if that never happened, or is unknown.
    pub last_used: Option<String>,
}

/// Output of `muster auth can-i`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct CanIDoc {
    pub allowed: bool,
    /// The user of the token.
    pub user: String,
    pub verb: String,
    pub namespace: Option<String>,
    /// What the verb needs, as in `the role operator`.
    pub needs: String,
    /// Whether the token keeps these roles, whatever roles the user gets. A login has those of its user.
    #[serde(default)]
    pub keeps_roles: bool,
    /// The roles that the token allows.
    pub roles: Vec<GrantDoc>,
}

/// The caller, as a page in a browser sees it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct SessionDoc {
    pub user: String,
    /// What the caller may do.
    pub roles: Vec<GrantDoc>,
    /// When the session or the token ends. `null` if it has no end.
    #[schemars(extend("format" = "date-time"))]
    pub expires: Option<String>,
    /// The value of the header `Muster-Csrf`, which changes with a session cookie need. `null` if the caller
    /// has sent a token instead of the cookie.
    pub csrf: Option<String>,
}

/// Output of `muster dashboard`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct DashboardLinkDoc {
    /// The link, which works once.
    pub url: String,
    /// When the link ends. RFC 3339, UTC.
    pub expires: String,
}

/// Output of `muster audit list`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct AuditDoc {
    /// Oldest first.
    pub entries: Vec<AuditEntryDoc>,
    /// Number of the newest entry of the log. 0 if there is none.
    pub last: u64,
    /// Number of the last entry that was read. With a filter, the next page begins after it.
    pub read: u64,
}

/// One call in the audit log.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct AuditEntryDoc {
    /// Consecutive, from 1.
    pub number: u64,
    /// RFC 3339, UTC.
    #[schemars(extend("format" = "date-time"))]
    pub time: String,
    /// Empty if the caller had no valid token.
    pub user: String,
    /// IP address of the caller, or of a proxy before the member.
    pub from: String,
    /// The call, for example `Api/Cancel` or `POST /v1/jobs/{id}/cancel`.
    pub call: String,
    /// What the call changed, for example `42.train`.
    pub object: String,
    /// `done`, or the code of the error, for example `FORBIDDEN`.
    pub result: String,
    /// Number of changes, or of equal calls that were denied.
    pub count: u32,
    /// Hash of this entry and of all before it.
    pub hash: String,
}

/// Output of `muster audit verify` for one member.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct AuditVerifiedDoc {
    pub member: u64,
    /// First and last entry that the member has. Both are 0 without entries.
    pub first: u64,
    pub last: u64,
    /// Hash of the last entry.
    pub hash: String,
    /// The first fault, as in `entry 7 was changed`. `null` if there is none.
    pub fault: Option<String>,
    /// The last entry with the signature of the cluster. `null` without entries or without a CA.
    #[serde(default)]
    pub head: Option<AuditHeadDoc>,
    /// Number of earlier signatures that were compared with the log.
    #[serde(default)]
    pub compared: u64,
}

/// A signed entry of the audit log, and the last line of `muster audit export`. Its hash covers all entries
/// up to it, so it proves what the log contained.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct AuditHeadDoc {
    /// Number of the entry.
    pub number: u64,
    /// Hash of the entry and of all before it.
    pub hash: String,
    /// When it was signed. RFC 3339, UTC.
    #[schemars(extend("format" = "date-time"))]
    pub time: String,
    /// ID of the cluster.
    pub cluster: String,
    /// Signature by the CA of the cluster: ECDSA with P-256 and SHA-256, as base64.
    pub signature: String,
}

impl AuditHeadDoc {
    /// The signed text.
    #[must_use]
    pub fn text(&self) -> String {
        let Self { number, hash, time, cluster, .. } = self;
        format!("muster audit log v1\n{cluster}\n{number}\n{hash}\n{time}\n")
    }
}
