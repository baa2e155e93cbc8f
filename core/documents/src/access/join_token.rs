//! The API document for a join token.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A join token whose uses are counted. The token itself is only printed when it is created.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct JoinTokenDoc {
    pub id: String,
    /// What a machine becomes with it: `member` or `worker`.
    pub role: String,
    /// The only pool whose workers can use it. `null` for all.
    pub pool: Option<String>,
    /// `valid`, `used`, `expired`, or `rotated` if it has ended with the previous secret of the cluster.
    pub state: String,
    /// How often it was used.
    pub uses: u32,
    /// How often it can still be used. `null` without a limit.
    pub uses_left: Option<u32>,
    /// RFC 3339, UTC, like `expires`.
    pub created: String,
    pub expires: String,
    /// The user who created it.
    pub by: String,
}
